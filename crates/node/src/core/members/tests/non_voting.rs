//! Permanent non-voting members: admission, promotion, initial sync, and their applied index.

use consensus::{Entry, LogPosition, Term};

use super::*;

fn non_voting(context: MemberContext) -> MemberContext {
    MemberContext {
        non_voting: true,
        ..context
    }
}

/// Advances by `ticks`, while the other member acknowledges the log at every tick.
fn pass_in_touch(core: &mut Core, ticks: u32) {
    for _ in 0..ticks {
        acknowledge(core);
        pass(core, 1);
    }
}

#[test]
fn only_an_operator_promotes_a_non_voting_member() {
    let mut core = leader_and_a_silent_learner(&non_voting(context(2, "b:1")));
    pass_in_touch(&mut core, 50);
    let moved = JoinRequest {
        member: Some(OTHER),
        ..fresh(&context(2, "c:1"))
    };
    let (_, membership) = join(&mut core, moved);
    assert_eq!(peer_address(&membership.members[&OTHER]).0, "c:1");
    pass_in_touch(&mut core, 50);
    assert!(is_non_voting(core.replica.membership(), OTHER));
    change(&mut core, MembershipChange::Promote(OTHER));
    pass_in_touch(&mut core, 10);
    assert!(core.replica.membership().is_voter(OTHER));
}

#[test]
fn a_disputed_leader_promotes_no_learner() {
    let mut core = leader_and_a_silent_learner(&context(2, "b:1"));
    for is_disputed in [true, false] {
        core.set_disputed(is_disputed);
        pass_in_touch(&mut core, 50);
        assert_eq!(core.replica.membership().is_learner(OTHER), is_disputed);
    }
}

#[test]
fn a_demotion_cancels_an_automatic_promotion_that_is_waiting() {
    let mut core = leader_and_a_silent_learner(&context(2, "b:1"));
    pass_in_touch(&mut core, 1);
    assert_eq!(core.pending_changes.len(), 1);
    let context = non_voting(context(2, "b:1")).encode();
    change(&mut core, MembershipChange::Demote { id: OTHER, context });
    pass_in_touch(&mut core, 50);
    assert!(is_non_voting(core.replica.membership(), OTHER));
}

/// With one voter and one learner, promoting a dead learner would lose the quorum permanently.
#[test]
fn a_learner_that_has_just_disconnected_is_not_promoted_automatically() {
    let mut core = leader_and_a_silent_learner(&context(2, "b:1"));
    // Long enough to prove that the learner is alive, so that the promotion is proposed at the next
    // tick.
    pass_in_touch(&mut core, 3);
    assert_eq!(core.pending_changes.len(), 1);
    acknowledge(&mut core);
    step(&mut core, Event::Disconnected(OTHER), 0);
    pass(&mut core, 100);
    assert!(core.replica.membership().is_learner(OTHER));
    pass_in_touch(&mut core, 10);
    assert!(core.replica.membership().is_voter(OTHER));
}

#[test]
fn non_voting_members_require_the_feature_level() {
    let older = MemberContext {
        feature_level: FEATURE_LEVEL_NON_VOTING - 1,
        ..context(2, "b:1")
    };
    let mut core = leader_and_a_silent_learner(&older);
    let before = core.replica.membership().clone();
    let request = JoinRequest::fresh([9; 16], context(9, "c:1").encode_for_admission(true));
    let (answer, _) = join(&mut core, request);
    let Some(JoinReply::NotNow { reason }) = answer else {
        panic!("{answer:?}");
    };
    assert!(reason.contains("member 2 is at level 7"), "{reason}");
    let context = non_voting(older).encode();
    let (outcome, _) = change(&mut core, MembershipChange::Demote { id: OTHER, context });
    let outcome = outcome.lock().expect("one thread").take();
    assert!(
        matches!(outcome, Some(MembershipOutcome::TooOld { .. })),
        "{outcome:?}"
    );
    assert_eq!(*core.replica.membership(), before);
}

