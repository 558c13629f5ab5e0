//! The rules for witnesses, each on a single replica: see `src/witness/mod.rs`.

use std::sync::Arc;

use consensus::{
    AppendOutcome, Config, Effects, Entry, EntryKind, Input, LogBatch, LogIndex, LogPosition,
    Member, Membership, MembershipChange, MembershipRefusal, Message, NodeId, ProposalId,
    ProposalResult, Recovered, Replica, RoleName, SnapshotContent, SnapshotMeta, Term,
};

use crate::cluster::{voters, voters_with_witnesses};
use crate::single::{
    ONE, THREE, TWO, accept, append, command, log, position, propose, receive, replica_of, step,
    sync, win,
};

const FOUR: NodeId = NodeId(4);
const FIVE: NodeId = NodeId(5);

fn two_and_a_witness() -> Membership {
    voters_with_witnesses(3, 1)
}

fn with_data_learner() -> Membership {
    let mut membership = two_and_a_witness();
    let learner = Member::new(Arc::from(&b""[..]));
    membership.members.insert(FOUR, learner);
    membership.next_node_id = 5;
    membership
}

/// Replica 1 as the leader of term 2, with `old` entries of term 1 and its own first entry on disk.
fn leader_of(membership: Membership, old: usize) -> Replica {
    let supporters: Vec<NodeId> = membership.voters.iter().skip(1).copied().collect();
    let mut leader = replica_of(membership, 1, &vec![1; old]);
    let won = win(&mut leader, &supporters);
    let _ = sync(&mut leader, &won);
    leader
}

/// Appends an entry, which the leader and `followers` store. Returns its index.
fn store(leader: &mut Replica, followers: &[NodeId]) -> u64 {
    let effects = propose(leader, "x");
    let _ = sync(leader, &effects);
    let last = leader.last().index.0;
    for follower in followers {
        let _ = accept(leader, *follower, last);
    }
    last
}

fn change(leader: &mut Replica, change: MembershipChange) -> Result<(), MembershipRefusal> {
    let id = ProposalId(9);
    let effects = step(leader, Input::ProposeMembership { id, change });
    let _ = sync(leader, &effects);
    match &effects.proposals[0].1 {
        ProposalResult::Accepted(_) => Ok(()),
        ProposalResult::Refused(refusal) => Err(*refusal),
        other => panic!("{other:?}"),
    }
}

/// Lets four election timeouts pass, in which all members are heard but acknowledge nothing.
fn wait_for_stragglers(leader: &mut Replica) {
    for _ in 0..120 {
        let _ = step(leader, Input::Tick);
        for peer in [TWO, THREE, FOUR] {
            let _ = step(leader, Input::PeerHeard(peer));
        }
    }
}

/// Replica 3, the witness, with entries of these terms.
fn witness_with(terms: &[u64]) -> Replica {
    let config = Config {
        witness: true,
        ..Config::new(THREE, 7)
    };
    let recovered = Recovered {
        membership: two_and_a_witness(),
        entries: log(terms),
        ..Recovered::default()
    };
    Replica::new(config, recovered).0
}

fn heartbeat(commit: u64, floor: u64) -> Message {
    Message::Heartbeat {
        commit: LogIndex(commit),
        read_round: 0,
        needed_after: LogIndex(0),
        witness_floor: LogIndex(floor),
    }
}

fn reset(to: LogPosition) -> Message {
    Message::WitnessReset {
        position: to,
        membership: two_and_a_witness(),
    }
}

fn snapshot(at: LogPosition) -> Input {
    Input::SnapshotStaged(SnapshotMeta {
        leader: TWO,
        leader_term: at.term,
        position: at,
        membership: two_and_a_witness(),
        content: SnapshotContent::Entries { keys_estimated: 0 },
    })
}

fn sends(effects: &Effects, is_wanted: impl Fn(&Message) -> bool) -> bool {
    let mut all = effects.send_now.iter().chain(&effects.send_after_sync);
    all.any(|it| is_wanted(&it.message))
}

// ---- rule 1: offers ----

