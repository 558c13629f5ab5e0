//! Delays voter changes until the new quorum is known to be alive.
//!
//! Consensus considers a voter active for the maximum election timeout after its last message, so
//! one that has just died still counts. A change that makes the dead voter's vote necessary could
//! be neither completed nor undone. Such a change therefore waits until a majority of the new
//! voters has responded after the request. Silent voters eventually become inactive, and consensus
//! rejects the change. A learner that is being promoted must itself have responded.

use consensus::{Input, MembershipChange, NodeId};

use super::{Core, Outputs};
use crate::events::MembershipOutcome;
use crate::events::waiter::Waiter;
use crate::membership::member_context::is_non_voting;

/// The maximum number of waiting changes. Further changes are proposed without waiting.
const PENDING_CHANGES_MAX: usize = 16;
/// A message that arrives within this time plus a round trip after the request may have been sent
/// before the request, so it does not prove that its sender is alive.
const IN_FLIGHT_TICKS: u32 = 2;

/// A change, and for how long it has waited.
pub(super) struct PendingChange {
    change: MembershipChange,
    waiter: Waiter,
    ticks: u32,
}

impl Core {
    /// Queues a change until the new quorum is known to be alive. The change is proposed
    /// immediately if it does not affect the voters or is invalid anyway.
    pub(super) fn request_change(
        &mut self,
        change: MembershipChange,
        waiter: Waiter,
        inputs: &mut Vec<Input>,
    ) {
        let pending = PendingChange {
            change,
            waiter,
            ticks: 0,
        };
        if self.pending_changes.len() >= PENDING_CHANGES_MAX || self.is_decided(&pending) {
            self.propose_change(pending, inputs);
        } else {
            self.pending_changes.push(pending);
        }
    }

    /// Proposes the changes that need not wait any longer.
    pub(super) fn tick_pending_changes(&mut self, ticks: u32, inputs: &mut Vec<Input>) {
        for mut pending in std::mem::take(&mut self.pending_changes) {
            if self.is_overtaken_by_demotion(&pending) {
                continue;
            }
            pending.ticks = pending.ticks.saturating_add(ticks);
            match self.is_decided(&pending) {
                true => self.propose_change(pending, inputs),
                false => self.pending_changes.push(pending),
            }
        }
    }

    /// At shutdown, answers the changes that are still waiting.
    pub(super) fn abandon_pending_changes(&mut self, out: &mut Outputs) {
        for pending in std::mem::take(&mut self.pending_changes) {
            if let Waiter::Change(done) = pending.waiter {
                out.answer(done, MembershipOutcome::Stopping);
            }
        }
    }

    fn propose_change(&mut self, pending: PendingChange, inputs: &mut Vec<Input>) {
        let id = self.next_proposal(pending.waiter);
        let change = pending.change;
        inputs.push(Input::ProposeMembership { id, change });
    }

    /// Whether this is the automatic promotion of a learner that has been made non-voting since.
    fn is_overtaken_by_demotion(&self, pending: &PendingChange) -> bool {
        matches!(
            (&pending.change, &pending.waiter),
            (MembershipChange::Promote(id), Waiter::Nobody)
                if is_non_voting(self.replica.membership(), *id)
        )
    }

    /// Whether the wait is over: consensus now has what it needs to accept or reject the change.
    fn is_decided(&self, pending: &PendingChange) -> bool {
        let membership = self.replica.membership();
        let Ok(next) = membership.changed(&pending.change) else {
            return true;
        };
        if next.voters == membership.voters || !self.writable() {
            return true;
        }
        let progress = self.replica.progress();
        let own = self.replica.id();
        let proven = |id: &NodeId| {
            let ago = progress.get(id).and_then(|peer| peer.heard_ticks_ago);
            let on_its_way = IN_FLIGHT_TICKS + self.replica.round_trip_ticks(*id);
            *id == own || ago.is_some_and(|ago| ago.saturating_add(on_its_way) < pending.ticks)
        };
        let open =
            |id: &NodeId| !proven(id) && progress.get(id).is_some_and(|peer| peer.recently_active);
        if next.voters.difference(&membership.voters).any(open) {
            return false;
        }
        let proven_voters = next.voters.iter().filter(|id| proven(id)).count();
        proven_voters > next.voters.len() / 2 || !next.voters.iter().any(open)
    }
}
