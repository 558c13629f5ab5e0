//! A scan on cached vectors replaces an index that selects more than a few percent.
#![allow(clippy::unwrap_used)]

use bson::{Document, RawBson, doc};
use query::write::{WriteOptions, WritePlanner};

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

/// The initials of the plans of five executions, which must all have the same result.
fn plans(
    database: &mut Database,
    filter: &Document,
    value: &Document,
    between: fn(&mut Database),
) -> String {
    let stages = [
        doc! { "$match": filter },
        doc! { "$group": { "_id": null, "r": value, "n": { "$sum": 1 } } },
    ];
    let runs = [(); 5].map(|()| {
        between(database);
        measure(database, pipeline(&stages))
    });
    assert!(
        runs.iter().all(|it| it.0.len() == 1 && it.0 == runs[0].0),
        "{stages:?}"
    );
    runs.iter().map(|it| &it.1.plans[0][..1]).collect()
}

#[test]
fn repetitions_extract_vectors_in_steps_and_then_scan_them() {
    let mut database = indexed();
    let (tenth, sum, push) = (
        doc! { "k": { "$lt": 10 } },
        doc! { "$sum": "$v" },
        doc! { "$push": "$v" },
    );
    for (filter, value, expected) in [
        (&tenth, &sum, "IIICC"),
        (&doc! { "k": { "$gt": 80 } }, &sum, "CCCCC"),
        (&doc! { "k": 5 }, &sum, "IIIII"),
        // The rows of a range are in another order than the collection, and those of one key are not.
        (&tenth, &push, "IIIII"),
        (&doc! { "j": 3 }, &push, "IICCC"),
        (&doc! { "j": 3, "k": { "$lt": 20 } }, &sum, "CCCCC"),
        // No vector holds this path.
        (&tenth, &doc! { "$max": "$m.x" }, "IIIII"),
        // The scan would test every string.
        (
            &doc! { "s": { "$regex": "1" }, "k": { "$lt": 10 } },
            &sum,
            "IIIII",
        ),
        (
            &doc! { "$expr": { "$divide": [1, "$k"] }, "k": { "$gt": 80 } },
            &sum,
            "IIIII",
        ),
    ] {
        assert_eq!(
            plans(&mut database, filter, value, |_| {}),
            expected,
            "{filter} {value}"
        );
    }
}

#[test]
fn the_index_stays_while_writes_invalidate_the_vectors() {
    let write = |database: &mut Database| {
        let change = RawBson::Document(raw(&doc! { "$inc": { "other": 1 } }));
        let updates = (0..DOCUMENTS)
            .step_by(500)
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
    assert_eq!(plans(&mut database, &filter, &sum, write), "IIIII");
    assert_eq!(plans(&mut database, &filter, &sum, |_| {}), "IICCC");
    assert_eq!(plans(&mut database, &filter, &sum, write), "IIIII");
}
