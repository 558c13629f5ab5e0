//! Common idioms whose work must follow their result, and whose shortcuts must not change it.

use bson::{Bson, DateTime, Document, bson, doc};
use proptest::prelude::*;
use proptest::sample::select;

use super::{case_insensitive, database, join_model, measure, numbered};
use crate::support::{Database, pipeline, raw, rows};

fn index(database: &mut Database, key: Document) {
    let name = key.to_string();
    database
        .create_index(raw(&doc! { "key": key, "name": name }))
        .unwrap();
}

fn run(database: &Database, stages: &[Document]) -> Vec<Document> {
    measure(database, pipeline(stages)).0
}

/// The stages, each after one that no optimization crosses.
fn separated(stages: &[Document]) -> Vec<Document> {
    stages
        .iter()
        .flat_map(|it| [doc! { "$redact": "$$KEEP" }, it.clone()])
        .collect()
}

fn each(input: impl Into<Bson>, name: &str, body: Document) -> Document {
    doc! { "$map": { "input": input.into(), "as": name, "in": body } }
}

#[test]
fn a_loop_over_positions_is_linear_and_reads_the_right_array() {
    let steps = [100, 400].map(|count| {
        let matrix = [0, 1_000].map(|first| Vec::from_iter(first..first + count));
        let database = database(&doc! {}, [doc! { "a": &matrix[0], "matrix": matrix.to_vec() }]);
        let read = |array: Bson| {
            let from_end = doc! { "$subtract": ["$$i", { "$size": [&array] }] };
            let (at, slice) = (doc! { "$arrayElemAt": [&array, from_end] }, doc! { "$slice": [&array, "$$i", 2] });
            each(doc! { "$range": [0, count] }, "i", doc! { "at": at, "slice": slice, "last": { "$last": [array] } })
        };
        let expected = |row: &[i32]| {
            Vec::from_iter((0..row.len()).map(|i| doc! { "at": row[i], "slice": &row[i..row.len().min(i + 2)], "last": row.last() }))
        };
        // The allocator may give each copy the address of the one before.
        let copy = doc! { "copy": { "$concatArrays": ["$$row"] } };
        let of_copies = each("$matrix", "row", doc! { "$let": { "vars": copy, "in": read("$$copy".into()) } });
        let all = doc! { "field": read("$a".into()), "passed": read(bson!({ "$ifNull": ["$a", []] })), "copies": of_copies };
        let before = document::steps::taken().unwrap_or(0);
        let found = run(&database, &[doc! { "$replaceWith": all }]);
        let [first, second] = matrix.map(|it| expected(&it));
        assert_eq!(found, [doc! { "field": &first, "passed": &first, "copies": [&first, second] }]);
        document::steps::taken().unwrap_or(0) - before
    });
    assert!(steps[1] <= steps[0] * 5, "{steps:?}");
}

#[test]
fn a_constant_is_computed_once_and_fails_only_where_it_is_used() {
    let database = database(&doc! {}, (0..500).map(|n| doc! { "n": n }));
    let filter = |value: Bson| [doc! { "$match": { "$expr": { "$gt": ["$n", value] } } }];
    let allocations =
        |value| allocation_counter::measure(|| drop(run(&database, &filter(value)))).count_total;
    let date = bson!({ "$dateFromString": { "dateString": { "$concat": ["2025-", "01-01"] } } });
    assert!(allocations(date) < allocations(DateTime::MAX.into()) + 200);
    for (n, succeeds) in [(499, false), (500, true)] {
        let stages = filter(bson!({ "$cond": [{ "$eq": ["$n", n] }, { "$divide": [1, 0] }, 0] }));
        assert_eq!(
            rows(query::aggregate(
                &database.reader().snapshot(),
                pipeline(&stages)
            ))
            .is_ok(),
            succeeds
        );
    }
}

#[test]
fn unwinding_copies_a_large_document_only_for_the_rows_that_need_it() {
    let large = |id| doc! { "_id": id, "in": { "xs": Vec::from_iter(0..200) }, "body": format!("{id}").repeat(50_000) };
    let database = database(&doc! {}, [1, 2].map(large));
    let unwind = doc! { "$unwind": { "path": "$in.xs", "includeArrayIndex": "i" } };
    let group = |key: Bson, body: &str| doc! { "$group": { "_id": key, "n": { "$sum": "$in.xs" }, "body": { body: "$body" } } };
    for (next, saves) in [
        (doc! { "$match": { "in.xs": 5 } }, true),
        (
            doc! { "$match": { "$expr": { "$eq": ["$i", "$_id"] } } },
            true,
        ),
        (
            doc! { "$match": { "$or": [{ "i": 7 }, { "i": 8, "body": { "$gt": "2" } }] } },
            false,
        ),
        (group("$_id".into(), "$first"), true),
        (group("$_id".into(), "$last"), false),
        (group(bson!({ "$mod": ["$i", 2] }), "$first"), false),
    ] {
        let (stages, mut found) = ([unwind.clone(), next], Vec::new());
        let bytes = allocation_counter::measure(|| found = run(&database, &stages)).bytes_total;
        assert!(
            !found.is_empty() && found == run(&database, &separated(&stages)),
            "{stages:?}"
        );
        assert!(!saves || bytes < 3_000_000, "{bytes}: {stages:?}");
    }
}

