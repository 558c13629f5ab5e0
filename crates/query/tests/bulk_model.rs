//! Property: a bulk write has the same effect as running its statements one by one, however the
//! planner batches them into commands.
#![allow(clippy::unwrap_used)]

use bson::{Bson, Document, RawBson, bson, doc};
use proptest::prelude::*;
use query::FindRequest;
use state_machine::{CommandError, SessionStamp};
use writes::{
    BulkStatement, DeleteStatement, StatementOutcome, UpdateStatement, WriteOptions, WritePlanner,
};

use crate::support::{Database, namespace, raw, rows};

fn key() -> impl Strategy<Value = Bson> {
    prop_oneof![
        12 => (0..6i32).prop_map(Bson::Int32),
        1 => Just(Bson::Null),
        1 => Just(bson!([1, 2])),
        1 => Just(bson!([])),
        1 => Just(Bson::Double(3.0)),
    ]
}

fn state() -> impl Strategy<Value = Bson> {
    prop_oneof![Just("new"), Just("New"), Just("old")].prop_map(Bson::from)
}

fn number() -> impl Strategy<Value = Bson> {
    (0..4i32).prop_map(Bson::Int32)
}

fn document() -> impl Strategy<Value = Document> {
    let id = prop::option::of(0..12i32);
    let fields = (key(), state(), number(), 0..8u8);
    (id, fields).prop_map(|(id, (k, s, n, present))| {
        let mut document = Document::new();
        if let Some(id) = id {
            document.insert("_id", id);
        }
        for (bit, name, value) in [(1, "k", k), (2, "s", s), (4, "n", n)] {
            if present & bit != 0 || name == "k" {
                document.insert(name, value);
            }
        }
        document
    })
}

fn filter() -> impl Strategy<Value = Document> {
    prop_oneof![
        8 => key().prop_map(|k| doc! {"k": k}),
        3 => (key(), state()).prop_map(|(k, s)| doc! {"k": k, "s": s}),
        2 => state().prop_map(|s| doc! {"s": s}),
        2 => (key(), number()).prop_map(|(k, n)| doc! {"k": k, "n": {"$lt": n}}),
        1 => number().prop_map(|n| doc! {"n": {"$gte": n}}),
        1 => (0..12i32).prop_map(|id| doc! {"_id": id}),
        1 => (0..12i32, state()).prop_map(|(id, s)| doc! {"_id": id, "s": s}),
        1 => (state(), state()).prop_map(|(a, b)| doc! {"s": {"$in": [a, b]}}),
        1 => (state(), number()).prop_map(|(s, n)| doc! {"$or": [{"s": s}, {"n": n}]}),
        1 => number().prop_map(|n| doc! {"$expr": {"$eq": ["$n", n]}}),
        1 => Just(doc! {}),
    ]
}

fn modification() -> impl Strategy<Value = Bson> {
    prop_oneof![
        4 => number().prop_map(|n| bson!({"$set": {"n": n}})),
        3 => state().prop_map(|s| bson!({"$set": {"s": s}})),
        2 => (key(), number()).prop_map(|(k, n)| bson!({"$set": {"k": k, "n": n}})),
        2 => Just(bson!({"$inc": {"n": 1}})),
        1 => Just(bson!({"$unset": {"s": 1}})),
        1 => Just(bson!({"$set": {"n": null}})),
        1 => Just(bson!({"$rename": {"n": "s"}})),
        1 => Just(bson!({"$push": {"k": 3}})),
        1 => state().prop_map(|s| bson!({"$setOnInsert": {"s": s}})),
        1 => Just(bson!([{"$set": {"n": {"$add": ["$n", 1]}}}])),
        1 => Just(bson!([{"$replaceWith": {"$mergeObjects": ["$$ROOT", {"k": "$n"}]}}])),
        3 => (key(), number()).prop_map(|(k, n)| bson!({"k": k, "n": n})),
        1 => number().prop_map(|n| bson!({"n": n})),
    ]
}

fn id_hint() -> query::Hint {
    query::Hint::Name("_id_".to_owned())
}