#[test]
fn a_replacement_keeps_the_role_of_the_member_that_it_replaces() {
    // Each case: the number of voters, whether the old member was non-voting, whether the new node
    // asks to be non-voting, and whether it must become non-voting.
    let cases = [
        (1, true, false, true),
        (1, false, true, true),
        (1, false, false, false),
        (2, true, true, false),
    ];
    let cases = [true, false]
        .into_iter()
        .flat_map(|it| cases.map(|case| (it, case)));
    for (is_repair, (voters, was, asks, expected)) in cases {
        let old = MemberContext {
            non_voting: was,
            ..context(2, "b:1")
        };
        let core = core_with(0, members(voters, &[context(1, "a:1"), old]));
        let request = JoinRequest {
            replaces: is_repair.then_some(OTHER),
            ..JoinRequest::fresh([9; 16], context(9, "b:1").encode_for_admission(asks))
        };
        let change = core.admit(&request, &MemberContext::decode(&request.context));
        let Ok(MembershipChange::Replace { context, .. }) = change else {
            panic!("{change:?}");
        };
        assert_eq!(MemberContext::decode(&context).non_voting, expected);
    }
}

#[test]
fn a_new_member_serves_reads_once_it_has_applied_the_commit_index_of_its_arrival() {
    for votes in [false, true] {
        let mut core = core_with(1, Membership::default());
        let own = MemberContext {
            non_voting: !votes,
            ..context(1, "a:1")
        };
        let mut membership = members(2, &[own, context(2, "b:1")]);
        membership.voters.retain(|id| votes || *id != OWN);
        let mut append = |index: u64, kind| {
            let (index, term) = (LogIndex(index), Term(1));
            let message = Message::AppendRequest {
                previous: LogPosition {
                    index: index.previous(),
                    term,
                },
                entries: vec![Entry { index, term, kind }],
                // The leader is always ahead.
                commit: index.next(),
            };
            let event = from_other(&core, message);
            step(&mut core, event, 0);
            let before_apply = core.caught_up();
            step(&mut core, Event::Applied(index), 0);
            (before_apply, core.caught_up())
        };
        assert_eq!(append(2, EntryKind::Membership(membership)), (false, false));
        let command = EntryKind::Command(b"write"[..].into());
        assert_eq!(append(3, command), (false, true));
    }
}

#[test]
fn a_member_is_polled_only_while_it_has_an_awaited_entry_and_has_not_applied_it() {
    let mut core = leader_and_a_silent_learner(&non_voting(context(2, "b:1")));
    let index = core.replica.commit();
    let wait = |core: &mut Core| {
        let (sender, answer) = crossbeam_channel::bounded(1);
        let done = Box::new(move |members| drop(sender.send(members)));
        step(
            core,
            Event::AppliedBy {
                index,
                known: 0,
                done,
            },
            0,
        );
        answer
    };
    let heartbeats_in_five_ticks = |core: &mut Core| {
        let sent = (0..5).flat_map(|_| core.process(&mut Vec::new(), 1, LATER).send_now);
        sent.filter(|it| matches!(it.message, Message::Heartbeat { .. }))
            .count()
    };
    let answer = wait(&mut core);
    assert_eq!(
        heartbeats_in_five_ticks(&mut core),
        1,
        "only the regular one"
    );
    pass(&mut core, 5);
    assert_eq!(answer.try_recv(), Ok([].into()), "the wait is bounded");

    acknowledge(&mut core);
    let answer = wait(&mut core);
    assert!(heartbeats_in_five_ticks(&mut core) >= 5);
    assert!(answer.is_empty(), "having the entry on disk is not enough");
    let reply = Message::HeartbeatReply {
        read_round: 0,
        disk_full: false,
        abstains: false,
        applied: index,
    };
    let event = from_other(&core, reply);
    step(&mut core, event, 0);
    assert_eq!(answer.try_recv(), Ok([OTHER].into()));
}
