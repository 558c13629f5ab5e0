//! Decides when each operation starts, and the instant from which its latency is measured.
//!
//! In a closed loop, a server pause affects only one latency sample per client. In an open loop,
//! operations are due at fixed times and go to the next free client, so a pause affects every
//! operation that was due during it (no coordinated omission).

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::Plan;

/// The timer's granularity, which does not count as latency.
const TIMER_SLACK: Duration = Duration::from_millis(2);

/// When a measurement ends.
#[derive(Clone, Copy, Debug)]
pub enum Limit {
    /// The measurement lasts this long. Operations that are due after it are not started.
    Duration(Duration),
    /// This many operations are started after the warm-up.
    Operations(u64),
}

/// When operations start. Rates are per second, across all clients.
#[derive(Clone, Copy, Debug)]
pub enum Pace {
    /// A client starts an operation when its previous one ends.
    ClosedLoop,
    /// Open loop. A start that is late by more than the timer's granularity counts its whole delay
    /// as latency.
    Rate(f64),
    /// Open loop. Waiting for a free client counts as latency; a late timer does not.
    RateIgnoringTimer(f64),
}

/// The state of a run that all clients share.
pub struct Schedule {
    /// The end of the warm-up.
    pub measure_from: Instant,
    /// The end of a [`Limit::Duration`].
    pub until: Option<Instant>,
    pub(crate) plan: Plan,
    begin: Instant,
    scheduled: AtomicU64,
    measured: AtomicU64,
    is_stopped: AtomicBool,
}

impl Schedule {
    pub(crate) fn new(plan: Plan, begin: Instant) -> Schedule {
        let measure_from = begin + plan.warm_up;
        Schedule {
            measure_from,
            until: match plan.limit {
                Limit::Duration(duration) => Some(measure_from + duration),
                Limit::Operations(_) => None,
            },
            plan,
            begin,
            scheduled: AtomicU64::new(0),
            measured: AtomicU64::new(0),
            is_stopped: AtomicBool::new(false),
        }
    }

    /// Ends the run early. Operations in flight are completed.
    pub fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    /// Waits until the next operation is due, and returns the instant from which its latency is
    /// measured. Returns `None` once the run has ended.
    pub(crate) async fn next(&self) -> Option<Instant> {
        let claimed = Instant::now();
        let due = self.claim(claimed)?;
        if let Pace::ClosedLoop = self.plan.pace {
            return Some(claimed);
        }
        tokio::time::sleep_until(due.into()).await;
        Some(self.latency_start(due, claimed, Instant::now()))
    }

    /// Reserves the next operation and returns when it is due, or `None` once the run has ended.
    fn claim(&self, now: Instant) -> Option<Instant> {
        let due = match self.plan.pace {
            Pace::ClosedLoop => now,
            Pace::Rate(rate) | Pace::RateIgnoringTimer(rate) => {
                let number = self.scheduled.fetch_add(1, Ordering::Relaxed);
                self.begin + Duration::from_secs_f64(number as f64 / rate)
            }
        };
        let is_within = match self.plan.limit {
            Limit::Duration(_) => self.until.is_some_and(|until| due < until),
            Limit::Operations(count) => {
                due < self.measure_from || self.measured.fetch_add(1, Ordering::Relaxed) < count
            }
        };
        (is_within && !self.is_stopped.load(Ordering::Relaxed)).then_some(due)
    }

    fn latency_start(&self, due: Instant, claimed: Instant, woken: Instant) -> Instant {
        let is_late = match self.plan.pace {
            Pace::RateIgnoringTimer(_) => claimed > due,
            _ => woken > due + TIMER_SLACK,
        };
        if is_late { due } else { woken }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_loop_latency_of_late_operations_is_measured_from_their_due_time() {
        let begin = Instant::now();
        let at = |ms| begin + Duration::from_millis(ms);
        let schedule = |pace| {
            let plan = Plan {
                clients: 1,
                threads: 1,
                warm_up: Duration::from_millis(7),
                limit: Limit::Operations(2),
                pace,
                drain_timeout: None,
            };
            Schedule::new(plan, begin)
        };
        let strict = schedule(Pace::Rate(200.0));
        let due: Vec<Instant> = std::iter::from_fn(|| strict.claim(begin)).collect();
        assert_eq!(due, [0, 5, 10, 15].map(at), "two warm up, two are measured");
        assert_eq!(strict.latency_start(at(5), at(0), at(6)), at(6));
        assert_eq!(strict.latency_start(at(5), at(0), at(60)), at(5));
        let lenient = schedule(Pace::RateIgnoringTimer(200.0));
        assert_eq!(lenient.latency_start(at(5), at(0), at(60)), at(60));
        assert_eq!(lenient.latency_start(at(5), at(6), at(6)), at(5));
    }
}
