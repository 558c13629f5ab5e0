//! Membership changes on the leader: their preconditions, and the actions on append and on commit.

use std::collections::BTreeSet;

use crate::effects::ProposalResult;
use crate::log_replication::progress::Progress;
use crate::membership::{Membership, MembershipChange, MembershipRefusal};
use crate::position::{EntryKind, LogIndex, LogPosition, NodeId, ProposalId};
use crate::replica::Replica;
use crate::roles::Role;

/// A learner that lacks more entries than this is promoted only if it keeps pace with the leader.
const PROMOTION_LAG_ENTRIES_MAX: u64 = 1_000;

impl Replica {
    pub(crate) fn propose_membership(&mut self, id: ProposalId, change: &MembershipChange) {
        let result = if !matches!(self.role, Role::Leader(_)) {
            ProposalResult::NotLeader {
                leader: self.leader(),
            }
        } else if self.transferring() {
            ProposalResult::NotLeader { leader: None }
        } else {
            match self.change_membership(change) {
                Ok(position) => ProposalResult::Accepted(position),
                Err(refusal) => ProposalResult::Refused(refusal),
            }
        };
        self.out.proposals.push((id, result));
    }

    /// Validates and appends a change. Only one change may be in progress, and none may start
    /// before the leader has committed an entry of its term. Otherwise two leaders could commit
    /// with disjoint majorities (the correction to Raft thesis §4.1).
    fn change_membership(
        &mut self,
        change: &MembershipChange,
    ) -> Result<LogPosition, MembershipRefusal> {
        if self.term_start().is_none_or(|start| self.commit < start) {
            return Err(MembershipRefusal::LeaderNotReady);
        }
        if self.memberships.latest_index() > self.commit {
            return Err(MembershipRefusal::ChangeInProgress);
        }
        let latest = self.memberships.latest();
        let next = latest.changed(change)?;
        if next.voters != latest.voters {
            self.require_caught_up(next.voters.difference(&latest.voters))?;
            self.require_quorum(&next.voters)?;
            let mut promoted = next.voters.difference(&latest.voters);
            if let Some(id) = promoted.find(|id| !self.reaches(**id)) {
                return Err(MembershipRefusal::Unreachable(*id));
            }
        }
        Ok(self.append_membership(next))
    }

    /// Refuses to promote a lagging learner, which would delay every commit that needs its
    /// acknowledgement. A data learner must also have all entries that a witness may have dropped,
    /// and a witness must not be waiting for a reset.
    fn require_caught_up<'a>(
        &self,
        promoted: impl Iterator<Item = &'a NodeId>,
    ) -> Result<(), MembershipRefusal> {
        let Role::Leader(leader) = &self.role else {
            return Ok(());
        };
        let needed = LogIndex(self.commit.0.saturating_sub(PROMOTION_LAG_ENTRIES_MAX));
        for id in promoted {
            let is_ready = |progress: &Progress| {
                let is_near = progress.match_index() >= Some(needed)
                    || progress.is_caught_up(self.log.last_index());
                let required = if progress.is_witness {
                    self.log.start().index
                } else {
                    leader.floor.promotion_index
                };
                is_near && progress.match_index() >= Some(required)
            };
            if !leader.progress.get(id).is_some_and(is_ready) {
                return Err(MembershipRefusal::NotCaughtUp(*id));
            }
        }
        Ok(())
    }

    /// Requires a majority of the new voters to be reachable. Otherwise nothing could commit after
    /// the change, not even a change that reverts it.
    fn require_quorum(&self, voters: &BTreeSet<NodeId>) -> Result<(), MembershipRefusal> {
        let reachable = voters.iter().filter(|id| self.reaches(**id)).count();
        let needed = voters.len() / 2 + 1;
        if reachable < needed {
            return Err(MembershipRefusal::WouldLoseQuorum { reachable, needed });
        }
        Ok(())
    }

    /// Whether `id` is this leader, or a recently active member that is not known to be
    /// disconnected.
    fn reaches(&self, id: NodeId) -> bool {
        let Role::Leader(leader) = &self.role else {
            return false;
        };
        let progress = leader.progress.get(&id);
        id == self.config.id || progress.is_some_and(|it| it.is_reachable(&self.config))
    }

    fn append_membership(&mut self, next: Membership) -> LogPosition {
        let position = self.append_own(EntryKind::Membership(next));
        self.follow_members();
        position
    }

    /// Starts tracking the progress of new members, and marks removed ones as departing.
    fn follow_members(&mut self) {
        let own = self.config.id;
        let next = self.log.last_index().next();
        let in_force_at = self.memberships.latest_index();
        let members = &self.memberships.latest().members;
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        for (id, progress) in &mut leader.progress {
            if !members.contains_key(id) && progress.departs_at.is_none() {
                progress.departs_at = Some(in_force_at);
            }
        }
        for (id, member) in members.iter().filter(|(id, _)| **id != own) {
            let new = || Progress::new(next).of(member);
            leader.progress.entry(*id).or_insert_with(new);
        }
    }

    /// Once the latest membership is committed, leaves joint consensus (Raft §6), or transfers
    /// leadership if this leader is no longer a voter. A new leader completes its predecessor's
    /// change after committing an entry of its own term.
    pub(crate) fn follow_committed_membership(&mut self) {
        let Role::Leader(leader) = &self.role else {
            return;
        };
        if self.memberships.latest_index() > self.commit || leader.term_start > self.commit {
            return;
        }
        let transferring = leader.transfer.is_some();
        let latest = self.memberships.latest();
        if let Some(next) = latest.left_joint() {
            // During a transfer, the successor leaves the joint membership instead.
            if !transferring {
                self.append_membership(next);
            }
        } else if !latest.is_voter(self.config.id) {
            self.step_down_after_removal();
        }
    }
}
