//! Brings one index up to date, in short steps. Each step takes a new snapshot, so a build keeps no
//! old versions alive. A step that cannot finish is repeated later, and then skips the documents
//! that it has already indexed.

mod into_graph;
mod into_segments;
mod scan;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use query::QueryError;
use state_machine::Slice;

use crate::backlog::{Backlog, Coverage};
use crate::checkpoint::{Checkpoint, Position};
use crate::definition::Mapping;
use crate::documents::{Documents, Key};
use crate::history::read_changes;
use crate::index::{Contents, Failure, Index, Phase, Work};
use crate::indexes::{Progress, SearchIndexes};

/// A checkpoint is brought up to date by a scan instead of a replay if it is behind by more log
/// entries than this plus the number of indexed documents. The scan is then cheaper.
const REPLAY_ENTRIES_MIN: u64 = 10_000;
const BACKLOG_BATCH_MAX: usize = 8192;
/// More repairs within this period mean that the disk corrupts new segments too.
const REPAIRS_MAX: usize = 16;
const REPAIRS_PERIOD: Duration = Duration::from_secs(600);
/// After a lock wait times out, the indexer backs off for this multiple of the wait. During a slow
/// search, new searches therefore queue behind the indexer about a tenth of the time.
const BACKOFF: u32 = 10;
/// How often the cause of a failure is checked.
const RETRY_PERIOD: Duration = Duration::from_secs(1);
/// The background thread lets changes accumulate for this long, as each step adds a segment to merge.
const BATCHING_PERIOD: Duration = Duration::from_millis(20);

/// Distinct keys, each with its current document, which is `None` if it does not exist.
type Versions<'a> = &'a mut (dyn Iterator<Item = Result<(Key, Option<Slice>), QueryError>> + Send);

enum Outcome {
    /// The index has all versions that were taken, of which this many differed.
    Indexed(usize),
    Idle,
    /// A wait of this length for a graph's lock has timed out.
    HeldUp(Duration),
    GraphIsFull,
    Failed(Failure),
}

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
        stop: &(dyn Fn() -> bool + Sync),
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
        };
        platform::panics::catch(|| Ok(step.conclude(step.run(work)?, work))).unwrap_or_else(
            |panic| {
                self.fail_after_panic(index, work, &panic);
                Ok(Progress::Idle)
            },
        )
    }

    /// Sleeps briefly if the applied index has passed `applied`. Even at a low
    /// priority, a thread that never sleeps delays other threads by a scheduler tick, which more than
    /// doubles the tail latency of writes on two cores.
    pub(crate) fn yield_to_writes(&self, applied: u64) {
        if self.host.snapshot().as_of() > applied {
            self.host.pause();
        }
    }
}

struct Step<'a> {
    indexes: &'a SearchIndexes,
    index: &'a Index,
    documents: Documents,
    driver: Driver,
    stop: &'a (dyn Fn() -> bool + Sync),
}

