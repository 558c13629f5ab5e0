//! Tests of writes with many statements or documents: their order, their times and their cost.

mod beside_small_writes;
mod costs;
mod recording;

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use bson::{RawBson, RawDocumentBuf, rawbson, rawdoc};
use query::{FindRequest, Row};
use query_language::Context;
use state_machine::{Command, Namespace, SessionStamp, Snapshot};
use writes::{
    BulkStatement, DeleteStatement, StatementOutcome, UpdateStatement, WriteOptions, WriteOutcome,
    WritePlanner,
};

use crate::cursors::Rows;
use crate::pipeline_output::{self, Output};
use crate::tests_cluster::{Members, with_cluster, with_cluster_at, write};
use crate::tests_concurrent_ddl::{complete, poll};
use crate::{
    Database, Error, OperationContext, Uninterrupted, index_build, proposals, transactions,
    write_path,
};

/// More documents than one entry of a multi-document write holds.
const DOCUMENTS: i32 = 1_500;

/// A collection on the leader.
#[derive(Clone)]
struct Collection(Arc<Database>, Namespace);

impl Collection {
    fn create(members: &mut Members, name: &str, options: RawDocumentBuf) -> Collection {
        let (database, namespace) = (&members.all[0].database, Namespace::new("test", name));
        let collection = Collection(database.clone(), namespace.clone());
        let create = Command::CreateCollection { namespace, options };
        complete(members, proposals::propose(&collection.0, &create)).expect("it is created");
        collection
    }

    fn planner(&self, statements: impl IntoIterator<Item = BulkStatement>) -> WritePlanner {
        WritePlanner::bulk(self.options(), statements.into_iter().collect())
    }

    fn options(&self) -> WriteOptions {
        WriteOptions::new(self.1.clone())
    }

    async fn write(&self, statements: impl IntoIterator<Item = BulkStatement>) -> WriteOutcome {
        let outcome = write(self.0.clone(), self.planner(statements)).await;
        outcome.expect("it succeeds")
    }

    fn fill(&self, members: &mut Members, documents: impl Iterator<Item = RawDocumentBuf>) {
        let outcome = complete(members, self.write(documents.map(BulkStatement::Insert)));
        assert_eq!(outcome.errors().next(), None);
    }

    fn values(&self, field: &str) -> Vec<RawBson> {
        let request = FindRequest::new(self.1.clone(), rawdoc! {});
        let rows = query::find(&self.0.local_snapshot(), request).expect("a valid query");
        let value = |row: Row| row.get(field).expect("valid").map(RawBson::from);
        rows.filter_map(|row| value(row.expect("no fault")))
            .collect()
    }

    fn times(&self, field: &str) -> BTreeSet<i64> {
        let time = |it: &RawBson| it.as_datetime().expect("a date").timestamp_millis();
        self.values(field).iter().map(time).collect()
    }

    /// Starts a transaction that has run `statements`.
    fn begin(&self, members: &mut Members, statements: Vec<BulkStatement>) -> OperationContext<'_> {
        let mut context = OperationContext::new(&self.0, &Uninterrupted);
        let number = self.0.applied_index() as i64;
        let beginning = transactions::begin(&context, &[1; 16], number, None);
        context.transaction = Some(complete(members, beginning).expect("it begins"));
        complete(members, write_path::run(&context, self.planner(statements))).expect("it writes");
        context
    }
}

fn commit(members: &mut Members, context: &OperationContext<'_>) {
    let number = context.transaction.as_ref().expect("it has begun").number;
    let mut committing = pin!(transactions::commit(context, &[1; 16], number));
    for _ in 0..100 {
        if let Poll::Ready(result) = members.drive(committing.as_mut()) {
            return result.expect("it commits");
        }
        members.poll_tasks();
    }
    panic!("the commit does not end");
}

#[derive(Debug, Clone, Copy)]
enum Kind {
    UpdateOne,
    UpdateMany,
    Upsert,
    DeleteOne,
    DeleteMany,
}

impl Kind {
    const ALL: [Kind; 5] = [
        Kind::UpdateOne,
        Kind::UpdateMany,
        Kind::Upsert,
        Kind::DeleteOne,
        Kind::DeleteMany,
    ];

