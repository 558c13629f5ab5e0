//! Brings one index up to date, in short steps. Each step takes a new snapshot, so a build keeps no
//! old versions alive. A step that cannot finish is repeated later, and then skips the documents
//! that it has already indexed.

use std::cell::Cell;
use std::ops::Bound;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use fixedbitset::FixedBitSet;
use parking_lot::{RwLock, RwLockWriteGuard};
use query::QueryError;
use state_machine::{Slice, keyspace};

use crate::backlog::Coverage;
use crate::checkpoint::{self, Position};
use crate::contents::Contents;
use crate::documents::{Documents, Key, key_of, parsed};
use crate::history::read_changes;
use crate::index::{Failure, Index, LOCK_POLL, Phase, Scan, Work};
use crate::indexes::{Progress, SearchIndexes};

/// A step ends after this many bytes of documents.
const STEP_BYTES: usize = 1 << 20;
/// A checkpoint is brought up to date by a scan instead of a replay if it is behind by more log
/// entries than this plus the number of indexed documents. The scan is then cheaper.
const REPLAY_ENTRIES_MIN: u64 = 10_000;
/// How long a step waits for the write lock, per pending document. New searches queue behind the
/// waiting step, so the wait is proportional to the backlog, whose evaluation costs each search a
/// similar time anyway.
const WAIT_PER_PENDING_DOCUMENT: Duration = Duration::from_micros(200);
pub(crate) const WAIT_MAX: Duration = Duration::from_millis(500);

/// A document's key and its current version, which is `None` if the document does not exist.
type Version = (Key, Option<Slice>);

/// The caller of an indexing step: the background thread, or a search that helps the index catch
/// up.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Driver {
    Background,
    Search,
}

impl SearchIndexes {
    /// Does the next step, unless `stop` returns true. A panic fails only this index.
    pub(crate) fn advance(
        &self,
        index: &Index,
        work: &mut Work,
        driver: Driver,
        stop: &dyn Fn() -> bool,
    ) -> Result<Progress, QueryError> {
        let state = self.host.snapshot();
        let Some(collection) = state.catalog().collection_by_id(index.collection_id) else {
            return Ok(Progress::Idle);
        };
        let collection = collection.clone();
        let step = Step {
            indexes: self,
            index,
            documents: Documents { state, collection },
            driver,
            stop,
            is_out_of_memory: Cell::new(false),
        };
        let progress = platform::panics::catch(|| step.run(work)).unwrap_or_else(|panic| {
            self.fail_after_panic(index, work, &panic);
            Ok(Progress::Idle)
        });
        if step.is_out_of_memory.get() {
            self.fail_for_memory(index, work, self.memory_bytes_max);
        }
        progress
    }
}

struct Step<'a> {
    indexes: &'a SearchIndexes,
    index: &'a Index,
    documents: Documents,
    driver: Driver,
    stop: &'a dyn Fn() -> bool,
    /// Set if the step ended at a document that needs too much memory.
    is_out_of_memory: Cell<bool>,
}

