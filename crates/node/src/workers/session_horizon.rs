//! Chooses the cut-off for session expiry without assuming that any two wall clocks agree.
//!
//! A session's record holds the *planning time* of its last command: the wall clock time on the
//! member that was the leader then. Every member therefore records the planning times of the
//! commands that enter its log, together with their arrival times on its own monotonic clock. If
//! the cut-off is no later than any planning time that arrived within the last [`SESSION_TIMEOUT`],
//! no session that was used in that period expires. A wrong wall clock can only delay an expiry.

use std::collections::VecDeque;
use std::time::Duration;

/// How long an unused session is kept; drivers know it as `logicalSessionTimeoutMinutes`.
const SESSION_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Observations within this time share one [`Period`].
const PERIOD: Duration = Duration::from_secs(60);
/// The placeholder for planning times that this member has not seen. It suspends expiry.
const UNKNOWN_MS: i64 = i64::MIN;

/// The earliest planning times of the last [`SESSION_TIMEOUT`].
pub(super) struct SessionHorizon {
    /// Oldest first.
    periods: VecDeque<Period>,
}

struct Period {
    /// The start of the period, on the monotonic clock.
    start: Duration,
    earliest_ms: i64,
}

impl SessionHorizon {
    /// Creates the horizon of a member that starts at `now`. Any stored session may just have been
    /// used, so nothing expires for a full timeout.
    pub fn new(now: Duration) -> Self {
        let periods = VecDeque::new();
        let mut horizon = SessionHorizon { periods };
        horizon.observe_unknown(now);
        horizon
    }

    /// Records that a command with the planning time `planned_ms` entered the log at `now`.
    pub fn observe(&mut self, now: Duration, planned_ms: i64) {
        match self.periods.back_mut() {
            Some(last) if now < last.start + PERIOD => {
                last.earliest_ms = last.earliest_ms.min(planned_ms);
            }
            _ => self.periods.push_back(Period {
                start: now,
                earliest_ms: planned_ms,
            }),
        }
        let is_over = |period: &Period| period.start + PERIOD + SESSION_TIMEOUT <= now;
        while self.periods.front().is_some_and(is_over) {
            self.periods.pop_front();
        }
    }

    /// Records that commands which this member has not seen have changed the state, as after a
    /// snapshot install.
    pub fn observe_unknown(&mut self, now: Duration) {
        self.observe(now, UNKNOWN_MS);
    }

    /// The planning time before which sessions count as expired; `None` while no session is known
    /// to have expired.
    pub fn cut_off_ms(&mut self, now: Duration, wall_ms: i64) -> Option<i64> {
        // Include this member's own wall clock, to cover commands that it has planned but not yet
        // appended.
        self.observe(now, wall_ms);
        let earliest_ms = self.periods.iter().map(|it| it.earliest_ms).min()?;
        let timeout_ms = SESSION_TIMEOUT.as_millis() as i64;
        (earliest_ms != UNKNOWN_MS).then(|| earliest_ms.min(wall_ms - timeout_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE_MS: i64 = 60_000;

    /// The cut-off at the given minute, on a member whose wall clock agrees with its monotonic
    /// clock.
    fn cut_off(horizon: &mut SessionHorizon, minute: u32) -> Option<i64> {
        horizon.cut_off_ms(PERIOD * minute, i64::from(minute) * MINUTE_MS)
    }

    #[test]
    fn a_session_used_under_a_leader_with_a_slow_clock_lasts_the_whole_timeout() {
        let mut horizon = SessionHorizon::new(Duration::ZERO);
        let planned_ms = 40 * MINUTE_MS;
        assert_eq!(cut_off(&mut horizon, 99), Some(69 * MINUTE_MS));
        horizon.observe(PERIOD * 100, planned_ms);
        for minute in 100..=130 {
            assert_eq!(cut_off(&mut horizon, minute), Some(planned_ms));
        }
        assert_eq!(cut_off(&mut horizon, 131), Some(101 * MINUTE_MS));
    }

    #[test]
    fn nothing_expires_within_the_timeout_of_a_start_or_a_snapshot() {
        let mut horizon = SessionHorizon::new(Duration::ZERO);
        assert_eq!(cut_off(&mut horizon, 30), None);
        assert!(cut_off(&mut horizon, 31).is_some());
        horizon.observe_unknown(PERIOD * 50);
        assert_eq!(cut_off(&mut horizon, 80), None);
        assert!(cut_off(&mut horizon, 81).is_some());
    }
}
