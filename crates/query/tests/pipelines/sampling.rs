//! A leading `$sample` returns distinct documents with uniform probability, and scans only if
//! random lookups would be biased or slower.

use std::collections::BTreeSet;

use bson::{Bson, Document, doc};
use query_language::Context;
use writes::{WriteOptions, WritePlanner};

use super::{Work, database, layout, measure};
use crate::support::{Database, delete, namespace, pipeline};

const SIZE: usize = 10;

fn collection(is_clustered: bool, id: impl Fn(i32) -> Bson) -> Database {
    let documents = (0..1_000).map(|number| doc! { "_id": id(number), "n": number });
    database(&layout(is_clustered), documents)
}

fn remove(database: &mut Database, filter: &Document) {
    let planner = WritePlanner::delete(WriteOptions::new(namespace()), vec![delete(filter, true)]);
    database.write(planner).unwrap();
}

fn sample(database: &Database, seed: u64) -> (BTreeSet<i32>, Work) {
    let mut request = pipeline(&[doc! { "$sample": { "size": SIZE as i32 } }]);
    request.context = Context::at(0, seed);
    let (rows, work) = measure(database, request);
    let numbers: BTreeSet<i32> = rows.iter().map(|row| row.get_i32("n").unwrap()).collect();
    assert_eq!((rows.len(), numbers.len()), (SIZE, SIZE));
    (numbers, work)
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn a_sample_is_uniform_after_large_deletes() {
    for is_clustered in [false, true] {
        // An unclustered collection is sampled by record id, so skewed `_id`s must not matter.
        let id = |number: i32| {
            if is_clustered {
                number - 500
            } else {
                number.pow(3)
            }
        };
        let mut database = collection(is_clustered, |number| id(number).into());
        remove(&mut database, &doc! { "n": { "$gte": 100, "$lt": 500 } });
        remove(
            &mut database,
            &doc! { "n": { "$gte": 800, "$mod": [2, 0] } },
        );
        let mut drawn = std::collections::BTreeMap::new();
        for seed in 0..1_000 {
            let (numbers, work) = sample(&database, seed);
            assert_eq!(work.plans, ["MULTI_ITERATOR"]);
            assert_eq!(work.documents, SIZE as u64);
            for number in numbers {
                *drawn.entry(number).or_insert(0.0) += 1.0;
            }
        }
        assert_eq!(drawn.len(), 500);
        // With 499 degrees of freedom, the standard deviation of this statistic is 32.
        let chi_squared: f64 = drawn
            .values()
            .map(|n: &f64| (n - 20.0) * (n - 20.0) / 20.0)
            .sum();
        assert!((370.0..630.0).contains(&chi_squared), "{chi_squared}");
    }
}

#[test]
fn sparse_or_skewed_keys_are_scanned() {
    let mut sparse = collection(false, Bson::from);
    remove(&mut sparse, &doc! { "n": { "$gte": 100, "$lt": 950 } });
    for database in [
        sparse,
        collection(true, |number| number.pow(3).into()),
        collection(true, |number| number.to_string().into()),
    ] {
        assert_eq!(sample(&database, 0).1.plans, ["COLLSCAN"]);
    }
}

#[test]
fn a_sample_falls_back_to_a_scan_when_its_lookup_budget_runs_out() {
    let database = collection(true, |number| match number {
        0 | 999 => number.into(),
        _ => (5.0 + f64::from(number) / 1_000.0).into(),
    });
    let mut scans = 0;
    for seed in 0..50 {
        let (_, work) = sample(&database, seed);
        assert_eq!(work.plans, ["MULTI_ITERATOR"]);
        scans += work.documents / 1_000;
        assert!(work.documents <= 1_000, "a document was returned twice");
    }
    assert_eq!(scans, 50);
}