fn statement(may_be_multi: bool) -> impl Strategy<Value = BulkStatement> {
    let order = prop::option::weighted(0.1, prop_oneof![Just(1), Just(-1)]);
    let update = (
        filter(),
        modification(),
        any::<bool>(),
        0..4u8,
        order,
        prop::bool::weighted(0.1),
    );
    let update = update.prop_map(
        move |(filter, modification, upsert, multi, order, is_hinted)| {
            let modification = RawBson::try_from(modification).unwrap();
            let is_replacement = matches!(&modification, RawBson::Document(one)
            if !one.iter().next().unwrap().unwrap().0.as_str().starts_with('$'));
            let multi = may_be_multi && multi == 0 && !is_replacement && order.is_none();
            let statement = UpdateStatement {
                multi,
                upsert,
                hint: is_hinted.then(id_hint),
                sort: order.map(|order| raw(&doc! {"n": order, "_id": 1})),
                ..crate::support::update_one(&filter, modification)
            };
            BulkStatement::Update(statement, Default::default())
        },
    );
    let delete = (filter(), 0..3u8).prop_map(move |(filter, multi)| {
        let multi = may_be_multi && multi == 0;
        BulkStatement::Delete(DeleteStatement {
            multi,
            ..crate::support::delete(&filter, multi)
        })
    });
    prop_oneof![
        2 => document().prop_map(|document| BulkStatement::Insert(raw(&document))),
        6 => update,
        2 => delete,
    ]
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Index {
    None,
    Plain,
    Unique,
    /// Changes of `n` reorder the matches of a filter on `k`.
    Compound,
}

#[derive(Clone)]
struct Case {
    /// Below level 9, the planner predicts which statements affect each other.
    feature_level: u32,
    index: Index,
    has_collation: bool,
    /// The collection has two generated fields: the number `n`, and `s`, the time of the last
    /// update.
    has_generated_fields: bool,
    ordered: bool,
    is_retryable: bool,
    documents: Vec<Document>,
    statements: Vec<BulkStatement>,
}

fn case() -> impl Strategy<Value = Case> {
    let index = prop_oneof![
        Just(Index::None),
        Just(Index::Plain),
        Just(Index::Unique),
        Just(Index::Compound)
    ];
    // With many documents, the searches of a bulk are scans, and are made in advance.
    let documents = prop_oneof![
        4 => prop::collection::vec(document(), 0..8),
        1 => prop::collection::vec(document(), 0..8).prop_map(|it| [vec![doc! {"k": "other"}; 70], it].concat()),
    ];
    let flags = (
        index,
        prop::bool::weighted(0.2),
        prop::bool::weighted(0.2),
        any::<bool>(),
        any::<bool>(),
    );
    let level = prop_oneof![1 => Just(8), 2 => Just(u32::MAX)];
    (flags, level, documents).prop_flat_map(
        |(
            (index, has_collation, has_generated_fields, ordered, is_retryable),
            feature_level,
            documents,
        )| {
            prop::collection::vec(statement(!is_retryable), 1..14).prop_map(move |statements| {
                Case {
                    // At level 8, an update of many documents keeps the old order of this index.
                    feature_level: if index == Index::Compound {
                        u32::MAX
                    } else {
                        feature_level
                    },
                    index,
                    has_collation,
                    has_generated_fields,
                    ordered,
                    is_retryable,
                    documents: documents.clone(),
                    statements,
                }
            })
        },
    )
}

impl std::fmt::Debug for Case {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Case {
            feature_level,
            index,
            has_collation,
            has_generated_fields,
            ordered,
            is_retryable,
            ..
        } = self;
        writeln!(
            f,
            "level {feature_level}, index {index:?}, collation {has_collation}, generated {has_generated_fields}, \
             ordered {ordered}, retryable {is_retryable}"
        )?;
        for document in &self.documents {
            writeln!(f, "  {document}")?;
        }
        let shown = |document: &bson::RawDocumentBuf| Document::try_from(document.clone()).unwrap();
        for (at, statement) in self.statements.iter().enumerate() {
            match statement {
                BulkStatement::Insert(document) => writeln!(f, "{at} insert {}", shown(document))?,
                BulkStatement::Update(one, _) => writeln!(
                    f,
                    "{at} update {} {} upsert {} multi {} sort {:?}",
                    shown(&one.filter),
                    Bson::try_from(one.update.clone()).unwrap(),
                    one.upsert,
                    one.multi,
                    one.sort.as_ref().map(shown),
                )?,
                BulkStatement::Delete(one) => {
                    writeln!(f, "{at} delete {} multi {}", shown(&one.filter), one.multi)?;
                }
            }
        }
        Ok(())
    }
}

