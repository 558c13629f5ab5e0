//! Tests of the values that the leader generates: timestamps and auto-increment numbers. The wall
//! clock stands still in 1970, so it cannot make a timestamp rise.

use std::collections::BTreeSet;
use std::pin::pin;
use std::task::Poll;

use bson::{RawBson, RawDocumentBuf, Timestamp, rawdoc};
use query::{FindRequest, Row};
use query_language::Context;
use state_machine::{Command, Namespace, Snapshot};
use writes::{InsertRequest, UpdateStatement, WritePlanner};

use crate::cursors::Rows;
use crate::pipeline_output::{self, Output};
use crate::tests_cluster::{Members, depose, options, with_cluster, with_cluster_at};
use crate::tests_concurrent_ddl::{complete, poll};
use crate::{
    Database, Error, OperationContext, Uninterrupted, proposals, transactions, write_path,
};

const EMPTY: Timestamp = Timestamp {
    time: 0,
    increment: 0,
};

fn insert(documents: impl IntoIterator<Item = RawDocumentBuf>) -> WritePlanner {
    let documents = documents.into_iter().collect();
    WritePlanner::insert(options(), InsertRequest { documents })
}

fn upsert(filter: RawDocumentBuf, update: RawDocumentBuf, multi: bool) -> WritePlanner {
    let statement = UpdateStatement {
        filter,
        update: update.into(),
        array_filters: Vec::new(),
        multi,
        upsert: true,
        hint: None,
        sort: None,
        collation: None,
    };
    WritePlanner::update(options(), vec![statement])
}

/// The stored values of `fields`, in the order of the documents.
fn values(database: &Database, fields: &[&str]) -> Vec<RawBson> {
    let request = FindRequest::new(options().namespace, rawdoc! {});
    let mut values = Vec::new();
    for row in query::find(&database.local_snapshot(), request).expect("a valid query") {
        let row = row.expect("no fault").into_document();
        let found = fields.iter().filter_map(|it| row.get(it).expect("valid"));
        values.extend(found.map(RawBson::from));
    }
    values
}

/// Commits a transaction of one write, and calls `meanwhile` whenever it waits.
fn transact(
    members: &mut Members,
    number: i64,
    planner: WritePlanner,
    meanwhile: fn(&mut Members),
) {
    let database = members.all[0].database.clone();
    let mut running = pin!(async {
        let mut context = OperationContext::new(&database, &Uninterrupted);
        context.transaction = Some(transactions::begin(&context, &[1; 16], number, None).await?);
        write_path::run(&context, planner).await?;
        transactions::commit(&context, &[1; 16], number).await
    });
    for _ in 0..100 {
        if let Poll::Ready(result) = poll(running.as_mut()) {
            return result.expect("it commits");
        }
        members.poll_tasks();
        meanwhile(members);
    }
    panic!("the transaction does not end");
}

fn insert_another(members: &mut Members) {
    members.write(0, insert([rawdoc! {}]));
}

/// Counts the distinct timestamps after `position`, and moves it to the last one.
fn read_on(database: &Database, position: &mut Timestamp) -> usize {
    let stored = values(database, &["a", "b"]);
    let stored = stored.iter().filter_map(RawBson::as_timestamp);
    let later: BTreeSet<_> = stored.filter(|it| it > position).collect();
    *position = later.last().copied().unwrap_or(*position);
    later.len()
}

#[test]
fn a_reader_of_later_timestamps_sees_every_write_across_a_failover() {
    let empty = |id: i32| rawdoc! { "_id": id, "a": EMPTY, "b": EMPTY };
    let current = || rawdoc! { "$currentDate": { "a": { "$type": "timestamp" }, "b": { "$type": "timestamp" } } };
    for in_transaction in [false, true] {
        with_cluster(|members| {
            let (database, mut position) = (members.all[0].database.clone(), EMPTY);
            let writes = [
                (insert((0..10).map(empty)), 20),
                (upsert(rawdoc! { "_id": 0 }, empty(0), false), 2),
                (upsert(rawdoc! { "_id": 10 }, empty(10), false), 2),
                (upsert(rawdoc! { "_id": 11 }, current(), false), 2),
                (upsert(rawdoc! {}, current(), true), 26),
            ];
            for (number, (planner, expected)) in (1..).zip(writes) {
                if in_transaction {
                    transact(members, number, planner, Members::settle);
                } else {
                    members.write(0, planner);
                }
                assert_eq!(read_on(&database, &mut position), expected);
                assert!(position <= database.applied_time());
            }
            let successor = depose(members);
            members.write(successor, insert([empty(12)]));
            assert_eq!(read_on(&members.all[successor].database, &mut position), 2);
        });
    }
}

