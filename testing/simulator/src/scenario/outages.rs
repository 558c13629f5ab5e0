//! Scripted outages of two data members and a witness, which random faults rarely reach.
//!
//! The fixed workloads and all checkers run throughout. In the end the cluster must be whole again,
//! with every acknowledged insert and without the rejected ones. The seed draws the sizes, the
//! timing and the restarts in between.

mod cluster;
mod full_witness;

use std::collections::BTreeSet;
use std::path::Path;
use std::str::FromStr;

use consensus::{LogIndex, MembershipChange, NodeId, Replica, RoleName};
use database::ReadLevel;
use node::MembershipOutcome;
use platform::Clock;

use super::{Recovery, form, judge_at_rest, nothing};
use crate::Random;
use crate::clock::{Micros, SECOND};
use crate::faults::{Plan, is_electable};
use crate::world::{CheckResult, DATA_DIR, Death, World};
use cluster::{Cluster, PERIOD};

/// Operations of the fixed workloads.
pub(super) const OPERATIONS: u32 = 100;
const MEMBERS: usize = 3;
/// Its machine. Without witnesses, it is the third data member.
const WITNESS: usize = 2;
/// Acknowledged inserts that count as progress.
const PROGRESS: usize = 5;
/// Between two inserts during a failover, and so the resolution of its measurement.
const FAILOVER_PERIOD: Micros = 2_000;
/// Longer than a witness takes to remove entries below the floor.
const WAIT_FOR_RELEASE: Micros = 3 * SECOND;

/// The script of an outage run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    /// One data member is behind the leader's WAL when the leader is destroyed.
    FarBehind,
    /// The witness is behind the WAL, the other data member is down, and the leader restarts.
    AbsentWitness,
    /// A bit flips in the log that the witness keeps for an absent data member.
    CorruptWitness,
    /// Each machine in turn is destroyed and replaced, one of them at first in the wrong role.
    Replacements,
    /// A learner whose disk lags replaces a data member through a joint membership.
    JointChange,
    /// A second witness joins while a data member is absent, a third asks to, and a data member is
    /// destroyed.
    MoreWitnesses,
    /// A witness asks to join a cluster that is held at the previous feature level.
    Upgrade,
    /// The witness fills up beside an absent data member, which then returns.
    FullUntilReturn,
    /// The same, but the absent member is removed.
    FullUntilRemoval,
    /// The same, but an empty machine replaces the absent member.
    FullUntilReplacement,
    /// The same, but the witness's disk is enlarged.
    FullUntilResize,
    /// The same, but the leader is destroyed before the absent member returns.
    FullAndLeaderLost,
    /// The same, but other files take the witness's reserve before the absent member returns.
    FullWithoutReserve,
    /// The same, but the member runs with a hanging disk until it is removed.
    FullBesideSlowMember,
    /// The leader's process is killed.
    LeaderCrash,
    /// The leader's links are cut, so that the others must time out.
    LeaderCutOff,
    /// The leader's process is killed while a data member lacks the latest entries.
    LeaderCrashBesideStale,
}

impl Outage {
    /// In the order in which seeds enumerate them.
    pub const ALL: [Outage; 17] = [
        Outage::FarBehind,
        Outage::AbsentWitness,
        Outage::CorruptWitness,
        Outage::Replacements,
        Outage::JointChange,
        Outage::MoreWitnesses,
        Outage::Upgrade,
        Outage::FullUntilReturn,
        Outage::FullUntilRemoval,
        Outage::FullUntilReplacement,
        Outage::FullUntilResize,
        Outage::FullAndLeaderLost,
        Outage::FullWithoutReserve,
        Outage::FullBesideSlowMember,
        Outage::LeaderCrash,
        Outage::LeaderCutOff,
        Outage::LeaderCrashBesideStale,
    ];

    pub(super) fn of(seed: u64) -> Outage {
        Outage::ALL[(seed % Outage::ALL.len() as u64) as usize]
    }

    /// Whether it measures a failover. Only these scripts also run with three data members.
    pub fn is_failover(self) -> bool {
        matches!(
            self,
            Outage::LeaderCrash | Outage::LeaderCutOff | Outage::LeaderCrashBesideStale
        )
    }
}

impl FromStr for Outage {
    type Err = String;

    fn from_str(name: &str) -> Result<Outage, String> {
        let found = Outage::ALL.into_iter().find(|it| format!("{it:?}") == name);
        found.ok_or_else(|| format!("{name} is no outage; the outages are {:?}", Outage::ALL))
    }
}

