//! The fault of a slowness run. Consecutive seeds enumerate the combinations of kind, pattern and
//! target, and draw the severity.

use std::str::FromStr;

use node::HealthCause;

use crate::Random;
use crate::clock::{Micros, SECOND};
use crate::slowness::{CPU_PERIOD, HANG, Impairment, Slowness};
use crate::world::World;

/// The machine of a [`Target::PreferredLeader`].
pub(super) const PREFERRED: usize = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    SlowSyncs,
    HangingSyncs,
    SlowWrites,
    HangingWrites,
    SlowReads,
    HangingReads,
    SlowApply,
    CpuThrottling,
    LossyLinks,
    NarrowLinks,
    LargePacketsDropped,
    PartialPartition,
    UniformlySlowDisks,
    Overload,
    DistantRegions,
    /// Slows the apply of whichever member leads, so that it looks like a fault at first.
    LoadOnLeader,
    /// All syncs hang, the leader's slightly earlier, so that the followers' logs are longer.
    UniformlyStalledDisks,
    OneLossyLink,
    /// Each link of a minority loses one packet every few seconds.
    IsolatedLosses,
}

const KINDS: [Kind; 19] = [
    Kind::SlowSyncs,
    Kind::HangingSyncs,
    Kind::SlowWrites,
    Kind::HangingWrites,
    Kind::SlowReads,
    Kind::HangingReads,
    Kind::SlowApply,
    Kind::CpuThrottling,
    Kind::LossyLinks,
    Kind::NarrowLinks,
    Kind::LargePacketsDropped,
    Kind::PartialPartition,
    Kind::UniformlySlowDisks,
    Kind::Overload,
    Kind::DistantRegions,
    Kind::LoadOnLeader,
    Kind::UniformlyStalledDisks,
    Kind::OneLossyLink,
    Kind::IsolatedLosses,
];

impl Kind {
    /// Whether no member is to blame for it, so that a handover would not help.
    pub fn is_blameless(self) -> bool {
        matches!(
            self,
            Kind::UniformlySlowDisks
                | Kind::Overload
                | Kind::DistantRegions
                | Kind::LoadOnLeader
                | Kind::UniformlyStalledDisks
                | Kind::OneLossyLink
                | Kind::IsolatedLosses
        )
    }

