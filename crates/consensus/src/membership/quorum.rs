//! Quorum calculations. A joint membership has two *halves*, the old and the new voters, and a
//! quorum needs a majority of each.

use std::collections::BTreeSet;

use crate::membership::Membership;
use crate::position::{LogIndex, NodeId};

/// The tally of an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VoteOutcome {
    /// A quorum is in favour.
    Won,
    /// A quorum in favour is no longer possible.
    Lost,
    /// The election can still be won or lost.
    Pending,
}

fn majority(voters: &BTreeSet<NodeId>) -> usize {
    voters.len() / 2 + 1
}

impl Membership {
    fn halves(&self) -> impl Iterator<Item = &BTreeSet<NodeId>> {
        std::iter::once(&self.voters).chain(self.outgoing.as_ref())
    }

    /// Whether joint consensus is in effect.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        self.outgoing.is_some()
    }

    /// The election priority of a member; 0 for a witness or a non-member.
    #[must_use]
    pub fn priority(&self, id: NodeId) -> u32 {
        let data_member = self.members.get(&id).filter(|member| !member.witness);
        data_member.map_or(0, |member| member.priority)
    }

    /// Whether `id` is a witness, voting or not.
    #[must_use]
    pub fn is_witness(&self, id: NodeId) -> bool {
        self.members.get(&id).is_some_and(|member| member.witness)
    }

    /// Whether any member is a witness.
    #[must_use]
    pub fn has_witness(&self) -> bool {
        self.members.values().any(|member| member.witness)
    }

    /// The voters of both halves that are not witnesses.
    #[must_use]
    pub fn data_voters(&self) -> BTreeSet<NodeId> {
        let voters = self.halves().flatten().copied();
        voters.filter(|id| !self.is_witness(*id)).collect()
    }

    /// Whether witnesses alone form a majority of either half.
    #[must_use]
    pub fn witnesses_form_majority(&self) -> bool {
        self.halves()
            .any(|half| half.iter().filter(|id| self.is_witness(**id)).count() >= majority(half))
    }

    /// Whether `id` is a voter in either half.
    #[must_use]
    pub fn is_voter(&self, id: NodeId) -> bool {
        self.halves().any(|half| half.contains(&id))
    }

    /// Whether `id` is a non-voting member.
    #[must_use]
    pub fn is_learner(&self, id: NodeId) -> bool {
        self.members.contains_key(&id) && !self.is_voter(id)
    }

    /// The voters of both halves.
    #[must_use]
    pub fn all_voters(&self) -> BTreeSet<NodeId> {
        self.halves().flatten().copied().collect()
    }

    /// Whether the voters that satisfy `agrees` form a quorum; never if there are no voters.
    pub fn has_quorum(&self, agrees: impl Fn(NodeId) -> bool) -> bool {
        self.halves()
            .all(|half| half.iter().filter(|id| agrees(**id)).count() >= majority(half))
    }

    /// Whether most data voters of each half agree, for questions that a witness cannot answer.
    #[must_use]
    pub fn has_data_quorum(&self, agrees: impl Fn(NodeId) -> bool) -> bool {
        self.halves().all(|half| {
            let data_voters = half.iter().filter(|id| !self.is_witness(**id));
            data_voters.clone().filter(|id| agrees(**id)).count() > data_voters.count() / 2
        })
    }

    /// The highest index that a quorum has reached.
    pub(crate) fn quorum_index(&self, reached: impl Fn(NodeId) -> LogIndex) -> LogIndex {
        self.halves()
            .map(|half| {
                let mut indexes: Vec<LogIndex> = half.iter().map(|id| reached(*id)).collect();
                indexes.sort_unstable();
                indexes
                    .len()
                    .checked_sub(majority(half))
                    .map_or(LogIndex(0), |nth| indexes[nth])
            })
            .min()
            .unwrap_or_default()
    }

    /// Tallies an election; `vote` returns each voter's reply, if any.
    pub(crate) fn vote_outcome(&self, vote: impl Fn(NodeId) -> Option<bool>) -> VoteOutcome {
        if self.has_quorum(|id| vote(id) == Some(true)) {
            VoteOutcome::Won
        } else if self.has_quorum(|id| vote(id) != Some(false)) {
            VoteOutcome::Pending
        } else {
            VoteOutcome::Lost
        }
    }
}
