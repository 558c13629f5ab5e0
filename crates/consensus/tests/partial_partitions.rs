//! Elections while only some voters reach a quorum, and the safety rules of a log fetch.

use std::sync::Arc;

use crate::cluster::host::Host;
use crate::cluster::{Cluster, voters};
use crate::single::{THREE, TWO, append, log, position, receive, replica_of, step};
use consensus::{
    Effects, Input, LogBatch, LogIndex, MembershipChange, Message, NodeId, Proposal, ProposalId,
    Replica, RoleName, SnapshotContent, SnapshotMeta, Term,
};

/// Five voters, of which the last has the highest priority and leads.
fn five(seed: u64) -> Cluster {
    let mut membership = voters(5);
    membership
        .members
        .get_mut(&PREFERRED)
        .expect("a member")
        .priority = 3;
    let mut cluster = Cluster::empty(seed, membership.clone());
    cluster.tells = false;
    cluster.tune = |config| {
        config.append_bytes_max = 100;
        config.cache_bytes_max = 100;
    };
    for id in 1..=5 {
        cluster.add_host(Host::new(NodeId(id), membership.clone()));
    }
    // Another first leader would hand over, and then wait twice as long the next time.
    while cluster.leader().is_none() {
        cluster.step(PREFERRED, Input::Tick);
        cluster.settle();
    }
    cluster
}

const HUB: NodeId = NodeId(1);
const PREFERRED: NodeId = NodeId(5);

/// Ticks all replicas, and measures the round trips of the intact links every 100 ticks.
fn run(cluster: &mut Cluster, ticks: u32) {
    for tick in 0..ticks {
        for id in (1..=5).map(NodeId) {
            cluster.step(id, Input::Tick);
            for peer in (1..=5).map(NodeId) {
                if tick % 100 == 0 && peer != id && !cluster.cut.contains(&(id, peer)) {
                    cluster.step(id, Input::RoundTrip { peer, ticks: 0 });
                }
            }
        }
        cluster.settle();
    }
}

fn await_leader(cluster: &mut Cluster, id: NodeId) {
    let leads = (0..5).any(|_| {
        run(cluster, 100);
        cluster.leader() == Some(id)
    });
    assert!(leads, "seed {}: {id} does not lead", cluster.seed);
    let leader = cluster.replica(id.0);
    assert_eq!(leader.commit(), leader.last().index);
}

/// Commits entries, including a membership, that the hub misses.
fn leave_hub_behind(cluster: &mut Cluster) {
    cluster.keep_links(|a, b| a != HUB && b != HUB);
    let proposals = (0..10).map(|number| Proposal {
        id: ProposalId(number),
        payload: Arc::from(&b"missed"[..]),
    });
    cluster.step(PREFERRED, Input::Propose(proposals.collect()));
    let change = MembershipChange::UpdateContext {
        id: TWO,
        context: Arc::from(&b"moved"[..]),
        priority: 2,
    };
    let id = ProposalId(10);
    cluster.step(PREFERRED, Input::ProposeMembership { id, change });
    run(cluster, 5);
}

#[test]
fn the_only_voter_that_reaches_a_quorum_fetches_the_log_and_leads() {
    for seed in 0..20 {
        let mut cluster = five(seed);
        leave_hub_behind(&mut cluster);
        let is_compacted = seed % 2 == 0;
        if is_compacted {
            (2..=5).for_each(|id| cluster.compact(NodeId(id), LogIndex(6)));
        }
        cluster.keep_links(|a, b| a == HUB && b != PREFERRED);
        await_leader(&mut cluster, HUB);
        assert_eq!(cluster.checker.snapshots, usize::from(is_compacted));
        assert_eq!(cluster.replica(1).membership().priority(TWO), 2);
    }
}

#[test]
fn a_voter_that_reaches_no_quorum_fetches_nothing() {
    let mut cluster = five(0);
    leave_hub_behind(&mut cluster);
    cluster.keep_links(|a, b| a == HUB && b == TWO);
    run(&mut cluster, 500);
    assert_eq!(cluster.checker.log_batches, 0);
}

#[test]
fn an_ordinary_failover_fetches_nothing() {
    for seed in 0..10 {
        let mut cluster = five(seed);
        leave_hub_behind(&mut cluster);
        cluster.keep_links(|a, b| a != PREFERRED && b != PREFERRED);
        await_leader(&mut cluster, TWO);
        assert_eq!(cluster.checker.log_batches, 0, "seed {seed}");
    }
}

