//! A follower's replication progress and flow control, as tracked by the leader.
//!
//! A follower is probed with one request at a time until the match index is known; then entries are
//! pipelined through a window. Entries evicted from the cache are fetched from disk first, and a
//! follower that needs compacted entries gets a snapshot, or a reset if it is a witness.

use std::collections::VecDeque;

use crate::input::Config;
use crate::log::Log;
use crate::membership::Member;
use crate::position::{LogIndex, LogPosition};

/// How long a follower may take to install a delivered snapshot, in multiples of the maximum
/// election timeout.
const INSTALL_ELECTION_TIMEOUTS: u32 = 10;
/// A follower that lacks no more entries than this has caught up, however long it takes for them.
const CAUGHT_UP_LAG_ENTRIES: u64 = 200;

/// Measures a follower's lag in time (Raft dissertation §4.2.1). Under load, a follower that keeps
/// pace still lacks all the entries of one round trip.
#[derive(Clone, Copy, Debug, Hash)]
struct CatchUpRound {
    /// The end of the leader's log when the round began. The round ends once the follower has it.
    end: LogIndex,
    ticks: u32,
    /// Whether the previous round ended within an election timeout, and this one still can.
    keeps_pace: bool,
}

/// A witness has little memory, whatever the leader has, and holds several copies of its window.
const WITNESS_INFLIGHT_BYTES_MAX: usize = 4 << 20;

/// Append requests in flight.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Window {
    /// The last index and the size in bytes of each request.
    requests: VecDeque<(LogIndex, usize)>,
    bytes: usize,
}

impl Window {
    fn sent(&mut self, last: LogIndex, bytes: usize) {
        self.requests.push_back((last, bytes));
        self.bytes += bytes;
    }

    fn acknowledged(&mut self, through: LogIndex) {
        while let Some((_, bytes)) = self.requests.pop_front_if(|(last, _)| *last <= through) {
            self.bytes -= bytes;
        }
    }

    fn is_full(&self, config: &Config, is_witness: bool) -> bool {
        self.requests.len() >= config.inflight_messages_max
            || self.bytes > 0 && self.bytes >= config.inflight_bytes_max
            || is_witness && self.bytes >= WITNESS_INFLIGHT_BYTES_MAX
    }
}

/// A follower's replication state.
#[derive(Clone, Debug, Hash)]
enum State {
    /// The match index is unknown, so only one request is sent at a time.
    Probe { outstanding: bool },
    /// Entries are pipelined: they are sent without waiting for earlier acknowledgements.
    Replicate(Window),
    /// Entries are being read from disk. `window` is kept if the state was `Replicate`.
    Fetching {
        from: LogIndex,
        window: Option<Window>,
    },
    /// The host is streaming a snapshot (`None`), or has delivered one that ends at index
    /// `delivered`.
    Snapshot { delivered: Option<LogIndex> },
}

/// The next replication action for a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    Wait,
    /// Send the entries starting at `Progress::next_index`, or an empty probe if there are none.
    Append,
    /// Read the entries starting at `Progress::next_index` from disk.
    Fetch,
    Snapshot,
}

/// The replication progress of one follower.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Progress {
    match_index: Option<LogIndex>,
    next_index: LogIndex,
    state: State,
    /// `None` while the follower lacks few entries.
    catch_up: Option<CatchUpRound>,
    /// How long the leader has waited for a request or a snapshot to make progress.
    waiting_ticks: u32,
    /// Ticks since the follower's last message, or since its first reply could have arrived.
    silent_ticks: u32,
    /// Ticks until the follower's first reply can arrive. This time does not count as silence.
    answer_ticks: u32,
    /// The ticks to allow for a round trip to the follower.
    pub(crate) round_trip: u32,
    /// Whether this leader has ever heard from the follower.
    heard: bool,
    /// Whether the connection was reset and nothing has arrived from the follower since.
    connection_lost: bool,
    /// The index of the membership entry that removed the follower. The leader keeps replicating to
    /// it until it learns that this entry is committed.
    pub(crate) departs_at: Option<LogIndex>,
    /// The highest commit index sent to the follower.
    pub(crate) commit_sent: LogIndex,
    /// Whether the follower's last heartbeat reply reported a full disk; `None` before the first
    /// reply.
    pub(crate) disk_full: Option<bool>,
    /// Whether the follower declined leadership in its last heartbeat reply.
    pub(crate) abstains: bool,
    /// Kept here, because a departing witness is not in the membership.
    pub(crate) is_witness: bool,
}

