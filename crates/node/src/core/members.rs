//! Membership: joins, address announcements, changes that an operator requests, promotion and
//! removal.
//!
//! Joining is idempotent: the same data directory always maps to the same member. Member ids are
//! never reused, so any member that knows a later membership can tell that an id was removed.

use std::collections::BTreeMap;

use consensus::{
    DEFAULT_PRIORITY, Entry, EntryKind, Input, Member, MembershipChange, NodeId, RoleName,
    VOTERS_MAX,
};
use crossbeam_channel::Sender;
use peer_transport::{JoinReply, JoinRequest, PeerAddress};
use state_machine::{
    FEATURE_LEVEL_CONFIGURATION, FEATURE_LEVEL_FLOOR, FEATURE_LEVEL_MEMBERSHIP,
    FEATURE_LEVEL_NON_VOTING, FEATURE_LEVEL_WITNESS,
};

use super::{Core, Outputs};
use crate::events::waiter::Waiter;
use crate::events::{MembershipDone, MembershipOutcome, ProposeOutcome};
use crate::membership::member_context::{
    MemberContext, feature_level_of, is_non_voting, reannounced,
};

/// Maximum number of peers whose self-reported address is kept.
const INTRODUCED_MAX: usize = 64;
/// Ticks for which a removed member's address is kept after the last message to it was created, so
/// that the message can be delivered.
const DEPARTED_TICKS: u32 = 100;

/// A removed member that is being notified.
pub(super) struct DepartedMember {
    address: PeerAddress,
    ticks_left: u32,
}

impl Core {
    /// The addresses of the other members, including removed ones that are still being notified.
    pub fn peer_addresses(&self) -> BTreeMap<NodeId, PeerAddress> {
        let committed = self.replica.committed_membership().members.iter();
        let members = committed.chain(&self.replica.membership().members);
        let departed = self.departed.iter();
        let mut addresses: BTreeMap<NodeId, PeerAddress> = departed
            .map(|(id, departed)| (*id, departed.address.clone()))
            .collect();
        addresses.extend(members.map(|(id, member)| (*id, peer_address(member))));
        for (id, address) in &self.introduced {
            let member = self.replica.membership().members.get(id);
            let configured = member.and_then(|it| MemberContext::decode(&it.context).configured);
            let address = configured.map_or(address.0.clone(), |it| it.peer_address(&address.0));
            addresses.insert(*id, PeerAddress(address));
        }
        addresses.retain(|id, address| *id != self.replica.id() && !address.0.is_empty());
        addresses
    }

    pub(super) fn introduced(&mut self, peer: NodeId, address: PeerAddress, out: &mut Outputs) {
        let known = self.peer_addresses();
        let is_kept = self.introduced.len() < INTRODUCED_MAX || self.introduced.contains_key(&peer);
        if is_kept && !address.0.is_empty() && known.get(&peer) != Some(&address) {
            self.introduced.insert(peer, address);
            out.status_changed = true;
        }
    }

    /// Keeps the addresses of removed members only as long as the leader still sends to them.
    pub(super) fn note_departures(&mut self, ticks: u32, out: &mut Outputs) {
        let departing = self.replica.departing();
        let known = self.peer_addresses();
        let before = self.departed.len();
        self.departed.retain(|id, departed| {
            departed.ticks_left = match departing.contains(id) {
                true => DEPARTED_TICKS,
                false => departed.ticks_left.saturating_sub(ticks),
            };
            departed.ticks_left > 0
        });
        out.status_changed |= before != self.departed.len();
        for id in departing {
            if let Some(address) = known.get(&id) {
                self.departed.entry(id).or_insert_with(|| DepartedMember {
                    address: address.clone(),
                    ticks_left: DEPARTED_TICKS,
                });
            }
        }
        let members = &self.replica.membership().members;
        let next_node_id = self.replica.membership().next_node_id;
        self.introduced
            .retain(|id, _| members.contains_key(id) || id.0 >= next_node_id);
    }

    /// Whether the current membership is committed and not joint: no change is in progress.
    pub fn settled(&self) -> bool {
        let membership = self.replica.membership();
        membership.outgoing.is_none() && membership == self.replica.committed_membership()
    }

    /// Whether this replica's removal from the cluster is committed.
    pub fn removed(&self) -> bool {
        self.told_removed || self.has_left(self.replica.id())
    }

    /// Records another member's report that this replica was removed.
    pub(super) fn told_removed(&mut self, out: &mut Outputs) {
        out.status_changed |= !self.told_removed;
        self.told_removed = true;
    }

    /// Whether `id` belongs to a removed member. Ids are never reused, so a true result holds
    /// however stale this replica is.
    fn has_left(&self, id: NodeId) -> bool {
        let committed = self.replica.committed_membership();
        id.0 < committed.next_node_id && !committed.members.contains_key(&id)
    }

