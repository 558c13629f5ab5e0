//! Time series collections. Scans that seek return the same measurements as the plain filter.
//! Writes find every measurement exactly once, although `_id` is not unique and an update can move
//! a measurement to another key.
#![allow(clippy::unwrap_used)]

use bson::{Bson, DateTime, Document, RawBson, bson, doc, rawdoc};
use query::{ExplainRequest, ExplainedCommand, FindRequest, Verbosity};
use query_language::filter::Filter;
use state_machine::Command;
use writes::{InsertRequest, StatementOutcome, UpdateStatement, WriteOptions, WritePlanner};

use crate::support::{Database, delete, namespace, raw, rows, update_one};

fn at(ms: i32) -> DateTime {
    DateTime::from_millis(ms.into())
}

fn create() -> Command {
    Command::CreateCollection {
        namespace: namespace(),
        options: rawdoc! { "timeseries": { "timeField": "t", "metaField": "m" } },
    }
}

/// Creates one series of `length` measurements for each meta value, with times starting at
/// `-length / 2`. All measurements have the same `_id`.
fn with_series(metas: &[Bson], length: i32) -> Database {
    let mut database = Database::new();
    database.apply(create());
    let times = (0..length).map(|n| n - length / 2);
    let documents = times
        .flat_map(|n| {
            metas
                .iter()
                .map(move |m| raw(&doc! { "_id": 1, "t": at(n), "m": m, "v": n }))
        })
        .collect();
    let planner = WritePlanner::insert(options(), InsertRequest { documents });
    assert_eq!(database.write(planner).unwrap().errors().count(), 0);
    database
}

fn options() -> WriteOptions {
    WriteOptions::new(namespace())
}

fn request(filter: &Document, sort: Option<Document>) -> FindRequest {
    FindRequest {
        sort: sort.as_ref().map(raw),
        ..FindRequest::new(namespace(), raw(filter))
    }
}

fn find(database: &Database, filter: &Document, sort: Option<Document>) -> Vec<Document> {
    rows(query::find(
        &database.reader().snapshot(),
        request(filter, sort),
    ))
    .unwrap()
}

fn update_many(filter: Document, update: Document) -> WritePlanner {
    let statement = UpdateStatement {
        multi: true,
        ..update_one(&filter, RawBson::Document(raw(&update)))
    };
    WritePlanner::update(options(), vec![statement])
}

fn assert_sound(database: &Database) {
    let found = database.reader().snapshot().verify_indexes(&namespace());
    assert_eq!(found.unwrap().unwrap().errors(), Vec::<String>::new());
}

#[test]
fn scans_return_exactly_the_measurements_that_match_the_filter() {
    let long = |end: &str| Bson::String("x".repeat(300) + end);
    let metas = [
        bson!(1),
        bson!(1.0),
        bson!(2),
        bson!("a"),
        Bson::Null,
        bson!([]),
        bson!([1, "a"]),
        bson!({ "s": 1 }),
        bson!({ "s": [1, 2] }),
        bson!([{ "s": 2 }]),
        long("a"),
        long("b"),
    ];
    let database = with_series(&metas, 16);
    let all = find(&database, &doc! {}, None);
    let mut by_meta: Vec<Document> = metas.iter().map(|m| doc! { "m": m }).collect();
    by_meta.extend([
        doc! {},
        doc! { "m.s": 2 },
        doc! { "m.s": null },
        doc! { "m": { "$gt": 1 } },
        doc! { "m": { "$ne": 1 } },
        doc! { "m": { "$gte": long("b") } },
        doc! { "m": { "$in": [2, "a"] } },
        doc! { "m": { "$type": "double" } },
        doc! { "m": { "$all": [1, "a"] } },
    ]);
    let by_time = [
        doc! { "$gte": at(-1), "$lt": at(2) },
        doc! { "$gt": at(5) },
        doc! { "$in": [at(-3), at(3), 7] },
        doc! { "$ne": at(0) },
        doc! { "$lt": 5 },
    ];
    for (mut filter, time) in by_meta
        .iter()
        .flat_map(|m| by_time.iter().map(|t| (m.clone(), t)))
    {
        filter.insert("t", time);
        let parsed = Filter::parse(&raw(&filter)).unwrap();
        let mut expected: Vec<_> = all.iter().filter(|it| parsed.matches(&raw(it))).collect();
        let sorted_by = |sort| find(&database, &filter, sort);
        assert!(
            sorted_by(None).iter().eq(expected.iter().copied()),
            "{filter}"
        );
        let backward = sorted_by(Some(doc! { "$natural": -1 }));
        assert_eq!(backward.len(), expected.len(), "{filter}");
        let time_of = |it: &Document| *it.get_datetime("t").unwrap();
        expected.sort_by_key(|it| std::cmp::Reverse(time_of(it)));
        let latest_first = sorted_by(Some(doc! { "t": -1 }));
        assert!(
            latest_first
                .iter()
                .map(time_of)
                .eq(expected.into_iter().map(time_of)),
            "{filter}"
        );
    }
    assert_sound(&database);
}

