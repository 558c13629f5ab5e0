//! The framing of blocks and the footer in format 3, which is that of the `lsm-tree` crate.
//!
//! This format must not change: releases up to feature level 8 read these files with `lsm-tree`
//! 3.1.10, and so do our tests. A table is a file of [`Sections`], whose section `meta` is a data
//! block of properties.
//!
//! ```text
//! block   "LSM", 3, kind u8, XXH3-128 of the payload, stored length u32, plain length u32,
//!         low 32 bits of the XXH3-128 of the preceding fields, payload
//! ```

use std::io;
use std::ops::Range;

use platform::DiskFile;
use xxhash_rust::xxh3::xxh3_128;

use super::block::{self, DataCursor};
use super::block_builder::BlockBuilder;
use super::sections::Sections;
use super::{BlockKind, Codec, Frame, Handle, Layout, Root, Summary};
use crate::Slice;
use crate::engine::{TableFormat, Version};
use crate::files::{Fields, corrupt, read_exact};
use crate::lsm::order::Target;

pub(crate) const VERSION: u8 = 3;
/// The version of `lsm-tree` whose files these are.
pub(crate) const CRATE_VERSION: &[u8] = b"3.1.10";
const MAGIC: &[u8; 4] = b"LSM\x03";
const HEADER_BYTES: usize = 33;

/// Properties that only `lsm-tree` reads.
pub(super) struct Statistics {
    pub data_blocks: u64,
    pub index_blocks: u64,
    pub filter_blocks: u64,
    pub keys: u64,
    pub plain_bytes: u64,
    pub oldest: Version,
    pub newest: Version,
}

pub(super) fn write_frame(out: &mut Vec<u8>, payload: &[u8], plain_bytes: u32, kind: BlockKind) {
    let start = out.len();
    out.extend(MAGIC);
    out.push(kind as u8);
    out.extend(xxh3_128(payload).to_le_bytes());
    out.extend((payload.len() as u32).to_le_bytes());
    out.extend(plain_bytes.to_le_bytes());
    out.extend((xxh3_128(&out[start..]) as u32).to_le_bytes());
    out.extend_from_slice(payload);
}

/// The kind, payload and plain length of the block at the start of `bytes`, if it is intact.
pub(super) fn parse_frame(bytes: &[u8]) -> Option<(u8, Range<usize>, usize)> {
    let mut fields = Fields(bytes.strip_prefix(MAGIC)?);
    let (kind, checksum) = (fields.u8()?, fields.u128()?);
    let (stored_bytes, plain_bytes) = (fields.u32()? as usize, fields.u32()? as usize);
    let is_intact = fields.u32()? == xxh3_128(&bytes[..HEADER_BYTES - 4]) as u32
        && xxh3_128(fields.bytes(stored_bytes)?) == checksum;
    is_intact.then_some((kind, HEADER_BYTES..HEADER_BYTES + stored_bytes, plain_bytes))
}

pub(super) fn read_frame(stored: &[u8], kind: BlockKind, layout: &Layout) -> io::Result<Frame> {
    let parsed = parse_frame(stored).filter(|(found, ..)| *found == kind as u8);
    let (_, payload, plain_bytes) =
        parsed.ok_or_else(|| corrupt("a block that does not match its checksum"))?;
    let codec = match kind {
        BlockKind::Data => layout.data_codec,
        BlockKind::Index => layout.index_codec,
        BlockKind::Filter | BlockKind::Other | BlockKind::Columns => Codec::None,
    };
    Ok(Frame {
        codec,
        payload,
        plain_bytes,
    })
}