pub(super) fn adapt(plan: &mut Plan, outage: Outage) {
    assert!(
        plan.witnesses > 0 || outage.is_failover(),
        "{outage:?} needs a witness"
    );
    (plan.members, plan.witnesses) = (MEMBERS, plan.witnesses.min(1));
    plan.non_voters = 0;
    plan.feature_levels.fill(node::FEATURE_LEVEL);
    plan.priorities.fill(1);
    if outage == Outage::Upgrade {
        (plan.members, plan.witnesses) = (MEMBERS - 1, 0);
        plan.feature_levels.fill(node::FEATURE_LEVEL_WITNESS - 1);
    }
    if outage.is_failover() {
        // The drawn settings would add flushes, snapshots and leases to some of the measurements.
        plan.settings.memtable_bytes = 512 << 10;
        plan.settings.log_retained_entries = 100_000;
        plan.settings.leases = false;
    } else {
        // Small segments fill and are removed within a few seconds of inserts.
        plan.settings.log_segment_bytes = 16 << 10;
        // With smaller memtables, a member that catches up flushes for longer than a script waits.
        plan.settings.memtable_bytes = plan.settings.memtable_bytes.max(8 << 10);
    }
}

/// Sets `recovery` if the script measures a failover.
pub(super) fn stages(
    world: &mut World,
    plan: &Plan,
    outage: Outage,
    random: &mut Random,
    recovery: &mut Option<Recovery>,
) -> CheckResult {
    form(world, plan.clone())?;
    world.begin_clients();
    let cluster = &mut Cluster::new(world);
    cluster.expect_writes(PROGRESS, "without a fault")?;
    cluster.insert_for(random.within(SECOND / 10..SECOND / 2))?;
    let result = match outage {
        Outage::FarBehind => far_behind(cluster, random),
        Outage::AbsentWitness => absent_witness(cluster, random),
        Outage::Replacements => replacements(cluster, random),
        Outage::JointChange => joint_change(cluster, random),
        Outage::CorruptWitness => corrupt_witness(cluster),
        Outage::MoreWitnesses => more_witnesses(cluster, random),
        Outage::Upgrade => upgrade(cluster),
        Outage::FullUntilReturn
        | Outage::FullUntilRemoval
        | Outage::FullUntilReplacement
        | Outage::FullUntilResize
        | Outage::FullWithoutReserve
        | Outage::FullBesideSlowMember
        | Outage::FullAndLeaderLost => full_witness::run(cluster, outage, random),
        Outage::LeaderCrash | Outage::LeaderCutOff | Outage::LeaderCrashBesideStale => {
            failover(cluster, outage, random).map(|time| {
                let fault = format!("{outage:?}");
                *recovery = Some(Recovery { fault, time });
            })
        }
    };
    result.map_err(|finding| format!("{outage:?}: {finding}"))?;
    cluster.expect_writes(PROGRESS, "after the outage")?;
    if cluster.world.machines[WITNESS].is_witness {
        check_is_no_copy(cluster)?;
    }
    judge_at_rest(cluster.world)?;
    cluster.check_inserts()
}

/// Checks that the witness counts as a copy of the data neither for reads nor for a numeric `w`.
fn check_is_no_copy(cluster: &mut Cluster<'_>) -> CheckResult {
    if cluster.serves_read(WITNESS, ReadLevel::Local)? {
        return Err("the witness serves a local read".to_owned());
    }
    if let Ok(index) = cluster.ask(WITNESS, |node, done| node.read_index(done))? {
        return Err(format!("the witness offers to read at entry {index}"));
    }
    let applied_by = cluster.ask(cluster.leader()?, |node, done| node.applied_by(1, 0, done))?;
    if applied_by.contains(&cluster.replica(WITNESS).id()) {
        return Err("the witness counts among the members that have applied a write".to_owned());
    }
    Ok(())
}

/// The data members that stay down, if a witness is behind the leader's WAL and the floor is too
/// low for its reset. Beside exactly two data voters, it waits only if a learner is among them.
pub(super) fn awaited_by_witness(world: &World) -> Vec<usize> {
    let off_at = |id| world.place(id).filter(|at| world.hosts[*at].off);
    let awaited = awaited_members(world, |id| off_at(id).is_some());
    awaited.into_iter().filter_map(off_at).collect()
}

/// Like [`awaited_by_witness`], but only if no majority runs without the waiting witnesses.
pub(super) fn awaited_by_writes(world: &World) -> Vec<usize> {
    if can_commit(world) {
        return Vec::new();
    }
    awaited_by_witness(world)
}

