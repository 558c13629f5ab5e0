//! Hands off a runtime's worker thread only once a query turns out to be long.
//!
//! `block_in_place` wakes another thread to take over the worker's tasks, which costs more than a
//! typical indexed query. It also cannot begin in the middle of a call. So the query runs as a
//! coroutine on the same thread: the first [`checkpoint`] after `INLINE_TIME` suspends it, and it
//! is resumed at once inside `block_in_place`.
//!
//! A read from a slow disk between checkpoints delays the worker's other tasks. After such a stall, the
//! next few queries hand off before they start. That includes point reads, which otherwise run
//! without a coroutine.

use std::cell::Cell;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use corosensei::stack::DefaultStack;
use corosensei::{CoroutineResult, ScopedCoroutine, Yielder};
use state_machine::limits::STACK_BYTES;

/// How long a query may run before it hands off: about ten times the cost of a hand-off.
const INLINE_TIME: Duration = Duration::from_micros(500);
/// Work that takes this much longer than expected has either stalled or been preempted. A read from
/// a network volume takes longer, or each worker thread would wait for one after another. Only
/// Linux tells whether the thread has read at all.
const STALL_TIME: Duration = if cfg!(target_os = "linux") {
    Duration::from_micros(500)
} else {
    Duration::from_millis(2)
};
/// The number of queries that hand off before they start after a stall.
const EAGER_RUNS_PER_STALL: u32 = 16;

scoped_tls::scoped_thread_local!(static YIELDER: Yielder<(), ()>);

thread_local! {
    /// The time at which to hand off. Set only while a coroutine runs on this thread and has not
    /// handed off yet.
    static DEADLINE: Cell<Option<Instant>> = const { Cell::new(None) };
    /// The coroutine stack that this thread reuses. Only the pages that are touched take memory.
    static STACK: Cell<Option<DefaultStack>> = const { Cell::new(None) };
    static BYTES_FROM_DISK: Cell<u64> = const { Cell::new(0) };
}

/// Hands the worker thread off if the work in progress has run long enough. Does nothing on other
/// threads, or after the hand-off.
#[inline]
pub fn checkpoint() {
    if DEADLINE.get().is_some_and(|at| Instant::now() >= at) {
        force();
    }
}

/// Hands the worker thread off now, before a wait or long work without checkpoints.
pub(crate) fn force() {
    if DEADLINE.take().is_some() {
        YIELDER.with(|yielder| yielder.suspend(()));
    }
}

/// The hand-off state of one runtime: the number of upcoming queries that hand off before they
/// start.
pub(crate) struct HandOff {
    eager_runs: AtomicU32,
    may_have_read: fn() -> bool,
}

impl Default for HandOff {
    fn default() -> Self {
        HandOff {
            eager_runs: AtomicU32::new(0),
            may_have_read,
        }
    }
}

/// Whether this thread may have read from disk since the last call. Otherwise it was preempted, and
/// more threads would only add to the contention for the CPU. Reads through FUSE are not counted.
fn may_have_read() -> bool {
    let bytes = platform::bytes_from_disk();
    !cfg!(target_os = "linux") || BYTES_FROM_DISK.replace(bytes) < bytes
}

impl HandOff {
    /// Calls `work` once on this thread. If the work hands off, `block_in_place` is called once,
    /// with a closure that runs the remainder of the work.
    pub(crate) fn run(
        &self,
        work: &mut dyn FnMut(),
        block_in_place: impl FnOnce(&mut dyn FnMut()),
    ) {
        if YIELDER.is_set() {
            return work();
        }
        let stack = || STACK.take().or_else(|| DefaultStack::new(STACK_BYTES).ok());
        let Some(mut stack) = (!self.take_eager_run()).then(stack).flatten() else {
            return block_in_place(work);
        };
        let began = Instant::now();
        let coroutine = ScopedCoroutine::with_stack(&mut stack, |yielder, ()| {
            let _deadline = DeadlineGuard::set(began + INLINE_TIME);
            YIELDER.set(yielder, work);
        });
        coroutine.scope(|mut coroutine| {
            let progress = coroutine.resume(());
            let has_yielded = progress == CoroutineResult::Yield(());
            self.detect_stall(began + INLINE_TIME * u32::from(has_yielded));
            if has_yielded {
                block_in_place(&mut || {
                    let progress = coroutine.resume(());
                    assert_eq!(progress, CoroutineResult::Return(()), "work hands off once");
                });
            }
        });
        STACK.set(Some(stack));
    }

