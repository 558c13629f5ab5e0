//! Failover between distant members: the time until the next write is acknowledged, and the number
//! of terms that it takes.
//!
//! The aim is five round trips after detection, in one term, nine times in ten. Four are the
//! minimum: pre-vote, vote, the new leader's first entry and the write. Detection ends when the
//! first voter starts a pre-vote.
//!
//! `FAILOVER_SEEDS=25 cargo test -p simulator far_members -- --nocapture` prints a larger sample.

use std::sync::Arc;
use std::time::Duration;

use consensus::{Replica, RoleName};
use node::ProposeOutcome;
use parking_lot::Mutex;
use simulator::checkers;
use simulator::clock::Micros;
use simulator::faults::{Fault, leader};
use simulator::scenario::{Settings, run_planned};
use simulator::world::{Death, World};
use state_machine::Command;

use crate::clusters::{SECOND, formed, nothing, unformed, until};

const MS: Micros = 1_000;
/// The time between two writes before a failure, which leave the followers' logs unequal.
const WRITE_PERIOD: Micros = 20 * MS;

/// The region of each voter.
type Layout = &'static [usize];

/// Regions 0, 1 and 2 form a triangle with unequal sides. All other pairs are the full round trip
/// apart.
const LAYOUTS: [(&str, Layout); 5] = [
    ("3 equidistant", &[3, 4, 5]),
    ("1+1+1", &[0, 1, 2]),
    ("2+1", &[0, 0, 2]),
    ("5 equidistant", &[3, 4, 5, 6, 7]),
    ("2+2+1", &[0, 0, 1, 1, 2]),
];

fn seeds() -> u64 {
    std::env::var("FAILOVER_SEEDS").map_or(1, |it| it.parse().expect("a number"))
}

fn round_trip_between(a: usize, b: usize, longest: Micros) -> Micros {
    match (a.min(b), a.max(b)) {
        _ if a == b => 0,
        (0, 1) => longest * 4 / 10,
        (1, 2) => longest * 8 / 10,
        _ => longest,
    }
}

/// The seed also decides in which region the first leader is.
fn cluster(seed: u64, layout: Layout, longest: Micros) -> World {
    let mut world = unformed(seed, layout.len(), 1, 0);
    let region = |at: usize| layout[(at + seed as usize) % layout.len()];
    for a in 0..layout.len() {
        for b in 0..a {
            let round_trip = round_trip_between(region(a), region(b), longest);
            world.network.set_round_trip(a, b, round_trip);
        }
    }
    formed(world)
}

fn pass(world: &mut World, time: Micros) {
    let end = world.now + time;
    world.run(end, |_| false, nothing).expect("no finding");
}

fn replica(world: &World, at: usize) -> &Replica {
    world.machines[at].node.as_ref().expect("it runs").replica()
}

