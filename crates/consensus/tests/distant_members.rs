//! Tests of timeouts and elections with long network round trips. A tick stands for 10 ms.

use consensus::{
    AppendOutcome, Config, Effects, Input, LogIndex, Membership, Message, NodeId, ReadTicket,
    Recovered, Replica, RoleName,
};

use crate::cluster::voters;
use crate::single::{ONE, THREE, TWO, accept, position, receive, replica_of, step, sync, win};

const FOUR: NodeId = NodeId(4);
/// The round trip to a distant member, in ticks (300 ms).
const FAR: u32 = 30;
/// [`FAR`] with its margin for jitter.
const FAR_ALLOWED: u32 = 37;
/// The shortest election timeout on a LAN.
const TIMEOUT: u32 = 15;

fn measure(replica: &mut Replica, peer: NodeId, ticks: u32) {
    let _ = step(replica, Input::RoundTrip { peer, ticks });
}

/// Advances by `ticks` and returns the messages sent.
fn tick(replica: &mut Replica, ticks: u32) -> Vec<(NodeId, Message)> {
    let sent = (0..ticks).flat_map(|_| step(replica, Input::Tick).send_now);
    sent.map(|it| (it.to, it.message)).collect()
}

fn ticks_until(replica: &mut Replica, over: impl Fn(&Replica) -> bool) -> u32 {
    let found = (1..1_000).find(|_| {
        tick(replica, 1);
        over(replica)
    });
    found.expect("it happens within 1,000 ticks")
}

/// Delivers a heartbeat from member 2, the leader of term 1.
fn heartbeat(replica: &mut Replica) {
    let heartbeat = Message::Heartbeat {
        commit: LogIndex(0),
        read_round: 0,
        needed_after: LogIndex(0),
        witness_floor: LogIndex(0),
    };
    let _ = receive(replica, TWO, 1, heartbeat);
}

fn four_members_with_non_voter(id: NodeId) -> Membership {
    let mut membership = voters(4);
    membership.voters.remove(&id);
    membership
}

fn tuned(tune: impl FnOnce(&mut Config)) -> Replica {
    let mut config = Config::new(ONE, 7);
    tune(&mut config);
    let recovered = Recovered {
        membership: voters(3),
        ..Recovered::default()
    };
    Replica::new(config, recovered).0
}

/// Makes replica 1 the leader, and has member 2 acknowledge its first entry.
fn lead(replica: &mut Replica) {
    let won = win(replica, &[TWO]);
    let _ = sync(replica, &won);
    let last = replica.last().index.0;
    let _ = accept(replica, TWO, last);
}

#[test]
fn the_election_timeout_follows_the_round_trip_to_the_leader() {
    let mut replica = replica_of(voters(3), 1, &[]);
    measure(&mut replica, THREE, FAR);
    heartbeat(&mut replica);
    assert_eq!(replica.election_timeout_ticks(), TIMEOUT);
    measure(&mut replica, TWO, FAR);
    heartbeat(&mut replica);
    assert_eq!(replica.election_timeout_ticks(), TIMEOUT + FAR_ALLOWED);
    let waited = ticks_until(&mut replica, |it| it.leader().is_none());
    assert!((TIMEOUT..=2 * TIMEOUT).contains(&(waited - FAR_ALLOWED)));
}

#[test]
fn the_estimate_ignores_stalls_and_follows_lasting_changes() {
    let mut replica = replica_of(voters(3), 1, &[]);
    let mut after = |samples: &[u32]| {
        for ticks in samples {
            measure(&mut replica, TWO, *ticks);
        }
        replica.round_trip_ticks(TWO)
    };
    assert_eq!(after(&[0, 0, 0, 0, 0]), 0);
    // After a five-second pause, all queued pings are answered at once. These samples must not
    // change the estimate.
    assert_eq!(after(&[u32::MAX, 450, 350, 250, 150, 50]), 0);
    assert_eq!(after(&[FAR, FAR, FAR]), FAR_ALLOWED);
    assert_eq!(after(&[0, 0]), FAR_ALLOWED);
    assert_eq!(after(&[0]), 0);
}

