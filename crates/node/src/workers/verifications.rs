//! The callers that wait until a majority of the voters has this member's checksum at an entry, and
//! has therefore applied that entry with the same outcome.
//!
//! While one waits, the leader's checksum report asks for a report in return
//! (`monitoring::divergence`). The wait is thus one round trip after the commit, plus the followers'
//! apply. A request that is lost is repeated at the next tick.

use consensus::LogIndex;

use crate::events::VerifiedDone;

/// A waiter is answered after this many ticks at the latest, so that the waiters of disconnected
/// clients do not accumulate.
const WAIT_TICKS_MAX: u32 = 10;

#[derive(Default)]
pub(crate) struct Verifications {
    waiters: Vec<Waiter>,
    /// The index up to which the peers were asked for a report.
    requested: LogIndex,
}

struct Waiter {
    index: LogIndex,
    ticks_left: u32,
    done: VerifiedDone,
}

impl Verifications {
    pub fn wait(&mut self, index: LogIndex, done: VerifiedDone) {
        self.waiters.push(Waiter {
            index,
            ticks_left: WAIT_TICKS_MAX,
            done,
        });
    }

    pub fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    /// Answers the waiters up to `verified`, and those that `ticks` take past their timeout.
    pub fn answer(&mut self, verified: Option<LogIndex>, ticks: u32) {
        let is_due = |waiter: &mut Waiter| {
            waiter.ticks_left = waiter.ticks_left.saturating_sub(ticks);
            Some(waiter.index) <= verified || waiter.ticks_left == 0
        };
        for waiter in self.waiters.extract_if(.., is_due) {
            (waiter.done)(Some(waiter.index) <= verified);
        }
    }

    /// Whether to ask the peers now, with a report that ends at `applied`; the caller must then do
    /// so. The writes of one batch share a request.
    pub fn take_request(&mut self, applied: LogIndex, ticks: u32) -> bool {
        let needs_request = |waiter: &Waiter| ticks > 0 || waiter.index > self.requested;
        let is_due = self.waiters.iter().any(needs_request);
        if is_due {
            self.requested = applied;
        }
        is_due
    }

    /// At shutdown, answers all waiters.
    pub fn abandon(&mut self) {
        self.answer(None, WAIT_TICKS_MAX);
    }
}
