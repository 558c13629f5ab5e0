//! Recoverability and liveness of clusters with witnesses.
//!
//! Both depend only on the disks, so each combination of disks is checked once. For liveness, every
//! minimal majority is restarted without the other nodes, as if those were destroyed. It must elect
//! a leader and commit a new entry.

use std::collections::BTreeSet;

use consensus::{Envelope, LogIndex, NodeId};

use super::World;
use super::node::{ELECTION_TICKS_MAX, Event, hash_of};
use crate::recoverability::{Disks, may_await_floor};

/// The time in which a majority must recover. It allows for a stalemate and a lost snapshot.
const RECOVERY_TICKS_MAX: u32 = 30 * ELECTION_TICKS_MAX;

/// The hashes of what has been checked.
#[derive(Default)]
pub struct Recoveries {
    clusters: BTreeSet<u64>,
    majorities: BTreeSet<u64>,
}

impl Recoveries {
    pub fn count(&self) -> usize {
        self.majorities.len()
    }

    pub fn check(&mut self, world: &World) {
        let (history, nodes) = (&world.history, world.nodes.iter());
        if !nodes
            .clone()
            .any(|node| node.replica.membership().has_witness())
        {
            return;
        }
        let hashes: Vec<u64> = nodes.clone().map(|node| node.disk_hash()).collect();
        if !self
            .clusters
            .insert(hash_of(&(&hashes, &history.committed)))
        {
            return;
        }
        let disks = Disks {
            disks: nodes.map(|node| (node.replica.id(), node.disk())).collect(),
            commit: LogIndex(history.committed.len() as u64),
            term_of: |index: LogIndex| history.committed[index.previous().0 as usize].0,
            membership: &history.membership,
        };
        disks.check();
        let memberships = disks.memberships();
        let may_wait = memberships.iter().any(|it| may_await_floor(it));
        for majority in disks.majorities(&memberships) {
            let places: Vec<usize> = majority.iter().map(|id| world.place_of(*id)).collect();
            let hashes: Vec<u64> = places.iter().map(|place| hashes[*place]).collect();
            if self.majorities.insert(hash_of(&hashes)) {
                assert!(
                    recovers(world.clone(), &majority, may_wait),
                    "liveness: {majority:?} commit nothing after a restart"
                );
            }
        }
    }
}

/// With `may_wait`, it is enough that a leader reports a witness that awaits the floor.
fn recovers(mut world: World, majority: &BTreeSet<NodeId>, may_wait: bool) -> bool {
    let places: Vec<usize> = majority.iter().map(|id| world.place_of(*id)).collect();
    let is_lost = |it: &Envelope| !majority.contains(&it.to);
    let committed = world.history.committed.len();
    for place in &places {
        world.settle_delaying(*place, &Event::Crash { kept: 0 }, is_lost);
    }
    (0..RECOVERY_TICKS_MAX).any(|_| {
        for place in &places {
            world.settle_delaying(*place, &Event::Heartbeat, is_lost);
        }
        let mut progress = places.iter().flat_map(|it| world.replica(*it).progress());
        world.history.committed.len() > committed
            || may_wait && progress.any(|(_, it)| it.awaits_floor)
    })
}
