//! How a time limit or a kill reaches running work, and how the work says how it goes, without this
//! crate knowing a clock or a client.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use crate::PlanSummary;
use crate::read_source::ReadSource;
use crate::workers::Workers;

/// Why a read must stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InterruptReason {
    /// The operation's `maxTimeMS` has passed.
    TimeLimit,
    /// The operation or its cursor was killed, or its client went away.
    Killed,
}

/// Whoever runs an operation. Everything here is called from the thread that works on it, one call
/// at a time, and often: it has to be cheap. Its [`Workers`] may also call [`Owner::reason`].
pub trait Owner: Send + Sync {
    /// Must it stop? Asked every few documents.
    fn reason(&self) -> Option<InterruptReason>;

    /// A plan was chosen. Said once for each search: a pipeline that reads other collections makes
    /// many, and its own is the first.
    fn planned(&self, _plan: &dyn Fn() -> PlanSummary) {}

    /// What the operation's rows come from, said when the first are about to be read; `None` when
    /// all were.
    fn reads_from(&self, _source: Option<ReadSource>) {}

    /// So many more index entries and documents were looked at.
    fn examined(&self, _keys: u64, _documents: u64) {}

    /// The operation has opened a scan, which the owner may suspend between two rows. A pipeline
    /// opens one for each read of another collection.
    fn opened(&self, _scan: Weak<dyn Suspend>) {}

    /// The threads that the operation's collection scan may borrow.
    fn workers(&self) -> Option<Arc<dyn Workers>> {
        None
    }
}

/// A scan that can release its storage engine resources while its cursor is idle.
pub trait Suspend: Send + Sync {
    /// Releases engine iterators; the next read reopens them at the same position. Returns an
    /// estimate of the data-dependent memory that remains in use, in bytes, excluding memory that
    /// is charged to a pool.
    fn suspend(&self) -> usize;
}

/// What an operation knows of its owner. The default has none: nothing stops it.
#[derive(Clone, Default)]
pub struct Interrupt {
    owner: Option<Arc<dyn Owner>>,
    /// Reads another collection for a stage of the operation.
    is_for_stage: bool,
}

/// An owner that only has a reason to stop.
struct Check<F>(F);

impl<F: Fn() -> Option<InterruptReason> + Send + Sync> Owner for Check<F> {
    fn reason(&self) -> Option<InterruptReason> {
        (self.0)()
    }
}

/// An owner whose operation is one of several searches, which are counted together.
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

    fn examined(&self, keys: u64, documents: u64) {
        self.examined.fetch_add(keys + documents, Ordering::Relaxed);
        self.owner.examined(keys, documents);
    }

    fn opened(&self, scan: Weak<dyn Suspend>) {
        self.owner.opened(scan);
    }
}

impl Interrupt {
    /// Adds the index entries and documents that are looked at to `examined` besides.
    pub(crate) fn counted_in(self, examined: Arc<AtomicU64>) -> Self {
        let owner = self;
        Interrupt::of(Arc::new(CountingOwner { owner, examined }))
    }

    /// Never stops the work.
    pub fn never() -> Self {
        Interrupt::default()
    }

    /// Stops the work as soon as `check` gives a reason. The closure may consult state that changes
    /// between batches, such as the deadline of the current getMore.
    pub fn new(check: impl Fn() -> Option<InterruptReason> + Send + Sync + 'static) -> Self {
        Interrupt::of(Arc::new(Check(check)))
    }

    /// Stops the work when its owner says so, and tells the owner how it goes.
    pub fn of(owner: Arc<impl Owner + 'static>) -> Self {
        Interrupt {
            owner: Some(owner),
            is_for_stage: false,
        }
    }

    /// The same for what a stage reads of other collections.
    pub(crate) fn for_stage(&self) -> Self {
        Interrupt {
            owner: self.owner.clone(),
            is_for_stage: true,
        }
    }

    /// The reason to stop, if there is one now.
    pub fn reason(&self) -> Option<InterruptReason> {
        self.owner.as_ref().and_then(|owner| owner.reason())
    }

    pub(crate) fn planned(&self, plan: &dyn Fn() -> PlanSummary) {
        if let Some(owner) = &self.owner {
            owner.planned(plan);
        }
    }

    pub(crate) fn reads_from(&self, source: Option<ReadSource>) {
        if let Some(owner) = self.owner.as_ref().filter(|_| !self.is_for_stage) {
            owner.reads_from(source);
        }
    }

    pub(crate) fn opened(&self, scan: Weak<dyn Suspend>) {
        if let Some(owner) = &self.owner {
            owner.opened(scan);
        }
    }

    /// A stage may open many scans and leave them unfinished, so those have none.
    pub(crate) fn workers(&self) -> Option<Arc<dyn Workers>> {
        self.owner
            .as_ref()
            .filter(|_| !self.is_for_stage)?
            .workers()
    }

    pub(crate) fn examined(&self, keys: u64, documents: u64) {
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
