//! Which operations count as uses of an index.
#![allow(clippy::unwrap_used)]

use bson::{Document, RawBson, doc};
use query::{
    CountRequest, DistinctRequest, ExplainRequest, ExplainedCommand, FindRequest, IndexUsage,
    Interrupt, Verbosity,
};
use state_machine::Command;
use writes::{InsertRequest, UpdateStatement, WriteOptions, WritePlanner};

use crate::support::{Database, delete, namespace, pipeline, raw, rows, update_one};

/// Forty documents, with indexes on `a` and on `b`.
fn indexed() -> Database {
    Database::with_forty(&[("a", doc! {"a": 1}), ("b", doc! {"b": 1})])
}

fn uses_of(database: &Database, name: &str) -> u64 {
    let snapshot = database.reader().snapshot();
    let collection = snapshot.collection(&namespace()).unwrap();
    IndexUsage::of(collection.index(name).unwrap()).operations()
}

/// The use counts of the indexes `_id_`, `a` and `b`.
fn uses(database: &Database) -> [u64; 3] {
    ["_id_", "a", "b"].map(|name| uses_of(database, name))
}

fn find(filter: Document) -> FindRequest {
    FindRequest::new(namespace(), raw(&filter))
}

fn distinct(key: &str, filter: Document) -> DistinctRequest {
    DistinctRequest {
        namespace: namespace(),
        key: key.to_owned(),
        filter: raw(&filter),
        hint: None,
        context: query_language::Context::at(0, 1),
        interrupt: Interrupt::never(),
    }
}

fn count(filter: Document) -> CountRequest {
    CountRequest {
        namespace: namespace(),
        filter: raw(&filter),
        skip: 0,
        limit: None,
        hint: None,
        context: query_language::Context::at(0, 1),
        interrupt: Interrupt::never(),
    }
}

#[test]
fn every_read_counts_once_for_each_index_of_its_plan() {
    let database = indexed();
    assert_eq!(uses(&database), [0, 0, 0]);
    let snapshot = database.reader().snapshot();
    rows(query::find(&snapshot, find(doc! {"a": 3}))).unwrap();
    assert_eq!(uses(&database), [0, 1, 0]);
    rows(query::find(&snapshot, find(doc! {"_id": 3}))).unwrap();
    rows(query::find(&snapshot, find(doc! {"_id": {"$gt": 30}}))).unwrap();
    assert_eq!(uses(&database), [2, 1, 0]);
    rows(query::find(&snapshot, find(doc! {"c": 3}))).unwrap();
    rows(query::find(&snapshot, find(doc! {}))).unwrap();
    query::count(&snapshot, count(doc! {})).unwrap();
    assert_eq!(uses(&database), [2, 1, 0], "scans of the collection");
    let either = doc! {"$or": [{"a": 1}, {"a": 5, "c": 1}, {"b": 2}]};
    rows(query::find(&snapshot, find(either))).unwrap();
    assert_eq!(uses(&database), [2, 2, 1]);
    query::count(&snapshot, count(doc! {"b": 1})).unwrap();
    query::distinct(&snapshot, distinct("b", doc! {})).unwrap();
    query::distinct(&snapshot, distinct("c", doc! {"b": 3})).unwrap();
    assert_eq!(uses(&database), [2, 2, 4]);
}

#[test]
fn pipelines_and_their_joins_count_as_index_uses() {
    let database = indexed();
    let snapshot = database.reader().snapshot();
    let matching = doc! {"$match": {"a": 3}};
    rows(query::aggregate(
        &snapshot,
        pipeline(std::slice::from_ref(&matching)),
    ))
    .unwrap();
    let counted = [matching.clone(), doc! {"$count": "n"}];
    rows(query::aggregate(&snapshot, pipeline(&counted))).unwrap();
    assert_eq!(uses(&database), [0, 2, 0]);
    let join = doc! {"$lookup": {
        "from": namespace().collection, "localField": "b", "foreignField": "b", "as": "same",
    }};
    rows(query::aggregate(&snapshot, pipeline(&[matching, join]))).unwrap();
    assert_eq!(uses(&database)[1], 3);
    assert!(uses(&database)[2] >= 1, "{:?}", uses(&database));
}

