//! The planning loop against competing writes, retries, batches and chunks.
#![allow(clippy::unwrap_used)]

use bson::{Bson, Document, RawBson, doc};
use query::{FindRequest, QueryError};
use state_machine::{CommandError, SessionStamp};
use writes::{
    BulkStatement, DeleteStatement, FindAndModifyOperation, FindAndModifyRequest, InsertRequest,
    StatementOutcome, UpdateStatement, WriteOptions, WritePlanner,
};

use crate::support::{Database, namespace, raw, rows};

fn options() -> WriteOptions {
    WriteOptions::new(namespace())
}

pub fn retryable(txn_number: i64) -> WriteOptions {
    WriteOptions {
        session: Some(SessionStamp {
            lsid: vec![7; 16],
            txn_number,
        }),
        ..options()
    }
}

fn insert(documents: &[Document]) -> WritePlanner {
    let documents = documents.iter().map(raw).collect();
    WritePlanner::insert(options(), InsertRequest { documents })
}

fn update(filter: Document, update: Document) -> UpdateStatement {
    crate::support::update_one(&filter, RawBson::Document(raw(&update)))
}

fn delete(filter: Document, multi: bool) -> DeleteStatement {
    crate::support::delete(&filter, multi)
}

fn find(database: &Database, filter: Document) -> Vec<Document> {
    let request = FindRequest::new(namespace(), raw(&filter));
    rows(query::find(&database.reader().snapshot(), request)).unwrap()
}

fn with_documents(documents: &[Document]) -> Database {
    let mut database = Database::new();
    let outcome = database.write(insert(documents)).unwrap();
    assert_eq!(outcome.n(), documents.len() as u64);
    database.entries.clear();
    database
}

fn updated(matched: u64, modified: u64) -> StatementOutcome {
    StatementOutcome::Updated {
        matched,
        modified,
        upserted: None,
    }
}

#[test]
fn a_stale_statement_is_planned_again() {
    let mut database = with_documents(&[doc! {"_id": 1, "a": 1}, doc! {"_id": 2, "a": 1}]);
    let planner = WritePlanner::update(
        options(),
        vec![update(doc! {"a": 1}, doc! {"$set": {"won": true}})],
    );
    let outcome = database
        .write_with(planner, |database, proposed| {
            if proposed == 0 {
                database
                    .write(WritePlanner::delete(options(), vec![delete(doc! {}, true)]))
                    .unwrap();
                database.write(insert(&[doc! {"_id": 3, "a": 1}])).unwrap();
            }
        })
        .unwrap();
    assert_eq!(outcome.statements, [updated(1, 1)]);
    assert_eq!(
        find(&database, doc! {"won": true}),
        [doc! {"_id": 3, "a": 1, "won": true}]
    );
}

#[test]
fn a_lost_candidate_is_replaced_by_the_next_one() {
    let mut database = with_documents(&[doc! {"_id": 1, "a": 1}, doc! {"_id": 2, "a": 1}]);
    let planner = WritePlanner::delete(options(), vec![delete(doc! {"a": 1}, false)]);
    let mut commands = 0;
    let outcome = database
        .write_with(planner, |database, proposed| {
            commands = proposed + 1;
            let steal = update(doc! {"_id": 1}, doc! {"$set": {"a": 2}});
            database
                .write(WritePlanner::update(options(), vec![steal]))
                .unwrap();
        })
        .unwrap();
    assert_eq!((outcome.n(), commands), (1, 1));
    assert_eq!(find(&database, doc! {}), [doc! {"_id": 1, "a": 2}]);
}

#[test]
fn a_stale_statement_reports_no_match_if_its_new_search_finds_nothing() {
    let mut database = with_documents(&[doc! {"_id": 1, "a": 1}]);
    let planner = WritePlanner::update(
        options(),
        vec![update(doc! {"a": 1}, doc! {"$set": {"b": 1}})],
    );
    let outcome = database
        .write_with(planner, |database, _| {
            database
                .write(WritePlanner::delete(options(), vec![delete(doc! {}, true)]))
                .unwrap();
        })
        .unwrap();
    assert_eq!(outcome.statements, [updated(0, 0)]);
}