    /// The cluster's feature level, which is the lowest of its members, and a member at that level.
    pub fn feature_level(&self) -> (u32, Option<NodeId>) {
        self.feature_level_without(None)
    }

    /// Like `feature_level`, but ignores the member `gone`.
    fn feature_level_without(&self, gone: Option<NodeId>) -> (u32, Option<NodeId>) {
        let members = self.replica.membership().members.iter();
        let levels = members
            .filter(|(id, _)| Some(**id) != gone)
            .map(|(id, member)| {
                let level = MemberContext::decode(&member.context).feature_level;
                (level, Some(*id))
            });
        levels.min().unwrap_or((self.feature_level, None))
    }

    /// The feature floor: the committed feature level that this member's data directory must
    /// record, if any.
    pub fn feature_floor(&self) -> Option<u32> {
        let committed = self.replica.committed_membership();
        let level = feature_level_of(committed);
        let is_member = committed.members.contains_key(&self.replica.id());
        (is_member && level >= FEATURE_LEVEL_FLOOR).then_some(level)
    }

    /// Rejects a node below the cluster's feature level. That level must never fall, because the
    /// log and the state may already use its formats.
    fn check_feature_level(&self, context: &MemberContext) -> Result<(), JoinReply> {
        let (level, _) = self.feature_level();
        if context.feature_level >= level {
            return Ok(());
        }
        let reason = format!(
            "the cluster is at feature level {level} and this node at level {}; run a newer version, without a lower \
             --hold-feature-level",
            context.feature_level
        );
        Err(JoinReply::Refused { reason })
    }

    /// Defers the admission of a non-voting member until all members support that role. An older
    /// member could become the leader and promote it.
    fn check_non_voting(&self, non_voting: bool) -> Result<(), JoinReply> {
        let (level, oldest) = self.feature_level();
        if !non_voting || level >= FEATURE_LEVEL_NON_VOTING {
            return Ok(());
        }
        let reason = format!(
            "non-voting members require feature level {FEATURE_LEVEL_NON_VOTING}, and member {} is at \
             level {level}; upgrade it, or restart it without --hold-feature-level",
            oldest.unwrap_or(self.replica.id()).0
        );
        // Retryable: a new cluster reaches its level shortly after it starts.
        Err(JoinReply::NotNow { reason })
    }

    /// Handles a join request, or an existing member's announcement of its current addresses.
    pub(super) fn join(
        &mut self,
        request: JoinRequest,
        reply: Sender<JoinReply>,
        inputs: &mut Vec<Input>,
        out: &mut Outputs,
    ) {
        let decided = self.judge_join(&request, out);
        let change = match decided {
            Ok(change) => change,
            Err(answer) => {
                out.answer(move |answer| drop(reply.try_send(answer)), answer);
                return;
            }
        };
        let waiter = Waiter::Join {
            directory: request.directory_id,
            reply,
        };
        self.request_change(change, waiter, inputs);
    }

    /// The membership change that a join needs, or the reply if none is needed or possible.
    fn judge_join(
        &mut self,
        request: &JoinRequest,
        out: &mut Outputs,
    ) -> Result<MembershipChange, JoinReply> {
        if let Some(theirs) = request.cluster_id.filter(|id| *id != self.cluster_id) {
            let (theirs, ours) = (crate::hex::hex(&theirs), crate::hex::hex(&self.cluster_id));
            let reason =
                format!("it belongs to cluster {theirs}, this member belongs to cluster {ours}");
            return Err(JoinReply::Refused { reason });
        }
        let context = MemberContext::decode(&request.context);
        if let Some(id) = request.member {
            if self.has_left(id) {
                return Err(JoinReply::Removed {
                    reason: removed_text(id),
                });
            }
            let directory = self.replica.membership().members.get(&id).map(directory_of);
            if directory == Some(request.directory_id) {
                // Use the announced address at once, even without a leader, so that members can
                // find each other after all of their addresses have changed.
                let address = PeerAddress(context.addresses.peer.clone());
                self.introduced(id, address, out);
            }
        }
        if self.replica.role() != RoleName::Leader || self.stopping {
            return Err(self.redirect_to_leader());
        }
        let members = &self.replica.membership().members;
        let known = members
            .iter()
            .find(|(_, member)| directory_of(member) == request.directory_id);
        match (known, request.member) {
            (Some((id, member)), _) => self.update(*id, member, request, &context),
            (None, Some(id)) => Err(unknown_directory(id, members.contains_key(&id))),
            (None, None) => self.admit(request, &context),
        }
    }