impl Progress {
    pub(crate) fn new(next_index: LogIndex) -> Progress {
        Progress::awaited(next_index, 0)
    }

    /// Progress for a member whose first reply takes `answer_ticks`.
    pub(crate) fn awaited(next_index: LogIndex, answer_ticks: u32) -> Progress {
        Progress {
            answer_ticks,
            round_trip: 0,
            match_index: None,
            next_index,
            state: State::Probe { outstanding: false },
            catch_up: None,
            waiting_ticks: 0,
            silent_ticks: 0,
            heard: false,
            connection_lost: false,
            departs_at: None,
            commit_sent: LogIndex(0),
            disk_full: None,
            abstains: false,
            is_witness: false,
        }
    }

    /// This progress, as that of `member`.
    pub(crate) fn of(self, member: &Member) -> Progress {
        Progress {
            is_witness: member.witness,
            ..self
        }
    }

    pub(crate) fn match_index(&self) -> Option<LogIndex> {
        self.match_index
    }

    pub(crate) fn next_index(&self) -> LogIndex {
        self.next_index
    }

    pub(crate) fn is_probing(&self) -> bool {
        matches!(self.state, State::Probe { .. })
    }

    /// Whether the follower lacks only few or recent entries of a log that ends at `last`.
    pub(crate) fn is_caught_up(&self, last: LogIndex) -> bool {
        self.is_near(last) || self.catch_up.is_some_and(|round| round.keeps_pace)
    }

    fn is_near(&self, last: LogIndex) -> bool {
        self.match_index
            .is_some_and(|index| index.0 + CAUGHT_UP_LAG_ENTRIES >= last.0)
    }

    /// Advances the current catch-up round by one tick, or begins the next.
    pub(crate) fn tick_catch_up(&mut self, last: LogIndex, config: &Config) {
        let ticks_max = config.election_ticks_min.saturating_add(self.round_trip);
        self.catch_up = match self.catch_up {
            _ if self.match_index.is_none() || self.is_near(last) => None,
            Some(round) if self.match_index < Some(round.end) => Some(CatchUpRound {
                end: round.end,
                ticks: round.ticks.saturating_add(1),
                keeps_pace: round.keeps_pace && round.ticks < ticks_max,
            }),
            ended => Some(CatchUpRound {
                end: last,
                ticks: 0,
                keeps_pace: ended.is_some_and(|round| round.ticks < ticks_max),
            }),
        };
    }

    /// Records a message from the follower.
    pub(crate) fn heard(&mut self) {
        self.heard = true;
        self.connection_lost = false;
        self.silent_ticks = 0;
        self.answer_ticks = 0;
    }

    /// Whether the follower has been silent for less than the maximum election timeout, counted
    /// from its last message or from when its first reply was due. Used by check-quorum.
    pub(crate) fn is_in_touch(&self, config: &Config) -> bool {
        let extra = config.extra_silence_ticks(self.round_trip);
        self.silent_ticks < config.election_ticks_max.saturating_add(extra)
    }

    /// Ticks since the follower's last message, or since its first reply could have arrived.
    pub(crate) fn silent_ticks(&self) -> u32 {
        self.silent_ticks
    }

    /// Whether the follower was heard from within the maximum election timeout.
    pub(crate) fn is_recently_active(&self, config: &Config) -> bool {
        self.heard && self.is_in_touch(config)
    }

    /// Whether the follower is recently active and not known to be disconnected.
    pub(crate) fn is_reachable(&self, config: &Config) -> bool {
        self.is_recently_active(config) && !self.connection_lost
    }

    /// Ticks since the follower's last message; `None` if this leader has never heard from it.
    pub(crate) fn heard_ticks_ago(&self) -> Option<u32> {
        self.heard.then_some(self.silent_ticks)
    }