#[test]
fn check_quorum_follows_the_round_trip_unless_the_timeout_is_fixed() {
    for (fixed, extra) in [(false, FAR_ALLOWED), (true, 0)] {
        let mut replica = tuned(|config| config.fixed_election_timeout = fixed);
        lead(&mut replica);
        measure(&mut replica, TWO, FAR);
        assert_eq!(replica.election_timeout_ticks(), TIMEOUT + extra);
        let waited = ticks_until(&mut replica, |it| it.role() != RoleName::Leader);
        assert_eq!(waited, 2 * TIMEOUT + extra);
    }
}

#[test]
fn with_leases_the_vote_refusal_period_is_independent_of_the_round_trip() {
    for ticks in [0, FAR] {
        let mut replica = tuned(|config| config.lease_ticks = Some(12));
        measure(&mut replica, TWO, ticks);
        heartbeat(&mut replica);
        let last = position(0, 0);
        let mut votes_after = |ticks| {
            tick(&mut replica, ticks);
            let transfer = false;
            let _ = receive(
                &mut replica,
                THREE,
                2,
                Message::VoteRequest { last, transfer },
            );
            replica.vote() == Some(THREE)
        };
        assert!(!votes_after(TIMEOUT - 1));
        assert!(votes_after(1));
    }
}

#[test]
fn a_slow_and_distant_non_voter_does_not_lengthen_a_voters_timeouts() {
    for (slow, lengthens) in [(FOUR, false), (THREE, true)] {
        let mut replica = replica_of(four_members_with_non_voter(FOUR), 1, &[]);
        lead(&mut replica);
        measure(&mut replica, FOUR, FAR);
        for _ in 0..20 {
            tick(&mut replica, 5);
            let _ = accept(&mut replica, TWO, 1);
        }
        let _ = accept(&mut replica, slow, 1);
        assert_eq!(replica.voter_round_trip_ticks(), 0);
        assert_eq!(replica.election_timeout_ticks() > TIMEOUT, lengthens);
    }
}

#[test]
fn a_distant_non_voter_keeps_its_leader_and_its_reads_through_a_retransmission() {
    let mut replica = replica_of(four_members_with_non_voter(ONE), 1, &[]);
    measure(&mut replica, TWO, FAR);
    heartbeat(&mut replica);
    let asked = step(&mut replica, Input::Read(vec![ReadTicket(1)]));
    let Message::ReadIndexRequest { request } = asked.send_now[0].message else {
        panic!("the read is forwarded");
    };
    for _ in 0..3 {
        assert_eq!(tick(&mut replica, FAR + 10), [], "it does not ask again");
        assert_eq!(replica.leader(), Some(TWO));
        heartbeat(&mut replica);
    }
    let index = Some(LogIndex(0));
    let answered = receive(
        &mut replica,
        TWO,
        1,
        Message::ReadIndexReply { request, index },
    );
    assert_eq!(answered.reads_ready, [(ReadTicket(1), LogIndex(0))]);
}

#[test]
fn a_non_voter_lengthens_its_timeout_after_a_false_timeout() {
    let mut replica = replica_of(four_members_with_non_voter(ONE), 1, &[]);
    heartbeat(&mut replica);
    for kept in [None, Some(TWO)] {
        tick(&mut replica, 80);
        assert_eq!(replica.leader(), kept);
        heartbeat(&mut replica);
    }
}

#[test]
fn a_probe_is_not_sent_again_before_its_answer_can_arrive() {
    let mut replica = replica_of(voters(3), 1, &[]);
    lead(&mut replica);
    measure(&mut replica, THREE, FAR);
    let mut probes_after = |ticks| {
        tick(&mut replica, ticks);
        let reply = Message::HeartbeatReply {
            read_round: 0,
            disk_full: false,
            abstains: false,
            applied: LogIndex(0),
        };
        let sent = receive(&mut replica, THREE, 2, reply).send_now;
        sent.iter()
            .any(|it| matches!(it.message, Message::AppendRequest { .. }))
    };
    assert!(!probes_after(FAR));
    assert!(probes_after(12));
}

