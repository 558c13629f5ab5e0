//! The plan cache: when a cached plan is used, when it is evicted, and that the cache is bounded.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bson::{Document, doc};
use parking_lot::Mutex;
use query::{
    ExplainRequest, ExplainedCommand, FindRequest, Interrupt, InterruptReason, Owner,
    PLAN_CACHE_ENTRIES_MAX, PlanSummary, Verbosity,
};
use state_machine::{Command, IndexSelection};
use writes::{InsertRequest, WriteOptions, WritePlanner};

use crate::support::{Database, namespace, raw, rows};

#[derive(Default)]
struct RecordingOwner {
    plan: Mutex<String>,
    keys: AtomicU64,
}

impl Owner for RecordingOwner {
    fn reason(&self) -> Option<InterruptReason> {
        None
    }

    fn planned(&self, plan: &dyn Fn() -> PlanSummary) {
        *self.plan.lock() = plan().to_string();
    }

    fn examined(&self, keys: u64, _documents: u64) {
        self.keys.fetch_add(keys, Ordering::Relaxed);
    }
}

const BY_A: &str = "IXSCAN { a: 1 }";
const BY_B: &str = "IXSCAN { b: 1 }";

/// A collection with skewed values: each of seven values `n` (from 1 to 90) occurs `n` times in
/// `a`, and `n` times in `b`.
fn skewed() -> Database {
    let mut database = Database::new();
    let mut documents = Vec::new();
    for value in [1, 2, 3, 8, 20, 40, 90] {
        for _ in 0..value {
            let id = documents.len() as i32;
            documents.push(raw(&doc! { "_id": id, "a": value, "b": 0 }));
            documents.push(raw(&doc! { "_id": id + 1, "a": 0, "b": value }));
        }
    }
    let insert = InsertRequest { documents };
    database
        .write(WritePlanner::insert(WriteOptions::new(namespace()), insert))
        .unwrap();
    for (name, key) in [("a", doc! { "a": 1 }), ("b", doc! { "b": 1 })] {
        database
            .create_index(raw(&doc! { "key": key, "name": name }))
            .unwrap();
    }
    database
}

/// Runs a find, and returns its plan summary and the number of keys examined.
fn find(database: &Database, filter: &Document) -> (String, u64) {
    let heard = Arc::new(RecordingOwner::default());
    let request = FindRequest {
        interrupt: Interrupt::of(heard.clone()),
        ..FindRequest::new(namespace(), raw(filter))
    };
    rows(query::find(&database.reader().snapshot(), request)).unwrap();
    let plan = heard.plan.lock().clone();
    (plan, heard.keys.load(Ordering::Relaxed))
}

fn both(a: i32, b: i32) -> Document {
    doc! { "a": a, "b": b }
}

/// The index name and the `works` value of each plan cache entry.
fn remembered(database: &Database) -> Vec<(String, i64)> {
    let snapshot = database.reader().snapshot();
    let plans = query::cached_plans(&snapshot, &namespace())
        .unwrap()
        .unwrap();
    let index = |plan: &Document| {
        let cached = plan.get_document("cachedPlan").unwrap();
        let scan = cached.get_document("inputStage").unwrap();
        scan.get_str("indexName").unwrap().to_owned()
    };
    plans
        .iter()
        .map(|plan| (index(plan), plan.get_i64("works").unwrap()))
        .collect()
}

#[test]
fn a_cached_plan_is_used_until_it_examines_over_ten_times_as_many_keys() {
    let database = skewed();
    assert_eq!(find(&database, &both(2, 40)), (BY_A.to_owned(), 2));
    assert_eq!(
        find(&database, &both(8, 3)),
        (BY_A.to_owned(), 8),
        "remembered"
    );
    assert_eq!(remembered(&database), [("a".to_owned(), 2)]);

    query::forget_plans(&database.reader().snapshot(), &namespace(), None).unwrap();
    assert_eq!(
        find(&database, &both(8, 3)),
        (BY_B.to_owned(), 3),
        "counted again"
    );
    assert_eq!(
        find(&database, &both(2, 20)),
        (BY_B.to_owned(), 20),
        "remembered"
    );
    assert_eq!(
        find(&database, &both(2, 40)),
        (BY_A.to_owned(), 2),
        "forty are too many"
    );
    assert_eq!(remembered(&database), [("a".to_owned(), 2)]);
    assert_eq!(find(&database, &both(20, 8)), (BY_A.to_owned(), 20));
    assert_eq!(find(&database, &both(90, 8)), (BY_B.to_owned(), 8));
    assert_eq!(remembered(&database), [("b".to_owned(), 8)]);
    assert_eq!(
        find(&database, &both(3, 90)),
        (BY_A.to_owned(), 3),
        "ninety are too many"
    );
}