impl Case {
    fn database(&self) -> Database {
        let mut database = Database::new();
        database.feature_level = self.feature_level;
        let mut options = Document::new();
        if self.has_collation {
            options.insert("collation", doc! {"locale": "en", "strength": 2});
        }
        if self.has_generated_fields {
            let rules = doc! {"autoIncrement": {"field": "n"}, "timestamps": {"updatedAt": "s"}};
            options.insert("cstore", rules);
        }
        if !options.is_empty() {
            let reply = database.apply(state_machine::Command::CreateCollection {
                namespace: namespace(),
                options: raw(&options),
            });
            assert!(
                !matches!(reply, state_machine::Reply::Failed(_)),
                "{reply:?}"
            );
        }
        if self.index != Index::None {
            let unique = self.index == Index::Unique;
            let key = match self.index {
                Index::Compound => doc! {"k": 1, "n": -1},
                _ => doc! {"k": 1},
            };
            let spec = doc! {"key": key, "name": "k_1", "unique": unique};
            database.create_index(raw(&spec)).unwrap();
        }
        let documents = self.documents.iter().map(raw).map(BulkStatement::Insert);
        let mut options = WriteOptions::new(namespace());
        options.ordered = false;
        database
            .write(WritePlanner::bulk(options, documents.collect()))
            .unwrap();
        database.entries.clear();
        database
    }

    fn options(&self, statement_ids: Vec<i32>) -> WriteOptions {
        WriteOptions {
            ordered: self.ordered,
            statement_ids,
            session: self.is_retryable.then(|| SessionStamp {
                lsid: vec![7; 16],
                txn_number: 1,
            }),
            ..WriteOptions::new(namespace())
        }
    }

    fn one_by_one(&self, database: &mut Database) -> Vec<StatementOutcome> {
        let mut outcomes = Vec::new();
        for (id, statement) in (0..).zip(&self.statements) {
            let planner = WritePlanner::bulk(self.options(vec![id]), vec![statement.clone()]);
            outcomes.extend(database.write(planner).unwrap().statements);
            let failed = matches!(outcomes.last(), Some(StatementOutcome::Failed(_)));
            if failed && self.ordered {
                break;
            }
        }
        outcomes
    }

    fn together(&self) -> WritePlanner {
        WritePlanner::bulk(self.options(Vec::new()), self.statements.clone())
    }
}

/// Normalizes outcomes for comparison. Generated `_id`s are masked, because they depend on how
/// often a statement was planned, and duplicate key errors are reduced to the index name.
fn without_generated(outcomes: Vec<StatementOutcome>) -> Vec<StatementOutcome> {
    let plain = |outcome| match outcome {
        StatementOutcome::Updated {
            upserted: Some(Bson::ObjectId(_)),
            ..
        } => StatementOutcome::Updated {
            matched: 0,
            modified: 0,
            upserted: Some(Bson::MinKey),
        },
        StatementOutcome::Failed(CommandError::DuplicateKey { index, .. }) => {
            StatementOutcome::Failed(CommandError::IndexNotFound { message: index })
        }
        other => other,
    };
    outcomes.into_iter().map(plain).collect()
}

fn contents(database: &Database) -> Vec<String> {
    let request = FindRequest::new(namespace(), raw(&doc! {}));
    let documents = rows(query::find(&database.reader().snapshot(), request)).unwrap();
    let mut contents: Vec<String> = documents
        .into_iter()
        .map(|mut document| {
            if let Ok(_generated) = document.get_object_id("_id") {
                document.remove("_id");
            }
            document.to_string()
        })
        .collect();
    contents.sort();
    contents
}

fn delete_one(filter: Document) -> BulkStatement {
    BulkStatement::Delete(crate::support::delete(&filter, false))
}

fn upsert_three() -> BulkStatement {
    let update = RawBson::Document(raw(&doc! {"$set": {"n": 0}}));
    let statement = UpdateStatement {
        upsert: true,
        ..crate::support::update_one(&doc! {"_id": 3}, update)
    };
    BulkStatement::Update(statement, Default::default())
}

