use bson::rawdoc;

use super::*;
use crate::command::{
    CollectionChanges, Delta, Digest, DocumentChange, DocumentUpdate, EventOrder, JoinedCommit,
    KnownCollection, SessionStamp, TransactionCommit,
};

const NAMES: [&str; 3] = ["a", "created", "c"];

fn named(collection: &str) -> WriteTarget {
    WriteTarget::name("test", collection)
}

/// A commit with every kind of change in each collection.
fn commit(names: &[&str]) -> Vec<u8> {
    let changes = |name: &&str| CollectionChanges {
        namespace: Namespace::new("test", *name),
        collection: match *name {
            "created" => KnownCollection::Created {
                options: rawdoc! {},
                indexes: vec![rawdoc! { "key": { "k": 1 } }],
            },
            _ => KnownCollection::Present(1),
        },
        documents: vec![
            DocumentChange::Insert(rawdoc! { "_id": "x".repeat(100) }),
            DocumentChange::Replace(rawdoc! { "_id": 2 }),
            DocumentChange::Delete(vec![3]),
            DocumentChange::Update(Box::new(DocumentUpdate {
                id: vec![4],
                digest: Digest(5),
                read_at: 6,
                delta: Delta(vec![7, 8]),
                document: None,
            })),
        ],
    };
    let command = Command::CommitTransaction(TransactionCommit {
        session: SessionStamp {
            lsid: vec![1; 16],
            txn_number: 1,
        },
        term: 1,
        now_ms: 1,
        collections: names.iter().map(changes).collect(),
        order: EventOrder::Statements(Vec::new()),
    });
    let timing = Timing {
        appended_ms: 1,
        last_timestamp: None,
    };
    command.encode_after(Some(timing), NEWEST.version)
}

fn targets_of_parts<'a>(parts: impl Iterator<Item = (u32, &'a [u8])>) -> Vec<WriteTarget> {
    let mut scanner = TargetScanner::default();
    for (position, bytes) in parts {
        let bytes = bytes.to_vec();
        let part = Command::CommitPart { position, bytes }.encode();
        assert!(scanner.scan(&part).is_empty());
        assert_eq!(scanner.scan(&commit(&["between"])), [named("between")]);
    }
    let last = Command::CommitParts(JoinedCommit::of(1, &[]));
    scanner.scan(&last.encode()).to_vec()
}

#[test]
fn a_commit_has_the_same_targets_wherever_it_is_split() {
    let encoded = commit(&NAMES);
    assert_eq!(TargetScanner::default().scan(&encoded), NAMES.map(named));
    for part_bytes in 20..=encoded.len() {
        let parts = (0..).zip(encoded.chunks(part_bytes));
        assert_eq!(targets_of_parts(parts), NAMES.map(named), "{part_bytes}");
    }
}

#[test]
fn a_commit_with_an_unseen_part_targets_everything() {
    let encoded = commit(&NAMES);
    for unseen in 0..3 {
        let parts = (0..).zip(encoded.chunks(100));
        let seen = parts.filter(|(position, _)| *position != unseen);
        assert_eq!(targets_of_parts(seen), [WriteTarget::ALL]);
    }
}

#[test]
fn a_first_part_replaces_an_abandoned_commit() {
    let abandoned = commit(&["abandoned"]);
    let encoded = commit(&NAMES);
    let parts = (0..).zip(abandoned.chunks(100));
    let parts = parts.chain((0..).zip(encoded.chunks(100)));
    assert_eq!(targets_of_parts(parts), NAMES.map(named));
}

#[test]
fn a_truncated_commit_loses_no_target() {
    let encoded = commit(&NAMES);
    let mut scanner = TargetScanner::default();
    for end in 0..encoded.len() {
        let targets = scanner.scan(&encoded[..end]);
        assert!(targets.contains(&WriteTarget::ALL) || targets == NAMES.map(named));
    }
}

#[test]
fn background_commands_target_their_collection_and_catalog_changes_everything() {
    let (index_id, collection_id, now_ms, limit) = (3, 4, 5, 6);
    let index = Some(WriteTarget::index(index_id));
    let collection = Some(WriteTarget::collection(collection_id));
    let namespace = Namespace::new("test", "a");
    let (entries, from) = (Vec::new(), Vec::new());
    for (command, target) in [
        (Command::time_mark(now_ms), None),
        (Command::Reclaim { limit }, None),
        (Command::IndexBuildChunk { index_id, limit }, index),
        (
            Command::ExpireDocuments {
                index_id,
                now_ms,
                entries,
            },
            index,
        ),
        (Command::ScanForArrays { collection_id }, collection),
        (
            Command::ExpireMeasurements {
                collection_id,
                now_ms,
                from,
            },
            collection,
        ),
        (
            Command::IndexBuildFinish { index_id },
            Some(WriteTarget::ALL),
        ),
        (
            Command::DropCollection { namespace },
            Some(WriteTarget::ALL),
        ),
    ] {
        let mut scanner = TargetScanner::default();
        assert_eq!(
            scanner.scan(&command.encode()),
            target.as_slice(),
            "{command:?}"
        );
    }
}
