//! Transaction commits: all writes are applied, or none and the reply is a conflict, identically on
//! every member.

use bson::{Bson, DateTime, Document, doc};
use state_machine::{
    Command, CommandError, Edition, Executed, IndexSelection, Namespace, Operation, Reply,
    SessionStamp, StatementResult, Transaction, TransactionCommit, WriteCommand, WriteSet,
};

use super::host::{
    Host, create_index, delete, documents, id, insert, places, raw, under_session, update, upsert,
    write,
};

/// The term of every entry that a [`Host`] applies.
const TERM: u64 = 1;
const NOW_MS: i64 = 1_000_000;

pub(super) fn people() -> Namespace {
    Namespace::new("atlas", "people")
}

fn stamp(txn_number: i64) -> SessionStamp {
    SessionStamp {
        lsid: vec![7; 16],
        txn_number,
    }
}

pub(super) fn begin(host: &Host) -> Transaction {
    Transaction::new(host.snapshot())
}

fn execute(transaction: &Transaction, command: Command) -> Executed {
    test_writes::execute(transaction, command).expect("the engine is sound")
}

/// Runs a command as a part of the transaction.
pub(super) fn run(transaction: &mut Transaction, command: Command) -> Reply {
    let executed = execute(transaction, command);
    let reply = executed.reply.clone();
    transaction.keep(executed);
    reply
}

/// Runs statements, none of which may fail.
pub(super) fn change(
    transaction: &mut Transaction,
    namespace: Namespace,
    operations: Vec<Operation>,
) {
    let command = WriteCommand {
        namespace,
        ..write(operations)
    };
    let count = command.statements.len();
    match run(transaction, Command::Write(command)) {
        Reply::Write(reply) => {
            let is_done = |result: &StatementResult| {
                !matches!(result, StatementResult::Failed(_) | StatementResult::Stale)
            };
            let done = reply.results.iter().filter(|(_, result)| is_done(result));
            assert_eq!(done.count(), count, "{reply:?}");
        }
        other => panic!("a write was answered with {other:?}"),
    }
}

pub(super) fn written(transaction: &Transaction, txn_number: i64) -> TransactionCommit {
    transaction
        .commit(stamp(txn_number), TERM, NOW_MS)
        .expect("the engine is sound")
        .expect("it has written something")
}

pub(super) fn commit(host: &mut Host, transaction: &Transaction) -> Reply {
    let commit = written(transaction, 1);
    host.apply(&Command::CommitTransaction(commit))
}

/// Applies a commit that must be rejected without any effect.
fn refused(host: &mut Host, commit: TransactionCommit) -> CommandError {
    let before = host.contents();
    let error = host.refused(&Command::CommitTransaction(commit));
    assert_eq!(host.contents(), before, "nothing of it stays");
    host.check();
    error
}

pub(super) fn set(of: i32, field: &str, value: impl Into<Bson>) -> Operation {
    let change = doc! { "$set": { field: value.into() } };
    update(doc! { "_id": of }, change, vec![])
}

#[test]
fn a_commit_applies_all_writes_at_one_log_index() {
    let mut host = Host::new();
    host.one(insert(doc! { "_id": 1, "n": 1 }));
    host.one(insert(doc! { "_id": 2, "n": 2 }));
    let mut transaction = begin(&host);
    assert!(!transaction.has_written());
    change(
        &mut transaction,
        places(),
        vec![
            insert(doc! { "_id": 3 }),
            set(1, "n", 5),
            delete(doc! { "_id": 2 }, vec![]),
            // The insert and the delete cancel each other.
            insert(doc! { "_id": 4 }),
            delete(doc! { "_id": 4 }, vec![]),
        ],
    );
    change(&mut transaction, people(), vec![insert(doc! { "_id": 1 })]);
    let before = host.snapshot();
    assert_eq!(documents(&before, &places()).len(), 2, "nobody sees it yet");
    let names = written(&transaction, 1).collections;
    let changes = names.iter().map(|it| it.documents.len());
    assert_eq!(changes.collect::<Vec<_>>(), [1, 3], "by name");

    assert_eq!(commit(&mut host, &transaction), Reply::Committed);
    host.check();
    assert_eq!(
        host.documents(),
        [doc! { "_id": 1, "n": 5 }, doc! { "_id": 3 }]
    );
    let after = host.snapshot();
    assert_eq!(documents(&after, &people()), [doc! { "_id": 1 }]);
    assert_eq!(after.as_of(), before.as_of() + 1);
    assert_eq!(documents(&before, &places())[0], doc! { "_id": 1, "n": 1 });
}