#[test]
fn filled_timestamps_rise_across_a_failover_at_older_feature_levels() {
    for level in [8, 9] {
        with_cluster_at(level, |members| {
            let (database, mut position) = (members.all[0].database.clone(), EMPTY);
            members.write(0, insert([rawdoc! { "a": EMPTY, "b": EMPTY }]));
            assert_eq!(read_on(&database, &mut position), 2);
            let replace = upsert(rawdoc! { "k": 1 }, rawdoc! { "a": EMPTY }, false);
            transact(members, 1, replace, Members::settle);
            assert_eq!(read_on(&database, &mut position), 1);
            let successor = depose(members);
            members.write(successor, insert([rawdoc! { "a": EMPTY, "b": EMPTY }]));
            assert_eq!(read_on(&members.all[successor].database, &mut position), 2);
        });
    }
}

/// Of the two results, the first has a match. The expected counts are those of MongoDB 8.0.
#[test]
fn output_stages_fill_in_empty_timestamps_as_in_mongodb() {
    let merge = |mode: &str| rawdoc! { "$merge": { "into": "things", "whenMatched": mode } };
    let pipeline =
        rawdoc! { "$merge": { "into": "things", "whenMatched": [{ "$set": { "a": "$$new.a" } }] } };
    let stages = [
        (rawdoc! { "$out": "things" }, 2),
        (merge("merge"), 0),
        (merge("keepExisting"), 0),
        (merge("replace"), 2),
        (pipeline, 1),
    ];
    with_cluster(|members| {
        let (database, mut position) = (members.all[0].database.clone(), EMPTY);
        let (evaluation, source) = (Context::at(0, 0), Namespace::new("test", "source"));
        for (id, (stage, expected)) in (1..).zip(stages) {
            let output = Output::parse("test", &[&stage], &evaluation)
                .expect("valid")
                .expect("it writes");
            let context = OperationContext::new(&database, &Uninterrupted);
            let rows = [0, id].map(|id: i32| Ok(Row::from(rawdoc! { "_id": id, "a": EMPTY })));
            let rows = |_: &Snapshot| Ok::<Rows, Error>(Box::new(rows.into_iter()));
            let running = pipeline_output::run(&context, output, &source, &evaluation, rows);
            complete(members, running).expect("it succeeds");
            assert_eq!(read_on(&database, &mut position), expected, "{stage:?}");
        }
    });
}

#[test]
fn a_transaction_assigns_only_reserved_auto_increment_values() {
    for level in [8, node::FEATURE_LEVEL] {
        with_cluster_at(level, |members| {
            let database = members.all[0].database.clone();
            members.write(0, insert((0..3).map(|id| rawdoc! { "_id": id })));
            let modify = Command::ModifyCollection {
                namespace: options().namespace,
                changes: rawdoc! { "cstore": { "autoIncrement": { "field": "n" } } },
                index: None,
            };
            complete(members, proposals::propose(&database, &modify)).expect("it succeeds");
            let numbers = || -> Vec<i64> {
                values(&database, &["n"])
                    .iter()
                    .filter_map(RawBson::as_i64)
                    .collect()
            };
            let around = |n: i64| insert([rawdoc! {}, rawdoc! { "n": n }, rawdoc! {}]);
            transact(members, 1, around(10), Members::settle);
            assert_eq!(numbers(), [1, 10, 11]);

            let listed = rawdoc! { "_id": { "$in": [0, 1, 2] } };
            transact(
                members,
                2,
                upsert(listed, rawdoc! { "$set": { "k": 2 } }, true),
                insert_another,
            );
            transact(members, 3, around(1 << 40), insert_another);
            let numbers = numbers();
            assert_eq!(
                BTreeSet::from_iter(&numbers).len(),
                numbers.len(),
                "{numbers:?}"
            );
        });
    }
}
