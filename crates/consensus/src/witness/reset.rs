//! Resets a witness that needs entries which the leader has compacted, or that is far below the
//! floor.
//!
//! A reset is a snapshot without data: a committed position and its membership, sent as a message.
//! The witness discards its log only if it lacks that position. It then cannot supply the earlier
//! entries, so every data voter must have them.
//!
//! # Safety
//! Up to the floor, they do. But a restarted leader knows no floor, and cannot raise it while a
//! data voter is down, although it may need the witness to commit anything. It can still reset the
//! witness if each data member either has acknowledged an entry of this term, or forms a quorum of
//! the committed membership together with the witness.
//!
//! For the second case, take the later of the position and that membership's entry. It was first
//! committed by a quorum of that membership or the next, and those intersect every quorum of that
//! membership. A witness that lacks the position was not in that quorum, so the data member was.
//!
//! Learners must meet the condition too, because an earlier leader may have appended a promotion
//! that this leader lacks, and that can still commit. Later promotions follow rule 4.

use crate::effects::WitnessReset;
use crate::membership::Membership;
use crate::messages::{AppendOutcome, Message};
use crate::position::{LogIndex, LogPosition, NodeId};
use crate::replica::Replica;
use crate::roles::Role;

impl Replica {
    // ---- the leader ----

    /// Sends `witness` a reset in place of a snapshot, if one is safe.
    pub(crate) fn send_reset(&mut self, witness: NodeId) {
        let message = match self.reset_position(witness) {
            Some(position) => Message::WitnessReset {
                position,
                membership: self.memberships.as_of(position.index).1.clone(),
            },
            // Only the witness's acknowledgements may be missing, and then it needs no reset.
            None => Message::AppendRequest {
                previous: self.log.start(),
                entries: Vec::new(),
                commit: self.commit,
            },
        };
        self.send_now(witness, message);
    }

    /// Whether `id` is a witness that is behind this leader's log, and cannot be reset yet.
    pub(crate) fn awaits_floor(&self, id: NodeId) -> bool {
        let Role::Leader(leader) = &self.role else {
            return false;
        };
        leader.progress.get(&id).is_some_and(|progress| {
            progress.is_witness
                && progress.next_index() < self.log.first_index()
                && self.reset_position(id).is_none()
        })
    }

    /// Whether a membership with witnesses lies after `before` and up to `commit`. The commit index
    /// is then persisted at once: after a restart, a reset would otherwise wait for the data
    /// members of the previous membership too.
    pub(crate) fn commits_witness_membership(&self, before: LogIndex, commit: LogIndex) -> bool {
        let (index, membership) = self.memberships.as_of(commit);
        index > before.max(self.log.start().index) && index <= commit && membership.has_witness()
    }

    /// The highest position in this log to which `witness` may be reset.
    fn reset_position(&self, witness: NodeId) -> Option<LogPosition> {
        let leader = self.leader_of_witnesses()?;
        let start = self.log.start();
        if self.witness_floor >= start.index {
            return self.log.position_at(self.witness_floor.min(self.commit));
        }
        let committed = self.committed_membership();
        let has_start = |id: NodeId| {
            id == self.config.id
                || self.durable_on(leader, id) >= leader.term_start.max(start.index)
                || committed.has_quorum(|voter| voter == id || voter == witness)
        };
        let mut memberships = self.memberships.since(self.commit);
        let is_safe = memberships.all(|membership| {
            let mut members = membership.members.iter();
            members.all(|(id, member)| member.witness || has_start(*id))
        });
        is_safe.then_some(start)
    }

    // ---- the witness ----

    pub(crate) fn reset_requested(
        &mut self,
        from: NodeId,
        position: LogPosition,
        membership: Membership,
    ) {
        if !self.config.witness || position.term > self.term || !self.hear_leader(from) {
            return;
        }
        // Under load, each repetition names a later position. Following them all would postpone the
        // acknowledgement forever on a disk that is slower than the heartbeats.
        if self.durability.is_resetting() {
            return;
        }
        if self.commit_or_reset(position, &membership) {
            self.out.reset_witness = Some(WitnessReset {
                position,
                membership,
            });
        }
        let outcome = AppendOutcome::Accepted {
            match_index: self.commit,
        };
        self.send_after_sync(from, Message::AppendReply { outcome });
    }
}
