//! Scenarios with witnesses. In every state, each majority must be able to recover alone, which
//! also covers the loss of any other member's disk.

use std::sync::Arc;

use consensus::{Envelope, LogIndex, Membership, MembershipChange, NodeId};

use super::{exhaust, explore, led, membership, nodes, reconfigure};
use crate::explorer::node::{ELECTION_TICKS_MAX, Event, Node};
use crate::explorer::{Budget, Scenario, World};

/// Like [`membership`], with these members as witnesses.
fn with_witnesses(voters: &[u64], learners: &[u64], witnesses: &[u64]) -> Membership {
    let mut membership = membership(voters, learners);
    for (id, member) in &mut membership.members {
        member.witness = witnesses.contains(&id.0);
    }
    membership
}

fn two_and_a_witness() -> Membership {
    with_witnesses(&[1, 2, 3], &[], &[3])
}

/// Node 1 commits an entry and announces the result, while `absent` receives nothing.
fn commit_without(world: &mut World, absent: u64) {
    let is_lost = |it: &Envelope| it.to == NodeId(absent);
    world.settle_delaying(0, &Event::Propose(9), is_lost);
    world.settle_delaying(0, &Event::Heartbeat, is_lost);
    world.lose_delayed();
    assert_eq!(world.replica(0).commit(), world.replica(0).last().index);
}

#[test]
fn a_witness_compacts_while_members_are_slow() {
    let world = led(&two_and_a_witness()).with_budget(Budget {
        proposals: 1,
        heartbeats: 1,
        compactions: 2,
        crashes: 1,
        lags: 1,
        ..Budget::default()
    });
    let scenario = Scenario {
        compact: vec![0, 2],
        crash: vec![1],
        lag: vec![1],
        ..Scenario::default()
    };
    exhaust("a witness compacts", world, scenario);
}

#[test]
fn a_stale_data_member_fetches_from_a_witness() {
    let mut world = led(&two_and_a_witness());
    commit_without(&mut world, 2);
    commit_without(&mut world, 2);
    world.settle(1, &Event::Quiet);
    let world = world.with_budget(Budget {
        timeouts: 1,
        compactions: 1,
        crashes: 1,
        lags: 1,
        ..Budget::default()
    });
    let scenario = Scenario {
        time_out: vec![2],
        compact: vec![2],
        crash: vec![1, 2],
        lag: vec![1],
        down: vec![0],
        ..Scenario::default()
    };
    exhaust("a fetch from a witness", world, scenario);
}

/// The witness has two uncommitted entries. Node 2 fetches them, or node 1 replaces them.
#[test]
fn the_uncommitted_suffix_of_a_witness_is_fetched_or_replaced() {
    let logs: [&[u64]; 3] = [&[1, 3], &[1], &[1, 2, 2]];
    let nodes = (1..)
        .zip(logs)
        .map(|(id, log)| Node::with_log(NodeId(id), two_and_a_witness(), consensus::Term(3), log));
    let budget = Budget {
        timeouts: 2,
        heartbeats: 1,
        compactions: 1,
        ..Budget::default()
    };
    let scenario = Scenario {
        time_out: vec![0, 1],
        compact: vec![0, 2],
        ..Scenario::default()
    };
    explore(
        "the suffix of a witness",
        World::new(nodes.collect(), budget),
        scenario,
    );
}

#[test]
fn a_restarted_leader_resets_a_witness_that_crashes() {
    let mut world = led(&two_and_a_witness());
    commit_without(&mut world, 3);
    world.settle(0, &Event::Compact);
    world.settle(0, &Event::Crash { kept: 0 });
    world.settle(2, &Event::Quiet);
    assert_eq!(world.replica(0).witness_floor(), LogIndex(0));
    let world = world.with_budget(Budget {
        timeouts: 1,
        heartbeats: 1,
        crashes: 1,
        lags: 1,
        ..Budget::default()
    });
    let scenario = Scenario {
        time_out: vec![0],
        crash: vec![2],
        lag: vec![2],
        down: vec![1],
        ..Scenario::default()
    };
    exhaust("a reset by a restarted leader", world, scenario);
}

#[test]
fn a_data_member_needs_a_snapshot_or_the_log_of_a_witness() {
    let mut world = led(&two_and_a_witness());
    commit_without(&mut world, 2);
    world.settle(0, &Event::Compact);
    let world = world.with_budget(Budget {
        heartbeats: 2,
        compactions: 1,
        crashes: 1,
        lags: 1,
        ..Budget::default()
    });
    let scenario = Scenario {
        compact: vec![2],
        crash: vec![1],
        lag: vec![1],
        ..Scenario::default()
    };
    exhaust("a snapshot beside a witness", world, scenario);
}

