//! The chunk format: a header, then entries, which are compressed as one LZ4 block if that saves at
//! least an eighth of their size.
//!
//! ```text
//!  0         1       2          4        8       12        16      24         28
//!  | version | flags | reserved | stored | plain | entries | index | checksum | stored bytes …
//!  | u8      | u8    | u16 0    | u32    | u32   | u32     | u64   | u32      |
//! ```
//!
//! Little-endian. Flags: bit 0, the body is compressed; bit 1, the last chunk, whose body is the
//! number of all entries (u64) and their digest (u32). `plain` is the body's length once
//! decompressed, `index` the log index of the snapshot. The checksum is CRC-32C over the header
//! before it and the stored bytes. An entry is key length u32, key, value length u32, value.

use super::error::{ChunkError, ImportError};
use crate::limits::{DOCUMENT_BYTES_MAX, INDEXES_PER_COLLECTION_MAX};

/// The version of the chunk format.
pub const VERSION: u8 = 2;
const COMPRESSED: u8 = 1;
const LAST: u8 = 2;

const STORED_AT: usize = 4;
const PLAIN_AT: usize = STORED_AT + 4;
const ENTRIES_AT: usize = PLAIN_AT + 4;
const INDEX_AT: usize = ENTRIES_AT + 4;
const CHECKSUM_AT: usize = INDEX_AT + 8;
/// Bytes of a chunk before its body.
pub const CHUNK_HEADER_BYTES: usize = CHECKSUM_AT + 4;

/// The maximum body size, which fits a full chunk plus the largest value. That is not a document,
/// but a catalog record, with a collection's options and the definitions of all of its indexes.
const BODY_BYTES_MAX: usize = (INDEXES_PER_COLLECTION_MAX + 8) * DOCUMENT_BYTES_MAX;
/// LZ4's maximum compression ratio. A chunk that declares a higher one is rejected before its body
/// is allocated.
const LZ4_EXPANSION_MAX: usize = 255;

/// The decoded body of a chunk.
pub(super) enum Content {
    Entries { count: u32, plain: Vec<u8> },
    Last { entries: u64, digest: u32 },
}

/// The total length of the chunk with this header; `None` if the header is invalid.
pub fn chunk_bytes(header: &[u8; CHUNK_HEADER_BYTES]) -> Option<usize> {
    let stored = u32_at(header, STORED_AT) as usize;
    (header[0] == VERSION && stored <= BODY_BYTES_MAX).then_some(CHUNK_HEADER_BYTES + stored)
}

pub(super) fn encode_entries(index: u64, count: u32, plain: &[u8]) -> Vec<u8> {
    let compressed = lz4_flex::block::compress(plain);
    if compressed.len() <= plain.len() - plain.len() / 8 {
        seal(index, COMPRESSED, count, plain.len(), &compressed)
    } else {
        seal(index, 0, count, plain.len(), plain)
    }
}

pub(super) fn encode_last(index: u64, entries: u64, digest: u32) -> Vec<u8> {
    let mut body = entries.to_le_bytes().to_vec();
    body.extend_from_slice(&digest.to_le_bytes());
    seal(index, LAST, 0, body.len(), &body)
}

fn seal(index: u64, flags: u8, entries: u32, plain: usize, stored: &[u8]) -> Vec<u8> {
    let length = |bytes: usize| u32::try_from(bytes).expect("chunks are far below 4 GiB");
    let mut chunk = Vec::with_capacity(CHUNK_HEADER_BYTES + stored.len());
    chunk.extend_from_slice(&[VERSION, flags, 0, 0]);
    chunk.extend_from_slice(&length(stored.len()).to_le_bytes());
    chunk.extend_from_slice(&length(plain).to_le_bytes());
    chunk.extend_from_slice(&entries.to_le_bytes());
    chunk.extend_from_slice(&index.to_le_bytes());
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&chunk), stored);
    chunk.extend_from_slice(&checksum.to_le_bytes());
    chunk.extend_from_slice(stored);
    chunk
}

/// Validates and decodes a chunk of the snapshot at `index`.
pub(super) fn open(index: u64, chunk: &[u8]) -> Result<Content, ChunkError> {
    let Some((header, stored)) = chunk.split_first_chunk::<CHUNK_HEADER_BYTES>() else {
        return Err(ChunkError::Length {
            announced: CHUNK_HEADER_BYTES,
            found: chunk.len(),
        });
    };
    if header[0] != VERSION {
        return Err(ChunkError::Version(header[0]));
    }
    let announced = u32_at(header, STORED_AT) as usize;
    if announced != stored.len() {
        return Err(ChunkError::Length {
            announced: CHUNK_HEADER_BYTES + announced,
            found: chunk.len(),
        });
    }
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&header[..CHECKSUM_AT]), stored);
    if checksum != u32_at(header, CHECKSUM_AT) {
        return Err(ChunkError::Checksum);
    }
    let found = u64_at(header, INDEX_AT);
    if found != index {
        return Err(ChunkError::Index {
            found,
            expected: index,
        });
    }
    content(header, stored)
}

fn content(header: &[u8], stored: &[u8]) -> Result<Content, ChunkError> {
    let plain_bytes = u32_at(header, PLAIN_AT) as usize;
    if plain_bytes > BODY_BYTES_MAX.min(stored.len().saturating_mul(LZ4_EXPANSION_MAX)) {
        return Err(ChunkError::Malformed("its body is too long"));
    }
    let plain = match header[1] {
        0 | LAST => stored.to_vec(),
        COMPRESSED => lz4_flex::block::decompress(stored, plain_bytes)
            .map_err(|_| ChunkError::Malformed("it cannot be decompressed"))?,
        _ => {
            return Err(ChunkError::Malformed("unknown flags"));
        }
    };
    if plain.len() != plain_bytes {
        return Err(ChunkError::Malformed("wrong body length"));
    }
    if header[1] != LAST {
        let count = u32_at(header, ENTRIES_AT);
        return Ok(Content::Entries { count, plain });
    }
    match plain.len() {
        12 => Ok(Content::Last {
            entries: u64_at(&plain, 0),
            digest: u32_at(&plain, 8),
        }),
        _ => Err(ChunkError::Malformed("invalid end marker")),
    }
}

/// Appends an entry to a chunk's plain body.
pub(super) fn push_entry(plain: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    for part in [key, value] {
        let length = u32::try_from(part.len()).expect("keys and values are far below 4 GiB");
        plain.extend_from_slice(&length.to_le_bytes());
        plain.extend_from_slice(part);
    }
}

/// Splits off the first entry: key, value, rest.
fn split_entry(plain: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let (key, rest) = split_part(plain)?;
    let (value, rest) = split_part(rest)?;
    Some((key, value, rest))
}

/// Calls `take` for each of the `count` entries, with its key and value.
pub(super) fn each_entry(
    count: u32,
    plain: &[u8],
    mut take: impl FnMut(&[u8], &[u8]) -> Result<(), ImportError>,
) -> Result<(), ImportError> {
    let mut rest = plain;
    for _ in 0..count {
        let (key, value, after) =
            split_entry(rest).ok_or(ImportError::Incomplete("an entry is truncated"))?;
        take(key, value)?;
        rest = after;
    }
    match rest.is_empty() {
        true => Ok(()),
        false => Err(ImportError::Incomplete("trailing bytes after the entries")),
    }
}

fn split_part(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    rest.split_at_checked(u32::from_le_bytes(*length) as usize)
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}
