//! Pipelines that read several collections, all from the same snapshot.
#![allow(clippy::unwrap_used)]

use bson::raw::RawArrayBuf;
use bson::{Document, bson, doc};
use query::{AggregateRequest, Interrupt};
use query_language::Context;
use state_machine::Namespace;
use writes::{InsertRequest, WriteOptions, WritePlanner};

use crate::support::{Database, namespace, raw, rows};

fn other() -> Namespace {
    Namespace::new(&namespace().database, "other")
}

fn database() -> Database {
    let mut database = Database::new();
    let mut insert = |namespace: Namespace, documents: Vec<Document>| {
        let documents = documents.iter().map(raw).collect();
        let request = InsertRequest { documents };
        let planner = WritePlanner::insert(WriteOptions::new(namespace), request);
        database.write(planner).unwrap();
    };
    insert(
        namespace(),
        vec![
            doc! {"_id": 1, "k": "a"},
            doc! {"_id": 2, "k": ["a", "b"]},
            doc! {"_id": 3},
        ],
    );
    insert(
        other(),
        vec![
            doc! {"_id": "x", "k": "a", "n": 1, "next": "y"},
            doc! {"_id": "y", "k": ["b"], "n": 5, "next": ["z", "x"]},
            doc! {"_id": "z", "k": null, "n": 9},
        ],
    );
    database
}

fn run(database: &Database, stages: &[Document]) -> Result<Vec<Document>, String> {
    let mut pipeline = RawArrayBuf::new();
    for stage in stages {
        pipeline.push(raw(stage));
    }
    let request = AggregateRequest {
        namespace: namespace(),
        pipeline,
        hint: None,
        context: Context::at(0, 1),
        interrupt: Interrupt::never(),
    };
    rows(query::aggregate(&database.reader().snapshot(), request))
        .map_err(|error| error.to_string())
}

fn ids(rows: &[Document], field: &str) -> Vec<Vec<String>> {
    rows.iter()
        .map(|row| {
            let found = row.get_array(field).unwrap();
            found
                .iter()
                .map(|found| {
                    found
                        .as_document()
                        .unwrap()
                        .get_str("_id")
                        .unwrap()
                        .to_owned()
                })
                .collect()
        })
        .collect()
}

#[test]
fn lookup_joins_equal_values_and_array_elements() {
    let lookup =
        doc! {"$lookup": {"from": "other", "localField": "k", "foreignField": "k", "as": "o"}};
    let rows = run(&database(), &[lookup]).unwrap();
    // A missing local field counts as null, and matches both null and missing foreign fields.
    assert_eq!(ids(&rows, "o"), [vec!["x"], vec!["x", "y"], vec!["z"]]);
}

#[test]
fn lookup_runs_a_pipeline_with_variables() {
    let lookup = doc! {"$lookup": {
        "from": "other",
        "let": {"low": {"$multiply": ["$_id", 3]}},
        "pipeline": [
            {"$match": {"$expr": {"$gt": ["$n", "$$low"]}}},
            {"$lookup": {"from": "other", "localField": "next", "foreignField": "_id", "as": "inner"}},
        ],
        "as": "o",
    }};
    let rows = run(&database(), &[lookup]).unwrap();
    assert_eq!(ids(&rows, "o"), [vec!["y", "z"], vec!["z"], vec![]]);
    let inner = rows[0].get_array("o").unwrap()[0].as_document().unwrap();
    assert_eq!(ids(std::slice::from_ref(inner), "inner"), [["x", "z"]]);
}

#[test]
fn lookup_supports_positional_local_paths_and_joins_an_empty_array_as_null() {
    let joined = |value: bson::Bson, path: &str| {
        let lookup = doc! {"from": "other", "localField": path, "foreignField": "k", "as": "l.o"};
        let stages = [
            doc! {"$documents": [{"l": value}]},
            doc! {"$lookup": lookup},
            // Writing the result to `l.o` replaces an array in `l` with a document.
            doc! {"$replaceWith": "$l"},
        ];
        ids(&run(&database(), &stages).unwrap(), "o").concat()
    };
    assert_eq!(joined(bson!([]), "l"), ["z"]);
    assert_eq!(joined(bson!(["a", "b"]), "l.1"), ["y"]);
    assert_eq!(
        joined(bson!([{"m": ["a"]}, {}, {"m": "b"}]), "l.m"),
        ["x", "y"]
    );
}