#[test]
fn writes_that_cancel_out_get_an_entry() {
    let mut host = Host::new();
    host.one(insert(doc! { "_id": 1, "n": 1 }));
    let mut transaction = begin(&host);
    change(&mut transaction, places(), vec![set(1, "n", 1)]);
    let unchanged = transaction.commit(stamp(1), TERM, NOW_MS).expect("sound");
    assert_eq!(unchanged, None);
    let there_and_back = vec![set(1, "n", 2), set(1, "n", 1)];
    change(&mut transaction, places(), there_and_back);
    assert_eq!(commit(&mut host, &transaction), Reply::Committed);
    assert_eq!(host.machine.change_counts().updated, 2);
    assert_eq!(host.documents(), [doc! { "_id": 1, "n": 1 }]);
}

/// A transaction and a concurrent change that conflicts with it.
struct Conflict {
    what: &'static str,
    transaction: fn(&mut Transaction),
    meanwhile: fn(&mut Host),
}

fn drop_places(host: &mut Host) {
    host.apply(&Command::DropCollection {
        namespace: places(),
    });
}

fn create(host: &mut Host, namespace: Namespace, options: Document) {
    host.apply(&Command::CreateCollection {
        namespace,
        options: raw(options),
    });
}

const CONFLICTS: &[Conflict] = &[
    Conflict {
        what: "a document is there that was not",
        transaction: |it| change(it, places(), vec![insert(doc! { "_id": 3 })]),
        meanwhile: |host| assert_eq!(host.one(insert(doc! { "_id": 3, "n": 9 })), INSERTED),
    },
    Conflict {
        what: "a document that it changed is gone",
        transaction: |it| {
            change(
                it,
                places(),
                vec![insert(doc! { "_id": 3 }), set(1, "n", 5)],
            )
        },
        meanwhile: |host| drop(host.one(delete(doc! { "_id": 1 }, vec![]))),
    },
    Conflict {
        what: "a document that it deleted is gone",
        transaction: |it| change(it, places(), vec![delete(doc! { "_id": 1 }, vec![])]),
        meanwhile: |host| drop(host.one(delete(doc! { "_id": 1 }, vec![]))),
    },
    Conflict {
        what: "the collection is gone",
        transaction: |it| change(it, places(), vec![insert(doc! { "_id": 3 })]),
        meanwhile: drop_places,
    },
    Conflict {
        what: "the collection is another one of that name",
        transaction: |it| change(it, places(), vec![set(1, "n", 5)]),
        meanwhile: |host| {
            drop_places(host);
            host.one(insert(doc! { "_id": 1, "n": 1 }));
        },
    },
    Conflict {
        what: "somebody else has made its collection, with other options",
        transaction: |it| change(it, people(), vec![insert(doc! { "_id": 1 })]),
        meanwhile: |host| create(host, people(), doc! { "validator": { "n": 1 } }),
    },
    Conflict {
        what: "somebody else has made a view of that name",
        transaction: |it| change(it, people(), vec![insert(doc! { "_id": 1 })]),
        meanwhile: |host| create(host, people(), doc! { "viewOn": "places", "pipeline": [] }),
    },
    Conflict {
        what: "somebody else has made its collection, without its index",
        transaction: |it| {
            let index = doc! { "key": { "n": 1 }, "name": "n" };
            run(
                it,
                Command::CreateIndexes {
                    namespace: people(),
                    specs: vec![raw(index)],
                },
            );
        },
        meanwhile: |host| create(host, people(), doc! {}),
    },
    Conflict {
        what: "another document has the unique value of a new one",
        transaction: |it| change(it, places(), vec![insert(doc! { "_id": 3, "u": 7 })]),
        meanwhile: |host| assert_eq!(host.one(insert(doc! { "_id": 4, "u": 7 })), INSERTED),
    },
    Conflict {
        what: "another document has the unique value of a changed one",
        transaction: |it| change(it, places(), vec![set(1, "u", 7)]),
        meanwhile: |host| assert_eq!(host.one(insert(doc! { "_id": 4, "u": 7 })), INSERTED),
    },
    Conflict {
        what: "a new index cannot hold the document",
        transaction: |it| {
            let arrays = doc! { "_id": 3, "a": [1, 2], "b": [1, 2] };
            change(it, places(), vec![insert(arrays)]);
        },
        meanwhile: |host| {
            host.apply(&create_index(doc! { "a": 1, "b": 1 }, "a_b", doc! {}));
        },
    },
];