#[test]
fn a_witness_never_campaigns() {
    let mut witness = witness_with(&[1, 1]);
    // A data voter of priority 0 would campaign after refusing a shorter log.
    let last = position(1, 1);
    let refusal = receive(&mut witness, TWO, 2, Message::PreVoteRequest { last });
    let offer = Message::WitnessOffer {
        last: position(2, 1),
    };
    assert!(sends(&refusal, |it| *it == offer));
    for _ in 0..400 {
        let effects = step(&mut witness, Input::Tick);
        assert!(!sends(&effects, |it| *it != offer), "{effects:?}");
    }
    let _ = receive(&mut witness, TWO, 1, heartbeat(0, 0));
    let _ = receive(&mut witness, TWO, 1, Message::TimeoutNow);
    assert_eq!(
        (witness.role(), witness.term()),
        (RoleName::Follower, Term(1))
    );
}

#[test]
fn a_witness_is_no_successor() {
    let mut leader = leader_of(two_and_a_witness(), 0);
    store(&mut leader, &[THREE]);
    let _ = step(&mut leader, Input::TransferLeadership { to: Some(THREE) });
    assert!(!leader.transferring());
    let effects = step(&mut leader, Input::Resign);
    let asked = effects
        .send_now
        .iter()
        .find(|it| it.message == Message::TimeoutNow);
    assert_eq!(asked.map(|it| it.to), Some(TWO));
}

#[test]
fn an_offer_does_not_disturb_a_leader_or_its_followers() {
    let offer = Message::WitnessOffer {
        last: position(9, 8),
    };
    let mut leader = leader_of(two_and_a_witness(), 0);
    let mut follower = replica_of(two_and_a_witness(), 2, &[]);
    let _ = receive(&mut follower, TWO, 2, heartbeat(0, 0));
    for replica in [&mut leader, &mut follower] {
        let effects = receive(replica, THREE, 8, offer.clone());
        assert!(!sends(&effects, |_| true) && !effects.status_changed);
    }
}

/// The log of witness 4 conflicts with a committed entry (Figure 8), so it cannot be fetched.
#[test]
fn a_log_that_cannot_be_fetched_does_not_block_a_newer_one() {
    let mut stale = replica_of(voters_with_witnesses(5, 2), 4, &[1, 2]);
    let _ = receive(&mut stale, TWO, 4, heartbeat(2, 0));
    let _ = step(&mut stale, Input::PeerDisconnected(TWO));
    let last = position(2, 3);
    let _ = receive(&mut stale, FOUR, 4, Message::WitnessOffer { last });
    let batch = LogBatch {
        previous: position(1, 1),
        entries: vec![command(2, 3)],
        commit: LogIndex(0),
        last,
    };
    let _ = receive(&mut stale, FOUR, 4, Message::LogReply(batch));
    assert_eq!(stale.last(), position(2, 2));
    let last = position(3, 4);
    let effects = receive(&mut stale, FIVE, 4, Message::WitnessOffer { last });
    assert!(sends(&effects, |it| matches!(
        it,
        Message::LogRequest { .. }
    )));
}

#[test]
fn a_witness_neither_sends_nor_installs_a_snapshot() {
    let mut witness = witness_with(&[]);
    let effects = step(&mut witness, snapshot(position(5, 1)));
    assert_eq!(effects.install_snapshot, None);
    let _ = receive(&mut witness, TWO, 1, reset(position(5, 1)));
    let _ = step(&mut witness, Input::PeerDisconnected(TWO));
    let previous = position(2, 1);
    let effects = receive(&mut witness, ONE, 1, Message::LogRequest { previous });
    assert_eq!(effects.send_snapshot, []);
}

// ---- rule 2: the floor ----

#[test]
fn the_floor_is_committed_and_durable_on_every_data_voter() {
    let mut leader = leader_of(voters_with_witnesses(5, 1), 0);
    let all = store(&mut leader, &[TWO, THREE, FOUR]);
    let last = store(&mut leader, &[TWO, THREE, FIVE]);
    assert_eq!((leader.commit().0, leader.witness_floor().0), (last, all));
    // The leader's own disk counts too.
    let _ = propose(&mut leader, "not synced");
    for follower in [TWO, THREE, FOUR] {
        let _ = accept(&mut leader, follower, last + 1);
    }
    assert_eq!(
        (leader.commit().0, leader.witness_floor().0),
        (last + 1, last)
    );

    let mut leader = leader_of(voters_with_witnesses(4, 2), 0);
    store(&mut leader, &[TWO]);
    assert_eq!((leader.commit().0, leader.witness_floor().0), (0, 0));
}

