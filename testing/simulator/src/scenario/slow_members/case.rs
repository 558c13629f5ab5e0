//! The fault of a slowness run. Consecutive seeds enumerate the combinations of kind, pattern and
//! target, and draw the severity.

use node::HealthCause;

use crate::Random;
use crate::clock::Micros;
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
}

const KINDS: [Kind; 16] = [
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
];

impl Kind {
    /// Whether it is a condition of the whole cluster, in which no member is sick.
    pub fn is_uniform(self) -> bool {
        matches!(
            self,
            Kind::UniformlySlowDisks | Kind::Overload | Kind::DistantRegions | Kind::LoadOnLeader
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
pub(super) struct Case {
    pub kind: Kind,
    pub target: Target,
    pub is_intermittent: bool,
}

impl Case {
    pub fn of(seed: u64) -> Case {
        let kinds = KINDS.len() as u64;
        let round = seed / kinds;
        Case {
            kind: KINDS[(seed % kinds) as usize],
            target: [Target::Leader, Target::PreferredLeader, Target::Follower]
                [(round % 3) as usize],
            is_intermittent: round % 6 >= 3,
        }
    }
}

/// A case on particular machines.
#[derive(Debug)]
pub(super) struct SlowFault {
    pub case: Case,
    /// A minority. Empty for uniform conditions and partitions.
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
        let links = pairs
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
        if is_partition || case.kind.is_uniform() {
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
                Kind::LossyLinks => Some(Impairment::Lossy {
                    percent: random.within(10..30),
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
            let host = &mut world.hosts[at];
            host.slowness = Slowness::default();
            host.apply_delay = 0;
            let is_affected = self.case.kind.is_uniform() || self.sick.contains(&at);
            match self.case.kind {
                _ if !is_active || !is_affected => {}
                Kind::SlowSyncs | Kind::UniformlySlowDisks => host.slowness.sync = delay,
                Kind::HangingSyncs => host.slowness.sync = HANG,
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
                | Kind::NarrowLinks
                | Kind::LargePacketsDropped
                | Kind::PartialPartition
                | Kind::DistantRegions => {}
            }
            world.poke(at);
        }
    }
}
