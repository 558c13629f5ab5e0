//! When to campaign.
//!
//! Ordinarily after a random time between the shortest and the longest election timeout, and,
//! should nobody have been won over by then, once more soon after: others may have begun to miss
//! the leader a tick later. When the leader's connection was reset the replica hurries: it
//! campaigns within a few ticks and, should that fail because the others have not noticed yet or
//! campaign themselves, tries again soon, a bounded number of times.
//!
//! A replica that waits for answers, or for the outcome of another's campaign, waits longer by the
//! measured round trip to the voters.

use std::hash::{Hash, Hasher};

use splitmix::Random;

use crate::input::Config;

/// How long election timeouts are: those of the configuration, and more for a replica that others
/// outrank.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimeoutRange {
    min: u32,
    max: u32,
    /// How many priorities above the own one there are, up to [`RANKS_MAX`].
    outranked_by: u32,
    /// How long the others take to answer.
    round_trip: u32,
}

impl TimeoutRange {
    pub(crate) fn new(config: &Config, outranked_by: u32, round_trip: u32) -> TimeoutRange {
        let outranked_by = outranked_by.min(RANKS_MAX);
        let span = config.election_ticks_max - config.election_ticks_min;
        let wait = span.saturating_mul(outranked_by);
        TimeoutRange {
            min: config.election_ticks_min.saturating_add(wait),
            max: config.election_ticks_max.saturating_add(wait),
            outranked_by,
            round_trip,
        }
    }

    /// The same, but no shorter than `ticks`.
    pub(crate) fn at_least(self, ticks: u32) -> TimeoutRange {
        self.longer_by(ticks.saturating_sub(self.min))
    }

    pub(crate) fn longer_by(self, ticks: u32) -> TimeoutRange {
        TimeoutRange {
            min: self.min.saturating_add(ticks),
            max: self.max.saturating_add(ticks),
            ..self
        }
    }

    pub(crate) fn shortest(self) -> u32 {
        self.min
    }

    /// How long to wait for answers: the round trip and a time within a range.
    fn answer_ticks(self, (min, max): (u32, u32), random: &mut Random) -> u32 {
        let spread = random.between(min, max).min(self.max);
        spread.saturating_add(self.round_trip)
    }
}

/// Lower priorities than this many do not wait any longer.
const RANKS_MAX: u32 = 3;
/// How much longer a hurrying replica waits for each priority above its own.
const HURRIED_RANK_TICKS: u32 = 4;

/// Campaigns that a hurrying replica starts before it falls back to ordinary timeouts.
const HURRIED_TRIES: u32 = 8;
/// The spread of the first campaign after a reset connection, so that two followers rarely collide.
const SPREAD_TICKS_MAX: u32 = 2;
/// How soon a hurrying replica tries again after it was refused.
const RETRY_TICKS: (u32, u32) = (1, 4);
/// How long a replica waits for pre-votes, which need no disk, before it asks again: always if it
/// hurries, else once.
const PRE_VOTE_TICKS: (u32, u32) = (3, 6);
/// For how long a pre-vote request to distant voters is repeated. Voters miss their leader at most
/// a heartbeat interval and some jitter apart.
const REPEAT_TICKS_MAX: u32 = 8;
/// How long a hurrying replica waits for votes, which need two syncs.
const VOTE_TICKS: (u32, u32) = (8, 15);

/// Counts ticks up to the next campaign.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ElectionTimer {
    elapsed: u32,
    timeout: u32,
    /// Hurried campaigns left; 0 when there is no hurry.
    tries_left: u32,
    /// Pre-votes were asked for without hurry, and are to be asked for again soon.
    asks_again: bool,
    /// Another replica was granted a pre-vote since the timer was set.
    yielded: bool,
}

/// Timers that were set equally long ago count as equal: when each is due is drawn at random.
impl Hash for ElectionTimer {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.elapsed, self.tries_left, self.asks_again).hash(state);
    }
}

impl ElectionTimer {
    /// An ordinary election timeout.
    pub(crate) fn ordinary(random: &mut Random, timeouts: TimeoutRange) -> ElectionTimer {
        let timeout = random.between(timeouts.min, timeouts.max);
        ElectionTimer {
            elapsed: 0,
            timeout,
            tries_left: 0,
            asks_again: false,
            yielded: false,
        }
    }

