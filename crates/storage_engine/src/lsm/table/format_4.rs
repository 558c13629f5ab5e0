//! The framing of blocks and the footer in formats 4 and 5 (`docs/internals/file_format.md`,
//! "SSTables").

use std::io;

use platform::DiskFile;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{BlockKind, Codec, Frame, Handle, Layout, Root, TableId};
use crate::files::{Fields, corrupt, read_exact};
use crate::slice::COPY_BYTES;

/// The size of the fields after a block's payload: uncompressed length (u32), codec (u8) and kind
/// (u8).
const DESCRIPTION_BYTES: usize = 6;
const CHECKSUM_BYTES: usize = 8;
const FOOTER_BYTES: u64 = 76;
const MAGIC: &[u8; 8] = b"CSTORSST";
const VERSION: u32 = 4;
/// The version of a table that has deltas.
const VERSION_DELTAS: u32 = 5;
const PARTITIONED_INDEX: u32 = 1;
const PARTITIONED_FILTER: u32 = 2;
const COLUMNS: u32 = 4;

/// The checksum seed. It depends on the block's table and offset, so that a misdirected read or
/// write is detected.
fn seed(table: TableId, offset: u64) -> u64 {
    table.rotate_left(32) ^ offset
}

/// Appends a block that will be at `offset` of its table.
pub(super) fn write_frame(
    out: &mut Vec<u8>,
    (codec, payload): (Codec, &[u8]),
    plain_bytes: u32,
    kind: BlockKind,
    table: TableId,
    offset: u64,
) {
    let start = out.len();
    out.reserve(payload.len() + DESCRIPTION_BYTES + CHECKSUM_BYTES);
    payload
        .chunks(COPY_BYTES)
        .for_each(|piece| out.extend_from_slice(piece));
    out.extend(plain_bytes.to_le_bytes());
    out.extend([codec as u8, kind as u8]);
    let checksum = xxh3_64_with_seed(&out[start..], seed(table, offset));
    out.extend(checksum.to_le_bytes());
}

pub(super) fn read_frame(
    stored: &[u8],
    kind: BlockKind,
    table: TableId,
    offset: u64,
) -> io::Result<Frame> {
    let parse = || {
        let (covered, checksum) = stored.split_last_chunk::<CHECKSUM_BYTES>()?;
        let (payload, description) = covered.split_last_chunk::<DESCRIPTION_BYTES>()?;
        let mut fields = Fields(description);
        let frame = Frame {
            payload: 0..payload.len(),
            plain_bytes: fields.u32()? as usize,
            codec: Codec::from_byte(fields.u8()?)?,
        };
        let is_intact = xxh3_64_with_seed(covered, seed(table, offset)).to_le_bytes() == *checksum;
        (is_intact && fields.u8()? == kind as u8).then_some(frame)
    };
    parse().ok_or_else(|| {
        corrupt(format!(
            "the block at offset {offset} does not match its checksum"
        ))
    })
}

pub(super) fn footer(layout: &Layout, has_deltas: bool) -> Vec<u8> {
    let filter = layout.filter.unwrap_or_default();
    let mut footer = [layout.id, layout.data_bytes]
        .map(u64::to_le_bytes)
        .concat();
    for handle in [
        layout.index.handle,
        filter.handle,
        layout.dictionary.unwrap_or_default(),
    ] {
        footer.extend(handle.offset.to_le_bytes());
        footer.extend(handle.bytes.to_le_bytes());
    }
    let flags = (u32::from(layout.index.is_partitioned) * PARTITIONED_INDEX)
        | (u32::from(filter.is_partitioned) * PARTITIONED_FILTER)
        | (u32::from(layout.has_columns) * COLUMNS);
    footer.extend(flags.to_le_bytes());
    let version = if has_deltas { VERSION_DELTAS } else { VERSION };
    footer.extend(version.to_le_bytes());
    footer.extend(MAGIC);
    footer.extend(xxh3_64(&footer).to_le_bytes());
    assert_eq!(footer.len() as u64, FOOTER_BYTES);
    footer
}

pub(super) fn read_footer(file: &dyn DiskFile, file_bytes: u64) -> io::Result<Layout> {
    let offset = file_bytes.saturating_sub(FOOTER_BYTES);
    let layout = parse_footer(&read_exact(file, offset, FOOTER_BYTES)?);
    let layout = layout.filter(|layout| layout.data_bytes <= offset);
    layout.ok_or_else(|| corrupt("the footer does not match its checksum"))
}

fn parse_footer(footer: &[u8]) -> Option<Layout> {
    let (covered, checksum) = footer.split_last_chunk::<CHECKSUM_BYTES>()?;
    let mut fields = Fields(covered);
    let (id, data_bytes) = (fields.u64()?, fields.u64()?);
    let mut handle = || {
        let (offset, bytes) = (fields.u64()?, fields.u32()?);
        Some(Handle { offset, bytes }).filter(|_| bytes > 0)
    };
    let (index, filter, dictionary) = (handle()?, handle(), handle());
    let flags = fields.u32()?;
    let is_known = flags & !(PARTITIONED_INDEX | PARTITIONED_FILTER | COLUMNS) == 0
        && matches!(fields.u32()?, VERSION | VERSION_DELTAS)
        && fields.0 == MAGIC;
    let root = |handle, flag| Root {
        handle,
        is_partitioned: flags & flag != 0,
    };
    (is_known && xxh3_64(covered).to_le_bytes() == *checksum).then(|| Layout {
        id,
        data_bytes,
        index: root(index, PARTITIONED_INDEX),
        filter: filter.map(|handle| root(handle, PARTITIONED_FILTER)),
        dictionary,
        has_columns: flags & COLUMNS != 0,
        ..Layout::default()
    })
}
