//! Pending writes, and writes that wait for a lock.

use state_machine::NoOp;

use super::*;
use crate::events::BlockedWrite;

const TIMEOUT: Duration = Duration::from_millis(100);

/// Puts a write into the log without applying it; returns its index.
fn pending(core: &mut Core, named: &[u64]) -> u64 {
    step(core, proposal(documents(named)).1, 0);
    core.replica.last().index.0
}

fn report(core: &mut Core, index: u64, changed: &[u64]) {
    turn(
        core,
        vec![Event::Written(vec![(LogIndex(index), documents(changed))])],
    );
    apply(core);
}

fn blocked(core: &mut Core, document: u64, no_op_at: Option<u64>) -> ReplySlot<ProposeOutcome> {
    let (told, done) = ReplySlot::new();
    let write = Box::new(BlockedWrite {
        written: documents(&[document]),
        no_op: no_op_at.map(|read_index| NoOp {
            read_index,
            inputs: vec![document],
        }),
        timeout: TIMEOUT,
    });
    let payload = Payload::from(&b"blocked"[..]);
    step(
        core,
        Event::ProposeBlocked {
            payload,
            write,
            done,
        },
        0,
    );
    told
}

#[test]
fn a_pending_write_conflicts_only_on_what_it_changes() {
    let mut core = leader();
    let read_index = begin(&mut core, ONE);
    let log_end = pending(&mut core, &[7, 8]);
    assert_eq!(
        hold(&mut core, ONE, read_index, &[7]),
        HoldOutcome::Pending { log_end }
    );
    report(&mut core, log_end, &[8]);
    assert!(is_held(hold(&mut core, ONE, read_index, &[7])));
    assert_eq!(hold(&mut core, ONE, read_index, &[8]), HoldOutcome::Changed);
}

#[test]
fn a_stream_of_no_ops_cannot_postpone_a_strict_commit() {
    let mut core = leader();
    let read_index = begin(&mut core, ONE);
    let end = |core: &mut Core| {
        let (told, event) = commit_if(ONE, has_read(7, 100, read_index, read_index));
        step(core, event, 0);
        told.take()
    };
    let index = pending(&mut core, &[7]);
    assert!(matches!(
        end(&mut core),
        Some(ProposeOutcome::CheckAgain { .. })
    ));
    report(&mut core, index, &[]);
    assert!(matches!(
        write(&mut core, &[7]),
        Some(ProposeOutcome::HeldBy(ONE))
    ));
    assert!(end(&mut core).is_none(), "it is in the log");
}

#[test]
fn a_blocked_write_comes_before_the_next_transaction() {
    for (end, entries) in [(Event::EndTransaction { id: ONE }, 1), (commit(ONE).1, 2)] {
        let mut core = leader();
        let read_index = begin(&mut core, ONE);
        begin(&mut core, TWO);
        assert!(is_held(hold(&mut core, ONE, read_index, &[7])));
        blocked(&mut core, 7, None);
        assert_eq!(core.replica.last().index.0, read_index);
        let (told, done) = ReplySlot::new();
        let next = Event::HoldDocuments {
            id: TWO,
            read_index: None,
            written: documents(&[7]),
            done,
        };
        turn(&mut core, vec![end, next]);
        let log_end = read_index + entries;
        assert_eq!(told.take(), Some(HoldOutcome::Held { log_end }));
    }
}

#[test]
fn a_blocked_write_is_rejected_at_its_timeout_or_at_shutdown() {
    let mut core = leader();
    let read_index = begin(&mut core, ONE);
    assert!(is_held(hold(&mut core, ONE, read_index, &[7])));
    let told = blocked(&mut core, 7, None);
    for (elapsed, is_due) in [(Duration::ZERO, false), (TIMEOUT, true)] {
        let out = core.process(&mut Vec::new(), 1, Duration::from_secs(9) + elapsed);
        out.answers.into_iter().for_each(|answer| answer());
        assert_eq!(
            matches!(told.take(), Some(ProposeOutcome::HeldBy(ONE))),
            is_due
        );
    }
    let told = blocked(&mut core, 7, None);
    core.abandon().into_iter().for_each(|answer| answer());
    assert!(matches!(told.take(), Some(ProposeOutcome::Stopping)));
}

#[test]
fn a_no_op_passes_a_lock_only_with_a_current_proof() {
    let mut core = leader();
    let before = begin(&mut core, ONE);
    let index = pending(&mut core, &[7]);
    assert!(is_held(hold_all(&mut core, ONE, None, documents(&[7]))));
    blocked(&mut core, 7, Some(before));
    report(&mut core, index, &[7]);
    blocked(&mut core, 7, Some(before));
    assert_eq!(core.replica.last().index.0, index);
    blocked(&mut core, 7, Some(index));
    assert_eq!(core.replica.last().index.0, index + 1);
}
