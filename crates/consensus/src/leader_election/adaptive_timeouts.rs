//! Adaptive timeouts, based on the observed latency of the local disk and on members that were
//! silent but alive.
//!
//! On a busy machine, processes pause for longer than an election timeout, and syncs take longer
//! than an election. A new leader would be no faster, and a candidate that times out before its
//! votes are durable only starts another term. So after a false timeout (a member presumed dead
//! proves to be alive), a replica uses longer timeouts for about half a minute. A reset connection
//! still triggers a failover at once.
//!
//! Safety does not depend on this module: it only lengthens timeouts, by a bounded time.

use crate::input::Config;
use crate::position::NodeId;

/// The upper limit of an adapted timeout, in multiples of the maximum election timeout.
const LIMIT_ELECTION_TIMEOUTS: u32 = 4;
/// The half-life of an observed delay, in multiples of the maximum election timeout.
const HALF_LIFE_ELECTION_TIMEOUTS: u32 = 100;

/// A decaying maximum of durations, in ticks.
#[derive(Clone, Copy, Debug, Default)]
struct Longest {
    ticks: u32,
    age: u32,
}

impl Longest {
    fn note(&mut self, ticks: u32) {
        if ticks >= self.ticks {
            *self = Longest { ticks, age: 0 };
        }
    }

    fn tick(&mut self, half_life: u32) {
        self.age += 1;
        if self.age >= half_life {
            self.ticks /= 2;
            self.age = 0;
        }
    }
}

/// The observed delays, kept across role changes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AdaptiveTimeouts {
    silence: Longest,
    disk: Longest,
    /// The last leader that this replica stopped following, and the ticks since that leader's last
    /// message. A leader that steps down records itself.
    given_up: Option<(NodeId, u32)>,
}

impl AdaptiveTimeouts {
    /// Records that a member was heard from again after being silent for `silent_ticks`.
    pub(crate) fn came_back(&mut self, silent_ticks: u32, config: &Config) {
        // A longer silence was an outage, not slowness.
        if silent_ticks <= limit(config) {
            self.silence.note(silent_ticks);
        }
    }

    /// Records that this replica stopped following `leader`, which was silent for `silent_ticks`.
    /// A leader that steps down passes its own id.
    pub(crate) fn gave_up(&mut self, leader: NodeId, silent_ticks: u32) {
        self.given_up = Some((leader, silent_ticks));
    }

    /// The last leader that this replica stopped following, or this replica's own id if it stepped
    /// down more recently. `None` after a restart, a reset of that leader's connection, or a false
    /// timeout of that leader.
    pub(crate) fn former_leader(&self) -> Option<NodeId> {
        self.given_up.map(|(leader, _)| leader)
    }

    /// Records a reset connection. This is a real failure, so a later return of `peer` must not
    /// count as a false timeout.
    pub(crate) fn disconnected(&mut self, peer: NodeId) {
        self.given_up.take_if(|(leader, _)| *leader == peer);
    }

    /// Records a false timeout if `leader` was presumed dead but is still sending as leader.
    pub(crate) fn still_leads(&mut self, leader: NodeId, config: &Config) {
        if let Some((_, silent_ticks)) = self.given_up.take_if(|(id, _)| *id == leader) {
            self.came_back(silent_ticks, config);
        }
    }

    /// Records the latency of a persist.
    pub(crate) fn disk_took(&mut self, ticks: u32, config: &Config) {
        self.disk.note(ticks.min(limit(config)));
    }

    pub(crate) fn tick(&mut self, config: &Config) {
        let half_life = config
            .election_ticks_max
            .saturating_mul(HALF_LIFE_ELECTION_TIMEOUTS);
        if let Some((_, silent_ticks)) = &mut self.given_up {
            *silent_ticks = silent_ticks.saturating_add(1);
        }
        self.silence.tick(half_life);
        self.disk.tick(half_life);
    }

    /// The minimum silence before a member is presumed dead: 1.5 times the observed maximum.
    pub(crate) fn silence(&self, config: &Config) -> u32 {
        (self.silence.ticks + self.silence.ticks / 2).min(limit(config))
    }

    /// The time to allow a peer to persist its vote, assuming a disk like the local one.
    pub(crate) fn disk(&self) -> u32 {
        self.disk.ticks + self.disk.ticks / 4
    }
}

fn limit(config: &Config) -> u32 {
    config
        .election_ticks_max
        .saturating_mul(LIMIT_ELECTION_TIMEOUTS)
}
