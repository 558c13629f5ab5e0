//! The entry points: background steps, statuses and shutdown.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::{Mutex, MutexGuard};
use query::{QueryError, SearchIndexState, SearchIndexStatus};
use search_segments::Builder;
use state_machine::CollectionEntry;
use state_machine::catalog::{Property, SearchIndexEntry};

use crate::backlog::Coverage;
use crate::batch_sizes::BatchSizes;
use crate::files::Directory;
use crate::history::Host;
use crate::index::Index;
use crate::indexer::Driver;
use crate::registry::{Registered, Registry};
use crate::searching::SynonymCache;
use crate::store::Store;

/// The number of pauses after which a wait for the change history is abandoned. The history trails
/// the applied index by only microseconds, unless apply has stopped.
const PAUSES_MAX: usize = 20_000;
/// One backlog may use at most `1 / BACKLOG_SHARE` of the memory limit.
const BACKLOG_SHARE: u64 = 8;

/// All search indexes of one member.
pub struct SearchIndexes {
    pub(crate) host: Box<dyn Host>,
    pub(crate) store: Store,
    pub(crate) memory_bytes_max: u64,
    /// The memory of all builders, and the size at which they are finished.
    pub(crate) analysis_bytes: AtomicU64,
    pub(crate) analysis_bytes_max: AtomicU64,
    /// The memory of the hits of all cursors.
    pub(crate) page_bytes: AtomicU64,
    /// A document is analyzed as a whole, for which it may take the memory of the whole member.
    pub(crate) document_bytes_max: usize,
    /// Searches take turns to analyze large documents, and whole collections.
    pub(crate) large_analysis: Mutex<()>,
    pub(crate) collection_analysis: Mutex<()>,
    pub(crate) sizes: BatchSizes,
    pub(crate) synonyms: SynonymCache,
    pub(crate) registry: Mutex<Registry>,
    /// Held during a step, so that [`SearchIndexes::close`] can wait for it.
    stepping: Mutex<()>,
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
        let indexes = SearchIndexes {
            host: Box::new(host),
            store: Store::new(directory, memory_bytes_max),
            memory_bytes_max,
            analysis_bytes: AtomicU64::new(0),
            page_bytes: AtomicU64::new(0),
            analysis_bytes_max: AtomicU64::new(0),
            document_bytes_max: Builder::BYTES_MAX / 4 * 3,
            large_analysis: Mutex::default(),
            collection_analysis: Mutex::default(),
            sizes: BatchSizes::for_memory(memory_bytes_max),
            synonyms: SynonymCache::default(),
            registry: Mutex::default(),
            stepping: Mutex::default(),
        };
        indexes.divide_memory(0);
        indexes
    }

    /// Limits the analysis of one document, given the member's memory budget without search indexes.
    pub fn with_member_memory(mut self, bytes: u64) -> Self {
        let all = self.memory_bytes_max.saturating_add(bytes);
        self.document_bytes_max = all.min(self.document_bytes_max as u64) as usize;
        self
    }

    /// Whether no index is defined and no file awaits deletion, so that steps can be skipped. This
    /// check is cheap.
    pub fn is_unused(&self) -> bool {
        let registry = self.current_registry();
        registry.are_files_current
            && registry.indexes().next().is_none()
            && !self.store.has_unused_files()
    }

    /// Does a batch of work on each index. Call it only once the member has replayed its log,
    /// because until then checkpoints can be ahead of the applied state.
    pub fn step(&self) -> Result<Progress, QueryError> {
        let _stepping = self.stepping.lock();
        self.work_on_all(u64::MAX)
    }

    pub(crate) fn work_on_all(&self, merge_bytes_max: u64) -> Result<Progress, QueryError> {
        if self.is_closed() {
            return Ok(Progress::Idle);
        }
        let indexes: Vec<_> = self.current_registry().indexes().cloned().collect();
        self.delete_unused_files();
        let mut progress = Progress::Idle;
        for index in indexes.into_iter().take_while(|_| !self.is_closed()) {
            if self.advance_in_background(&index)? == Progress::Worked {
                progress = Progress::Worked;
                self.enforce_memory_limit();
            }
            self.maintain(&index, self.host.now());
            if self.merge_in_background(&index, self.host.now(), merge_bytes_max)
                == Progress::Worked
            {
                progress = Progress::Worked;
            }
        }
        self.enforce_memory_limit();
        Ok(progress)
    }

    fn advance_in_background(&self, index: &Index) -> Result<Progress, QueryError> {
        match index.work.try_lock() {
            Some(mut work) if self.host.now() >= work.resumes_at => {
                self.advance(index, &mut work, Driver::Background, &|| self.is_closed())
            }
            _ => Ok(Progress::Idle),
        }
    }

    /// Interrupts the running step and waits for it. No file is touched afterwards.
    pub fn close(&self) {
        self.store.is_closed.store(true, Relaxed);
        drop(self.stepping.lock());
    }

    /// The status of every index in the catalog.
    pub fn statuses(&self) -> Vec<SearchIndexStatus> {
        let state = self.host.snapshot();
        let mut statuses = Vec::new();
        for collection in state.catalog().collections_with(Property::SearchIndex) {
            for entry in &collection.search_indexes {
                let index = self.registry.lock().get(entry).cloned();
                statuses.push(status(collection, entry, index));
            }
        }
        statuses
    }

    /// The memory of the cache, which the indexes share.
    pub fn cache_bytes(&self) -> u64 {
        self.store.cache.bytes()
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.store.is_closed.load(Relaxed)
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

    pub(crate) fn backlog_bytes_max(&self) -> usize {
        usize::try_from(self.memory_bytes_max / BACKLOG_SHARE).unwrap_or(usize::MAX)
    }

    /// Brings the backlogs up to the log index `target`. Returns false if `stop` returned true or
    /// the wait for the change history timed out.
    pub(crate) fn follow(&self, target: u64, stop: &dyn Fn() -> bool) -> bool {
        let mut pauses = 0;
        while pauses < PAUSES_MAX && !stop() {
            let mut registry = self.registry.lock();
            let before = registry.until();
            if before < target {
                registry.follow(&*self.host, target, self.backlog_bytes_max());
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
    let indexes = match index {
        None => return with_state(SearchIndexState::Pending),
        Some(Err(error)) => return with_state(SearchIndexState::Failed(error.message)),
        Some(Ok(indexes)) => indexes,
    };
    let each = |figure: fn(&Index) -> u64| indexes.iter().map(move |it| figure(it));
    let states = indexes.iter().map(|it| state_of(it));
    let state = states.max_by_key(|it| {
        (
            matches!(it, SearchIndexState::Failed(_)),
            *it != SearchIndexState::Ready,
        )
    });
    let lag =
        |it: &Index| it.backlog.lock().pending().len() as u64 + it.gauges.unscanned.load(Relaxed);
    SearchIndexStatus {
        documents: each(|it| it.gauges.documents.load(Relaxed))
            .min()
            .unwrap_or(0),
        memory_bytes: each(Index::memory_bytes).sum(),
        disk_bytes: each(|it| {
            it.gauges.checkpoint_bytes.load(Relaxed) + it.gauges.segment_file_bytes.load(Relaxed)
        })
        .sum(),
        lag_documents: each(lag).max().unwrap_or(0),
        documents_indexed: each(|it| it.gauges.documents_indexed.load(Relaxed))
            .max()
            .unwrap_or(0),
        queries: each(|it| it.gauges.queries.load(Relaxed)).sum(),
        ..with_state(state.unwrap_or(SearchIndexState::Pending))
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
