//! Commits with deltas, and commits that take several log entries.

use bson::{Document, doc};
use proptest::prelude::*;
use state_machine::keyspace::KeySpace;
use state_machine::{Command, CommandError, JoinedCommit, Operation, Reply, Transaction};

use super::host::{Host, delete, insert, places, update};
use super::transactions::{begin, change, set, written};

fn large(id: i32, bytes: usize) -> Document {
    let text: String = (0..bytes / 8).map(|at| format!("{at:08}")).collect();
    doc! { "_id": id, "n": 0, "text": text }
}

fn increment(id: i32) -> Operation {
    update(doc! { "_id": id }, doc! { "$inc": { "n": 1 } }, vec![])
}

fn with_documents(count: i32, bytes: usize) -> Host {
    let mut host = Host::new();
    for id in 0..count {
        host.one(insert(large(id, bytes)));
    }
    host
}

fn commit_at(feature_level: u32, transaction: &Transaction) -> Command {
    let session = written(transaction, 1).session;
    let commit = transaction.commit_for(feature_level, session, 1, 1_000_000);
    Command::CommitTransaction(commit.expect("no fault").expect("it has written"))
}

/// The commands that replace `commit`.
pub(super) fn in_parts(commit: &Command, part_bytes: usize) -> Vec<Command> {
    let encoded = commit.encode();
    let parts = (0..).zip(encoded.chunks(part_bytes));
    let parts = parts.map(|(position, bytes)| Command::CommitPart {
        position,
        bytes: bytes.to_vec(),
    });
    parts
        .chain([Command::CommitParts(JoinedCommit::of(1, &encoded))])
        .collect()
}

#[test]
fn repeated_updates_of_a_large_document_take_its_memory_once_and_little_of_the_log() {
    let mut host = with_documents(1, 500_000);
    let mut transaction = begin(&host);
    for count in 1..=80 {
        change(&mut transaction, places(), vec![increment(0)]);
        assert!((500_000..501_000).contains(&transaction.bytes()));
        assert!(commit_at(10, &transaction).encode().len() < 250 + 50 * count);
    }
    let older = commit_at(9, &transaction)
        .encode_for(9)
        .expect("it has no deltas");
    assert!((500_000..transaction.bytes() + transaction.event_bytes()).contains(&older.len()));
    assert_eq!(host.apply(&commit_at(10, &transaction)), Reply::Committed);
    assert_eq!(host.documents()[0].get_i32("n").expect("a number"), 80);
}

#[test]
fn versions_that_an_event_or_a_savepoint_holds_stay_counted() {
    let host = with_documents(1, 100_000);
    let mut transaction = begin(&host);
    change(&mut transaction, places(), vec![insert(large(1, 100_000))]);
    change(&mut transaction, places(), vec![increment(1)]);
    assert_eq!(transaction.bytes() / 100_000, 2);
    let savepoint = transaction.savepoint();
    change(&mut transaction, places(), vec![increment(1)]);
    change(&mut transaction, places(), vec![increment(1)]);
    assert_eq!(transaction.bytes() / 100_000, 4);
    transaction.rollback_to(&savepoint);
    assert_eq!(transaction.bytes() / 100_000, 2);
}

#[test]
fn versions_that_a_cursor_holds_stay_counted() {
    let host = with_documents(2, 100_000);
    let mut transaction = begin(&host);
    change(&mut transaction, places(), vec![increment(0), increment(1)]);
    let _cursor = transaction.view().clone();
    change(&mut transaction, places(), vec![increment(0)]);
    change(&mut transaction, places(), vec![increment(1)]);
    assert_eq!(transaction.bytes() / 100_000, 4);
    change(&mut transaction, places(), vec![increment(1)]);
    assert_eq!(transaction.bytes() / 100_000, 4);
}

#[test]
fn a_delta_is_not_applied_to_a_later_version() {
    let mut host = with_documents(2, 4_000);
    let mut transaction = begin(&host);
    change(&mut transaction, places(), vec![increment(0), increment(1)]);
    host.one(set(1, "n", 7));
    let before = host.documents();
    let error = host.refused(&commit_at(10, &transaction));
    assert!(matches!(error, CommandError::WriteConflict { .. }));
    assert_eq!(host.documents(), before);
}

