//! A run in which the cluster must work around a slow minority while the fault lasts.
//!
//! It observes write latency, the leader and its term, which members offer reads, and when a
//! successor campaigns. The fixed workloads run across the start of the fault, with all safety
//! checkers.
//!
//! No latency is required while a partition leaves no voter that can win an election. For the other
//! exceptions, see `SlowFault::is_known_limit`.

mod case;
mod writer;

use std::ops::Range;

use database::topology::Listing;

use super::{form, judge_at_rest, nothing, positions};
use crate::Random;
use crate::clock::{Micros, SECOND};
use crate::faults::{Plan, leader, separate_regions};
use crate::world::{CheckResult, World};
pub use case::Cases;
use case::{Case, Kind, PREFERRED, SlowFault, Target};
use writer::{PERIOD, Sample, Writer};

/// Operations of the fixed workloads: enough to span a handover.
pub(super) const OPERATIONS: u32 = 200;
const WARM_UP: Micros = 2 * SECOND;
const FAULT_DURATION: Micros = 8 * SECOND;
/// Long enough for the first leader to end its probation and lead again.
const LONG_FAULT_DURATION: Micros = 20 * SECOND;
/// How long a follower misses writes before it becomes the hub of a partition.
const HUB_ISOLATION: Micros = SECOND / 2;
/// The phases of an intermittent fault.
const ACTIVE: Range<Micros> = 600_000..1_500_000;
const INACTIVE: Range<Micros> = 100_000..300_000;
/// From the start of a lasting fault of a machine until write latency is normal.
const RECOVERY_MAX: Micros = 2 * SECOND;
/// The same for an intermittent fault, and for a network fault, which can make a transfer fail.
const IRREGULAR_RECOVERY_MAX: Micros = 5 * SECOND;
/// From the campaign of a sick leader's healthy successor until it or another voter leads.
const SUCCESSION_MAX: Micros = 300_000;
/// From the start of a fault until the sick members offer no reads.
const WITHDRAWAL_MAX: Micros = 5 * SECOND;
/// From the end of a fault until all members offer reads, and the preferred one leads.
const RETURN_MAX: Micros = 120 * SECOND;
/// Normal latency is twice the healthy median plus this. Group commit may hold a write for 5 ms
/// even when no round is in flight. A real member wakes when that time ends, but a simulated one
/// only at its next tick, within 10 ms.
const LATENCY_SLACK: Micros = 5_000 + 10_000;
/// Further latency with a witness: a slow data member that has just caught up makes the leader
/// batch for its witnesses.
const WITNESS_SLACK: Micros = 10_000;

/// How long a fault of the leader kept write latency above normal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// The kind of fault, and whether it was intermittent.
    pub fault: String,
    /// From the start of the fault to the first write from which on all were normal.
    pub time: Micros,
}

pub(super) fn adapt(plan: &mut Plan, case: Case) {
    // Three members have few partial partitions.
    let members_min = if case.kind == Kind::PartialPartition {
        5
    } else {
        3
    };
    plan.members = plan.members.max(members_min);
    plan.non_voters = 0;
    plan.feature_levels.fill(node::FEATURE_LEVEL);
    plan.priorities.fill(1);
    if case.target == Target::PreferredLeader {
        plan.priorities[PREFERRED] = 3;
    }
    // With the drawn sizes, the measured writes would stall on flushes without any fault.
    plan.settings.memtable_bytes = 512 << 10;
    plan.settings.log_segment_bytes = 256 << 10;
    // Snapshot transfers bypass slow disks and links.
    plan.settings.log_retained_entries = 100_000;
}

/// Sets `recovery` once it is measured, also if it is too long.
pub(super) fn stages(
    world: &mut World,
    plan: &Plan,
    case: Case,
    random: &mut Random,
    recovery: &mut Option<Recovery>,
) -> CheckResult {
    if case.kind == Kind::DistantRegions {
        separate_regions(world, random.within(20_000..150_000));
        // Two followers in one region would commit sooner than the leader does.
        if random.chance(1, 2) {
            world.network.set_round_trip(1, 2, 0);
        }
    }
    form(world, plan.clone())?;
    let mut run = MeasuredCluster {
        world,
        case,
        writer: Writer::default(),
    };
    let result = run.through_fault(random, recovery);
    result.map_err(|finding| format!("{case:?}: {finding}: {}", positions(world)))?;
    judge_at_rest(world)
}

