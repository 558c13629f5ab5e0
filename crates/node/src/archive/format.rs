//! The archive file format: a header, then blocks of entries. Each block has its own checksum, and
//! is compressed if that saves enough space.

use state_machine::Command;

use crate::config::POSITION_MAX;
use crate::directory::entry_codec::{CodecError, HEADER_BYTES, is_command};

pub(super) const MAGIC: &[u8; 8] = b"CSTOREAR";
pub(super) const VERSION: u32 = 1;
pub(super) const HEAD_BYTES: usize = 64;
const CHECKSUM_AT: usize = 12;
const CLUSTER_AT: usize = 16;
const MEMBER_AT: usize = CLUSTER_AT + 16;
const FIRST_AT: usize = MEMBER_AT + 8;
const CREATED_AT: usize = FIRST_AT + 8;

const BLOCK_MAGIC: &[u8; 4] = b"ABLK";
/// The size of a block header.
pub(super) const BLOCK_HEAD_BYTES: usize = 40;
const BLOCK_CHECKSUM_AT: usize = 4;
const BLOCK_FIRST_AT: usize = 8;
const BLOCK_LAST_AT: usize = BLOCK_FIRST_AT + 8;
const PLAIN_AT: usize = BLOCK_LAST_AT + 8;
const STORED_AT: usize = PLAIN_AT + 4;
const BODY_CHECKSUM_AT: usize = STORED_AT + 4;
const FLAGS_AT: usize = BODY_CHECKSUM_AT + 4;
const COMPRESSED: u8 = 1;
/// The maximum size of a block's body. It must fit one read batch plus the largest WAL entry.
const BODY_BYTES_MAX: usize = 2 * write_ahead_log::RECORD_BYTES_MAX;
/// The maximum compression ratio of LZ4. A header that claims a higher ratio is rejected before any
/// memory is allocated for its block.
const LZ4_EXPANSION_MAX: u64 = 255;

/// Entry flag: the time is the command's planning time, not the archiving member's clock.
const OWN_TIME: u8 = 1;
/// An entry's header: time (i64), flags (u8), payload length (u32).
const ENTRY_HEAD_BYTES: usize = 8 + 1 + 4;

const ENDING: &str = ".archive";

/// The header of an archive file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FileHead {
    pub cluster_id: [u8; 16],
    pub member: u64,
    /// Index of the first entry.
    pub first: u64,
    pub created_ms: i64,
}

/// The result of decoding a file header.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum FoundHead {
    Ours(FileHead),
    /// The file has this format version, which is newer than the supported one.
    Newer(u32),
    Unreadable,
}

/// Builds a file name from the first index and the member id, so that names sort by index.
pub(super) fn file_name(first: u64, member: u64) -> String {
    format!("{first:020}-{member}{ENDING}")
}

/// Parses a file name into its first index and member id.
pub(super) fn parse_name(name: &str) -> Option<(u64, u64)> {
    let (first, member) = name.strip_suffix(ENDING)?.split_once('-')?;
    Some((first.parse().ok()?, member.parse().ok()?))
}

impl FileHead {
    pub(super) fn encode(&self) -> [u8; HEAD_BYTES] {
        let mut bytes = [0; HEAD_BYTES];
        bytes[..8].copy_from_slice(MAGIC);
        bytes[8..CHECKSUM_AT].copy_from_slice(&VERSION.to_le_bytes());
        bytes[CLUSTER_AT..MEMBER_AT].copy_from_slice(&self.cluster_id);
        bytes[MEMBER_AT..FIRST_AT].copy_from_slice(&self.member.to_le_bytes());
        bytes[FIRST_AT..CREATED_AT].copy_from_slice(&self.first.to_le_bytes());
        bytes[CREATED_AT..CREATED_AT + 8].copy_from_slice(&self.created_ms.to_le_bytes());
        let checksum = head_checksum(&bytes);
        bytes[CHECKSUM_AT..CLUSTER_AT].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    pub(super) fn decode(bytes: &[u8; HEAD_BYTES]) -> FoundHead {
        if bytes[..8] != MAGIC[..] || head_checksum(bytes) != u32_at(bytes, CHECKSUM_AT) {
            return FoundHead::Unreadable;
        }
        match u32_at(bytes, 8) {
            VERSION => FoundHead::Ours(FileHead {
                cluster_id: bytes[CLUSTER_AT..MEMBER_AT].try_into().expect("16 bytes"),
                member: u64_at(bytes, MEMBER_AT),
                first: u64_at(bytes, FIRST_AT),
                created_ms: u64_at(bytes, CREATED_AT).cast_signed(),
            }),
            newer => FoundHead::Newer(newer),
        }
    }
}

fn head_checksum(bytes: &[u8; HEAD_BYTES]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&bytes[..CHECKSUM_AT]), &bytes[CLUSTER_AT..])
}