/// Whether a witness waits for a member whose data is destroyed, and the removal of that member
/// needs the witness. Only a forced reconfiguration helps then, which no run has.
pub(super) fn needs_forced_reconfiguration(world: &World) -> bool {
    let is_destroyed = |id| {
        let host = world.place(id).map(|at| &world.hosts[at]);
        host.is_some_and(|it| it.wiped || it.damaged == Some(id))
    };
    let withholds_reset = |leading: &Replica| leading.progress().values().any(|it| it.awaits_floor);
    newest_leader(world).is_some_and(withholds_reset)
        && !can_commit(world)
        && !awaited_members(world, is_destroyed).is_empty()
}

/// The absent data members, if a witness waits for them.
fn awaited_members(world: &World, is_absent: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
    let Some(leading) = newest_leader(world) else {
        return Vec::new();
    };
    let membership = leading.committed_membership();
    let data = (membership.members.keys().copied()).filter(|id| !membership.is_witness(*id));
    let (voters, learners): (Vec<NodeId>, Vec<NodeId>) =
        data.clone().partition(|id| membership.is_voter(*id));
    let waits = replicas(world).any(|it| is_witness_behind(it, leading))
        && leading.witness_floor() < leading.first_index().previous()
        && voters.iter().any(|id| is_absent(*id))
        && (voters.len() > 2 || learners.into_iter().any(&is_absent));
    data.filter(|id| waits && is_absent(*id)).collect()
}

/// Whether a majority runs without the witnesses that are behind the leader's WAL.
fn can_commit(world: &World) -> bool {
    newest_leader(world).is_some_and(|leading| {
        let follows =
            |id| replicas(world).any(|it| it.id() == id && !is_witness_behind(it, leading));
        leading.membership().has_quorum(follows)
    })
}

fn replicas(world: &World) -> impl Iterator<Item = &Replica> {
    (world.machines.iter()).filter_map(|it| Some(it.node.as_ref()?.replica()))
}

/// Without the witness, it may be unable to become writable.
fn newest_leader(world: &World) -> Option<&Replica> {
    let leaders = replicas(world).filter(|it| it.role() == RoleName::Leader);
    leaders.max_by_key(|it| it.term())
}

/// Whether `replica` is a witness that lacks entries which `leading` has removed from its WAL.
fn is_witness_behind(replica: &Replica, leading: &Replica) -> bool {
    leading.membership().is_witness(replica.id())
        && replica.last().index < leading.first_index().previous()
}

/// Checks that a cluster at rest accepts writes while each voter in turn is down, if the others
/// are a majority and one of them is electable.
pub(super) fn stop_each_voter(world: &mut World) -> CheckResult {
    world.end_maintenance(usize::MAX);
    let cluster = &mut Cluster::new(world);
    // The smallest drawn memtables are flushed more slowly than the usual inserts fill them.
    cluster.period = 10 * PERIOD;
    for at in 0..cluster.world.machines.len() {
        // Waiting for a write first lets the promotion of a learner finish.
        cluster.expect_writes(1, "at rest")?;
        // A voter of higher priority may be taking over.
        cluster.until("there is no leader at rest", |it| it.leader().is_ok())?;
        let membership = cluster.replica(cluster.leader()?).membership();
        let machines = cluster.world.machines.iter();
        let mut running: Vec<_> = machines.filter_map(|it| it.member()).collect();
        running.retain(|id| membership.voters.contains(id));
        let Some(victim) = cluster.world.machines[at].member() else {
            continue;
        };
        let others = || running.iter().filter(|id| **id != victim);
        if running.contains(&victim)
            && others().count() > membership.voters.len() / 2
            && others().any(|id| is_electable(membership, *id))
        {
            cluster.stop(at, Death::PowerLost)?;
            cluster.expect_writes(1, &format!("while machine {at} is down"))?;
            cluster.start(at)?;
            cluster.await_voter(at)?;
        }
    }
    Ok(())
}

/// The machines of the leader and of the other data member.
fn data_members(cluster: &Cluster<'_>) -> Result<(usize, usize), String> {
    let leading = cluster.leader()?;
    Ok((leading, usize::from(leading == 0)))
}