#[test]
fn a_member_with_another_document_applies_the_rest_of_a_commit() {
    let (mut leader, mut diverged) = (with_documents(1, 4_000), with_documents(1, 4_008));
    for host in [&mut leader, &mut diverged] {
        host.one(insert(large(1, 4_000)));
    }
    let mut transaction = begin(&leader);
    change(&mut transaction, places(), vec![increment(0), increment(1)]);
    let commit = commit_at(10, &transaction);
    assert_eq!(leader.apply(&commit), Reply::Committed);
    assert_eq!(diverged.apply(&commit), Reply::Committed);
    assert_eq!(
        diverged.documents(),
        [large(0, 4_008), leader.documents()[1].clone()]
    );
    assert_eq!(diverged.machine.diverged_term().expect("no fault"), Some(1));
}

#[test]
fn a_commit_with_a_missing_or_foreign_part_changes_nothing() {
    let mut host = with_documents(1, 100);
    let [own, other] = [1, 2].map(|id| {
        let mut transaction = begin(&host);
        change(&mut transaction, places(), vec![insert(large(id, 1_000))]);
        in_parts(&commit_at(10, &transaction), 300)
    });
    let (last, parts) = own.split_last().expect("a last command");
    let incomplete = (0..parts.len()).map(|at| [&parts[..at], &parts[at + 1..]].concat());
    let discarded = [parts, &[Command::no_commit_parts()]].concat();
    for sent in incomplete.chain([discarded, other[..parts.len()].to_vec()]) {
        for part in &sent {
            assert_eq!(host.apply(part), Reply::PartStored);
        }
        assert_eq!(host.refused(last), CommandError::TransactionLost(1));
        assert_eq!(host.documents().len(), 1);
    }
    assert!(host.snapshot().has_commit_parts().expect("no fault"));
    host.apply(&Command::no_commit_parts());
    host.apply(&Command::Reclaim { limit: 100 });
    assert!(!host.snapshot().has_commit_parts().expect("no fault"));
    assert!(
        host.contents()
            .iter()
            .all(|(key, _)| key[0] != KeySpace::CommitParts as u8)
    );
    host.check();
}

fn operation() -> impl Strategy<Value = Operation> {
    (0..4_i32, 0..6, 0..4_000_usize).prop_map(|(id, kind, bytes)| match kind {
        0 => delete(doc! { "_id": id }, vec![]),
        1 => update(doc! { "_id": id }, large(id, bytes), vec![]),
        2 => set(id, "extra", "y".repeat(bytes)),
        3 => super::host::upsert(doc! { "_id": id }, large(id, bytes), None),
        _ => increment(id),
    })
}

proptest! {
    #[test]
    fn deltas_and_parts_change_neither_documents_nor_events(
        commands in prop::collection::vec(prop::collection::vec(operation(), 1..3), 1..8),
        keeps_images: bool,
        part_bytes in 50..3_000_usize,
        restart_at in 0..8_usize,
    ) {
        let [mut whole, mut parted] = [(); 2].map(|()| {
            let mut host = with_documents(4, 3_000);
            host.apply(&Command::ModifyCollection {
                namespace: places(),
                changes: bson::rawdoc! { "changeStreamPreAndPostImages": { "enabled": keeps_images } },
                index: None,
            });
            host
        });
        let mut transaction = begin(&whole);
        for operations in commands.into_iter().chain([vec![insert(large(9, 8))]]) {
            change(&mut transaction, places(), operations);
        }
        let older = commit_at(9, &transaction);
        prop_assert!(older.encode().len() < 200 + transaction.bytes() + transaction.event_bytes());
        prop_assert_eq!(whole.apply(&older), Reply::Committed);
        for (at, command) in in_parts(&commit_at(10, &transaction), part_bytes).iter().enumerate() {
            if at == restart_at {
                parted.rotate();
                parted = Host::on(parted.durable_copy());
            }
            prop_assert!(matches!(parted.apply(command), Reply::PartStored | Reply::Committed));
        }
        prop_assert_eq!(parted.documents(), whole.documents());
        let events = |host: &Host| state_machine::ChangedEntry::decode(host.machine.changes()).expect("no fault").changes;
        prop_assert_eq!(events(&parted), events(&whole));
        parted.check();
    }
}
