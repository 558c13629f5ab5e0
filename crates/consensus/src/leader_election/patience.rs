//! How slow this replica has seen its surroundings to be: its own disk, and members that were silent
//! and lived after all.
//!
//! On a machine that is busy with other things processes stand still for longer than an election
//! timeout, and syncs take longer than an election may last. A leader that is replaced for that is
//! replaced by one that is no faster, and a candidate that gives up before its votes can be on disk
//! only begins another term. So a replica that was wrong waits longer from then on, for half a minute
//! or so. A broken connection still tells of a death at once.
//!
//! Nothing here concerns safety: all it does is to make timers longer, and by a bounded time.

use crate::input::Config;
use crate::position::NodeId;

/// Waits grow to this many longest election timeouts at most.
const LIMIT_ELECTION_TIMEOUTS: u32 = 4;
/// What was seen counts for half as much after so many longest election timeouts.
const HALF_LIFE_ELECTION_TIMEOUTS: u32 = 100;

/// The longest of some times, in ticks; it fades.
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

/// What a replica has seen, whatever its role.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Patience {
    silence: Longest,
    disk: Longest,
    /// The leader that was given up last, and the ticks since it was heard.
    given_up: Option<(NodeId, u32)>,
}

impl Patience {
    /// A member was silent for so long and then heard from.
    pub(crate) fn came_back(&mut self, silent_ticks: u32, config: &Config) {
        // Longer than that it was away, not slow.
        if silent_ticks <= limit(config) {
            self.silence.note(silent_ticks);
        }
    }

    /// The leader is not followed any more, after so long a silence.
    pub(crate) fn gave_up(&mut self, leader: NodeId, silent_ticks: u32) {
        self.given_up = Some((leader, silent_ticks));
    }

    /// Its connection was reset: it did not just fall silent.
    pub(crate) fn disconnected(&mut self, peer: NodeId) {
        self.given_up.take_if(|(leader, _)| *leader == peer);
    }

    /// A former leader still speaks as one: giving it up was a mistake.
    pub(crate) fn still_leads(&mut self, leader: NodeId, config: &Config) {
        if let Some((_, silent_ticks)) = self.given_up.take_if(|(id, _)| *id == leader) {
            self.came_back(silent_ticks, config);
        }
    }

    /// The disk took so long for something.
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

    /// How long a member may be silent at least before it counts as gone: half as long again as one
    /// that came back.
    pub(crate) fn silence(&self, config: &Config) -> u32 {
        (self.silence.ticks + self.silence.ticks / 2).min(limit(config))
    }

    /// How long another's disk may take for a vote, if it is like the own one.
    pub(crate) fn disk(&self) -> u32 {
        self.disk.ticks + self.disk.ticks / 4
    }
}

fn limit(config: &Config) -> u32 {
    config
        .election_ticks_max
        .saturating_mul(LIMIT_ELECTION_TIMEOUTS)
}