fn write(world: &mut World, at: usize) -> Arc<Mutex<Option<ProposeOutcome>>> {
    let outcome = Arc::new(Mutex::new(None));
    let slot = outcome.clone();
    let node = world.machines[at].node.as_ref().expect("it runs");
    let done = Box::new(move |outcome| *slot.lock() = Some(outcome));
    node.propose(Command::time_mark(1).encode(), done);
    world.poke(at);
    outcome
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Failure {
    /// The leader's process dies and its connections are reset.
    Killed,
    /// The leader is partitioned without notice, and its messages in flight are lost.
    CutOff,
}

#[derive(Clone, Copy, Debug)]
struct Failover {
    terms: u64,
    detection: Micros,
    /// From detection until a write is acknowledged.
    recovery: Micros,
}

/// Makes a leader under load fail, measures the failover, and brings the member back.
fn fail_over(world: &mut World, failure: Failure) -> Failover {
    pass(world, 2 * SECOND);
    let old = leader(world).expect("the cluster has a leader");
    for _ in 0..10 {
        write(world, old);
        pass(world, WRITE_PERIOD);
    }
    let others: Vec<usize> = (0..world.machines.len()).filter(|at| *at != old).collect();
    let (term, failed_at) = (replica(world, old).term(), world.now);
    match failure {
        Failure::Killed => {
            world.hosts[old].off = true;
            world.die(old, Death::Killed).expect("no finding");
        }
        Failure::CutOff => {
            for other in &others {
                world.network.cut(old, *other, true);
                world.network.cut(*other, old, true);
            }
        }
    }
    assert!(until(world, |world| {
        let mut roles = others.iter().map(|at| replica(world, *at).role());
        roles.any(|role| role == RoleName::PreCandidate)
    }));
    let detected_at = world.now;
    let successor = |world: &World| leader(world).filter(|at| *at != old);
    let new = loop {
        assert!(until(world, |world| successor(world).is_some()));
        let new = successor(world).expect("it was just found");
        let outcome = write(world, new);
        assert!(until(world, |_| outcome.lock().is_some()));
        if matches!(*outcome.lock(), Some(ProposeOutcome::Applied { .. })) {
            break new;
        }
    };
    let failover = Failover {
        terms: replica(world, new).term().0 - term.0,
        detection: detected_at - failed_at,
        recovery: world.now - detected_at,
    };
    world.network.mend();
    world.hosts[old].off = false;
    world.plan_start(MS, old);
    failover
}

/// Prints a row of the table for each layout and kind of failure, and returns all failovers.
fn measure(round_trip: Micros) -> Vec<Failover> {
    let mut all = Vec::new();
    for (name, layout) in LAYOUTS {
        let (mut killed, mut cut_off) = (Vec::new(), Vec::new());
        for seed in 0..seeds() {
            let mut world = cluster(seed, layout, round_trip);
            for _ in 0..2 {
                killed.push(fail_over(&mut world, Failure::Killed));
                cut_off.push(fail_over(&mut world, Failure::CutOff));
            }
        }
        for (failure, found) in [("killed", killed), ("cut off", cut_off)] {
            let summary = summary(&found, round_trip);
            println!("{} ms, {name}, {failure}: {summary}", round_trip / MS);
            all.extend(found);
        }
    }
    println!("{} ms, all: {}", round_trip / MS, summary(&all, round_trip));
    all
}

fn summary(found: &[Failover], round_trip: Micros) -> String {
    let percentile = |percent: usize, of: fn(&Failover) -> Micros| {
        let mut times: Vec<Micros> = found.iter().map(of).collect();
        times.sort_unstable();
        times[(times.len() * percent).div_ceil(100) - 1]
    };
    let [median, high, most] = [50, 90, 100]
        .map(|percent| percentile(percent, |it| it.recovery) as f64 / round_trip as f64);
    format!(
        "of {}, {} in one term and {} within the aim; median detection {} ms; then {median:.1} \
         (median), {high:.1} (p90), {most:.1} (max) round trips",
        found.len(),
        found.iter().filter(|it| it.terms == 1).count(),
        within_aim(found, round_trip),
        percentile(50, |it| it.detection) / MS,
    )
}

fn within_aim(found: &[Failover], round_trip: Micros) -> usize {
    let meets = |it: &&Failover| it.terms == 1 && it.recovery <= 5 * round_trip;
    found.iter().filter(meets).count()
}

fn assert_aim(round_trip: Micros) {
    let found = measure(round_trip);
    let met = within_aim(&found, round_trip);
    assert!(met * 10 >= found.len() * 9, "{met} of {found:?}");
}

#[test]
fn failover_meets_the_aim_at_20_ms() {
    assert_aim(20 * MS);
}

#[test]
fn failover_meets_the_aim_at_80_ms() {
    assert_aim(80 * MS);
}

#[test]
fn failover_meets_the_aim_at_150_ms() {
    assert_aim(150 * MS);
}

#[test]
fn failover_meets_the_aim_at_300_ms() {
    assert_aim(300 * MS);
}

/// On a LAN, syncs and ticks outweigh the round trips.
#[test]
fn failover_on_a_lan_takes_one_term_and_two_ticks_after_detection() {
    let found = measure(MS);
    let quick =
        |it: &&Failover| it.terms == 1 && it.detection <= 300 * MS && it.recovery <= 20 * MS;
    assert!(found.iter().filter(quick).count() * 10 >= found.len() * 9);
}

/// A follower asks the leader, which asks a quorum: two round trips.
#[test]
fn a_read_at_a_distant_follower_is_answered() {
    let mut world = cluster(1, LAYOUTS[0].1, 300 * MS);
    pass(&mut world, SECOND);
    let follower = (leader(&world).expect("the cluster has a leader") + 1) % 3;
    let answer = Arc::new(Mutex::new(None));
    let slot = answer.clone();
    let node = world.machines[follower].node.as_ref().expect("it runs");
    node.read_index(Box::new(move |read| *slot.lock() = Some(read)));
    world.poke(follower);
    assert!(until(&mut world, |_| answer.lock().is_some()));
    assert!(matches!(*answer.lock(), Some(Ok(_))));
}

/// A lost packet holds up a connection until its retransmission arrives.
#[test]
fn a_stall_of_one_round_trip_does_not_depose_a_distant_leader() {
    let mut world = cluster(1, LAYOUTS[0].1, 300 * MS);
    pass(&mut world, 2 * SECOND);
    let old = leader(&world).expect("the cluster has a leader");
    let term = replica(&world, old).term();
    for machine in &world.machines {
        let timeout = machine.node.as_ref().expect("it runs").election_timeout();
        let expected = Duration::from_millis(490)..=Duration::from_millis(540);
        assert!(expected.contains(&timeout), "{timeout:?}");
    }
    for other in (0..3).filter(|at| *at != old) {
        let resumes = world.now + (150 + 300) * MS;
        world.network.clog(old, other, resumes);
        world.network.clog(other, old, resumes);
    }
    let end = world.now + 2 * SECOND;
    let is_in_doubt = |world: &World| (0..3).any(|at| replica(world, at).leader().is_none());
    assert_eq!(world.run(end, is_in_doubt, nothing), Ok(false));
    assert_eq!(replica(&world, old).term(), term);
}

#[test]
fn random_faults_between_distant_members_find_nothing() {
    for seed in 0..3 * seeds() {
        let way = [40 * MS, 75 * MS, 150 * MS][seed as usize % 3];
        let report = run_planned(seed, &Settings::default(), checkers::all(), |plan| {
            plan.conditions.delay_min += way;
            plan.conditions.delay_max += way;
            plan.faults.retain(|it| *it != Fault::NetworkConditions);
        });
        assert_eq!(report.finding, None, "seed {seed}");
    }
}