/// Cases that run `statements` on two documents: ordered and unordered, with and without a
/// collation, with and without an index, and at the current feature level and at 8.
fn variants(statements: &[BulkStatement]) -> impl Iterator<Item = Case> {
    (0..16).map(|bits| Case {
        feature_level: [u32::MAX, 8][bits >> 3],
        index: [Index::None, Index::Plain][bits & 1],
        has_collation: bits & 2 != 0,
        has_generated_fields: false,
        ordered: bits & 4 != 0,
        is_retryable: false,
        documents: vec![doc! {"_id": 3, "k": 5}, doc! {"_id": 4, "k": 5}],
        statements: statements.to_vec(),
    })
}

#[test]
fn a_search_sees_a_document_that_the_bulk_deleted_and_inserted_again() {
    let insert = BulkStatement::Insert(raw(&doc! {"_id": 3, "k": 5, "n": 1}));
    for deletion in [doc! {}, doc! {"_id": 3}] {
        for (again, search) in [
            (upsert_three(), doc! {"k": null}),
            (insert.clone(), doc! {"k": 5}),
        ] {
            let statements = [delete_one(deletion.clone()), again, delete_one(search)];
            for case in variants(&statements) {
                let (mut apart, mut whole) = (case.database(), case.database());
                let expected = case.one_by_one(&mut apart);
                let outcome = whole.write(case.together()).unwrap();
                assert_eq!(outcome.statements, expected, "{case:?}");
                assert_eq!(contents(&whole), contents(&apart), "{case:?}");
            }
        }
    }
}

#[test]
fn a_search_sees_a_document_upserted_after_a_concurrent_delete() {
    for case in variants(&[upsert_three(), delete_one(doc! {"k": null})]) {
        let mut database = case.database();
        let outcome = database.write_with(case.together(), |database, proposed| {
            if proposed == 0 {
                let other = vec![delete_one(doc! {"_id": 3})];
                let other = WritePlanner::bulk(WriteOptions::new(namespace()), other);
                database.write(other).unwrap();
            }
        });
        let deleted = StatementOutcome::Deleted { count: 1 };
        assert_eq!(outcome.unwrap().statements[1], deleted, "{case:?}");
        assert_eq!(contents(&database), [doc! {"_id": 4, "k": 5}.to_string()]);
    }
}

#[test]
fn a_search_sees_the_fields_that_the_collection_generated_for_earlier_statements() {
    let insert = BulkStatement::Insert(raw(&doc! {"_id": 3}));
    let update = RawBson::Document(raw(&doc! {"$set": {"k": 1}}));
    let update = crate::support::update_one(&doc! {"_id": 4}, update);
    let update = BulkStatement::Update(update, Default::default());
    let now = bson::DateTime::from_millis(1_000);
    let with_null = BulkStatement::Insert(raw(&doc! {"_id": 3, "n": null, "s": null}));
    for statements in [
        [insert, delete_one(doc! {"n": 2})],
        [with_null.clone(), delete_one(doc! {"n": 2})],
        [with_null, delete_one(doc! {"s": now})],
        [update.clone(), delete_one(doc! {"s": now})],
        [update, delete_one(doc! {"s": {"$gte": now}})],
    ] {
        for mut case in variants(&statements) {
            case.has_generated_fields = true;
            case.documents = vec![doc! {"_id": 4, "s": "old"}];
            let outcome = case.database().write(case.together()).unwrap();
            let deleted = StatementOutcome::Deleted { count: 1 };
            assert_eq!(outcome.statements[1], deleted, "{case:?}");
        }
    }
}

#[test]
fn a_search_sees_the_number_that_an_update_gave_an_older_document() {
    let updates = [
        doc! {"$set": {"k": 1}},
        doc! {"k": 1},
        doc! {"$set": {"n": null}},
    ];
    for (update, filter) in updates
        .iter()
        .flat_map(|it| [(it, doc! {"n": 1}), (it, doc! {"n": {"$gt": 0}})])
    {
        let update = crate::support::update_one(&doc! {"k": 0}, RawBson::Document(raw(update)));
        let statements = [
            BulkStatement::Update(update, Default::default()),
            delete_one(filter),
        ];
        for mut case in variants(&statements) {
            case.documents = vec![doc! {"_id": 4, "k": 0}];
            let mut database = case.database();
            database.apply(state_machine::Command::ModifyCollection {
                namespace: namespace(),
                changes: raw(&doc! {"cstore": {"autoIncrement": {"field": "n"}}}),
                index: None,
            });
            let outcome = database.write(case.together()).unwrap();
            assert_eq!(
                outcome.statements[1],
                StatementOutcome::Deleted { count: 1 },
                "{case:?}"
            );
        }
    }
}

