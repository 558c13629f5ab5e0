//! The storage engine interface.

use std::ops::Bound;

use crate::{Checkpoint, DerivedCache, Readers, Slice, SortedEntries, StorageFault};

/// An MVCC version: the log index of the command that wrote a value.
pub type Version = u64;

/// Keys and their new values; `None` deletes. Keys are unique within a batch.
pub type Batch = [(Vec<u8>, Option<Vec<u8>>)];

/// An iterator over keys and values in ascending key order, usable from either end. It does not
/// borrow from the engine.
pub type RangeIterator =
    Box<dyn DoubleEndedIterator<Item = Result<(Slice, Slice), StorageFault>> + Send>;

/// Returns the values of keys as of one version; see [`Engine::lookup`].
pub type Lookup = Box<dyn FnMut(&[u8]) -> Result<Option<Slice>, StorageFault> + Send>;

/// Consecutive measurements of one time series, as SSTables store them.
pub type ColumnBlock = columns::Block<Slice>;

/// The next part of a key range, and whether to read it as columns or as rows.
pub enum Piece {
    /// Read this column block. Its first rows may precede the range.
    Columns(ColumnBlock),
    /// Read rows with [`Engine::range`], up to this key (exclusive).
    RowsUntil(Vec<u8>),
}

/// A predicate on a key and its value.
pub type EntryTest<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> bool;

/// A filtering scan of a range in ascending order; see [`Engine::forward_scan`].
pub trait ForwardScan: Send {
    /// Calls `is_wanted` on successive entries, and returns the first entry that it accepts.
    fn next_where(
        &mut self,
        is_wanted: EntryTest<'_>,
    ) -> Option<Result<(Slice, Slice), StorageFault>>;
}

/// Splits key ranges into column blocks and ranges of rows; see [`Engine::column_scan`].
pub trait ColumnScan: Send {
    /// Also returns blocks of unflushed measurements. The first scan of those has to encode them,
    /// which pays only for a reader that skips rows or takes whole columns.
    fn include_memtable(&mut self);

    /// Returns the first piece of the non-empty range from `from` to `to` (exclusive). `from` must
    /// not decrease between calls, and must be past any column block already returned.
    fn piece_at(&mut self, from: &[u8], to: &[u8]) -> Result<Piece, StorageFault>;
}

/// The format in which an engine writes its files. Every engine can read both formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TableFormat {
    /// Format 3, which releases up to feature level 8 can open.
    Legacy,
    /// Format 4, and after [`Engine::allow_deltas`] also format 5.
    Current,
}

/// How much work freeing space is worth.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reclaim {
    /// Writes need the machine, so the tables may take twice the space that their readers need.
    #[default]
    Busy,
    /// There are few writes.
    Idle,
    /// The disk is nearly full. Compaction is not throttled, and needs little free space.
    Urgent,
}

/// The estimated bytes of the tables that hold no current value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpaceUse {
    /// No reader needs these.
    pub reclaimable_bytes: u64,
    /// Retained for the window of recent versions.
    pub window_bytes: u64,
    /// Retained only for snapshots before that window.
    pub snapshot_bytes: u64,
}

impl SpaceUse {
    /// The bytes that are retained for any reader.
    pub fn retained_bytes(&self) -> u64 {
        self.window_bytes + self.snapshot_bytes
    }

    /// The reclaimable and the retained bytes.
    pub fn obsolete_bytes(&self) -> u64 {
        self.reclaimable_bytes + self.retained_bytes()
    }
}