struct MeasuredCluster<'w> {
    world: &'w mut World,
    case: Case,
    writer: Writer,
}

impl MeasuredCluster<'_> {
    fn through_fault(
        &mut self,
        random: &mut Random,
        recovery: &mut Option<Recovery>,
    ) -> CheckResult {
        self.await_full_service()?;
        self.write_for(WARM_UP)?;
        let healthy = median(&self.writer.take_samples()).ok_or("writes fail without a fault")?;
        self.world.begin_clients();
        self.write_for(random.within(SECOND / 4..SECOND))?;
        self.writer.take_samples();

        let first = leader(self.world).ok_or("there is no leader without a fault")?;
        let mut fault = SlowFault::draw(self.case, self.world.machines.len(), first, random);
        if let Some(hub) = fault.hub {
            self.leave_behind(hub)?;
        }
        let recoverable_since = self.inject(&mut fault, random)?;
        let samples = self.writer.take_samples();
        if self.case.kind.is_blameless() {
            // No write can commit while all syncs hang.
            if self.case.kind != Kind::UniformlyStalledDisks {
                median(&samples).ok_or("most writes fail")?;
            }
        } else if recoverable_since + self.recovery_max() < self.world.now {
            let has_witness = self.world.machines.iter().any(|it| it.is_witness);
            let normal = 2 * healthy + LATENCY_SLACK + WITNESS_SLACK * u64::from(has_witness);
            let is_slow = |it: &&Sample| it.latency.is_none_or(|latency| latency > normal);
            let recovered = samples
                .iter()
                .rfind(is_slow)
                .map_or(0, |it| it.began + PERIOD);
            let time = recovered.saturating_sub(recoverable_since);
            let pattern = match (fault.is_known_limit(), self.case.is_intermittent) {
                (true, _) => "known limit",
                (false, true) => "intermittent",
                (false, false) => "lasting",
            };
            *recovery = (self.case.target != Target::Follower).then(|| Recovery {
                fault: format!("{:?}, {pattern}", self.case.kind),
                time,
            });
            if time > self.recovery_max() && !fault.is_known_limit() {
                return Err(format!(
                    "write latency exceeds {normal} us after {time} us of the fault"
                ));
            }
        }
        fault.set_active(self.world, false);
        if self.case.kind == Kind::UniformlyStalledDisks {
            fault.spread_stall(self.world);
        }
        self.await_full_service()
    }

    /// Makes the log of the follower `at` stale.
    fn leave_behind(&mut self, at: usize) -> CheckResult {
        let isolate = |world: &mut World, is_cut: bool| {
            for other in (0..world.machines.len()).filter(|other| *other != at) {
                world.network.cut(at, other, is_cut);
                world.network.cut(other, at, is_cut);
            }
        };
        isolate(self.world, true);
        self.write_for(HUB_ISOLATION)?;
        isolate(self.world, false);
        Ok(())
    }

    /// Runs for the duration of the fault. Returns the time since which a voter has been electable.
    fn inject(&mut self, fault: &mut SlowFault, random: &mut Random) -> Result<Micros, String> {
        let began = self.world.now;
        let term = highest_term(self.world);
        let may_relapse =
            self.case.target == Target::PreferredLeader || self.case.kind == Kind::LoadOnLeader;
        let duration = if may_relapse {
            LONG_FAULT_DURATION
        } else {
            FAULT_DURATION
        };
        let mut recoverable_since = began;
        let mut is_active = false;
        let mut next_switch = began;
        while self.world.now < began + duration {
            if self.world.now >= next_switch {
                is_active = !is_active;
                fault.set_active(self.world, is_active);
                next_switch += match (self.case.is_intermittent, is_active) {
                    (false, _) => duration,
                    (true, true) => random.within(ACTIVE),
                    (true, false) => random.within(INACTIVE),
                };
            }
            self.write_for(PERIOD)?;
            if self.case.kind == Kind::UniformlyStalledDisks {
                fault.spread_stall(self.world);
            }
            self.check_succession(&fault.sick)?;
            match self.case.kind {
                // A partition has no sick side, so any member may lose its role.
                Kind::PartialPartition if has_electable_voter(self.world, self.case) => {}
                Kind::PartialPartition => recoverable_since = self.world.now,
                Kind::LoadOnLeader => {
                    if let Some(at) = leader(self.world).filter(|at| *at != fault.leader) {
                        fault.leader = at;
                        fault.set_active(self.world, is_active);
                    }
                    // The preferred member gets the leadership back, and must then keep it.
                    let returns = u64::from(self.case.target == Target::PreferredLeader);
                    if highest_term(self.world) > term + 1 + returns {
                        return Err("a handover that did not help is repeated".to_owned());
                    }
                }
                _ if fault.is_known_limit() => {}
                _ => self.check_roles(&fault.sick, term, self.world.now - began)?,
            }
        }
        Ok(recoverable_since)
    }

    /// Checks that the campaign of a sick leader's healthy successor ends without an election
    /// timeout, which the fault has lengthened.
    fn check_succession(&mut self, sick: &[usize]) -> CheckResult {
        let Some((candidate, term, began)) = self.world.successor_campaign else {
            return Ok(());
        };
        let leader = leader(self.world).and_then(|at| self.world.machines[at].node.as_ref());
        let has_ended = leader.is_some_and(|node| node.replica().term() >= term);
        if has_ended || sick.is_empty() || sick.contains(&candidate) {
            self.world.successor_campaign = None;
        } else if self.world.now > began + SUCCESSION_MAX {
            return Err(format!(
                "no leader follows the campaign of machine {candidate}"
            ));
        }
        Ok(())
    }

    /// Checks who leads and who offers reads, `elapsed` after a fault began in `term`.
    fn check_roles(&self, sick: &[usize], term: u64, elapsed: Micros) -> CheckResult {
        let keeps_leader = sick.is_empty() || self.case.target == Target::Follower;
        if keeps_leader && highest_term(self.world) != term {
            return Err("a healthy leader is replaced".to_owned());
        }
        if elapsed < WITHDRAWAL_MAX && !keeps_leader {
            return Ok(());
        }
        if let Some(at) = leader(self.world).filter(|at| sick.contains(at)) {
            return Err(format!(
                "sick machine {at} leads after {elapsed} us of the fault"
            ));
        }
        let cause = self.case.kind.cause().filter(|_| elapsed >= WITHDRAWAL_MAX);
        // Without a healthy secondary, a sick member stays listed, and only reports its sickness.
        let leading = leader(self.world);
        let is_substitute = |at| !sick.contains(&at) && Some(at) != leading;
        let has_substitute = data_machines(self.world).any(is_substitute);
        for at in data_machines(self.world) {
            let named = self.world.database(at).and_then(|it| it.status().unhealthy);
            let is_in_rotation =
                offers_reads(self.world, at) && (has_substitute || named.is_none());
            match (sick.contains(&at), is_in_rotation) {
                (true, true) if cause.is_some() => {
                    return Err(format!("sick machine {at} is in the read rotation"));
                }
                // A leader's verdict can come before the slowest probe has enough samples.
                (true, false)
                    if cause.is_some()
                        && keeps_leader
                        && !self.case.is_intermittent
                        && named != cause =>
                {
                    return Err(format!("sick machine {at} names the cause {named:?}"));
                }
                (false, false) => {
                    return Err(format!("healthy machine {at} has left the read rotation"));
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn recovery_max(&self) -> Micros {
        let is_irregular = matches!(
            self.case.kind,
            Kind::LossyLinks
                | Kind::NarrowLinks
                | Kind::LargePacketsDropped
                | Kind::PartialPartition
        );
        if is_irregular || self.case.is_intermittent {
            IRREGULAR_RECOVERY_MAX
        } else {
            RECOVERY_MAX
        }
    }

    /// Waits until all members offer reads, and the preferred one leads.
    fn await_full_service(&mut self) -> CheckResult {
        let end = self.world.now + RETURN_MAX;
        let may_lead =
            |at: usize, case: Case| at == PREFERRED || case.target != Target::PreferredLeader;
        loop {
            let absent = data_machines(self.world).find(|at| !offers_reads(self.world, *at));
            let problem = match absent {
                Some(at) => format!("machine {at} does not return to the read rotation"),
                None if leader(self.world).is_some_and(|at| may_lead(at, self.case)) => {
                    return Ok(());
                }
                None => "no member of the highest priority leads".to_owned(),
            };
            if self.world.now >= end {
                return Err(problem);
            }
            self.write_for(PERIOD)?;
        }
    }

    fn write_for(&mut self, duration: Micros) -> CheckResult {
        for _ in 0..duration.div_ceil(PERIOD) {
            self.writer.write(self.world);
            let until = self.world.now + PERIOD;
            self.world.run(until, |_| false, nothing)?;
        }
        Ok(())
    }
}

/// The median latency; `None` if most writes did not succeed.
fn median(samples: &[Sample]) -> Option<Micros> {
    let mut latencies: Vec<Micros> = samples.iter().filter_map(|it| it.latency).collect();
    latencies.sort_unstable();
    latencies.get(samples.len() / 2).copied()
}

fn data_machines(world: &World) -> impl Iterator<Item = usize> {
    (0..world.machines.len()).filter(|at| !world.machines[*at].is_witness)
}

/// Whether drivers would select the member for reads.
fn offers_reads(world: &World, at: usize) -> bool {
    let view = world.database(at).map(|it| it.view());
    view.is_some_and(|view| view.is_readable() && view.listing != Listing::Hidden)
}

fn highest_term(world: &World) -> u64 {
    let nodes = world.machines.iter().filter_map(|it| it.node.as_ref());
    nodes.map(|node| node.replica().term().0).max().unwrap_or(0)
}

/// Whether a data member reaches a majority. A phase of an intermittent partition can end before a
/// log fetch begins, so there the logs of that majority must be no newer than the voter's.
fn has_electable_voter(world: &World, case: Case) -> bool {
    let members = world.machines.len();
    let log_end = |at: usize| {
        let last = world.machines[at].node.as_ref()?.replica().last();
        Some((last.term, last.index))
    };
    data_machines(world).any(|candidate| {
        let votes = |at: &usize| {
            !world.network.is_cut(candidate, *at)
                && (!case.is_intermittent || log_end(*at) <= log_end(candidate))
        };
        (0..members).filter(votes).count() > members / 2
    })
}

#[cfg(test)]
mod tests {
    use super::Recovery;
    use crate::checkers;
    use crate::scenario::{Settings, Workload, run};

    fn judge(case: &str) -> Option<Recovery> {
        let settings = Settings {
            workload: Workload::Slowness,
            cases: format!("{case},Lasting").parse().unwrap(),
            members: Some(3),
            operations: Some(20),
            ..Settings::default()
        };
        let report = run(0, &settings, checkers::all());
        assert_eq!(report.finding, None);
        report.recovery
    }

    #[test]
    #[ignore = "slow; .ci/run runs it"]
    fn a_leader_with_slow_syncs_is_replaced_until_it_recovers_despite_its_priority() {
        let recovery = judge("SlowSyncs,PreferredLeader").unwrap();
        assert_ne!(recovery.time, 0, "the fault had no effect");
    }

    #[test]
    #[ignore = "slow; .ci/run runs it"]
    fn a_follower_whose_reads_hang_leaves_the_read_rotation_and_returns() {
        judge("HangingReads,Follower");
    }

    #[test]
    #[ignore = "slow; .ci/run runs it"]
    fn a_leader_whose_losses_hold_up_the_health_reports_is_replaced() {
        let settings = Settings {
            workload: Workload::Slowness,
            cases: "LossyLinks,Leader,Lasting".parse().unwrap(),
            ..Settings::default()
        };
        assert_eq!(run(1160, &settings, checkers::all()).finding, None);
    }

    #[test]
    #[ignore = "slow; .ci/run runs it"]
    fn uniformly_slow_disks_cause_no_handover() {
        judge("UniformlySlowDisks,Leader");
    }
}
