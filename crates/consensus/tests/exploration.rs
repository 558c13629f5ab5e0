//! Bounded exhaustive exploration of small clusters: see `explorer/mod.rs` for what is explored, reduced and checked.
//!
//! Small scenarios are explored exhaustively. The others are explored breadth first, up to a number
//! of states that `CONSENSUS_STATES=n` sets (`cargo test --release -p consensus --test main
//! exploration:: -- --nocapture` explores about 100,000 a second). Each test prints the number of
//! states and whether the search was exhaustive.

mod witnesses;

use std::sync::Arc;

use crate::explorer::node::{Event, Node};
use crate::explorer::{Budget, Explorer, Scenario, World};
use consensus::{Envelope, Member, Membership, MembershipChange, Message, NodeId, RoleName, Term};

/// The default state limit for scenarios that are too large to exhaust.
const STATES_MAX: usize = 30_000;
/// An upper bound on the states of the exhaustive scenarios.
const STATES_OF_SMALL_SCENARIOS: usize = 500_000;

fn membership(voters: &[u64], learners: &[u64]) -> Membership {
    let members = voters.iter().chain(learners);
    Membership {
        members: members
            .map(|id| (NodeId(*id), Member::new(Arc::from(&b""[..]))))
            .collect(),
        voters: voters.iter().copied().map(NodeId).collect(),
        outgoing: None,
        next_node_id: 9,
    }
}

fn nodes(membership: &Membership) -> Vec<Node> {
    let ids = membership.members.keys();
    ids.map(|id| Node::new(*id, membership.clone())).collect()
}

/// An idle cluster led by node 1.
fn led(membership: &Membership) -> World {
    let mut world = World::new(nodes(membership), Budget::default());
    world.settle(0, &Event::Timeout);
    world.settle(0, &Event::Heartbeat);
    assert_eq!(world.replica(0).role(), RoleName::Leader);
    assert_eq!(world.replica(1).commit(), world.replica(0).commit());
    world
}

/// Explores up to the state limit.
fn explore(name: &str, world: World, scenario: Scenario) {
    let states_max = std::env::var("CONSENSUS_STATES").ok();
    let states_max = states_max.and_then(|text| text.parse().ok());
    search(name, world, scenario, states_max.unwrap_or(STATES_MAX));
}

/// Explores every reachable state.
fn exhaust(name: &str, world: World, scenario: Scenario) {
    let exhausted = search(name, world, scenario, STATES_OF_SMALL_SCENARIOS);
    assert!(exhausted, "{name} has become too large");
}

fn search(name: &str, world: World, scenario: Scenario, states_max: usize) -> bool {
    let found = Explorer::new(scenario).explore(world, states_max);
    let all = if found.exhausted {
        ", all there are"
    } else {
        ""
    };
    println!(
        "{name}: {} states, up to {} events deep{all}; {} recoveries",
        found.states, found.depth, found.recoveries
    );
    found.exhausted
}

/// A scenario in which any node may time out, crash, or have a slow disk.
fn faults_on_any_node() -> Scenario {
    Scenario {
        time_out: vec![0, 1, 2],
        quiet: vec![0, 1, 2],
        crash: vec![0, 1, 2],
        lag: vec![0, 1, 2],
        ..Scenario::default()
    }
}

fn three() -> Membership {
    membership(&[1, 2, 3], &[])
}

fn reconfigure(promote: &[u64], remove: u64) -> Vec<MembershipChange> {
    vec![MembershipChange::Reconfigure {
        promote: promote.iter().copied().map(NodeId).collect(),
        remove: [NodeId(remove)].into(),
    }]
}

#[test]
fn an_election_and_a_crash() {
    let world = World::new(
        nodes(&three()),
        Budget {
            timeouts: 1,
            crashes: 1,
            lags: 1,
            ..Budget::default()
        },
    );
    let scenario = Scenario {
        time_out: vec![0],
        crash: vec![0, 1],
        lag: vec![0, 1],
        ..Scenario::default()
    };
    exhaust("an election and a crash", world, scenario);
}

#[test]
fn two_candidates() {
    let world = World::new(
        nodes(&three()),
        Budget {
            timeouts: 2,
            ..Budget::default()
        },
    );
    explore("two candidates", world, faults_on_any_node());
}

#[test]
fn two_candidates_and_a_voter_that_crashes() {
    let world = World::new(
        nodes(&three()),
        Budget {
            timeouts: 2,
            crashes: 1,
            lags: 1,
            ..Budget::default()
        },
    );
    let scenario = Scenario {
        time_out: vec![0, 2],
        crash: vec![1],
        lag: vec![1],
        ..Scenario::default()
    };
    explore("two candidates, a voter crashes", world, scenario);
}

