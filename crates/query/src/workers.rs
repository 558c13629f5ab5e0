//! How a query borrows idle cores, without this crate knowing threads or the machine.

use parking_lot::{Condvar, MutexGuard};

/// Lends threads to large collection scans. Results never depend on what it answers.
pub trait Workers: Send + Sync {
    /// Whether another worker would have a core to itself now. Asked about once for each range.
    fn has_idle_core(&self) -> bool;

    /// Whether threads are waiting for a core now, so that workers should exit.
    fn is_busy(&self) -> bool;

    /// Runs `work` on a thread with a stack of [`state_machine::limits::STACK_BYTES`], or drops it
    /// and returns false. A panic in `work` must end nothing else: the query then evaluates the same
    /// documents itself.
    fn spawn(&self, work: Box<dyn FnOnce() + Send>) -> bool;

    /// The most documents that a key range should have. At least one.
    fn range_documents(&self) -> u64;

    /// Makes a worker wait until the query takes a range. Returns false if that takes so long that
    /// the worker should exit.
    fn wait(&self, taken: &Condvar, guard: &mut MutexGuard<'_, ()>) -> bool;
}