fn far_behind(cluster: &mut Cluster<'_>, random: &mut Random) -> CheckResult {
    let (leading, absent) = data_members(cluster)?;
    let end = cluster.stop(absent, Death::PowerLost)?;
    cluster.truncate_beyond(&[leading], end)?;
    // Neither may forget across a restart what the absent member lacks.
    for at in [leading, WITNESS] {
        if random.chance(1, 2) {
            cluster.restart(at)?;
            cluster.expect_writes(50, &format!("after the restart of machine {at}"))?;
        }
    }
    cluster.insert_for(random.within(1..SECOND))?;
    cluster.destroy(leading)?;
    if random.chance(1, 2) {
        cluster.restart(WITNESS)?;
    }
    cluster.start(absent)?;
    cluster.expect_writes(PROGRESS, "on the member that was far behind")?;
    cluster.check_inserts()?;
    cluster.start(leading)?;
    cluster.await_voter(leading)?;
    // Once both data members have the entries, the witness must release them.
    let last = cluster.replica(WITNESS).last().index;
    cluster.truncate_beyond(&[WITNESS], last)
}

fn absent_witness(cluster: &mut Cluster<'_>, random: &mut Random) -> CheckResult {
    let end = cluster.stop(WITNESS, Death::PowerLost)?;
    cluster.truncate_beyond(&[0, 1], end)?;
    cluster.insert_for(random.within(1..SECOND / 2))?;
    let (leading, other) = data_members(cluster)?;
    cluster.stop(other, Death::PowerLost)?;
    // These inserts leave entries that only the leader has.
    cluster.insert_for(random.within(1..SECOND / 10))?;
    cluster.restart(leading)?;
    cluster.start(WITNESS)?;
    if random.chance(2, 3) {
        // The power fails before the witness has flushed its new position, or between that flush
        // and the reset of its WAL.
        let awaits_flush = random.chance(1, 2);
        let is_reset = |world: &World| {
            world.machines[WITNESS].node.as_ref().is_some_and(|node| {
                let flushed = node.reader().engine().durable_version();
                let start = node.replica().first_index().previous();
                start > end && (!awaits_flush || flushed >= Some(start.0))
            })
        };
        if !(cluster.world).run(cluster.world.now + 5 * SECOND, is_reset, nothing)? {
            return Err("the witness is not reset".to_owned());
        }
        if !awaits_flush {
            cluster.insert_for(random.within(1..2_000))?;
        }
        cluster.restart(WITNESS)?;
    }
    cluster.expect_writes(PROGRESS, "with a restarted leader and a stale witness")?;
    if random.chance(1, 2) {
        // The witness's new log must continue the other member's.
        cluster.destroy(leading)?;
        cluster.start(other)?;
        cluster.expect_writes(PROGRESS, "after the loss of the leader")?;
        cluster.start(leading)?;
    } else {
        cluster.start(other)?;
    }
    [leading, other]
        .into_iter()
        .try_for_each(|at| cluster.await_voter(at))
}

fn corrupt_witness(cluster: &mut Cluster<'_>) -> CheckResult {
    let (leading, absent) = data_members(cluster)?;
    let end = cluster.stop(absent, Death::PowerLost)?;
    cluster.truncate_beyond(&[leading], end)?;
    cluster.expect_writes(100, "without a data member")?;
    cluster.world.hosts[WITNESS].damaged = cluster.world.machines[WITNESS].member();
    cluster.stop(WITNESS, Death::Killed)?;
    let (disk, wal) = (
        &cluster.world.machines[WITNESS].disk,
        Path::new(DATA_DIR).join("wal"),
    );
    let flipped = disk.flip_synced_bit(&wal, true, |_| true);
    flipped.ok_or("the witness has no WAL")?;
    // It must not return under its id with a shorter log, which the checkers would see.
    cluster.switch_on(WITNESS);
    cluster.insert_for(SECOND / 2)?;
    cluster.start(absent)?;
    [absent, WITNESS]
        .into_iter()
        .try_for_each(|at| cluster.await_voter(at))
}

fn replacements(cluster: &mut Cluster<'_>, random: &mut Random) -> CheckResult {
    let mut machines: Vec<usize> = (0..MEMBERS).collect();
    random.shuffle(&mut machines);
    let mistyped = random.index(MEMBERS);
    for at in machines {
        cluster.destroy(at)?;
        cluster.expect_writes(1 + random.index(40), &format!("without machine {at}"))?;
        if at == mistyped {
            cluster.world.machines[at].is_witness ^= true;
            cluster.expect_no_admission(at, "a replacement in the wrong role")?;
            cluster.world.machines[at].is_witness ^= true;
            cluster.world.wipe(at);
        }
        cluster.start(at)?;
        cluster.await_voter(at)?;
    }
    Ok(())
}

