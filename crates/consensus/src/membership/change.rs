//! Validates membership changes and computes their results, without side effects.

use std::collections::BTreeSet;

use crate::membership::{
    MEMBERS_MAX, Member, Membership, MembershipChange, MembershipRefusal, VOTERS_MAX,
};
use crate::position::{NodeId, Payload};

impl Membership {
    /// The membership after `change`. It is a joint membership if more than one voter changes.
    ///
    /// # Errors
    /// If the change is invalid for this membership.
    pub fn changed(&self, change: &MembershipChange) -> Result<Membership, MembershipRefusal> {
        if self.is_joint() {
            return Err(MembershipRefusal::ChangeInProgress);
        }
        let mut next = self.clone();
        match change {
            MembershipChange::AddLearner {
                id,
                context,
                priority,
                witness,
            } => next.add_learner(*id, context, *priority, *witness)?,
            MembershipChange::Promote(id) => next.promote(*id)?,
            MembershipChange::Demote { id, context } => {
                next.demote(*id)?;
                next.set_member(*id, context, self.priority(*id));
            }
            MembershipChange::Remove(id) => next.remove(*id)?,
            MembershipChange::UpdateContext {
                id,
                context,
                priority,
            } => {
                self.require_member(*id)?;
                next.set_member(*id, context, *priority);
            }
            MembershipChange::Update { members, learners } => {
                for (id, member) in members {
                    self.require_member(*id)?;
                    if member.witness != self.is_witness(*id) {
                        return Err(MembershipRefusal::WitnessChanged(*id));
                    }
                    next.set_member(*id, &member.context, member.priority);
                }
                for (id, learner) in learners {
                    next.add_learner(*id, &learner.context, learner.priority, learner.witness)?;
                }
            }
            MembershipChange::Replace {
                id,
                context,
                priority,
                witness,
                removes,
            } => {
                next.add_learner(*id, context, *priority, *witness)?;
                next.remove(*removes)?;
            }
            MembershipChange::Reconfigure { promote, remove } => {
                next.reconfigure(promote, remove)?;
            }
        }
        if next.voters.len() > VOTERS_MAX {
            return Err(MembershipRefusal::TooManyVoters);
        }
        if next.members.len() > self.members.len().max(MEMBERS_MAX) {
            return Err(MembershipRefusal::TooManyMembers);
        }
        if next.witnesses_form_majority() {
            return Err(MembershipRefusal::WitnessMajority);
        }
        if !next.voters.iter().any(|id| next.priority(*id) > 0) {
            return Err(MembershipRefusal::NobodyCampaigns);
        }
        Ok(next)
    }

    /// The membership that follows this joint membership; `None` if it is not joint. Members that
    /// are only among the outgoing voters are removed.
    #[must_use]
    pub fn left_joint(&self) -> Option<Membership> {
        let outgoing = self.outgoing.as_ref()?;
        let mut next = self.clone();
        next.members
            .retain(|id, _| self.voters.contains(id) || !outgoing.contains(id));
        next.outgoing = None;
        Some(next)
    }

    fn add_learner(
        &mut self,
        id: NodeId,
        context: &Payload,
        priority: u32,
        witness: bool,
    ) -> Result<(), MembershipRefusal> {
        if self.members.contains_key(&id) {
            return Err(MembershipRefusal::AlreadyMember(id));
        }
        let lowest_free = NodeId(self.next_node_id);
        if id < lowest_free || id.0 == u64::MAX {
            return Err(MembershipRefusal::IdAlreadyUsed { id, lowest_free });
        }
        let context = Payload::clone(context);
        let learner = Member {
            context,
            priority,
            witness,
        };
        self.members.insert(id, learner);
        self.next_node_id = id.0 + 1;
        Ok(())
    }

    fn set_member(&mut self, id: NodeId, context: &Payload, priority: u32) {
        let member = self
            .members
            .get_mut(&id)
            .expect("the caller checked the id");
        member.context = Payload::clone(context);
        member.priority = priority;
    }

    fn promote(&mut self, id: NodeId) -> Result<(), MembershipRefusal> {
        self.require_member(id)?;
        if !self.voters.insert(id) {
            return Err(MembershipRefusal::AlreadyVoter(id));
        }
        Ok(())
    }

    fn demote(&mut self, id: NodeId) -> Result<(), MembershipRefusal> {
        self.require_member(id)?;
        self.voters.remove(&id);
        if self.voters.is_empty() {
            return Err(MembershipRefusal::LastVoter(id));
        }
        Ok(())
    }

    fn remove(&mut self, id: NodeId) -> Result<(), MembershipRefusal> {
        self.demote(id)?;
        self.members.remove(&id);
        Ok(())
    }

    fn reconfigure(
        &mut self,
        promote: &BTreeSet<NodeId>,
        remove: &BTreeSet<NodeId>,
    ) -> Result<(), MembershipRefusal> {
        if promote.is_empty() && remove.is_empty() {
            return Err(MembershipRefusal::NothingToChange);
        }
        if let Some(both) = promote.intersection(remove).next() {
            return Err(MembershipRefusal::PromotedAndRemoved(*both));
        }
        let before = self.clone();
        for id in promote {
            self.promote(*id)?;
        }
        for id in remove {
            self.remove(*id)?;
        }
        if before.voters.symmetric_difference(&self.voters).count() > 1 {
            // Outgoing voters remain members until the joint membership ends.
            for id in &before.voters {
                self.members.insert(*id, before.members[id].clone());
            }
            self.outgoing = Some(before.voters);
        }
        Ok(())
    }

    fn require_member(&self, id: NodeId) -> Result<(), MembershipRefusal> {
        if self.members.contains_key(&id) {
            Ok(())
        } else {
            Err(MembershipRefusal::UnknownMember(id))
        }
    }
}