/// An archived entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchivedEntry {
    /// The entry's time, in milliseconds since the epoch.
    pub time_ms: i64,
    /// Whether `time_ms` is the leader's time, from [`Command::time_ms`]. Otherwise it is only
    /// an upper bound on when the entry was created.
    pub own_time: bool,
    /// The payload of the WAL record.
    pub payload: Vec<u8>,
}

impl ArchivedEntry {
    /// Stamps a WAL record with the leader's time, or else with `fallback_ms`.
    pub(crate) fn of(payload: Vec<u8>, fallback_ms: i64) -> Self {
        let own_ms = command_of(&payload).and_then(Command::time_ms);
        ArchivedEntry {
            time_ms: own_ms.unwrap_or(fallback_ms),
            own_time: own_ms.is_some(),
            payload,
        }
    }
}

/// The encoded command in the payload of a WAL record, if it holds one.
pub(super) fn command_of(payload: &[u8]) -> Option<&[u8]> {
    payload.get(HEADER_BYTES..).filter(|_| is_command(payload))
}

/// An archive file of one block, in memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchiveFile {
    /// The id of the cluster that the entries belong to.
    pub cluster_id: [u8; 16],
    /// The id of the member that wrote the file.
    pub member: u64,
    /// The index of the first entry.
    pub first: u64,
    /// Consecutive entries, at least one.
    pub entries: Vec<ArchivedEntry>,
}

impl ArchiveFile {
    /// Encodes the file. Panics if there are no entries.
    pub fn encode(&self, created_ms: i64) -> Vec<u8> {
        let head = FileHead {
            cluster_id: self.cluster_id,
            member: self.member,
            first: self.first,
            created_ms,
        };
        [&head.encode(), &encode_block(self.first, &self.entries)[..]].concat()
    }

    /// Decodes a file; `None` unless the bytes are an intact file of one block.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (head, rest) = bytes.split_first_chunk()?;
        let FoundHead::Ours(head) = FileHead::decode(head) else {
            return None;
        };
        let (block, body) = rest.split_first_chunk()?;
        let block = BlockHead::decode(block)?;
        Some(ArchiveFile {
            cluster_id: head.cluster_id,
            member: head.member,
            first: block.first,
            entries: block.open(body)?,
        })
    }
}

/// A block header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BlockHead {
    pub first: u64,
    pub last: u64,
    plain_bytes: u32,
    pub stored_bytes: u32,
    body_checksum: u32,
    flags: u8,
}

impl BlockHead {
    /// `None` if the bytes are not a valid block header.
    pub(super) fn decode(bytes: &[u8; BLOCK_HEAD_BYTES]) -> Option<BlockHead> {
        let sound = bytes[..4] == BLOCK_MAGIC[..]
            && crc32c::crc32c(&bytes[BLOCK_FIRST_AT..]) == u32_at(bytes, BLOCK_CHECKSUM_AT);
        let head = BlockHead {
            first: u64_at(bytes, BLOCK_FIRST_AT),
            last: u64_at(bytes, BLOCK_LAST_AT),
            plain_bytes: u32_at(bytes, PLAIN_AT),
            stored_bytes: u32_at(bytes, STORED_AT),
            body_checksum: u32_at(bytes, BODY_CHECKSUM_AT),
            flags: bytes[FLAGS_AT],
        };
        let bounded = head.plain_bytes as usize <= BODY_BYTES_MAX
            && head.stored_bytes as usize <= BODY_BYTES_MAX
            && u64::from(head.plain_bytes) <= u64::from(head.stored_bytes) * LZ4_EXPANSION_MAX
            && (head.first..=POSITION_MAX).contains(&head.last);
        (sound && bounded).then_some(head)
    }