#[test]
fn two_proposals_and_a_crash() {
    let world = led(&three()).with_budget(Budget {
        proposals: 2,
        crashes: 1,
        lags: 1,
        ..Budget::default()
    });
    let scenario = Scenario {
        crash: vec![1],
        lag: vec![1],
        ..Scenario::default()
    };
    exhaust("two proposals and a crash", world, scenario);
}

#[test]
fn a_proposal_and_a_change_of_leader() {
    let world = led(&three()).with_budget(Budget {
        proposals: 1,
        timeouts: 1,
        quiets: 1,
        ..Budget::default()
    });
    let scenario = Scenario {
        time_out: vec![2],
        quiet: vec![1],
        ..Scenario::default()
    };
    exhaust("a proposal and a change of leader", world, scenario);
}

#[test]
fn a_proposal_and_connections_that_are_reset() {
    let world = led(&three()).with_budget(Budget {
        proposals: 1,
        resets: 2,
        ..Budget::default()
    });
    exhaust(
        "a proposal and reset connections",
        world,
        faults_on_any_node(),
    );
}

#[test]
fn a_proposal_a_change_of_leader_and_a_follower_that_crashes() {
    let world = led(&three()).with_budget(Budget {
        proposals: 1,
        timeouts: 1,
        crashes: 1,
        lags: 1,
        ..Budget::default()
    });
    let scenario = Scenario {
        time_out: vec![2],
        crash: vec![1],
        lag: vec![1],
        ..Scenario::default()
    };
    explore(
        "a proposal, two leaders, a follower crashes",
        world,
        scenario,
    );
}

#[test]
fn a_proposal_a_change_of_leader_and_a_leader_that_crashes() {
    let world = led(&three()).with_budget(Budget {
        proposals: 1,
        timeouts: 1,
        crashes: 1,
        lags: 2,
        ..Budget::default()
    });
    let scenario = Scenario {
        time_out: vec![2],
        crash: vec![0],
        lag: vec![0],
        ..Scenario::default()
    };
    explore(
        "a proposal, two leaders, the first crashes",
        world,
        scenario,
    );
}

/// All faults combined; too large to explore exhaustively.
#[test]
fn two_proposals_a_change_of_leader_a_crash_and_a_partition() {
    let world = led(&three()).with_budget(Budget {
        proposals: 2,
        timeouts: 1,
        quiets: 1,
        crashes: 1,
        lags: 1,
        ..Budget::default()
    });
    explore(
        "two proposals, two leaders, a crash",
        world,
        faults_on_any_node(),
    );
}

/// The scenario of Figure 8 of the Raft paper, starting with logs that already conflict at index 2.
#[test]
fn entries_of_older_terms() {
    // Node 3 led term 3 and has seen term 4, which node 1 will lead.
    let disks: [(u64, &[u64]); 3] = [(3, &[1, 2]), (3, &[1]), (4, &[1, 3])];
    let nodes = (1..).zip(disks).map(|(id, (term, log))| {
        let id = NodeId(id);
        Node::with_log(id, three(), Term(term), log)
    });
    let world = World::new(
        nodes.collect(),
        Budget {
            timeouts: 2,
            quiets: 1,
            ..Budget::default()
        },
    );
    let scenario = Scenario {
        time_out: vec![0, 2],
        quiet: vec![1],
        cut: Some((0, 2)),
        ..Scenario::default()
    };
    explore("entries of older terms", world, scenario);
}

#[test]
fn a_joint_change_and_a_crash() {
    let world = led(&membership(&[1, 2], &[3])).with_budget(Budget {
        changes: 1,
        crashes: 1,
        lags: 1,
        ..Budget::default()
    });
    let scenario = Scenario {
        changes: reconfigure(&[3], 2),
        crash: vec![0],
        lag: vec![0],
        ..Scenario::default()
    };
    exhaust("a joint change and a crash", world, scenario);
}

#[test]
fn a_joint_change_and_a_change_of_leader() {
    let world = led(&membership(&[1, 2], &[3])).with_budget(Budget {
        changes: 1,
        timeouts: 1,
        quiets: 1,
        ..Budget::default()
    });
    let scenario = Scenario {
        changes: reconfigure(&[3], 2),
        ..faults_on_any_node()
    };
    exhaust("a joint change and two leaders", world, scenario);
}