    fn of(self, filter: RawDocumentBuf, update: RawBson) -> BulkStatement {
        let multi = matches!(self, Kind::UpdateMany | Kind::DeleteMany);
        if let Kind::DeleteOne | Kind::DeleteMany = self {
            return BulkStatement::Delete(DeleteStatement {
                filter,
                multi,
                hint: None,
                collation: None,
            });
        }
        let statement = UpdateStatement {
            filter,
            update,
            array_filters: Vec::new(),
            multi,
            upsert: matches!(self, Kind::Upsert),
            hint: None,
            sort: None,
            collation: None,
        };
        BulkStatement::Update(statement, RawDocumentBuf::new())
    }

    fn increment(self, filter: RawDocumentBuf) -> BulkStatement {
        self.of(filter, rawbson!({ "$inc": { "n": 1 } }))
    }
}

fn set(id: i32, fields: RawDocumentBuf) -> BulkStatement {
    Kind::UpdateOne.of(rawdoc! { "_id": id }, rawbson!({ "$set": fields }))
}

fn has_matched(outcome: &WriteOutcome) -> bool {
    match outcome.statements.last().expect("it has statements") {
        StatementOutcome::Updated { matched, .. } => *matched > 0,
        StatementOutcome::Deleted { count } => *count > 0,
        other => panic!("{other:?}"),
    }
}

/// Runs a test where the log carries statements, and where it carries results.
fn at_each_level(test: impl Fn(&mut Members)) {
    for level in [7, 8, node::FEATURE_LEVEL] {
        with_cluster_at(level, &test);
    }
}

#[test]
fn of_two_ordered_writes_that_flag_and_then_search_one_sees_the_other() {
    type Flag = fn(&str) -> (RawBson, RawDocumentBuf);
    let flags: [Flag; 6] = [
        |it| (it.into(), rawdoc! { "f": it }),
        |it| (it.to_uppercase().into(), rawdoc! { "f": it }),
        |it| (rawbson!(["x", it]), rawdoc! { "f": { "$in": [it, "y"] } }),
        |it| (rawbson!([{ "g": it }]), rawdoc! { "f.g": it, "h": null }),
        |it| (it.into(), rawdoc! { "f": { "$gte": it, "$lte": it } }),
        |it| (it.into(), rawdoc! { "f": { "$regex": it } }),
    ];
    at_each_level(|members| {
        let cases = flags.iter().flat_map(|flag| Kind::ALL.map(|it| (flag, it)));
        let cases = cases.flat_map(|case| [(case, 0), (case, 8)]);
        for (number, ((flag, kind), others)) in cases.enumerate() {
            let options = rawdoc! { "collation": { "locale": "en", "strength": 2 } };
            let things = Collection::create(members, &format!("t{number}"), options);
            things.fill(members, (0..2).map(|id| rawdoc! { "_id": id }));
            let run = |id: i32, own, other| {
                let first = match number % 3 {
                    0 => BulkStatement::Insert(rawdoc! { "_id": id + 2, "f": flag(own).0 }),
                    _ => set(id, rawdoc! { "f": flag(own).0 }),
                };
                let unrelated = (0..others).map(|n| Kind::DeleteMany.increment(rawdoc! { "f": n }));
                let last = kind.increment(flag(other).1);
                things.write([first].into_iter().chain(unrelated).chain([last]))
            };
            let both = async { tokio::join!(run(0, "a", "b"), run(1, "b", "a")) };
            let (one, other) = complete(members, both);
            let case = (flag("a"), kind, others);
            assert!(has_matched(&one) || has_matched(&other), "{case:?}");
            assert!(things.0.pending_writes.is_idle());
        }
    });
}

#[test]
fn a_statement_sees_the_transaction_that_an_earlier_statement_has_waited_for() {
    at_each_level(|members| {
        for kind in Kind::ALL {
            let things = Collection::create(members, &format!("{kind:?}"), rawdoc! {});
            things.fill(members, [rawdoc! { "_id": 1 }].into_iter());
            let line = BulkStatement::Insert(rawdoc! { "order": 1 });
            let transaction = things.begin(members, vec![set(1, rawdoc! { "lines": 1 }), line]);
            let second = kind.increment(rawdoc! { "order": 1 });
            let mut bulk = pin!(things.write([set(1, rawdoc! { "closed": true }), second]));
            assert!(members.drive(bulk.as_mut()).is_pending());
            commit(members, &transaction);
            assert!(has_matched(&complete(members, bulk)), "{kind:?}");
        }
    });
}