    /// Whether the leader can stop tracking a removed member: the removal is committed, and the
    /// member either was sent that commit index or is inactive.
    pub(crate) fn is_gone(&self, commit: LogIndex, config: &Config) -> bool {
        self.departs_at.is_some_and(|index| {
            commit >= index && (self.commit_sent >= index || !self.is_recently_active(config))
        })
    }

    /// The commit index to send to the follower: `commit`, capped at its match index.
    pub(crate) fn known_commit(&self, commit: LogIndex) -> LogIndex {
        self.match_index.unwrap_or_default().min(commit)
    }

    /// Decides the leader's next replication step for this follower.
    pub(crate) fn next(&self, log: &Log, config: &Config) -> Next {
        let wait = match &self.state {
            State::Probe { outstanding } => {
                let nothing_to_learn = self.match_index == Some(log.last_index());
                *outstanding || nothing_to_learn
            }
            State::Replicate(window) => {
                self.next_index > log.last_index() || window.is_full(config, self.is_witness)
            }
            State::Fetching { .. } | State::Snapshot { .. } => true,
        };
        if wait {
            Next::Wait
        } else if self.next_index < log.first_index() {
            // Snapshots are costly, so inactive and departing members get none.
            if self.is_recently_active(config) && self.departs_at.is_none() {
                Next::Snapshot
            } else {
                Next::Wait
            }
        } else if self.next_index < log.cache_first() {
            Next::Fetch
        } else {
            Next::Append
        }
    }

    /// Records a sent append request that ends at `last`.
    pub(crate) fn sent(&mut self, last: LogIndex, bytes: usize) {
        match &mut self.state {
            State::Probe { outstanding } => {
                *outstanding = true;
                self.waiting_ticks = 0;
            }
            State::Replicate(window) => {
                if window.requests.is_empty() {
                    self.waiting_ticks = 0;
                }
                window.sent(last, bytes);
                // `next_index` may already be past `last`, if acknowledgements arrived while these
                // entries were being fetched from disk.
                self.next_index = self.next_index.max(last.next());
            }
            State::Fetching { .. } | State::Snapshot { .. } => {
                panic!("nothing may be sent to a follower that waits for a fetch or a snapshot")
            }
        }
    }

    pub(crate) fn fetching(&mut self) {
        let window = match &mut self.state {
            State::Replicate(window) => Some(std::mem::take(window)),
            _ => None,
        };
        self.state = State::Fetching {
            from: self.next_index,
            window,
        };
    }

    /// Completes a fetch whose first entry is `from`. Returns `false` if no such fetch was in
    /// progress.
    pub(crate) fn fetched(&mut self, from: Option<LogIndex>) -> bool {
        let State::Fetching {
            from: asked,
            window,
        } = &mut self.state
        else {
            return false;
        };
        if from.is_some_and(|from| from != *asked) {
            return false;
        }
        self.state = match window.take() {
            Some(window) => State::Replicate(window),
            None => State::Probe { outstanding: false },
        };
        true
    }

    pub(crate) fn snapshot_requested(&mut self) {
        self.state = State::Snapshot { delivered: None };
        self.waiting_ticks = 0;
    }

    /// Records a reset that was sent to a witness. Like a probe, it is repeated if it is lost.
    pub(crate) fn reset_sent(&mut self) {
        self.state = State::Probe { outstanding: true };
        self.waiting_ticks = 0;
    }

    /// Records that the host has finished sending a snapshot, successfully or not.
    pub(crate) fn snapshot_sent(&mut self, position: LogPosition, delivered: bool) {
        if !matches!(self.state, State::Snapshot { delivered: None }) {
            return;
        }
        self.waiting_ticks = 0;
        self.state = if delivered {
            State::Snapshot {
                delivered: Some(position.index),
            }
        } else {
            // Mark a probe as outstanding, so that the snapshot is retried only after the follower
            // has replied again.
            State::Probe { outstanding: true }
        };
    }

    /// Records that the follower's log equals the leader's up to `match_index`.
    pub(crate) fn accepted(&mut self, match_index: LogIndex, log: &Log) {
        let known = self
            .match_index
            .map_or(match_index, |known| known.max(match_index));
        if self.match_index != Some(known) {
            self.waiting_ticks = 0;
        }
        self.match_index = Some(known);
        self.next_index = self.next_index.max(known.next());
        match &mut self.state {
            State::Probe { .. } => {
                self.next_index = known.next();
                self.state = State::Replicate(Window::default());
            }
            State::Replicate(window) => window.acknowledged(known),
            State::Fetching { window, .. } => {
                if let Some(window) = window {
                    window.acknowledged(known);
                }
            }
            State::Snapshot { .. } => {
                if known.next() >= log.first_index() {
                    self.next_index = known.next();
                    self.state = State::Replicate(Window::default());
                }
            }
        }
    }

