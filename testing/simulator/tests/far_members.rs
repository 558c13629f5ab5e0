//! How many terms it takes to replace a leader that was killed, among members near each other and far apart.
//!
//! More than one means that somebody gave up before the votes could be there, or that two campaigned at once: each such term
//! is a round trip and more without a leader.

use std::sync::Arc;

use crate::clusters::{SECOND, nothing, until};
use parking_lot::Mutex;
use simulator::clock::Micros;
use simulator::faults::leader;
use simulator::network::NetworkConditions;
use simulator::world::{Death, World};

/// Clusters of each kind.
const SEEDS: u64 = 8;
/// Leaders killed one after another in one cluster.
const KILLS: usize = 3;

fn term(world: &World, at: usize) -> u64 {
    let node = world.machines[at].node.as_ref();
    node.map_or(0, |node| node.replica().term().0)
}

/// What it took to replace a leader: terms, and the time until the next one takes writes.
struct Election {
    terms: u64,
    time: Micros,
}

/// Kills one leader after another of a cluster whose members' messages take `way` to arrive.
fn elections(seed: u64, members: usize, way: Micros) -> Vec<Election> {
    let mut world = crate::clusters::cluster(seed, members, 1, 0);
    world.network.set_conditions(NetworkConditions {
        delay_min: way,
        delay_max: way + way / 10 + 100,
        ..NetworkConditions::FAIR
    });
    let mut found = Vec::new();
    for _ in 0..KILLS {
        // Everybody is up, follows and has heard so.
        let rest = world.now + 3 * SECOND;
        world.run(rest, |_| false, nothing).expect("no finding");
        assert!(until(&mut world, |world| leader(world).is_some()));
        let old = leader(&world).expect("somebody leads");
        let (before, since) = (term(&world, old), world.now);
        world.hosts[old].off = true;
        world.die(old, Death::Killed).expect("no finding");
        assert!(until(&mut world, |world| leader(world).is_some()));
        let new = leader(&world).expect("somebody leads");
        found.push(Election {
            terms: term(&world, new) - before,
            time: world.now - since,
        });
        world.hosts[old].off = false;
        world.plan_start(1_000, old);
    }
    found
}

/// Elections that took one term, and all of them; prints what the others took.
fn in_one_term(members: usize, way: Micros, seeds: u64) -> (usize, usize) {
    let found: Vec<Election> = (0..seeds)
        .flat_map(|seed| elections(seed, members, way))
        .collect();
    let mut times: Vec<Micros> = found.iter().map(|election| election.time / 1_000).collect();
    times.sort_unstable();
    let mut terms: Vec<u64> = found.iter().map(|election| election.terms).collect();
    terms.sort_unstable();
    let one = terms.iter().filter(|terms| **terms == 1).count();
    println!(
        "{members} members, {} ms there and back: {one} of {} elections in one term, at most {} terms; {} ms in the middle, \
         {} ms at most",
        way * 2 / 1_000,
        terms.len(),
        terms[terms.len() - 1],
        times[times.len() / 2],
        times[times.len() - 1],
    );
    (one, terms.len())
}

/// A far follower asks the leader, which asks the others: two round trips, which may be longer than an election timeout.
#[test]
fn a_read_at_a_far_member_is_answered_however_long_that_takes() {
    let mut world = crate::clusters::cluster(1, 3, 1, 0);
    for way in [80_000, 140_000] {
        world.network.set_conditions(NetworkConditions {
            delay_min: way,
            delay_max: way + 1_000,
            ..NetworkConditions::FAIR
        });
        let rest = world.now + 3 * SECOND;
        world.run(rest, |_| false, nothing).expect("no finding");
        let leader = leader(&world).expect("somebody leads");
        let follower = (leader + 1) % 3;
        let answer = Arc::new(Mutex::new(None));
        let told = answer.clone();
        let node = world.machines[follower].node.as_ref().expect("it runs");
        node.read_index(Box::new(move |read| *told.lock() = Some(read)));
        world.poke(follower);
        assert!(until(&mut world, |_| answer.lock().is_some()));
        assert!(matches!(*answer.lock(), Some(Ok(_))), "{way} us apart");
    }
}

#[test]
fn nine_elections_of_ten_take_one_term_however_far_the_members_are() {
    let clusters = [
        (3, 200),
        (3, 80_000),
        (3, 140_000),
        (5, 200),
        (5, 80_000),
        (5, 140_000),
    ];
    let found = clusters.map(|(members, way)| in_one_term(members, way, SEEDS));
    for ((one, all), cluster) in found.into_iter().zip(clusters) {
        assert!(one * 10 >= all * 9, "{one} of {all}: {cluster:?}");
    }
}
