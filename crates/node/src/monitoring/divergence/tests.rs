//! Unit tests of the checksum comparison. `crate::tests::divergence` tests running members that
//! diverge.

use consensus::Member;
use proptest::prelude::*;

use super::*;

const ME: NodeId = NodeId(1);

fn membership(voters: &[u64], learners: &[u64]) -> Membership {
    let member = Member {
        context: Vec::new().into(),
        priority: 1,
        witness: false,
    };
    let ids = voters.iter().chain(learners);
    Membership {
        members: ids.map(|id| (NodeId(*id), member.clone())).collect(),
        voters: voters.iter().copied().map(NodeId).collect(),
        outgoing: None,
        next_node_id: 10,
    }
}

/// Applies entries of term 1. Members with different `fault`s differ from entry 100 on.
fn apply(comparison: &mut Comparison, indexes: std::ops::RangeInclusive<u64>, fault: u64) {
    for index in indexes {
        let position = LogPosition {
            index: LogIndex(index),
            term: Term(1),
        };
        let fault = if index < 100 { 0 } else { fault };
        comparison.applied(position, Some(Checksum(index * 10 + fault)));
    }
}

fn member(applied: u64, fault: u64) -> Comparison {
    let mut comparison = Comparison::default();
    apply(&mut comparison, 1..=applied, fault);
    comparison
}

fn deliver(to: &mut Comparison, id: u64, mut from: Comparison, membership: &Membership) {
    from.compare(NodeId(id), membership);
    to.received(NodeId(id), &from.report());
}

/// Returns whether member 1 is outvoted, and the members that it differs from, when each member `n`
/// applies with `faults[n - 1]`.
fn verdict(membership: &Membership, faults: &[u64]) -> (bool, Vec<u64>) {
    let mut own = member(100, faults[0]);
    for (id, fault) in (2..).zip(&faults[1..]) {
        deliver(&mut own, id, member(100, *fault), membership);
    }
    let outvoted = own.compare(ME, membership).outvoted.is_some();
    let differing = own.status().mismatches.into_keys();
    (outvoted, differing.map(|id| id.0).collect())
}

#[test]
fn only_a_majority_of_voters_that_agree_outvotes_a_member() {
    let three = membership(&[1, 2, 3], &[]);
    assert_eq!(verdict(&three, &[0, 0, 0]), (false, vec![]));
    assert_eq!(verdict(&three, &[1, 0, 0]), (true, vec![2, 3]));
    assert_eq!(verdict(&three, &[0, 1, 0]), (false, vec![2]));
    assert_eq!(verdict(&three, &[0, 1, 2]), (false, vec![2, 3]));
    assert_eq!(verdict(&three, &[1, 0]), (false, vec![2]));
    let two = membership(&[1, 2], &[]);
    assert_eq!(verdict(&two, &[1, 0]), (false, vec![2]));
    assert_eq!(verdict(&two, &[1, 0, 0]), (false, vec![2]), "3 has left");
    let five = membership(&[1, 2, 3, 4, 5], &[]);
    assert!(!verdict(&five, &[1, 0, 0, 1, 2]).0);
    assert!(verdict(&five, &[1, 0, 0, 1, 0]).0);
}

#[test]
fn learners_can_be_outvoted_but_do_not_vote() {
    assert!(!verdict(&membership(&[1, 2], &[3]), &[1, 0, 0]).0);
    assert!(verdict(&membership(&[2, 3], &[1]), &[1, 0, 0]).0);
    assert!(!verdict(&membership(&[2], &[1]), &[1, 0]).0);
}

#[test]
fn a_joint_membership_needs_a_majority_of_both_halves() {
    let mut joint = membership(&[1, 2, 3], &[4]);
    joint.outgoing = Some([1, 2, 4].map(NodeId).into());
    assert!(!verdict(&joint, &[1, 0, 0, 1]).0);
    assert!(verdict(&joint, &[1, 0, 0, 0]).0);
}

#[test]
fn a_majority_of_an_outdated_membership_does_not_count() {
    let mut own = member(100, 0);
    for id in [2, 3] {
        let current = membership(&[1, 2, 3, 4, 5], &[]);
        deliver(&mut own, id, member(100, 1), &current);
    }
    assert_eq!(own.compare(ME, &membership(&[1, 2, 3], &[])).outvoted, None);
}

