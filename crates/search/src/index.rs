//! The member-local state of one version of one index definition.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bson::RawDocument;
use document::{DocumentError, ErrorKind};
use parking_lot::{Mutex, RwLock};
use state_machine::CollectionEntry;
use state_machine::catalog::SearchIndexEntry;
use xxhash_rust::xxh3::xxh3_64;

use crate::backlog::{Backlog, Coverage};
use crate::definition::{Definition, Mapping};
use crate::documents::{Key, KeyRange};
use crate::files::EXTENSION;
use crate::graph::Graph;
use crate::segments::Segments;
use crate::store::Home;

/// The longest wait for a graph's write lock, behind which new searches queue.
pub(crate) const WAIT_MAX: Duration = Duration::from_millis(500);
/// How long a wait for a lock lasts before the waiter checks whether it should stop.
pub(crate) const LOCK_POLL: Duration = Duration::from_millis(1);

pub(crate) struct Index {
    pub entry: Arc<SearchIndexEntry>,
    pub collection_id: u32,
    pub collection_uuid: [u8; 16],
    pub definition: Definition,
    /// The indexer's state. Only the thread that holds this lock may change the contents.
    pub work: Mutex<Work>,
    /// The number of searches that wait for the work lock.
    pub waiting_searches: AtomicUsize,
    /// Is shared with each search that was admitted while the index was not built.
    pub admitted: Arc<()>,
    /// Set while the graph is locked for long, so that searches scan instead.
    pub is_shrinking: AtomicBool,
    /// Locked only to be cloned or replaced.
    contents: Mutex<Contents>,
    pub backlog: Mutex<Backlog>,
    pub merges: Mutex<MergeSchedule>,
    pub failure: Mutex<Option<Failure>>,
    pub gauges: Gauges,
}

#[derive(Clone)]
pub(crate) enum Contents {
    Segments(Arc<Segments>),
    Graph(Arc<RwLock<Graph>>),
}

/// Why an index is not being updated.
#[derive(Clone)]
pub(crate) enum Failure {
    /// The analysis of a document exceeds the member's memory. Indexing resumes once it has shrunk
    /// or is deleted.
    Document { key: Key, bytes: usize },
    /// A segment could be neither written nor kept in memory, or new ones are unreadable. This is retried.
    Disk { is_full: bool, cause: String },
    /// Indexing or maintenance panicked; the server log has the location. The index is empty.
    Panic,
}

#[derive(Default)]
pub(crate) struct MergeSchedule {
    /// Whether documents were indexed since `changed_at`.
    pub has_changed: bool,
    pub changed_at: Duration,
    pub failed_at: Option<Duration>,
    pub searches_resume_at: Duration,
}

#[derive(Default)]
pub(crate) struct Work {
    pub phase: Phase,
    /// The number of documents that were indexed or removed since the last checkpoint.
    pub unsaved: usize,
    /// When the last checkpoint was attempted, or maintenance first saw the index.
    pub saved_at: Option<Duration>,
    /// A build has finished since the last checkpoint.
    pub wants_checkpoint: bool,
    /// No background step is tried before this time.
    pub resumes_at: Duration,
    /// Keeps the segment files that the last checkpoint names.
    pub saved_files: Vec<Arc<Home>>,
    /// Set if a vector index has segments: the size of its graph relative to its collection.
    pub graph_ratio: Option<f64>,
    /// When segments were recently dropped for faults.
    pub repairs: Vec<Duration>,
}

#[derive(Default)]
pub(crate) enum Phase {
    /// The checkpoint has not been read yet.
    #[default]
    Unloaded,
    /// Replaying the change history from the checkpoint up to the start of the backlog.
    Replaying { after: u64, until: u64 },
    /// Scanning the collection and indexing the documents that differ from the contents.
    Scanning(Scan),
    /// The steady state: indexing the pending documents of the backlog.
    Following,
}

pub(crate) struct Scan {
    /// The log index at which the backlog starts; an older snapshot would miss changes.
    pub since: u64,
    /// The range of storage keys still to scan; `None` before the first step. Its end is fixed and
    /// later inserts go to the backlog, so the scan finishes even if inserts outpace it.
    pub remaining: Option<KeyRange>,
    /// The contents at the start, and the place from which their documents may have been deleted.
    pub unchecked: Option<(Contents, u64)>,
    /// Whether the index has only documents that this scan has read.
    pub is_only_writer: bool,
}

/// Statistics that can be read without the index's locks.
#[derive(Default)]
pub(crate) struct Gauges {
    pub documents: AtomicU64,
    pub contents_bytes: AtomicU64,
    /// An estimate of the size of the contents without the removed documents.
    live_bytes: AtomicU64,
    /// The total number of documents processed from the backlog.
    pub taken: AtomicU64,
    pub checkpoint_bytes: AtomicU64,
    pub segment_file_bytes: AtomicU64,
    /// An estimate of the documents that a running scan has yet to read.
    pub unscanned: AtomicU64,
    pub documents_indexed: AtomicU64,
    pub queries: AtomicU64,
}

impl Index {
    pub fn new(
        collection: &CollectionEntry,
        entry: &Arc<SearchIndexEntry>,
        definition: Definition,
    ) -> Index {
        Index {
            entry: entry.clone(),
            collection_id: collection.id,
            collection_uuid: collection.uuid,
            work: Mutex::default(),
            waiting_searches: AtomicUsize::new(0),
            admitted: Arc::default(),
            is_shrinking: AtomicBool::new(false),
            contents: Mutex::new(Contents::empty(&definition)),
            definition,
            backlog: Mutex::default(),
            merges: Mutex::default(),
            failure: Mutex::default(),
            gauges: Gauges::default(),
        }
    }