#[test]
fn a_search_sees_the_random_value_of_an_upserted_document() {
    let coin = doc! {"$set": {"k": {"$floor": {"$multiply": [{"$rand": {}}, 2]}}}};
    let upsert = upsert(doc! {"s": "x"}, bson!([coin]));
    for case in variants(&[upsert, delete_one(doc! {"k": 0}), delete_one(doc! {"k": 1})]) {
        for seed in 0..16 {
            let (mut database, mut planner) = (case.database(), case.together());
            planner.bulk.seed_random_numbers(seed);
            assert_eq!(database.write(planner).unwrap().n(), 2, "{seed}: {case:?}");
        }
    }
}

fn upsert(filter: Document, update: Bson) -> BulkStatement {
    let statement = UpdateStatement {
        upsert: true,
        ..crate::support::update_one(&filter, RawBson::try_from(update).unwrap())
    };
    BulkStatement::Update(statement, Default::default())
}

#[test]
fn a_search_sees_the_times_that_earlier_statements_stored() {
    let empty = bson::Timestamp {
        time: 0,
        increment: 0,
    };
    for first in [
        upsert(doc! {"k": 1}, bson!({"$currentDate": {"t": true}})),
        upsert(
            doc! {"k": 1},
            bson!({"$currentDate": {"t": {"$type": "timestamp"}}}),
        ),
        upsert(doc! {"k": 5}, bson!({"t": empty})),
        BulkStatement::Insert(raw(&doc! {"_id": 9, "t": empty})),
    ] {
        for mut case in variants(&[first]) {
            let mut alone = case.database();
            alone.write(case.together()).unwrap();
            let request = FindRequest::new(namespace(), raw(&doc! {}));
            let stored = rows(query::find(&alone.reader().snapshot(), request))
                .unwrap()
                .into_iter()
                .find_map(|it| it.get("t").cloned());
            case.statements
                .push(delete_one(doc! {"t": stored.expect("it is stored")}));
            let outcome = case.database().write(case.together()).unwrap();
            assert_eq!(
                outcome.statements[1],
                StatementOutcome::Deleted { count: 1 },
                "{case:?}"
            );
        }
    }
}

#[test]
fn upserts_whose_random_values_no_filter_reads_share_a_command() {
    let random = |k: i32| upsert(doc! {"k": k}, bson!([{"$set": {"r": {"$rand": {}}}}]));
    for case in variants(&Vec::from_iter((10..20).map(random))).filter(|it| it.feature_level > 8) {
        let mut database = case.database();
        assert_eq!(database.write(case.together()).unwrap().n(), 10);
        assert_eq!(database.entries.len(), 1, "{case:?}");
    }
}

#[test]
fn statements_that_continue_each_other_share_an_entry() {
    let again = (0..300).map(|n| upsert(doc! {"k": 10 + n % 7}, bson!({"$inc": {"n": 1}})));
    let moved = (20..320).map(|k| upsert(doc! {"k": k}, bson!({"$set": {"k": k + 1}})));
    for (statements, upserts) in [(Vec::from_iter(again), 7), (Vec::from_iter(moved), 1)] {
        for case in variants(&statements).filter(|it| it.feature_level > 8) {
            let mut database = case.database();
            let outcome = database.write(case.together()).unwrap();
            assert_eq!((outcome.n(), outcome.upserted().count()), (300, upserts));
            assert_eq!(database.entries.len(), 1, "{case:?}");
        }
    }
}

#[test]
fn an_upsert_of_many_whose_match_was_deleted_precedes_later_statements() {
    let set = |field: &str| {
        crate::support::update_one(&doc! {"_id": 3}, raw(&doc! {"$set": {field: 1}}).into())
    };
    let again = UpdateStatement {
        multi: true,
        upsert: true,
        hint: Some(id_hint()),
        ..set("a")
    };
    let [again, last] = [again, set("b")].map(|it| BulkStatement::Update(it, Default::default()));
    for case in variants(&[delete_one(doc! {"_id": 3}), again, last]) {
        let mut database = case.database();
        database.write(case.together()).unwrap();
        assert_eq!(
            contents(&database)[0],
            doc! {"_id": 3, "a": 1, "b": 1}.to_string(),
            "{case:?}"
        );
    }
}

