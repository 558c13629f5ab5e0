//! Shortcuts that keep a failover between distant voters to four round trips: pre-vote, vote, the
//! new leader's first entry, and the first write.
//!
//! Each shortcut sends a few extra messages to save a wait, and is taken only where a round trip
//! lasts a tick or more. The shortcuts use only messages that older releases understand, and none
//! affects safety: pre-votes are not binding, and a rejected append only shows the leader where to
//! probe next.

use crate::messages::{AppendOutcome, Message};
use crate::position::{LogPosition, NodeId};
use crate::replica::Replica;
use crate::roles::Role;

impl Replica {
    /// Repeats the pre-vote request without waiting for replies. A voter whose election timer lags
    /// slightly behind this replica's refuses the first request, and waiting for that refusal
    /// before retrying would cost a round trip.
    pub(super) fn repeat_pre_vote(&mut self) {
        let Role::PreCandidate(candidate) = &self.role else {
            return;
        };
        if candidate.stands_back || !candidate.timer.repeats(self.voter_round_trip_ticks()) {
            return;
        }
        let mut voters = self.other_voters();
        voters.retain(|id| candidate.votes.get(id) != Some(&true));
        self.request_pre_votes(voters);
        if let Role::PreCandidate(candidate) = &mut self.role {
            candidate.repeated = true;
        }
    }

    /// Called after refusing a pre-vote to `refused`, whose log is shorter than this replica's.
    /// This follower has also lost contact with the leader, so it campaigns without waiting for its
    /// own timeout.
    pub(super) fn campaign_in_place_of(&mut self, refused: NodeId) {
        let Role::Follower(follower) = &self.role else {
            return;
        };
        let is_waiting = follower.leader.is_some() && !follower.timer.has_yielded();
        let is_preferred = self.is_preferred();
        if is_waiting && is_preferred && self.round_trips.to(refused) > 0 && self.may_campaign() {
            self.pre_campaign();
        }
    }

    /// Sends the rejection of the candidate's first append in advance, together with the vote. That
    /// append will follow `last`, so a voter that lacks this entry is certain to reject it.
    pub(super) fn reject_first_append_early(&mut self, candidate: NodeId, last: LogPosition) {
        if self.round_trips.to(candidate) > 0 && self.log.last() != last {
            let outcome = AppendOutcome::Rejected {
                previous: last.index,
                conflict: self.conflict_hint(last),
            };
            self.send_after_sync(candidate, Message::AppendReply { outcome });
        }
    }

    /// Stores a rejection that arrived with a vote, so that the candidate can process it once it
    /// has won.
    pub(crate) fn keep_early_rejection(&mut self, from: NodeId, outcome: AppendOutcome) {
        if let Role::Candidate(candidate) = &mut self.role
            && matches!(outcome, AppendOutcome::Rejected { .. })
            && candidate.votes.contains_key(&from)
        {
            candidate.early_rejections.insert(from, outcome);
        }
    }
}