#[test]
fn lookup_keeps_a_missing_variable_missing_and_joins_literal_documents() {
    let lookup = doc! {"$lookup": {
        "localField": "_id", "foreignField": "n", "let": {"v": "$k"}, "as": "o",
        "pipeline": [{"$documents": [{"n": 2}, {"n": 3}]}, {"$set": {"v": "$$v"}}],
    }};
    let rows = run(
        &database(),
        &[doc! {"$skip": 2}, doc! {"$limit": 1}, lookup],
    );
    assert_eq!(rows.unwrap(), [doc! {"_id": 3, "o": [{"n": 3}]}]);
}

#[test]
fn a_join_fused_with_unwind_equals_the_separate_stages() {
    let unwind = doc! {"$unwind": {
        "path": "$k.o", "preserveNullAndEmptyArrays": true, "includeArrayIndex": "i",
    }};
    for join in [
        doc! {"$lookup": {"from": "other", "localField": "_id", "foreignField": "n", "as": "k.o"}},
        doc! {"$graphLookup": {
            "from": "other", "startWith": "$k", "connectFromField": "next", "connectToField": "k",
            "as": "k.o",
        }},
    ] {
        let fused = run(&database(), &[join.clone(), unwind.clone()]).unwrap();
        let separate = run(&database(), &[join, doc! {"$skip": 0}, unwind.clone()]).unwrap();
        assert_eq!(fused, separate);
    }
}

#[test]
fn graph_lookup_does_not_match_null_with_a_missing_field() {
    let found = |field: &str| {
        let lookup = doc! {"$graphLookup": {
            "from": "other", "startWith": null, "connectFromField": "none", "connectToField": field,
            "as": "o",
        }};
        ids(
            &run(&database(), &[doc! {"$limit": 1}, lookup]).unwrap(),
            "o",
        )
        .concat()
    };
    assert_eq!((found("k"), found("next")), (vec!["z".to_owned()], vec![]));
}

#[test]
fn graph_lookup_follows_references_once() {
    let lookup = |max_depth: Option<i32>| {
        let mut options = doc! {
            "from": "other", "startWith": "x", "connectFromField": "next", "connectToField": "_id",
            "as": "o", "depthField": "depth",
        };
        options.extend(max_depth.map(|depth| ("maxDepth".to_owned(), depth.into())));
        run(
            &database(),
            &[doc! {"$limit": 1}, doc! {"$graphLookup": options}],
        )
        .unwrap()
    };
    let all = lookup(None);
    assert_eq!(ids(&all, "o"), [["x", "y", "z"]]);
    let depths: Vec<i64> = all[0]
        .get_array("o")
        .unwrap()
        .iter()
        .map(|found| found.as_document().unwrap().get_i64("depth").unwrap())
        .collect();
    assert_eq!(depths, [0, 1, 2]);
    assert_eq!(ids(&lookup(Some(0)), "o"), [["x"]]);
}

#[test]
fn union_with_adds_another_collection() {
    let stages = [
        doc! {"$unionWith": {"coll": "other", "pipeline": [{"$match": {"n": {"$gt": 1}}}]}},
        doc! {"$group": {"_id": null, "count": {"$sum": 1}}},
    ];
    let rows = run(&database(), &stages).unwrap();
    assert_eq!(rows, [doc! {"_id": null, "count": 5}]);
    let missing = run(&database(), &[doc! {"$unionWith": "nowhere"}]).unwrap();
    assert_eq!(missing.len(), 3);
}

#[test]
fn sub_pipeline_errors_propagate_to_the_outer_pipeline() {
    let lookup = doc! {"$lookup": {
        "from": "other", "pipeline": [{"$project": {"v": {"$divide": ["$n", 0]}}}], "as": "o",
    }};
    assert_eq!(
        run(&database(), &[lookup]).unwrap_err(),
        "can't $divide by zero"
    );
    let malformed = doc! {"$lookup": {"from": "other", "pipeline": [{"$nope": 1}], "as": "o"}};
    assert_eq!(
        run(&database(), &[malformed]).unwrap_err(),
        "Unrecognized pipeline stage name: '$nope'"
    );
}