/// A data voter whose log ends in an older term can lose a committed entry to a fetch.
#[test]
fn the_floor_is_an_entry_of_the_leaders_term() {
    let mut leader = leader_of(two_and_a_witness(), 2);
    let _ = accept(&mut leader, THREE, 3);
    let _ = accept(&mut leader, TWO, 2);
    assert_eq!((leader.commit().0, leader.witness_floor().0), (3, 0));
    let _ = accept(&mut leader, TWO, 3);
    assert_eq!(leader.witness_floor().0, 3);
}

#[test]
fn a_data_voter_holds_the_floor_until_its_removal_is_committed() {
    let mut leader = leader_of(two_and_a_witness(), 0);
    let all = store(&mut leader, &[TWO, THREE]);
    let last = store(&mut leader, &[THREE]);
    change(&mut leader, MembershipChange::Remove(TWO)).unwrap();
    assert_eq!(leader.witness_floor().0, all);
    let _ = accept(&mut leader, THREE, last + 1);
    assert_eq!(leader.witness_floor().0, last + 1);
}

#[test]
fn both_halves_of_a_joint_membership_hold_the_floor() {
    let mut leader = leader_of(with_data_learner(), 0);
    let all = store(&mut leader, &[TWO, THREE, FOUR]);
    let (promote, remove) = ([FOUR].into(), [TWO].into());
    change(
        &mut leader,
        MembershipChange::Reconfigure { promote, remove },
    )
    .unwrap();
    for follower in [FOUR, THREE] {
        let _ = accept(&mut leader, follower, all + 1);
    }
    assert!(leader.committed_membership().is_joint());
    assert_eq!(leader.witness_floor().0, all);
}

/// Its lag is one entry, which may be large.
#[test]
fn a_data_voter_whose_disk_hangs_is_reported_as_holding_the_floor() {
    let mut leader = leader_of(two_and_a_witness(), 0);
    store(&mut leader, &[TWO, THREE]);
    store(&mut leader, &[THREE]);
    assert_eq!(leader.witness_floor_holders(), []);
    wait_for_stragglers(&mut leader);
    assert_eq!(leader.witness_floor_holders(), [TWO]);
}

#[test]
#[should_panic(expected = "has lost its log up to 2@1, but its floor is i1")]
fn a_host_must_not_compact_a_witness_beyond_the_floor() {
    let mut witness = witness_with(&[1, 1]);
    let _ = receive(&mut witness, TWO, 1, heartbeat(2, 1));
    let _ = step(&mut witness, Input::Applied(LogIndex(2)));
    let _ = step(&mut witness, Input::LogCompacted(position(1, 1)));
    let _ = step(&mut witness, Input::LogCompacted(position(2, 1)));
}

#[test]
fn a_new_leader_keeps_the_floor_unless_the_cluster_may_have_had_no_witness() {
    let follower = || {
        let mut follower = replica_of(two_and_a_witness(), 1, &[1]);
        let _ = receive(&mut follower, TWO, 1, heartbeat(1, 1));
        follower
    };
    let mut leader = follower();
    let _ = win(&mut leader, &[THREE]);
    assert_eq!(leader.witness_floor().0, 1);

    let mut removed = follower();
    let kind = EntryKind::Membership(voters(2));
    let entries = vec![Entry {
        kind,
        ..command(2, 1)
    }];
    let _ = append(&mut removed, 1, position(1, 1), entries, 1);
    assert_eq!(removed.witness_floor().0, 0);

    let mut installed = follower();
    let _ = step(&mut installed, snapshot(position(9, 1)));
    assert_eq!(installed.witness_floor().0, 0);
}

#[test]
fn a_cluster_without_witnesses_has_no_floor() {
    let mut leader = leader_of(voters(3), 0);
    store(&mut leader, &[TWO, THREE]);
    assert_eq!(leader.witness_floor().0, 0);
}

