//! Moves leadership away from a member whose disk is full.
//!
//! Each heartbeat reply reports whether the member's disk is full, and such a member campaigns
//! later than others. A leader with a full disk transfers leadership to a voter that has free space
//! and all committed entries. If there is no such voter, it remains leader to serve reads, and its
//! host refuses proposals.
//!
//! Safety does not depend on this module: to Raft, a full disk is a slow disk.

use crate::position::NodeId;
use crate::replica::Replica;
use crate::roles::Role;

/// How long a leader with a full disk waits before it retries a transfer that timed out, in
/// multiples of the maximum election timeout.
pub(crate) const HANDOVER_PAUSE_ELECTION_TIMEOUTS: u32 = 10;

impl Replica {
    /// Records the disk state from a heartbeat reply.
    pub(crate) fn record_disk_state(&mut self, from: NodeId, disk_full: bool) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(progress) = leader.progress.get_mut(&from)
        {
            progress.disk_full = Some(disk_full);
        }
    }

    pub(crate) fn tick_full_disk(&mut self) {
        let successor = self.successor_with_disk_space();
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        leader.handover_pause = leader.handover_pause.saturating_sub(1);
        if leader.transfer.is_none()
            && let Some(to) = successor
        {
            self.begin_transfer(to);
        }
    }

    /// On a leader whose disk is full: the voter to transfer leadership to.
    #[must_use]
    pub fn successor_with_disk_space(&self) -> Option<NodeId> {
        let Role::Leader(leader) = &self.role else {
            return None;
        };
        if !self.disk_full || leader.handover_pause > 0 {
            return None;
        }
        let others = leader.progress.iter();
        others
            .filter(|(id, progress)| {
                self.can_succeed(**id)
                    && progress.disk_full == Some(false)
                    && progress.is_recently_active(&self.config)
                    && progress.match_index() >= Some(self.commit)
            })
            .max_by_key(|(id, progress)| {
                let priority = self.memberships.latest().priority(**id);
                (priority, progress.match_index())
            })
            .map(|(id, _)| *id)
    }

    /// On a leader: whether the recently active members form a quorum, but only with a follower whose
    /// disk is full.
    #[must_use]
    pub fn reachable_quorum_lacks_disk_space(&self) -> bool {
        let Role::Leader(leader) = &self.role else {
            return false;
        };
        let has_quorum = |counts_full: bool| {
            self.memberships.latest().has_quorum(|id| {
                id == self.config.id
                    || leader.progress.get(&id).is_some_and(|progress| {
                        progress.is_recently_active(&self.config)
                            && (counts_full || progress.disk_full != Some(true))
                    })
            })
        };
        !has_quorum(false) && has_quorum(true)
    }

    /// On a leader: whether a quorum last reported free disk space, so that proposals can commit.
    #[must_use]
    pub fn quorum_has_disk_space(&self) -> bool {
        let Role::Leader(leader) = &self.role else {
            return false;
        };
        let own = self.config.id;
        let full = |id| match leader.progress.get(&id) {
            Some(progress) => progress.disk_full == Some(true),
            None => id == own && self.disk_full,
        };
        self.memberships.latest().has_quorum(|id| !full(id))
    }
}
