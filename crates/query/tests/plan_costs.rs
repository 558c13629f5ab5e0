//! An index must not make a query much slower. These tests count the documents that a query looks
//! up, including those of its trial runs and samples, which `explain` does not show.
#![allow(clippy::unwrap_used)]

use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bson::{Document, doc};
use query::ReadableState;
use state_machine::{
    Catalog, CollectionCounts, EntryScan, Namespace, Slice, Snapshot, StorageFault,
};

use crate::pipelines::{case_insensitive, database, measure, measure_in};
use crate::support::{Database, pipeline, raw};

/// A snapshot that counts its point reads. It has no cached vectors; `vector_plans` tests those.
#[derive(Clone)]
struct Counting(Snapshot, Arc<AtomicU64>);

impl ReadableState for Counting {
    fn as_of(&self) -> u64 {
        ReadableState::as_of(&self.0)
    }

    fn catalog(&self) -> &Arc<Catalog> {
        ReadableState::catalog(&self.0)
    }

    fn get_key(&self, key: &[u8]) -> Result<Option<Slice>, StorageFault> {
        self.1.fetch_add(1, Relaxed);
        ReadableState::get_key(&self.0, key)
    }

    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> EntryScan {
        ReadableState::range(&self.0, from, to)
    }

    fn counts(&self, namespace: &Namespace) -> Option<CollectionCounts> {
        ReadableState::counts(&self.0, namespace)
    }

    fn pin(&self) -> Arc<dyn ReadableState> {
        Arc::new(self.clone())
    }
}

/// The plan of a pipeline, its number of rows, and the documents that it looks up.
fn run(database: &Database, stages: &[Document]) -> (String, usize, u64) {
    let state = Counting(database.reader().snapshot(), Arc::default());
    let (found, mut work) = measure_in(&state, pipeline(stages));
    let plan = work.plans.remove(0);
    (plan, found.len(), state.1.load(Relaxed))
}

fn index(database: &mut Database, key: &Document, options: Document) {
    let mut spec = doc! { "key": key, "name": key.to_string() };
    spec.extend(options);
    database.create_index(raw(&spec)).unwrap();
}

#[test]
fn the_trial_of_an_ordered_scan_that_finds_nothing_costs_a_fraction_of_the_sort() {
    let item = |n: i32| doc! { "k": n, "state": i32::from(n >= 2_000) };
    let mut database = database(
        &doc! { "collation": case_insensitive() },
        (0..2_400).map(item),
    );
    index(
        &mut database,
        &doc! { "k": 1 },
        doc! { "collation": { "locale": "simple" } },
    );
    index(&mut database, &doc! { "state": 1 }, doc! {});
    let first_ten = |sign: i32| {
        let filter = doc! { "$match": { "k": { "$gt": 5 }, "state": 1 } };
        run(
            &database,
            &[
                filter,
                doc! { "$sort": { "k": sign } },
                doc! { "$limit": 10 },
            ],
        )
    };
    let (plan, found, lookups) = first_ten(1);
    assert!(
        plan == "IXSCAN { state: 1 }" && found == 10 && lookups <= 400 + 400 / 3,
        "{plan} {lookups}"
    );
    assert_eq!(first_ten(-1), ("IXSCAN { k: 1 }".to_owned(), 10, 20));
}