#[test]
fn a_multi_document_write_is_split_into_chunks() {
    let documents: Vec<Document> = (0..2_500).map(|id| doc! {"_id": id, "a": id % 2}).collect();
    let mut database = with_documents(&documents);
    let statement = UpdateStatement {
        multi: true,
        ..update(doc! {"_id": {"$gte": 0}}, doc! {"$inc": {"a": 10}})
    };
    let outcome = database
        .write(WritePlanner::update(options(), vec![statement]))
        .unwrap();
    assert_eq!(outcome.statements, [updated(2_500, 2_500)]);
    let sizes: Vec<usize> = database
        .entries
        .iter()
        .map(|entry| entry.candidates)
        .collect();
    assert_eq!(sizes, [1_000, 1_000, 500]);
    assert_eq!(find(&database, doc! {"a": {"$gte": 10}}).len(), 2_500);
    let outcome = database
        .write(WritePlanner::delete(
            options(),
            vec![delete(doc! {"a": 11}, true)],
        ))
        .unwrap();
    assert_eq!(outcome.n(), 1_250);
}

#[test]
fn an_upsert_that_loses_a_race_updates_the_winner() {
    for multi in [false, true] {
        let mut database = Database::new();
        database
            .create_index(raw(&doc! {"key": {"k": 1}, "name": "k_1", "unique": true}))
            .unwrap();
        let statement = UpdateStatement {
            upsert: true,
            multi,
            ..update(doc! {"k": 1}, doc! {"$inc": {"n": 1}})
        };
        let planner = WritePlanner::update(options(), vec![statement]);
        let outcome = database
            .write_with(planner, |database, proposed| {
                if proposed == 0 {
                    database
                        .write(insert(&[doc! {"_id": 1, "k": 1, "n": 5}]))
                        .unwrap();
                }
            })
            .unwrap();
        assert_eq!(outcome.statements, [updated(1, 1)]);
        assert_eq!(find(&database, doc! {}), [doc! {"_id": 1, "k": 1, "n": 6}]);
    }
}

#[test]
fn an_upsert_whose_update_collides_fails() {
    let mut database = with_documents(&[doc! {"_id": 1, "k": 1}]);
    database
        .create_index(raw(&doc! {"key": {"k": 1}, "name": "k_1", "unique": true}))
        .unwrap();
    let statement = UpdateStatement {
        upsert: true,
        ..update(doc! {"z": 1}, doc! {"$set": {"k": 1}})
    };
    let outcome = database
        .write(WritePlanner::update(options(), vec![statement]))
        .unwrap();
    let errors: Vec<_> = outcome.errors().collect();
    assert!(matches!(
        errors[..],
        [(0, CommandError::DuplicateKey { .. })]
    ));
}

#[test]
fn upserts_report_the_id() {
    let mut database = Database::new();
    let upsert = |filter| UpdateStatement {
        upsert: true,
        ..update(filter, doc! {"$set": {"b": 1}})
    };
    let statements = vec![
        upsert(doc! {"a": 1}),
        upsert(doc! {"_id": 5}),
        upsert(doc! {"a": 1}),
    ];
    let outcome = database
        .write(WritePlanner::update(options(), statements))
        .unwrap();
    let upserted: Vec<(usize, &Bson)> = outcome.upserted().collect();
    assert!(matches!(
        upserted[..],
        [(0, Bson::ObjectId(_)), (1, Bson::Int32(5))]
    ));
    assert_eq!((outcome.n(), outcome.modified()), (3, 0));
    assert_eq!(find(&database, doc! {}).len(), 2);
}