#[test]
fn a_transfer_to_a_distant_voter_is_given_two_round_trips() {
    let mut replica = replica_of(voters(3), 1, &[]);
    lead(&mut replica);
    measure(&mut replica, TWO, FAR);
    let _ = step(&mut replica, Input::TransferLeadership { to: Some(TWO) });
    for _ in 0..2 * TIMEOUT + 2 * FAR_ALLOWED {
        assert!(replica.transferring());
        tick(&mut replica, 1);
        let _ = accept(&mut replica, THREE, 1);
    }
    assert!(!replica.transferring());
    assert_eq!(replica.role(), RoleName::Leader);
}

#[test]
fn a_pre_vote_is_repeated_and_a_grant_overrides_a_refusal() {
    let mut replica = replica_of(voters(3), 1, &[]);
    measure(&mut replica, THREE, FAR);
    ticks_until(&mut replica, |it| it.role() == RoleName::PreCandidate);
    let sent = tick(&mut replica, FAR);
    assert_eq!(sent.iter().filter(|(to, _)| *to == THREE).count(), 4);
    for from in [TWO, THREE] {
        let _ = receive(
            &mut replica,
            from,
            1,
            Message::PreVoteReply { granted: false },
        );
    }
    let _ = receive(
        &mut replica,
        THREE,
        2,
        Message::PreVoteReply { granted: true },
    );
    assert_eq!(replica.role(), RoleName::Candidate);
}

#[test]
fn a_pre_candidate_that_receives_no_replies_cannot_block_other_campaigns() {
    let mut replica = replica_of(voters(3), 1, &[]);
    measure(&mut replica, THREE, FAR);
    let last = position(0, 0);
    let campaigns = (0..10).any(|_| {
        let _ = receive(&mut replica, THREE, 2, Message::PreVoteRequest { last });
        tick(&mut replica, TIMEOUT);
        replica.role() == RoleName::PreCandidate
    });
    assert!(campaigns);
}

#[test]
fn a_follower_with_a_silent_leader_campaigns_after_refusing_a_shorter_log() {
    for (silent, role) in [
        (TIMEOUT - 1, RoleName::Follower),
        (TIMEOUT, RoleName::PreCandidate),
    ] {
        let mut replica = replica_of(voters(3), 1, &[1, 1]);
        measure(&mut replica, TWO, FAR);
        measure(&mut replica, THREE, FAR);
        heartbeat(&mut replica);
        tick(&mut replica, silent);
        let last = position(1, 1);
        let _ = receive(&mut replica, THREE, 2, Message::PreVoteRequest { last });
        assert_eq!(replica.role(), role);
    }
}

#[test]
fn a_new_leader_first_sends_a_lagging_voter_the_entries_that_it_lacks() {
    let mut voter = replica_of(voters(3), 1, &[1]);
    measure(&mut voter, TWO, FAR);
    let (last, transfer) = (position(3, 1), false);
    let voted = receive(&mut voter, TWO, 2, Message::VoteRequest { last, transfer });
    let replies = voted.send_after_sync.into_iter().map(|it| it.message);
    let replies: Vec<Message> = replies.collect();
    let outcome = AppendOutcome::Rejected {
        previous: LogIndex(3),
        conflict: position(1, 1),
    };
    let vote = Message::VoteReply { granted: true };
    assert_eq!(replies, [vote.clone(), Message::AppendReply { outcome }]);

    // With five voters, member 2's vote is not yet a quorum, so its rejection arrives before the
    // candidate has won.
    let mut candidate = replica_of(voters(5), 1, &[1, 1, 1]);
    ticks_until(&mut candidate, |it| it.role() == RoleName::PreCandidate);
    let mut campaign = Effects::default();
    for from in [TWO, THREE] {
        campaign = receive(
            &mut candidate,
            from,
            2,
            Message::PreVoteReply { granted: true },
        );
    }
    let _ = sync(&mut candidate, &campaign);
    for reply in replies {
        let _ = receive(&mut candidate, TWO, 2, reply);
    }
    let won = receive(&mut candidate, THREE, 2, vote);
    let first_append = |to| {
        won.send_now.iter().find_map(|it| match it.message {
            Message::AppendRequest { previous, .. } if it.to == to => Some(previous),
            _ => None,
        })
    };
    assert_eq!(first_append(TWO), Some(position(1, 1)));
    assert_eq!(first_append(THREE), Some(last));
}

