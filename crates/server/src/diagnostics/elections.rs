//! Election counters, and the duration of the last election that this member won: from the first
//! pre-vote (Raft thesis §9.6) to the first commit of the new term, after which it accepts writes.
//!
//! Durations are measured on the monotonic clock, from the node's status changes. An election that
//! another member wins is not timed. If this member needs several attempts, the time counts from
//! the first attempt's vote request.

use std::time::{Duration, Instant};

use database::wall_ms;
use node::{NodeStatus, RoleName};
use parking_lot::Mutex;

/// An election that this member won.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ElectionTimes {
    pub term: u64,
    /// When this member first requested votes, in milliseconds since the Unix epoch.
    pub began_ms: i64,
    /// The time from the first vote request until a majority had voted for this member.
    pub elected: Duration,
    /// The time from the first vote request until an entry of the new term was committed.
    pub writable: Duration,
    /// The previous leader transferred leadership to this member.
    pub by_hand_over: bool,
    pub votes_needed: usize,
}

impl ElectionTimes {
    /// The time `elapsed` after the first vote request, in milliseconds since the Unix epoch.
    pub(crate) fn after(&self, elapsed: Duration) -> i64 {
        let ms = i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX);
        self.began_ms.saturating_add(ms)
    }
}

/// The number of elections that this member has started and won for one cause, since process start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Attempts {
    pub called: u64,
    pub won: u64,
}

/// Election counters since process start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ElectionCounts {
    /// Elections started because the election timeout expired.
    pub after_timeout: Attempts,
    /// Elections started by a leadership transfer to this member, which skip the pre-vote.
    pub after_hand_over: Attempts,
    /// How often this member lost the leadership.
    pub deposed: u64,
}

/// Tracks this member's elections.
#[derive(Default)]
pub(crate) struct Elections {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    began: Option<(Instant, i64)>,
    by_hand_over: bool,
    leads: bool,
    counts: ElectionCounts,
    elected: Option<Duration>,
    last: Option<ElectionTimes>,
    won: u64,
}

impl State {
    /// The counters for the cause of the latest election: a timeout or a leadership transfer.
    fn attempts(&mut self) -> &mut Attempts {
        match self.by_hand_over {
            true => &mut self.counts.after_hand_over,
            false => &mut self.counts.after_timeout,
        }
    }
}

impl Elections {
    /// Handles a change of the node's status.
    pub(crate) fn update(&self, status: &NodeStatus) {
        self.update_at(status, Instant::now());
    }

    fn update_at(&self, status: &NodeStatus, now: Instant) {
        let mut state = self.state.lock();
        let leads = status.role == RoleName::Leader;
        state.counts.deposed += u64::from(state.leads && !leads);
        state.leads = leads;
        if state.began.is_none() && !matches!(status.role, RoleName::Follower | RoleName::Learner) {
            // Skipping the pre-vote indicates a leadership transfer, except on a sole voter, which
            // always skips it.
            let others = status.membership.voters.len() > 1;
            state.by_hand_over = others && status.role == RoleName::Candidate;
            state.attempts().called += 1;
        }
        match status.role {
            RoleName::PreCandidate | RoleName::Candidate => {
                state.began.get_or_insert_with(|| (now, wall_ms()));
                state.elected = None;
            }
            RoleName::Leader => {
                // A sole voter requests no votes, so its first status may already be leader.
                let (began, began_ms) = *state.began.get_or_insert_with(|| (now, wall_ms()));
                let elapsed = now.saturating_duration_since(began);
                let elected = *state.elected.get_or_insert(elapsed);
                let counted = state.last.is_some_and(|won| won.term == status.term.0);
                if status.writable && !counted {
                    state.won += 1;
                    state.attempts().won += 1;
                    state.last = Some(ElectionTimes {
                        term: status.term.0,
                        began_ms,
                        elected,
                        writable: elapsed,
                        by_hand_over: state.by_hand_over,
                        votes_needed: status.membership.voters.len() / 2 + 1,
                    });
                }
            }
            RoleName::Follower | RoleName::Learner => {
                state.began = None;
                state.elected = None;
            }
        }
    }

    /// The last election that this member won.
    pub(crate) fn last(&self) -> Option<ElectionTimes> {
        self.state.lock().last
    }

    pub(crate) fn counts(&self) -> ElectionCounts {
        self.state.lock().counts
    }

    /// Elections won since the start of the process.
    pub(crate) fn won(&self) -> u64 {
        self.state.lock().won
    }
}

#[cfg(test)]
mod tests {
    use node::NodeId;

    use super::*;
    use crate::mongo_wire::tests::status;

    #[test]
    fn an_election_is_timed_from_the_first_pre_vote_to_the_first_commit() {
        let elections = Elections::default();
        let start = Instant::now();
        let after = |ms| start + Duration::from_millis(ms);
        elections.update_at(&status(RoleName::PreCandidate, 4, false), after(0));
        elections.update_at(&status(RoleName::Candidate, 5, false), after(3));
        elections.update_at(&status(RoleName::Leader, 5, false), after(8));
        assert_eq!(elections.last(), None);
        elections.update_at(&status(RoleName::Leader, 5, true), after(13));
        // A leader that resumes after a failed leadership transfer has not won another election.
        elections.update_at(&status(RoleName::Leader, 5, false), after(500));
        elections.update_at(&status(RoleName::Leader, 5, true), after(900));
        let won = elections.last().expect("it was won");
        assert_eq!(won.term, 5);
        assert_eq!(won.elected, Duration::from_millis(8));
        assert_eq!(won.writable, Duration::from_millis(13));
        assert_eq!(elections.won(), 1);
    }

    #[test]
    fn an_attempt_that_another_member_won_is_forgotten() {
        let elections = Elections::default();
        let start = Instant::now();
        let after = |ms| start + Duration::from_millis(ms);
        elections.update_at(&status(RoleName::PreCandidate, 4, false), after(0));
        elections.update_at(&status(RoleName::Follower, 5, false), after(9));
        elections.update_at(&status(RoleName::PreCandidate, 5, false), after(1_000));
        elections.update_at(&status(RoleName::Leader, 6, true), after(1_007));
        let won = elections.last().expect("it was won");
        assert_eq!((won.term, won.writable), (6, Duration::from_millis(7)));
        let timeouts = Attempts { called: 2, won: 1 };
        assert_eq!(elections.counts().after_timeout, timeouts);
    }

    #[test]
    fn a_leadership_transfer_is_not_counted_as_an_election_timeout() {
        let elections = Elections::default();
        let now = Instant::now();
        for (role, term, writable) in [
            (RoleName::Candidate, 5, false),
            (RoleName::Leader, 5, true),
            (RoleName::Follower, 6, false),
        ] {
            let mut status = status(role, term, writable);
            status.membership.voters.insert(NodeId(2));
            elections.update_at(&status, now);
        }
        let expected = ElectionCounts {
            after_hand_over: Attempts { called: 1, won: 1 },
            deposed: 1,
            ..ElectionCounts::default()
        };
        assert_eq!(elections.counts(), expected);
    }
}