const INSERTED: StatementResult = StatementResult::Inserted;

/// A host with two documents and a unique index on `u`.
fn with_unique_values() -> Host {
    let mut host = Host::new();
    let options = doc! { "unique": true, "sparse": true };
    host.apply(&create_index(doc! { "u": 1 }, "u", options));
    host.one(insert(doc! { "_id": 1, "u": 1 }));
    host.one(insert(doc! { "_id": 2, "u": 2 }));
    host
}

#[test]
fn incompatible_concurrent_changes_fail_the_commit_with_a_write_conflict() {
    for conflict in CONFLICTS {
        for is_disturbed in [false, true] {
            let mut host = with_unique_values();
            let mut transaction = begin(&host);
            (conflict.transaction)(&mut transaction);
            if !is_disturbed {
                assert_eq!(commit(&mut host, &transaction), Reply::Committed);
                host.check();
                continue;
            }
            let commit = written(&transaction, 1);
            let namespace = commit.collections[0].namespace.clone();
            (conflict.meanwhile)(&mut host);
            assert_eq!(
                refused(&mut host, commit),
                CommandError::WriteConflict { namespace },
                "{}",
                conflict.what
            );
        }
    }
}

#[test]
fn concurrent_implicit_creation_of_a_collection_is_not_a_conflict() {
    let mut host = Host::new();
    let mut transaction = begin(&host);
    change(&mut transaction, places(), vec![insert(doc! { "_id": 1 })]);
    host.one(insert(doc! { "_id": 2 }));
    assert_eq!(commit(&mut host, &transaction), Reply::Committed);
    assert_eq!(host.documents(), [doc! { "_id": 2 }, doc! { "_id": 1 }]);
    host.check();
}

#[test]
fn a_commit_creates_a_collection_with_its_options_and_indexes() {
    let mut host = Host::new();
    let mut transaction = begin(&host);
    let create = Command::CreateCollection {
        namespace: places(),
        options: raw(doc! { "validator": { "n": { "$gte": 0 } } }),
    };
    run(&mut transaction, create);
    run(
        &mut transaction,
        create_index(doc! { "n": 1 }, "n", doc! { "unique": true }),
    );
    change(
        &mut transaction,
        places(),
        vec![insert(doc! { "_id": 1, "n": 1 })],
    );
    assert_eq!(commit(&mut host, &transaction), Reply::Committed);
    host.check();
    let snapshot = host.snapshot();
    let collection = snapshot.collection(&places()).expect("it was created");
    assert!(collection.rules.validator.is_some());
    let indexes = collection.indexes.iter();
    let ready = indexes.map(|index| (index.name.as_str(), index.is_ready()));
    assert_eq!(ready.collect::<Vec<_>>(), [("_id_", true), ("n", true)]);
    assert!(matches!(
        host.one(insert(doc! { "_id": 2, "n": 1 })),
        StatementResult::Failed(CommandError::DuplicateKey { .. })
    ));
}

