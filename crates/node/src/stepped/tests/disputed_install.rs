//! A snapshot that replaces a state which may be the only correct copy.

use consensus::{LogIndex, LogPosition, SnapshotContent};
use state_machine::{Checksum, StateMachine};
use storage_engine::{Engine, LsmEngine, Options};

use super::*;
use crate::directory::engine_dirs;
use crate::events::StagedSnapshot;
use crate::monitoring::divergence::Comparison;

#[test]
fn a_disputed_state_is_quarantined_when_a_snapshot_replaces_it() {
    expect_quarantine(true);
}

#[test]
fn a_leader_that_never_saw_its_mismatch_keeps_its_state_too() {
    expect_quarantine(false);
}

fn expect_quarantine(has_seen_mismatch: bool) {
    let directory = tempfile::tempdir().expect("writable");
    let (root, clock) = (directory.path().join("engine"), ManualClock::default());
    let mut node = start(directory.path(), &clock);
    run(&mut node, &clock, |node| node.indices().applied > 0);
    let (me, term) = (node.replica().id(), node.replica().term());
    let (peer, mut membership) = (NodeId(me.0 + 1), node.replica().membership().clone());
    membership.voters.insert(peer);
    membership
        .members
        .insert(peer, membership.members[&me].clone());
    let (applied, index) = (node.indices().applied, LogIndex(100));
    let position = LogPosition { index, term };

    let [mut own, other] = [1, 2].map(|sum| {
        let mut comparison = Comparison::default();
        comparison.applied(position, Some(Checksum(sum)));
        comparison
    });
    own.received(peer, &other.report());
    own.compare(me, &membership);
    if has_seen_mismatch {
        *node.parts().gauges.checksums.lock() = own;
    }

    let engine = LsmEngine::open(&root.join("2"), Options::default()).expect("opens");
    let mut machine = StateMachine::open(engine.clone()).expect("opens");
    (1..=index.0).for_each(|index| machine.apply_noop(index, term.0));
    if !has_seen_mismatch {
        // The record of a skipped step.
        let record = [applied, term.0].map(u64::to_le_bytes).concat();
        engine.write(index.0, &[(b"\x09d".to_vec(), Some(record))]);
    }
    machine.before_rotate();
    engine.flush_all().expect("no fault");
    drop((machine, engine));
    let staged = StagedSnapshot {
        meta: SnapshotMeta {
            leader: peer,
            leader_term: term,
            position,
            membership,
            content: SnapshotContent::Entries { keys_estimated: 0 },
        },
        directory: root.join("2"),
        guard: Box::new(()),
    };
    let (done, _) = crossbeam_channel::bounded(1);
    let mut work = vec![ApplyWork::Install { staged, done }];
    assert!(node.apply.lock().worker.work(&mut work));

    engine_dirs::open(&OsDisk, &root).expect("discards the old generation");
    assert_eq!(node.space().diverged_copies, 1);
    assert_eq!(
        engine_dirs::source(&OsDisk, &root).expect("readable"),
        Some(peer)
    );
    let kept = LsmEngine::open(&directory.path().join("damaged-1"), Options::default());
    assert_eq!(kept.expect("opens").durable_version(), Some(applied));
}
