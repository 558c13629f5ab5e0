//! Common idioms whose work must follow their result, and whose shortcuts must not change it.

use bson::{Bson, DateTime, Document, bson, doc};
use proptest::prelude::*;
use proptest::sample::select;
use query::{Interrupt, InterruptReason, QueryError};

use super::{case_insensitive, database, join_model, measure, numbered};
use crate::support::{Database, pipeline, raw, rows};

fn index(database: &mut Database, key: Document) {
    let name = key.to_string();
    database
        .create_index(raw(&doc! { "key": key, "name": name }))
        .unwrap();
}

pub(super) fn run(database: &Database, stages: &[Document]) -> Vec<Document> {
    measure(database, pipeline(stages)).0
}

/// The stages, each after two that no optimization crosses.
pub(super) fn separated(stages: &[Document]) -> Vec<Document> {
    stages
        .iter()
        .flat_map(|it| {
            [
                doc! { "$redact": "$$KEEP" },
                doc! { "$skip": 0 },
                it.clone(),
            ]
        })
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
fn stages_between_an_unwind_and_its_group_get_a_large_document_once() {
    let large = |id| doc! { "_id": id, "k": id, "xs": Vec::from_iter(0..200), "body": format!("{id}").repeat(50_000) };
    let database = database(&doc! {}, [1, 2].map(large));
    for (between, first, saves) in [
        (doc! { "$set": { "y": "$xs" } }, bson!("$$ROOT"), true),
        (
            doc! { "$project": { "k": 1, "body": 1, "y": "$xs" } },
            bson!({ "$strLenBytes": "$body" }),
            true,
        ),
        (
            doc! { "$set": { "y": { "$strLenBytes": "$body" } } },
            bson!("$body"),
            false,
        ),
        (
            doc! { "$set": { "k": { "$mod": ["$xs", 2] } } },
            bson!("$body"),
            false,
        ),
        (
            doc! { "$match": { "xs": { "$gt": 5 } } },
            bson!("$body"),
            false,
        ),
    ] {
        let group =
            doc! { "$group": { "_id": "$k", "n": { "$sum": "$y" }, "first": { "$first": first } } };
        let (stages, mut found) = ([doc! { "$unwind": "$xs" }, between, group], Vec::new());
        let bytes = allocation_counter::measure(|| found = run(&database, &stages)).bytes_total;
        assert!(
            found.len() == 2 && found == run(&database, &separated(&stages)),
            "{stages:?}"
        );
        assert!(!saves || bytes < 3_000_000, "{bytes}: {stages:?}");
    }
}

#[test]
fn an_unwound_row_that_begins_a_random_group_is_whole() {
    let document = doc! { "xs": Vec::from_iter(0..50), "body": "x".repeat(9_000) };
    let group = doc! { "_id": { "$rand": {} }, "first": { "$first": "$body" }, "all": { "$first": "$$ROOT" } };
    let stages = [doc! { "$unwind": "$xs" }, doc! { "$group": group }];
    let found = run(&database(&doc! {}, [document]), &stages);
    assert!(found.len() == 50 && found.iter().all(|it| it.get_str("first").is_ok()));
}

#[test]
fn a_first_value_is_evaluated_only_for_the_document_that_provides_it() {
    let database = database(&doc! {}, [2, 1, 0].map(|n| doc! { "k": 1, "n": n }));
    let first = doc! { "$first": { "$divide": [4, "$n"] } };
    let output = doc! { "q": &first };
    for stage in [
        doc! { "$group": { "_id": "$k", "q": &first } },
        doc! { "$bucket": { "groupBy": "$k", "boundaries": [0, 5], "output": &output } },
        doc! { "$setWindowFields": { "output": &output } },
    ] {
        let found = run(&database, std::slice::from_ref(&stage));
        assert_eq!(found[0].get_f64("q").ok(), Some(2.0), "{stage}");
    }
}

#[test]
fn a_range_or_prefix_of_a_group_key_reaches_the_index() {
    let file = |n| doc! { "path": format!("/img/{n:04}"), "bytes": n };
    let mut database = database(&doc! {}, (0..1_000).map(file));
    index(&mut database, doc! { "path": 1 });
    let sort = doc! { "$sort": { "path": -1 } };
    let group = |fields: Document| doc! { "$group": fields };
    for condition in [
        doc! { "$regex": "^/img/012" },
        doc! { "$gte": "/img/0120", "$lt": "/img/0130" },
    ] {
        for mut stages in [
            vec![group(doc! { "_id": "$path" })],
            vec![group(doc! { "_id": "$path", "n": { "$sum": "$bytes" } })],
            vec![
                sort.clone(),
                group(doc! { "_id": "$path", "n": { "$first": "$bytes" } }),
            ],
            vec![
                sort.clone(),
                group(doc! { "_id": "$path", "n": { "$push": "$bytes" } }),
            ],
        ] {
            stages.push(doc! { "$match": { "_id": &condition } });
            let (found, work) = measure(&database, pipeline(&stages));
            assert!(
                found.len() == 10 && found == run(&database, &separated(&stages)),
                "{stages:?}"
            );
            assert!(work.keys + work.documents < 50, "{work:?}: {stages:?}");
        }
    }
}

#[test]
fn a_pattern_on_a_collated_group_key_keeps_the_whole_group() {
    let options = doc! { "collation": case_insensitive() };
    let database = database(&options, ["a", "A"].map(|name| doc! { "name": name }));
    let stages = [
        doc! { "$sort": { "name": 1 } },
        doc! { "$group": { "_id": "$name", "n": { "$sum": 1 } } },
        doc! { "$match": { "_id": { "$regex": "^a" } } },
    ];
    assert_eq!(run(&database, &stages), [doc! { "_id": "a", "n": 2 }]);
}

#[test]
fn a_filter_on_a_later_group_key_keeps_the_distinct_scan() {
    let group = doc! { "$group": { "_id": { "u": "$user", "s": "$state" } } };
    let (found, work) = measure(
        &orders(),
        pipeline(&[group, doc! { "$match": { "_id.s": 1 } }]),
    );
    assert!(
        found.len() == 20 && work.plans[0].starts_with("DISTINCT_SCAN"),
        "{work:?}"
    );
}

#[test]
fn a_view_is_counted_on_an_index_or_with_the_most_stages() {
    let mut database = orders();
    let filter = doc! { "$match": { "user": 1 } };
    let short = vec![filter.clone(), doc! { "$unset": "m" }];
    for (name, stages, documents) in [("short", short, 0), ("long", vec![filter; 1_000], 50)] {
        super::create(
            &mut database,
            name,
            &doc! { "viewOn": "things", "pipeline": stages },
        );
        let meter = std::sync::Arc::new(super::Meter::default());
        let request = query::CountRequest {
            namespace: state_machine::Namespace::new(&crate::support::namespace().database, name),
            filter: raw(&doc! {}),
            skip: 0,
            limit: None,
            hint: None,
            context: query_language::Context::at(0, 1),
            interrupt: Interrupt::of(meter.clone()),
        };
        assert_eq!(
            query::count(&database.reader().snapshot(), request).unwrap(),
            50
        );
        assert_eq!(meter.0.lock().unwrap().documents, documents, "{name}");
    }
}

#[test]
fn a_group_gets_the_fields_that_were_set_aside_for_every_unwound_row() {
    let document = doc! { "k": 1, "xs": Vec::from_iter(0..9), "body": "x".repeat(9_000), "other": "y".repeat(2_000) };
    let found = run(
        &database(&doc! {}, [document]),
        &[
            doc! { "$set": { "a": { "$strLenBytes": "$body" } } },
            doc! { "$set": { "b": "$a" } },
            doc! { "$unwind": "$xs" },
            doc! { "$group": { "_id": "$k", "n": { "$sum": "$xs" }, "body": { "$first": "$body" }, "other": { "$first": "$other" } } },
            doc! { "$unset": ["body", "other"] },
        ],
    );
    assert_eq!(found, [doc! { "_id": 1, "n": 36 }]);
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

    let uncovered = doc! { "$group": { "_id": "$user", "n": { "$max": "$old" } } };
    for (first, group, users, plan) in [
        (doc! { "$match": {} }, &uncovered, 10, "COLLSCAN"),
        (doc! { "$match": {} }, &totals, 10, "IXSCAN { user"),
        (doc! { "$sort": { "_id": 1 } }, &totals, 1, "IXSCAN { _id"),
    ] {
        let filter = doc! { "$match": { "_id": { "$in": Vec::from_iter(0..users) } } };
        let (_, work) = measure(&database, pipeline(&[first, group.clone(), filter]));
        assert!(work.plans[0].starts_with(plan), "{work:?}");
    }

    for (start, scans) in [
        (doc! { "$match": {} }, 2),
        (doc! { "$set": { "r": { "$rand": {} } } }, 5),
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

/// Twenty users with fifty orders each, and an index on their user and state.
pub(super) fn orders() -> Database {
    let order = |n| doc! { "_id": n, "user": n % 20, "state": n / 20, "m": { "x": n } };
    let mut database = database(&doc! {}, (0..1_000).map(order));
    index(&mut database, doc! { "user": 1, "state": 1 });
    database
}

#[test]
fn a_filter_after_redact_or_a_union_reaches_the_index_if_it_holds_before() {
    let database = orders();
    let redact = doc! { "$redact": { "$cond": [{ "$eq": ["$x", 23] }, "$$PRUNE", "$$DESCEND"] } };
    let union = doc! { "$unionWith": "things" };
    for (first, filter, returned, examined) in [
        (&redact, doc! { "user": 3, "m.x": { "$lt": 50 } }, 2, 50),
        (
            &redact,
            doc! { "user": 3, "m": { "$exists": false } },
            1,
            50,
        ),
        (&redact, doc! { "m.x": null }, 1, 1_000),
        (&union, doc! { "user": 3, "state": { "$ne": 0 } }, 98, 98),
    ] {
        let stages = [first.clone(), doc! { "$match": filter }];
        let (found, work) = measure(&database, super::from_client(&stages));
        assert_eq!(found, run(&database, &separated(&stages)), "{stages:?}");
        assert_eq!(
            (found.len(), work.documents),
            (returned, examined),
            "{stages:?}"
        );
    }
}

#[test]
fn the_key_of_a_group_filters_only_a_scan_of_the_whole_collection() {
    let database = orders();
    let totals = doc! { "$group": { "_id": "$user", "n": { "$sum": "$state" } } };
    let firsts = doc! { "$group": { "_id": "$user" } };
    let unwind = doc! { "$unwind": "$user" };
    for (before, plan) in [
        (vec![&doc! { "$set": { "a": 1 } }, &totals], "IXSCAN { user"),
        (
            vec![&doc! { "$match": { "_id": { "$lt": 30 } } }, &totals],
            "IXSCAN { _id",
        ),
        (vec![&doc! { "$limit": 30 }, &totals], "COLLSCAN"),
        (vec![&unwind, &totals], "COLLSCAN"),
        (vec![&firsts], "DISTINCT_SCAN"),
    ] {
        let mut stages = Vec::from_iter(before.into_iter().cloned());
        stages.push(doc! { "$match": { "_id": 4 } });
        let (found, work) = measure(&database, pipeline(&stages));
        assert!(
            found.len() == 1 && found == run(&database, &separated(&stages)),
            "{stages:?}"
        );
        assert!(work.plans[0].starts_with(plan), "{work:?}: {stages:?}");
    }
}

#[test]
fn a_filter_gets_no_bounds_that_would_cost_more_than_they_save() {
    let mut database = database(
        &doc! {},
        (0..100).map(|n| doc! { "n": n, "m": [{ "x": n }] }),
    );
    index(&mut database, doc! { "n": 1 });
    index(&mut database, doc! { "m.x": 1 });
    let none_of = |count: i32| doc! { "$nor": Vec::from_iter((0..count).map(|n| doc! { "n": { "$gte": n + 3 } })) };
    let member =
        |first: Bson| doc! { "m": { "$elemMatch": { "$or": [{ "x": first }, { "x": 9 }] } } };
    for (filter, returned, plan) in [
        (none_of(32), 3, "IXSCAN"),
        (none_of(33), 3, "COLLSCAN"),
        (member(50.into()), 2, "IXSCAN"),
        (member(bson!({ "$gte": 10 })), 91, "COLLSCAN"),
    ] {
        let (found, work) = measure(&database, pipeline(&[doc! { "$match": &filter }]));
        assert!(
            found.len() == returned && work.plans[0].starts_with(plan),
            "{work:?}: {filter}"
        );
    }
}

#[test]
fn unwinding_can_be_interrupted_while_a_filter_rejects_every_row() {
    let database = database(
        &doc! {},
        [doc! { "xs": Vec::from_iter(0..5_000), "body": "x".repeat(50_000) }],
    );
    let asked = std::sync::atomic::AtomicU32::new(0);
    let mut request = pipeline(&[doc! { "$unwind": "$xs" }, doc! { "$match": { "xs": -1 } }]);
    request.interrupt = Interrupt::new(move || {
        (asked.fetch_add(1, std::sync::atomic::Ordering::Relaxed) > 20)
            .then_some(InterruptReason::Killed)
    });
    let outcome = rows(query::aggregate(&database.reader().snapshot(), request));
    assert!(matches!(outcome, Err(QueryError::Interrupted(_))));
}

#[test]
fn a_loop_remembers_only_what_no_iteration_can_change() {
    let database = database(
        &doc! {},
        [[1, 2], [3, 5]].map(|a| doc! { "a": a.to_vec(), "zero": 0 }),
    );
    let last = |of: &str| doc! { "$last": of };
    let inner = each("$a", "y", doc! { "$add": ["$$x", "$$y", last("$a")] });
    let rebound = doc! { "$let": { "vars": { "CURRENT": { "a": ["$$x"] } }, "in": last("$a") } };
    let untaken = doc! { "$cond": ["$$x", last("$a"), { "$divide": [1, "$zero"] }] };
    let draws = doc! { "$size": { "$setUnion": [each("$a", "x", doc! { "$multiply": [{ "$rand": {} }, last("$a")] })] } };
    let all = doc! { "nested": each("$a", "x", inner), "rebound": each("$a", "x", rebound), "untaken": each("$a", "x", untaken), "draws": draws };
    assert_eq!(
        run(&database, &[doc! { "$replaceWith": all }]),
        [
            doc! { "nested": [[4, 5], [5, 6]], "rebound": [1, 2], "untaken": [2, 2], "draws": 2 },
            doc! { "nested": [[11, 13], [13, 15]], "rebound": [3, 5], "untaken": [5, 5], "draws": 2 },
        ]
    );
}

#[test]
fn a_loop_that_searches_an_array_finds_the_first_equal_member() {
    let words = |letter: &str| Vec::from_iter((0..100).map(|n| format!("{letter}{}", n % 50)));
    let options = doc! { "collation": case_insensitive() };
    let database = database(
        &options,
        [doc! { "lower": words("a"), "upper": words("A"), "other": words("b") }],
    );
    let search = doc! { "at": { "$indexOfArray": ["$upper", "$$w"] }, "later": { "$indexOfArray": ["$upper", "$$w", 50] },
    "in": { "$in": ["$$w", "$other"] }, "subset": { "$setIsSubset": [["$$w"], "$upper"] } };
    let expected = Vec::from_iter(
        (0..100).map(|n| doc! { "at": n % 50, "later": 50 + n % 50, "in": false, "subset": true }),
    );
    assert_eq!(
        run(
            &database,
            &[doc! { "$replaceWith": { "r": each("$lower", "w", search) } }]
        ),
        [doc! { "r": expected }]
    );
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
    #[ignore = "slow; .ci/run runs it"]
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
