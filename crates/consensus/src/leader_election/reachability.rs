//! Keeps leadership from being transferred to a follower that reaches no quorum.
//!
//! A transfer skips the pre-vote, so such a successor would depose the leader and then lose the
//! election. Followers exchange no Raft messages, but their hosts measure round trips. A follower
//! that lacks recent samples from a quorum declines leadership in its heartbeat replies.
//!
//! Safety does not depend on this module, and the follower still campaigns if the leader fails.

use std::collections::BTreeMap;

use crate::position::NodeId;
use crate::replica::Replica;

/// How far a member's latest sample may lag behind the newest of any member. The host measures
/// about every 100 ticks. Samples are compared with each other, so that a delay of the host's
/// measurements makes no member unreachable.
const SAMPLE_LAG_TICKS_MAX: u64 = 180;

/// When each member's round trip was last measured, in ticks since this replica started.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reachability {
    now: u64,
    newest: u64,
    sampled_at: BTreeMap<NodeId, u64>,
}

impl Reachability {
    pub(crate) fn tick(&mut self) {
        self.now += 1;
    }

    pub(super) fn sampled(&mut self, peer: NodeId) {
        self.newest = self.now;
        self.sampled_at.insert(peer, self.now);
        self.sampled_at
            .retain(|_, at| self.now - *at <= SAMPLE_LAG_TICKS_MAX);
    }

    fn reaches(&self, peer: NodeId) -> bool {
        self.newest <= SAMPLE_LAG_TICKS_MAX || self.sampled_at.contains_key(&peer)
    }
}

impl Replica {
    /// Whether this follower of `leader` could collect a quorum of votes.
    pub(crate) fn reaches_quorum(&self, leader: NodeId) -> bool {
        let reaches = |id| id == self.config.id || id == leader || self.reachability.reaches(id);
        let latest = self.memberships.latest();
        // A learner's reply must not block a transfer that follows its promotion.
        !latest.is_voter(self.config.id) || latest.has_quorum(reaches)
    }
}