#[test]
fn entries_of_another_term_are_not_compared() {
    let three = membership(&[1, 2, 3], &[]);
    let mut own = member(128, 0);
    for id in [2, 3] {
        let mut other = member(128, 1);
        other.own.checkpoints[0].position.term = Term(2);
        deliver(&mut own, id, other, &three);
    }
    assert_eq!(own.compare(ME, &three), Findings::default());
}

#[test]
fn members_that_are_never_at_the_same_index_find_a_difference() {
    let three = membership(&[1, 2, 3], &[]);
    let mut own = member(700, 1);
    deliver(&mut own, 2, member(650, 0), &three);
    deliver(&mut own, 3, member(761, 0), &three);
    let outvoted = own.compare(ME, &three).outvoted.expect("at 640");
    assert_eq!(
        outvoted.to_string(),
        "its checksum at log entry 640 is 0000000000001901, but members 2, 3 agree on \
         0000000000001900"
    );
}

#[test]
fn a_mismatch_is_reported_once_and_lasts_until_a_later_checkpoint_agrees() {
    let two = membership(&[1, 2], &[]);
    let mut own = member(100, 0);
    let mut compare_with = |other| {
        deliver(&mut own, 2, other, &two);
        let new = own.compare(ME, &two).new_mismatches.len();
        let status = own.status();
        (new, status.mismatches.len(), status.verified_index)
    };
    assert_eq!(compare_with(member(100, 1)), (1, 1, Some(96)));
    assert_eq!(compare_with(member(101, 1)), (0, 1, Some(96)));
    assert_eq!(compare_with(member(104, 1)), (0, 1, Some(96)));
    assert_eq!(compare_with(member(100, 0)), (0, 0, Some(100)));
}

#[test]
fn a_mismatch_with_a_voter_suspends_replies_until_a_majority_agrees() {
    let three = membership(&[1, 2, 3], &[4]);
    let mut own = member(120, 0);
    let mut replies_after = |id, other| {
        deliver(&mut own, id, other, &three);
        own.compare(ME, &three);
        own.replied(121, &Reply::Committed)
    };
    assert!(replies_after(4, member(120, 1)), "a learner has no vote");
    assert!(!replies_after(2, member(101, 1)), "at its last entry");
    assert!(!replies_after(3, member(99, 0)), "before the mismatch");
    assert!(replies_after(3, member(103, 0)));
    assert!(replies_after(2, member(120, 1)), "it is settled");
}

#[test]
fn a_mismatch_suspends_replies_as_soon_as_it_arrives() {
    let three = membership(&[1, 2, 3], &[4]);
    let mut own = member(120, 0);
    own.compare(ME, &three);
    for (id, fault, is_disputed) in [(3, 0, false), (4, 1, false), (2, 1, true)] {
        deliver(&mut own, id, member(101, fault), &three);
        assert_eq!(own.is_disputed(), is_disputed, "member {id}");
    }
}

#[test]
fn only_routine_reports_are_rate_limited() {
    let mut own = member(100, 0);
    let mut reports_after = |differences, ticks| {
        let reply = state_machine::ResultsReply {
            differences,
            ..Default::default()
        };
        own.replied(100, &Reply::Results(reply));
        own.take_urgent_report(ticks)
    };
    assert!(reports_after(0, 0));
    assert!(!reports_after(0, 1));
    assert!(reports_after(1, 0), "the first difference");
    assert!(!reports_after(1, 0));
    assert!(reports_after(0, URGENT_REPORT_TICKS));
}

#[test]
fn voters_verify_an_entry_without_sharing_a_checkpoint() {
    let five = membership(&[1, 2, 3, 4, 5], &[6]);
    let mut own = member(120, 0);
    let mut verified_after = |id, other| {
        deliver(&mut own, id, other, &five);
        own.verify(ME, &five).map(|index| index.0)
    };
    assert_eq!(verified_after(6, member(120, 0)), None, "a learner");
    assert_eq!(verified_after(2, member(113, 0)), None);
    assert_eq!(verified_after(3, member(119, 1)), Some(96), "it differs");
    assert_eq!(verified_after(4, member(111, 0)), Some(111));
    assert_eq!(verified_after(5, member(120, 0)), Some(113));
}

