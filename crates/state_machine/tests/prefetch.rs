//! The keys that are prefetched for a command.

use bson::{doc, rawdoc};
use state_machine::{
    Command, IdKey, Namespace, Operation, PrefetchKey, SessionStamp, Transaction, WriteCommand,
};

use super::host::{Host, delete, id, insert, places, update, write};

/// The prefetch keys for a write of `operations` to an existing collection.
fn keys(operations: Vec<Operation>) -> Vec<Vec<u8>> {
    let mut host = Host::new();
    host.write(write(vec![insert(doc! { "_id": 1 })]));
    let command = Command::Write(write(operations)).encode();
    bytes(host.machine.reader().keys_to_apply(&command))
}

fn bytes(keys: Vec<PrefetchKey>) -> Vec<Vec<u8>> {
    keys.into_iter().map(|it| it.key).collect()
}

fn keys_of(ids: &[i32]) -> Vec<Vec<u8>> {
    let mut host = Host::new();
    host.write(write(vec![insert(doc! { "_id": 1 })]));
    let snapshot = host.machine.reader().snapshot();
    let collection = snapshot.collection(&places()).expect("it is there");
    let key = |id: &i32| collection.lookup_key(&IdKey::of(bson::raw::RawBsonRef::Int32(*id)));
    ids.iter().map(key).collect()
}

#[test]
fn the_ids_and_candidates_of_a_write_are_prefetched() {
    let set = || doc! { "$set": { "x": 1 } };
    for (operation, ids) in [
        (insert(doc! { "_id": 2, "x": 1 }), &[2][..]),
        (update(doc! { "_id": 3, "x": 1 }, set(), vec![]), &[3]),
        (update(doc! { "x": 1 }, set(), vec![id(4), id(5)]), &[4, 5]),
        (delete(doc! { "_id": { "$in": [6, 7] } }, vec![]), &[6, 7]),
        (delete(doc! { "_id": { "$gt": 6 } }, vec![]), &[]),
        (delete(doc! { "x": 1 }, vec![]), &[]),
        (delete(doc! { "$nonsense": 1 }, vec![]), &[]),
    ] {
        let text = format!("{operation:?}");
        assert_eq!(keys(vec![operation]), keys_of(ids), "{text}");
    }
    let several = vec![insert(doc! { "_id": 2 }), delete(doc! { "_id": 1 }, vec![])];
    assert_eq!(keys(several), keys_of(&[2, 1]));
}

#[test]
fn the_documents_changed_by_a_commit_are_prefetched() {
    let mut host = Host::new();
    host.write(write(vec![
        insert(doc! { "_id": 1 }),
        insert(doc! { "_id": 2 }),
    ]));
    let mut transaction = Transaction::new(host.snapshot());
    let elsewhere = Namespace::new("atlas", "people");
    let new = WriteCommand {
        namespace: elsewhere,
        ..write(vec![insert(doc! { "_id": 1 })])
    };
    let changes = write(vec![
        delete(doc! { "_id": 2 }, vec![]),
        update(doc! { "_id": 1 }, doc! { "$set": { "x": 1 } }, vec![]),
        insert(doc! { "_id": 3 }),
    ]);
    for command in [new, changes] {
        let executed = test_writes::execute(&transaction, Command::Write(command));
        transaction.keep(executed.expect("the engine is sound"));
    }
    let session = SessionStamp {
        lsid: vec![7; 16],
        txn_number: 1,
    };
    let commit = transaction.commit(session, 1, 0).expect("sound");
    let commit = Command::CommitTransaction(commit.expect("it has written"));
    let reader = host.machine.reader();
    // A collection that is yet to be created has nothing to prefetch.
    assert_eq!(
        bytes(reader.keys_to_apply(&commit.encode())),
        keys_of(&[1, 2, 3])
    );
}

#[test]
fn nothing_is_prefetched_for_a_missing_collection_ddl_or_a_malformed_command() {
    let host = Host::new();
    let reader = host.machine.reader();
    // The collection does not exist.
    let command = Command::Write(write(vec![insert(doc! { "_id": 2 })]));
    assert!(reader.keys_to_apply(&command.encode()).is_empty());
    assert!(reader.keys_to_apply(b"nonsense").is_empty());
    let create = Command::CreateCollection {
        namespace: places(),
        options: rawdoc! {},
    };
    assert!(reader.keys_to_apply(&create.encode()).is_empty());
}

#[test]
fn prefetch_accepts_present_and_absent_keys() {
    let mut host = Host::new();
    host.write(write(vec![insert(doc! { "_id": 1 })]));
    let reader = host.machine.reader();
    let inserts = [1, 2].map(|id| insert(doc! { "_id": id }));
    for key in reader.keys_to_apply(&Command::Write(write(inserts.into())).encode()) {
        reader.prefetch(&key).expect("memory has no faults");
    }
}
