//! Lends the machine's idle cores to collection scans.

use std::time::Duration;

use parking_lot::{Condvar, MutexGuard};
use platform::IdleCores;
use query::Workers;
use state_machine::limits::STACK_BYTES;

/// The number of documents in one key range of a parallel scan. That is a few hundred microseconds
/// of work, while opening a range takes about ten.
const RANGE_DOCUMENTS: u64 = 2_048;
/// A worker exits if the query consumes no range for this long, because the query is then the
/// bottleneck rather than the scan.
const WORKER_IDLE_TIMEOUT: Duration = Duration::from_millis(20);

/// The [`Workers`] of a server.
pub(super) struct ScanWorkers(IdleCores);

impl ScanWorkers {
    pub fn of_machine() -> ScanWorkers {
        ScanWorkers(IdleCores::of_machine(STACK_BYTES))
    }
}

impl Workers for ScanWorkers {
    fn has_idle_core(&self) -> bool {
        self.0.has_idle_core()
    }

    fn is_busy(&self) -> bool {
        self.0.is_busy()
    }

    fn spawn(&self, work: Box<dyn FnOnce() + Send>) -> bool {
        self.0.spawn(work)
    }

    fn range_documents(&self) -> u64 {
        RANGE_DOCUMENTS
    }

    fn wait(&self, taken: &Condvar, guard: &mut MutexGuard<'_, ()>) -> bool {
        !taken.wait_for(guard, WORKER_IDLE_TIMEOUT).timed_out()
    }
}
