//! Writes one table: its data blocks as they fill, then its index, filter and footer.

use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;

use xxhash_rust::xxh3::Xxh3Default;

use super::block_builder::{BlockBuilder, RESTART_INTERVAL};
use super::compression::{Codec, Compressor, TRAINING_BYTES, saves_little};
use super::compression_queue::CompressionQueue;
use super::delta::{Delta, DeltaEncoder};
use super::format_3::{self, Statistics};
use super::sections::Sections;
use super::{BlockKind, Handle, Layout, Root, Summary, Table, TableFile, TableStore};
use super::{bloom, format_4};
use crate::Slice;
use crate::engine::{TableFormat, Version};
use crate::files::File;
use crate::lsm::memtable;

/// A data block is finished once its keys and values reach this size.
const BLOCK_BYTES: usize = 4 << 10;
const PARTITION_BYTES: usize = 4 << 10;
const KEYS_PER_FILTER_PARTITION: usize = PARTITION_BYTES * 8 / bloom::BITS_PER_KEY;
const WRITE_BYTES: usize = 128 << 10;
/// The size charged per column block row in [`Summary::bytes`]. A row takes only a few bytes on
/// disk but costs as much to merge as any other entry, so its real size would make a large tree
/// look small to the compaction policy.
const COLUMN_ROW_BYTES: u64 = 24;

/// How a table is written.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TableStyle {
    pub format: TableFormat,
    /// The compression of data blocks. Format 3 has no Zstandard, and uses LZ4 in its place.
    pub codec: Codec,
    /// Whether the index and the filter are split into blocks that are read on demand.
    pub is_partitioned: bool,
    /// Whether old versions of large values may be stored as deltas, which makes it format 5.
    pub allows_deltas: bool,
}

/// A table that is being written. Dropping it deletes the file.
pub(crate) struct TableBuilder {
    style: TableStyle,
    out: Output,
    compressor: Compressor,
    queue: CompressionQueue<Finished>,
    block: BlockBuilder,
    block_bytes: usize,
    /// Set while `block` is full, and stays open only for deltas of its last whole value.
    deltas: Option<DeltaEncoder>,
    /// The key and version of the last entry added to `block` or to a column block.
    placed_key: Vec<u8>,
    placed_version: Version,
    /// The number of entries added to ordinary data blocks so far.
    placed_entries: u64,
    /// Time series measurements after `placed_key`, buffered for the next column block; `None` if
    /// the format has no column blocks.
    measurements: Option<columns::Builder>,
    column_rows: u64,
    /// Data blocks buffered to train the compression dictionary; `None` once training is over, or
    /// if the codec has no dictionary.
    training: Option<Vec<Finished>>,
    dictionary: Option<Vec<u8>>,
    index: BlockBuilder,
    /// The last entry of the last data block that was written.
    index_end: (Slice, Version),
    index_blocks: Vec<Finished>,
    hashes: Vec<u64>,
    filter_blocks: Vec<Finished>,
    last_key: Vec<u8>,
    last_version: Version,
    summary: Summary,
    statistics: Statistics,
}

/// A block that is not written yet, and its last entry.
struct Finished {
    bytes: Vec<u8>,
    end: (Slice, Version),
    kind: BlockKind,
}