impl Step<'_> {
    fn run(&self, work: &mut Work) -> Result<Progress, QueryError> {
        // The backlog must reach this step's snapshot first, so that it has recorded every version
        // that the step puts into the index.
        if self.has_failed()? || !self.indexes.follow(self.documents.state.as_of(), self.stop) {
            return Ok(Progress::Idle);
        }
        let is_lost = self.index.backlog.lock().coverage() == Coverage::Lost;
        work.phase = match &mut work.phase {
            Phase::Unloaded => self.load(),
            _ if is_lost => self.start_scan(),
            Phase::Replaying { after, until } => self.replay(*after, *until),
            Phase::Following => return self.index_backlog(&mut work.unsaved),
            Phase::Scanning(scan) => {
                if let Some(progress) = self.scan(scan, &mut work.unsaved)? {
                    return Ok(progress);
                }
                work.wants_checkpoint = true;
                self.finish_scan()
            }
        };
        Ok(Progress::Worked)
    }

    /// Whether the index is in a failed state. A memory failure is cleared first if the collection
    /// has halved, memory has become available, or the document that caused it has shrunk by a tenth.
    fn has_failed(&self) -> Result<bool, QueryError> {
        let failure = self.index.failure.lock().clone();
        let Some(Failure::Memory {
            index_bytes,
            collection_bytes,
            document,
            ..
        }) = failure
        else {
            return Ok(failure.is_some());
        };
        let mut may_fit = self.documents.bytes() * 2 < collection_bytes
            || self.indexes.has_room_for(self.index, index_bytes);
        // Smaller changes do not count, or each update of a counter or status could start a build.
        if let Some(heavy) = document {
            let current = self.documents.get(&heavy.key)?;
            may_fit |= current.is_none_or(|it| it.len() * 10 <= heavy.document_bytes * 9);
        }
        if may_fit {
            *self.index.failure.lock() = None;
        }
        Ok(!may_fit)
    }

    fn load(&self) -> Phase {
        let position = match self.read_checkpoint() {
            Ok(position) => position,
            Err(_) if (self.stop)() => return Phase::Unloaded,
            Err(error) => {
                let (index, file) = (self.indexes.describe(self.index), self.index.file_name());
                let message = format!("{index}: cannot use {file} ({error}); building it again");
                self.indexes.host.warn(message);
                None
            }
        };
        let until = self.start_backlog();
        let entries_max = REPLAY_ENTRIES_MIN + self.index.gauges.documents.load(Relaxed);
        let is_near = |it: &Position| it.log_index <= until && until - it.log_index <= entries_max;
        let Some(Position { log_index, pending }) = position.filter(is_near) else {
            return self.start_scan();
        };
        let mut backlog = self.index.backlog.lock();
        for key in &pending {
            backlog.add_pending(log_index, key);
        }
        let after = log_index;
        Phase::Replaying { after, until }
    }

    fn read_checkpoint(&self) -> std::io::Result<Option<Position>> {
        let (index, files) = (self.index, &self.indexes.directory.0);
        let Some((bytes, mut file)) = files.open(&index.file_name(), self.stop)? else {
            return Ok(None);
        };
        index.gauges.disk_bytes.store(bytes, Relaxed);
        // An index takes at least as much memory as its file, so this one cannot fit.
        if bytes > self.indexes.free_memory_bytes() {
            return Err(std::io::ErrorKind::OutOfMemory.into());
        }
        let (position, contents) =
            checkpoint::read(&mut file, index.identity(), &index.definition)?;
        index.replace_contents(contents);
        Ok(position)
    }

    fn start_backlog(&self) -> u64 {
        let registry = self.indexes.registry.lock();
        registry.start_backlog(self.index, self.indexes.sizes)
    }

    fn replay(&self, after: u64, until: u64) -> Phase {
        let index = self.index;
        if after >= until {
            index.backlog.lock().complete();
            return Phase::Following;
        }
        let read = read_changes(&*self.indexes.host, after, |change| {
            if change.collection == index.collection_uuid && change.log_index <= until {
                let key = change.id.as_bytes().into();
                index.backlog.lock().add_pending(change.log_index, &key);
            }
        });
        match read {
            Ok(after) => Phase::Replaying { after, until },
            Err(_) => self.start_scan(),
        }
    }

    fn start_scan(&self) -> Phase {
        let contents = self.index.contents();
        let contents = contents.read();
        let mut unseen = FixedBitSet::with_capacity(contents.live() + contents.removed());
        unseen.insert_range(..);
        Phase::Scanning(Scan {
            since: self.start_backlog(),
            remaining: None,
            unseen,
        })
    }

    /// Runs one step of a scan. Returns `None` once the scan is complete.
    fn scan(&self, scan: &mut Scan, unsaved: &mut usize) -> Result<Option<Progress>, QueryError> {
        if self.documents.state.as_of() < scan.since {
            return Ok(Some(Progress::Idle));
        }
        let contents = self.index.contents();
        let Some((last_key, versions)) = self.read_next(scan)? else {
            let locked = contents.read();
            let gone = scan.unseen.ones().filter_map(|it| locked.key(it as u32));
            let gone: Vec<Version> = gone.map(|key| (key.clone(), None)).collect();
            drop(locked);
            // Use `put`, not `apply`: a document that was deleted and then inserted again beyond
            // the scan's last key must stay pending.
            return Ok((!self.put(&gone, unsaved)?).then_some(Progress::Idle));
        };
        if !self.apply(&versions, unsaved)? {
            return Ok(Some(Progress::Idle));
        }
        let contents = contents.read();
        for (number, _) in versions.iter().filter_map(|(key, _)| contents.find(key)) {
            if (number as usize) < scan.unseen.len() {
                scan.unseen.remove(number as usize);
            }
        }
        if let Some((from, _)) = &mut scan.remaining {
            *from = Bound::Excluded(last_key.to_vec());
        }
        let unscanned = &self.index.gauges.unscanned;
        let left = unscanned
            .load(Relaxed)
            .saturating_sub(versions.len() as u64);
        unscanned.store(left, Relaxed);
        Ok(Some(Progress::Worked))
    }

    /// The next documents of a scan, and the storage key of the last of them.
    fn read_next(&self, scan: &mut Scan) -> Result<Option<(Slice, Vec<Version>)>, QueryError> {
        let remaining = match &mut scan.remaining {
            Some((Bound::Excluded(at), Bound::Included(last))) if at == last => return Ok(None),
            Some(remaining) => remaining,
            None => {
                let Some((last, _)) = self.documents.scan().next_back().transpose()? else {
                    return Ok(None);
                };
                let count = self.documents.count();
                self.index.gauges.unscanned.store(count, Relaxed);
                let (first, _) = keyspace::documents_range(self.index.collection_id);
                (scan.remaining).insert((first, Bound::Included(last.to_vec())))
            }
        };
        let count = self.indexes.sizes.documents_per_step(self.index);
        let mut entries = self.documents.scan_range(remaining).take(count);
        let (mut versions, mut bytes, mut last_key) = (Vec::new(), 0, None);
        while bytes < STEP_BYTES
            && let Some((storage_key, document)) = entries.next().transpose()?
        {
            last_key = Some(storage_key);
            bytes += document.len();
            versions.push((key_of(&document)?, Some(document)));
        }
        Ok(last_key.map(|key| (key, versions)))
    }

    fn finish_scan(&self) -> Phase {
        self.index.gauges.unscanned.store(0, Relaxed);
        if self.index.backlog.lock().complete() {
            let count = self.index.gauges.documents.load(Relaxed);
            let index = self.indexes.describe(self.index);
            let message = format!("{index} is ready (documents: {count})");
            self.indexes.host.inform(message);
        }
        Phase::Following
    }

    fn index_backlog(&self, unsaved: &mut usize) -> Result<Progress, QueryError> {
        let count = self.indexes.sizes.documents_per_step(self.index);
        let mut keys = self.index.backlog.lock().batch(count).into_iter();
        let (mut versions, mut bytes) = (Vec::new(), 0);
        while bytes < STEP_BYTES
            && let Some(key) = keys.next()
        {
            let document = self.documents.get(&key)?;
            bytes += document.as_ref().map_or(0, |it| it.len());
            versions.push((key, document));
        }
        if versions.is_empty() || !self.apply(&versions, unsaved)? {
            return Ok(Progress::Idle);
        }
        self.index
            .gauges
            .taken
            .fetch_add(versions.len() as u64, Relaxed);
        Ok(Progress::Worked)
    }

    /// Calls [`Step::put`] with versions from the step's snapshot, then clears their pending state
    /// in the backlog.
    fn apply(&self, versions: &[Version], unsaved: &mut usize) -> Result<bool, QueryError> {
        if !self.put(versions, unsaved)? {
            return Ok(false);
        }
        // Searches evaluate pending documents from their snapshots, so a document may leave the
        // backlog only after it has been indexed.
        let mut backlog = self.index.backlog.lock();
        for (key, _) in versions {
            backlog.indexed(key, self.documents.state.as_of());
        }
        Ok(true)
    }

    /// Indexes the versions whose fingerprints differ from the indexed ones, and adds their number
    /// to `unsaved`. Returns false if it was stopped, ran out of memory, or timed out waiting for
    /// the write lock.
    fn put(&self, versions: &[Version], unsaved: &mut usize) -> Result<bool, QueryError> {
        let (index, contents) = (self.index, self.index.contents());
        let (locked, mut changed) = (contents.read(), Vec::new());
        for (key, document) in versions {
            let document = document.as_ref().map(parsed).transpose()?;
            let document = document.map(|it| (index.definition.fingerprint(it), it));
            if locked.find(key).map(|it| it.1) != document.map(|it| it.0) {
                changed.push((key, document));
            }
        }
        drop(locked);
        let (sizes, mut rest) = (self.indexes.sizes, &changed[..]);
        let reserve = &mut |index_bytes, analysis_bytes| {
            self.indexes.admits_document(index_bytes, analysis_bytes)
        };
        while !rest.is_empty() {
            if (self.stop)() {
                return Ok(false);
            }
            let (locked, count) = match contents.try_write() {
                Some(locked) => (Some(locked), sizes.documents_per_free_lock(index)),
                None => (self.wait_for(&contents), sizes.documents_per_lock(index)),
            };
            let Some(mut contents) = locked else {
                return Ok(false);
            };
            let batch = rest.split_off(..count.min(rest.len())).unwrap_or_default();
            for (key, document) in batch {
                match document {
                    Some((fingerprint, document)) => {
                        if !contents.put(Key::clone(key), *fingerprint, document, reserve) {
                            self.is_out_of_memory.set(true);
                            return Ok(false);
                        }
                        index.gauges.documents_indexed.fetch_add(1, Relaxed);
                    }
                    None => contents.remove(key),
                }
            }
            *unsaved += batch.len();
            index.measure(&contents);
            // The next batch must not overtake the waiting searches.
            RwLockWriteGuard::unlock_fair(contents);
            self.yield_to_writes();
        }
        *index.held_up_for.lock() = None;
        Ok(true)
    }

    /// Sleeps briefly if writes have been applied since the step began. Even at a low priority, a
    /// thread that never sleeps delays other threads by a scheduler tick, which more than doubles
    /// the tail latency of writes on two cores.
    fn yield_to_writes(&self) {
        let host = &self.indexes.host;
        if self.driver == Driver::Background
            && host.snapshot().as_of() > self.documents.state.as_of()
        {
            host.pause();
        }
    }

    fn wait_for<'c>(
        &self,
        contents: &'c RwLock<Contents>,
    ) -> Option<RwLockWriteGuard<'c, Contents>> {
        let locked = contents.try_write_for(LOCK_POLL);
        if (self.stop)() {
            return None;
        }
        locked.or_else(|| {
            let pending = self.index.backlog.lock().pending().len();
            let pending = u32::try_from(pending).unwrap_or(u32::MAX);
            let wait = WAIT_MAX.min(WAIT_PER_PENDING_DOCUMENT * pending);
            let locked = contents.try_write_for(wait);
            *self.index.held_up_for.lock() = locked.is_none().then_some(wait);
            locked
        })
    }
}
