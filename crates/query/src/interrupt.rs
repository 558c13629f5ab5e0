//! Delivers time limits and kills to a running operation and reports its progress, so that this
//! crate depends on neither clocks nor clients.

mod search_provider;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use crate::error::InterruptReason;
use crate::plan_summary::PlanSummary;
use crate::read_source::ReadSource;
use crate::workers::Workers;
pub use search_provider::{SearchOutput, SearchProvider};

/// A step of a plan that monitoring counts, because an index could avoid it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CostlyStep {
    /// A scan of a whole collection.
    CollectionScan,
    /// A collection scan by a tailable cursor.
    TailableScan,
    /// A sort of the rows that a find has matched.
    BlockingSort,
}

impl CostlyStep {
    /// The number of variants.
    pub const COUNT: usize = CostlyStep::BlockingSort as usize + 1;
}

/// The caller on whose behalf an operation runs: it can interrupt the operation, and receives
/// progress reports. The methods are called frequently and one at a time from the operation's
/// thread, so they must be cheap. [`Workers`] threads may also call [`Owner::reason`].
pub trait Owner: Send + Sync {
    /// The reason to stop, if any. Polled every few documents.
    fn reason(&self) -> Option<InterruptReason>;

    /// Reports the chosen plan, once per search. A pipeline that reads other collections reports
    /// many plans, its own first.
    fn planned(&self, _plan: &dyn Fn() -> PlanSummary) {}

    /// Reports a step of a plan that is about to run.
    fn takes(&self, _step: CostlyStep) {}

    /// Reports the source of the rows before the first is read, and `None` after the last.
    fn reads_from(&self, _source: Option<ReadSource>) {}

    /// Reports additional index entries and documents examined.
    fn examined(&self, _keys: u64, _documents: u64) {}

    /// The operation has opened a scan, which the owner may suspend between two rows. A pipeline
    /// opens one for each read of another collection.
    fn opened(&self, _scan: Weak<dyn Suspend>) {}

    /// The threads that the operation's scan may borrow.
    fn workers(&self) -> Option<Arc<dyn Workers>> {
        None
    }

    /// Whether a filter that no index can serve is an error (`notablescan`).
    fn requires_indexes(&self) -> bool {
        false
    }
}

/// A scan that can release its storage engine resources while its cursor is idle.
pub trait Suspend: Send + Sync {
    /// Releases engine iterators; the next read reopens them at the same position. Returns an
    /// estimate of the data-dependent memory that remains in use, in bytes, excluding memory that
    /// is charged to a pool.
    fn suspend(&self) -> usize;
}

/// An operation's handle to its owner. The default has no owner and is never interrupted.
#[derive(Clone, Default)]
pub struct Interrupt {
    owner: Option<Arc<dyn Owner>>,
    /// Set on the handle through which a pipeline stage reads another collection.
    is_for_stage: bool,
    search: Option<Arc<dyn SearchProvider>>,
}

/// An owner that only checks for interruption.
struct Check<F>(F);

impl<F: Fn() -> Option<InterruptReason> + Send + Sync> Owner for Check<F> {
    fn reason(&self) -> Option<InterruptReason> {
        (self.0)()
    }
}

/// An owner that adds the work of several searches to a shared counter.
struct CountingOwner {
    owner: Interrupt,
    examined: Arc<AtomicU64>,
}

impl Owner for CountingOwner {
    fn reason(&self) -> Option<InterruptReason> {
        self.owner.reason()
    }

    fn planned(&self, plan: &dyn Fn() -> PlanSummary) {
        self.owner.planned(plan);
    }

    fn takes(&self, step: CostlyStep) {
        self.owner.takes(step);
    }

    fn examined(&self, keys: u64, documents: u64) {
        self.examined.fetch_add(keys + documents, Ordering::Relaxed);
        self.owner.examined(keys, documents);
    }

    fn opened(&self, scan: Weak<dyn Suspend>) {
        self.owner.opened(scan);
    }

    fn requires_indexes(&self) -> bool {
        self.owner.requires_indexes()
    }
}

impl Interrupt {
    /// Returns a handle that also adds the number of examined index entries and documents to
    /// `examined`.
    pub fn counted_in(self, examined: Arc<AtomicU64>) -> Self {
        let (search, owner) = (self.search.clone(), self);
        let counting = Interrupt::of(Arc::new(CountingOwner { owner, examined }));
        Interrupt { search, ..counting }
    }

    /// Never stops the work.
    pub fn never() -> Self {
        Interrupt::default()
    }

    /// Stops the work as soon as `check` returns a reason. The closure may consult state that
    /// changes between batches, such as the deadline of the current getMore.
    pub fn new(check: impl Fn() -> Option<InterruptReason> + Send + Sync + 'static) -> Self {
        Interrupt::of(Arc::new(Check(check)))
    }

    /// Polls `owner` for interruption and reports progress to it.
    pub fn of(owner: Arc<impl Owner + 'static>) -> Self {
        Interrupt {
            owner: Some(owner),
            ..Interrupt::default()
        }
    }

    /// Lets the operation run search stages, which fail otherwise.
    pub fn with_search(self, provider: Arc<dyn SearchProvider>) -> Self {
        let search = Some(provider);
        Interrupt { search, ..self }
    }

    /// The handle for a stage's reads of other collections.
    pub(crate) fn for_stage(&self) -> Self {
        Interrupt {
            is_for_stage: true,
            ..self.clone()
        }
    }

    /// The reason to stop, if there is one now.
    pub fn reason(&self) -> Option<InterruptReason> {
        self.owner.as_ref().and_then(|owner| owner.reason())
    }

    /// See [`Owner::planned`].
    #[inline]
    pub fn planned(&self, plan: &dyn Fn() -> PlanSummary) {
        if let Some(owner) = &self.owner {
            owner.planned(plan);
        }
    }

    /// See [`Owner::takes`].
    #[inline]
    pub fn takes(&self, step: CostlyStep) {
        if let Some(owner) = &self.owner {
            owner.takes(step);
        }
    }

    pub(crate) fn reads_from(&self, source: Option<ReadSource>) {
        if let Some(owner) = self.owner.as_ref().filter(|_| !self.is_for_stage) {
            owner.reads_from(source);
        }
    }

    /// See [`Owner::opened`].
    #[inline]
    pub fn opened(&self, scan: Weak<dyn Suspend>) {
        if let Some(owner) = &self.owner {
            owner.opened(scan);
        }
    }

    /// The owner's workers; `None` for a stage's reads of other collections, because a stage may
    /// open many scans and leave them unfinished.
    pub(crate) fn workers(&self) -> Option<Arc<dyn Workers>> {
        self.owner
            .as_ref()
            .filter(|_| !self.is_for_stage)?
            .workers()
    }

    /// A stage's reads are exempt, because a join plans a search to learn that it has no index.
    #[inline]
    pub fn requires_indexes(&self) -> bool {
        !self.is_for_stage && self.owner.as_ref().is_some_and(|it| it.requires_indexes())
    }

    pub(crate) fn search_provider(&self) -> Option<&Arc<dyn SearchProvider>> {
        self.search.as_ref()
    }

    /// Reports additional index entries and documents examined.
    pub fn examined(&self, keys: u64, documents: u64) {
        if let Some(owner) = &self.owner {
            owner.examined(keys, documents);
        }
    }
}

impl std::fmt::Debug for Interrupt {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Interrupt").finish_non_exhaustive()
    }
}