    fn redirect_to_leader(&self) -> JoinReply {
        let leader = self.replica.leader();
        let known = leader.and_then(|id| self.peer_addresses().remove(&id));
        match known {
            Some(leader) if self.replica.role() != RoleName::Leader => {
                JoinReply::Redirect { leader }
            }
            _ => JoinReply::NotNow {
                reason: "the cluster has no leader at the moment".to_owned(),
            },
        }
    }

    fn update(
        &self,
        id: NodeId,
        member: &Member,
        request: &JoinRequest,
        context: &MemberContext,
    ) -> Result<MembershipChange, JoinReply> {
        self.check_feature_level(context)?;
        self.check_same_role(id, context)?;
        let membership = self.replica.membership();
        let can_lead = |other: &NodeId| *other != id && membership.priority(*other) > 0;
        let non_voting = MemberContext::decode(&member.context).non_voting;
        let record = reannounced(&request.context, &member.context, non_voting);
        let priority = match self.priority_for(&MemberContext::decode(&record)) {
            // At least one voter must be able to campaign, so keep the old priority. The member
            // will request priority 0 again, and its other changes need not wait.
            0 if !membership.voters.iter().any(can_lead) => member.priority,
            priority => priority,
        };
        if member.context == record && member.priority == priority {
            let committed = self.replica.committed_membership().members.get(&id);
            if committed == Some(member) {
                return Err(self.accepted(id));
            }
            // The admission is not committed. If its entry is lost, the id may be assigned to
            // another directory, so the node must not learn the id yet.
            return Err(JoinReply::NotNow {
                reason: "a majority has not confirmed its admission yet".to_owned(),
            });
        }
        Ok(MembershipChange::UpdateContext {
            id,
            context: record,
            priority,
        })
    }

    fn admit(
        &self,
        request: &JoinRequest,
        context: &MemberContext,
    ) -> Result<MembershipChange, JoinReply> {
        self.check_feature_level(context)?;
        let membership = self.replica.membership();
        let id = NodeId(membership.next_node_id);
        let predecessor = self.predecessor(request, context);
        self.check_role(context, predecessor)?;
        let non_voting = match predecessor {
            // The replacement of a voter is a voter, whatever flags the node is started with:
            // replacing a disk must not shrink the quorum.
            Some(old) if membership.is_voter(old) => false,
            Some(old) => context.non_voting || is_non_voting(membership, old),
            None => context.non_voting,
        };
        self.check_non_voting(non_voting)?;
        let inherited = predecessor.map_or(&[][..], |old| &membership.members[&old].context[..]);
        let payload = reannounced(&request.context, inherited, non_voting);
        let priority = self.priority_for(&MemberContext::decode(&payload));
        let Some(removes) = predecessor else {
            return Ok(MembershipChange::AddLearner {
                id,
                context: payload,
                priority,
                witness: context.witness,
            });
        };
        let connected = removes == self.replica.id()
            || self
                .replica
                .progress()
                .get(&removes)
                .is_some_and(|progress| progress.recently_active);
        if connected {
            let reason = format!(
                "member {}, which this node would replace, was recently reachable; stop it if it is still running",
                removes.0
            );
            return Err(JoinReply::NotNow { reason });
        }
        // Ignore the feature level of the member that is being replaced.
        if self.feature_level_without(Some(removes)).0 < FEATURE_LEVEL_MEMBERSHIP {
            // Replace in two steps, which every release supports: the joining node retries after
            // the removal.
            return Ok(MembershipChange::Remove(removes));
        }
        Ok(MembershipChange::Replace {
            id,
            context: payload,
            priority,
            witness: context.witness,
            removes,
        })
    }

    /// The member that a new directory replaces: the one that the request names, or the one with
    /// the same peer address, whose directory must have been lost.
    fn predecessor(&self, request: &JoinRequest, context: &MemberContext) -> Option<NodeId> {
        let members = &self.replica.membership().members;
        if let Some(named) = request.replaces {
            return members.contains_key(&named).then_some(named);
        }
        let address = &context.addresses.peer;
        let same = |member: &Member| !address.is_empty() && peer_address(member).0 == *address;
        members
            .iter()
            .find(|(_, member)| same(member))
            .map(|(id, _)| *id)
    }

    /// The election priority that a member requests, or the default if the cluster's feature level
    /// does not support priorities.
    fn priority_for(&self, context: &MemberContext) -> u32 {
        match self.feature_level().0 {
            FEATURE_LEVEL_MEMBERSHIP.. => context.priority,
            _ => DEFAULT_PRIORITY,
        }
    }

    fn accepted(&self, id: NodeId) -> JoinReply {
        let context = crate::directory::entry_codec::encode_membership(self.replica.membership());
        JoinReply::Accepted {
            cluster_id: self.cluster_id,
            node_id: id,
            context,
        }
    }

