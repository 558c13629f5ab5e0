//! What a witness costs, counted in ticks and messages. Every message and every sync takes a tick.

use std::sync::Arc;

use consensus::{Input, Membership, MembershipChange, Message, NodeId, Proposal, ProposalId};

use crate::cluster::host::Host;
use crate::cluster::{Cluster, voters_with_witnesses};

/// Ticks every replica, and completes the messages and the I/O that were pending before.
fn tick(cluster: &mut Cluster) {
    let under_way = cluster.network.len();
    for id in cluster.hosts.keys().copied().collect::<Vec<_>>() {
        cluster.step(id, Input::Tick);
        for _ in 0..cluster.hosts[&id].writes.len() {
            cluster.sync(id);
        }
        cluster.report_applied(id);
        cluster.answer_fetch(id);
    }
    for _ in 0..under_way {
        cluster.deliver(0);
    }
}

fn propose(cluster: &mut Cluster, leader: NodeId, bytes: usize) {
    let payload = Arc::from(vec![0; bytes]);
    let id = ProposalId(0);
    cluster.step(leader, Input::Propose(vec![Proposal { id, payload }]));
}

/// Three voters of which the last `witnesses` are witnesses, idle and led by member 1.
fn led(seed: u64, witnesses: u64) -> Cluster {
    let mut cluster = Cluster::of(seed, &voters_with_witnesses(3, witnesses));
    cluster.tells = false;
    while cluster.leader().is_none() {
        cluster.step(NodeId(1), Input::Tick);
        cluster.settle();
    }
    for _ in 0..10 {
        tick(&mut cluster);
        cluster.settle();
    }
    cluster
}

/// The ticks from the leader's crash to the next commit, when member 2 lacks `missed` entries.
fn failover_ticks(seed: u64, witnesses: u64, is_killed: bool, missed: (usize, usize)) -> u64 {
    let mut cluster = led(seed, witnesses);
    cluster.keep_links(|a, b| a != NodeId(2) && b != NodeId(2));
    for _ in 0..missed.0 {
        propose(&mut cluster, NodeId(1), missed.1);
    }
    cluster.step(NodeId(1), Input::Tick);
    cluster.settle();
    cluster.cut.clear();
    cluster.crash(NodeId(1), 0);
    if is_killed {
        cluster.reset_connections_of(NodeId(1));
    }
    let committed = cluster.checker.committed_through();
    let elapsed = (1..1_000).find(|_| {
        tick(&mut cluster);
        cluster.checker.committed_through() > committed
    });
    elapsed.expect("a new leader commits")
}

#[test]
fn failover_takes_about_as_long_as_with_three_data_members() {
    for (is_killed, missed) in [(false, 0), (false, 3), (true, 0), (true, 3)] {
        let total = |witnesses| -> u64 {
            let ticks = |seed| failover_ticks(seed, witnesses, is_killed, (missed, 10));
            (0..100).map(ticks).sum()
        };
        let (plain, witness) = (total(0), total(1));
        println!("killed: {is_killed}, {missed} missed: {witness} ticks against {plain}");
        assert!(witness * 10 <= plain * 12, "{witness} against {plain}");
    }
}

/// Of the 64 MiB, the witness has cached only half.
#[test]
fn a_long_log_is_fetched_in_few_round_trips() {
    let short = failover_ticks(1, 1, true, (1, 10));
    let long = failover_ticks(1, 1, true, (256, 256 << 10));
    println!("{long} ticks against {short}");
    assert!(long - short <= 64, "{long} ticks against {short}");
}

#[test]
fn a_witness_that_is_far_behind_skips_to_the_floor() {
    let mut cluster = led(1, 1);
    cluster.crash(NodeId(3), 0);
    for _ in 0..48 {
        propose(&mut cluster, NodeId(1), 1 << 20);
        cluster.settle();
    }
    cluster.start(NodeId(3));
    cluster.step(NodeId(1), Input::PeerDisconnected(NodeId(3)));
    for _ in 0..20 {
        tick(&mut cluster);
    }
    assert_eq!(cluster.replica(3).last(), cluster.replica(1).last());
    assert_eq!(
        (cluster.checker.witness_resets, cluster.checker.fetches),
        (1, 0)
    );
}

/// The learner receives everything three ticks later than the voters.
#[test]
fn a_data_learner_is_promoted_under_continuous_load() {
    let (leader, learner) = (NodeId(1), NodeId(4));
    let mut cluster = led(1, 1);
    cluster.add_host(Host::new(learner, Membership::default()));
    let mut change = MembershipChange::AddLearner {
        id: learner,
        context: Arc::from(&b""[..]),
        priority: 1,
        witness: false,
    };
    let mut delayed = std::collections::VecDeque::from([Vec::new(), Vec::new(), Vec::new()]);
    for number in 0..300 {
        propose(&mut cluster, leader, 10);
        if number % 100 == 0 {
            let id = ProposalId(1);
            cluster.step(leader, Input::ProposeMembership { id, change });
            change = MembershipChange::Promote(learner);
        }
        let is_late = |it: &mut consensus::Envelope| it.to == learner;
        delayed.push_back(cluster.network.extract_if(.., is_late).collect());
        cluster.network.extend(delayed.pop_front().unwrap());
        tick(&mut cluster);
    }
    assert!(cluster.committed_membership().is_voter(learner));
    assert!(cluster.replica(1).witness_floor().0 > 250);
}

#[test]
fn a_witness_gets_one_append_per_tick_unless_it_is_needed() {
    let mut cluster = led(1, 1);
    let appends_of_ten_writes = |cluster: &mut Cluster| {
        let mut appends = 0;
        for number in 0..11 {
            if number < 10 {
                propose(cluster, NodeId(1), 10);
            } else {
                cluster.step(NodeId(1), Input::Tick);
            }
            let sent = cluster.network.iter().filter(|it| it.to == NodeId(3));
            appends += sent
                .filter(|it| matches!(it.message, Message::AppendRequest { .. }))
                .count();
            cluster.settle();
        }
        assert_eq!(cluster.replica(1).commit(), cluster.replica(3).last().index);
        appends
    };
    assert_eq!(appends_of_ten_writes(&mut cluster), 1);
    // A slow data member delays writes for at most two ticks.
    cluster.hosts.get_mut(&NodeId(2)).unwrap().disk_stalled = true;
    assert_eq!(appends_of_ten_writes(&mut cluster), 1);
    assert_eq!(appends_of_ten_writes(&mut cluster), 1);
    assert_eq!(appends_of_ten_writes(&mut cluster), 10);
    // One that is killed does not delay them.
    let mut cluster = led(1, 1);
    cluster.crash(NodeId(2), 0);
    cluster.reset_connections_of(NodeId(2));
    assert_eq!(appends_of_ten_writes(&mut cluster), 10);
}