    /// Calls `work` without a coroutine, or not at all if the next query must hand off first.
    pub(crate) fn try_inline(&self, work: &mut dyn FnMut()) {
        if self.eager_runs.load(Ordering::Relaxed) == 0 {
            let began = Instant::now();
            work();
            self.detect_stall(began);
        }
    }

    fn detect_stall(&self, expected: Instant) {
        if expected.elapsed() >= STALL_TIME && (self.may_have_read)() {
            self.eager_runs
                .store(EAGER_RUNS_PER_STALL, Ordering::Relaxed);
        }
    }

    fn take_eager_run(&self) -> bool {
        let fewer = |runs: u32| runs.checked_sub(1);
        (self
            .eager_runs
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, fewer))
        .is_ok()
    }
}

/// Clears [`DEADLINE`] when the work returns or panics.
struct DeadlineGuard;

impl DeadlineGuard {
    fn set(deadline: Instant) -> Self {
        DEADLINE.set(Some(deadline));
        DeadlineGuard
    }
}

impl Drop for DeadlineGuard {
    fn drop(&mut self) {
        DEADLINE.set(None);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use super::*;

    /// Runs `work`, and returns the notes that it and the hand-off record, in order.
    fn trace(policy: &HandOff, work: impl Fn(&dyn Fn(&'static str))) -> Vec<&'static str> {
        let notes = RefCell::new(Vec::new());
        let note = |text| notes.borrow_mut().push(text);
        policy.run(&mut || work(&note), |rest| {
            note("hand-off");
            rest();
            note("return");
        });
        notes.into_inner()
    }

    fn stall() {
        let began = Instant::now();
        while began.elapsed() < STALL_TIME {}
    }

    fn runs_inline(policy: &HandOff) -> bool {
        let mut has_run = false;
        policy.try_inline(&mut || has_run = true);
        has_run
    }

    #[test]
    fn short_work_does_not_hand_off() {
        assert_eq!(trace(&HandOff::default(), |note| note("all")), ["all"]);
    }

    #[test]
    fn long_work_continues_inside_one_hand_off() {
        let policy = HandOff::default();
        let notes = trace(&policy, |note| {
            note("start");
            while DEADLINE.get().is_some() {
                checkpoint();
            }
            force();
            policy.run(&mut || note("nested"), |_| note("second hand-off"));
        });
        assert_eq!(notes, ["start", "hand-off", "nested", "return"]);
    }

    #[test]
    fn after_a_stall_a_few_runs_hand_off_first() {
        let after_delay = |may_have_read| {
            let policy = HandOff {
                may_have_read,
                ..HandOff::default()
            };
            trace(&policy, |_| stall());
            policy
        };
        let preempted = after_delay(|| false);
        assert_eq!(trace(&preempted, |note| note("all")), ["all"]);
        let policy = after_delay(|| true);
        for _ in 0..EAGER_RUNS_PER_STALL {
            assert_eq!(
                trace(&policy, |note| note("all")),
                ["hand-off", "all", "return"]
            );
        }
        assert_eq!(trace(&policy, |note| note("all")), ["all"]);
    }

    #[test]
    fn after_a_stalled_point_read_the_next_ones_hand_off() {
        let after_delay = |may_have_read| {
            let policy = HandOff {
                may_have_read,
                ..HandOff::default()
            };
            policy.try_inline(&mut stall);
            policy
        };
        assert!(runs_inline(&after_delay(|| false)));
        let policy = after_delay(|| true);
        for _ in 0..EAGER_RUNS_PER_STALL {
            assert!(!runs_inline(&policy));
            assert_eq!(trace(&policy, |_| {}), ["hand-off", "return"]);
        }
        assert!(runs_inline(&policy));
    }

    #[test]
    fn a_panic_reaches_the_caller_and_leaves_the_thread_usable() {
        for hands_off in [false, true] {
            let work = |_: &dyn Fn(&'static str)| {
                if hands_off {
                    force();
                }
                panic!("a broken query");
            };
            assert!(catch_unwind(AssertUnwindSafe(|| trace(&HandOff::default(), work))).is_err());
            assert!(DEADLINE.get().is_none() && !YIELDER.is_set());
            assert_eq!(
                trace(&HandOff::default(), |_| force()),
                ["hand-off", "return"]
            );
        }
    }
}