#[test]
fn searches_by_writes_count_as_index_uses() {
    let mut database = indexed();
    let update = UpdateStatement {
        multi: true,
        ..update_one(
            &doc! {"a": 3},
            RawBson::Document(raw(&doc! {"$set": {"c": 1}})),
        )
    };
    let planner = WritePlanner::update(WriteOptions::new(namespace()), vec![update]);
    database.write(planner).unwrap();
    let delete = delete(&doc! {"b": 3}, false);
    let planner = WritePlanner::delete(WriteOptions::new(namespace()), vec![delete]);
    database.write(planner).unwrap();
    assert_eq!(uses(&database), [0, 1, 1]);
}

#[test]
fn explain_does_not_count_as_an_index_use() {
    let database = indexed();
    for explained in [
        ExplainedCommand::Find(find(doc! {"a": 3})),
        ExplainedCommand::Count(count(doc! {"a": 3})),
        ExplainedCommand::Distinct(distinct("a", doc! {})),
    ] {
        let request = ExplainRequest {
            explained,
            verbosity: Verbosity::ExecutionStats,
        };
        query::explain(&database.reader().snapshot(), request).unwrap();
    }
    assert_eq!(uses(&database), [0, 0, 0]);
}

#[test]
fn a_catalog_change_keeps_the_usage_count_and_start_time() {
    let mut database = indexed();
    query::date_indexes(database.reader().snapshot().catalog(), 7);
    rows(query::find(
        &database.reader().snapshot(),
        find(doc! {"a": 3}),
    ))
    .unwrap();
    // This insert makes the index multikey, which replaces its catalog entry. The count must
    // survive.
    let documents = vec![raw(&doc! {"_id": 100, "a": [1, 2]})];
    let planner = WritePlanner::insert(WriteOptions::new(namespace()), InsertRequest { documents });
    database.write(planner).unwrap();
    let spec = raw(&doc! {"key": {"c": 1}, "name": "c"});
    database.create_index(spec).unwrap();
    assert_eq!(uses(&database), [0, 1, 0]);
    let snapshot = database.reader().snapshot();
    let collection = snapshot.collection(&namespace()).unwrap();
    let since = |name: &str| IndexUsage::of(collection.index(name).unwrap()).since_ms(9);
    assert!(collection.index("a").unwrap().multikey);
    assert_eq!(since("a"), 7);
    assert_eq!(since("c"), 9, "nobody has told it a date before");
    assert_eq!(since("c"), 9);
}

/// A member's count of collection scans survives changes to the collection's indexes, and is reset
/// when the collection is dropped.
#[test]
fn collection_scans_are_counted_separately() {
    let mut database = indexed();
    let scans = |database: &Database| {
        let snapshot = database.reader().snapshot();
        query::collection_scans(snapshot.collection(&namespace()).unwrap())
    };
    let scan = |database: &Database| {
        rows(query::find(
            &database.reader().snapshot(),
            find(doc! {"c": 3}),
        ))
        .unwrap();
    };
    scan(&database);
    rows(query::find(
        &database.reader().snapshot(),
        find(doc! {"a": 3}),
    ))
    .unwrap();
    assert_eq!(scans(&database), 1);
    let spec = raw(&doc! {"key": {"d": 1}, "name": "d"});
    database.create_index(spec.clone()).unwrap();
    scan(&database);
    assert_eq!(scans(&database), 2);
    database.apply(Command::DropCollection {
        namespace: namespace(),
    });
    database.create_index(spec).unwrap();
    assert_eq!(scans(&database), 0, "it is another collection");
    assert_eq!(uses_of(&database, "d"), 0);
}