#[test]
fn a_leader_that_is_removed_in_a_joint_change() {
    let world = led(&membership(&[1, 2], &[3])).with_budget(Budget {
        changes: 1,
        timeouts: 1,
        crashes: 1,
        lags: 1,
        ..Budget::default()
    });
    let scenario = Scenario {
        changes: reconfigure(&[3], 1),
        ..faults_on_any_node()
    };
    explore("a leader that leaves", world, scenario);
}

/// The old and the new voters are disjoint, so only the joint membership makes their quorums
/// overlap.
#[test]
fn a_sole_voter_is_replaced_by_two_others_and_crashes() {
    let world = led(&membership(&[1], &[2, 3])).with_budget(Budget {
        changes: 1,
        timeouts: 1,
        crashes: 1,
        lags: 3,
        ..Budget::default()
    });
    let scenario = Scenario {
        changes: reconfigure(&[2, 3], 1),
        time_out: vec![0],
        crash: vec![0],
        lag: vec![0],
        ..Scenario::default()
    };
    explore("from one voter to two others", world, scenario);
}

#[test]
fn a_sole_voter_is_replaced_by_two_others_that_campaign() {
    let world = led(&membership(&[1], &[2, 3])).with_budget(Budget {
        changes: 1,
        timeouts: 2,
        quiets: 1,
        crashes: 1,
        lags: 1,
        ..Budget::default()
    });
    let scenario = Scenario {
        changes: reconfigure(&[2, 3], 1),
        time_out: vec![0, 1],
        quiet: vec![2],
        crash: vec![0],
        lag: vec![0],
        ..Scenario::default()
    };
    explore("from one voter to two that campaign", world, scenario);
}

/// Three nodes in term 3 with these logs.
fn with_logs(logs: [&[u64]; 3]) -> World {
    let nodes = (1..)
        .zip(logs)
        .map(|(id, log)| Node::with_log(NodeId(id), three(), Term(3), log));
    World::new(nodes.collect(), Budget::default())
}

/// Times out node 2, which does not reach node 1, until it requests the log of node 3.
fn begin_fetch(world: &mut World) {
    let delays =
        |it: &Envelope| it.to == NodeId(1) || matches!(it.message, Message::LogRequest { .. });
    let requests = (0..20).any(|_| {
        world.settle_delaying(1, &Event::Timeout, delays);
        world.has_log_request()
    });
    assert!(requests, "no fetch begins");
}

#[test]
fn a_fetch_that_replaces_a_suffix_and_a_crash() {
    let mut world = with_logs([&[1], &[1, 2, 2], &[1, 1, 3]]);
    begin_fetch(&mut world);
    let world = world.with_budget(Budget {
        crashes: 1,
        lags: 2,
        ..Budget::default()
    });
    let scenario = Scenario {
        crash: vec![1, 2],
        lag: vec![1],
        cut: Some((0, 1)),
        ..Scenario::default()
    };
    exhaust("a fetch and a crash", world, scenario);
}

/// Figure 8 again: node 1 leads term 4 and can still commit the entry of term 2, which node 2 has
/// acknowledged and now replaces. `CONSENSUS_STATES=500000` exhausts it.
#[test]
fn a_fetch_that_replaces_an_acknowledged_entry() {
    let mut world = with_logs([&[1, 2], &[1], &[1, 3]]);
    // Node 2 rejects the leader's own entry once, and does not get it again.
    let appends = std::cell::Cell::new(0);
    world.settle_delaying(0, &Event::Timeout, |it| match it.message {
        Message::AppendRequest { .. } => {
            it.to == NodeId(3) || appends.replace(appends.get() + 1) >= 2
        }
        _ => false,
    });
    assert_eq!(world.replica(1).last().term, Term(2));
    begin_fetch(&mut world);
    let world = world.with_budget(Budget {
        heartbeats: 1,
        ..Budget::default()
    });
    explore("a fetch behind a leader", world, Scenario::default());
}

#[test]
fn a_fetch_of_a_joint_membership() {
    let mut world = led(&membership(&[1, 2, 3], &[4]));
    let change = Event::Change(reconfigure(&[4], 1).remove(0));
    world.settle_delaying(0, &change, |it| it.to != NodeId(3));
    world.settle(2, &Event::Quiet);
    begin_fetch(&mut world);
    let scenario = Scenario {
        cut: Some((0, 1)),
        ..Scenario::default()
    };
    explore("a fetch of a joint membership", world, scenario);
}
