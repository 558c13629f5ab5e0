//! The admission of witnesses.

use super::*;
use crate::directory::entry_codec::{decode_membership, encode_membership};

fn witness(directory: u8, peer: &str) -> MemberContext {
    MemberContext {
        witness: true,
        priority: 0,
        ..context(directory, peer)
    }
}

/// Member 1 leads alone. The roles are restored from the records, as after a restart.
fn leader_with(learner: MemberContext) -> Core {
    let stored = encode_membership(&members(1, &[context(1, "a:1"), learner]));
    let mut core = core_with(0, decode_membership(&stored).expect("just encoded"));
    lead(&mut core);
    core
}

#[test]
fn a_witness_waits_while_witnesses_would_be_a_majority() {
    let (answer, _) = join(
        &mut leader_with(witness(2, "b:1")),
        fresh(&witness(3, "c:1")),
    );
    assert!(matches!(answer, Some(JoinReply::NotNow { reason }) if reason.contains("2 of 3")));
    let (_, membership) = join(
        &mut leader_with(context(2, "b:1")),
        fresh(&witness(3, "c:1")),
    );
    assert!(membership.is_witness(THIRD));
}

#[test]
fn neither_an_announcement_nor_a_replacement_changes_a_role() {
    for (old, new) in [
        (context(2, "b:1"), witness(2, "b:1")),
        (context(2, "b:1"), witness(9, "b:1")),
        (witness(2, "b:1"), context(2, "b:1")),
        (witness(2, "b:1"), context(9, "b:1")),
    ] {
        let (answer, membership) = join(&mut leader_with(old.clone()), fresh(&new));
        assert!(matches!(answer, Some(JoinReply::Refused { .. })));
        assert_eq!(membership.is_witness(OTHER), old.witness);
    }
}

#[test]
fn a_configuration_with_a_witness_needs_level_11_on_every_member() {
    let mut core = leader_with(MemberContext {
        feature_level: FEATURE_LEVEL_WITNESS - 1,
        ..context(2, "b:1")
    });
    let learner = crate::configured_record(&witness(3, "c:1").encode(), &Default::default(), false);
    let update = MembershipChange::Update {
        members: BTreeMap::new(),
        learners: [(THIRD, learner)].into(),
    };
    let (outcome, _) = change(&mut core, update);
    let outcome = outcome.lock().expect("one thread").take();
    assert!(matches!(
        outcome,
        Some(MembershipOutcome::TooOld { member: OTHER, .. })
    ));
}
