//! Lets a query use idle cores without this crate depending on threads or the machine.

use parking_lot::{Condvar, MutexGuard};

/// Provides threads for large collection, time series and index scans. The return values of its
/// methods affect only speed, never query results.
pub trait Workers: Send + Sync {
    /// Whether another worker would have a core to itself now. Called about once per range.
    fn has_idle_core(&self) -> bool;

    /// Whether threads are waiting for a core now, so that workers should exit.
    fn is_busy(&self) -> bool;

    /// Runs `work` on a thread with a stack of [`state_machine::limits::STACK_BYTES`], or drops it
    /// and returns false. A panic in `work` must not abort the process: the query then evaluates
    /// the same documents itself.
    fn spawn(&self, work: Box<dyn FnOnce() + Send>) -> bool;

    /// The maximum target number of documents in a key range. At least one.
    fn range_documents(&self) -> u64;

    /// Makes a worker wait until the query takes a range. Returns false if that takes so long that
    /// the worker should exit.
    fn wait(&self, taken: &Condvar, guard: &mut MutexGuard<'_, ()>) -> bool;
}
