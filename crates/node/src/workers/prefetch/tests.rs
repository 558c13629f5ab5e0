use std::sync::Arc;
use std::time::Instant;

use consensus::{Entry, LogIndex, Term};
use state_machine::{FEATURE_LEVEL_LARGE_COMMITS, JoinedCommit, StateMachine, Timing};
use storage_engine::MemoryEngine;

use super::*;
use crate::events::waiter::Waiter;
use crate::tests::{PATIENCE, insert, insert_documents};

fn entry(index: u64, command: Vec<u8>) -> ApplyWork {
    ApplyWork::Entry {
        entry: Entry {
            index: LogIndex(index),
            term: Term(1),
            kind: EntryKind::Command(Payload::from(command)),
        },
        waiter: Waiter::Nobody,
    }
}

/// One command that inserts `count` documents.
fn inserts(count: i32) -> Vec<u8> {
    insert_documents((0..count).map(|id| bson::rawdoc! { "_id": id }))
}

/// A state machine that has applied one insert at each index up to `applied`.
fn machine(applied: u64) -> StateMachine {
    let engine = Arc::new(MemoryEngine::new());
    let mut machine = StateMachine::open(engine).expect("it is empty");
    for index in 1..=applied {
        let reply = machine.apply(index, 1, &insert(index as i32));
        reply.expect("memory has no faults");
    }
    machine
}

/// Runs helpers on `work` until they have looked up `enough` keys, and returns the number of
/// lookups.
fn looked_up(work: &[ApplyWork], applied: u64, enough: u64) -> u64 {
    let machine = machine(applied);
    let reader = RwLock::new(machine.reader());
    let gauges = Arc::new(Gauges::default());
    let prefetcher = Arc::new(Prefetcher::new(gauges.clone()));
    let look_ahead = LookAhead::new(prefetcher.clone());
    let count = || gauges.prefetched.load(Ordering::Relaxed);
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| prefetcher.help(&reader));
        }
        look_ahead.queue_jobs(work);
        let deadline = Instant::now() + PATIENCE;
        while count() < enough {
            assert!(Instant::now() < deadline, "{} of {enough}", count());
            std::thread::yield_now();
        }
        drop(look_ahead);
    });
    count()
}

#[test]
fn queued_entries_are_prefetched_except_the_first_and_those_already_applied() {
    let work: Vec<_> = (2..8).map(|index| entry(index, insert(9))).collect();
    assert_eq!(looked_up(&work, 1, 5), 5);
    assert_eq!(looked_up(&work, 5, 2), 2);
}

#[test]
fn all_keys_of_a_long_command_are_looked_up() {
    let count = KEYS_AT_ONCE as i32 * 2 + 5;
    let work = [entry(2, insert(9)), entry(3, inserts(count))];
    assert_eq!(looked_up(&work, 1, count as u64), count as u64);
}

#[test]
fn the_helpers_get_the_joined_parts_of_a_commit() {
    let timing = Some(Timing {
        appended_ms: 1,
        last_timestamp: None,
    });
    let encode = |command: Command| {
        let encoded = command.encode_timed(FEATURE_LEVEL_LARGE_COMMITS, timing);
        encoded.expect("the level has parts")
    };
    for (reads_from_disk, parts, expected) in [
        (true, vec![(0, "ab"), (1, "cd"), (2, "e")], Some("abcde")),
        (true, vec![(0, "abandoned"), (0, "a"), (1, "b")], Some("ab")),
        (true, vec![(0, "discarded"), (0, "")], None),
        (true, vec![(1, "after"), (2, "a restart")], None),
        (false, vec![(0, "ab"), (1, "cd")], None),
    ] {
        let prefetcher = Arc::new(Prefetcher::new(Arc::default()));
        let mut look_ahead = LookAhead::new(prefetcher.clone());
        look_ahead.need.is_there = reads_from_disk;
        for (position, text) in parts {
            let bytes = text.as_bytes().to_vec();
            let part = encode(Command::CommitPart { position, bytes });
            look_ahead.before_command(1, &part);
            look_ahead.after_part(&part);
            look_ahead.before_command(2, &insert(9));
        }
        look_ahead.before_command(3, &encode(Command::CommitParts(JoinedCommit::of(1, &[]))));
        let job = prefetcher.queue.lock().jobs.pop_front();
        let queued = job.as_ref().map(|job| match &job.what {
            What::Command(payload) => (job.index, &payload[..]),
            What::Keys(_) => panic!("no helper runs"),
        });
        assert_eq!(queued, expected.map(|text| (3, text.as_bytes())));
        assert_eq!(look_ahead.joined.capacity(), 0);
    }
}

#[test]
fn no_ops_and_undecodable_commands_are_skipped() {
    let noop = ApplyWork::Entry {
        entry: Entry {
            index: LogIndex(3),
            term: Term(1),
            kind: EntryKind::Noop,
        },
        waiter: Waiter::Nobody,
    };
    let work = [
        entry(2, insert(9)),
        noop,
        entry(4, b"no command".to_vec()),
        entry(5, insert(9)),
    ];
    assert_eq!(looked_up(&work, 1, 1), 1);
}

#[test]
fn prefetching_is_enabled_only_while_apply_reads_from_disk() {
    let mut need = Need::default();
    for (bytes, expected) in [(0, false), (4096 * 16, true), (4096 * 15, false)] {
        need.entries += DECIDE_EVERY - 1;
        assert!(!need.is_due());
        need.entries += 1;
        assert!(need.is_due());
        need.decide(bytes);
        assert_eq!((need.is_there, need.is_due()), (expected, false));
    }
}