#[test]
fn a_transaction_may_swap_unique_keys() {
    let mut host = with_unique_values();
    let mut transaction = begin(&host);
    // Swap the two unique keys. Then move one from a deleted document to a new document with a
    // lower `_id`.
    for step in [set(1, "u", 9), set(2, "u", 1), set(1, "u", 2)] {
        change(&mut transaction, places(), vec![step]);
    }
    let handed_on = vec![
        delete(doc! { "_id": 2 }, vec![]),
        insert(doc! { "_id": 0, "u": 1 }),
    ];
    change(&mut transaction, places(), handed_on);
    assert_eq!(commit(&mut host, &transaction), Reply::Committed);
    assert_eq!(
        host.documents(),
        [doc! { "_id": 1, "u": 2 }, doc! { "_id": 0, "u": 1 }]
    );
    host.check();
}

#[test]
fn a_commit_maintains_text_wildcard_hashed_and_multikey_indexes() {
    for (key, name) in [
        (doc! { "t": "text" }, "words"),
        (doc! { "$**": 1 }, "all"),
        (doc! { "t": "hashed" }, "hashed"),
        (doc! { "tags": 1, "t": -1 }, "tags"),
    ] {
        let mut host = Host::new();
        host.apply(&create_index(key, name, doc! {}));
        host.one(insert(doc! { "_id": 1, "t": "old words", "tags": [1, 2] }));
        host.one(insert(doc! { "_id": 2, "t": "others" }));
        let mut transaction = begin(&host);
        let changes = vec![
            set(1, "t", "new words"),
            set(2, "tags", vec![3, 4, 5]),
            insert(doc! { "_id": 3, "t": "more new words", "tags": { "a": [1, 2] } }),
        ];
        change(&mut transaction, places(), changes);
        assert_eq!(commit(&mut host, &transaction), Reply::Committed);
        assert_eq!(host.documents().len(), 3);
        host.check();
    }
}

#[test]
fn a_commit_from_another_term_is_rejected() {
    let mut host = with_unique_values();
    let mut transaction = begin(&host);
    change(&mut transaction, places(), vec![set(1, "n", 1)]);
    let commit = TransactionCommit {
        term: TERM + 1,
        ..written(&transaction, 5)
    };
    assert_eq!(refused(&mut host, commit), CommandError::TransactionLost(5));
}

#[test]
fn a_document_that_expired_meanwhile_is_a_conflict() {
    let mut host = Host::new();
    let expiring = doc! { "expireAfterSeconds": 10 };
    host.apply(&create_index(doc! { "at": 1 }, "at", expiring));
    let long_ago = Bson::DateTime(DateTime::from_millis(1));
    host.one(insert(doc! { "_id": 1, "at": long_ago }));
    let mut transaction = begin(&host);
    let later = Bson::DateTime(DateTime::from_millis(NOW_MS));
    change(&mut transaction, places(), vec![set(1, "at", later)]);

    let snapshot = host.snapshot();
    let (_, index) = snapshot.expiring_indexes().pop().expect("there is one");
    let found = snapshot.find_expired(&index, None, NOW_MS, 10);
    let batch = found.expect("sound").expect("it has expired");
    let expiry = WriteSet::of(&batch.command);
    assert!(
        expiry.documents.is_empty() && expiry.collections.is_empty(),
        "nobody is kept from it: {expiry:?}"
    );
    let expired = host.apply(&batch.command);
    assert_eq!(expired, Reply::DocumentsExpired { deleted: 1 });
    let commit = written(&transaction, 1);
    let namespace = places();
    let error = refused(&mut host, commit);
    assert_eq!(error, CommandError::WriteConflict { namespace });
}