fn joint_change(cluster: &mut Cluster<'_>, random: &mut Random) -> CheckResult {
    let new = cluster.world.add_machine(false, node::FEATURE_LEVEL);
    cluster.world.hosts[new].non_voting = true;
    cluster.start(new)?;
    cluster.until("the learner does not catch up", |it| {
        it.node(new).status().caught_up
    })?;
    // The learner answers heartbeats but stores nothing, while the witness releases its log.
    let stall_ends = cluster.world.now + WAIT_FOR_RELEASE;
    cluster.world.hosts[new].stalled_until = stall_ends;
    cluster.insert_for(WAIT_FOR_RELEASE - SECOND / 2)?;
    let old = random.index(WITNESS);
    let (promoted, removed) = (cluster.replica(new).id(), cluster.replica(old).id());
    cluster.world.promotions_requested.insert(promoted);
    loop {
        let change = MembershipChange::Reconfigure {
            promote: BTreeSet::from([promoted]),
            remove: BTreeSet::from([removed]),
        };
        match cluster.change(change)? {
            MembershipOutcome::Applied { .. } => break,
            _ if cluster.world.now < stall_ends + 5 * SECOND => cluster.insert_for(SECOND / 20)?,
            outcome => return Err(format!("the joint change fails under load: {outcome:?}")),
        }
    }
    let kept = usize::from(old == 0);
    cluster.destroy(kept)?;
    cluster.expect_writes(PROGRESS, "on the promoted member")?;
    cluster.start(kept)?;
    cluster.await_voter(kept)
}

fn more_witnesses(cluster: &mut Cluster<'_>, random: &mut Random) -> CheckResult {
    // The new witness's log must not start after the absent member's ends.
    let (leading, absent) = data_members(cluster)?;
    cluster.truncate_beyond(&[leading], LogIndex(0))?;
    let end = cluster.stop(absent, Death::PowerLost)?;
    if random.chance(1, 2) {
        cluster.truncate_beyond(&[leading], end)?;
    }
    let second = cluster.add_witness();
    cluster.start(second)?;
    cluster.insert_for(SECOND)?;
    cluster.start(absent)?;
    cluster.await_voter(second)?;
    cluster.await_voter(absent)?;
    let third = cluster.add_witness();
    cluster.expect_no_admission(third, "a third witness beside two data members")?;
    cluster.world.hosts[third].off = true;
    // The removal of its predecessor would leave the witnesses a majority.
    let (_, lost) = data_members(cluster)?;
    cluster.destroy(lost)?;
    cluster.expect_no_admission(lost, "a replacement beside two witnesses")?;
    cluster.remove(cluster.replica(second).id())?;
    cluster.await_voter(lost)
}

fn upgrade(cluster: &mut Cluster<'_>) -> CheckResult {
    let witness = cluster.add_witness();
    for at in 0..witness {
        cluster.expect_no_admission(witness, "a witness beside a member at level 10")?;
        cluster.world.hosts[at].feature_level = node::FEATURE_LEVEL;
        cluster.restart(at)?;
    }
    cluster.await_voter(witness)
}

/// Returns the time from the fault until a new insert is acknowledged.
fn failover(
    cluster: &mut Cluster<'_>,
    outage: Outage,
    random: &mut Random,
) -> Result<Micros, String> {
    // The drawn clocks are days apart. A leader that is ahead first waits for the others' clocks.
    let clocks = || cluster.world.machines.iter().map(|it| &it.clock);
    let latest = clocks().map(Clock::wall_ms).max().unwrap_or(0);
    clocks().for_each(|clock| clock.jump_wall(latest - clock.wall_ms()));
    cluster.insert_for(SECOND / 5)?;
    cluster.period = FAILOVER_PERIOD;
    cluster.insert_for(random.within(10_000..60_000))?;
    let (leading, other) = data_members(cluster)?;
    if outage == Outage::LeaderCrashBesideStale {
        cluster.cut(leading, [other], true);
        cluster.insert_for(random.within(20_000..50_000))?;
    }
    if outage == Outage::LeaderCutOff {
        cluster.cut(leading, 0..MEMBERS, true);
    } else {
        // The stale member notices the end of the process as the other one does.
        cluster.cut(leading, [other], false);
        cluster.stop(leading, Death::Killed)?;
    }
    let time = cluster.expect_writes(1, "after the failure of the leader")?;
    cluster.period = PERIOD;
    cluster.cut(leading, 0..MEMBERS, false);
    cluster.start(leading)?;
    Ok(time)
}
