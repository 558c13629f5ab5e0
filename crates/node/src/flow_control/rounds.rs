//! Group commit: decides when the held proposals go to the WAL and the followers as one batch,
//! called a *round*.
//!
//! Each round costs a sync on every member and messages both ways, whether it has one entry or a
//! hundred. A single writer's proposal is sent at once. Proposals that arrive while a round is in
//! flight wait until it commits, or for a bounded time if followers are distant. With many writers,
//! rounds are an interval apart, unless all writers are already waiting. The interval grows under
//! CPU contention, when a round takes CPU time from other work and writes would wait longer for a
//! CPU than for the round. This module reads no clock; the caller passes the time.

use std::time::Duration;

/// After a round with more proposals than this, the next one waits to gather a similar number.
const SMALL_ROUND_MAX: usize = 4;
/// The interval between rounds with more than `SMALL_ROUND_MAX` proposals.
const INTERVAL: Duration = Duration::from_millis(2);
/// The longest interval under CPU contention.
const INTERVAL_MAX: Duration = Duration::from_millis(5);
/// The step by which the interval is adjusted.
const INTERVAL_STEP: Duration = Duration::from_micros(250);
/// A mean scheduling delay of the proposing thread above this indicates CPU contention. The delay
/// is a few microseconds when a CPU is idle.
const CONTENTION_DELAY: Duration = Duration::from_micros(50);
/// The next round starts after this many intervals even if the previous one is not committed.
const INTERVALS_HELD_MAX: u32 = 2;
/// The decay of `crowd`: it shrinks by `1 / CROWD_DECAY_DIVISOR` with each smaller round.
const CROWD_DECAY_DIVISOR: usize = 8;

/// The state of recent rounds.
#[derive(Debug)]
pub(crate) struct Rounds {
    begun: Duration,
    /// Proposals in the last round.
    size: usize,
    /// The size of the largest recent round. It estimates the number of concurrent writers, if each
    /// waits for its reply before it writes again.
    crowd: usize,
    interval: Duration,
}

impl Default for Rounds {
    fn default() -> Self {
        Rounds {
            begun: Duration::ZERO,
            size: 0,
            crowd: 0,
            interval: INTERVAL,
        }
    }
}

/// How long to hold proposals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Hold {
    pub time: Duration,
    /// The number of further proposals that ends the wait early.
    pub until_more: usize,
}

impl Rounds {
    /// Records the start of a round of `size` proposals.
    pub fn begin(&mut self, size: usize, now: Duration) {
        self.begun = now;
        self.size = size;
        self.crowd = size.max(self.crowd - self.crowd / CROWD_DECAY_DIVISOR);
    }

    /// Adjusts the interval to the proposing thread's recent mean scheduling delay. Must be called
    /// regularly.
    pub fn waited_for_processor(&mut self, mean: Duration) {
        self.interval = match mean > CONTENTION_DELAY {
            true => (self.interval + INTERVAL_STEP).min(INTERVAL_MAX),
            false => (self.interval - INTERVAL_STEP).max(INTERVAL),
        };
    }

    /// Whether there is CPU contention, so that other messages should be batched with a round.
    pub fn has_cpu_contention(&self) -> bool {
        self.interval > INTERVAL
    }

    /// How long the `held` proposals, or the next one to arrive, must wait; `None` to send them
    /// now. `under_way` means that the previous round is not committed.
    pub fn hold(&self, held: usize, under_way: bool, now: Duration) -> Option<Hold> {
        let (apart, until_more) = if under_way {
            (self.interval * INTERVALS_HELD_MAX, usize::MAX)
        } else if self.size > SMALL_ROUND_MAX {
            (self.interval, self.crowd.saturating_sub(held))
        } else {
            return None;
        };
        let time = self.begun.saturating_add(apart).saturating_sub(now);
        (!time.is_zero() && until_more > 0).then_some(Hold { time, until_more })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HELD_MAX: Duration = INTERVAL.saturating_mul(INTERVALS_HELD_MAX);

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn a_single_writer_is_never_delayed() {
        let mut rounds = Rounds::default();
        for now in 1..20 {
            assert_eq!(rounds.hold(0, false, ms(now)), None);
            rounds.begin(1, ms(now));
        }
    }

    #[test]
    fn proposals_wait_a_bounded_time_for_the_round_in_flight() {
        let mut rounds = Rounds::default();
        rounds.begin(1, ms(100));
        let hold = rounds.hold(3, true, ms(101)).expect("it is under way");
        assert_eq!((hold.time, hold.until_more), (HELD_MAX - ms(1), usize::MAX));
        assert_eq!(rounds.hold(3, false, ms(101)), None);
        assert_eq!(rounds.hold(3, true, ms(100) + HELD_MAX), None);
        // The largest time does not overflow.
        rounds.begin(1, Duration::MAX);
        assert_eq!(rounds.hold(3, true, Duration::MAX), None);
    }

    #[test]
    fn large_rounds_are_an_interval_apart_unless_all_writers_are_waiting() {
        let mut rounds = Rounds::default();
        rounds.begin(SMALL_ROUND_MAX + 8, ms(10));
        let hold = rounds
            .hold(SMALL_ROUND_MAX, false, ms(11))
            .expect("others may come");
        assert_eq!((hold.time, hold.until_more), (INTERVAL - ms(1), 8));
        assert_eq!(rounds.hold(SMALL_ROUND_MAX + 8, false, ms(11)), None);
    }

    #[test]
    fn proposals_are_not_held_past_the_deadline() {
        let mut rounds = Rounds::default();
        rounds.begin(64, ms(10));
        assert_eq!(rounds.hold(0, false, ms(10) + INTERVAL), None);
        assert_eq!(rounds.hold(0, true, ms(10) + HELD_MAX), None);
    }

    #[test]
    fn the_interval_between_rounds_grows_under_cpu_contention() {
        let mut rounds = Rounds::default();
        rounds.begin(64, ms(10));
        let time = |rounds: &Rounds| rounds.hold(0, false, ms(10)).expect("others may come").time;
        for _ in 0..100 {
            rounds.waited_for_processor(CONTENTION_DELAY * 2);
            assert!(rounds.has_cpu_contention());
        }
        assert_eq!(time(&rounds), INTERVAL_MAX);
        for _ in 0..100 {
            rounds.waited_for_processor(CONTENTION_DELAY / 10);
        }
        assert_eq!(
            (time(&rounds), rounds.has_cpu_contention()),
            (INTERVAL, false)
        );
    }

    #[test]
    fn the_estimated_number_of_writers_decays() {
        let mut rounds = Rounds::default();
        rounds.begin(256, ms(0));
        let mut now = 0;
        while rounds.hold(16, false, ms(now)).is_some() {
            now += 1;
            rounds.begin(16, ms(now));
        }
        assert!(now < 64);
    }
}