pub(super) fn with_auto_increment() -> Host {
    let mut host = Host::new();
    let field = doc! { "field": "n", "start": 10_i64, "step": 5_i64 };
    let options = doc! { "cstore": { "autoIncrement": field } };
    create(&mut host, places(), options);
    host
}

/// Reserves the sequence values that a write of the transaction needs, and runs it.
pub(super) fn reserve_and_write(
    host: &mut Host,
    transaction: &mut Transaction,
    operations: Vec<Operation>,
) {
    let draw =
        transaction.draw_numbers(&places(), operations.iter().map(state_machine::Outline::of));
    let draw = draw.expect("sound").expect("it needs some");
    let Reply::NumbersDrawn { first: Some(first) } = host.apply(&draw) else {
        panic!("the collection counts");
    };
    transaction.use_numbers(&places(), first);
    change(transaction, places(), operations);
}

#[test]
fn concurrent_transactions_get_distinct_auto_increment_values() {
    let mut host = with_auto_increment();
    let (mut one, mut two) = (begin(&host), begin(&host));
    let new = |id: i32| insert(doc! { "_id": id });
    reserve_and_write(&mut host, &mut one, vec![new(1), new(2)]);
    reserve_and_write(&mut host, &mut two, vec![new(3)]);
    host.one(new(4));
    reserve_and_write(&mut host, &mut one, vec![new(5)]);
    assert_eq!(commit(&mut host, &one), Reply::Committed);
    // The other transaction aborts, so its value stays unused.
    drop(two);
    host.one(new(6));
    let numbers = host.documents();
    let numbers = numbers
        .iter()
        .map(|it| (it.get_i32("_id"), it.get_i64("n")));
    let numbers: Vec<_> = numbers
        .map(|(id, n)| (id.expect("an id"), n.expect("a number")))
        .collect();
    assert_eq!(numbers, [(4, 25), (1, 10), (2, 15), (5, 30), (6, 35)]);
    host.check();
}

#[test]
fn an_explicit_value_in_a_transaction_advances_the_sequence() {
    let mut host = with_auto_increment();
    let mut transaction = begin(&host);
    let brought = vec![insert(doc! { "_id": 1, "n": 100 })];
    reserve_and_write(&mut host, &mut transaction, brought);
    assert_eq!(commit(&mut host, &transaction), Reply::Committed);
    host.one(insert(doc! { "_id": 2 }));
    assert_eq!(host.documents()[1], doc! { "_id": 2, "n": 105_i64 });
}

#[test]
fn a_transaction_continues_the_sequence_after_its_explicit_values() {
    let mut host = with_auto_increment();
    let mut transaction = begin(&host);
    for new in [
        vec![insert(doc! { "_id": 1, "n": 20 })],
        vec![insert(doc! { "_id": 2 }), insert(doc! { "_id": 3 })],
    ] {
        reserve_and_write(&mut host, &mut transaction, new);
    }
    host.one(insert(doc! { "_id": 4 }));
    assert_eq!(commit(&mut host, &transaction), Reply::Committed);
    let documents = host.documents();
    let numbers = documents.iter().map(|it| it.get("n").cloned());
    let expected = [35_i64.into(), 20.into(), 25_i64.into(), 30_i64.into()];
    assert_eq!(numbers.collect::<Vec<_>>(), expected.map(Some::<Bson>));
}