impl AsRef<[u8]> for Finished {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The buffered output file.
struct Output {
    format: TableFormat,
    file: File,
    table: TableFile,
    buffer: Vec<u8>,
    written: u64,
    written_back: u64,
    hasher: Box<Xxh3Default>,
    /// The file's table of contents, which only format 3 writes.
    sections: Sections,
}

impl TableBuilder {
    pub fn create(store: &Arc<TableStore>, mut style: TableStyle) -> io::Result<Self> {
        if (style.format, style.codec) == (TableFormat::Legacy, Codec::Zstd) {
            style.codec = Codec::Lz4;
        }
        let (id, file) = store.create()?;
        Ok(Self {
            style,
            out: Output {
                format: style.format,
                file,
                table: TableFile::new(store, id, false),
                buffer: Vec::new(),
                written: 0,
                written_back: 0,
                hasher: Box::default(),
                sections: Sections::default(),
            },
            compressor: Compressor::default(),
            queue: CompressionQueue::new(),
            block: BlockBuilder::new(RESTART_INTERVAL),
            block_bytes: 0,
            deltas: None,
            placed_key: Vec::new(),
            placed_version: 0,
            placed_entries: 0,
            measurements: (style.format == TableFormat::Current).then(Default::default),
            column_rows: 0,
            training: (style.codec == Codec::Zstd).then(Vec::new),
            dictionary: None,
            index: BlockBuilder::new(1),
            index_end: Default::default(),
            index_blocks: Vec::new(),
            hashes: Vec::new(),
            filter_blocks: Vec::new(),
            last_key: Vec::new(),
            last_version: 0,
            summary: Summary {
                format: style.format,
                file_bytes: 0,
                first: Slice::empty(),
                last: Slice::empty(),
                is_truncated: false,
                has_deltas: false,
                bytes: 0,
                entries: 0,
                tombstones: 0,
            },
            statistics: Statistics {
                data_blocks: 0,
                index_blocks: 0,
                filter_blocks: 0,
                keys: 0,
                plain_bytes: 0,
                oldest: Version::MAX,
                newest: 0,
            },
        })
    }

    /// The length of the file so far.
    pub fn file_bytes(&self) -> u64 {
        self.out.offset() + self.deltas.as_ref().map_or(0, |_| self.block_bytes as u64)
    }

    pub fn entries(&self) -> u64 {
        self.summary.entries
    }

    /// The lowest and the highest version so far.
    pub fn versions(&self) -> RangeInclusive<Version> {
        self.statistics.oldest..=self.statistics.newest
    }

    /// Adds the next entry; `None` is a tombstone.
    #[inline]
    pub fn add(&mut self, key: &[u8], version: Version, value: Option<&[u8]>) -> io::Result<()> {
        if self.deltas.is_some() {
            let encode = |it: &mut DeltaEncoder, block: &[u8]| it.encode(block, value?);
            if self.place_delta(key, version, encode) {
                return Ok(());
            }
            self.end_block()?;
        }
        let order = crate::lsm::order::compare(&self.last_key, key);
        let is_in_order = order.then(version.cmp(&self.last_version)).is_lt();
        assert!(is_in_order, "keys ascend, and their versions descend");
        if self.statistics.keys == 0 {
            self.summary.first = key.into();
        }
        if order.is_lt() {
            self.statistics.keys += 1;
            key.clone_into(&mut self.last_key);
        }
        self.last_version = version;
        self.summary.entries += 1;
        self.summary.tombstones += u64::from(value.is_none());
        self.statistics.oldest = self.statistics.oldest.min(version);
        self.statistics.newest = self.statistics.newest.max(version);

        // Only the newest version of a key may go into a column block.
        let measurement =
            value.filter(|it| order.is_lt() && columns::Builder::is_measurement(key, it));
        let ends_rows = |rows: &columns::Builder| {
            !rows.is_empty() && !measurement.is_some_and(|it| rows.accepts(key, it))
        };
        if self.measurements.as_ref().is_some_and(ends_rows) {
            self.place_measurements()?;
        }
        match (&mut self.measurements, measurement) {
            (Some(rows), Some(value)) => rows.push(key, version, value),
            _ => {
                self.place(key, version, value, order.is_lt());
                match value.filter(|it| it.len() >= BLOCK_BYTES && self.style.allows_deltas) {
                    Some(base) => {
                        let end = self.block.len();
                        self.deltas = Some(DeltaEncoder::new(end - base.len()..end));
                    }
                    None => self.end_full_block()?,
                }
            }
        }
        Ok(())
    }

