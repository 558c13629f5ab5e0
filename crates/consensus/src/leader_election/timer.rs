//! The election timer.
//!
//! A replica normally campaigns after a random time between the minimum and maximum election
//! timeout. If its pre-vote gets no quorum, it retries once soon after, because other voters may
//! time out a tick later. After a reset of the leader's connection the timer is *hurried*: the
//! replica campaigns within a few ticks, and retries quickly a bounded number of times, in case the
//! other voters have not noticed the reset yet or are campaigning too.
//!
//! While a replica waits for replies, or for the outcome of another replica's campaign, its timeout
//! is extended by the measured round trip to the voters.

use std::hash::{Hash, Hasher};

use splitmix::Random;

use crate::input::Config;

/// The configured election timeouts, lengthened for a replica of lower priority.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimeoutRange {
    min: u32,
    max: u32,
    /// The number of distinct voter priorities above this replica's, plus one if its disk is full,
    /// capped at [`RANKS_MAX`].
    outranked_by: u32,
    /// The expected reply time of the other voters.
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

    /// Shifts the range so that its minimum is at least `ticks`.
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

    /// How long to wait for replies: the round trip plus a random time from `min` to `max`.
    fn answer_ticks(self, (min, max): (u32, u32), random: &mut Random) -> u32 {
        let spread = random.between(min, max).min(self.max);
        spread.saturating_add(self.round_trip)
    }
}

/// The maximum number of higher priorities that delay a replica's campaign.
const RANKS_MAX: u32 = 3;
/// The extra delay of a hurried timer for each priority above the replica's.
const HURRIED_RANK_TICKS: u32 = 4;

/// The number of hurried campaigns before ordinary timeouts apply again.
const HURRIED_TRIES: u32 = 8;
/// The jitter of the first campaign after a reset connection, so that followers rarely campaign at
/// the same time.
const SPREAD_TICKS_MAX: u32 = 2;
/// The range of the delay before a hurried retry after a refusal.
const RETRY_TICKS: (u32, u32) = (1, 4);
/// The range of the wait for pre-votes, which is short because they need no sync. It applies to
/// every hurried try, and to the first try after an ordinary timeout.
const PRE_VOTE_TICKS: (u32, u32) = (3, 6);
/// For how long a pre-vote request to distant voters is repeated. This covers the time between two
/// voters losing contact with their leader: at most a heartbeat interval plus jitter.
const REPEAT_TICKS_MAX: u32 = 8;
/// The range of the wait for votes in a hurried campaign. It allows for two syncs, the candidate's
/// and the voter's.
const VOTE_TICKS: (u32, u32) = (8, 15);

/// Counts ticks up to the next campaign.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ElectionTimer {
    elapsed: u32,
    timeout: u32,
    /// Hurried campaigns left; 0 for an ordinary timer.
    tries_left: u32,
    /// Whether the first pre-vote after an ordinary timeout is in progress. It gets one quick
    /// retry.
    asks_again: bool,
    /// Whether this replica has granted a pre-vote since the timer was set.
    yielded: bool,
}

/// Ignores the random timeout, so that timers with the same elapsed time hash equally.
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

    /// An ordinary election timeout while no leader is known. It is extended by a round trip,
    /// because another replica may be campaigning.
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

    /// The timer after a reset of the leader's connection. May be due already.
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

    /// A hurried timer that first allows for the votes of a campaign in progress. `round_trip` is
    /// the expected reply time of the voters that can decide it.
    pub(crate) fn hurried_after_vote(
        random: &mut Random,
        timeouts: TimeoutRange,
        round_trip: u32,
    ) -> ElectionTimer {
        let timeouts = TimeoutRange {
            round_trip,
            ..timeouts
        };
        let mut timer = ElectionTimer::hurried(random, timeouts);
        timer.extend(timeouts.answer_ticks(VOTE_TICKS, random));
        timer.extend(timeouts.round_trip);
        timer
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

    /// The timer for a new pre-vote, which uses up one hurried try.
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

    /// The timer for a new campaign.
    pub(crate) fn for_vote(self, random: &mut Random, timeouts: TimeoutRange) -> ElectionTimer {
        self.hurried_or_ordinary(VOTE_TICKS, random, timeouts)
    }

    /// The timer after a lost campaign or pre-vote.
    pub(crate) fn for_retry(self, random: &mut Random, timeouts: TimeoutRange) -> ElectionTimer {
        if self.tries_left == 0 {
            return ElectionTimer::without_leader(random, timeouts);
        }
        // No request is in flight, so there is no round trip to wait for.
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

    /// Postpones the timeout, to leave time for the campaign of a replica that was just granted a
    /// pre-vote. The total delay is bounded, because a replica that cannot receive replies requests
    /// pre-votes forever, and would otherwise block every other campaign.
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

    pub(crate) fn extend(&mut self, ticks: u32) {
        self.timeout = self.timeout.saturating_add(ticks);
    }

    pub(crate) fn tick(&mut self) {
        self.elapsed = self.elapsed.saturating_add(1);
    }

    pub(crate) fn is_due(self) -> bool {
        self.elapsed >= self.timeout
    }

    /// Ticks since the timer was set; on a follower, since the leader's last message.
    pub(crate) fn elapsed(self) -> u32 {
        self.elapsed
    }
}
