//! SSTables: immutable files of entries in [order](crate::lsm::order), in format 3, 4 or 5
//! (`docs/internals/file_format.md`).
//!
//! The formats share the contents of their blocks, and differ in the framing of blocks and in the
//! footer. The manifest has each table's [`Summary`], so a file is not opened before it is read.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use crate::Slice;
use crate::engine::{TableFormat, Version};
use crate::files::{corrupt, in_file};
use crate::lsm::memtable;
use crate::lsm::order::{Target, compare, prefix_end};

mod block;
mod block_builder;
mod bloom;
mod builder;
mod cache;
mod compression;
mod compression_queue;
mod cursor;
mod delta;
pub(crate) mod format_3;
mod format_4;
mod loading;
pub(crate) mod sections;
pub(crate) mod short_write;
mod store;

use block::IndexBlock;
pub(crate) use builder::{TableBuilder, TableStyle};
pub(crate) use cache::Allowance;
pub(crate) use compression::{Codec, are_compressible};
pub(crate) use compression_queue::CORES;
pub(crate) use cursor::TableCursor;
pub(crate) use delta::Delta;
pub(crate) use store::TableStore;

/// A table's number, which is also its file name.
pub(crate) type TableId = u64;

/// The metadata of a table that is available without reading its file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Summary {
    pub format: TableFormat,
    /// Whether it is in format 5, which is format 4 with deltas.
    pub has_deltas: bool,
    pub file_bytes: u64,
    pub first: Slice,
    pub last: Slice,
    /// Whether the file has keys before `first`, which a compaction has already merged.
    pub is_truncated: bool,
    /// The size, entry count and tombstone count from `first` on. In a truncated table, `bytes` and
    /// `tombstones` are estimates. `bytes` is the size that the compaction policy uses, in which
    /// rows of column blocks count for more than their size on disk.
    pub bytes: u64,
    pub entries: u64,
    pub tombstones: u64,
}

/// An SSTable: the entries of a file from `summary.first` on.
#[derive(Clone)]
pub(crate) struct Table {
    pub summary: Summary,
    /// XXH3-128 of the whole file.
    pub checksum: u128,
    file: Arc<TableFile>,
}

/// A weak reference to a table, which does not prevent the deletion of its file.
pub(crate) struct WeakTable {
    pub id: TableId,
    pub checksum: u128,
    file: Weak<TableFile>,
}

/// The shared state of a table's file. Dropping it deletes the file, unless the manifest lists the
/// table.
struct TableFile {
    id: TableId,
    store: Arc<TableStore>,
    is_listed: AtomicBool,
    /// The file is known to have no keys under any prefix that was deleted at or before this
    /// version.
    purged_through: AtomicU64,
    layout: OnceLock<Layout>,
    /// The top levels of the index and the filter, pinned at first use if memory allows.
    index: OnceLock<IndexBlock>,
    filter: OnceLock<Filter>,
}

/// The offset and size of a block in its file, including the block's framing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Handle {
    offset: u64,
    bytes: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BlockKind {
    Data = 0,
    Index = 1,
    Filter = 2,
    /// Format 3's properties, or format 4's dictionary.
    Other = 3,
    /// Format 4: a data block in the encoding of [`columns`].
    Columns = 4,
}

/// The root block of a table's index or filter: either the whole structure, or an index of its
/// partitions.
#[derive(Clone, Copy, Debug, Default)]
struct Root {
    handle: Handle,
    is_partitioned: bool,
}

/// The contents of a file's footer.
#[derive(Clone, Copy, Debug, Default)]
struct Layout {
    id: TableId,
    /// The total size of the data blocks, which are contiguous from the start of the file.
    data_bytes: u64,
    index: Root,
    filter: Option<Root>,
    dictionary: Option<Handle>,
    /// Whether the table has a column block. For the rows of such a block, the Bloom filter holds
    /// the key prefix of their time series instead of each key.
    has_columns: bool,
    /// Format 3 has one codec for all data blocks and one for all index blocks.
    data_codec: Codec,
    index_codec: Codec,
}

/// The verified framing of a stored block.
struct Frame {
    codec: Codec,
    payload: std::ops::Range<usize>,
    plain_bytes: usize,
}

#[derive(Clone)]
enum Filter {
    Whole(Slice),
    Partitioned(IndexBlock),
}

impl Table {
    /// Creates a table from its manifest entry, without any I/O.
    pub fn listed(store: &Arc<TableStore>, id: TableId, checksum: u128, summary: Summary) -> Self {
        Self {
            summary,
            checksum,
            file: Arc::new(TableFile::new(store, id, true)),
        }
    }

    /// Opens a table that a format 3 manifest lists. That manifest has no summaries, so this reads
    /// the footer.
    pub fn open_legacy(store: &Arc<TableStore>, id: TableId, checksum: u128) -> io::Result<Self> {
        let read = || {
            let (layout, summary) = format_3::read_footer(&*store.open(id)?)?;
            Ok((layout.of_table(id)?, summary))
        };
        let (layout, summary) = read().map_err(|error| in_file(&store.path(id), error))?;
        let table = Self::listed(store, id, checksum, summary);
        table.file.layout.get_or_init(|| layout);
        Ok(table)
    }