#[test]
fn an_update_of_many_follows_the_index_as_earlier_statements_leave_it() {
    let moved = crate::support::update_one(&doc! {"_id": 1}, raw(&doc! {"$set": {"k": 3}}).into());
    let all = crate::support::update_one(
        &doc! {"k": {"$gte": 0}},
        raw(&doc! {"$inc": {"k": 1}}).into(),
    );
    let all = UpdateStatement { multi: true, ..all };
    for mut case in variants(&[moved, all].map(|it| BulkStatement::Update(it, Default::default())))
    {
        (case.index, case.documents) = (
            Index::Unique,
            vec![doc! {"_id": 1, "k": 1}, doc! {"_id": 2, "k": 2}],
        );
        let outcome = case.database().write(case.together()).unwrap();
        assert!(
            matches!(
                outcome.statements[1],
                StatementOutcome::Failed(CommandError::DuplicateKey { .. })
            ),
            "{case:?}"
        );
    }
}

#[test]
fn an_update_of_many_that_fails_has_changed_the_documents_that_come_first_by_then() {
    let update = |filter, change| crate::support::update_one(&filter, raw(&change).into());
    let moved = update(doc! {"_id": 1}, doc! {"$set": {"k": 3, "s": "text"}});
    let all = UpdateStatement {
        multi: true,
        ..update(doc! {"k": {"$gte": 0}}, doc! {"$inc": {"s": 1}})
    };
    let statements = [moved, all].map(|it| BulkStatement::Update(it, Default::default()));
    for mut case in variants(&statements).filter(|it| it.feature_level > 8) {
        case.documents = vec![doc! {"_id": 1, "k": 1}, doc! {"_id": 2, "k": 2}];
        let (mut apart, mut whole) = (case.database(), case.database());
        assert_eq!(
            whole.write(case.together()).unwrap().statements,
            case.one_by_one(&mut apart)
        );
        assert_eq!(contents(&whole), contents(&apart), "{case:?}");
    }
}

/// The second search is made in advance, before another client stores the same value as the bulk.
#[test]
fn a_scan_sees_a_value_that_the_bulk_has_set_without_changing_it() {
    let set = |change| {
        let update = crate::support::update_one(&doc! {"k": 5}, raw(&doc! {"$set": change}).into());
        BulkStatement::Update(update, Default::default())
    };
    let statements = [set(doc! {"s": 1, "n": 1}), delete_one(doc! {"s": 1})];
    for mut case in variants(&statements).filter(|it| it.feature_level > 8) {
        case.documents = [vec![doc! {"k": 0}; 70], vec![doc! {"k": 5}]].concat();
        let outcome = case
            .database()
            .write_with(case.together(), |database, entry| {
                if entry == 0 {
                    let other = WritePlanner::bulk(
                        WriteOptions::new(namespace()),
                        vec![set(doc! {"s": 1})],
                    );
                    database.write(other).unwrap();
                }
            });
        assert_eq!(
            outcome.unwrap().statements[1],
            StatementOutcome::Deleted { count: 1 },
            "{case:?}"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 600, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "slow; .ci/run runs it"]
    fn a_bulk_write_equals_running_its_statements_one_by_one(case in case()) {
        let (mut apart, mut whole) = (case.database(), case.database());
        let expected = case.one_by_one(&mut apart);
        let outcome = whole.write(case.together()).unwrap();
        prop_assert_eq!(without_generated(outcome.statements.clone()), without_generated(expected));
        prop_assert_eq!(contents(&whole), contents(&apart));
        if case.is_retryable {
            // A retry runs failed statements again, so its result must match only if none failed.
            let failed = outcome.errors().count() > 0;
            let again = whole.write(case.together()).unwrap();
            if !failed {
                prop_assert_eq!(again.statements, outcome.statements);
                prop_assert_eq!(contents(&whole), contents(&apart));
            }
        }
    }
}