#[test]
fn a_long_round_trip_does_not_excuse_the_silences_of_a_preferred_voter() {
    for (reply_interval, expected) in [(5, true), (25, true), (40, false), (60, false)] {
        let mut membership = voters(3);
        membership
            .members
            .get_mut(&THREE)
            .expect("a member")
            .priority = 3;
        let mut replica = replica_of(membership, 1, &[]);
        lead(&mut replica);
        measure(&mut replica, THREE, FAR);
        let transfers = (0..400).any(|now| {
            let _ = accept(&mut replica, TWO, 1);
            if now % reply_interval == 0 {
                let _ = accept(&mut replica, THREE, 1);
            }
            tick(&mut replica, 1);
            replica.transferring()
        });
        assert_eq!(transfers, expected, "every {reply_interval} ticks");
    }
}

#[test]
fn a_leader_that_resigns_can_abstain_although_its_election_needed_its_log() {
    let mut replica = replica_of(voters(3), 1, &[1]);
    ticks_until(&mut replica, |it| it.role() == RoleName::PreCandidate);
    let last = position(0, 0);
    let _ = receive(&mut replica, THREE, 2, Message::PreVoteRequest { last });
    lead(&mut replica);
    let _ = step(&mut replica, Input::Resign);
    let _ = step(&mut replica, Input::Abstain(true));
    assert_eq!(tick(&mut replica, 100), []);

    let _ = receive(&mut replica, THREE, 3, Message::PreVoteRequest { last });
    ticks_until(&mut replica, |it| it.role() == RoleName::PreCandidate);
}

#[test]
fn the_wait_for_a_refused_successor_grows_with_every_voter_but_the_former_leader() {
    for count in [3, 5, 7] {
        // Member 2 resigns, and chooses member 3, whose log is too short.
        let wait = |round_trips: &[(NodeId, u32)]| {
            let mut voter = replica_of(voters(count), 1, &[1, 1]);
            heartbeat(&mut voter);
            for (peer, ticks) in round_trips {
                measure(&mut voter, *peer, *ticks);
            }
            let request = Message::VoteRequest {
                last: position(1, 1),
                transfer: true,
            };
            let refused = receive(&mut voter, THREE, 2, request);
            let _ = sync(&mut voter, &refused);
            ticks_until(&mut voter, |it| it.role() == RoleName::PreCandidate)
        };
        let near = wait(&[]);
        assert!((8..=17).contains(&near), "{count} voters: {near}");
        for ticks in [1, 5, FAR, 100] {
            assert_eq!(wait(&[(TWO, ticks)]), near, "{count} voters, {ticks} ticks");
            // An earlier campaign could depose a successor that wins with distant votes.
            for other in (3..=count).map(NodeId) {
                let waited = wait(&[(TWO, ticks), (other, FAR)]);
                assert_eq!(waited, near + 2 * FAR_ALLOWED, "{count} voters, {other}");
            }
        }
    }
}

#[test]
fn a_resigned_leader_waits_for_the_vote_of_its_distant_predecessor() {
    // Member 2 led term 1. Member 1 leads term 2 and resigns; member 3 lacks its last entry.
    let mut leader = replica_of(voters(3), 1, &[1, 1]);
    heartbeat(&mut leader);
    let elected = win(&mut leader, &[THREE]);
    let _ = sync(&mut leader, &elected);
    measure(&mut leader, TWO, FAR);
    let _ = step(&mut leader, Input::Resign);
    let request = Message::VoteRequest {
        last: position(2, 1),
        transfer: true,
    };
    let refused = receive(&mut leader, THREE, 3, request);
    let _ = sync(&mut leader, &refused);
    let waited = ticks_until(&mut leader, |it| it.role() == RoleName::PreCandidate);
    assert!(waited > 2 * FAR_ALLOWED, "{waited}");
}
