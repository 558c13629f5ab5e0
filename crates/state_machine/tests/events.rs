//! The change events of updates and transactions.

use bson::{Bson, Document, RawDocument, doc};
use state_machine::{
    ChangeKind, ChangedEntry, Command, DocumentChange, DocumentVersion, Edition, EventOrder,
    Operation, Reply, StatementEvent, Transaction,
};

use super::host::{Host, delete, insert, places, raw, update, updated, write};
use super::transactions::{begin, change, commit, people, run, set, written};

fn owned(document: &RawDocument) -> Bson {
    Document::try_from(document).expect("it is valid").into()
}

/// The last entry's events as `{type: content}`, with their pre- and post-images.
fn events(host: &Host) -> Vec<Document> {
    let entry = ChangedEntry::decode(host.machine.changes()).expect("a record was written");
    let summary = |kind: ChangeKind| match kind {
        ChangeKind::Insert { document } => doc! {"insert": owned(&document)},
        ChangeKind::Update {
            difference, images, ..
        } => {
            let mut event = doc! {"update": owned(&difference.paths().updated)};
            event.extend(
                images.map(|it| ("images".into(), vec![owned(&it.0), owned(&it.1)].into())),
            );
            event
        }
        ChangeKind::Replace { document, before } => {
            doc! {"replace": owned(&document), "before": before.as_deref().map(owned)}
        }
        ChangeKind::Delete { before, .. } => doc! {"delete": before.as_deref().map(owned)},
        ChangeKind::Create { .. } => doc! {"create": true},
        other => panic!("{other:?}"),
    };
    entry
        .changes
        .into_iter()
        .map(|it| summary(it.kind))
        .collect()
}

fn with_options(options: Document) -> Host {
    let mut host = Host::new();
    host.apply(&Command::CreateCollection {
        namespace: places(),
        options: raw(options),
    });
    host
}

fn statements() -> Vec<Operation> {
    vec![
        insert(doc! {"_id": 2}),
        set(1, "n", 1),
        set(1, "n", 2),
        delete(doc! {"_id": 2}, vec![]),
        update(doc! {"_id": 1}, doc! {"m": 1}, vec![]),
    ]
}

#[test]
fn a_transaction_reports_every_statement_with_its_images() {
    for statements_per_command in [1, 5] {
        let mut host = with_options(doc! {"changeStreamPreAndPostImages": {"enabled": true}});
        host.one(insert(doc! {"_id": 1}));
        let mut transaction = begin(&host);
        for command in statements().chunks(statements_per_command) {
            change(&mut transaction, places(), command.to_vec());
        }
        let savepoint = transaction.savepoint();
        change(&mut transaction, places(), vec![set(1, "undone", 1)]);
        transaction.rollback_to(&savepoint);
        change(&mut transaction, people(), vec![insert(doc! {"_id": 3})]);
        assert_eq!(commit(&mut host, &transaction), Reply::Committed);
        let expected = [
            doc! {"insert": {"_id": 2}},
            doc! {"update": {"n": 1}, "images": [{"_id": 1}, {"_id": 1, "n": 1}]},
            doc! {"update": {"n": 2}, "images": [{"_id": 1, "n": 1}, {"_id": 1, "n": 2}]},
            doc! {"delete": {"_id": 2}},
            doc! {"replace": {"_id": 1, "m": 1}, "before": {"_id": 1, "n": 2}},
            doc! {"create": true},
            doc! {"insert": {"_id": 3}},
        ];
        assert_eq!(events(&host), expected);
        assert_eq!(host.documents(), [doc! {"_id": 1, "m": 1}]);
    }
}

#[test]
fn the_second_edition_reports_differences_and_net_changes() {
    let mut host = Host::new();
    host.one(insert(doc! {"_id": 1, "o": {"a": 1, "b": 2}}));
    let command = Command::Write(write(vec![set(1, "o", doc! {"a": 1, "b": 3})]));
    host.apply_in(Edition::Second, &command);
    assert_eq!(events(&host), [doc! {"update": {"o.b": 3}}]);

    let mut transaction = begin(&host);
    let executed = transaction.execute(Command::Write(write(statements())), Edition::Second);
    transaction.keep(executed.expect("the engine is sound"));
    let commit = Command::CommitTransaction(written(&transaction, 1));
    assert_eq!(commit.feature_level(), 6);
    assert_eq!(host.apply_in(Edition::Second, &commit), Reply::Committed);
    assert_eq!(events(&host), [doc! {"update": {"m": 1}}]);
}

