//! The entry points: background steps, statuses and shutdown.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use query::{QueryError, SearchIndexState, SearchIndexStatus};
use state_machine::CollectionEntry;
use state_machine::catalog::SearchIndexEntry;

use crate::backlog::Coverage;
use crate::batch_sizes::BatchSizes;
use crate::files::Directory;
use crate::history::Host;
use crate::index::{Failure, Index};
use crate::indexer::Driver;
use crate::registry::{Registered, Registry};

/// The number of pauses after which a wait for the change history is abandoned. The history trails
/// the applied index by only microseconds, unless apply has stopped.
const PAUSES_MAX: usize = 20_000;
/// After a lock wait times out, the indexer backs off for this multiple of the wait. During a slow
/// search, new searches therefore queue behind the indexer about a tenth of the time.
const BACKOFF: u32 = 10;
/// One backlog may use at most `1 / BACKLOG_SHARE` of the memory limit.
const BACKLOG_SHARE: u64 = 8;
/// How often a failed index reads the large document that caused the failure.
const DOCUMENT_CHECK_PERIOD: Duration = Duration::from_secs(1);

/// All search indexes of one member.
pub struct SearchIndexes {
    pub(crate) host: Box<dyn Host>,
    pub(crate) directory: Directory,
    pub(crate) memory_bytes_max: u64,
    /// The limit on the transient memory for analyzing documents: that of the whole member.
    pub(crate) analysis_bytes_max: u64,
    /// The transient memory that running text searches use to analyze documents.
    pub(crate) analysis_bytes: AtomicU64,
    pub(crate) sizes: BatchSizes,
    /// The total memory of the temporary indexes that running text searches have built.
    pub(crate) temporary_bytes: AtomicU64,
    pub(crate) registry: Mutex<Registry>,
    /// Held during a step, so that [`SearchIndexes::close`] can wait for it.
    stepping: Mutex<()>,
    is_closed: AtomicBool,
}

/// The outcome of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// Work was done and more may remain, so the next step should follow immediately.
    Worked,
    /// No index made progress: each is up to date, failed, or waiting for a search or for history.
    Idle,
}

impl SearchIndexes {
    /// Creates an empty set of indexes. Neither the catalog nor the checkpoints are read yet.
    pub fn new(host: impl Host + 'static, directory: Directory, memory_bytes_max: u64) -> Self {
        SearchIndexes {
            host: Box::new(host),
            directory,
            memory_bytes_max,
            analysis_bytes_max: u64::MAX,
            analysis_bytes: AtomicU64::new(0),
            sizes: BatchSizes::for_memory(memory_bytes_max),
            temporary_bytes: AtomicU64::new(0),
            registry: Mutex::default(),
            stepping: Mutex::default(),
            is_closed: AtomicBool::new(false),
        }
    }

    /// Limits the analysis of documents, given the member's memory budget without search indexes.
    pub fn with_member_memory(mut self, bytes: u64) -> Self {
        self.analysis_bytes_max = self.memory_bytes_max.saturating_add(bytes);
        self
    }

    /// Whether no index is defined and no file awaits deletion, so that steps can be skipped. This
    /// check is cheap.
    pub fn is_unused(&self) -> bool {
        let registry = self.current_registry();
        registry.are_files_current && registry.indexes().next().is_none()
    }

    /// Does a batch of work on each index; `now` is a monotonic time. Call it only once the member
    /// has replayed its log, because until then checkpoints can be ahead of the applied state.
    pub fn step(&self, now: Duration) -> Result<Progress, QueryError> {
        let _stepping = self.stepping.lock();
        if self.is_closed() {
            return Ok(Progress::Idle);
        }
        let indexes: Vec<_> = self.current_registry().indexes().cloned().collect();
        self.delete_unused_files();
        let mut progress = Progress::Idle;
        for index in indexes.iter().take_while(|_| !self.is_closed()) {
            if self.advance_in_background(index, now)? == Progress::Worked {
                progress = Progress::Worked;
                self.enforce_memory_limit();
            }
            self.maintain(index, now);
        }
        self.enforce_memory_limit();
        Ok(progress)
    }