    pub fn id(&self) -> TableId {
        self.file.id
    }

    pub fn path(&self) -> PathBuf {
        self.file.store.path(self.id())
    }

    #[inline]
    pub fn first(&self) -> &Slice {
        &self.summary.first
    }

    #[inline]
    pub fn last(&self) -> &Slice {
        &self.summary.last
    }

    /// Returns the table without the keys before `first`; `entries` is the number of entries that
    /// this hides.
    pub fn truncated(&self, first: &[u8], entries: u64) -> Self {
        let Summary { entries: all, .. } = self.summary;
        let left = all.saturating_sub(entries).max(1);
        let share = |count: u64| {
            (u128::from(count) * u128::from(left)).div_ceil(u128::from(all.max(1))) as u64
        };
        let summary = Summary {
            first: first.into(),
            is_truncated: true,
            bytes: share(self.summary.bytes),
            entries: left,
            tombstones: share(self.summary.tombstones),
            ..self.summary.clone()
        };
        Self {
            summary,
            ..self.clone()
        }
    }

    pub fn downgrade(&self) -> WeakTable {
        WeakTable {
            id: self.id(),
            checksum: self.checksum,
            file: Arc::downgrade(&self.file),
        }
    }

    pub fn set_listed(&self, is_listed: bool) {
        self.file.is_listed.store(is_listed, Ordering::Release);
    }

    pub fn purged_through(&self) -> &AtomicU64 {
        &self.file.purged_through
    }

    /// Probes the Bloom filter: false only if the table has no entry for the key.
    pub fn may_contain(&self, key: &[u8], hash: u64) -> io::Result<bool> {
        let unpinned;
        let filter = match self.file.filter.get() {
            Some(pinned) => pinned,
            None => {
                let Some(filter) = self.load_filter()? else {
                    return Ok(true);
                };
                unpinned = filter;
                &unpinned
            }
        };
        let has_columns = self.layout()?.has_columns;
        let is_in = |filter: &[u8]| {
            let series = columns::series_of(key).filter(|_| has_columns);
            bloom::may_contain(filter, hash)
                || series.is_some_and(|it| bloom::may_contain(filter, memtable::hash(it)))
        };
        let partitions = match filter {
            Filter::Whole(filter) => return Ok(is_in(filter)),
            Filter::Partitioned(partitions) => partitions,
        };
        let Some(number) = partitions.find(Target::start_of(key)) else {
            return Ok(false);
        };
        let filter = self.cached_block(partitions.handle(number), BlockKind::Filter)?;
        Ok(is_in(&filter))
    }

    /// The part of the file that the keys with `prefix` take, to within a block.
    pub fn prefix_bytes(&self, prefix: &[u8]) -> io::Result<u64> {
        if self.first().starts_with(prefix) && self.last().starts_with(prefix) {
            return Ok(self.summary.file_bytes);
        }
        let mut cursor = self.cursor()?;
        let end = match prefix_end(prefix) {
            Some(end) => cursor.offset_of(self, &end)?,
            None => self.layout()?.data_bytes,
        };
        Ok(end.saturating_sub(cursor.offset_of(self, prefix)?))
    }

    /// The first key at or after `start`.
    pub fn key_from(&self, start: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let (mut cursor, mut key) = (self.cursor()?, Vec::new());
        if !cursor.seek(self, Target::start_of(start), &mut Allowance::bypass())? {
            return Ok(None);
        }
        cursor.entry.copy_key(&mut key);
        Ok(Some(key))
    }

    #[inline]
    fn hides(&self, key: &[u8]) -> bool {
        self.summary.is_truncated && compare(key, self.first()).is_lt()
    }
}

impl WeakTable {
    pub fn is_listed(&self) -> bool {
        let file = self.file.upgrade();
        file.is_some_and(|file| file.is_listed.load(Ordering::Acquire))
    }
}

impl Layout {
    fn of_table(self, id: TableId) -> io::Result<Self> {
        if self.id != id {
            return Err(corrupt(format!("this file holds SSTable {}", self.id)));
        }
        Ok(self)
    }
}

impl TableFile {
    fn new(store: &Arc<TableStore>, id: TableId, is_listed: bool) -> Self {
        Self {
            id,
            store: Arc::clone(store),
            is_listed: AtomicBool::new(is_listed),
            purged_through: AtomicU64::new(Version::MIN),
            layout: OnceLock::new(),
            index: OnceLock::new(),
            filter: OnceLock::new(),
        }
    }
}

impl Drop for TableFile {
    fn drop(&mut self) {
        if let Some(layout) = self.layout.get() {
            let index = self.index.get().map(|_| layout.index);
            let filter = self.filter.get().and(layout.filter);
            for root in index.into_iter().chain(filter) {
                self.store.cache.unpin(root.pinned_bytes());
            }
        }
        if !*self.is_listed.get_mut() {
            self.store.delete(self.id);
        }
    }
}

impl Root {
    /// The memory use of the root block while pinned. An index's abbreviated keys add up to 50% to
    /// the block's size.
    fn pinned_bytes(self) -> u64 {
        u64::from(self.handle.bytes) * 3 / 2
    }
}

#[cfg(test)]
mod tests;
