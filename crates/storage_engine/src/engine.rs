//! The storage engine interface.

use std::ops::Bound;

use crate::{Checkpoint, Readers, Slice, StorageFault};

/// A log index; values written by the command at that index carry it.
pub type Version = u64;

/// Keys and their new values; `None` deletes. Keys are unique within a batch.
pub type Batch = [(Vec<u8>, Option<Vec<u8>>)];

/// Keys and values in ascending key order, from either end; owns what it reads.
pub type RangeIterator =
    Box<dyn DoubleEndedIterator<Item = Result<(Slice, Slice), StorageFault>> + Send>;

/// Returns the values of keys as of one version; see [`Engine::lookup`].
pub type Lookup = Box<dyn FnMut(&[u8]) -> Result<Option<Slice>, StorageFault> + Send>;

/// Consecutive measurements of one time series, as SSTables store them.
pub type ColumnBlock = columns::Block<Slice>;

/// How to read the next keys of a range.
pub enum Piece {
    /// From this column block, whose first rows may precede the range.
    Columns(ColumnBlock),
    /// With [`Engine::range`], up to this key.
    RowsUntil(Vec<u8>),
}

/// Tests a key and its value.
pub type EntryTest<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> bool;

/// A range in ascending order; see [`Engine::forward_scan`].
pub trait ForwardScan: Send {
    /// Shows the next entries to `is_wanted`, and returns the first that it accepts.
    fn next_where(
        &mut self,
        is_wanted: EntryTest<'_>,
    ) -> Option<Result<(Slice, Slice), StorageFault>>;
}

/// Divides ranges into pieces; see [`Engine::column_scan`].
pub trait ColumnScan: Send {
    /// The first piece from `from` to `to` (exclusive), which is not empty. The next call must start
    /// no earlier than this one, and after the block if one was returned.
    fn piece_at(&mut self, from: &[u8], to: &[u8]) -> Result<Piece, StorageFault>;
}

/// The format in which an engine writes its files. It reads both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TableFormat {
    /// Format 3, which releases up to feature level 8 can open.
    Legacy,
    /// Format 4.
    Current,
}