// ---- rule 3: resets ----

/// A leader that has restarted with a log that starts after index 5.
fn restarted_leader(membership: Membership) -> Replica {
    let supporters: Vec<NodeId> = membership.voters.iter().skip(1).copied().collect();
    let recovered = Recovered {
        membership,
        log_start: position(5, 1),
        applied: LogIndex(5),
        ..Recovered::default()
    };
    let mut leader = Replica::new(Config::new(ONE, 7), recovered).0;
    let won = win(&mut leader, &supporters);
    let _ = sync(&mut leader, &won);
    leader
}

/// Whether the leader resets `witness`, whose log turns out to end at index 2.
fn resets(leader: &mut Replica, witness: NodeId) -> bool {
    let outcome = AppendOutcome::Rejected {
        previous: LogIndex(5),
        conflict: position(2, 1),
    };
    let effects = receive(leader, witness, 2, Message::AppendReply { outcome });
    let is_reset = sends(&effects, |it| matches!(it, Message::WitnessReset { .. }));
    assert_eq!(leader.progress()[&witness].awaits_floor, !is_reset);
    assert_eq!(effects.send_snapshot, []);
    is_reset
}

#[test]
fn the_only_witness_of_three_voters_is_reset_without_a_floor() {
    assert!(resets(&mut restarted_leader(two_and_a_witness()), THREE));
}

#[test]
fn the_commit_of_a_membership_with_a_witness_is_persisted_at_once() {
    for (membership, expected) in [(voters_with_witnesses(4, 1), Some(2)), (voters(4), None)] {
        let mut leader = leader_of(membership, 0);
        for follower in [TWO, THREE] {
            let _ = accept(&mut leader, follower, 1);
        }
        change(&mut leader, MembershipChange::Remove(THREE)).unwrap();
        let persist = accept(&mut leader, TWO, 2).persist;
        let commit = persist.and_then(|it| it.hard_state).map(|it| it.commit.0);
        assert_eq!((leader.commit().0, commit), (2, expected));
    }
}

#[test]
fn a_witness_is_not_reset_past_an_absent_data_member() {
    let after_answers = |membership: Membership, answers: &[(NodeId, u64)], witness| {
        let mut leader = restarted_leader(membership);
        for (follower, index) in answers {
            let _ = accept(&mut leader, *follower, *index);
        }
        resets(&mut leader, witness)
    };
    let five = || voters_with_witnesses(5, 1);
    assert!(!after_answers(five(), &[(TWO, 6), (THREE, 6)], FIVE));
    assert!(after_answers(
        five(),
        &[(TWO, 6), (THREE, 6), (FOUR, 6)],
        FIVE
    ));
    // Without an entry of the leader's term, member 4 could still lose entry 5 to a fetch.
    assert!(!after_answers(
        five(),
        &[(TWO, 6), (THREE, 6), (FOUR, 5)],
        FIVE
    ));
    // An earlier leader may have appended the learner's promotion.
    assert!(!after_answers(with_data_learner(), &[], THREE));
    assert!(after_answers(with_data_learner(), &[(FOUR, 6)], THREE));
}

#[test]
fn a_reset_discards_only_a_witnesss_log_that_lacks_the_position() {
    let mut witness = witness_with(&[1, 1, 1]);
    let kept = receive(&mut witness, TWO, 2, reset(position(2, 1)));
    assert_eq!((kept.reset_witness, witness.last()), (None, position(3, 1)));

    let discarded = receive(&mut witness, TWO, 2, reset(position(3, 2)));
    let to = Some(position(3, 2));
    assert_eq!(discarded.reset_witness.map(|it| it.position), to);
    assert_eq!(discarded.persist.and_then(|it| it.reset_to), to);
    assert_eq!(
        (discarded.send_now.len(), discarded.send_after_sync.len()),
        (0, 1)
    );

    let mut data_member = replica_of(two_and_a_witness(), 1, &[1]);
    let ignored = receive(&mut data_member, TWO, 2, reset(position(3, 2)));
    assert_eq!(
        (ignored.reset_witness, data_member.last()),
        (None, position(1, 1))
    );
}