#[test]
fn a_short_bulk_that_is_blocked_midway_sees_what_is_written_meanwhile() {
    at_each_level(|members| {
        for kind in Kind::ALL {
            let things = Collection::create(members, &format!("{kind:?}"), rawdoc! {});
            things.fill(members, (0..2).map(|id| rawdoc! { "_id": id }));
            let transaction = things.begin(members, vec![set(1, rawdoc! { "a": 1 })]);
            let absent = Kind::DeleteOne.increment(rawdoc! { "order": 0 });
            let last = kind.increment(rawdoc! { "order": 1 });
            let change = |id| set(id, rawdoc! { "b": 1 });
            let mut bulk = pin!(things.write([change(0), absent, change(1), last]));
            assert!(members.drive(bulk.as_mut()).is_pending());
            things.fill(members, [rawdoc! { "order": 1 }].into_iter());
            commit(members, &transaction);
            assert!(has_matched(&complete(members, bulk)), "{kind:?}");
        }
    });
}

#[test]
fn a_statement_finds_a_match_that_two_clients_have_made_together() {
    at_each_level(|members| {
        let things = Collection::create(members, "t", rawdoc! {});
        things.fill(members, [rawdoc! { "_id": 1 }].into_iter());
        let search = Kind::UpdateOne.increment(rawdoc! { "a": 1, "b": 1 });
        let other = things.write([set(1, rawdoc! { "a": 1 })]);
        let bulk = things.write([set(1, rawdoc! { "b": 1 }), search]);
        let (_, outcome) = complete(members, async { tokio::join!(other, bulk) });
        assert!(has_matched(&outcome));
    });
}

#[test]
fn a_later_statement_takes_a_nearer_document_after_another_client_s_write() {
    at_each_level(|members| {
        let things = Collection::create(members, "t", rawdoc! {});
        let context = OperationContext::new(&things.0, &Uninterrupted);
        let index = rawdoc! { "name": "at", "key": { "at": "2d" } };
        let creating = index_build::create_indexes(&context, things.1.clone(), vec![index]);
        complete(members, creating).expect("a valid index");
        things.fill(
            members,
            [rawdoc! { "_id": 1, "at": [5, 5], "n": 10 }].into_iter(),
        );
        let other = things.write([BulkStatement::Insert(rawdoc! { "at": [1, 1], "n": 20 })]);
        let nearest = Kind::UpdateOne.increment(rawdoc! { "at": { "$near": [0, 0] } });
        let bulk = things.write([Kind::DeleteOne.increment(rawdoc! { "_id": 0 }), nearest]);
        complete(members, async { tokio::join!(other, bulk) });
        assert_eq!(things.values("n"), [10.into(), 21.into()]);

        let other = things.write([set(1, rawdoc! { "at": [0, 0] })]);
        let nearest = Kind::UpdateOne.increment(rawdoc! { "at": { "$near": [0, 0] } });
        let bulk = things.write([Kind::DeleteOne.increment(rawdoc! { "_id": 0 }), nearest]);
        complete(members, async { tokio::join!(other, bulk) });
        assert_eq!(things.values("n"), [11.into(), 21.into()]);
    });
}

/// Below feature level 9, each searched statement has an entry of its own.
#[test]
fn ordered_writes_of_different_documents_take_one_entry_each() {
    with_cluster(|members| {
        let things = Collection::create(members, "t", rawdoc! {});
        let upserts = |from: i32| {
            let filters = (from..from + 300).map(|key| rawdoc! { "tenant": 1, "key": key });
            things.write(filters.map(|it| Kind::Upsert.increment(it)))
        };
        let load = || things.write((0..9_000).map(|_| BulkStatement::Insert(rawdoc! {})));
        let before = things.0.applied_index();
        complete(members, async {
            tokio::join!(upserts(0), load(), load(), upserts(300))
        });
        assert_eq!(things.values("n").len(), 600);
        assert_eq!(things.0.applied_index(), before + 4);
    });
}