#[test]
fn statements_see_the_effects_of_earlier_ones() {
    let mut database = with_documents(&[doc! {"_id": 1, "a": 1}]);
    let statements = vec![
        update(doc! {"a": 1}, doc! {"$set": {"a": 2}}),
        update(doc! {"_id": 1}, doc! {"$inc": {"n": 1}}),
        update(doc! {"a": 2}, doc! {"$set": {"a": 3}}),
        update(doc! {"a": 1}, doc! {"$set": {"a": 4}}),
    ];
    let outcome = database
        .write(WritePlanner::update(options(), statements))
        .unwrap();
    assert_eq!(
        outcome.statements,
        [updated(1, 1), updated(1, 1), updated(1, 1), updated(0, 0)]
    );
    assert_eq!(find(&database, doc! {}), [doc! {"_id": 1, "a": 3, "n": 1}]);
    // The last statement finds only a document that no longer matches, so it is searched again.
    let sizes: Vec<usize> = database
        .entries
        .iter()
        .map(|command| command.statements.len())
        .collect();
    assert_eq!(sizes, [3]);
}

#[test]
fn a_statement_sees_where_an_earlier_one_moved_a_document_in_the_index() {
    let mut database = with_documents(&[doc! {"_id": 1, "a": 1}, doc! {"_id": 2, "a": 2}]);
    let index = raw(&doc! {"key": {"a": 1}, "name": "a_1"});
    database.create_index(index).unwrap();
    let postpone = || update(doc! {"a": {"$in": [1, 2, 3]}}, doc! {"$set": {"a": 3}});
    let planner = WritePlanner::update(options(), vec![postpone(), postpone()]);
    let outcome = database.write(planner).unwrap();
    assert_eq!(outcome.statements, [updated(1, 1), updated(1, 1)]);
}

#[test]
fn an_ordered_write_stops_at_a_failure_and_an_unordered_one_continues() {
    let documents = [doc! {"_id": 1}, doc! {"_id": 1}, doc! {"_id": 2}];
    for (ordered, n, statements) in [(true, 1, 2), (false, 2, 3)] {
        let mut database = Database::new();
        let options = WriteOptions {
            ordered,
            ..options()
        };
        let request = InsertRequest {
            documents: documents.iter().map(raw).collect(),
        };
        let outcome = database
            .write(WritePlanner::insert(options, request))
            .unwrap();
        assert_eq!((outcome.n(), outcome.statements.len()), (n, statements));
        assert_eq!(
            outcome.errors().map(|(index, _)| index).collect::<Vec<_>>(),
            [1]
        );
    }
}

#[test]
fn an_invalid_statement_fails_at_its_position() {
    let statements = || {
        vec![
            update(doc! {"_id": 1}, doc! {"$set": {"a": 1}}),
            update(doc! {"_id": 1}, doc! {"$nonsense": {"a": 1}}),
            update(doc! {"_id": 1}, doc! {"$set": {"b": 1}}),
        ]
    };
    for (ordered, expected) in [
        (true, doc! {"_id": 1, "a": 1}),
        (false, doc! {"_id": 1, "a": 1, "b": 1}),
    ] {
        let mut database = with_documents(&[doc! {"_id": 1}]);
        let options = WriteOptions {
            ordered,
            ..options()
        };
        let outcome = database
            .write(WritePlanner::update(options, statements()))
            .unwrap();
        let errors: Vec<_> = outcome.errors().collect();
        assert!(matches!(errors[..], [(1, CommandError::Document(_))]));
        assert_eq!(find(&database, doc! {}), [expected]);
        assert_eq!(database.entries.len(), 1);
    }
}

#[test]
fn inserts_share_a_command_and_get_ids() {
    let mut database = Database::new();
    let documents = [
        doc! {"a": 1},
        doc! {"a": 2, "_id": 9},
        doc! {"_id": 3, "a": 3},
    ];
    let outcome = database.write(insert(&documents)).unwrap();
    assert_eq!(outcome.n(), 3);
    assert_eq!(database.entries.len(), 1);
    for document in find(&database, doc! {}) {
        assert_eq!(document.keys().next().unwrap(), "_id");
    }
}

#[test]
fn large_inserts_are_split_by_size() {
    let mut database = Database::new();
    let text = "x".repeat(1 << 20);
    let documents: Vec<Document> = (0..10).map(|id| doc! {"_id": id, "text": &text}).collect();
    let outcome = database.write(insert(&documents)).unwrap();
    assert_eq!(outcome.n(), 10);
    let sizes: Vec<usize> = database
        .entries
        .iter()
        .map(|command| command.statements.len())
        .collect();
    assert_eq!(sizes, [4, 4, 2]);
}

