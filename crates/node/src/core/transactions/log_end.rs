//! Delays replies that carry a `log_end`: a log index at or after every write admitted so far.
//!
//! The index of a proposal that waits for its batch cannot be predicted: a membership entry may
//! come before it, and consensus may reject it. So these replies are delayed until that batch is
//! appended. This adds no latency, because the caller then waits until the index is applied.

use super::{Core, Outputs};
use crate::events::{HoldDone, HoldOutcome, ProposeDone, ProposeOutcome};

/// A request and the outcome that it will get. Each transaction has at most one.
pub(in crate::core) enum LogEndWaiter {
    Held(HoldDone),
    Pending(HoldDone),
    /// With the outcome's `meets_document`.
    CheckAgain(ProposeDone, bool),
}

impl Core {
    pub(super) fn await_log_end(&mut self, waiter: LogEndWaiter, out: &mut Outputs) {
        self.log_end_waiters.push(waiter);
        self.answer_log_end_waiters(out);
    }

    /// Answers the waiters, unless a proposal has no log index yet.
    pub(in crate::core) fn answer_log_end_waiters(&mut self, out: &mut Outputs) {
        if !self.waiting_proposals.is_empty() {
            return;
        }
        let log_end = self.replica.last().index.0;
        for waiter in self.log_end_waiters.drain(..) {
            match waiter {
                LogEndWaiter::Held(done) => out.answer(done, HoldOutcome::Held { log_end }),
                LogEndWaiter::Pending(done) => out.answer(done, HoldOutcome::Pending { log_end }),
                LogEndWaiter::CheckAgain(done, meets_document) => {
                    out.answer(
                        done,
                        ProposeOutcome::CheckAgain {
                            log_end,
                            meets_document,
                        },
                    );
                }
            }
        }
    }

    /// At shutdown, fails the waiters.
    pub(in crate::core) fn stop_log_end_waiters(&mut self, out: &mut Outputs) {
        for waiter in self.log_end_waiters.drain(..) {
            match waiter {
                LogEndWaiter::Held(done) | LogEndWaiter::Pending(done) => {
                    out.answer(done, HoldOutcome::Ended);
                }
                LogEndWaiter::CheckAgain(done, _) => out.answer(done, ProposeOutcome::Stopping),
            }
        }
    }
}