    /// Like [`TableBuilder::add`] for the value of a delta from another table.
    pub fn add_delta(&mut self, key: &[u8], version: Version, delta: &Delta<'_>) -> io::Result<()> {
        if self.place_delta(key, version, |it, block| it.rebase(block, delta)) {
            return Ok(());
        }
        self.add(key, version, Some(&delta.value()))
    }

    /// Starts writeback of the data written so far, so that the final sync is short.
    pub fn write_back(&mut self) -> io::Result<()> {
        let out = &mut self.out;
        out.flush()?;
        if out.written > out.written_back {
            out.file
                .write_back(out.written_back, out.written - out.written_back)?;
            out.written_back = out.written;
        }
        Ok(())
    }

    /// Completes and syncs the table, which must not be empty. It does not sync the directory entry
    /// or add the table to the manifest.
    pub fn finish(mut self) -> io::Result<Table> {
        self.place_measurements()?;
        self.end_block()?;
        self.end_training()?;
        self.write_queued(true)?;
        self.check_complete();
        if self.index.len() > 0 {
            self.end_index_block();
        }
        self.end_filter_block();
        self.summary.last = Slice::from(&self.last_key);
        self.statistics.index_blocks = self.index_blocks.len() as u64;
        self.statistics.filter_blocks = self.filter_blocks.len() as u64;

        let out = &mut self.out;
        out.end_section("data");
        let layout = Layout {
            id: out.table.id,
            data_bytes: out.offset(),
            index: out.root(
                &self.index_blocks,
                BlockKind::Index,
                ["tli", "index", "tli"],
            )?,
            filter: Some(out.root(
                &self.filter_blocks,
                BlockKind::Filter,
                ["filter", "filter", "filter_tli"],
            )?),
            dictionary: self
                .dictionary
                .map(|it| out.plain_block(&it, BlockKind::Other))
                .transpose()?,
            has_columns: self.column_rows > 0,
            data_codec: self.style.codec,
            index_codec: Codec::None,
        };
        if self.style.format == TableFormat::Current {
            out.buffer
                .extend(format_4::footer(&layout, self.summary.has_deltas));
        } else {
            out.buffer.push(format_3::VERSION);
            out.end_section("table_version");
            let (summary, statistics) = (&self.summary, &self.statistics);
            let properties = format_3::properties(&layout, summary, statistics, RESTART_INTERVAL);
            out.plain_block(&properties, BlockKind::Other)?;
            out.end_section("meta");
            out.buffer.extend(out.sections.finish());
        }
        out.flush()?;
        out.file.sync_all()?;
        out.table.layout.get_or_init(|| layout);
        Ok(Table {
            summary: Summary {
                file_bytes: out.written,
                bytes: out.written + self.column_rows * COLUMN_ROW_BYTES,
                ..self.summary
            },
            checksum: out.hasher.digest128(),
            file: Arc::new(self.out.table),
        })
    }

    /// Panics if any entry is still buffered in `measurements`, `block`, `training` or `queue`.
    fn check_complete(&self) {
        let id = self.out.table.id;
        assert_eq!(
            self.placed_entries + self.column_rows,
            self.summary.entries,
            "the blocks of SSTable {id} do not hold all of its entries"
        );
        let (key, version) = &self.index_end;
        assert!(
            key[..] == self.last_key[..] && *version == self.last_version,
            "the index of SSTable {id} does not reach its last entry"
        );
    }

    /// Adds an older version of the last key, if it has a base and `encode` finds a small delta.
    fn place_delta(
        &mut self,
        key: &[u8],
        version: Version,
        encode: impl FnOnce(&mut DeltaEncoder, &[u8]) -> Option<Vec<u8>>,
    ) -> bool {
        let deltas = self.deltas.as_mut().filter(|_| self.last_key == key);
        let Some(delta) = deltas.and_then(|it| encode(it, self.block.bytes())) else {
            return false;
        };
        assert!(version < self.last_version, "versions descend");
        self.block.add_delta(key, version, &delta);
        (self.last_version, self.placed_version) = (version, version);
        self.placed_entries += 1;
        self.summary.entries += 1;
        self.summary.has_deltas = true;
        self.statistics.oldest = self.statistics.oldest.min(version);
        true
    }