    /// Handles a membership change that an operator requests.
    pub(super) fn change_membership(
        &mut self,
        change: MembershipChange,
        done: MembershipDone,
        inputs: &mut Vec<Input>,
        out: &mut Outputs,
    ) {
        let refused = if self.stopping {
            Some(MembershipOutcome::Stopping)
        } else if self.replica.role() != RoleName::Leader {
            let leader = self.replica.leader();
            Some(MembershipOutcome::NotLeader { leader })
        } else {
            self.feature_level_refusal(&change)
        };
        if let Some(outcome) = refused {
            out.answer(done, outcome);
            return;
        }
        self.request_change(change, Waiter::Change(done), inputs);
    }

    /// Rejects a change that needs a higher feature level than some member supports.
    fn feature_level_refusal(&self, change: &MembershipChange) -> Option<MembershipOutcome> {
        let needed = match change {
            MembershipChange::AddLearner { witness: true, .. }
            | MembershipChange::Replace { witness: true, .. } => FEATURE_LEVEL_WITNESS,
            MembershipChange::Update { learners, .. } if learners.values().any(|it| it.witness) => {
                FEATURE_LEVEL_WITNESS
            }
            MembershipChange::AddLearner { priority, .. }
            | MembershipChange::UpdateContext { priority, .. } => {
                (*priority != DEFAULT_PRIORITY).then_some(FEATURE_LEVEL_MEMBERSHIP)?
            }
            MembershipChange::Promote(_) | MembershipChange::Remove(_) => return None,
            MembershipChange::Replace { .. } | MembershipChange::Reconfigure { .. } => {
                FEATURE_LEVEL_MEMBERSHIP
            }
            MembershipChange::Demote { .. } => FEATURE_LEVEL_NON_VOTING,
            MembershipChange::Update { .. } => FEATURE_LEVEL_CONFIGURATION,
        };
        let (level, oldest) = self.feature_level();
        (level < needed).then(|| MembershipOutcome::TooOld {
            member: oldest.unwrap_or(self.replica.id()),
            level,
            needed,
        })
    }

    /// Promotes a learner that has caught up, unless it is a permanent non-voting member.
    pub(super) fn promote_caught_up_learner(&mut self, inputs: &mut Vec<Input>) {
        // A new member has all its data from this leader, so it must not decide a dispute.
        if !self.writable() || self.is_disputed {
            return;
        }
        let membership = self.replica.membership();
        let nothing_to_do = membership.members.len() == membership.voters.len()
            || membership.voters.len() >= VOTERS_MAX;
        if nothing_to_do || !self.settled() || !self.pending_changes.is_empty() {
            return;
        }
        let caught_up = self.replica.progress().into_iter().find(|(id, progress)| {
            membership.is_learner(*id)
                && progress.recently_active
                && progress.caught_up
                && !is_non_voting(membership, *id)
                // A witness that would be one too many must not block a data learner behind it.
                && membership.changed(&MembershipChange::Promote(*id)).is_ok()
        });
        if let Some((learner, _)) = caught_up {
            self.request_change(MembershipChange::Promote(learner), Waiter::Nobody, inputs);
        }
    }

    /// Passes the waiter of a joint consensus change on to the final membership entry.
    pub(super) fn forward_joint_waiter(
        &mut self,
        entry: &Entry,
        waiter: Waiter,
        out: &mut Outputs,
    ) -> Waiter {
        let EntryKind::Membership(membership) = &entry.kind else {
            return waiter;
        };
        let earlier = std::mem::replace(&mut self.joint, Waiter::Nobody);
        if membership.outgoing.is_some() {
            out.not_applied(earlier, ProposeOutcome::Unknown);
            self.joint = waiter;
            return Waiter::Nobody;
        }
        match waiter {
            Waiter::Nobody => earlier,
            waiter => {
                out.not_applied(earlier, ProposeOutcome::Unknown);
                waiter
            }
        }
    }
}

fn directory_of(member: &Member) -> [u8; 16] {
    MemberContext::decode(&member.context).directory
}

fn peer_address(member: &Member) -> PeerAddress {
    PeerAddress(MemberContext::decode(&member.context).addresses.peer)
}

/// The reply to an announcement from a directory that is not in the membership.
fn unknown_directory(id: NodeId, id_in_use: bool) -> JoinReply {
    if id_in_use {
        let reason = format!(
            "member {} has a different data directory; was this one copied or restored from a \
             copy? Start with an empty --data-dir and --join",
            id.0
        );
        return JoinReply::Refused { reason };
    }
    JoinReply::NotNow {
        reason: format!("member {} is not known to this member yet", id.0),
    }
}

/// The message for a removed member and its operator.
pub fn removed_text(id: NodeId) -> String {
    format!(
        "member {} was removed from the cluster; to add this machine again, start it with an empty --data-dir and --join",
        id.0
    )
}

#[cfg(test)]
mod tests;
