//! A scan on cached vectors replaces an index that selects more than a few percent.
#![allow(clippy::unwrap_used)]

use bson::{Document, RawBson, doc};
use writes::{WriteOptions, WritePlanner};

use crate::pipelines::{database, measure};
use crate::support::{Database, namespace, pipeline, raw, update_one};

const DOCUMENTS: i32 = 6_000;

fn indexed() -> Database {
    let item = |n: i32| doc! { "_id": n, "k": n % 100, "j": n % 7, "v": n, "m": [{ "x": 1 }], "s": n.to_string() };
    let mut database = database(&doc! {}, (0..DOCUMENTS).map(item));
    for field in ["k", "j"] {
        database
            .create_index(raw(&doc! { "key": { field: 1 }, "name": field }))
            .unwrap();
    }
    database
}

fn report(filter: &Document, value: &Document) -> [Document; 2] {
    [
        doc! { "$match": filter },
        doc! { "$group": { "_id": null, "r": value, "n": { "$sum": 1 } } },
    ]
}

/// The initial of the plan.
fn plan(database: &Database, stages: &[Document]) -> String {
    measure(database, pipeline(stages)).1.plans[0][..1].to_owned()
}

/// Caches the vectors of the fields that the tests use, with scans that no index serves.
fn cache_vectors(database: &Database) {
    let sums =
        doc! { "_id": "$s", "k": { "$sum": "$k" }, "j": { "$sum": "$j" }, "v": { "$sum": "$v" } };
    for _ in 0..2 {
        assert_eq!(plan(database, &[doc! { "$group": &sums }]), "C");
    }
}

#[test]
fn cached_vectors_replace_an_unselective_index() {
    let (cold, warm) = (indexed(), indexed());
    cache_vectors(&warm);
    let (tenth, sum, push) = (
        doc! { "k": { "$lt": 10 } },
        doc! { "$sum": "$v" },
        doc! { "$push": "$v" },
    );
    for (filter, value, expected) in [
        (&tenth, &sum, "C"),
        (&doc! { "k": { "$gt": 80 } }, &sum, "C"),
        (&doc! { "k": 5 }, &sum, "I"),
        // The rows of a range are in another order than the collection, and those of one key are not.
        (&tenth, &push, "I"),
        (&doc! { "j": 3 }, &push, "C"),
        (&doc! { "j": 3, "k": { "$lt": 20 } }, &sum, "C"),
        // No vector holds this path.
        (&tenth, &doc! { "$max": "$m.x" }, "I"),
        // The scan would test every string.
        (
            &doc! { "s": { "$regex": "1" }, "k": { "$lt": 10 } },
            &sum,
            "I",
        ),
        (
            &doc! { "$expr": { "$divide": [1, "$k"] }, "k": { "$gt": 80 } },
            &sum,
            "I",
        ),
    ] {
        let stages = report(filter, value);
        let rows = |database| measure(database, pipeline(&stages)).0;
        assert_eq!(rows(&cold), rows(&warm));
        assert_eq!(
            [plan(&cold, &stages), plan(&warm, &stages)],
            ["I", expected],
            "{stages:?}"
        );
    }
}

#[test]
fn the_index_returns_only_if_many_writes_invalidate_the_vectors() {
    let write = |database: &mut Database, step: usize| {
        let change = RawBson::Document(raw(&doc! { "$inc": { "other": 1 } }));
        let updates = (0..DOCUMENTS)
            .step_by(step)
            .map(|id| update_one(&doc! { "_id": id }, change.clone()));
        database
            .write(WritePlanner::update(
                WriteOptions::new(namespace()),
                updates.collect(),
            ))
            .unwrap();
    };
    let (mut database, filter, sum) = (
        indexed(),
        doc! { "k": { "$lt": 10 } },
        doc! { "$sum": "$v" },
    );
    let stages = report(&filter, &sum);
    cache_vectors(&database);
    assert_eq!(plan(&database, &stages), "C");
    write(&mut database, 500);
    assert_eq!(plan(&database, &stages), "C");
    write(&mut database, 3);
    assert_eq!(plan(&database, &stages), "I");
}