#[test]
fn without_an_equality_only_a_concurrent_match_takes_another_entry() {
    let filters: [fn(i32) -> RawDocumentBuf; 2] = [
        |n| rawdoc! { "k": { "$gte": n, "$lt": n + 1 } },
        |n| rawdoc! { "$or": [{ "j": n }, { "k": n }] },
    ];
    let others: [fn(RawBson) -> BulkStatement; 2] = [
        |k| BulkStatement::Insert(rawdoc! { "k": k }),
        |k| Kind::UpdateOne.of(rawdoc! { "_id": 1 }, rawbson!({ "k": k })),
    ];
    at_each_level(|members| {
        for number in 0..12 {
            // The previous case's small write must not limit the size of this case's entries.
            members.skip(std::time::Duration::from_secs(60));
            let (filter, other) = (filters[number % 2], others[number / 2 % 2]);
            let value = [rawbson!(500), rawbson!(99), rawbson!(["a", 99])][number / 4].clone();
            let things = Collection::create(members, &format!("t{number}"), rawdoc! {});
            things.fill(members, [rawdoc! { "_id": 1 }].into_iter());
            // Below feature level 9, every search would scan these, and no watch holds them.
            let count = if things.0.feature_level() < 9 {
                20
            } else {
                2_000
            };
            let unrelated = (1..count).map(|n| BulkStatement::Insert(rawdoc! { "k": -n }));
            let searches = (0..100).map(|n| Kind::UpdateMany.increment(filter(n)));
            let bulk = things.write([set(1, rawdoc! { "b": 1 })].into_iter().chain(searches));
            let before = things.0.applied_index();
            let all =
                async { tokio::join!(things.write(unrelated), things.write([other(value)]), bulk) };
            let is_matched = has_matched(&complete(members, all).2);
            assert_eq!(is_matched, number >= 4, "{number}");
            assert!(
                is_matched || things.0.applied_index() == before + 3,
                "{number}"
            );
        }
    });
}

#[test]
fn a_later_statement_sees_each_kind_of_concurrent_write() {
    at_each_level(|members| {
        let update = |update| Kind::UpdateOne.of(rawdoc! { "_id": 1 }, update);
        let upsert = |filter, update| Kind::Upsert.of(filter, update);
        let others = [
            update(rawbson!({ "k": 1, "b": 1 })),
            update(rawbson!({ "$inc": { "k": 1 } })),
            update(rawbson!({ "$rename": { "c": "k" } })),
            update(rawbson!([{ "$set": { "k": "$c" } }])),
            update(rawbson!([{ "$replaceWith": { "k": 1, "b": 1 } }])),
            // The bulk's own first statement completes this match.
            update(rawbson!({ "$set": { "k": 1, "b": 2 } })),
            set(2, rawdoc! { "b": 1 }),
            Kind::Upsert.increment(rawdoc! { "k": 1.0, "b": { "$eq": 1 } }),
            Kind::Upsert.increment(rawdoc! { "$and": [{ "k": [2, 1] }, { "b": 1 }] }),
            upsert(
                rawdoc! { "k": 5, "b": 1 },
                rawbson!({ "$setOnInsert": { "k": 1 } }),
            ),
            upsert(rawdoc! { "k": 5 }, rawbson!({ "k": 1, "b": 1 })),
        ];
        for (number, other) in others.into_iter().enumerate() {
            let things = Collection::create(members, &format!("t{number}"), rawdoc! {});
            let documents = [rawdoc! { "_id": 1, "c": 1 }, rawdoc! { "_id": 2, "k": 1 }];
            things.fill(members, documents.into_iter());
            let search = Kind::UpdateOne.increment(rawdoc! { "k": 1, "b": 1 });
            let bulk = things.write([set(1, rawdoc! { "b": 1 }), search]);
            let both = async { tokio::join!(things.write([other]), bulk) };
            assert!(has_matched(&complete(members, both).1), "{number}");
        }
    });
}

#[test]
fn the_future_of_a_write_is_cheap_to_move() {
    with_cluster(|members| {
        let things = Collection::create(members, "t", rawdoc! {});
        let context = OperationContext::new(&things.0, &Uninterrupted);
        let bytes = size_of_val(&write_path::run(&context, things.planner([])));
        assert!(bytes <= 4 << 10, "{bytes}");
    });
}

