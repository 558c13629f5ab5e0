//! How many terms a cluster goes through on a machine that is busy with other things.
//!
//! A disk that others keep writing to holds up every sync, and processors that others use keep processes waiting. Each by itself is
//! slow, and no reason for a new leader. Should one be needed all the same, one term has to do, however slow the disks are.

use crate::clusters::{SECOND, nothing};
use simulator::Random;
use simulator::clock::Micros;
use simulator::faults::leader;
use simulator::world::World;

const MEMBERS: usize = 3;
/// Clusters of each kind.
const SEEDS: u64 = 3;

fn term(world: &World) -> u64 {
    let nodes = world.machines.iter().filter_map(|it| it.node.as_ref());
    nodes.map(|node| node.replica().term().0).max().unwrap_or(0)
}

/// What keeps a machine busy: no sync ends sooner than after so long, and processes stand still so long at times.
#[derive(Clone, Copy, Debug)]
struct Busy {
    sync: Micros,
    pause: Micros,
}

/// Terms that a minute on such a machine takes, and the time without a leader in it.
fn minute(seed: u64, busy: Busy) -> (u64, Micros) {
    let mut world = crate::clusters::cluster(seed, MEMBERS, 2, 100);
    let mut random = Random::new(seed).split("busy");
    let before = term(&world);
    let (end, mut without) = (world.now + 60 * SECOND, 0);
    let mut next_pause = world.now;
    while world.now < end {
        for at in 0..MEMBERS {
            if busy.sync > 0 && world.now >= world.hosts[at].stalled_until + 1_000 {
                world.hosts[at].stalled_until = world.now + random.within(busy.sync / 2..busy.sync);
            }
        }
        if busy.pause > 0 && world.now >= next_pause {
            let at = random.below(MEMBERS as u64) as usize;
            world.pause(at, random.within(busy.pause / 4..busy.pause));
            next_pause = world.now + random.within(SECOND / 10..SECOND);
        }
        let slice = world.now + 1_000;
        world.run(slice, |_| false, nothing).expect("no finding");
        if leader(&world).is_none() {
            without += 1_000;
        }
    }
    (term(&world) - before, without)
}

/// The most terms of some clusters, and the longest time without a leader; prints both.
fn worst(busy: Busy) -> (u64, Micros) {
    let found: Vec<_> = (0..SEEDS).map(|seed| minute(seed, busy)).collect();
    let terms = found.iter().map(|(terms, _)| *terms).max();
    let without = found.iter().map(|(_, without)| *without).max();
    let (terms, without) = (terms.unwrap_or(0), without.unwrap_or(0));
    println!(
        "syncs of up to {} ms, pauses of up to {} ms: at most {terms} terms and {} ms without a leader in a minute",
        busy.sync / 1_000,
        busy.pause / 1_000,
        without / 1_000
    );
    (terms, without)
}

#[test]
fn slow_disks_alone_are_no_reason_for_a_new_leader() {
    for sync in [50_000, 1_000_000] {
        assert_eq!(worst(Busy { sync, pause: 0 }), (0, 0));
    }
}

/// A leader that stands still for longer than an election timeout is replaced, until the others have learnt that this is
/// how things are. Without that, and with candidates that give up before their votes are on disk, it was a hundred terms.
#[test]
#[ignore = "slow; .ci/run runs it"]
fn a_busy_machine_comes_to_keep_its_leader() {
    for (sync, pause) in [(0, 400_000), (200_000, 200_000), (1_000_000, 400_000)] {
        let (terms, without) = worst(Busy { sync, pause });
        assert!(terms <= 15, "{terms} terms");
        assert!(without <= 6 * SECOND, "{without} us without a leader");
    }
}