#[test]
fn scans_seek_over_other_series_and_times() {
    let metas: Vec<Bson> = (0..5).map(|s| bson!({ "s": s })).collect();
    let database = with_series(&metas, 200);
    let examined = |find| {
        let request = ExplainRequest {
            explained: ExplainedCommand::Find(find),
            verbosity: Verbosity::ExecutionStats,
        };
        let explained = query::explain(&database.reader().snapshot(), request).unwrap();
        let statistics = explained.get_document("executionStats").unwrap();
        statistics.get_i32("totalKeysExamined").unwrap()
    };
    let range = doc! { "$gte": at(0), "$lt": at(10) };
    assert!(examined(request(&doc! { "m": { "s": 3 }, "t": &range }, None)) <= 20);
    assert!(examined(request(&doc! { "m.s": 3, "t": &range }, None)) <= 40);
    assert!(examined(request(&doc! { "t": &range }, None)) <= 100);
    let latest = FindRequest {
        limit: Some(1),
        ..request(&doc! { "m.s": 3 }, Some(doc! { "t": -1 }))
    };
    assert_eq!(examined(latest), 1);
}

#[test]
fn concurrent_updates_of_a_series_reach_every_measurement_once() {
    let mut database = with_series(&[bson!({ "s": 1 })], 1_100);
    database
        .create_index(rawdoc! { "key": { "v": 1 }, "name": "v" })
        .unwrap();
    let increment = |field: &str| update_many(doc! { "m.s": 1 }, doc! { "$inc": { field: 1 } });
    let outcome = database.write_with(increment("m.a"), |database, proposed| {
        if proposed == 1 {
            database.write(increment("m.b")).unwrap();
        }
    });
    let expected = StatementOutcome::Updated {
        matched: 1_100,
        modified: 1_100,
        upserted: None,
    };
    assert_eq!(outcome.unwrap().statements, [expected]);
    assert_eq!(
        find(&database, &doc! { "m.a": 1, "m.b": 1 }, None).len(),
        1_100
    );
    assert_sound(&database);
}

#[test]
fn deletes_find_measurements_that_a_concurrent_update_moved() {
    let mut database = with_series(&[bson!(1), bson!(2)], 3);
    database
        .create_index(rawdoc! { "key": { "v": 1 }, "name": "v" })
        .unwrap();
    for (filter, multi, count) in [
        (doc! { "_id": 2 }, false, 0),
        (doc! { "_id": 1 }, false, 1),
        (doc! { "v": 1 }, true, 2),
        (doc! { "m": { "$gt": 0 } }, false, 1),
        (doc! { "_id": 1 }, true, 2),
    ] {
        let planner = WritePlanner::delete(options(), vec![delete(&filter, multi)]);
        let outcome = database.write_with(planner, |database, proposed| {
            if proposed < 2 {
                database
                    .write(update_many(doc! {}, doc! { "$inc": { "m": 2 } }))
                    .unwrap();
            }
        });
        assert_eq!(
            outcome.unwrap().statements,
            [StatementOutcome::Deleted { count }],
            "{filter}"
        );
        assert_sound(&database);
    }
}

#[test]
fn creating_a_time_series_requires_feature_level_7() {
    assert_eq!(create().encode_for(6).unwrap_err().needed, 7);
}