    /// The cause with which a sick member must leave the read rotation. Random loss has none,
    /// because no time bounds its detection on a follower.
    pub fn cause(self) -> Option<HealthCause> {
        match self {
            Kind::SlowSyncs | Kind::HangingSyncs | Kind::SlowWrites | Kind::HangingWrites => {
                Some(HealthCause::Wal)
            }
            Kind::SlowReads | Kind::HangingReads => Some(HealthCause::Reads),
            Kind::SlowApply => Some(HealthCause::Apply),
            Kind::CpuThrottling => Some(HealthCause::Cpu),
            Kind::LargePacketsDropped => Some(HealthCause::Network),
            _ => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Leader,
    /// A leader with the highest priority.
    PreferredLeader,
    Follower,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::scenario) struct Case {
    pub(super) kind: Kind,
    pub(super) target: Target,
    pub(super) is_intermittent: bool,
}

impl Case {
    fn has_name(self, name: &str) -> bool {
        let pattern = if self.is_intermittent {
            "Intermittent"
        } else {
            "Lasting"
        };
        name == pattern
            || name == format!("{:?}", self.kind)
            || name == format!("{:?}", self.target)
    }
}

/// The cases that consecutive seeds enumerate: all by default, and never none.
#[derive(Clone, Debug)]
pub struct Cases(Vec<Case>);

impl Cases {
    pub(in crate::scenario) fn of(&self, seed: u64) -> Case {
        self.0[(seed % self.0.len() as u64) as usize]
    }
}

impl Default for Cases {
    fn default() -> Cases {
        let mut cases = Vec::new();
        for is_intermittent in [false, true] {
            for target in [Target::Leader, Target::PreferredLeader, Target::Follower] {
                cases.extend(KINDS.map(|kind| Case {
                    kind,
                    target,
                    is_intermittent,
                }));
            }
        }
        // Each phase would begin with a loss, so the losses would not be isolated.
        cases.retain(|case| !(case.kind == Kind::IsolatedLosses && case.is_intermittent));
        Cases(cases)
    }
}

/// Selects the cases that have all of the names in a comma-separated list.
impl FromStr for Cases {
    type Err = String;

    fn from_str(names: &str) -> Result<Cases, String> {
        let Cases(mut cases) = Cases::default();
        cases.retain(|case| names.split(',').all(|name| case.has_name(name)));
        if cases.is_empty() {
            return Err(format!(
                "no case matches {names}; the conditions are {KINDS:?}, the targets Leader, \
                 PreferredLeader and Follower, and the patterns Lasting and Intermittent"
            ));
        }
        Ok(Cases(cases))
    }
}

/// A case on particular machines.
#[derive(Debug)]
pub(super) struct SlowFault {
    pub case: Case,
    /// A minority. Empty for blameless conditions and partitions.
    pub sick: Vec<usize>,
    /// The latest leader, which has the load.
    pub leader: usize,
    /// In some partitions: a follower with a stale log, the only member that reaches a majority.
    pub hub: Option<usize>,
    /// The delay of each machine, if it is affected.
    delays: Vec<Micros>,
    cpu_quota: Micros,
    impairment: Option<Impairment>,
    /// The pairs of machines whose links are cut or impaired.
    links: Vec<(usize, usize)>,
}

impl SlowFault {
    pub fn draw(case: Case, members: usize, leader: usize, random: &mut Random) -> SlowFault {
        let mut sick: Vec<usize> = (0..members).filter(|at| *at != leader).collect();
        random.shuffle(&mut sick);
        if case.target != Target::Follower {
            sick.insert(0, leader);
        }
        sick.truncate(1 + random.index((members - 1) / 2));
        let is_partition = case.kind == Kind::PartialPartition;
        let has_hub = is_partition && !case.is_intermittent && random.chance(1, 2);
        let hub = has_hub.then(|| (leader + 1 + random.index(members - 1)) % members);
        let pairs = (0..members).flat_map(|a| (0..a).map(move |b| (a, b)));
        let mut links: Vec<_> = pairs
            .filter(|(a, b)| {
                let is_targeted = sick.contains(a) || sick.contains(b);
                if let Some(hub) = hub {
                    let ends = [*a, *b];
                    !ends.contains(&hub) || ends.contains(&leader)
                } else if is_partition {
                    random.chance(1 + u64::from(is_targeted), 3)
                } else {
                    is_targeted
                }
            })
            .collect();
        if case.kind == Kind::OneLossyLink {
            links = vec![links[random.index(links.len())]];
        }
        if is_partition || case.kind.is_blameless() {
            sick.clear();
        }
        let delay = random.within(100_000..400_000);
        SlowFault {
            case,
            sick,
            leader,
            hub,
            // Equal disks are never exactly equal.
            delays: (0..members)
                .map(|_| delay + random.below(delay / 4))
                .collect(),
            cpu_quota: random.within(2_000..10_000),
            impairment: match case.kind {
                Kind::LossyLinks | Kind::OneLossyLink => Some(Impairment::Lossy {
                    percent: random.within(10..30),
                }),
                Kind::IsolatedLosses => Some(Impairment::IsolatedLosses {
                    interval: random.within(3 * SECOND..4 * SECOND),
                }),
                Kind::NarrowLinks => Some(Impairment::Narrow {
                    bytes_per_second: random.within(10_000..30_000),
                }),
                Kind::LargePacketsDropped => Some(Impairment::DropsLargePackets),
                _ => None,
            },
            links,
        }
    }

    /// Whether the server is known not to work around it. Such a run requires only safety, and full
    /// service after the fault.
    pub fn is_known_limit(&self) -> bool {
        match (self.case.kind, self.case.target) {
            // Pings that pass between the phases hide that the preferred member lacks a majority.
            (Kind::PartialPartition, Target::PreferredLeader) if self.case.is_intermittent => {
                let members = self.delays.len();
                let cuts = self
                    .links
                    .iter()
                    .filter(|(a, b)| *a == PREFERRED || *b == PREFERRED);
                members - cuts.count() <= members / 2
            }
            _ => false,
        }
    }

    /// Makes the followers' disks follow the leader's, which is all that [`Self::set_active`]
    /// changes. A write between the two calls reaches only the followers' disks.
    pub fn spread_stall(&self, world: &mut World) {
        let sync = world.hosts[self.leader].slowness.sync;
        for at in 0..self.delays.len() {
            if std::mem::replace(&mut world.hosts[at].slowness.sync, sync) != sync {
                world.poke(at);
            }
        }
    }

    /// Begins or ends the fault.
    pub fn set_active(&self, world: &mut World, is_active: bool) {
        world
            .trace
            .say(world.now, || format!("active {is_active}: {self:?}"));
        let is_cut = is_active && self.case.kind == Kind::PartialPartition;
        for (from, to) in self.links.iter().flat_map(|&(a, b)| [(a, b), (b, a)]) {
            world.network.cut(from, to, is_cut);
            world
                .network
                .impair(from, to, self.impairment.filter(|_| is_active));
        }
        for (at, &delay) in self.delays.iter().enumerate() {
            if self.case.kind == Kind::UniformlyStalledDisks && at != self.leader {
                continue;
            }
            let host = &mut world.hosts[at];
            host.slowness = Slowness::default();
            host.apply_delay = 0;
            let is_affected = self.case.kind.is_blameless() || self.sick.contains(&at);
            match self.case.kind {
                _ if !is_active || !is_affected => {}
                Kind::SlowSyncs | Kind::UniformlySlowDisks => host.slowness.sync = delay,
                Kind::HangingSyncs | Kind::UniformlyStalledDisks => host.slowness.sync = HANG,
                Kind::SlowWrites => host.slowness.write = delay,
                Kind::HangingWrites => host.slowness.write = HANG,
                Kind::SlowReads => host.slowness.read = delay,
                Kind::HangingReads => host.slowness.read = HANG,
                Kind::SlowApply => host.apply_delay = delay,
                Kind::LoadOnLeader => host.apply_delay = delay * Micros::from(at == self.leader),
                Kind::CpuThrottling => host.slowness.throttled = CPU_PERIOD - self.cpu_quota,
                // Every member stores and applies the load, but only the leader evaluates it.
                Kind::Overload => {
                    host.apply_delay = delay / 2;
                    host.slowness.sync = delay / 20;
                    if at == self.leader {
                        host.slowness.requests = delay / 4;
                        host.slowness.throttled = CPU_PERIOD / 10;
                    }
                }
                // Pipelined appends hide a distance, so links are probed only beside another symptom.
                Kind::DistantRegions if self.case.target != Target::Leader => {
                    host.slowness.sync = delay / 2;
                }
                Kind::LossyLinks
                | Kind::OneLossyLink
                | Kind::IsolatedLosses
                | Kind::NarrowLinks
                | Kind::LargePacketsDropped
                | Kind::PartialPartition
                | Kind::DistantRegions => {}
            }
            world.poke(at);
        }
    }
}