#[test]
fn a_retried_write_returns_its_recorded_result_without_running_again() {
    let mut database = with_documents(&[doc! {"_id": 1, "a": 1}]);
    let statements = || {
        vec![
            update(doc! {"a": 1}, doc! {"$set": {"a": 2}, "$inc": {"n": 1}}),
            update(doc! {"_id": 1}, doc! {"$inc": {"m": 1}}),
        ]
    };
    let first = database
        .write(WritePlanner::update(retryable(1), statements()))
        .unwrap();
    assert_eq!(first.statements, [updated(1, 1), updated(1, 1)]);
    let again = database
        .write(WritePlanner::update(retryable(1), statements()))
        .unwrap();
    assert_eq!(again, first);
    assert_eq!(
        find(&database, doc! {}),
        [doc! {"_id": 1, "a": 2, "n": 1, "m": 1}]
    );
}

#[test]
fn a_retried_find_and_modify_gives_the_same_document() {
    let mut database = with_documents(&[doc! {"_id": 1, "a": 1, "b": 5}]);
    let request = || FindAndModifyRequest {
        filter: raw(&doc! {"a": 1}),
        sort: Some(raw(&doc! {"b": 1})),
        projection: Some(raw(&doc! {"b": 1})),
        operation: FindAndModifyOperation::Remove,
        hint: None,
        collation: None,
    };
    let first = database
        .write(WritePlanner::find_and_modify(retryable(1), request()))
        .unwrap();
    assert_eq!(first.value, Some(raw(&doc! {"_id": 1, "b": 5})));
    let again = database
        .write(WritePlanner::find_and_modify(retryable(1), request()))
        .unwrap();
    assert_eq!(again, first);
}

#[test]
fn retryable_writes_of_many_documents_are_refused() {
    let mut database = with_documents(&[doc! {"_id": 1}]);
    let planner = WritePlanner::delete(retryable(1), vec![delete(doc! {}, true)]);
    let outcome = database.write(planner).unwrap();
    assert_eq!(outcome.errors().count(), 1);
    assert_eq!(find(&database, doc! {}).len(), 1);
}

#[test]
fn an_old_transaction_number_fails_the_write() {
    let mut database = Database::new();
    let write = |txn_number| {
        let statement = update(doc! {"_id": 1}, doc! {"$inc": {"n": 1}});
        WritePlanner::update(retryable(txn_number), vec![statement])
    };
    database.write(write(5)).unwrap();
    let error = database.write(write(4)).unwrap_err();
    assert!(matches!(
        error,
        QueryError::Command(CommandError::TransactionTooOld { .. })
    ));
}

#[test]
fn independent_statements_that_need_a_search_share_a_command() {
    let documents: Vec<Document> = (0..500).map(|id| doc! {"_id": id, "k": id}).collect();
    let upsert = |k: i32| UpdateStatement {
        upsert: true,
        ..update(doc! {"k": k}, doc! {"$set": {"k": k, "v": 1}})
    };
    let replace = |k: i32| UpdateStatement {
        upsert: true,
        ..update(doc! {"k": k}, doc! {"k": k, "w": 1})
    };
    for ordered in [true, false] {
        let mut database = with_documents(&documents);
        database
            .create_index(raw(&doc! {"key": {"k": 1}, "name": "k_1", "unique": true}))
            .unwrap();
        let options = || WriteOptions {
            ordered,
            ..options()
        };
        let deletes = (0..1_000).map(|k| delete(doc! {"k": k}, k % 2 == 0));
        for planner in [
            WritePlanner::update(options(), (0..1_000).map(upsert).collect()),
            WritePlanner::update(options(), (0..1_000).map(replace).collect()),
            WritePlanner::delete(options(), deletes.collect()),
        ] {
            database.entries.clear();
            assert_eq!(database.write(planner).unwrap().n(), 1_000);
            assert_eq!(database.entries.len(), 1);
        }
        assert_eq!(find(&database, doc! {}), Vec::<Document>::new());
    }
}

