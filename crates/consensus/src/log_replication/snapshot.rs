//! Snapshot installation and log compaction.
//!
//! The host streams snapshots and stages them on disk; the replica decides whether to install a
//! staged snapshot. A snapshot holds only committed state, so it may be installed from any sender.

use crate::input::SnapshotMeta;
use crate::membership::Membership;
use crate::messages::{AppendOutcome, Message};
use crate::position::LogPosition;
use crate::replica::{NUMBER_MAX, Replica};
use crate::roles::Role;

impl Replica {
    pub(crate) fn snapshot_staged(&mut self, meta: SnapshotMeta) {
        let plausible = meta.leader_term.0 <= NUMBER_MAX
            && meta.position.index.0 <= NUMBER_MAX
            && meta.position.term <= meta.leader_term
            && meta.leader != self.config.id;
        if !plausible || self.config.witness {
            return;
        }
        // The sender may be the source of a log fetch, so a snapshot does not show who leads.
        let sender = meta.leader;
        if meta.leader_term > self.term {
            self.become_follower(meta.leader_term, None);
        } else if meta.leader_term == self.term && self.leader() == Some(sender) {
            self.hear_leader(sender);
        }
        if matches!(self.role, Role::Leader(_)) {
            return;
        }
        if self.commit_or_reset(meta.position, &meta.membership) {
            self.out.install_snapshot = Some(meta);
        }
        // A sender that is not the leader ignores the acknowledgement.
        let to = self.leader().unwrap_or(sender);
        let outcome = AppendOutcome::Accepted {
            match_index: self.commit,
        };
        self.send_after_sync(to, Message::AppendReply { outcome });
    }

    /// Makes the committed `position` part of this log. Returns whether the log had to be discarded
    /// for that, in which case the host must replace the state too.
    pub(crate) fn commit_or_reset(
        &mut self,
        position: LogPosition,
        membership: &Membership,
    ) -> bool {
        if position.index <= self.commit {
            return false;
        }
        if self.log.term_at(position.index) == Some(position.term) {
            self.advance_commit(position.index);
            return false;
        }
        self.log.reset(position);
        self.durability.reset(position);
        self.memberships.reset(position.index, membership.clone());
        self.forget_witness_floor();
        self.commit = position.index;
        self.released = position.index;
        self.applied = position.index;
        true
    }

    pub(crate) fn log_compacted(&mut self, position: LogPosition) {
        if position.index <= self.log.start().index {
            return;
        }
        assert!(
            position.index <= self.applied,
            "{} is told that its log is gone up to {position}, but only {} is applied",
            self.config.id,
            self.applied
        );
        assert!(
            !self.config.witness || position.index <= self.witness_floor,
            "the witness {} has lost its log up to {position}, but its floor is {}",
            self.config.id,
            self.witness_floor
        );
        self.log.compact(position);
        self.memberships.compact(position.index);
    }
}