#[test]
fn auto_increment_values_are_reserved_only_from_shared_sequences() {
    let mut host = Host::new();
    host.one(insert(doc! { "_id": 1 }));
    for namespace in [places(), people()] {
        let draw = Command::DrawNumbers {
            namespace,
            least: 5,
            count: 3,
        };
        assert_eq!(host.apply(&draw), Reply::NumbersDrawn { first: None });
    }
    let needed = |transaction: &Transaction, operation: Operation| {
        let draw = transaction.draw_numbers(
            &places(),
            [state_machine::Outline::of(&operation)].into_iter(),
        );
        match draw.expect("the engine is sound") {
            Some(Command::DrawNumbers { count, .. }) => count,
            other => {
                assert_eq!(other, None);
                0
            }
        }
    };
    let new = || insert(doc! { "_id": 2 });
    assert_eq!(needed(&begin(&host), new()), 0);
    let host = with_auto_increment();
    assert_eq!(needed(&begin(&host), new()), 1);
    let deletion = delete(doc! { "_id": 2 }, vec![]);
    assert_eq!(needed(&begin(&host), deletion), 0);
    // A collection that the transaction has created has a private sequence.
    let host = Host::new();
    let mut transaction = begin(&host);
    let options = doc! { "cstore": { "autoIncrement": { "field": "n" } } };
    let create = Command::CreateCollection {
        namespace: places(),
        options: raw(options),
    };
    run(&mut transaction, create);
    assert_eq!(needed(&transaction, new()), 0);
}

#[test]
fn a_retried_commit_is_answered_from_the_session_record() {
    let mut host = Host::new();
    host.one(insert(doc! { "_id": 1, "n": 0 }));
    let mut transaction = begin(&host);
    let increment = doc! { "$inc": { "n": 1 } };
    let increment = update(doc! { "_id": 1 }, increment, vec![]);
    change(&mut transaction, places(), vec![increment]);
    let committed = written(&transaction, 4);
    let command = Command::CommitTransaction(committed.clone());
    assert_eq!(host.apply(&command), Reply::Committed);
    host.one(set(1, "n", 10));
    let known = |host: &Host| {
        let latest = host.snapshot().latest_transaction(&[7; 16]);
        latest.expect("the engine is sound")
    };
    // The session record survives a restart, and answers a retry in any term.
    host.rotate();
    for mut host in [Host::on(host.durable_copy()), host] {
        assert_eq!(known(&host), Some((4, true)));
        let later = TransactionCommit {
            term: TERM + 3,
            ..committed.clone()
        };
        for again in [command.clone(), Command::CommitTransaction(later)] {
            assert_eq!(host.apply(&again), Reply::Committed);
        }
        assert_eq!(host.documents(), [doc! { "_id": 1, "n": 10 }]);

        let older = TransactionCommit {
            session: stamp(3),
            ..committed.clone()
        };
        let (given, latest) = (3, 4);
        assert_eq!(
            refused(&mut host, older),
            CommandError::TransactionTooOld { given, latest }
        );
        // A retryable write with the next transaction number replaces the record.
        host.write(under_session(write(vec![insert(doc! { "_id": 2 })]), 5));
        assert_eq!(known(&host), Some((5, false)));
    }
}

#[test]
fn a_refused_commit_leaves_the_session_as_it_was() {
    let mut host = Host::new();
    let retryable = under_session(write(vec![insert(doc! { "_id": 1, "n": 0 })]), 1);
    let first = host.write(retryable.clone());
    let mut transaction = begin(&host);
    change(&mut transaction, places(), vec![insert(doc! { "_id": 2 })]);
    host.one(insert(doc! { "_id": 2 }));
    let commit = written(&transaction, 2);
    refused(&mut host, commit);
    assert_eq!(host.write(retryable), first, "it is still remembered");
}

#[test]
fn commit_and_draw_numbers_need_command_format_5() {
    let mut host = Host::new();
    let mut transaction = begin(&host);
    let statement = Command::Write(write(vec![insert(doc! { "_id": 1 })]));
    let executed = transaction.execute(statement, Edition::Second);
    transaction.keep(executed.expect("the engine is sound"));
    let draw = Command::DrawNumbers {
        namespace: places(),
        least: 0,
        count: 1,
    };
    for command in [Command::CommitTransaction(written(&transaction, 1)), draw] {
        for edition in [Edition::First, Edition::Second] {
            assert_eq!(command.encode_in(edition)[0], 5);
        }
        assert_eq!(command.feature_level(), 6);
        (1..5).for_each(|format| host.refuses_in_format(format, &command));
    }
    assert_eq!(host.documents(), Vec::<Document>::new());
}