#[test]
fn a_witness_completes_one_reset_before_it_begins_another() {
    let mut witness = witness_with(&[]);
    let first = receive(&mut witness, TWO, 1, reset(position(5, 1)));
    let early = receive(&mut witness, TWO, 1, reset(position(9, 1)));
    assert_eq!((early.reset_witness, early.persist), (None, None));
    let _ = sync(&mut witness, &first);
    let _ = receive(&mut witness, TWO, 1, reset(position(9, 1)));
    assert_eq!(witness.last(), position(9, 1));
}

#[test]
fn a_witness_that_is_reset_to_before_its_addition_is_not_removed() {
    let mut witness = witness_with(&[]);
    let (position, membership) = (position(3, 1), voters(2));
    let _ = receive(
        &mut witness,
        TWO,
        1,
        Message::WitnessReset {
            position,
            membership,
        },
    );
    assert_eq!(*witness.membership(), voters(2));
    assert!(!witness.is_removed());
}

// ---- rule 4: promotions ----

#[test]
fn a_data_learner_is_promoted_only_with_the_floor() {
    let mut leader = leader_of(with_data_learner(), 0);
    let near = store(&mut leader, &[TWO, THREE, FOUR]);
    let last = store(&mut leader, &[TWO, THREE]);
    assert_eq!(
        leader.witness_floor().0,
        near,
        "the floor waits for the learner"
    );
    wait_for_stragglers(&mut leader);
    assert_eq!(leader.witness_floor().0, last, "but not forever");
    let refused = change(&mut leader, MembershipChange::Promote(FOUR));
    assert_eq!(refused, Err(MembershipRefusal::NotCaughtUp(FOUR)));
    let _ = accept(&mut leader, FOUR, last);
    assert_eq!(change(&mut leader, MembershipChange::Promote(FOUR)), Ok(()));
}

#[test]
fn a_data_learner_needs_the_floors_that_its_leader_never_heard() {
    let mut leader = leader_of(with_data_learner(), 5);
    let _ = accept(&mut leader, THREE, 6);
    let _ = accept(&mut leader, FOUR, 4);
    assert_eq!(leader.witness_floor().0, 0);
    let refused = change(&mut leader, MembershipChange::Promote(FOUR));
    assert_eq!(refused, Err(MembershipRefusal::NotCaughtUp(FOUR)));
}

// ---- rule 5: memberships ----

#[test]
fn witnesses_never_form_a_majority_and_a_data_voter_can_lead() {
    let removal = |count, witnesses, id| {
        let changed =
            voters_with_witnesses(count, witnesses).changed(&MembershipChange::Remove(id));
        changed.err()
    };
    assert_eq!(removal(3, 1, TWO), None);
    assert_eq!(removal(5, 2, TWO), None);
    assert_eq!(removal(4, 2, TWO), Some(MembershipRefusal::WitnessMajority));
    assert_eq!(removal(2, 1, ONE), Some(MembershipRefusal::WitnessMajority));

    let (promote, remove) = ([].into(), [ONE, TWO].into());
    let joint =
        voters_with_witnesses(5, 2).changed(&MembershipChange::Reconfigure { promote, remove });
    assert_eq!(joint.err(), Some(MembershipRefusal::WitnessMajority));

    let mut membership = two_and_a_witness();
    membership.members.get_mut(&TWO).unwrap().priority = 0;
    let changed = membership.changed(&MembershipChange::Remove(ONE));
    assert_eq!(changed.err(), Some(MembershipRefusal::NobodyCampaigns));
}

#[test]
fn a_member_stays_a_witness_or_a_data_member() {
    let membership = two_and_a_witness();
    let context: Arc<[u8]> = Arc::from(&b"moved"[..]);
    for (id, witness) in [(TWO, true), (THREE, false)] {
        let record = Member {
            witness,
            ..Member::new(Arc::clone(&context))
        };
        let (members, learners) = ([(id, record)].into(), [].into());
        let changed = membership.changed(&MembershipChange::Update { members, learners });
        assert_eq!(changed.err(), Some(MembershipRefusal::WitnessChanged(id)));
    }
    let demoted = membership.changed(&MembershipChange::Demote { id: THREE, context });
    assert!(demoted.unwrap().is_witness(THREE));
}