#[test]
fn now_has_one_value_in_a_request() {
    with_cluster(|members| {
        let things = Collection::create(members, "t", rawdoc! {});
        let documents = || (0..DOCUMENTS).map(|id| rawdoc! { "_id": id });
        things.fill(members, documents());
        members.clock_readings();
        let stamp =
            |field: &str| rawbson!([{ "$set": { "a": "$$NOW" } }, { "$set": { "b": field } }]);
        let all = ["$a", "$b"].map(|it| Kind::UpdateMany.of(rawdoc! {}, stamp(it)));
        complete(members, things.write(all));
        assert_eq!(things.times("a").len(), 1);
        assert_eq!(things.times("a"), things.times("b"));

        let evaluation = Context::at(7, 0);
        let stage = rawdoc! { "$merge": { "into": "t", "whenMatched": stamp("$a") } };
        let output = Output::parse("test", &[&stage], &evaluation).expect("valid");
        let context = OperationContext::new(&things.0, &Uninterrupted);
        let rows = documents().map(|it| Ok(Row::from(it)));
        let rows = |_: &Snapshot| Ok::<Rows, Error>(Box::new(rows));
        let output = output.expect("it writes");
        let merging = pipeline_output::run(&context, output, &things.1, &evaluation, rows);
        complete(members, merging).expect("it succeeds");
        assert_eq!(things.times("a"), [7].into());
    });
}

#[test]
fn a_validator_can_require_that_a_generated_time_equals_now() {
    with_cluster(|members| {
        let options = rawdoc! {
            "validator": { "$expr": { "$eq": ["$at", "$updatedAt"] } },
            "cstore": {
                "timestamps": { "updatedAt": "updatedAt" },
                "autoIncrement": { "field": "n" },
            },
        };
        let things = Collection::create(members, "t", options);
        members.clock_readings();
        let touch =
            |at| Kind::Upsert.of(rawdoc! { "_id": 1 }, rawbson!([{ "$set": { "at": at } }]));
        for _ in 0..2 {
            let outcome = complete(members, things.write([touch("$$NOW")]));
            assert_eq!(outcome.errors().next(), None);
            assert_eq!(things.times("at"), things.times("updatedAt"));
            assert_eq!(things.values("n"), [RawBson::Int64(1)]);
        }
        let outcome = complete(members, things.write([touch("never")]));
        assert_eq!(outcome.errors().count(), 1);
    });
}

#[test]
fn the_current_date_of_a_document_does_not_go_back() {
    with_cluster(|members| {
        // The validator shows that `$$NOW` there is not before a time that the write has stored.
        let validator = rawdoc! { "$expr": { "$lte": ["$at", "$$NOW"] } };
        let things = Collection::create(members, "t", rawdoc! { "validator": validator });
        things.fill(members, (0..DOCUMENTS).map(|id| rawdoc! { "_id": id }));
        members.clock_readings();
        let touch =
            |kind: Kind, filter| kind.of(filter, rawbson!({ "$currentDate": { "at": true } }));
        let transaction = things.begin(members, vec![set(0, rawdoc! { "n": 1 })]);
        let filter = rawdoc! { "$expr": { "$ne": ["$$NOW", null] } };
        let mut waiting = pin!(things.write([touch(Kind::UpdateMany, filter)]));
        // It halves its candidates until only the locked document is left.
        (0..3).for_each(|_| assert!(members.drive(waiting.as_mut()).is_pending()));
        complete(
            members,
            things.write([touch(Kind::UpdateOne, rawdoc! { "_id": 1 })]),
        );
        let earlier = things.times("at");
        commit(members, &transaction);
        assert_eq!(complete(members, waiting).modified(), DOCUMENTS as u64);
        assert!(things.times("at").first() > earlier.last());
    });
}

/// Runs a write, and returns its outcome and the number of clock readings. That is at least the
/// number of evaluated updates.
fn counted(
    members: &mut Members,
    planner: WritePlanner,
    mut meanwhile: impl FnMut(&mut Members),
) -> (WriteOutcome, i64) {
    let before = members.clock_readings();
    let mut writing = pin!(write(members.all[0].database.clone(), planner));
    for _ in 0..DOCUMENTS {
        if let Poll::Ready(outcome) = poll(writing.as_mut()) {
            let readings = members.clock_readings() - before;
            return (outcome.expect("it succeeds"), readings);
        }
        meanwhile(members);
        members.settle();
    }
    panic!("the write does not end");
}

