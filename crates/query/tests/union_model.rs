//! Property: unions, sparse indexes and partial indexes give the rows of a collection scan. Every
//! path has an index, so that most disjunctions become unions, with branches that are covered, exact
//! or neither.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;

use bson::{Bson, Document, bson, doc};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use query::{AggregateRequest, Hint, ScanDirection};

use crate::covered_paths::unordered;
use crate::pipelines::{database, layout, measure, numbered};
use crate::support::{pipeline, raw};

fn scalar() -> BoxedStrategy<Bson> {
    let rare = vec![
        Bson::Null,
        bson!(1.0),
        bson!(2_i64),
        bson!("a"),
        bson!({ "z": 1 }),
        bson!("z".repeat(4_200)),
    ];
    prop_oneof![8 => (0..6).prop_map(Bson::Int32), 1 => select(rare)].boxed()
}

/// A document that has arrays only at the path `arrays`.
fn document(arrays: &'static str) -> impl Strategy<Value = Document> {
    let field = |name: &'static str, value: BoxedStrategy<Bson>, share: f64| {
        let member = prop_oneof![8 => value.clone(), 1 => scalar(), 1 => Just(bson!([1]))];
        let array = prop::collection::vec(member, 0..3).prop_map(Bson::Array);
        let value = if name == arrays {
            prop_oneof![value, array].boxed()
        } else {
            value
        };
        prop::option::weighted(share, value.prop_map(move |it| (name.to_owned(), it)))
    };
    let m = ["x", "y"].map(|it| field(it, scalar(), 0.8));
    let m = m.prop_map(|it| Bson::Document(it.into_iter().flatten().collect()));
    [
        field("a", scalar(), 0.9),
        field("b", scalar(), 0.9),
        field("m", m.boxed(), 0.3),
    ]
    .prop_map(|it| it.into_iter().flatten().collect())
}

fn test_on(paths: &'static [&str]) -> BoxedStrategy<Document> {
    let others = vec![
        bson!({ "$ne": null }),
        bson!({ "$nin": [null, 1] }),
        bson!({ "$exists": true }),
        bson!({ "$gte": 4 }),
        bson!({ "$in": [1, 4] }),
        bson!({ "$mod": [2, 0] }),
    ];
    (select(paths), prop_oneof![scalar(), select(others)])
        .prop_map(|(path, test)| doc! { path: test })
        .boxed()
}

fn filter() -> impl Strategy<Value = Document> {
    let pair = |name: &'static str, part: &BoxedStrategy<Document>| {
        [part.clone(), part.clone()].prop_map(move |it| doc! { name: it.to_vec() })
    };
    let field = test_on(&["x", "y"]);
    let branch = prop_oneof![field.clone(), pair("$and", &field)].boxed();
    let member = (pair("$or", &branch), prop::option::of(field)).prop_map(|(mut all, beside)| {
        all.extend(beside.unwrap_or_default());
        doc! { "m": { "$elemMatch": all } }
    });
    let leaf = prop_oneof![5 => test_on(&["a", "a", "b", "b", "m.x", "m.y"]), 1 => member].boxed();
    let any = prop_oneof![3 => leaf.clone(), 1 => pair("$or", &leaf)].boxed();
    let all = prop_oneof![2 => leaf, 1 => pair("$and", &any)].boxed();
    prop_oneof![2 => pair("$or", &all), 1 => all]
}

fn indexes(set: usize) -> Vec<Document> {
    let sparse = |key: Document| doc! { "key": key, "sparse": true };
    let mut all = vec![
        doc! { "key": { "b": 1, "a": -1 } },
        sparse(doc! { "m.x": 1, "m.y": 1 }),
        sparse(doc! { "m.y": 1 }),
    ];
    match set {
        0 => all.push(doc! { "key": { "a": 1, "b": 1 } }),
        1 => {
            all.push(doc! { "key": { "a": 1 }, "partialFilterExpression": { "b": { "$gte": 4 } } })
        }
        _ => all = vec![doc! { "key": { "$**": 1 } }],
    }
    all
}

/// Stages whose result does not depend on the order of their input.
fn consumers() -> [(&'static str, Vec<Document>); 5] {
    let both = doc! { "$project": { "_id": 0, "a": 1, "b": 1 } };
    // Rows that tie in the sort differ neither in this value nor in its type.
    let rank = doc! { "$project": { "_id": 0, "rank": { "$indexOfArray": [[0, 1, 2, 3, 4, 5, "a"], "$b"] }, "whole": { "$type": "$$ROOT" } } };
    let sizes = doc! { "$group": { "_id": "$$ROOT", "n": { "$sum": 1 } } };
    [
        ("count", vec![doc! { "$count": "n" }]),
        ("one field", vec![doc! { "$project": { "_id": 0, "a": 1 } }]),
        ("two fields", vec![both.clone()]),
        ("equal rows", vec![both, sizes, doc! { "$unset": "_id" }]),
        (
            "page",
            vec![
                doc! { "$sort": { "b": -1 } },
                doc! { "$skip": 5 },
                doc! { "$limit": 9 },
                rank,
            ],
        ),
    ]
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn every_consumer_gets_the_rows_of_a_collection_scan() {
    let (mut runner, filter) = (TestRunner::deterministic(), filter());
    let mut partly_fetched = BTreeSet::new();
    for case in 0..24 {
        let documents = prop::collection::vec(document(["", "a", "m", "x"][case % 4]), 120);
        let documents = documents.new_tree(&mut runner).unwrap().current();
        let mut database = database(&layout(case >= 12), numbered(&documents));
        for mut spec in indexes(case % 3) {
            spec.insert("name", spec.to_string());
            database.create_index(raw(&spec)).unwrap();
        }
        for _ in 0..25 {
            let filter = doc! { "$match": filter.new_tree(&mut runner).unwrap().current() };
            let matches = measure(&database, pipeline(std::slice::from_ref(&filter)))
                .0
                .len() as u64;
            for (name, mut stages) in consumers() {
                stages.insert(0, filter.clone());
                let (found, work) = measure(&database, pipeline(&stages));
                let hint = Some(Hint::Natural(ScanDirection::Forward));
                let expected = measure(
                    &database,
                    AggregateRequest {
                        hint,
                        ..pipeline(&stages)
                    },
                )
                .0;
                assert_eq!(
                    unordered(&found),
                    unordered(&expected),
                    "case {case}: {stages:?} {work:?}"
                );
                if work.plans[0].matches("IXSCAN").count() > 1
                    && (1..matches).contains(&work.documents)
                {
                    partly_fetched.insert(name);
                }
            }
        }
    }
    assert_eq!(partly_fetched, consumers().map(|it| it.0).into());
}