    #[inline]
    fn place(&mut self, key: &[u8], version: Version, value: Option<&[u8]>, is_new_key: bool) {
        if is_new_key {
            self.add_to_filter(key);
            key.clone_into(&mut self.placed_key);
        }
        self.placed_version = version;
        self.placed_entries += 1;
        self.block.add(key, version, value);
        self.block_bytes += key.len() + value.map_or(0, <[u8]>::len);
    }

    #[inline]
    fn end_full_block(&mut self) -> io::Result<()> {
        if self.block_bytes >= BLOCK_BYTES {
            self.end_block()?;
        }
        Ok(())
    }

    /// Writes the buffered measurements as a column block, or else as ordinary entries.
    fn place_measurements(&mut self) -> io::Result<()> {
        let Some(mut rows) = self.measurements.take() else {
            return Ok(());
        };
        match rows.encode().zip(rows.entries().next_back()) {
            Some((bytes, (key, version, _))) => {
                self.end_block()?;
                self.add_to_filter(columns::series_of(key).expect("the key of a measurement"));
                key.clone_into(&mut self.placed_key);
                self.placed_version = version;
                self.column_rows += rows.entries().len() as u64;
                self.add_block(bytes, BlockKind::Columns)?;
            }
            None => {
                for (key, version, value) in rows.entries() {
                    self.place(key, version, Some(value), true);
                    self.end_full_block()?;
                }
            }
        }
        rows.clear();
        self.measurements = Some(rows);
        Ok(())
    }

    /// Adds a key, or the key prefix of a time series, to the Bloom filter. Its entries must sort
    /// after `placed_key`, which is the upper bound of a filter partition that ends here.
    fn add_to_filter(&mut self, key: &[u8]) {
        if self.style.is_partitioned && self.hashes.len() >= KEYS_PER_FILTER_PARTITION {
            self.end_filter_block();
        }
        self.hashes.push(memtable::hash(key));
    }

    fn end_block(&mut self) -> io::Result<()> {
        self.deltas = None;
        if std::mem::take(&mut self.block_bytes) == 0 {
            return Ok(());
        }
        let bytes = self.block.finish();
        self.add_block(bytes, BlockKind::Data)
    }

    fn add_block(&mut self, bytes: Vec<u8>, kind: BlockKind) -> io::Result<()> {
        let end = (Slice::from(&self.placed_key), self.placed_version);
        let block = Finished { bytes, end, kind };
        self.statistics.data_blocks += 1;
        self.statistics.plain_bytes += block.bytes.len() as u64;
        let Some(training) = &mut self.training else {
            return self.write_data(block);
        };
        training.push(block);
        if self.statistics.plain_bytes < TRAINING_BYTES as u64 {
            return Ok(());
        }
        self.dictionary = self
            .compressor
            .train(training.iter().map(|it| &it.bytes[..]));
        self.end_training()
    }

    fn end_training(&mut self) -> io::Result<()> {
        let mut blocks = self.training.take().into_iter().flatten();
        blocks.try_for_each(|block| self.write_data(block))
    }

    fn write_data(&mut self, block: Finished) -> io::Result<()> {
        if self.style.codec == Codec::Zstd {
            self.queue.push(block, &self.compressor);
            return self.write_queued(false);
        }
        let stored = self.compressor.compress(self.style.codec, &block.bytes);
        let handle = self.out.data_block(&block, stored)?;
        self.add_to_index(&block, handle);
        Ok(())
    }

    fn write_queued(&mut self, is_ending: bool) -> io::Result<()> {
        while let Some(group) = self.queue.pop(is_ending, &mut self.compressor) {
            for (block, (codec, payload)) in group
                .blocks
                .iter()
                .zip(group.payloads(&mut self.compressor))
            {
                let handle = self.out.data_block(block, (*codec, payload))?;
                self.add_to_index(block, handle);
            }
        }
        Ok(())
    }

