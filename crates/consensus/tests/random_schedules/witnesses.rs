//! Random schedules with witnesses. They add long absences, stalled disks and emptied disks, and
//! check recoverability throughout. At intervals, a random majority must commit on its own.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use consensus::{Input, Membership, MembershipChange, NodeId, ProposalId};

use super::parameters::Dice;
use super::{Schedule, number_from_environment};
use crate::cluster::host::Host;
use crate::cluster::{Cluster, voters_with_witnesses};
use crate::recoverability::may_await_floor;

/// The ticks in which a majority must commit.
const RECOVERY_TICKS_MAX: usize = 600;

/// Coverage counters, which detect a test that has become vacuous.
#[derive(Debug, Default)]
struct Totals {
    resets: usize,
    snapshots: usize,
    log_batches: usize,
    joint_memberships: usize,
    emptied: usize,
    recoveries: usize,
    waits: usize,
}

impl Schedule {
    fn with_witnesses(seed: u64) -> Schedule {
        let mut dice = Dice(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
        let layouts = [(3, 1), (3, 1), (3, 1), (2, 0), (4, 2), (5, 1), (5, 2)];
        let (count, witnesses) = dice.pick(&layouts).unwrap();
        let mut cluster = Cluster::of(seed, &voters_with_witnesses(count, witnesses));
        let joiners = (count + 1..20).filter(|_| dice.roll(3) == 0);
        cluster.witnesses.extend(joiners.map(NodeId));
        Schedule::of(cluster, dice)
    }

    fn checked_steps(&mut self, count: usize) {
        for number in 0..count {
            self.step();
            // A violation lasts until a member catches up, which takes many steps.
            if number % 8 == 0 {
                self.cluster.check_recoverability();
            }
        }
        self.check_matching();
    }

    /// Runs without random faults, so that the floor and the logs move on. One member may be absent
    /// or have a stalled disk.
    fn calm_period(&mut self) {
        self.restart_crashed();
        let odd = self.dice.pick(&self.ids()).unwrap();
        let trouble = self.dice.roll(4);
        self.cluster
            .keep_links(|a, b| trouble > 1 || a != odd && b != odd);
        self.cluster.hosts.get_mut(&odd).unwrap().disk_stalled = trouble == 2;
        for _ in 0..10 + self.dice.roll(50) {
            let id = self.dice.pick(&self.ids()).unwrap();
            match self.dice.roll(8) {
                0..3 => self.propose(id),
                3..7 => self
                    .cluster
                    .compact(id, self.cluster.replica(id.0).applied()),
                _ if self.emptied.is_some() => self.replace_emptied(),
                _ => self.membership(id),
            }
            self.tick_and_settle();
        }
        self.cluster.hosts.get_mut(&odd).unwrap().disk_stalled = false;
    }

    fn tick_and_settle(&mut self) {
        for id in self.ids() {
            self.cluster.step(id, Input::Tick);
        }
        self.cluster.settle();
        self.cluster.check_recoverability();
    }

    /// Destroys a member's disk, if the others can replace it.
    fn empty_a_disk(&mut self) -> bool {
        let membership = self.cluster.committed_membership();
        let voters: Vec<NodeId> = membership.voters.iter().copied().collect();
        let id = self.dice.pick(&voters).unwrap();
        let is_settled = self.cluster.disks(&membership).memberships().len() == 1
            && self.cluster.hosts.values().all(|it| it.writes.is_empty());
        // Without the victim, a witness that awaits the floor could leave no quorum for the change.
        let knows_membership = |id: &NodeId| {
            let host = &self.cluster.hosts[id];
            let commit = host.hard_state.commit.max(host.applied_durable.index);
            self.cluster.checker.membership_as_of(commit) == membership
        };
        let is_tolerated = self.emptied.is_none()
            && voters.len() == 3
            && !may_await_floor(&membership)
            && membership.data_voters().iter().all(knows_membership);
        let change = self.replacement(&membership, id);
        if !is_settled || !is_tolerated || membership.changed(&change).is_err() {
            return false;
        }
        self.cluster.hosts.remove(&id);
        self.cluster.shipments.retain(|it| it.meta.leader != id);
        self.emptied = Some(id);
        true
    }

    fn replacement(&self, membership: &Membership, removes: NodeId) -> MembershipChange {
        let id = NodeId(membership.next_node_id);
        MembershipChange::Replace {
            id,
            context: Arc::from(&b"again"[..]),
            priority: 1,
            witness: self.cluster.witnesses.contains(&id),
            removes,
        }
    }

    pub(super) fn replace_emptied(&mut self) {
        let (Some(emptied), Some(leader)) = (self.emptied, self.cluster.leader()) else {
            return;
        };
        let membership = self.cluster.committed_membership();
        if !membership.members.contains_key(&emptied) {
            self.emptied = None;
            return;
        }
        let joiner = NodeId(membership.next_node_id);
        if !self.cluster.hosts.contains_key(&joiner) {
            self.cluster
                .add_host(Host::new(joiner, Membership::default()));
        }
        let change = self.replacement(&membership, emptied);
        let id = ProposalId(self.number());
        self.cluster
            .step(leader, Input::ProposeMembership { id, change });
    }

    /// Stops all members but a random minimal majority that has an electable voter, and restarts
    /// some of those. They must commit an entry, or report a witness that awaits the floor.
    fn require_recovery(&mut self, totals: &mut Totals) {
        // Complete the pending writes, so that the disks show every membership.
        for id in self.ids() {
            self.cluster.hosts.get_mut(&id).unwrap().disk_stalled = false;
        }
        self.cluster.settle();
        let membership = self.cluster.committed_membership();
        let disks = self.cluster.disks(&membership);
        let memberships = disks.memberships();
        let may_wait = memberships.iter().any(|it| may_await_floor(it));
        let is_electable = |id: &NodeId| {
            memberships
                .iter()
                .all(|it| it.voters.contains(id) && it.priority(*id) > 0)
        };
        let mut majorities = disks.majorities(&memberships);
        majorities.retain(|it| it.iter().any(is_electable));
        drop(disks);
        if majorities.is_empty() {
            return;
        }
        let majority: BTreeSet<NodeId> = majorities.swap_remove(self.dice.roll(majorities.len()));
        self.cluster.cut.clear();
        for id in self.ids() {
            if !majority.contains(&id) || self.dice.roll(2) == 0 {
                self.cluster.crash(id, 0);
            }
            if majority.contains(&id) && !self.cluster.is_up(id) {
                self.cluster.start(id);
            }
        }
        let committed = self.cluster.checker.committed_through();
        for _ in 0..RECOVERY_TICKS_MAX {
            if let Some(leader) = self.cluster.leader() {
                let replica = self.cluster.replica(leader.0);
                // The leader may not know yet that the last change is committed.
                let may_wait = may_wait || *replica.committed_membership() != membership;
                let progress = replica.progress();
                if may_wait
                    && majority
                        .iter()
                        .any(|id| progress.get(id).is_some_and(|it| it.awaits_floor))
                {
                    totals.waits += 1;
                    return;
                }
                self.propose(leader);
            }
            self.tick_and_settle();
            if self.cluster.checker.committed_through() > committed {
                totals.recoveries += 1;
                return;
            }
        }
        panic!(
            "liveness: {majority:?} commit nothing:\n{}",
            self.describe_replicas()
        );
    }
}

fn run(seed: u64, totals: &mut Totals) {
    let mut schedule = Schedule::with_witnesses(seed);
    for _ in 0..6 {
        schedule.calm_period();
        if schedule.dice.roll(3) == 0 {
            totals.emptied += usize::from(schedule.empty_a_disk());
        }
        let steps = schedule.dice.roll(600);
        schedule.checked_steps(steps);
        if schedule.dice.roll(2) == 0 {
            schedule.require_recovery(totals);
        }
    }
    schedule.cluster.cut.clear();
    schedule.restart_crashed();
    for _ in 0..RECOVERY_TICKS_MAX {
        if schedule.emptied.is_some() {
            schedule.replace_emptied();
            schedule.tick_and_settle();
        }
    }
    assert_eq!(schedule.emptied, None, "{}", schedule.describe_replicas());
    schedule.heal();
    let checker = &schedule.cluster.checker;
    totals.resets += checker.witness_resets;
    totals.snapshots += checker.snapshots;
    totals.log_batches += checker.log_batches;
    totals.joint_memberships += checker.joint_memberships();
}

/// `CONSENSUS_SEED=n` runs only seed n. Adding `CONSENSUS_SEEDS=m` runs m seeds, starting at n.
#[test]
fn random_schedules_with_witnesses_are_recoverable_and_live() {
    let first = number_from_environment("CONSENSUS_SEED", 0);
    let one = std::env::var("CONSENSUS_SEED").is_ok();
    let count = number_from_environment("CONSENSUS_SEEDS", if one { 1 } else { 200 });
    let mut totals = Totals::default();
    for seed in first..first + count {
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| run(seed, &mut totals))) {
            eprintln!("failed with CONSENSUS_SEED={seed}");
            resume_unwind(panic);
        }
    }
    println!("{count} schedules: {totals:?}");
    let count = usize::try_from(count).unwrap();
    let enough = totals.resets > count / 2
        && totals.snapshots > count / 2
        && totals.log_batches > count / 4
        && totals.joint_memberships > count / 8
        && totals.emptied > count / 20
        && totals.recoveries > count;
    assert!(one || enough, "the schedules do too little: {totals:?}");
}