/// The leader detects conflicts by the write sets of commands.
#[test]
fn a_write_set_contains_every_document_that_the_write_may_change() {
    let mut host = Host::new();
    let named = |host: &Host, operation: Operation| {
        let executed = execute(&begin(host), Command::Write(write(vec![operation])));
        let written = executed.written;
        assert!(!written.documents.is_empty(), "it changes something");
        written.documents
    };
    let one = named(&host, insert(doc! { "_id": 1 }));
    host.one(insert(doc! { "_id": 1, "n": 1 }));
    assert_eq!(named(&host, set(1, "n", 2)), one);

    let with_let = |filter: Document| WriteCommand {
        terms: state_machine::WriteTerms {
            variables: raw(doc! { "v": 1 }),
            ..Default::default()
        },
        ..write(vec![delete(filter, vec![])])
    };
    let search = update(doc! { "n": 1 }, doc! { "$set": { "n": 2 } }, vec![id(1)]);
    let replacement = upsert(doc! { "x": 5 }, doc! { "_id": 1, "x": 5 }, None);
    let given = doc! { "$setOnInsert": { "_id": 1 } };
    for command in [
        write(vec![insert(doc! { "_id": 1.0 })]),
        write(vec![set(1, "n", 2)]),
        write(vec![delete(doc! { "_id": { "$in": [1] } }, vec![])]),
        write(vec![search]),
        write(vec![upsert(
            doc! { "_id": 1 },
            doc! { "$set": { "x": 1 } },
            None,
        )]),
        write(vec![replacement]),
        write(vec![upsert(doc! { "x": 5 }, given, None)]),
        with_let(doc! { "_id": 1, "$expr": { "$eq": ["$n", "$$v"] } }),
        with_let(doc! { "$expr": { "$eq": ["$_id", "$$v"] } }),
    ] {
        let command = Command::Write(command);
        let text = format!("{command:?}");
        let written = WriteSet::of(&command);
        assert!(written.documents.contains(&one[0]), "{text}");
        assert_eq!(WriteSet::of_encoded(&command.encode()), written, "{text}");
        let other = execute(&begin(&host), command).written.documents;
        let is_named = |document: &u64| written.documents.contains(document);
        assert!(other.iter().all(is_named), "{text}");
    }
    let elsewhere = Command::Write(WriteCommand {
        namespace: people(),
        ..write(vec![insert(doc! { "_id": 1 })])
    });
    assert!(!WriteSet::of(&elsewhere).documents.contains(&one[0]));
}

#[test]
fn the_write_set_contains_the_collection_for_modify_and_rename_but_not_drop_indexes() {
    let mut host = Host::new();
    host.one(insert(doc! { "_id": 1 }));
    let write = Command::Write(write(vec![set(1, "n", 1)]));
    let ours = execute(&begin(&host), write).written.collections;
    assert_eq!(ours.len(), 1);
    let modify = Command::ModifyCollection {
        namespace: places(),
        changes: raw(doc! {}),
        index: None,
    };
    let rename = |from, to| Command::RenameCollection {
        from,
        to,
        drop_target: false,
    };
    for command in [
        modify,
        rename(places(), people()),
        rename(people(), places()),
    ] {
        assert!(WriteSet::of(&command).collections.contains(&ours[0]));
    }
    let indexes = Command::DropIndexes {
        namespace: places(),
        indexes: IndexSelection::All,
    };
    assert_eq!(WriteSet::of(&indexes), WriteSet::default());
}