    fn advance_in_background(&self, index: &Index, now: Duration) -> Result<Progress, QueryError> {
        let work = &mut *index.work.lock();
        if now < work.resumes_at {
            return Ok(Progress::Idle);
        }
        let progress = self.advance(index, work, Driver::Background, &|| self.is_closed())?;
        if let Some(waited) = *index.held_up_for.lock() {
            work.resumes_at = now + waited * BACKOFF;
        }
        if let Some(Failure::Memory {
            document: Some(_), ..
        }) = *index.failure.lock()
        {
            work.resumes_at = now + DOCUMENT_CHECK_PERIOD;
        }
        Ok(progress)
    }

    /// Interrupts the running step and waits for it. No file is touched afterwards.
    pub fn close(&self) {
        self.is_closed.store(true, Relaxed);
        drop(self.stepping.lock());
    }

    /// The status of every index in the catalog.
    pub fn statuses(&self) -> Vec<SearchIndexStatus> {
        let state = self.host.snapshot();
        let mut statuses = Vec::new();
        for collection in state.catalog().collections() {
            for entry in &collection.search_indexes {
                let index = self.registry.lock().get(entry).cloned();
                statuses.push(status(collection, entry, index));
            }
        }
        statuses
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Relaxed)
    }

    /// Locks the registry and updates it to the definitions at the applied index.
    pub(crate) fn current_registry(&self) -> MutexGuard<'_, Registry> {
        let mut registry = self.registry.lock();
        // Read under the lock, so that the registry never goes back to an older catalog.
        let gone = registry.update(self.host.snapshot().catalog());
        if !gone.is_empty() {
            MutexGuard::unlocked(&mut registry, || drop(gone));
        }
        registry
    }

    /// Brings the backlogs up to the log index `target`. Returns false if `stop` returned true or
    /// the wait for the change history timed out.
    pub(crate) fn follow(&self, target: u64, stop: &dyn Fn() -> bool) -> bool {
        let bytes_max = usize::try_from(self.memory_bytes_max / BACKLOG_SHARE);
        let mut pauses = 0;
        while pauses < PAUSES_MAX && !stop() {
            let mut registry = self.registry.lock();
            let before = registry.until();
            if before < target {
                registry.follow(&*self.host, target, bytes_max.unwrap_or(usize::MAX));
            }
            let until = registry.until();
            drop(registry);
            if until >= target {
                return true;
            }
            if until == before {
                self.host.pause();
                pauses += 1;
            }
        }
        false
    }

    /// The index and its collection, for the server log.
    pub(crate) fn describe(&self, index: &Index) -> String {
        let (state, name) = (self.host.snapshot(), index.entry.name.escape_debug());
        match state.catalog().collection_by_id(index.collection_id) {
            Some(collection) => format!("search index '{name}' of {}", collection.namespace),
            None => format!("search index '{name}'"),
        }
    }
}

fn status(
    collection: &CollectionEntry,
    entry: &SearchIndexEntry,
    index: Option<Registered>,
) -> SearchIndexStatus {
    let with_state = |state| SearchIndexStatus::new(collection, entry, state);
    let index = match index {
        None => return with_state(SearchIndexState::Pending),
        Some(Err(error)) => return with_state(SearchIndexState::Failed(error.message)),
        Some(Ok(index)) => index,
    };
    let (gauges, pending) = (&index.gauges, index.backlog.lock().pending().len());
    SearchIndexStatus {
        documents: gauges.documents.load(Relaxed),
        memory_bytes: index.memory_bytes(),
        disk_bytes: gauges.disk_bytes.load(Relaxed),
        lag_documents: pending as u64 + gauges.unscanned.load(Relaxed),
        documents_indexed: gauges.documents_indexed.load(Relaxed),
        queries: gauges.queries.load(Relaxed),
        ..with_state(state_of(&index))
    }
}

fn state_of(index: &Index) -> SearchIndexState {
    if let Some(failure) = index.failure.lock().clone() {
        return SearchIndexState::Failed(failure.error(&index.entry.name).to_string());
    }
    match index.backlog.lock().coverage() {
        Coverage::Lost => SearchIndexState::Pending,
        Coverage::Collecting => SearchIndexState::Building,
        Coverage::Exact => SearchIndexState::Ready,
    }
}
