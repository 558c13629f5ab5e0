//! The engine on disk: memtables of our own over `lsm-tree`'s tables.
//!
//! `lsm-tree` writes tables and loads blocks. It holds its one lock while it
//! syncs its list of tables ("version"), so its own memtables and read path would stall writer and
//! readers at every flush; and it chooses merges by the first and last key of whole levels, so that
//! where keys of several kinds stand in one tree a merge takes gigabytes. Therefore memtables,
//! reads, the list and merging live here. Readers see an immutable [`view::View`] that is swapped
//! whole: `get`, `range` and `write` never wait for a flush or a compaction.
//!
//! Rules that make versions safe:
//! - Flush and compaction drop a value only if a newer one of the same key is at or below the
//!   oldest reader.
//! - Compaction drops a deletion only if it is at or below the oldest reader and no older table can
//!   hold its key.
//! - The engine's own key [`MARKER_KEY`] carries the durable version, so that it survives the
//!   deletion and compaction of every other key.

use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;

use lsm_tree::{InternalValue, TableId, ValueType};
use parking_lot::Mutex;
use platform::DescriptorBudget;

use crate::engine::{Batch, Engine, EngineStats, Lookup, RangeIterator, Version};
use crate::fault::FaultContext;
use crate::integrity;
use crate::lsm::block_cache::BlockCache;
use crate::lsm::compaction::CompactionControl;
use crate::lsm::dead_ranges::DeadRanges;
use crate::lsm::deletion::Deletions;
use crate::lsm::full_disk::TableFiles;
use crate::lsm::garbage::Garbage;
use crate::lsm::list::Lists;
use crate::lsm::maintenance::{FlushObstacle, Maintenance};
use crate::lsm::order::{KeyRange, Versioned, successor};
use crate::lsm::prefetch_cache::{PrefetchCache, PrefetchedEntry};
use crate::lsm::scan::MergeScan;
use crate::lsm::tables::{TableLookups, Tables};
use crate::lsm::view::{Memtables, Views};
use crate::{OnFull, Readers, Slice, StorageFault};

pub(crate) mod arena;
pub(crate) mod block;
pub(crate) mod block_cache;
pub(crate) mod compaction;
pub(crate) mod compaction_picker;
pub(crate) mod dead_ranges;
pub(crate) mod deletion;
pub(crate) mod directory;
pub(crate) mod extent;
pub(crate) mod full_disk;
pub(crate) mod garbage;
pub(crate) mod key_limit;
pub(crate) mod list;
pub(crate) mod maintenance;
pub(crate) mod memtable;
pub(crate) mod order;
pub(crate) mod pace;
pub(crate) mod prefetch_cache;
pub(crate) mod scan;
pub(crate) mod source;
pub(crate) mod table_reader;
pub(crate) mod table_writer;
pub(crate) mod tables;
pub(crate) mod version_filter;
pub(crate) mod view;

/// The engine's own key; smaller than every key a caller may use.
pub(crate) const MARKER_KEY: [u8; 1] = [0];
/// Version of bulk-loaded entries: below every version a caller writes after the load, above
/// "nothing" (0).
pub(crate) const BULK_VERSION: Version = 1;

/// How to run an [`LsmEngine`].
pub struct Options {
    /// Memtable size at which `wants_rotation` says so.
    pub memtable_bytes: u64,
    /// Most bytes of table blocks kept in memory; grows with use.
    pub cache_bytes: u64,
    /// Tables in level 0 before they are merged into level 1.
    pub level_0_tables_max: u8,
    /// Size of the tables that compaction writes.
    pub table_bytes: u64,
    /// Only to be read: nothing is flushed, compacted or verified, and no file of the directory is
    /// touched.
    pub read_only: bool,
    /// Called on the flush thread before a flush takes effect, with the version that will be durable
    /// then: what belongs to it elsewhere has to be on disk when this returns.
    pub on_flushing: Box<dyn Fn(Version) + Send + Sync>,
    /// Called on the flush thread after each flush with the new durable version.
    pub on_flushed: Box<dyn Fn(Version) + Send + Sync>,
    /// Called once, at the first fault: of a read, a flush, a compaction, or of the verification of
    /// all tables that follows each start. Nothing becomes durable after that.
    pub on_fault: Box<dyn Fn(StorageFault) + Send + Sync>,
    /// Called when a flush finds the disk full, and with `None` once one has succeeded again.
    /// Nothing is lost meanwhile, but memtables gather.
    pub on_full: OnFull,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            memtable_bytes: 8 << 20,
            cache_bytes: 32 << 20,
            level_0_tables_max: 6,
            table_bytes: 16 << 20,
            read_only: false,
            on_flushing: Box::new(|_| {}),
            on_flushed: Box::new(|_| {}),
            on_fault: Box::new(|_| {}),
            on_full: Box::new(|_| {}),
        }
    }
}