impl Step<'_> {
    fn run(&self, work: &mut Work) -> Result<Outcome, QueryError> {
        // The backlog must reach this step's snapshot first, so that it has recorded every version
        // that the step puts into the index.
        if self.has_failed(work)? || !self.indexes.follow(self.documents.state.as_of(), self.stop) {
            return Ok(Outcome::Idle);
        }
        if let Err(failure) = self.drop_faulty_segments(work) {
            return Ok(Outcome::Failed(failure));
        }
        if let Some(ratio) = work.graph_ratio
            && self
                .indexes
                .has_room_for_graph(ratio * self.documents.bytes() as f64)
        {
            self.index.discard(work, None);
        }
        let is_lost = self.index.backlog.lock().coverage() == Coverage::Lost;
        work.phase = match &mut work.phase {
            Phase::Unloaded => self.load(work),
            _ if is_lost => self.start_scan(),
            Phase::Replaying { after, until } => match self.replay(*after, *until) {
                Some(phase) => phase,
                None => return Ok(Outcome::Idle),
            },
            Phase::Following => return self.index_backlog(),
            Phase::Scanning(scan) => {
                if let Some(outcome) = self.scan(scan)? {
                    return Ok(outcome);
                }
                work.wants_checkpoint = true;
                self.finish_scan()
            }
        };
        Ok(Outcome::Indexed(0))
    }

    fn conclude(&self, outcome: Outcome, work: &mut Work) -> Progress {
        let (indexes, index) = (self.indexes, self.index);
        let (progress, pause) = match outcome {
            Outcome::Idle => return Progress::Idle,
            Outcome::Indexed(changed) => {
                work.unsaved += changed;
                let is_current = index.is_exact()
                    && index.backlog.lock().pending().len() <= indexes.sizes.pending_documents();
                // Steps that write nothing succeed on a full disk too.
                if changed > 0 || index.is_exact() {
                    *index.failure.lock() = None;
                }
                let batches = changed > 0 && is_current && index.contents().segments().is_some();
                (Progress::Worked, BATCHING_PERIOD * u32::from(batches))
            }
            Outcome::HeldUp(waited) => (Progress::Idle, waited * BACKOFF),
            Outcome::GraphIsFull => {
                indexes.give_up_graph(index, work, indexes.memory_bytes_max);
                (Progress::Worked, Duration::ZERO)
            }
            Outcome::Failed(failure) => {
                let cause = failure.error(&index.entry.name.escape_debug().to_string());
                if index.failure.lock().replace(failure).is_none() {
                    indexes
                        .host
                        .warn(format!("{} failed: {cause}", indexes.describe(index)));
                }
                (Progress::Idle, RETRY_PERIOD)
            }
        };
        work.resumes_at = indexes.host.now() + pause;
        progress
    }

    /// Whether the index has a failure that is not worth another attempt yet.
    fn has_failed(&self, work: &mut Work) -> Result<bool, QueryError> {
        let (failure, now) = (self.index.failure.lock().clone(), self.indexes.host.now());
        Ok(match failure {
            None => false,
            Some(Failure::Panic) => true,
            Some(Failure::Disk { .. }) => now < work.resumes_at,
            Some(Failure::Document { key, bytes }) => {
                // Smaller changes do not count, or each update of a counter would cost an analysis.
                let remains =
                    (self.documents.get(&key)?).is_some_and(|it| it.len() * 10 > bytes * 9);
                if remains {
                    work.resumes_at = now + RETRY_PERIOD;
                } else {
                    *self.index.failure.lock() = None;
                }
                remains
            }
        })
    }

    /// The scan that follows indexes only their documents again.
    fn drop_faulty_segments(&self, work: &mut Work) -> Result<(), Failure> {
        let contents = self.index.contents();
        if let Some(segments) = contents.segments()
            && let Some(fault) = segments.fault()
        {
            let now = self.indexes.host.now();
            work.repairs.retain(|it| now < *it + REPAIRS_PERIOD);
            if work.repairs.len() >= REPAIRS_MAX {
                return Err(Failure::disk(&std::io::Error::other(fault)));
            }
            work.repairs.push(now);
            *self.index.backlog.lock() = Backlog::default();
            let mut sound = segments.clone();
            sound.retain(|part| part.segment().fault().is_none());
            self.index
                .replace_contents(Contents::Segments(Arc::new(sound)));
            let index = self.indexes.describe(self.index);
            (self.indexes.host).warn(format!(
                "{index}: cannot read a segment ({fault}); building it again"
            ));
        }
        Ok(())
    }

    fn load(&self, work: &mut Work) -> Phase {
        let position = match self.read_checkpoint(work) {
            Ok(position) => position,
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {
                return Phase::Unloaded;
            }
            Err(error) => {
                let (index, file) = (self.indexes.describe(self.index), self.index.file_name());
                let message = format!("{index}: cannot use {file} ({error}); building it again");
                self.indexes.host.warn(message);
                None
            }
        };
        self.indexes.delete_unsaved_files(self.index);
        if let Mapping::Text(definition) = &self.index.definition.mapping
            && let Some(name) = definition.dotted_name()
        {
            self.indexes.host.warn(format!(
                "{} maps {name:?}, which matches only a field with a dot in its name; map a \
                 nested field through the type \"document\"",
                self.indexes.describe(self.index)
            ));
        }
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

    fn read_checkpoint(&self, work: &mut Work) -> std::io::Result<Option<Position>> {
        let (index, store) = (self.index, &self.indexes.store);
        let Some((bytes, mut file)) = store.files.open(&index.file_name(), self.stop)? else {
            return Ok(None);
        };
        index.gauges.checkpoint_bytes.store(bytes, Relaxed);
        // A graph takes about as much memory as its file.
        let graph_fits = bytes <= self.indexes.free_memory_bytes();
        let checkpoint = Checkpoint::read(index, store, graph_fits, &mut file)?;
        work.graph_ratio = checkpoint.graph_ratio;
        work.saved_files = checkpoint.contents.files().cloned().collect();
        index.replace_contents(checkpoint.contents);
        Ok(checkpoint.position)
    }

    fn start_backlog(&self) -> u64 {
        let registry = self.indexes.registry.lock();
        registry.start_backlog(self.index, self.indexes.sizes)
    }

    /// Returns `None` if the history cannot be read yet.
    fn replay(&self, after: u64, until: u64) -> Option<Phase> {
        let index = self.index;
        if after >= until {
            index.backlog.lock().complete();
            return Some(Phase::Following);
        }
        let read = read_changes(&*self.indexes.host, after, |change| {
            if change.collection == index.collection_uuid && change.log_index <= until {
                let key = change.id.as_bytes().into();
                index.backlog.lock().add_pending(change.log_index, &key);
            }
        });
        match read {
            Ok(read) => (read > after).then_some(Phase::Replaying { after: read, until }),
            Err(_) => Some(self.start_scan()),
        }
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

    fn documents_per_step(&self) -> usize {
        match self.index.contents() {
            Contents::Segments(_) => self.indexes.sizes.documents_per_step(),
            Contents::Graph(_) => self.indexes.sizes.vectors_per_step(),
        }
    }

    fn index_backlog(&self) -> Result<Outcome, QueryError> {
        let count = self.documents_per_step().min(BACKLOG_BATCH_MAX);
        let (keys, mut taken) = (self.index.backlog.lock().batch(count), 0);
        if keys.is_empty() {
            return Ok(Outcome::Idle);
        }
        let mut versions = keys.iter().map(|key| {
            taken += 1;
            Ok((key.clone(), self.documents.get(key)?))
        });
        let outcome = self.put(&mut versions, false)?;
        if let Outcome::Indexed(_) = outcome {
            // Searches evaluate pending documents from their snapshots, so a document may leave the
            // backlog only after it has been indexed.
            self.index
                .backlog
                .lock()
                .indexed(&keys[..taken], self.documents.state.as_of());
            self.index.gauges.taken.fetch_add(taken as u64, Relaxed);
        }
        Ok(outcome)
    }

    /// Takes at least one version, and indexes those whose fingerprints differ from the indexed
    /// ones. With `are_new`, the index has none of their keys, except pending ones.
    fn put(&self, versions: Versions<'_>, are_new: bool) -> Result<Outcome, QueryError> {
        match self.index.contents() {
            Contents::Segments(segments) => self.put_into_segments(&segments, versions, are_new),
            Contents::Graph(graph) => self.put_into_graph(&graph, versions),
        }
    }
}
