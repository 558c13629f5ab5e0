//! After a rollback, a transaction equals one that never ran the undone statements.

use std::ops::Bound;

use bson::doc;
use proptest::prelude::*;
use state_machine::{
    Command, Operation, ReadableState, Reply, SessionStamp, Transaction, keyspace,
};

use super::host::{Host, create_index, delete, insert, places, raw, write};
use super::transactions::{
    begin, change, commit, people, reserve_and_write, run, set, with_auto_increment, written,
};

#[derive(Debug, Clone)]
enum Step {
    Insert(i32, i32),
    Set(i32, i32),
    Delete(i32),
    Savepoint,
    /// Rolls back to the savepoint at this position, modulo the number of savepoints.
    Rollback(usize),
    ReleaseAll,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (0..6, 0..6).prop_map(|(id, n)| Step::Insert(id, n)),
        4 => (0..6, 0..6).prop_map(|(id, n)| Step::Set(id, n)),
        3 => (0..6).prop_map(Step::Delete),
        3 => Just(Step::Savepoint),
        3 => (0..4_usize).prop_map(Step::Rollback),
        1 => Just(Step::ReleaseAll),
    ]
}

fn statement(transaction: &mut Transaction, operation: Operation) {
    run(transaction, Command::Write(write(vec![operation])));
}

/// Every key and value that the transaction sees, including index entries.
fn entries(transaction: &Transaction) -> Vec<(Vec<u8>, Vec<u8>)> {
    let scan = transaction.view().range(Bound::Unbounded, Bound::Unbounded);
    let entries = scan.map(|entry| entry.expect("the engine is sound"));
    entries
        .map(|(key, value)| (key.to_vec(), value.to_vec()))
        .collect()
}

proptest! {
    #[test]
    fn a_rollback_equals_never_having_run(steps in prop::collection::vec(step(), 0..30)) {
        let mut host = Host::new();
        host.apply(&Command::CreateCollection {
            namespace: places(),
            options: raw(doc! { "changeStreamPreAndPostImages": { "enabled": true } }),
        });
        host.apply(&create_index(doc! { "n": 1 }, "n_1", doc! { "unique": true }));
        for id in 0..3 {
            host.one(insert(doc! { "_id": id, "n": id }));
        }
        let mut transaction = begin(&host);
        let (mut kept, mut savepoints) = (Vec::new(), Vec::new());
        for step in steps {
            let operation = match step {
                Step::Insert(id, n) => insert(doc! { "_id": id, "n": n }),
                Step::Set(id, n) => set(id, "n", n),
                Step::Delete(id) => delete(doc! { "_id": id }, vec![]),
                Step::Savepoint => {
                    savepoints.push((transaction.savepoint(), kept.len()));
                    continue;
                }
                Step::Rollback(at) if !savepoints.is_empty() => {
                    savepoints.truncate(at % savepoints.len() + 1);
                    let (savepoint, length) = savepoints.last().expect("one is left");
                    transaction.rollback_to(savepoint);
                    kept.truncate(*length);
                    continue;
                }
                Step::Rollback(_) | Step::ReleaseAll => {
                    savepoints.clear();
                    continue;
                }
            };
            statement(&mut transaction, operation.clone());
            kept.push(operation);
        }
        let mut expected = begin(&host);
        for operation in kept {
            statement(&mut expected, operation);
        }
        let summary = |it: &Transaction| {
            let session = SessionStamp { lsid: vec![7; 16], txn_number: 1 };
            let sizes = (it.memory_bytes(), it.documents(), it.pre_image_bytes(), it.has_written());
            let view = (entries(it), it.view().counts(&places()));
            (sizes, view, it.commit(session, 1, 0).expect("sound"))
        };
        prop_assert_eq!(summary(&transaction), summary(&expected));
    }
}

#[test]
fn a_rollback_removes_a_created_collection_and_invalidates_later_savepoints() {
    let mut host = Host::new();
    let mut transaction = begin(&host);
    let outer = transaction.savepoint();
    change(&mut transaction, people(), vec![insert(doc! { "_id": 1 })]);
    let inner = transaction.savepoint();
    transaction.rollback_to(&outer);
    change(&mut transaction, places(), vec![insert(doc! { "_id": 2 })]);
    assert!(transaction.can_roll_back_to(&outer));
    assert!(!transaction.can_roll_back_to(&inner));
    assert!(!begin(&host).can_roll_back_to(&outer));
    assert_eq!(written(&transaction, 1).collections.len(), 1);
    assert_eq!(commit(&mut host, &transaction), Reply::Committed);
    assert_eq!(host.documents(), [doc! { "_id": 2 }]);
    host.check();
}

#[test]
fn a_rollback_keeps_the_read_set() {
    let mut host = Host::new();
    host.one(insert(doc! { "_id": 1, "n": 1 }));
    let mut transaction = Transaction::strict(host.snapshot());
    let savepoint = transaction.savepoint();
    let before = transaction.reads();
    change(&mut transaction, places(), vec![set(1, "n", 2)]);
    entries(&transaction);
    let reads = transaction.reads();
    assert_ne!(reads, before);
    transaction.rollback_to(&savepoint);
    assert_eq!(transaction.reads(), reads);
}

#[test]
fn a_rollback_keeps_sequence_numbers_reserved() {
    let mut host = with_auto_increment();
    let mut transaction = begin(&host);
    let savepoint = transaction.savepoint();
    reserve_and_write(&mut host, &mut transaction, vec![insert(doc! { "_id": 1 })]);
    let next = |it: &Transaction| {
        let id = it
            .view()
            .catalog()
            .collection(&places())
            .expect("it exists")
            .id;
        let value = it.view().get_key(&keyspace::sequence_key(id));
        value.expect("sound").map(|it| it.to_vec())
    };
    let reserved = next(&transaction);
    transaction.rollback_to(&savepoint);
    assert_eq!(next(&transaction), reserved);
    reserve_and_write(&mut host, &mut transaction, vec![insert(doc! { "_id": 2 })]);
    assert_eq!(commit(&mut host, &transaction), Reply::Committed);
    assert_eq!(host.documents(), [doc! { "_id": 2, "n": 15_i64 }]);
}