    fn add_to_index(&mut self, block: &Finished, handle: Handle) {
        self.index
            .add_handle(&block.end.0, block.end.1, handle, block.kind);
        self.index_end = block.end.clone();
        // Scale the partition size with the key length. Otherwise long keys would give partitions
        // of one entry, and a top level as large as the whole index.
        let partition_bytes = PARTITION_BYTES.max(self.index_end.0.len() * 32);
        if self.style.is_partitioned && self.index.len() >= partition_bytes {
            self.end_index_block();
        }
    }

    fn end_index_block(&mut self) {
        self.index_blocks.push(Finished {
            bytes: self.index.finish(),
            end: self.index_end.clone(),
            kind: BlockKind::Index,
        });
    }

    fn end_filter_block(&mut self) {
        self.filter_blocks.push(Finished {
            bytes: bloom::build(&self.hashes),
            end: (Slice::from(&self.placed_key), 0),
            kind: BlockKind::Filter,
        });
        self.hashes.clear();
    }
}

impl Output {
    fn offset(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    fn end_section(&mut self, name: &str) {
        self.sections.push(name, self.offset());
    }

    /// Writes an index or a filter. One block is written as the section `single`; several are
    /// written as the section `partitions`, followed by their index as the section `top`.
    fn root(
        &mut self,
        blocks: &[Finished],
        kind: BlockKind,
        [single, partitions, top]: [&str; 3],
    ) -> io::Result<Root> {
        let is_partitioned = blocks.len() > 1;
        let handle = if is_partitioned {
            let mut index = BlockBuilder::new(1);
            for Finished { bytes, end, kind } in blocks {
                index.add_handle(&end.0, end.1, self.plain_block(bytes, *kind)?, *kind);
            }
            self.end_section(partitions);
            self.plain_block(&index.finish(), BlockKind::Index)?
        } else {
            self.plain_block(&blocks[0].bytes, kind)?
        };
        self.end_section(if is_partitioned { top } else { single });
        Ok(Root {
            handle,
            is_partitioned,
        })
    }

    fn data_block(&mut self, block: &Finished, stored: (Codec, &[u8])) -> io::Result<Handle> {
        if saves_little(block.bytes.len(), stored.1.len()) && self.format == TableFormat::Current {
            return self.plain_block(&block.bytes, block.kind);
        }
        self.block(stored, block.bytes.len(), block.kind)
    }

    fn plain_block(&mut self, bytes: &[u8], kind: BlockKind) -> io::Result<Handle> {
        self.block((Codec::None, bytes), bytes.len(), kind)
    }

    fn block(
        &mut self,
        stored: (Codec, &[u8]),
        plain_bytes: usize,
        kind: BlockKind,
    ) -> io::Result<Handle> {
        let length = |bytes: u64| u32::try_from(bytes).expect("values are far smaller than 4 GiB");
        let (offset, plain_bytes) = (self.offset(), length(plain_bytes as u64));
        let out = &mut self.buffer;
        match self.format {
            TableFormat::Legacy => format_3::write_frame(out, stored.1, plain_bytes, kind),
            TableFormat::Current => {
                format_4::write_frame(out, stored, plain_bytes, kind, self.table.id, offset);
            }
        }
        let bytes = length(self.offset() - offset);
        if self.buffer.len() >= WRITE_BYTES {
            self.flush()?;
        }
        Ok(Handle { offset, bytes })
    }

    fn flush(&mut self) -> io::Result<()> {
        if !self.buffer.is_empty() {
            self.file.write_all_at(&self.buffer, self.written)?;
            self.hasher.update(&self.buffer);
            self.written += self.buffer.len() as u64;
            self.buffer.clear();
        }
        Ok(())
    }
}