    pub fn contents(&self) -> Contents {
        self.contents.lock().clone()
    }

    /// Whether it is built, and its backlog lists all that it lacks.
    pub fn is_exact(&self) -> bool {
        self.backlog.lock().coverage() == Coverage::Exact
    }

    /// An estimate of the memory that a compaction would free.
    pub fn garbage_bytes(&self) -> u64 {
        let bytes = self.gauges.contents_bytes.load(Relaxed);
        bytes.saturating_sub(self.live_bytes())
    }

    pub fn live_bytes(&self) -> u64 {
        self.gauges.live_bytes.load(Relaxed)
    }

    /// The name of its checkpoint, with which the names of its other files start.
    pub fn file_name(&self) -> String {
        let is_second = self.definition.kind() != self.entry.kind;
        let suffix = if is_second { "-vectors" } else { "" };
        format!(
            "{}-{}{suffix}{EXTENSION}",
            self.entry.id, self.entry.version
        )
    }

    /// A hash of the collection's UUID, the Unicode version and the definition. A checkpoint is
    /// only valid for the same hash.
    pub fn identity(&self) -> u64 {
        let unicode = <[u8; 3]>::from(char::UNICODE_VERSION);
        let definition = self.entry.definition.as_bytes();
        xxh3_64(&[&self.collection_uuid[..], &unicode, definition].concat())
    }

    pub fn memory_bytes(&self) -> u64 {
        self.gauges.contents_bytes.load(Relaxed) + self.backlog.lock().memory_bytes() as u64
    }

    /// Updates the gauges after a change to the graph.
    pub fn measure_graph(&self, graph: &Graph) {
        // An empty graph counts as 0 bytes, because discarding it would free nothing.
        let bytes = if graph.end() > 0 {
            graph.memory_bytes()
        } else {
            0
        };
        self.measure(graph.live() as u64, bytes, graph.live_share());
    }

    fn measure(&self, documents: u64, bytes: usize, live_share: f64) {
        self.gauges.documents.store(documents, Relaxed);
        self.gauges.contents_bytes.store(bytes as u64, Relaxed);
        (self.gauges.live_bytes).store((bytes as f64 * live_share) as u64, Relaxed);
    }

    /// Swaps in new contents. The caller must hold the work lock.
    pub fn replace_contents(&self, contents: Contents) {
        match &contents {
            Contents::Graph(graph) => self.measure_graph(&graph.read()),
            Contents::Segments(segments) => {
                let parts = segments.parts().iter();
                let documents = parts.clone().map(|it| u64::from(it.documents())).sum();
                self.measure(documents, parts.map(|it| it.memory_bytes()).sum(), 1.0);
            }
        }
        let file_bytes = contents.files().map(|it| it.file_bytes()).sum();
        self.gauges.segment_file_bytes.store(file_bytes, Relaxed);
        let previous = std::mem::replace(&mut *self.contents.lock(), contents);
        // Free the previous contents outside the lock.
        drop(previous);
    }

    /// Empties the index. Without a failure, its next step starts a new build.
    pub fn discard(&self, work: &mut Work, failure: Option<Failure>) {
        *self.failure.lock() = failure;
        *self.backlog.lock() = Backlog::default();
        *work = Work {
            phase: Phase::Following,
            saved_files: std::mem::take(&mut work.saved_files),
            ..Work::default()
        };
        self.gauges.unscanned.store(0, Relaxed);
        self.replace_contents(Contents::empty(&self.definition));
    }
}

impl Contents {
    fn empty(definition: &Definition) -> Contents {
        match &definition.mapping {
            Mapping::Text(_) => Contents::Segments(Arc::default()),
            Mapping::Vector(it) => Graph::new(vector_search::Index::new(it.clone())).into(),
        }
    }

    pub fn segments(&self) -> Option<&Segments> {
        match self {
            Contents::Segments(segments) => Some(segments),
            Contents::Graph(_) => None,
        }
    }

    /// The segments that are in files.
    pub fn files(&self) -> impl Iterator<Item = &Arc<Home>> {
        let homes = self.segments().into_iter().flat_map(Segments::iter);
        homes.map(|it| it.1).filter(|it| it.file.is_some())
    }
}

impl From<Graph> for Contents {
    fn from(graph: Graph) -> Contents {
        Contents::Graph(Arc::new(RwLock::new(graph)))
    }
}

impl Failure {
    pub fn document(key: &Key, document: &RawDocument) -> Failure {
        let (key, bytes) = (key.clone(), document.as_bytes().len());
        Failure::Document { key, bytes }
    }

    pub fn disk(error: &io::Error) -> Failure {
        Failure::Disk {
            is_full: matches!(
                error.kind(),
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
            ),
            cause: error.to_string(),
        }
    }

    pub fn error(&self, index_name: &str) -> DocumentError {
        let (code, problem) = match self {
            Failure::Document { bytes, .. } => {
                let message = format!(
                    "search index '{index_name}' needs more than this member's memory to analyze a \
                     document of {bytes} bytes; shrink or delete it, index fewer fields, or raise --memory"
                );
                return DocumentError::new(ErrorKind::ExceededMemoryLimit, message);
            }
            Failure::Disk { is_full: true, .. } => (
                14031,
                "cannot grow because the disk is nearly full; it resumes once there is space"
                    .to_owned(),
            ),
            Failure::Disk { cause, .. } => (1, format!("cannot use its files: {cause}")),
            Failure::Panic => (
                1,
                "failed with an internal error; see the server log".to_owned(),
            ),
        };
        DocumentError::location(code, format!("search index '{index_name}' {problem}"))
    }
}