/// The removal may be rolled back, so the floor must not pass node 2 before it is committed.
#[test]
fn an_absent_data_member_is_removed() {
    let mut world = led(&two_and_a_witness());
    commit_without(&mut world, 2);
    let world = world.with_budget(Budget {
        changes: 1,
        heartbeats: 1,
        compactions: 1,
        crashes: 1,
        lags: 1,
        ..Budget::default()
    });
    let scenario = Scenario {
        changes: vec![MembershipChange::Remove(NodeId(2))],
        compact: vec![2],
        crash: vec![0],
        lag: vec![0],
        down: vec![1],
        ..Scenario::default()
    };
    exhaust("a removal beside a witness", world, scenario);
}

#[test]
fn a_data_member_is_replaced_in_a_joint_change() {
    let mut world = led(&with_witnesses(&[1, 2, 3], &[4], &[3]));
    commit_without(&mut world, 2);
    let world = world.with_budget(Budget {
        changes: 1,
        proposals: 1,
        heartbeats: 1,
        compactions: 1,
        ..Budget::default()
    });
    let scenario = Scenario {
        changes: reconfigure(&[4], 2),
        compact: vec![2],
        down: vec![1],
        ..Scenario::default()
    };
    explore("a joint change beside a witness", world, scenario);
}

#[test]
fn a_witness_is_replaced_in_a_joint_change() {
    let mut world = led(&with_witnesses(&[1, 2, 3], &[4], &[3, 4]));
    commit_without(&mut world, 4);
    commit_without(&mut world, 2);
    let world = world.with_budget(Budget {
        changes: 1,
        heartbeats: 1,
        compactions: 2,
        ..Budget::default()
    });
    let scenario = Scenario {
        changes: reconfigure(&[4], 3),
        compact: vec![0, 3],
        down: vec![1],
        ..Scenario::default()
    };
    exhaust("a joint change of witnesses", world, scenario);
}

/// The witness has dropped entries that learner 4 lacks. After a restart, the leader does not know.
#[test]
fn a_slow_data_learner_is_promoted() {
    for restarts in [false, true] {
        let mut world = led(&with_witnesses(&[1, 2, 3], &[4], &[3]));
        let is_lost = |it: &Envelope| it.to == NodeId(4);
        commit_without(&mut world, 4);
        commit_without(&mut world, 4);
        for _ in 0..5 * ELECTION_TICKS_MAX {
            world.settle_delaying(0, &Event::Heartbeat, is_lost);
        }
        assert_eq!(world.replica(2).witness_floor(), world.replica(0).commit());
        world.lose_delayed();
        world.settle(2, &Event::Compact);
        if restarts {
            world.settle(0, &Event::Crash { kept: 0 });
            world.settle(2, &Event::Quiet);
            world.settle_delaying(0, &Event::Timeout, is_lost);
        }
        let world = world.with_budget(Budget {
            changes: 1,
            heartbeats: 1,
            ..Budget::default()
        });
        let scenario = Scenario {
            changes: vec![MembershipChange::Promote(NodeId(4))],
            down: vec![1],
            ..Scenario::default()
        };
        exhaust("a slow learner beside a witness", world, scenario);
    }
}

/// Node 2 has lost its disk, and rejoins as node 9.
#[test]
fn an_emptied_data_member_rejoins() {
    let mut all = nodes(&two_and_a_witness());
    all.push(Node::new(NodeId(9), Membership::default()));
    let mut world = World::new(all, Budget::default());
    world.settle(0, &Event::Timeout);
    commit_without(&mut world, 2);
    let replace = Event::Change(MembershipChange::Replace {
        id: NodeId(9),
        context: Arc::from(&b""[..]),
        priority: 1,
        witness: false,
        removes: NodeId(2),
    });
    world.settle(0, &Event::Compact);
    world.settle_delaying(0, &replace, |it| it.to != NodeId(3) && it.to != NodeId(1));
    let world = world.with_budget(Budget {
        changes: 1,
        heartbeats: 1,
        compactions: 1,
        ..Budget::default()
    });
    let scenario = Scenario {
        changes: vec![MembershipChange::Promote(NodeId(9))],
        compact: vec![2],
        down: vec![1],
        ..Scenario::default()
    };
    exhaust("an emptied data member", world, scenario);
}