#[test]
fn explain_neither_reads_nor_updates_the_plan_cache() {
    let database = skewed();
    let explain = |filter: &Document| {
        let request = ExplainRequest {
            explained: ExplainedCommand::Find(FindRequest::new(namespace(), raw(filter))),
            verbosity: Verbosity::AllPlansExecution,
        };
        let explained = query::explain(&database.reader().snapshot(), request).unwrap();
        explained
            .get_document("executionStats")
            .unwrap()
            .get_i32("totalKeysExamined")
            .unwrap()
    };
    assert_eq!(explain(&both(8, 3)), 3);
    assert_eq!(remembered(&database), []);
    assert_eq!(find(&database, &both(2, 40)).1, 2);
    assert_eq!(explain(&both(8, 3)), 3, "what would be found afresh");
    assert_eq!(remembered(&database), [("a".to_owned(), 2)]);
}

#[test]
fn plans_are_cached_and_cleared_per_query_shape() {
    let database = skewed();
    let snapshot = database.reader().snapshot();
    find(&database, &both(2, 40));
    find(&database, &doc! { "a": { "$lt": 3, "$gt": 0 }, "b": 40 });
    find(&database, &doc! { "a": 8, "b": { "$in": [1, 3] } });
    assert_eq!(remembered(&database).len(), 3);
    let like = FindRequest::new(namespace(), raw(&doc! { "b": "x", "a": null }));
    query::forget_plans(&snapshot, &namespace(), Some(like.clone())).unwrap();
    assert_eq!(remembered(&database).len(), 2);
    query::forget_plans(&snapshot, &namespace(), Some(like)).unwrap();
    assert_eq!(remembered(&database).len(), 2);
}

#[test]
fn an_index_change_resets_the_plan_cache() {
    let mut database = skewed();
    find(&database, &both(2, 40));
    let before = database.reader().snapshot();
    database
        .create_index(raw(&doc! { "key": { "c": 1 }, "name": "c" }))
        .unwrap();
    assert_eq!(remembered(&database), []);
    assert_eq!(
        query::cached_plans(&before, &namespace())
            .unwrap()
            .unwrap()
            .len(),
        1,
        "an older snapshot has the older indexes"
    );
    find(&database, &both(2, 40));
    assert_eq!(remembered(&database).len(), 1);
    database.apply(Command::DropIndexes {
        namespace: namespace(),
        indexes: IndexSelection::Names(vec!["c".to_owned()]),
    });
    assert_eq!(remembered(&database), []);
    // The first array in `a` makes the index multikey, which invalidates the cached plans.
    find(&database, &both(2, 40));
    let insert = InsertRequest {
        documents: vec![raw(&doc! { "_id": "new", "a": [1, 2] })],
    };
    database
        .write(WritePlanner::insert(WriteOptions::new(namespace()), insert))
        .unwrap();
    assert_eq!(remembered(&database), []);
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn the_plan_cache_stays_bounded_with_many_shapes() {
    let database = skewed();
    for number in 0..PLAN_CACHE_ENTRIES_MAX + 100 {
        let mut filter = both(2, 40);
        filter.insert(format!("other_{number}"), doc! { "$exists": false });
        assert_eq!(find(&database, &filter).0, BY_A);
        assert!(remembered(&database).len() <= PLAN_CACHE_ENTRIES_MAX);
    }
    assert!(remembered(&database).len() > PLAN_CACHE_ENTRIES_MAX / 2);
}