#[test]
fn selective_filters_reach_indexes_and_an_uncorrelated_start_is_cached() {
    let order =
        |n| doc! { "_id": n, "user": n % 20, "state": n / 20, "old": n > 9, "m": [{ "x": n }] };
    let mut database = database(&doc! {}, (0..1_000).map(order));
    for key in [
        doc! { "user": 1, "state": 1 },
        doc! { "old": 1 },
        doc! { "m.x": 1 },
    ] {
        index(&mut database, key);
    }
    let totals = doc! { "$group": { "_id": "$user", "n": { "$sum": "$state" } } };
    for stages in [
        vec![totals.clone(), doc! { "$match": { "_id": 4 } }],
        vec![doc! { "$match": { "$nor": [{ "old": true }] } }],
        vec![doc! { "$match": { "m": { "$elemMatch": { "$or": [{ "x": 3 }, { "x": 9 }] } } } }],
    ] {
        let (found, work) = measure(&database, pipeline(&stages));
        assert!(
            !found.is_empty() && found == run(&database, &separated(&stages)),
            "{stages:?}"
        );
        assert!(work.documents < 100, "{work:?}: {stages:?}");
    }

    for (first, users, plan) in [
        (doc! { "$match": {} }, 10, "COLLSCAN"),
        (doc! { "$sort": { "_id": 1 } }, 1, "IXSCAN { _id"),
    ] {
        let filter = doc! { "$match": { "_id": { "$in": Vec::from_iter(0..users) } } };
        let (_, work) = measure(&database, pipeline(&[first, totals.clone(), filter]));
        assert!(work.plans[0].starts_with(plan), "{work:?}");
    }

    for (start, scans) in [
        (doc! { "$match": {} }, 2),
        (doc! { "$set": { "r": { "$rand": {} } } }, 6),
    ] {
        let below = doc! { "$match": { "$expr": { "$lt": ["$_id", "$$u"] } } };
        let join = doc! { "from": "things", "let": { "u": "$_id" }, "as": "o", "pipeline": [start, &totals, below] };
        let (found, work) = measure(
            &database,
            pipeline(&[doc! { "$limit": 5 }, doc! { "$lookup": join }]),
        );
        assert!(
            found
                .iter()
                .map(|it| it.get_array("o").unwrap().len())
                .eq(0..5)
        );
        assert_eq!(work.plans.len(), 1 + scans);
    }
}

#[test]
fn an_index_of_another_collation_sorts_only_values_without_strings() {
    let values = (0..100).map(Bson::from).chain([
        bson!("B"),
        bson!("a"),
        bson!({ "s": "B" }),
        bson!({ "s": "a" }),
    ]);
    let mut database = database(
        &doc! { "collation": case_insensitive() },
        values.map(|k| doc! { "k": k }),
    );
    let binary = doc! { "key": { "k": 1 }, "name": "k", "collation": { "locale": "simple" } };
    database.create_index(raw(&binary)).unwrap();
    for (test, last, examined_max) in [
        (doc! { "$gt": 5 }, bson!(99), 1),
        (doc! { "$gt": {} }, bson!({ "s": "B" }), 104),
        (doc! { "$type": "string" }, bson!("B"), 104),
    ] {
        let stages = [
            doc! { "$match": { "k": test } },
            doc! { "$sort": { "k": -1 } },
            doc! { "$limit": 1 },
        ];
        let (found, work) = measure(&database, pipeline(&stages));
        assert!(
            found[0].get("k") == Some(&last) && work.documents <= examined_max,
            "{found:?} {work:?}"
        );
    }
}

#[test]
fn a_time_series_uses_a_secondary_index_only_if_its_series_are_short() {
    for (devices, plan) in [(4, "CLUSTERED_IXSCAN"), (2_000, "IXSCAN")] {
        let reading = |n: i64| doc! { "at": DateTime::from_millis(n), "m": { "id": n % devices, "site": n % 2 } };
        let options = doc! { "timeseries": { "timeField": "at", "metaField": "m" } };
        let mut database = database(&options, (0..2_000).map(reading));
        index(&mut database, doc! { "m.site": 1, "at": 1 });
        let (found, work) = measure(
            &database,
            pipeline(&[
                doc! { "$match": { "m.site": 1 } },
                doc! { "$group": { "_id": "$at", "n": { "$sum": "$v" } } },
            ]),
        );
        assert!(
            found.len() == 1_000 && work.plans[0].starts_with(plan),
            "{work:?}"
        );
    }
}

proptest! {
    #[test]
    fn a_filter_on_a_key_keeps_whole_groups(
        documents in join_model::documents(),
        key in select(vec![bson!("$k"), bson!("$k.x"), bson!("$k.0"), bson!({ "x": "$k" }), bson!({ "x": "$k.x", "n": "$n" })]),
        ignores_case: bool,
    ) {
        let options = if ignores_case { doc! { "collation": case_insensitive() } } else { doc! {} };
        let database = database(&options, numbered(&documents));
        for test in [bson!(1), bson!(null), bson!({ "$in": ["a", 2, f64::NAN] }), bson!({ "$ne": 1 })] {
            for path in ["_id", "_id.x"] {
                let group = doc! { "$group": { "_id": &key, "ids": { "$push": "$_id" } } };
                let stages = [group, doc! { "$match": { path: &test } }, doc! { "$unset": "_id" }];
                prop_assert_eq!(run(&database, &stages), run(&database, &separated(&stages)));
            }
        }
    }
}