#[test]
fn a_requested_report_is_sent_at_each_step_up_to_the_request() {
    let (mut leader, mut follower) = (member(13, 0), member(10, 0));
    assert!(!follower.received(ME, &leader.report()));
    assert!(!follower.take_requested_report());

    assert_eq!(leader.request_reports(true), Some(LogIndex(13)));
    assert!(follower.received(ME, &leader.report()));
    for (applied, is_due) in [(11, true), (11, false), (13, true), (14, false)] {
        let next = follower.own.end().expect("it has a checksum").0 + 1;
        apply(&mut follower, next..=applied, 0);
        assert_eq!(follower.take_requested_report(), is_due, "at {applied}");
    }
    // The reply may have been lost.
    assert!(follower.received(ME, &leader.report()) && follower.take_requested_report());
    assert!(leader.received(NodeId(2), &follower.report()), "it waits");
    assert!(!leader.take_requested_report());
}

/// A member that has the snapshot of member 2.
fn copy(fault: u64) -> Comparison {
    let mut copy = Comparison::default();
    copy.restart(&StateMachine::in_memory(), Some(NodeId(2)));
    apply(&mut copy, 90..=100, fault);
    copy
}

#[test]
fn a_copy_neither_outvotes_a_member_nor_ends_a_dispute() {
    let three = membership(&[1, 2, 3], &[]);
    let views = [
        [member(100, 0), member(100, 1), copy(1)],
        [member(100, 1), member(100, 0), copy(1)],
        [copy(1), member(100, 1), member(100, 0)],
    ];
    for [mut own, second, third] in views {
        deliver(&mut own, 2, second, &three);
        deliver(&mut own, 3, third, &three);
        assert_eq!(own.compare(ME, &three).outvoted, None);
        assert!(own.is_disputed() && !own.confirm_copy(|| false));
    }
}

#[test]
fn a_copy_votes_after_a_whole_pass_or_once_it_differs_from_its_source() {
    let three = membership(&[1, 2, 3], &[]);
    let is_confirmed = |is_first, source_fault, third_applied| {
        let mut own = copy(0);
        let slice = state_machine::ComparedSlice {
            is_first,
            ..Default::default()
        };
        own.replied(100, &Reply::DataCompared(slice));
        deliver(&mut own, 2, member(100, source_fault), &three);
        deliver(&mut own, 3, member(third_applied, 0), &three);
        own.compare(ME, &three);
        own.confirm_copy(|| true)
    };
    assert!(is_confirmed(true, 0, 100));
    assert!(!is_confirmed(false, 0, 100), "the pass began earlier");
    assert!(!is_confirmed(true, 0, 99), "a voter is behind");
    assert!(is_confirmed(false, 1, 99));
}

#[test]
fn reports_that_cannot_be_read_are_ignored() {
    assert!(Comparison::default().report().is_empty());
    let report = member(13, 0).report();
    assert_eq!(report.len(), 5 + 3 * CHECKPOINT_BYTES, "8, 12 and 13");
    assert!(Report::decode(&report).is_some());
    let newer = [&[REPORT_VERSION + 1], &report[1..]].concat();
    let long = [&report[..], &[0; CHECKPOINTS_MAX * CHECKPOINT_BYTES]].concat();
    for bytes in [
        &[],
        &report[..3],
        &report[..report.len() - 1],
        &newer,
        &long,
    ] {
        assert!(Report::decode(bytes).is_none(), "{bytes:?}");
    }
}

proptest! {
    #[test]
    fn lag_and_restarts_cause_no_alarm(
        spans in proptest::array::uniform3((1..300u64, 0..300u64)),
    ) {
        let three = membership(&[1, 2, 3], &[]);
        let [mut own, second, third] = spans.map(|(restart, applied)| {
            let mut comparison = Comparison::default();
            apply(&mut comparison, restart..=restart + applied, 0);
            comparison
        });
        deliver(&mut own, 2, second, &three);
        deliver(&mut own, 3, third, &three);
        prop_assert_eq!(own.compare(ME, &three), Findings::default());
    }
}