/// An engine in a directory, with its own flush and compaction threads. Dropping it stops them
/// without a flush: what was not durable must be replayed.
pub struct LsmEngine {
    shared: Arc<Shared>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

/// What the engine and its threads share.
pub(crate) struct Shared {
    pub dir: PathBuf,
    pub lists: Lists,
    pub blocks: Arc<BlockCache>,
    pub dead_ranges: DeadRanges,
    /// See [`EngineStats::entries_skipped`].
    pub entries_skipped: AtomicU64,
    next_table_id: AtomicU64,
    pub views: Views,
    pub prefetched: PrefetchCache,
    pub maintenance: Maintenance,
    pub compacting: CompactionControl,
    pub garbage: Mutex<Garbage>,
    pub table_files: TableFiles,
    pub deletions: Deletions,
    pub options: Options,
    /// The damaged file, once looked for.
    pub located: OnceLock<Option<String>>,
    writer: Mutex<Writer>,
}

impl Shared {
    /// Numbers of tables are not used twice in one life of the process, nor as long as a list names
    /// them.
    pub fn new_table_id(&self) -> TableId {
        self.next_table_id.fetch_add(1, Ordering::Relaxed)
    }

    /// The number that the next table will get.
    pub fn next_table_id(&self) -> TableId {
        self.next_table_id.load(Ordering::Relaxed)
    }
}

/// State of the one writer.
struct Writer {
    last_version: Option<Version>,
    memtables: Memtables,
}

impl LsmEngine {
    /// Opens the engine; an absent or empty directory is a fresh one.
    pub fn open(dir: &Path, options: Options) -> Result<Arc<Self>, StorageFault> {
        let context = FaultContext::new(dir);
        let blocks = Arc::new(BlockCache::new(options.cache_bytes));
        let list = if options.read_only {
            directory::read(dir, &blocks)?.unwrap_or_default()
        } else {
            directory::open(dir, &blocks)?
        };
        let next_table_id = list.tables().map(|table| table.id() + 1).max().unwrap_or(0);
        let lists = Lists::new(list);
        let mut memtables = Memtables::new(options.memtable_bytes);
        let find_durable = |tables: &Tables| {
            tables
                .get(&MARKER_KEY, Version::MAX)
                .map_err(|error| opening(dir, &context, error))?
                .map(|marker| decode_marker(&marker.value.unwrap_or_default(), &context))
                .transpose()
        };
        let active = memtables.fresh();
        let views = Views::open(&lists.current(), Arc::clone(&blocks), active, find_durable)?;
        let durable = views.current().durable;
        let shared = Arc::new(Shared {
            dir: dir.to_path_buf(),
            lists,
            blocks,
            dead_ranges: DeadRanges::default(),
            entries_skipped: AtomicU64::new(0),
            next_table_id: AtomicU64::new(next_table_id),
            views,
            prefetched: PrefetchCache::default(),
            maintenance: Maintenance::default(),
            compacting: CompactionControl::default(),
            garbage: Mutex::default(),
            table_files: TableFiles::default(),
            deletions: Deletions::new(DescriptorBudget::of_process().deleted_tables),
            options,
            located: OnceLock::new(),
            writer: Mutex::new(Writer {
                last_version: durable,
                memtables,
            }),
        });
        full_disk::note_listed(&shared);
        let threads = match shared.options.read_only {
            true => Vec::new(),
            false => maintenance::start(&shared).map_err(|e| context.io("start threads", e))?,
        };
        Ok(Arc::new(Self {
            shared,
            threads: Mutex::new(threads),
        }))
    }

    fn context(&self) -> FaultContext {
        FaultContext::new(&self.shared.dir)
    }

    /// The value of `key` as of a version; `known` may tell, by the key's hash, what the tables
    /// hold of it.
    fn read(
        &self,
        key: &[u8],
        as_of: Version,
        known: impl FnOnce(u64, &Tables) -> Option<Option<Versioned>>,
    ) -> Result<Option<Slice>, StorageFault> {
        if !is_callers_key(key) {
            return Ok(None);
        }
        let view = self.shared.views.current();
        let hash = memtable::hash(key);
        let found = match view.find_in_memory(key, hash, as_of) {
            Some(found) => Some(found),
            None => match known(hash, &view.tables) {
                Some(known) => known,
                None => view
                    .tables
                    .get_hashed(key, hash, as_of)
                    .map_err(|error| maintenance::report(&self.shared, "get", error))?,
            },
        };
        Ok(found.and_then(|entry| entry.value))
    }

