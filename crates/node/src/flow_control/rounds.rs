//! When the next proposals go to the log and to followers: as one round, and not more rounds than
//! it takes.
//!
//! Each round costs a sync on every member and messages both ways, whether it brings one entry or a
//! hundred. Promises: what a lone writer proposes goes at once; what comes while a round is under
//! way goes with the next, when that one is committed, or after a while where followers are far
//! away; where many write, rounds are an interval apart, unless all that write wait already. The
//! interval grows while processors are short: then what a round costs is missing elsewhere, and
//! writes would wait for a processor longer than for the round. Knows no clock: it is told the
//! time.

use std::time::Duration;

/// A round of more proposals than this lets the next one wait for its like.
const FEW: usize = 4;
/// Time from one such round to the next.
const INTERVAL: Duration = Duration::from_millis(2);
/// The same where processors are short.
const INTERVAL_MAX: Duration = Duration::from_millis(5);
/// By how much it changes at a time.
const INTERVAL_STEP: Duration = Duration::from_micros(250);
/// Processors are short where the thread that proposes has to wait that long for one, on the
/// average of its turns. It is a few microseconds where one is free.
const SHORT_WAIT: Duration = Duration::from_micros(50);
/// How many intervals after the last round the next one goes though that one is not committed.
const INTERVALS_HELD_MAX: u32 = 2;
/// By such a part the crowd is taken for smaller with each round that brings fewer.
const FORGETTING: usize = 8;

/// The rounds until now.
#[derive(Debug)]
pub(crate) struct Rounds {
    begun: Duration,
    /// Proposals in the last one.
    size: usize,
    /// Those in the largest of late: about how many write at once, where each waits for its answer
    /// before it goes on.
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

/// What to wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Hold {
    pub time: Duration,
    /// So many more proposals end it before.
    pub until_more: usize,
}

impl Rounds {
    /// A round of so many proposals begins.
    pub fn begin(&mut self, size: usize, now: Duration) {
        self.begun = now;
        self.size = size;
        self.crowd = size.max(self.crowd - self.crowd / FORGETTING);
    }

    /// The thread that proposes had to wait so long for a processor of late, on the average of its
    /// turns. To be told regularly.
    pub fn waited_for_processor(&mut self, mean: Duration) {
        self.interval = match mean > SHORT_WAIT {
            true => (self.interval + INTERVAL_STEP).min(INTERVAL_MAX),
            false => (self.interval - INTERVAL_STEP).max(INTERVAL),
        };
    }

    /// Whether processors are so short that everything that costs messages had better go with a
    /// round.
    pub fn are_dear(&self) -> bool {
        self.interval > INTERVAL
    }

    /// What `held` proposals, or the first that comes, are to wait for; `None` when they go.
    /// `under_way`: the round before is not committed.
    pub fn hold(&self, held: usize, under_way: bool, now: Duration) -> Option<Hold> {
        let (apart, until_more) = if under_way {
            (self.interval * INTERVALS_HELD_MAX, usize::MAX)
        } else if self.size > FEW {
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
    fn a_lone_writer_waits_for_nobody() {
        let mut rounds = Rounds::default();
        for now in 1..20 {
            assert_eq!(rounds.hold(0, false, ms(now)), None);
            rounds.begin(1, ms(now));
        }
    }

    #[test]
    fn what_comes_while_a_round_is_under_way_waits_for_its_commit_but_not_for_ever() {
        let mut rounds = Rounds::default();
        rounds.begin(1, ms(100));
        let hold = rounds.hold(3, true, ms(101)).expect("it is under way");
        assert_eq!((hold.time, hold.until_more), (HELD_MAX - ms(1), usize::MAX));
        assert_eq!(rounds.hold(3, false, ms(101)), None);
        assert_eq!(rounds.hold(3, true, ms(100) + HELD_MAX), None);
        // A clock that stands at its end does not overflow.
        rounds.begin(1, Duration::MAX);
        assert_eq!(rounds.hold(3, true, Duration::MAX), None);
    }

    #[test]
    fn where_many_write_rounds_are_apart_unless_all_of_them_wait() {
        let mut rounds = Rounds::default();
        rounds.begin(FEW + 8, ms(10));
        let hold = rounds.hold(FEW, false, ms(11)).expect("others may come");
        assert_eq!((hold.time, hold.until_more), (INTERVAL - ms(1), 8));
        assert_eq!(rounds.hold(FEW + 8, false, ms(11)), None);
    }

    #[test]
    fn nobody_waits_for_a_crowd_or_a_commit_once_the_time_is_over() {
        let mut rounds = Rounds::default();
        rounds.begin(64, ms(10));
        assert_eq!(rounds.hold(0, false, ms(10) + INTERVAL), None);
        assert_eq!(rounds.hold(0, true, ms(10) + HELD_MAX), None);
    }

    #[test]
    fn rounds_are_further_apart_while_processors_are_short() {
        let mut rounds = Rounds::default();
        rounds.begin(64, ms(10));
        let time = |rounds: &Rounds| rounds.hold(0, false, ms(10)).expect("others may come").time;
        for _ in 0..100 {
            rounds.waited_for_processor(SHORT_WAIT * 2);
            assert!(rounds.are_dear());
        }
        assert_eq!(time(&rounds), INTERVAL_MAX);
        for _ in 0..100 {
            rounds.waited_for_processor(SHORT_WAIT / 10);
        }
        assert_eq!((time(&rounds), rounds.are_dear()), (INTERVAL, false));
    }

    #[test]
    fn writers_that_have_left_are_forgotten() {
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
