//! Runs optional work on the machine's idle cores.
//!
//! A core counts as idle if fewer threads are runnable than this process may use cores. Under a CPU
//! quota, those are the threads of the container, as long as the machine has a free CPU; otherwise,
//! they are those of the whole machine. Where the system does not report runnable threads, no core
//! is idle. There is no pool: each worker is a new low-priority thread that exits after its work.

mod container;

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, LazyLock, OnceLock};
use std::thread;

use crate::panics;
use container::Container;

/// The nice value of a worker, high enough that Raft and client threads preempt it at once.
const NICENESS: i32 = 15;

/// The workers of all instances.
static WORKERS: AtomicUsize = AtomicUsize::new(0);
static CONTAINER: LazyLock<Option<Container>> =
    LazyLock::new(|| Container::find(Path::new("/"), cores(), affinity_cpus()?));

/// Starts worker threads, and keeps their number below the number of cores.
pub struct IdleCores {
    cores: usize,
    runnable_threads: fn() -> Option<usize>,
    stack_bytes: usize,
    lowers_priority: bool,
    running: Arc<AtomicUsize>,
}

impl IdleCores {
    /// Uses this machine's cores, and gives each worker a stack of `stack_bytes`.
    pub fn of_machine(stack_bytes: usize) -> IdleCores {
        IdleCores {
            cores: cores(),
            runnable_threads: competing_threads,
            stack_bytes,
            lowers_priority: true,
            running: Arc::default(),
        }
    }

    /// Lets workers keep the priority of the thread that starts them.
    pub fn at_own_priority(self) -> IdleCores {
        IdleCores {
            lowers_priority: false,
            ..self
        }
    }

    /// Whether another worker would have a core to itself now.
    pub fn has_idle_core(&self) -> bool {
        self.running.load(Relaxed) + 1 < self.cores
            && (self.runnable_threads)().is_some_and(|threads| threads < self.cores)
    }

    /// Whether threads are waiting for a core now, so that workers should exit.
    pub fn is_busy(&self) -> bool {
        (self.runnable_threads)().is_none_or(|threads| threads > self.cores)
    }

    /// Runs `work` on a new worker thread; returns false and drops `work` if no worker can be
    /// started. A panic in `work` is ignored.
    pub fn spawn(&self, work: impl FnOnce() + Send + 'static) -> bool {
        self.worker(work)
            .is_some_and(|(thread, body)| thread.spawn(body).is_ok())
    }

    /// Calls `step` repeatedly until it returns false, on the calling thread and concurrently on
    /// workers while cores are idle. Returns once all calls have finished. If any call panics, the
    /// panic is propagated to the caller.
    pub fn repeat(&self, step: &(dyn Fn() -> bool + Sync)) {
        let first_panic = OnceLock::new();
        let step = || {
            first_panic.get().is_none()
                && panics::catch(step).unwrap_or_else(|panic| {
                    first_panic.get_or_init(|| panic);
                    false
                })
        };
        let help = || while step() && !self.is_busy() {};
        thread::scope(|scope| {
            while step() {
                if self.has_idle_core()
                    && let Some((thread, body)) = self.worker(help)
                {
                    // A failed spawn is harmless: the work only takes longer.
                    drop(thread.spawn_scoped(scope, body));
                }
            }
        });
        if let Some(panic) = first_panic.into_inner() {
            panic.resume();
        }
    }

    /// Reserves a core, and returns the builder and body of a worker thread; `None` if no core is
    /// left. The reservation ends when the body has run or is dropped.
    fn worker<W: FnOnce() + Send>(
        &self,
        work: W,
    ) -> Option<(thread::Builder, impl FnOnce() + Send + use<W>)> {
        let others = self.running.fetch_add(1, Relaxed);
        WORKERS.fetch_add(1, Relaxed);
        let running = Running(Arc::clone(&self.running));
        let lowers_priority = self.lowers_priority;
        let body = move || {
            let _running = running;
            // A failure is tolerable, because the worker still exits when the machine is busy.
            let _ = lowers_priority.then(|| crate::lower_thread_priority(NICENESS));
            let _ = panics::catch(work);
        };
        let thread = thread::Builder::new().name("scan".to_owned());
        (others + 1 < self.cores).then(|| (thread.stack_size(self.stack_bytes), body))
    }
}

fn cores() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

#[cfg(target_os = "linux")]
fn affinity_cpus() -> Option<usize> {
    Some(rustix::thread::sched_getaffinity(None).ok()?.count() as usize)
}

#[cfg(not(target_os = "linux"))]
fn affinity_cpus() -> Option<usize> {
    None
}

fn competing_threads() -> Option<usize> {
    let on_machine = crate::runnable_threads()?;
    Some(match &*CONTAINER {
        Some(container) => container.load(on_machine, &WORKERS),
        None => on_machine,
    })
}

/// A guard that decrements [`IdleCores::running`] and [`WORKERS`] when dropped.
struct Running(Arc<AtomicUsize>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
        WORKERS.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::sync::{Mutex, mpsc};

    use super::*;

    fn two_cores(runnable_threads: fn() -> Option<usize>) -> IdleCores {
        IdleCores {
            cores: 2,
            runnable_threads,
            ..IdleCores::of_machine(1 << 20)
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
        assert!(cores.spawn(move || released.recv().expect("fails on purpose")));
        assert!(!cores.has_idle_core() && !cores.spawn(|| {}));
        drop(release);
        while !cores.has_idle_core() {
            thread::yield_now();
        }
    }

    #[test]
    fn steps_spread_over_all_idle_cores() {
        let cores = IdleCores {
            cores: 64,
            ..two_cores(|| Some(1))
        };
        let threads = Mutex::new(HashSet::new());
        cores.repeat(&|| {
            thread::yield_now();
            let mut threads = threads.lock().unwrap();
            threads.insert(thread::current().id());
            threads.len() < 64
        });
        assert_eq!(cores.running.load(Relaxed), 0);
    }

    #[test]
    fn steps_stay_on_the_calling_thread_of_a_busy_machine() {
        let (caller, steps) = (thread::current().id(), AtomicUsize::new(0));
        two_cores(|| Some(2)).repeat(&|| {
            assert_eq!(thread::current().id(), caller);
            steps.fetch_add(1, Relaxed) < 1_000
        });
    }

    #[test]
    fn the_panic_of_a_worker_reaches_the_caller() {
        let caller = thread::current().id();
        let step = || thread::current().id() == caller || panic!("fails on purpose");
        let panic = panics::catch(|| two_cores(|| Some(1)).repeat(&step)).unwrap_err();
        assert!(panic.to_string().ends_with("fails on purpose"), "{panic}");
    }
}
