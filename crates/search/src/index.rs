//! The member-local state of one version of one index definition.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use document::{DocumentError, ErrorKind};
use fixedbitset::FixedBitSet;
use parking_lot::{Mutex, RwLock};
use state_machine::CollectionEntry;
use state_machine::catalog::SearchIndexEntry;
use xxhash_rust::xxh3::xxh3_64;

use crate::backlog::Backlog;
use crate::contents::{Contents, HeavyDocument};
use crate::definition::Definition;
use crate::documents::KeyRange;
use crate::files::EXTENSION;

/// How long a wait for a lock lasts before the waiter checks whether it should stop.
pub(crate) const LOCK_POLL: Duration = Duration::from_millis(1);

pub(crate) struct Index {
    pub entry: Arc<SearchIndexEntry>,
    pub collection_id: u32,
    pub collection_uuid: [u8; 16],
    pub definition: Definition,
    /// The indexer's state. Only the thread that holds this lock may change the contents.
    pub work: Mutex<Work>,
    /// The outer mutex allows the contents to be swapped without waiting for the searches that
    /// still read the previous contents.
    contents: Mutex<Arc<RwLock<Contents>>>,
    /// Whether the work lock is held for a compaction or a checkpoint.
    pub is_in_maintenance: AtomicBool,
    /// Set if the last indexing step timed out waiting for a search to release the contents: the
    /// duration of that wait.
    pub held_up_for: Mutex<Option<Duration>>,
    pub backlog: Mutex<Backlog>,
    /// Set while the index is empty and not maintained.
    pub failure: Mutex<Option<Failure>>,
    pub gauges: Gauges,
}

/// Why an index is not maintained.
#[derive(Clone)]
pub(crate) enum Failure {
    /// The index exceeded the memory limit. The build is retried once the older indexes leave more
    /// room, the collection is much smaller, or `document` has shrunk or is deleted.
    Memory {
        limit_bytes: u64,
        /// The size of the index when it failed.
        index_bytes: u64,
        collection_bytes: u64,
        /// A document that took much of the memory.
        document: Option<HeavyDocument>,
    },
    /// Indexing or maintenance panicked; the server log has the location.
    Panic,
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
    /// The numbers of the previously indexed documents that the scan has not seen yet. Those that
    /// remain at the end were deleted from the collection.
    pub unseen: FixedBitSet,
}

/// Statistics that can be read without the index's locks.
#[derive(Default)]
pub(crate) struct Gauges {
    pub documents: AtomicU64,
    contents_bytes: AtomicU64,
    /// An estimate of the size of the contents without the removed documents.
    live_bytes: AtomicU64,
    /// The total number of documents processed from the backlog.
    pub taken: AtomicU64,
    pub disk_bytes: AtomicU64,
    /// An estimate of the documents that a running scan has yet to read.
    pub unscanned: AtomicU64,
    pub documents_indexed: AtomicU64,
    pub queries: AtomicU64,
}

impl Index {
    pub fn new(
        collection: &CollectionEntry,
        entry: &Arc<SearchIndexEntry>,
    ) -> Result<Index, DocumentError> {
        let definition = Definition::parse(entry.kind, &entry.definition)?;
        Ok(Index {
            entry: entry.clone(),
            collection_id: collection.id,
            collection_uuid: collection.uuid,
            work: Mutex::default(),
            contents: Mutex::new(Arc::new(RwLock::new(Contents::new(&definition)))),
            is_in_maintenance: AtomicBool::new(false),
            held_up_for: Mutex::default(),
            definition,
            backlog: Mutex::default(),
            failure: Mutex::default(),
            gauges: Gauges::default(),
        })
    }

    pub fn contents(&self) -> Arc<RwLock<Contents>> {
        self.contents.lock().clone()
    }

    /// A sort key that is greater for a newer definition, and the same on every member.
    pub fn age_order(&self) -> (i64, u32) {
        (self.entry.defined_ms, self.entry.id)
    }

    /// An estimate of the memory that a compaction would free.
    pub fn garbage_bytes(&self) -> u64 {
        let bytes = self.gauges.contents_bytes.load(Relaxed);
        bytes.saturating_sub(self.live_bytes())
    }

    pub fn live_bytes(&self) -> u64 {
        self.gauges.live_bytes.load(Relaxed)
    }

    pub fn file_name(&self) -> String {
        format!("{}-{}{EXTENSION}", self.entry.id, self.entry.version)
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

    /// Updates the gauges after a change to the contents.
    pub fn measure(&self, contents: &Contents) {
        let (live, all) = (contents.live(), contents.live() + contents.removed());
        // An empty index counts as 0 bytes, because discarding it again would free nothing.
        let bytes = if all > 0 { contents.memory_bytes() } else { 0 };
        let live_bytes = bytes as f64 * contents.live_share();
        self.gauges.documents.store(live as u64, Relaxed);
        self.gauges.contents_bytes.store(bytes as u64, Relaxed);
        self.gauges.live_bytes.store(live_bytes as u64, Relaxed);
    }

    /// Swaps in new contents. The caller must hold the work lock.
    pub fn replace_contents(&self, contents: Contents) {
        self.measure(&contents);
        let previous =
            std::mem::replace(&mut *self.contents.lock(), Arc::new(RwLock::new(contents)));
        // Free the previous contents outside the lock.
        drop(previous);
    }

    /// Empties the index. Without a failure, its next step starts a new build.
    pub fn discard(&self, work: &mut Work, failure: Option<Failure>) {
        *self.failure.lock() = failure;
        *self.backlog.lock() = Backlog::default();
        *work = Work::default();
        work.phase = Phase::Following;
        self.gauges.unscanned.store(0, Relaxed);
        self.replace_contents(Contents::new(&self.definition));
    }
}

impl Failure {
    pub fn error(&self, index_name: &str) -> DocumentError {
        match self {
            Failure::Memory { limit_bytes, .. } => memory_error(index_name, *limit_bytes),
            Failure::Panic => DocumentError::location(
                1,
                format!(
                    "search index '{index_name}' failed with an internal error; see the server log"
                ),
            ),
        }
    }
}

pub(crate) fn memory_error(index_name: &str, limit_bytes: u64) -> DocumentError {
    let message = format!(
        "search index '{index_name}' does not fit in the memory for search indexes ({} MiB); \
         raise --search-memory, or index fewer fields",
        limit_bytes.div_ceil(1 << 20)
    );
    DocumentError::new(ErrorKind::ExceededMemoryLimit, message)
}