#[test]
fn statements_after_a_stale_one_are_planned_again() {
    for ordered in [true, false] {
        let mut database = with_documents(&[doc! {"_id": 1, "a": 1}, doc! {"_id": 2, "a": 2}]);
        let statements = vec![
            BulkStatement::Update(
                update(doc! {"a": 1}, doc! {"$set": {"b": 1}}),
                Default::default(),
            ),
            BulkStatement::Insert(raw(&doc! {"_id": 3})),
            BulkStatement::Delete(delete(doc! {"a": 2}, false)),
        ];
        let options = WriteOptions {
            ordered,
            ..options()
        };
        let outcome = database
            .write_with(
                WritePlanner::bulk(options, statements),
                |database, proposed| {
                    if proposed == 0 {
                        let steal = update(doc! {"_id": 1}, doc! {"$set": {"a": 9}});
                        database
                            .write(WritePlanner::update(self::options(), vec![steal]))
                            .unwrap();
                    }
                },
            )
            .unwrap();
        assert_eq!(
            outcome.statements,
            [
                updated(0, 0),
                StatementOutcome::Inserted,
                StatementOutcome::Deleted { count: 1 }
            ]
        );
        assert_eq!(
            find(&database, doc! {}),
            [doc! {"_id": 1, "a": 9}, doc! {"_id": 3}]
        );
    }
}

#[test]
fn an_abandoned_write_reports_its_unfinished_statements_as_failed() {
    let error = || CommandError::IndexNotFound {
        message: "no time left".to_owned(),
    };
    for (ordered, failed) in [(true, 1), (false, 3)] {
        let statements = (0..3).map(|k| delete(doc! {"k": k}, false)).collect();
        let options = WriteOptions {
            ordered,
            ..options()
        };
        let mut planner = WritePlanner::delete(options, statements);
        planner.bulk.give_up(&error());
        let outcome = planner.outcome();
        assert_eq!(outcome.errors().count(), failed);
        assert_eq!(outcome.statements.len(), failed);
    }
}

#[test]
fn a_retry_is_answered_from_the_session_although_its_index_was_dropped() {
    let mut database = Database::new();
    // In the second case, the forty long upserted `_id`s do not fit in the session record.
    for (txn_number, count) in [(1, 1), (2, 40)] {
        let write = |txn_number| {
            let statements = (0..count).map(|n| UpdateStatement {
                upsert: true,
                hint: Some(query::Hint::Name("b".to_owned())),
                ..update(
                    doc! { "b": count + n },
                    doc! { "$setOnInsert": { "_id": format!("{:1000}", count + n) } },
                )
            });
            WritePlanner::update(retryable(txn_number), statements.collect())
        };
        let index = raw(&doc! { "key": { "b": 1 }, "name": "b" });
        database.create_index(index).unwrap();
        let first = database.write(write(txn_number)).unwrap();
        assert_eq!(first.upserted().count(), count as usize);
        database.apply(state_machine::Command::DropIndexes {
            namespace: namespace(),
            indexes: state_machine::IndexSelection::Names(vec!["b".to_owned()]),
        });
        assert_eq!(database.write(write(txn_number)).unwrap(), first);
        let other = database.write(write(txn_number + 1)).unwrap();
        assert_eq!(other.errors().count(), 1);
    }
}

#[test]
fn each_statement_on_a_view_fails_by_itself() {
    for (ordered, failed) in [(true, 1), (false, 3)] {
        let mut database = Database::new();
        database.apply(state_machine::Command::CreateCollection {
            namespace: namespace(),
            options: raw(&doc! {"viewOn": "others", "pipeline": []}),
        });
        let filters = [doc! {"_id": 1}, doc! {"a": {"$bad": 1}}, doc! {"a": 1}];
        let statements = Vec::from(filters.map(|it| delete(it, false)));
        let options = WriteOptions {
            ordered,
            ..options()
        };
        let outcome = database
            .write(WritePlanner::delete(options, statements))
            .unwrap();
        assert!(matches!(
            outcome.errors().next(),
            Some((0, CommandError::NotOnView { .. }))
        ));
        assert_eq!(outcome.errors().count(), failed);
    }
}
