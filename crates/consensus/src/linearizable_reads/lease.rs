//! Leader leases (Raft thesis §6.4.1), disabled by default.
//!
//! A follower grants no vote for the minimum election timeout after hearing from its leader. Once a
//! quorum has acknowledged heartbeats, no other leader can be elected for that long after they were
//! *sent*, so the leader may serve reads locally. This relies on the clock assumptions of
//! [`crate::Config::lease_ticks`]. Anything else that could elect a leader sooner either ends the
//! lease or is disabled with leases.

use std::collections::{BTreeMap, VecDeque};

use crate::membership::Membership;
use crate::position::NodeId;

/// Tracks the followers that cannot yet vote for another leader.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Lease {
    ticks: u32,
    now: u64,
    /// The number and first send time of each recent heartbeat, ascending.
    sent: VecDeque<(u64, u64)>,
    newest: u64,
    /// The send time of the latest heartbeat that each follower has acknowledged.
    answered: BTreeMap<NodeId, u64>,
    /// Set once a successor was asked to campaign, because it may be elected at any time from then
    /// on.
    ended: bool,
}

impl Lease {
    pub(crate) fn new(ticks: u32) -> Lease {
        Lease {
            ticks,
            now: 0,
            sent: VecDeque::new(),
            newest: 0,
            answered: BTreeMap::new(),
            ended: false,
        }
    }

    pub(crate) fn tick(&mut self) {
        self.now += 1;
        let (now, ticks) = (self.now, u64::from(self.ticks));
        while self
            .sent
            .pop_front_if(|(_, at)| *at + ticks <= now)
            .is_some()
        {}
        self.answered.retain(|_, at| *at + ticks > now);
    }

    /// Records a heartbeat. A resend keeps the first send time.
    pub(crate) fn sent(&mut self, number: u64) {
        if number > self.newest {
            self.newest = number;
            self.sent.push_back((number, self.now));
        }
    }

    pub(crate) fn answered(&mut self, from: NodeId, number: u64) {
        let sent = self
            .sent
            .binary_search_by_key(&number, |(number, _)| *number);
        if let Ok(place) = sent {
            let at = self.sent[place].1;
            let known = self.answered.entry(from).or_insert(at);
            *known = at.max(*known);
        }
    }

    /// Discards all acknowledgements, because more time may have passed than was counted.
    pub(crate) fn forget(&mut self) {
        self.sent.clear();
        self.answered.clear();
    }

    /// Disables the lease permanently, when a successor is asked to campaign.
    pub(crate) fn end(&mut self) {
        self.ended = true;
    }

    /// Whether the lease is valid: no other leader can have been elected yet.
    pub(crate) fn holds(&self, own: NodeId, membership: &Membership) -> bool {
        let keeps = |id| id == own || self.answered.contains_key(&id);
        !self.ended && membership.has_quorum(keeps)
    }
}
