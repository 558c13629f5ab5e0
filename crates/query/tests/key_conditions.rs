//! Conditions, sorts and groups that index keys decide. Each result must equal a collection scan's.
#![allow(clippy::unwrap_used)]

use bson::{Bson, Document, bson, doc};
use query::{DistinctRequest, ExplainRequest, ExplainedCommand, Interrupt, Verbosity};
use query_language::Context;

use crate::pipelines::{Work, database, measure, numbered};
use crate::support::{Database, namespace, pipeline, raw};

fn indexed(documents: &[Document], key: &Document) -> Database {
    let mut database = database(&doc! {}, numbered(documents));
    database
        .create_index(raw(&doc! { "key": key, "name": "i" }))
        .unwrap();
    database
}

fn checked_work(documents: &[Document], key: &Document, stages: &[Document]) -> Work {
    let (expected, _) = measure(&database(&doc! {}, numbered(documents)), pipeline(stages));
    let (found, work) = measure(&indexed(documents, key), pipeline(stages));
    assert!(!found.is_empty() && found == expected, "{key} {stages:?}");
    work
}

#[test]
fn mod_is_tested_on_keys() {
    let stages = |rest: i32| {
        [
            doc! { "$match": { "a": { "$mod": [10, rest] } } },
            doc! { "$sort": { "b": 1, "_id": 1 } },
        ]
    };
    let integers = Vec::from_iter((0..100).map(|n| doc! { "a": n }));
    let decimals = [
        "3",
        "3.99999999999999999999",
        "-3.1",
        "1E-400",
        "1E+400",
        "NaN",
    ];
    let others = [
        bson!(3.5),
        bson!(-3.5),
        bson!(-0.0),
        bson!(f64::INFINITY),
        bson!(i64::MAX - 4),
        bson!("3"),
    ];
    let values = decimals
        .map(|it| Bson::Decimal128(it.parse().unwrap()))
        .into_iter()
        .chain(others);
    let mixed = Vec::from_iter(values.map(|it| doc! { "a": it }));
    for key in [doc! { "a": 1 }, doc! { "a": -1, "c": 1 }, doc! { "$**": 1 }] {
        assert_eq!(checked_work(&integers, &key, &stages(3)).documents, 10);
        for rest in [3, 0, -3] {
            checked_work(&mixed, &key, &stages(rest));
        }
        let apart = doc! { "$match": { "a": { "$gt": 5, "$mod": [10, 3] } } };
        checked_work(&[doc! { "a": [3, 6] }], &key, &[apart]);
    }
}

#[test]
fn a_multikey_index_decides_bounds_after_a_range() {
    for padding in [0, 3_000] {
        let tag = |n: i32| format!("{}{}", "x".repeat(padding), n % 10);
        let documents =
            Vec::from_iter((0..40).map(|n| doc! { "k": n % 4, "tags": [tag(n), tag(n + 1)] }));
        let filter = doc! { "k": { "$lt": 3 }, "tags": { "$in": [tag(1), tag(2)] } };
        let union = doc! { "$or": [&filter, { "k": 3, "tags": tag(7) }] };
        for filter in [filter, union] {
            let stages = [doc! { "$match": filter }, doc! { "$count": "n" }];
            let work = checked_work(&documents, &doc! { "k": 1, "tags": 1 }, &stages);
            // A truncated key is completed from its document, so only the result is checked.
            assert!(work.documents == 0 || padding > 0);
        }
    }
}

#[test]
fn a_sort_by_a_field_with_one_value_is_dropped_after_an_unbounded_field() {
    let key = doc! { "a": 1, "b": 1, "c": 1 };
    let stages = [
        doc! { "$match": { "a": 1, "c": 0 } },
        doc! { "$sort": { "c": 1, "b": -1 } },
        doc! { "$limit": 2 },
    ];
    let mut documents = Vec::from_iter((0..100).map(|n| doc! { "a": 1, "b": n, "c": n % 2 }));
    assert_eq!(checked_work(&documents, &key, &stages).keys, 4);
    documents.push(doc! { "a": 1, "b": 50, "c": [-1, 0] });
    checked_work(&documents, &key, &stages);
}

#[test]
fn a_wildcard_index_reads_one_document_per_group() {
    let (key, filter) = (doc! { "$**": 1 }, doc! { "k": { "$gte": 1 } });
    let documents = Vec::from_iter((0..200_i64).map(|n| doc! { "k": n % 4, "tags": [n] }));
    for end in ["$first", "$last"] {
        let group = doc! { "$group": { "_id": "$k", "id": { end: "$_id" } } };
        let stages = [
            doc! { "$match": &filter },
            group,
            doc! { "$sort": { "_id": 1 } },
        ];
        assert_eq!(checked_work(&documents, &key, &stages).documents, 3);
        for odd in [doc! { "k": [1, 2] }, doc! { "": { "k": 9 } }] {
            checked_work(&[&documents[..8], &[odd]].concat(), &key, &stages);
        }
    }
}

#[test]
fn a_wildcard_index_reads_one_document_per_distinct_value() {
    let symbol = |n: i32| Bson::Symbol((n % 3).to_string());
    let documents = Vec::from_iter((0..90).map(|n| doc! { "k": symbol(n), "tags": [n] }));
    let snapshot = indexed(&documents, &doc! { "$**": 1 }).reader().snapshot();
    let request = || DistinctRequest {
        namespace: namespace(),
        key: "k".to_owned(),
        filter: raw(&doc! { "k": { "$gte": "1" } }),
        hint: None,
        context: Context::none(),
        interrupt: Interrupt::never(),
    };
    let expected = raw(&doc! { "0": symbol(1), "1": symbol(2) });
    assert_eq!(
        query::distinct(&snapshot, request()).unwrap().as_bytes(),
        expected.as_bytes()
    );
    let explain = ExplainRequest {
        explained: ExplainedCommand::Distinct(request()),
        verbosity: Verbosity::ExecutionStats,
    };
    let explained = query::explain(&snapshot, explain).unwrap();
    let statistics = explained.get_document("executionStats").unwrap();
    assert_eq!(statistics.get_i32("totalDocsExamined").unwrap(), 2);
}