/// Encodes the table's properties as the block of the section `meta`.
pub(super) fn properties(
    layout: &Layout,
    summary: &Summary,
    statistics: &Statistics,
    restart_interval: u8,
) -> Vec<u8> {
    let properties: [(&str, &[u8]); 29] = [
        ("block_count#data", &statistics.data_blocks.to_le_bytes()),
        (
            "block_count#filter",
            &statistics.filter_blocks.to_le_bytes(),
        ),
        ("block_count#index", &statistics.index_blocks.to_le_bytes()),
        ("checksum_type", &[0]),
        ("compression#data", &[layout.data_codec as u8]),
        ("compression#index", &[Codec::None as u8]),
        ("crate_version", CRATE_VERSION),
        ("created_at", &[0; 16]),
        ("data_block_hash_ratio", &[0; 4]),
        ("file_size", &layout.data_bytes.to_le_bytes()),
        ("filter_hash_type", &[0]),
        ("index_keys_have_seqno", &[1]),
        ("initial_level", &[0]),
        ("item_count", &summary.entries.to_le_bytes()),
        ("key#max", &summary.last),
        ("key#min", &summary.first),
        ("key_count", &statistics.keys.to_le_bytes()),
        ("prefix_truncation#data", &[1]),
        ("prefix_truncation#index", &[1]),
        ("restart_interval#data", &[restart_interval]),
        ("restart_interval#index", &[1]),
        ("seqno#max", &statistics.newest.to_le_bytes()),
        ("seqno#min", &statistics.oldest.to_le_bytes()),
        ("table_id", &layout.id.to_le_bytes()),
        ("table_version", &[VERSION]),
        ("tombstone_count", &summary.tombstones.to_le_bytes()),
        ("user_data_size", &statistics.plain_bytes.to_le_bytes()),
        ("weak_tombstone_count", &[0; 8]),
        ("weak_tombstone_reclaimable", &[0; 8]),
    ];
    let mut block = BlockBuilder::new(1);
    for (name, value) in properties {
        block.add(name.as_bytes(), 0, Some(value));
    }
    block.finish()
}

pub(super) fn read_footer(file: &dyn DiskFile) -> io::Result<(Layout, Summary)> {
    let file_bytes = file.len()?;
    let sections = Sections::read(file_bytes, |offset, length| {
        read_exact(file, offset, length)
    })?;
    let invalid = || corrupt("invalid table properties");
    let meta = sections.find("meta").ok_or_else(invalid)?;
    let stored = read_exact(file, meta.start, meta.end - meta.start)?;
    let frame = read_frame(&stored, BlockKind::Other, &Layout::default())?;
    parse_footer(&sections, stored.share(frame.payload), file_bytes).ok_or_else(invalid)
}

fn parse_footer(sections: &Sections, block: Slice, file_bytes: u64) -> Option<(Layout, Summary)> {
    if !block::is_valid_data(&block) {
        return None;
    }
    let property = |name: &str| {
        let mut cursor = DataCursor::default();
        cursor.load(block.clone());
        let is_found = cursor.seek(Target::start_of(name.as_bytes()));
        // Copy the value, so that it does not keep the whole block in memory.
        let value = (is_found && cursor.has_key(name.as_bytes())).then(|| cursor.value());
        value?.map(Slice::from)
    };
    let number = |name| Fields(&property(name)?).u64();
    let codec = |name| Codec::from_byte(Fields(&property(name)?).u8()?);
    let root = |name, is_partitioned| {
        let Range { start: offset, end } = sections.find(name)?;
        let bytes = u32::try_from(end - offset).ok()?;
        Some(Root {
            handle: Handle { offset, bytes },
            is_partitioned,
        })
    };
    let layout = Layout {
        id: number("table_id")?,
        data_bytes: number("file_size")?.min(file_bytes),
        index: root("tli", sections.find("index").is_some())?,
        filter: root("filter_tli", true).or_else(|| root("filter", false)),
        dictionary: None,
        has_columns: false,
        data_codec: codec("compression#data")?,
        index_codec: codec("compression#index")?,
    };
    let summary = Summary {
        format: TableFormat::Legacy,
        file_bytes,
        first: property("key#min")?,
        last: property("key#max")?,
        is_truncated: false,
        has_deltas: false,
        bytes: file_bytes,
        entries: number("item_count")?,
        tombstones: number("tombstone_count")?,
    };
    (property("table_version")? == [VERSION]).then_some((layout, summary))
}