#[test]
fn a_scan_replaces_an_unselective_index_unless_the_order_of_its_rows_is_visible() {
    let item = |n: i32| doc! { "m": [{ "x": if n % 100 == 0 { 9 } else { n % 2 } }], "k": n % 10 };
    let mut database = database(&doc! {}, (0..4_000).map(item));
    index(&mut database, &doc! { "m.x": 1 }, doc! {});
    index(&mut database, &doc! { "k": 1 }, doc! {});
    let either = |left: i32, right: i32| doc! { "m": { "$elemMatch": { "$or": [{ "x": left }, { "x": right }] } } };
    let group = Some(doc! { "$group": { "_id": "$m", "n": { "$sum": 1 } } });
    // A collection scan would divide by zero.
    let guarded = doc! { "$expr": { "$divide": [1, "$k"] }, "k": { "$gt": 0 } };
    for (filter, next, expected_plan, lookups_max) in [
        (guarded, group.clone(), "IXSCAN", 3_600),
        (either(0, 1), None, "COLLSCAN", 64),
        (either(8, 9), None, "IXSCAN", 40),
        (either(0, 1), Some(doc! { "$limit": 5 }), "IXSCAN", 5),
        (doc! { "$expr": { "$gt": ["$k", 0] } }, None, "COLLSCAN", 64),
        (doc! { "k": { "$gt": 0 } }, group.clone(), "COLLSCAN", 64),
        (
            doc! { "k": { "$gt": 6 } },
            group.clone(),
            "IXSCAN",
            1_200 + 64,
        ),
        (doc! { "k": 1 }, group, "IXSCAN", 400),
        (doc! { "k": { "$gt": 0 } }, None, "IXSCAN", 3_600),
    ] {
        let stages = Vec::from_iter([doc! { "$match": filter }].into_iter().chain(next));
        let (plan, found, lookups) = run(&database, &stages);
        assert!(
            plan.starts_with(expected_plan) && found > 0 && lookups <= lookups_max,
            "{stages:?}: {plan} {lookups}"
        );
    }
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn a_sample_decides_between_indexes_that_are_too_long_for_their_trials() {
    let item = |n: i32| doc! { "m": [{ "x": n % 2 }], "k": n };
    let mut database = database(&doc! {}, (0..30_000).map(item));
    index(&mut database, &doc! { "m.x": 1 }, doc! {});
    index(&mut database, &doc! { "k": 1 }, doc! {});
    let filter =
        doc! { "m": { "$elemMatch": { "$or": [{ "x": 0 }, { "x": 1 }] } }, "k": { "$lt": 10_000 } };
    let (plan, found, lookups) = run(&database, &[doc! { "$match": filter }]);
    assert_eq!(
        (&*plan, found, lookups),
        ("IXSCAN { k: 1 }", 10_000, 10_000 + 64)
    );
}

#[test]
fn a_disjunction_within_a_branch_uses_its_indexes() {
    let item = |n: i32| doc! { "a": n, "b": n, "c": n, "common": n % 2, "plain": n % 2 };
    let mut database = database(&doc! {}, (0..1_000).map(item));
    for field in ["a", "b", "c", "common"] {
        index(&mut database, &doc! { field: 1 }, doc! {});
    }
    for beside in ["plain", "common"] {
        let nested = doc! { beside: 1, "$or": [{ "b": { "$in": [3, 4] } }, { "c": 7 }] };
        let (_, found, lookups) = run(
            &database,
            &[doc! { "$match": { "$or": [{ "a": 0 }, nested] } }],
        );
        assert_eq!((found, lookups), (3, 4), "{beside}");
    }
}

#[test]
fn a_wildcard_index_counts_without_documents_until_a_name_is_ambiguous() {
    for (other, lookups) in [(doc! { "a": { "c": [1] } }, 0), (doc! { "a.b": 1 }, 51)] {
        let items = (0..100).map(|n| doc! { "a": { "b": n % 2 } });
        let mut database = database(&doc! {}, items.chain([other]));
        index(&mut database, &doc! { "$**": 1 }, doc! {});
        let stages = [doc! { "$match": { "a.b": 1 } }, doc! { "$count": "n" }];
        assert_eq!(measure(&database, pipeline(&stages)).0, [doc! { "n": 50 }]);
        assert_eq!(run(&database, &stages).2, lookups);
    }
}

#[test]
fn a_filter_on_a_group_key_reaches_an_index_only_in_place_of_a_whole_scan() {
    let order = |n: i32| doc! { "_id": n, "user": n % 20, "state": n, "price": n, "at": bson::DateTime::from_millis(n.into()) };
    let load = |options: Document| {
        let mut database = database(&options, (0..1_000).map(order));
        index(&mut database, &doc! { "user": 1 }, doc! {});
        index(&mut database, &doc! { "state": 1 }, doc! {});
        database
    };
    let (orders, series) = (
        load(doc! {}),
        load(doc! { "timeseries": { "timeField": "at" } }),
    );
    let everything = doc! { "$match": {} };
    for (database, first, accumulator, users, expected_plan, lookups_max) in [
        (
            &orders,
            everything.clone(),
            "$sum",
            1,
            "IXSCAN { user: 1 }",
            50,
        ),
        (&orders, everything.clone(), "$sum", 3, "COLLSCAN", 0),
        (
            &orders,
            everything.clone(),
            "$first",
            1,
            "DISTINCT_SCAN { user: 1 }",
            20,
        ),
        (
            &orders,
            doc! { "$match": { "state": { "$lt": 200 } } },
            "$sum",
            1,
            "IXSCAN { state: 1 }",
            200,
        ),
        (
            &orders,
            doc! { "$sort": { "state": 1 } },
            "$sum",
            1,
            "IXSCAN { state: 1 }",
            1_000,
        ),
        (&orders, doc! { "$limit": 30 }, "$sum", 1, "COLLSCAN", 0),
        (&series, everything, "$sum", 1, "COLLSCAN", 0),
    ] {
        let group = doc! { "$group": { "_id": "$user", "v": { accumulator: "$price" } } };
        let stages = [
            first,
            group,
            doc! { "$match": { "_id": { "$in": Vec::from_iter(0..users) } } },
        ];
        let (plan, found, lookups) = run(database, &stages);
        assert!(
            plan == expected_plan && found == users as usize && lookups <= lookups_max,
            "{stages:?}: {plan} {lookups}"
        );
    }
}