#[test]
fn a_preferred_voter_without_a_quorum_neither_blocks_nor_takes_leadership() {
    for seed in 0..10 {
        let mut cluster = five(seed);
        // The logs are equal, and the hub needs the votes of two replicas that win ties against it.
        cluster.keep_links(|a, b| a == HUB && b > THREE);
        await_leader(&mut cluster, HUB);
        let term = cluster.replica(1).term();
        run(&mut cluster, 700);
        assert_eq!(cluster.replica(1).term(), term, "seed {seed}");
        cluster.cut.clear();
        await_leader(&mut cluster, PREFERRED);
    }
}

/// A replica that has acknowledged the log `[1, 2]` to the leader of term 4, and has then asked
/// replica 3 for its log.
fn fetching(commit: u64) -> Replica {
    let mut replica = replica_of(voters(3), 4, &[1, 2]);
    let _ = append(&mut replica, 4, position(2, 2), vec![], commit);
    let asks = (0..100).any(|_| {
        let _ = step(&mut replica, Input::Tick);
        let last = position(2, 3);
        let effects = receive(&mut replica, THREE, 4, Message::LogOffer { last });
        !effects.send_after_sync.is_empty()
    });
    assert!(asks, "the log is not requested");
    replica
}

/// Delivers all but the first entry of a log with these terms.
fn deliver_log(replica: &mut Replica, terms: &[u64]) -> Effects {
    let entries = log(terms).split_off(1);
    let batch = LogBatch {
        previous: position(1, 1),
        last: entries[entries.len() - 1].position(),
        entries,
        commit: LogIndex(1),
    };
    receive(replica, THREE, replica.term().0, Message::LogReply(batch))
}

#[test]
fn a_heartbeat_does_not_commit_fetched_entries_in_place_of_acknowledged_ones() {
    let mut replica = fetching(0);
    let _ = deliver_log(&mut replica, &[1, 3]);
    assert_eq!(replica.last(), position(2, 3));
    let heartbeat = Message::Heartbeat {
        commit: LogIndex(2),
        read_round: 0,
        needed_after: LogIndex(0),
        witness_floor: LogIndex(0),
    };
    let _ = receive(&mut replica, TWO, 4, heartbeat);
    assert_eq!(replica.commit(), LogIndex(1));
}

#[test]
fn a_newer_log_does_not_replace_committed_entries() {
    assert_eq!(deliver_log(&mut fetching(2), &[1, 3, 3]).persist, None);
}

#[test]
fn a_late_batch_of_an_older_log_is_ignored() {
    assert_eq!(deliver_log(&mut fetching(0), &[1, 1, 1]).persist, None);
}

#[test]
fn a_candidate_takes_no_batch() {
    let mut replica = fetching(0);
    while replica.role() != RoleName::Candidate {
        let _ = step(&mut replica, Input::Tick);
        let _ = receive(
            &mut replica,
            TWO,
            5,
            Message::PreVoteReply { granted: true },
        );
    }
    assert_eq!(deliver_log(&mut replica, &[1, 3]).persist, None);
}

#[test]
fn a_fetch_without_a_conflict_keeps_the_term() {
    let mut replica = fetching(0);
    let _ = deliver_log(&mut replica, &[1, 2, 3]);
    assert_eq!((replica.term(), replica.last()), (Term(4), position(3, 3)));
}

#[test]
fn a_snapshot_that_outlasts_its_fetch_does_not_make_the_source_the_leader() {
    for term in [4, 5] {
        let mut replica = fetching(0);
        let _ = append(&mut replica, 4, position(2, 2), vec![], 0);
        let _ = step(&mut replica, Input::PeerDisconnected(TWO));
        let meta = SnapshotMeta {
            content: SnapshotContent::Entries { keys_estimated: 0 },
            leader: THREE,
            leader_term: Term(term),
            position: position(9, 4),
            membership: voters(3),
        };
        let _ = step(&mut replica, Input::SnapshotStaged(meta));
        assert_eq!((replica.leader(), replica.last()), (None, position(9, 4)));
        let _ = append(&mut replica, term, position(9, 4), vec![], 9);
        assert_eq!(replica.leader(), Some(TWO));
    }
}

#[test]
fn a_request_is_not_repeated_while_its_batch_is_arriving() {
    for (heard, is_repeated) in [(THREE, false), (TWO, true)] {
        let mut replica = fetching(0);
        let asks = (0..200).any(|_| {
            let _ = replica.step_all([Input::PeerHeard(heard), Input::Tick]);
            let last = position(2, 3);
            let effects = receive(&mut replica, THREE, 4, Message::LogOffer { last });
            !effects.send_after_sync.is_empty()
        });
        assert_eq!(asks, is_repeated);
    }
}