/// An ordered map from keys to versioned values.
pub trait Engine: Send + Sync + 'static {
    /// The value of `key` as of a version, inclusive. A key that is too long to be stored is not
    /// found.
    fn get(&self, key: &[u8], as_of: Version) -> Result<Option<Slice>, StorageFault>;

    /// A faster [`Engine::get`] for a series of keys, if the engine has one. It keeps its position
    /// in each table, so that nearby keys share block loads, and it uses the cache as a scan does.
    /// Like a range, it holds memtables and files until it is dropped.
    fn lookup(&self, _as_of: Version) -> Option<Lookup> {
        None
    }

    /// Access to column blocks, if the engine has any. Like a range, it holds memtables and files
    /// until it is dropped.
    fn column_scan(&self, _as_of: Version) -> Option<Box<dyn ColumnScan>> {
        None
    }

    /// Prefetches a key for [`Engine::get_ahead`], from a thread other than the writer's.
    fn look_ahead(&self, key: &[u8]) -> Result<(), StorageFault> {
        self.get(key, Version::MAX).map(drop)
    }

    /// [`Engine::get`] for the writer, as of the last version written or later. Cheaper if the key
    /// was prefetched.
    fn get_ahead(&self, key: &[u8], as_of: Version) -> Result<Option<Slice>, StorageFault> {
        self.get(key, as_of)
    }

    /// The entries between the bounds as of a version. Bounds may be longer than any stored key.
    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, as_of: Version) -> RangeIterator;

    /// [`Engine::range`] as one part of a scan of `scan_bytes` in total, whose parts together must
    /// not displace the cache's working set.
    fn partial_range(
        &self,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        as_of: Version,
        _scan_bytes: u64,
    ) -> RangeIterator {
        self.range(from, to, as_of)
    }

    /// A faster [`Engine::partial_range`] for a reader that keeps few entries, if the engine has one.
    fn forward_scan(
        &self,
        _from: Bound<&[u8]>,
        _to: Bound<&[u8]>,
        _as_of: Version,
        _scan_bytes: u64,
    ) -> Option<Box<dyn ForwardScan>> {
        None
    }

    /// Writes a batch at a version not below any earlier one. Readers see it only by reading as of
    /// `version` or later. Writing a key again at the same version replaces it.
    fn write(&self, version: Version, batch: &Batch);

    /// The highest version that a restart would find. Everything after it must be replayed.
    fn durable_version(&self) -> Option<Version>;

    /// Bytes written since the last `rotate`, with a fixed overhead per entry.
    fn memtable_bytes(&self) -> u64;

    /// Whether the memtable has grown past its configured size: time to call `rotate`.
    fn wants_rotation(&self) -> bool;

    /// Seals the memtable, whose contents will become durable atomically. Call it only between
    /// commands.
    fn rotate(&self);

    /// Seals and waits until everything written is durable.
    fn flush_all(&self) -> Result<(), StorageFault>;

    /// Deletes every key that starts with `prefix`, as a write at `version` does, in constant time.
    /// No such key may be written at this or a later version. Their space is freed once no reader
    /// is older. Implies [`Engine::upgrade_format`].
    fn delete_prefix(&self, version: Version, prefix: &[u8]);

    /// Allows [`TableFormat::Current`] from now on, after restarts too once something is flushed.
    fn upgrade_format(&self) {}

    /// Declares which versions can still be read. A version that one call leaves out must be left
    /// out by all later calls.
    fn set_readers(&self, readers: Readers);

    /// [`Engine::set_readers`] for all versions from this one on.
    fn set_oldest_reader(&self, since: Version) {
        self.set_readers(Readers::new(since, []));
    }

    /// The files of the durable state; `None` if there are none.
    fn checkpoint(&self) -> Option<Checkpoint> {
        None
    }

    /// Suspends flushes and compactions until [`Engine::release_files`], so that the files can be
    /// copied; writes stay in memory. Returns once the files no longer change. Unreferenced files
    /// may still be deleted.
    fn hold_files(&self) {}

    /// Resumes after [`Engine::hold_files`].
    fn release_files(&self) {}

    /// Stops flushes and compactions and waits for their threads, so that the directory can be
    /// opened again while readers still hold this engine. Does not flush; reads keep working.
    fn close(&self) {}

    /// Requests a full compaction in the background. It is complete when
    /// [`EngineStats::full_compactions`] reaches the returned number.
    fn request_full_compaction(&self) -> u64 {
        0
    }
    /// The number of sorted runs of recent writes awaiting compaction. If it grows, writes are
    /// outpacing compaction and reads must search more runs, so the caller should stall writes.
    fn runs_waiting(&self) -> u64 {
        0
    }

    /// Sizes and counts for metrics.
    fn stats(&self) -> EngineStats;
}

/// Sizes and counts of an engine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EngineStats {
    /// Bytes in the memtable being written.
    pub memtable_bytes: u64,
    /// Memtables sealed and not yet flushed.
    pub sealed_memtables: u64,
    /// Bytes in them.
    pub sealed_bytes: u64,
    /// Tables on disk.
    pub tables: u64,
    /// Sorted runs in level 0.
    pub level_0_runs: u64,
    /// Bytes of all tables on disk.
    pub disk_bytes: u64,
    /// Bytes of blocks in the cache.
    pub cache_bytes: u64,
    /// Bytes of tables' indexes and filters that are always in memory.
    pub table_memory_bytes: u64,
    /// Blocks that reads did not find in the cache, since the start.
    pub blocks_read: u64,
    /// The file reads that loaded them; fewer where scans read ahead.
    pub file_reads: u64,
    /// Tombstones and versions that finished scans stepped over, since the start.
    pub entries_skipped: u64,
    /// Entries in tables, deletions included.
    pub entries: u64,
    /// The estimated number of entries that no reader can see.
    pub garbage_entries: u64,
    /// Flushes since the start.
    pub flushes: u64,
    /// Compactions that did something since the start.
    pub compactions: u64,
    /// Requested full compactions completed since the start.
    pub full_compactions: u64,
    /// Bytes that flushes have written since the start.
    pub flushed_bytes: u64,
    /// Bytes that compactions have written since the start.
    pub compacted_bytes: u64,
    /// The highest version on disk.
    pub durable_version: Option<Version>,
}