    /// Merges all tables into one sorted run, dropping what no reader needs. Blocks; for tools and
    /// tests.
    pub fn compact_all(&self) -> Result<(), StorageFault> {
        compaction::compact_all(&self.shared).map_err(|error| self.context().tree("compact", error))
    }
}

impl Drop for LsmEngine {
    fn drop(&mut self) {
        self.close();
    }
}

/// A fault at the opening; of damage, the file is looked for: the tree does not say which it was.
fn opening(dir: &Path, context: &FaultContext, error: lsm_tree::Error) -> StorageFault {
    let mut fault = context.tree("open", error);
    fault.locate(|| integrity::locate(dir, maintenance::LOCATE_BUDGET));
    fault
}

/// Whether a caller can have written this key.
fn is_callers_key(key: &[u8]) -> bool {
    key != MARKER_KEY && !key.is_empty() && key_limit::can_be_stored(key)
}

fn decode_marker(bytes: &[u8], context: &FaultContext) -> Result<Version, StorageFault> {
    <[u8; 8]>::try_from(bytes)
        .map(Version::from_be_bytes)
        .map_err(|_| context.damaged("open", "a durable-version marker that is not 8 bytes long"))
}

/// The marker's entry; it sorts before every other key.
pub(crate) fn marker(version: Version, written_at: Version) -> InternalValue {
    InternalValue::from_components(
        MARKER_KEY,
        version.to_be_bytes(),
        written_at,
        ValueType::Value,
    )
}

impl Engine for LsmEngine {
    fn get(&self, key: &[u8], as_of: Version) -> Result<Option<Slice>, StorageFault> {
        self.read(key, as_of, |_, _| None)
    }

    fn lookup(&self, as_of: Version) -> Option<Lookup> {
        let (shared, view) = (Arc::clone(&self.shared), self.shared.views.current());
        let mut tables = TableLookups::new(shared.blocks.allowance());
        Some(Box::new(move |key| {
            if !is_callers_key(key) {
                return Ok(None);
            }
            let hash = memtable::hash(key);
            let found = match view.find_in_memory(key, hash, as_of) {
                Some(found) => Some(found),
                None => tables
                    .get(&view.tables, key, hash, as_of)
                    .map_err(|error| maintenance::report(&shared, "get", error))?,
            };
            Ok(found.and_then(|entry| entry.value))
        }))
    }

    fn look_ahead(&self, key: &[u8]) -> Result<(), StorageFault> {
        if !key_limit::can_be_stored(key) {
            return Ok(());
        }
        let view = self.shared.views.current();
        let hash = memtable::hash(key);
        // What stands in memory is found there again.
        if view.find_in_memory(key, hash, Version::MAX).is_some() {
            return Ok(());
        }
        let found = view.tables.get_hashed(key, hash, Version::MAX);
        let entry = found.map_err(|error| maintenance::report(&self.shared, "get", error))?;
        let found = PrefetchedEntry {
            tables: view.tables.number,
            key: key.into(),
            entry,
        };
        self.shared.prefetched.keep(hash, found);
        Ok(())
    }

    fn get_ahead(&self, key: &[u8], as_of: Version) -> Result<Option<Slice>, StorageFault> {
        self.read(key, as_of, |hash, tables| {
            let found = self.shared.prefetched.take(hash, key, tables.number);
            // Tables hold nothing newer than what the writer has written.
            found.filter(|entry| entry.as_ref().is_none_or(|it| it.version <= as_of))
        })
    }

    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, as_of: Version) -> RangeIterator {
        self.partial_range(from, to, as_of, 0)
    }

    fn partial_range(
        &self,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        as_of: Version,
        scan_bytes: u64,
    ) -> RangeIterator {
        let (from, to) = key_limit::cut(from, to);
        let low = match from {
            Bound::Included(key) if key > &MARKER_KEY[..] => Slice::from(key),
            Bound::Excluded(key) if key > &MARKER_KEY[..] => successor(key),
            _ => successor(&MARKER_KEY),
        };
        let high = match to {
            Bound::Included(key) => Some(successor(key)),
            Bound::Excluded(key) => Some(Slice::from(key)),
            Bound::Unbounded => None,
        };
        let shared = Arc::clone(&self.shared);
        Box::new(MergeScan::new(
            shared,
            KeyRange { low, high },
            as_of,
            scan_bytes,
        ))
    }