/// An ordered map from keys to versioned values.
pub trait Engine: Send + Sync + 'static {
    /// The value of `key` as of a version, inclusive. A key that is too long to be stored is not
    /// found.
    fn get(&self, key: &[u8], as_of: Version) -> Result<Option<Slice>, StorageFault>;

    /// A faster [`Engine::get`] for a series of keys, if the engine has one. It keeps its position
    /// in each table, so that nearby keys share block loads, and it uses the cache as a scan does.
    /// Like a range iterator, it pins memtables and files until it is dropped.
    fn lookup(&self, _as_of: Version) -> Option<Lookup> {
        None
    }

    /// A scan that exposes column blocks, if the engine supports them. Like a range iterator, it
    /// pins memtables and files until it is dropped.
    fn column_scan(&self, _as_of: Version) -> Option<Box<dyn ColumnScan>> {
        None
    }

    /// Where readers may keep what they compute from this engine's values.
    fn derived_cache(&self) -> Option<&dyn DerivedCache> {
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

    /// The version that wrote the value which `key` has as of `as_of`. Restarts, compactions and
    /// checkpoints preserve it. `None` if there is no value, or if it may be from a bulk load.
    fn written_at(&self, key: &[u8], as_of: Version) -> Result<Option<Version>, StorageFault>;

    /// Subtracts the size of the stored entries between the bounds from `budget_bytes`, including
    /// the tombstones and old versions that a scan must pass. Returns the key at which it runs out.
    fn measure_scan(
        &self,
        _from: Bound<&[u8]>,
        _to: Bound<&[u8]>,
        _budget_bytes: &mut u64,
    ) -> Result<Option<Slice>, StorageFault> {
        Ok(None)
    }

    /// Like [`Engine::measure_scan`], but also stops at the first key that has not been written since
    /// `version`, which need not be readable. May stop earlier.
    fn skip_newer(
        &self,
        from: &[u8],
        _to: Bound<&[u8]>,
        _version: Version,
        _budget_bytes: &mut u64,
    ) -> Result<Option<Slice>, StorageFault> {
        Ok(Some(Slice::from(from)))
    }

    /// The entries between the bounds as of a version. Bounds may be longer than any stored key.
    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, as_of: Version) -> RangeIterator;

    /// [`Engine::range`] for one part of a larger scan of `scan_bytes` in total. The total lets the
    /// engine keep the parts from evicting the block cache's working set.
    fn partial_range(
        &self,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        as_of: Version,
        _scan_bytes: u64,
    ) -> RangeIterator {
        self.range(from, to, as_of)
    }

    /// A faster [`Engine::partial_range`] for a reader that filters out most entries, if the engine
    /// has one.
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

    /// A faster [`Engine::write`] for many new keys in ascending order, which are not read soon.
    fn write_sorted(&self, version: Version, entries: SortedEntries) {
        let owned = |(key, value): (&[u8], &[u8])| (key.to_vec(), Some(value.to_vec()));
        self.write(version, &Vec::from_iter(entries.iter().map(owned)));
    }

    /// Announces whether more calls of [`Engine::write_sorted`] follow, whose keys are not read until
    /// the last one. Meanwhile their tables accumulate, to be merged in one pass.
    fn expect_sorted(&self, _is_expected: bool) {}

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

    /// Deletes every key that starts with `prefix` as of `version`, in constant time. No such key
    /// may be written at this or a later version. The keys' space is freed once no reader is older
    /// than `version`. Implies [`Engine::upgrade_format`].
    fn delete_prefix(&self, version: Version, prefix: &[u8]);

    /// Switches to [`TableFormat::Current`] for new files. The switch survives a restart once the
    /// next flush has completed.
    fn upgrade_format(&self) {}

    /// Lets tables in [`TableFormat::Current`] store old versions of large values as deltas. Releases
    /// below feature level 10 cannot open such tables.
    fn allow_deltas(&self) {}

    /// Sets how eagerly space is freed, and has [`EngineStats::space`] estimated again in the
    /// background. The host calls this periodically.
    fn reclaim(&self, _reclaim: Reclaim) {}

    /// The bytes that the keys with `prefix` take in the tables, with their old versions.
    fn disk_bytes(&self, _prefix: &[u8]) -> Result<u64, StorageFault> {
        Ok(0)
    }

    /// Declares which versions can still be read, so that the others can be garbage collected. Once
    /// a call omits a version, no later call may include it.
    fn set_readers(&self, readers: Readers);

    /// Calls [`Engine::set_readers`] with all versions from `since` on.
    fn set_oldest_reader(&self, since: Version) {
        self.set_readers(Readers::new(since, []));
    }

    /// Pins the SSTables of the durable state for copying; `None` if there are none.
    fn checkpoint(&self) -> Option<Checkpoint> {
        None
    }

    /// Suspends flushes and compactions until [`Engine::release_files`], so that the files can be
    /// copied; writes stay in memory. Returns once the files no longer change. Unreferenced files
    /// may still be deleted.
    fn hold_files(&self) {}

    /// Resumes flushes and compactions after [`Engine::hold_files`].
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
    /// Bytes in the sealed memtables.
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
    /// Block cache misses since the start.
    pub blocks_read: u64,
    /// The file reads that served those misses. With read-ahead, one read loads several blocks.
    pub file_reads: u64,
    /// Tombstones and versions that finished scans stepped over, since the start.
    pub entries_skipped: u64,
    /// Entries in tables, deletions included.
    pub entries: u64,
    /// The estimated number of tombstones and superseded entries.
    pub garbage_entries: u64,
    /// The part of `disk_bytes` that is not live.
    pub space: SpaceUse,
    /// The durable version up to which `space` covers the tables.
    pub estimated_version: Option<Version>,
    /// Whether the last flush has found the disk full.
    pub is_full: bool,
    /// Whether a table is in format 5.
    pub has_deltas: bool,
    /// Flushes since the start.
    pub flushes: u64,
    /// Compactions completed since the start.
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
