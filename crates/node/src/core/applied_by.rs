//! Tracks which members have applied an entry, for write concerns beyond the majority.
//!
//! Members report their applied index in heartbeat replies. While a caller waits, the leader sends
//! a heartbeat every tick to each member that has the entry and has not reported it applied. A dead
//! or lagging member therefore costs nothing, and the wait is one round trip after the commit.
//! A witness applies nothing, and is never counted.

use std::collections::{BTreeMap, BTreeSet};

use consensus::{Envelope, Input, LogIndex, Message, NodeId, RoleName};

use super::{Core, Outputs};
use crate::events::AppliedByDone;

/// A waiter is answered after this many ticks at the latest, so that the waiters of disconnected
/// clients do not accumulate.
const WAIT_TICKS_MAX: u32 = 10;

/// The other members' applied indexes, and the callers that wait for them to advance.
#[derive(Default)]
pub(super) struct AppliedBy {
    reported: BTreeMap<NodeId, LogIndex>,
    waiters: Vec<AppliedByWaiter>,
    /// A report or a waiter has arrived since the waiters were last checked.
    is_changed: bool,
    /// The commit index that was last sent ahead of the regular heartbeats.
    announced: LogIndex,
}

struct AppliedByWaiter {
    index: LogIndex,
    /// The number of other members that the caller already knows to have applied `index`.
    known: usize,
    ticks_left: u32,
    done: AppliedByDone,
}

impl AppliedBy {
    /// Records the applied index in a heartbeat reply. Applied entries are committed, so the report
    /// is valid even if it is from another term.
    pub fn observe(&mut self, envelope: &Envelope) {
        if let Message::HeartbeatReply { applied, .. } = envelope.message {
            self.is_changed |= self.reported.insert(envelope.from, applied) != Some(applied);
        }
    }

    /// Calls `done` once more than `known` other members have applied `index`, or after
    /// `WAIT_TICKS_MAX` ticks at the latest.
    pub fn wait(&mut self, index: LogIndex, known: usize, done: AppliedByDone) {
        self.is_changed = true;
        self.waiters.push(AppliedByWaiter {
            index,
            known,
            ticks_left: WAIT_TICKS_MAX,
            done,
        });
    }

    /// At shutdown, answers all waiters.
    pub fn abandon(&mut self, out: &mut Outputs) {
        for waiter in self.waiters.drain(..) {
            out.answer(waiter.done, BTreeSet::new());
        }
    }
}

impl Core {
    /// Lets the voters apply `index` now. They would otherwise learn of its commit with the next
    /// entry or heartbeat.
    pub(super) fn announce_commit(&mut self, index: LogIndex, inputs: &mut Vec<Input>) {
        if index <= self.applied_by.announced {
            return;
        }
        self.applied_by.announced = self.replica.commit();
        let voters = self.replica.membership().data_voters().into_iter();
        let voters = voters.filter(|id| *id != self.replica.id());
        inputs.push(Input::SendHeartbeats(voters.collect()));
    }

    /// Sends heartbeats to the members whose reply could satisfy a waiter.
    pub(super) fn poll_applied(&self, inputs: &mut Vec<Input>) {
        let AppliedBy {
            reported, waiters, ..
        } = &self.applied_by;
        if waiters.is_empty() {
            return;
        }
        let followers = self.replica.progress().into_iter();
        let due = followers.filter(|(id, progress)| {
            let applied = reported.get(id).copied();
            let awaits = |it: &AppliedByWaiter| {
                applied < Some(it.index) && Some(it.index) <= progress.match_index
            };
            let has_data = !self.replica.membership().is_witness(*id);
            has_data && progress.recently_active && waiters.iter().any(awaits)
        });
        inputs.push(Input::SendHeartbeats(due.map(|(id, _)| id).collect()));
    }

    /// Answers the waiters that have new acknowledgements or have timed out.
    pub(super) fn answer_applied_by(&mut self, ticks: u32, out: &mut Outputs) {
        let AppliedBy {
            reported,
            waiters,
            is_changed,
            ..
        } = &mut self.applied_by;
        if !std::mem::take(is_changed) && ticks == 0 {
            return;
        }
        let members = &self.replica.membership().members;
        reported.retain(|id, _| members.get(id).is_some_and(|member| !member.witness));
        let having = |index: LogIndex| {
            let reached = reported.iter().filter(move |(_, at)| **at >= index);
            reached.map(|(id, _)| *id)
        };
        let is_leader = self.replica.role() == RoleName::Leader;
        let is_due = |waiter: &mut AppliedByWaiter| {
            waiter.ticks_left = waiter.ticks_left.saturating_sub(ticks);
            having(waiter.index).count() > waiter.known
                || waiter.ticks_left == 0
                || !is_leader && ticks > 0
        };
        for waiter in waiters.extract_if(.., is_due) {
            out.answer(waiter.done, having(waiter.index).collect());
        }
    }
}