    /// An ordinary election timeout while no leader is known: another may be campaigning.
    pub(crate) fn without_leader(random: &mut Random, timeouts: TimeoutRange) -> ElectionTimer {
        let timer = ElectionTimer::ordinary(random, timeouts);
        ElectionTimer {
            timeout: timer.timeout.saturating_add(timeouts.round_trip),
            ..timer
        }
    }

    /// Fires at the next tick.
    pub(crate) fn at_once() -> ElectionTimer {
        ElectionTimer {
            elapsed: 0,
            timeout: 1,
            tries_left: 0,
            asks_again: false,
            yielded: false,
        }
    }

    /// The leader's connection was reset. May be due already.
    pub(crate) fn hurried(random: &mut Random, timeouts: TimeoutRange) -> ElectionTimer {
        let wait = timeouts.outranked_by * HURRIED_RANK_TICKS;
        ElectionTimer {
            elapsed: 0,
            timeout: random.between(wait, wait + SPREAD_TICKS_MAX),
            tries_left: HURRIED_TRIES,
            asks_again: false,
            yielded: false,
        }
    }

    fn hurried_or_ordinary(
        self,
        ticks: (u32, u32),
        random: &mut Random,
        timeouts: TimeoutRange,
    ) -> ElectionTimer {
        if self.tries_left == 0 {
            ElectionTimer::without_leader(random, timeouts)
        } else {
            ElectionTimer {
                elapsed: 0,
                timeout: timeouts.answer_ticks(ticks, random),
                tries_left: self.tries_left,
                asks_again: false,
                yielded: false,
            }
        }
    }

    /// A pre-vote begins; it uses up one hurried try.
    pub(crate) fn for_pre_vote(self, random: &mut Random, timeouts: TimeoutRange) -> ElectionTimer {
        if self.tries_left == 0 && !self.asks_again {
            return ElectionTimer {
                elapsed: 0,
                timeout: timeouts.answer_ticks(PRE_VOTE_TICKS, random),
                tries_left: 0,
                asks_again: true,
                yielded: false,
            };
        }
        let fewer = ElectionTimer {
            tries_left: self.tries_left.saturating_sub(1),
            ..self
        };
        fewer.hurried_or_ordinary(PRE_VOTE_TICKS, random, timeouts)
    }

    /// A campaign begins.
    pub(crate) fn for_vote(self, random: &mut Random, timeouts: TimeoutRange) -> ElectionTimer {
        self.hurried_or_ordinary(VOTE_TICKS, random, timeouts)
    }

    /// A campaign or a pre-vote was lost.
    pub(crate) fn for_retry(self, random: &mut Random, timeouts: TimeoutRange) -> ElectionTimer {
        if self.tries_left == 0 {
            return ElectionTimer::without_leader(random, timeouts);
        }
        // Nothing is under way that could be answered.
        let pause = TimeoutRange {
            round_trip: 0,
            ..timeouts
        };
        self.hurried_or_ordinary(RETRY_TICKS, random, pause)
    }

    /// Whether to repeat a pre-vote request now: at doubling intervals, until answers can arrive.
    pub(crate) fn repeats(self, round_trip: u32) -> bool {
        self.elapsed.is_power_of_two() && self.elapsed <= round_trip.min(REPEAT_TICKS_MAX)
    }

    /// Leaves time for the campaign of another replica that was just encouraged. The delay is
    /// bounded, because a replica that cannot hear the answers asks again and again.
    pub(crate) fn yield_to_other(&mut self, random: &mut Random, timeouts: TimeoutRange) {
        let wait = timeouts.answer_ticks(PRE_VOTE_TICKS, random);
        self.yielded = true;
        let longest = timeouts.max.saturating_add(timeouts.round_trip);
        let until = self.elapsed.saturating_add(wait);
        self.timeout = self.timeout.max(until.min(longest.saturating_mul(2)));
    }

    pub(crate) fn has_yielded(self) -> bool {
        self.yielded
    }

    /// Waits so much longer.
    pub(crate) fn extend(&mut self, ticks: u32) {
        self.timeout = self.timeout.saturating_add(ticks);
    }

    pub(crate) fn tick(&mut self) {
        self.elapsed = self.elapsed.saturating_add(1);
    }

    pub(crate) fn is_due(self) -> bool {
        self.elapsed >= self.timeout
    }

    /// Ticks since the timer was set: for a follower, since its leader was heard.
    pub(crate) fn elapsed(self) -> u32 {
        self.elapsed
    }
}