    fn write(&self, version: Version, batch: &Batch) {
        let mut writer = self.shared.writer.lock();
        assert!(version > 0, "log indexes start at 1");
        assert!(
            writer.last_version.is_none_or(|last| last <= version),
            "versions never go back: {version} after {:?}",
            writer.last_version
        );
        writer.last_version = Some(version);
        // Only `rotate` replaces the active memtable, and it takes the same lock.
        let view = self.shared.views.current();
        for (key, _) in batch {
            assert!(
                key[..] > MARKER_KEY[..],
                "a key is not empty and not the engine's own"
            );
            assert!(
                key_limit::can_be_stored(key),
                "a key of {} bytes is longer than any may be",
                key.len()
            );
        }
        // First, so that no scan finds a put in the memtable and its key in a dead range.
        let puts = batch.iter().filter(|(_, value)| value.is_some());
        self.shared.dead_ranges.cut(puts.map(|(key, _)| &key[..]));
        let entries = batch.iter();
        let entries = entries.map(|(key, value)| (&key[..], value.as_deref()));
        view.active.insert(version, entries);
    }

    fn durable_version(&self) -> Option<Version> {
        self.shared.views.current().durable
    }

    fn memtable_bytes(&self) -> u64 {
        self.shared.views.current().active.size()
    }

    fn wants_rotation(&self) -> bool {
        self.memtable_bytes() >= self.shared.options.memtable_bytes
    }

    fn rotate(&self) {
        let mut writer = self.shared.writer.lock();
        let view = self.shared.views.current();
        let Some(version) = writer.last_version.filter(|_| !view.active.is_empty()) else {
            return;
        };
        let marker = (&MARKER_KEY[..], Some(&version.to_be_bytes()[..]));
        view.active.insert(version, [marker]);
        self.shared.views.seal(writer.memtables.fresh(), version);
        drop(writer);
        self.shared.maintenance.sealed();
    }

    fn flush_all(&self) -> Result<(), StorageFault> {
        self.rotate();
        let views = &self.shared.views;
        match self
            .shared
            .maintenance
            .wait_flushed(|| views.current().sealed.is_empty())
        {
            None => Ok(()),
            Some(FlushObstacle::Fault(first)) => Err(StorageFault::Stopped {
                dir: self.shared.dir.clone(),
                first,
            }),
            Some(FlushObstacle::DiskFull(what)) => Err(StorageFault::DiskFull { what }),
        }
    }

    fn delete_prefix(&self, version: Version, prefix: &[u8]) {
        let entries = self.range(Bound::Included(prefix), Bound::Unbounded, Version::MAX);
        let keys = entries.map_while(|entry| Some(entry.ok()?.0.to_vec()));
        let keys = keys.take_while(|key| key.starts_with(prefix));
        self.write(version, &keys.map(|key| (key, None)).collect::<Vec<_>>());
    }

    fn set_readers(&self, readers: Readers) {
        let version = readers.oldest();
        self.shared.maintenance.raise_oldest_reader(version);
    }

    fn close(&self) {
        self.shared.maintenance.stop();
        self.shared.compacting.stop();
        self.shared.deletions.stop();
        for thread in self.threads.lock().drain(..) {
            // A callback may hold the last reference: then this runs on the thread itself.
            if thread.thread().id() != std::thread::current().id() {
                let _ = thread.join();
            }
        }
    }

    fn hold_files(&self) {
        self.shared.maintenance.hold_files();
    }

    fn release_files(&self) {
        self.shared.maintenance.release_files();
    }

    fn request_full_compaction(&self) -> u64 {
        self.shared.maintenance.request_full_compaction()
    }

    fn runs_waiting(&self) -> u64 {
        let view = self.shared.views.current();
        (view.sealed.len() + view.tables.level_0_runs) as u64
    }

    fn stats(&self) -> EngineStats {
        let view = self.shared.views.current();
        let done = self.shared.maintenance.counters();
        let garbage = self.shared.garbage.lock().entries(&view.tables);
        EngineStats {
            memtable_bytes: view.active.size(),
            sealed_memtables: view.sealed.len() as u64,
            sealed_bytes: view
                .sealed
                .iter()
                .map(|sealed| sealed.memtable.size())
                .sum(),
            tables: view.tables.tables as u64,
            level_0_runs: view.tables.level_0_runs as u64,
            disk_bytes: view.tables.disk_bytes,
            cache_bytes: self.shared.blocks.cache.size(),
            table_memory_bytes: view.tables.memory_bytes + self.shared.blocks.pinned_bytes(),
            blocks_read: self.shared.blocks.blocks_read(),
            file_reads: self.shared.blocks.file_reads(),
            entries_skipped: self.shared.entries_skipped.load(Ordering::Relaxed),
            entries: view.tables.entries,
            garbage_entries: garbage,
            flushes: done.flushes,
            compactions: done.compactions,
            full_compactions: done.full_compactions,
            flushed_bytes: done.flushed_bytes,
            compacted_bytes: done.compacted_bytes,
            durable_version: view.durable,
        }
    }
}

#[cfg(test)]
mod tests;