    /// Decodes the entries of a body; `None` if it is corrupt.
    pub(super) fn open(&self, stored: &[u8]) -> Option<Vec<ArchivedEntry>> {
        if crc32c::crc32c(stored) != self.body_checksum {
            return None;
        }
        let plain = match self.flags {
            0 => stored.to_vec(),
            COMPRESSED => lz4_flex::block::decompress(stored, self.plain_bytes as usize).ok()?,
            _ => return None,
        };
        let mut rest = plain.as_slice();
        let mut entries = Vec::new();
        while !rest.is_empty() {
            let (head, after) = rest.split_at_checked(ENTRY_HEAD_BYTES)?;
            let length = u32_at(head, 9) as usize;
            let (payload, after) = after.split_at_checked(length)?;
            entries.push(ArchivedEntry {
                time_ms: u64_at(head, 0).cast_signed(),
                own_time: head[8] & OWN_TIME != 0,
                payload: payload.to_vec(),
            });
            rest = after;
        }
        (entries.len() as u64 == self.last - self.first + 1).then_some(entries)
    }
}

/// Encodes a block, header included, whose first entry has the index `first`. Panics if `entries`
/// is empty.
pub(super) fn encode_block(first: u64, entries: &[ArchivedEntry]) -> Vec<u8> {
    assert!(!entries.is_empty(), "a block holds at least one entry");
    let mut plain = Vec::new();
    for entry in entries {
        plain.extend_from_slice(&entry.time_ms.to_le_bytes());
        plain.push(if entry.own_time { OWN_TIME } else { 0 });
        plain.extend_from_slice(&length(entry.payload.len()).to_le_bytes());
        plain.extend_from_slice(&entry.payload);
    }
    let compressed = lz4_flex::block::compress(&plain);
    let (flags, body) = match compressed.len() <= plain.len() - plain.len() / 8 {
        true => (COMPRESSED, &compressed),
        false => (0, &plain),
    };
    let mut block = vec![0; BLOCK_HEAD_BYTES];
    block[..4].copy_from_slice(BLOCK_MAGIC);
    let last = first + entries.len() as u64 - 1;
    block[BLOCK_FIRST_AT..BLOCK_LAST_AT].copy_from_slice(&first.to_le_bytes());
    block[BLOCK_LAST_AT..PLAIN_AT].copy_from_slice(&last.to_le_bytes());
    block[PLAIN_AT..STORED_AT].copy_from_slice(&length(plain.len()).to_le_bytes());
    block[STORED_AT..BODY_CHECKSUM_AT].copy_from_slice(&length(body.len()).to_le_bytes());
    let checksum = crc32c::crc32c(body);
    block[BODY_CHECKSUM_AT..FLAGS_AT].copy_from_slice(&checksum.to_le_bytes());
    block[FLAGS_AT] = flags;
    let checksum = crc32c::crc32c(&block[BLOCK_FIRST_AT..]);
    block[BLOCK_CHECKSUM_AT..BLOCK_FIRST_AT].copy_from_slice(&checksum.to_le_bytes());
    block.extend_from_slice(body);
    block
}

/// The term of an archived entry.
pub(super) fn term_of(payload: &[u8]) -> Result<u64, CodecError> {
    crate::directory::entry_codec::decode_entry(0, payload).map(|entry| entry.term.0)
}

fn length(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("blocks are far below 4 GiB")
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}