    /// Handles a log mismatch at `previous`; `conflict` is the last position that may match.
    pub(crate) fn rejected(&mut self, previous: LogIndex, conflict: LogPosition, log: &Log) {
        let stale = match &self.state {
            State::Probe { .. } => previous.next() != self.next_index,
            State::Replicate(_)
            | State::Fetching {
                window: Some(_), ..
            } => {
                self.match_index.is_some_and(|known| previous <= known)
                    || previous >= self.next_index
            }
            State::Fetching { window: None, .. } | State::Snapshot { .. } => true,
        };
        if stale || previous == LogIndex(0) {
            return;
        }
        let guess = match log.last_index_with_term_at_most(conflict.index, conflict.term) {
            Some(index) => index.next(),
            None => log.start().index,
        };
        let lowest = self.match_index.map_or(LogIndex(1), LogIndex::next);
        let next_index = guess.min(previous).max(lowest);
        // A follower that lacks entries it has acknowledged has lost its disk, and will reject
        // every probe. Throttle the probes by marking one as outstanding.
        let outstanding = next_index > previous;
        self.next_index = next_index;
        self.state = State::Probe { outstanding };
        self.waiting_ticks = 0;
    }

    /// Handles a reset connection, which has probably lost the requests in flight.
    pub(crate) fn disconnected(&mut self) {
        self.connection_lost = true;
        if matches!(self.state, State::Snapshot { delivered: None }) {
            return;
        }
        if let Some(known) = self.match_index {
            self.next_index = known.next();
        }
        self.state = State::Probe { outstanding: true };
        self.waiting_ticks = 0;
    }

    pub(crate) fn tick(&mut self) {
        self.waiting_ticks = self.waiting_ticks.saturating_add(1);
        match self.answer_ticks.checked_sub(1) {
            Some(left) => self.answer_ticks = left,
            None => self.silent_ticks = self.silent_ticks.saturating_add(1),
        }
    }

    /// Handles a heartbeat reply, and unblocks replication if a request was probably lost. Returns
    /// `true` if the caller should send an empty append after the last entry in flight, to learn
    /// whether the entries arrived.
    pub(crate) fn alive(&mut self, config: &Config) -> bool {
        self.heard();
        if self.waiting_ticks < config.heartbeat_ticks.saturating_add(self.round_trip) {
            return false;
        }
        match &mut self.state {
            State::Probe { outstanding } => *outstanding = false,
            State::Replicate(window) if !window.requests.is_empty() => {
                self.waiting_ticks = 0;
                return true;
            }
            State::Snapshot {
                delivered: Some(index),
            } => {
                let wait_ticks = config
                    .election_ticks_max
                    .saturating_mul(INSTALL_ELECTION_TIMEOUTS);
                if self.waiting_ticks >= wait_ticks {
                    self.next_index = index.next().max(self.next_index);
                    self.state = State::Probe { outstanding: false };
                }
            }
            State::Replicate(_) | State::Fetching { .. } | State::Snapshot { delivered: None } => {}
        }
        false
    }

    pub(crate) fn check_invariants(&self, log: &Log) {
        assert!(
            self.match_index <= Some(log.last_index()),
            "a follower matches past the log's end"
        );
        assert!(
            self.match_index.is_none_or(|known| known < self.next_index),
            "a follower's next index is not past its match"
        );
        assert!(
            self.next_index <= log.last_index().next(),
            "a follower's next index leaves a gap"
        );
        if let State::Replicate(window)
        | State::Fetching {
            window: Some(window),
            ..
        } = &self.state
        {
            let bytes: usize = window.requests.iter().map(|(_, bytes)| bytes).sum();
            assert_eq!(bytes, window.bytes, "the weight of a window is wrong");
        }
    }
}

#[cfg(test)]
mod tests;