#[test]
fn a_collection_created_across_a_feature_level_upgrade_is_stored_in_event_order() {
    for (edition, stored) in [(Edition::Second, [1, 2, 3]), (Edition::CURRENT, [3, 1, 2])] {
        let mut host = Host::new();
        let mut transaction = begin(&host);
        let inserts = [3, 1, 2].map(|id| insert(doc! {"_id": id}));
        let command = Command::Write(write([inserts.to_vec(), vec![set(3, "n", 1)]].concat()));
        let executed = transaction.execute(command, Edition::Second);
        transaction.keep(executed.expect("the engine is sound"));
        let commit = Command::CommitTransaction(written(&transaction, 1));
        assert_eq!(host.apply_in(edition, &commit), Reply::Committed);
        let document = |id| match id {
            3 => doc! {"_id": 3, "n": 1},
            _ => doc! {"_id": id},
        };
        assert_eq!(host.documents(), stored.map(document));
        assert!(events(&host).ends_with(&[3, 1, 2].map(|id| doc! {"insert": document(id)})));
    }
}

#[test]
fn a_commit_lists_the_documents_of_a_new_clustered_collection_as_they_were_inserted() {
    let mut transaction = begin(&Host::new());
    let options = raw(doc! {"clusteredIndex": {"key": {"_id": 1}, "unique": true}});
    let namespace = places();
    run(
        &mut transaction,
        Command::CreateCollection { namespace, options },
    );
    let mut statements = [2, 3, 1].map(|id| insert(doc! {"_id": id})).to_vec();
    statements.extend([delete(doc! {"_id": 2}, vec![]), insert(doc! {"_id": 2})]);
    change(&mut transaction, places(), statements);
    let commit = written(&transaction, 1);
    let expected = [3, 1, 2].map(|id| DocumentChange::Insert(raw(doc! {"_id": id})));
    assert_eq!(commit.collections[0].documents, expected);
    let last = (0, StatementEvent::Insert(DocumentVersion::Final(2)));
    assert!(matches!(commit.order, EventOrder::Statements(it) if it.ends_with(&[last])));
}

#[test]
fn an_identical_rewrite_can_count_as_modified_from_the_third_edition_on() {
    let mut host = Host::new();
    host.one(insert(doc! {"_id": 1, "l": [1]}));
    let push = doc! {"$push": {"l": {"$each": [2], "$slice": 1}}};
    let push = update(doc! {"_id": 1}, push, vec![]);
    host.apply_in(Edition::Second, &Command::Write(write(vec![push.clone()])));
    assert_eq!(host.machine.change_counts().updated, 0);
    assert_eq!(host.one(push), updated(1, 1));
    assert_eq!(events(&host), [doc! {"update": {"l": [1]}}]);
}

#[test]
fn an_automatic_timestamp_is_reported() {
    let mut host = with_options(doc! {"cstore": {"timestamps": {"updatedAt": "updatedAt"}}});
    host.one(insert(doc! {"_id": 1, "updatedAt": 0}));
    host.one(set(1, "n", 1));
    let now = bson::DateTime::from_millis(1_000);
    assert_eq!(events(&host), [doc! {"update": {"updatedAt": now, "n": 1}}]);
}

#[test]
fn the_counted_bytes_bound_the_commit_entry() {
    let text = |n: i32| format!("{n:0>1000}");
    let replace = |n| update(doc! {"_id": 0}, doc! {"text": text(n % 2)}, vec![]);
    let workloads: [Vec<Operation>; 4] = [
        (1..300).map(|id| insert(doc! {"_id": id})).collect(),
        (1..300).map(|n| set(0, "n", n)).collect(),
        (1..300).map(|n| set(0, "text", text(n))).collect(),
        (1..300).map(replace).collect(),
    ];
    for enabled in [false, true] {
        let mut host = with_options(doc! {"changeStreamPreAndPostImages": {"enabled": enabled}});
        host.one(insert(doc! {"_id": 0, "text": text(0)}));
        for operations in &workloads {
            let mut transaction: Transaction = begin(&host);
            change(&mut transaction, places(), operations.clone());
            change(&mut transaction, places(), vec![set(0, "last", 1)]);
            let entry = Command::CommitTransaction(written(&transaction, 1)).encode();
            assert!(entry.len() <= transaction.bytes() + transaction.event_bytes());
        }
    }
}
