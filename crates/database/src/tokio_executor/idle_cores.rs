//! Lends the machine's idle cores to collection scans.
//!
//! A core is idle if fewer threads are runnable on the whole machine than this process may use
//! cores. That is conservative under a container's CPU quota, which workers would otherwise take
//! from the Raft threads. Where the system does not report runnable threads, scans stay serial.
//! Each worker is a thread of its own with a low priority, so nothing remains after a scan.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, MutexGuard};
use query::Workers;
use state_machine::limits::STACK_BYTES;

/// Raft and client threads preempt a worker at once.
const NICENESS: i32 = 15;
/// A few hundred microseconds of work, against about ten for opening a range.
const RANGE_DOCUMENTS: u64 = 2_048;
/// A query that takes no range for this long is slower than its scan.
const PATIENCE: Duration = Duration::from_millis(20);

/// The [`Workers`] of a server.
pub(super) struct IdleCores {
    cores: usize,
    runnable_threads: fn() -> Option<usize>,
    /// Workers of all queries; fewer than `cores`.
    running: Arc<AtomicUsize>,
}

impl IdleCores {
    pub fn of_machine() -> IdleCores {
        IdleCores {
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            runnable_threads: platform::runnable_threads,
            running: Arc::default(),
        }
    }
}

impl Workers for IdleCores {
    fn has_idle_core(&self) -> bool {
        self.running.load(Ordering::Relaxed) + 1 < self.cores
            && (self.runnable_threads)().is_some_and(|threads| threads < self.cores)
    }

    fn is_busy(&self) -> bool {
        (self.runnable_threads)().is_none_or(|threads| threads > self.cores)
    }

    fn spawn(&self, work: Box<dyn FnOnce() + Send>) -> bool {
        let others = self.running.fetch_add(1, Ordering::Relaxed);
        let running = Running(Arc::clone(&self.running));
        let run = move || {
            let _running = running;
            // Without the lower priority, the worker still exits when the machine is busy.
            let _ = platform::lower_thread_priority(NICENESS);
            // The query repeats the range, and reports the panic if it recurs.
            let _ = platform::panics::catch(work);
        };
        let thread = std::thread::Builder::new().name("scan".to_owned());
        others + 1 < self.cores && thread.stack_size(STACK_BYTES).spawn(run).is_ok()
    }

    fn range_documents(&self) -> u64 {
        RANGE_DOCUMENTS
    }

    fn wait(&self, taken: &Condvar, guard: &mut MutexGuard<'_, ()>) -> bool {
        !taken.wait_for(guard, PATIENCE).timed_out()
    }
}

/// One count of [`IdleCores::running`].
struct Running(Arc<AtomicUsize>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    fn two_cores(runnable_threads: fn() -> Option<usize>) -> IdleCores {
        IdleCores {
            cores: 2,
            runnable_threads,
            running: Arc::default(),
        }
    }

    #[test]
    fn only_an_idle_core_is_offered() {
        let state = |cores: IdleCores| (cores.has_idle_core(), cores.is_busy());
        assert_eq!(state(two_cores(|| Some(1))), (true, false));
        assert_eq!(state(two_cores(|| Some(2))), (false, false));
        assert_eq!(state(two_cores(|| Some(3))), (false, true));
        assert_eq!(state(two_cores(|| None)), (false, true));
    }

    #[test]
    fn workers_leave_one_core_and_free_theirs_after_a_panic() {
        let cores = two_cores(|| Some(1));
        let (release, released) = mpsc::channel::<()>();
        assert!(cores.spawn(Box::new(move || released.recv().expect("fails on purpose"))));
        assert!(!cores.has_idle_core() && !cores.spawn(Box::new(|| {})));
        drop(release);
        while !cores.has_idle_core() {
            std::thread::yield_now();
        }
    }
}
