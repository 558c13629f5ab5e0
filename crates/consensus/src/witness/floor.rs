//! The witness floor: how the leader raises it, and what it requires of a new data voter.
//!
//! Under load, a learner is always a little behind the voters, and would never reach a floor that
//! follows them closely. The floor therefore waits for data learners too, but only for a bounded
//! time, so that a stuck learner cannot fill a witness's disk.

use std::collections::BTreeSet;

use crate::membership::Membership;
use crate::position::{LogIndex, NodeId};
use crate::replica::Replica;
use crate::roles::{Leader, Role};

/// How long the floor waits for a data learner at least, in multiples of the maximum election
/// timeout. It waits at most twice as long.
const LEARNER_WAIT_ELECTION_TIMEOUTS: u32 = 2;
/// The round trips to the farthest member that are added to that time.
const LEARNER_WAIT_ROUND_TRIPS: u32 = 2;

/// A leader's state for the floor. Unchanged while the cluster has no witness.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct FloorState {
    /// No witness's log starts after this index, so a new data voter must have it.
    pub(crate) promotion_index: LogIndex,
    /// The commit index when the current wait for learners began, and the ticks since then.
    wait: (LogIndex, u32),
    /// The commit index when the previous wait began. Up to here, learners do not hold the floor.
    overdue: LogIndex,
}

impl Replica {
    /// The highest index known to be committed and durable on every data voter. A witness must keep
    /// all later entries. It is 0 without a witness, and after a restart until a heartbeat arrives.
    #[must_use]
    pub fn witness_floor(&self) -> LogIndex {
        self.witness_floor
    }

    /// On a leader: the data voters for which the witnesses retain their logs, because they are
    /// unreachable, or lack entries that were committed several election timeouts ago.
    #[must_use]
    pub fn witness_floor_holders(&self) -> Vec<NodeId> {
        let Some(leader) = self.leader_of_witnesses() else {
            return Vec::new();
        };
        let holds = |id: &NodeId| {
            let progress = leader.progress.get(id);
            progress.is_some_and(|it| !it.is_reachable(&self.config))
                || self.durable_on(leader, *id) < leader.floor.overdue
        };
        self.data_voters().into_iter().filter(holds).collect()
    }

    /// Raises the floor as far as the acknowledgements allow.
    pub(crate) fn advance_witness_floor(&mut self) {
        let Some(leader) = self.leader_of_witnesses() else {
            return;
        };
        let latest = self.memberships.latest();
        let learners = latest.members.keys().copied();
        let learners = learners.filter(|id| latest.is_learner(*id) && !latest.is_witness(*id));
        let reached = learners
            .map(|id| self.durable_on(leader, id).max(leader.floor.overdue))
            .fold(self.durable_on_data_voters(leader), LogIndex::min)
            .min(self.commit);
        if reached >= leader.term_start {
            self.witness_floor = self.witness_floor.max(reached);
        }
        // A reset may take a witness to the start of this log, even if that is above the floor.
        let announced = self.witness_floor.max(self.log.start().index);
        if let Role::Leader(leader) = &mut self.role {
            let index = &mut leader.floor.promotion_index;
            *index = (*index).max(announced).max(leader.term_start);
        }
    }

    /// Counts the time for which the floor waits for learners.
    pub(crate) fn tick_witness_floor(&mut self) {
        let Some(leader) = self.leader_of_witnesses() else {
            return;
        };
        let round_trips = leader.progress.values().map(|progress| progress.round_trip);
        let round_trip = round_trips.max().unwrap_or(0);
        let wait_ticks = (self.config.election_ticks_max)
            .saturating_mul(LEARNER_WAIT_ELECTION_TIMEOUTS)
            .saturating_add(round_trip.saturating_mul(LEARNER_WAIT_ROUND_TRIPS));
        if let Role::Leader(leader) = &mut self.role {
            let floor = &mut leader.floor;
            floor.wait.1 += 1;
            if floor.wait.1 >= wait_ticks {
                floor.overdue = floor.wait.0;
                floor.wait = (self.commit, 0);
            }
        }
    }

    /// Called when a membership without witnesses may have been in force, in which a data voter
    /// could be promoted without having the floor.
    pub(crate) fn forget_witness_floor(&mut self) {
        // A witness never announces its floor, and its host may be compacting up to it.
        if !self.config.witness {
            self.witness_floor = LogIndex(0);
        }
    }

    /// The leader's state, if this replica leads a cluster that has, or may again have, a witness.
    pub(super) fn leader_of_witnesses(&self) -> Option<&Leader> {
        let Role::Leader(leader) = &self.role else {
            return None;
        };
        let mut memberships = self.memberships.since(self.commit);
        memberships.any(Membership::has_witness).then_some(leader)
    }

    /// The index up to which `id` is known to have this leader's log on disk.
    pub(super) fn durable_on(&self, leader: &Leader, id: NodeId) -> LogIndex {
        if id == self.config.id {
            return self.durability.last();
        }
        let progress = leader.progress.get(&id);
        progress.and_then(|it| it.match_index()).unwrap_or_default()
    }

    fn durable_on_data_voters(&self, leader: &Leader) -> LogIndex {
        let voters = self.data_voters().into_iter();
        let durable = voters.map(|id| self.durable_on(leader, id));
        durable.min().unwrap_or_default()
    }

    /// The data voters of the committed membership and of all later ones.
    fn data_voters(&self) -> BTreeSet<NodeId> {
        let memberships = self.memberships.since(self.commit);
        memberships.flat_map(Membership::data_voters).collect()
    }
}