#[test]
fn duplicate_keys_and_evictions_waste_at_most_one_evaluation() {
    with_cluster(|members| {
        let users = Collection::create(members, "users", rawdoc! {});
        let context = OperationContext::new(&users.0, &Uninterrupted);
        let unique = rawdoc! { "name": "mail", "key": { "mail": 1 }, "unique": true };
        let creating = index_build::create_indexes(&context, users.1.clone(), vec![unique]);
        complete(members, creating).expect("a valid index");
        users.fill(
            members,
            (0..=500).map(|id| rawdoc! { "_id": id, "mail": id }),
        );
        let statements = (1..=500).flat_map(|id| {
            let mail = if id % 5 == 0 { 0 } else { -id };
            [
                set(id, rawdoc! { "mail": mail }),
                Kind::UpdateOne.increment(rawdoc! { "_id": id }),
            ]
        });
        let unordered = WriteOptions {
            ordered: false,
            ..users.options()
        };
        let planner = WritePlanner::bulk(unordered, statements.collect());
        let (outcome, evaluations) = counted(members, planner, |_| {});
        assert_eq!((outcome.n(), outcome.errors().count()), (900, 100));
        assert!((1_000..2_100).contains(&evaluations), "{evaluations}");

        let capped = rawdoc! { "capped": true, "size": 1 << 20, "max": 5 };
        let recent = Collection::create(members, "recent", capped);
        let upserts = (0..1_000).map(|n| Kind::Upsert.increment(rawdoc! { "_id": n % 7 }));
        let (outcome, evaluations) = counted(members, recent.planner(upserts), |_| {});
        assert_eq!(outcome.upserted().count(), 1_000);
        assert!((1_000..2_100).contains(&evaluations), "{evaluations}");
    });
}

#[test]
fn commits_keep_the_evaluations_of_an_update_many_linear() {
    with_cluster(|members| {
        let things = Collection::create(members, "t", rawdoc! {});
        things.fill(members, (0..1_000).map(|id| rawdoc! { "_id": id }));
        // Each transaction changes a document that the update has searched, but not yet reached.
        let interfere = |members: &mut Members| {
            members.settle();
            let next = things.values("n").len() as i32 + 10;
            let transaction = things.begin(members, vec![set(next % 1_000, rawdoc! { "x": next })]);
            commit(members, &transaction);
        };
        let planner = things.planner([Kind::UpdateMany.increment(rawdoc! {})]);
        let (outcome, evaluations) = counted(members, planner, interfere);
        assert_eq!(outcome.modified(), 1_000);
        assert!((1_000..6_000).contains(&evaluations), "{evaluations}");
    });
}

#[test]
fn a_retry_is_not_evaluated_and_does_not_wait_for_a_lock() {
    with_cluster(|members| {
        let things = Collection::create(members, "t", rawdoc! {});
        things.fill(members, (0..500).map(|id| rawdoc! { "_id": id }));
        for count in [500, 1] {
            let attempt = || {
                let (lsid, txn_number) = (vec![2; 16], i64::from(1_000 - count));
                let options = WriteOptions {
                    session: Some(SessionStamp { lsid, txn_number }),
                    ..things.options()
                };
                let all = (0..count).map(|id| Kind::UpdateOne.increment(rawdoc! { "_id": id }));
                WritePlanner::bulk(options, all.collect())
            };
            let (first, _) = counted(members, attempt(), |_| {});
            let stored = things.values("n");
            let transaction = things.begin(members, vec![set(0, rawdoc! { "x": count })]);
            let (retry, evaluations) = counted(members, attempt(), |_| {});
            assert!(evaluations < 20, "{evaluations}");
            assert_eq!(retry.statements, first.statements);
            commit(members, &transaction);
            assert_eq!(things.values("n"), stored);
        }
    });
}

#[test]
fn the_errors_of_a_bulk_quote_a_bounded_number_of_bytes() {
    with_cluster(|members| {
        let options = rawdoc! { "validator": { "a": { "$size": 1 } } };
        let things = Collection::create(members, "t", options);
        things.fill(
            members,
            [rawdoc! { "_id": 1, "a": ["x".repeat(1 << 20)] }].into_iter(),
        );
        let push = Kind::UpdateOne.of(rawdoc! { "_id": 1 }, rawbson!({ "$push": { "a": 1 } }));
        let options = WriteOptions {
            ordered: false,
            ..things.options()
        };
        let planner = WritePlanner::bulk(options, vec![push; 50]);
        let outcome = complete(members, write(things.0.clone(), planner)).expect("it runs");
        let mib = outcome.errors().map(|(_, error)| match error {
            state_machine::CommandError::DocumentValidation { info } => info.as_bytes().len() >> 20,
            other => panic!("{other}"),
        });
        assert_eq!(Vec::from_iter(mib), [&[1; 32][..], &[0; 18]].concat());
    });
}
