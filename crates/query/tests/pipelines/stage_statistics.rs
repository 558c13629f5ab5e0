//! The rows, time and executor that `explain` reports for each stage.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bson::{Bson, Document, doc};
use query::{ExplainRequest, ExplainedCommand, Verbosity};

use super::database;
use crate::support::{pipeline, raw};

/// Explains `stages` on ten documents, with a clock on which each reading takes a millisecond.
fn explain(stages: &[Document], writing: Option<Document>, verbosity: Verbosity) -> Document {
    let database = database(&doc! {}, (0..10).map(|id| doc! { "_id": id, "a": [1, 2] }));
    let request = ExplainRequest {
        explained: ExplainedCommand::Aggregate(
            super::from_client(stages),
            writing.as_ref().map(raw),
        ),
        verbosity,
    };
    let readings = AtomicU64::new(0);
    let stopwatch = Arc::new(move || readings.fetch_add(1_000_000, Ordering::Relaxed));
    query::explain_timed(&database.reader().snapshot(), request, stopwatch).unwrap()
}

fn stages_of(explained: &Document) -> impl Iterator<Item = &Document> {
    explained
        .get_array("stages")
        .unwrap()
        .iter()
        .map(|it| it.as_document().unwrap())
}

fn returned(explained: &Document) -> String {
    let shown = |it: &Document| {
        format!(
            "{} {}",
            it.keys().next().unwrap(),
            it.get_i64("nReturned").unwrap()
        )
    };
    Vec::from_iter(stages_of(explained).map(shown)).join(", ")
}

#[test]
fn each_stage_reports_its_rows_and_the_time_up_to_it() {
    let unwind = doc! { "$unwind": "$a" };
    let join = doc! { "$lookup": { "from": "things", "localField": "_id", "foreignField": "a", "as": "j" } };
    for (stages, expected) in [
        (
            vec![unwind.clone(), doc! { "$match": { "a": 2 } }],
            "$cursor 10, $unwind 20, $match 10",
        ),
        (
            vec![unwind.clone(), doc! { "$limit": 3 }],
            "$cursor 2, $unwind 3, $limit 3",
        ),
        (
            vec![join, doc! { "$unwind": "$j" }, doc! { "$count": "n" }],
            "$cursor 10, $lookup 20, $unwind 20, $count 1",
        ),
        (
            vec![doc! { "$count": "n" }, doc! { "$match": { "n": 10 } }],
            "$cursor 1, $match 1",
        ),
        (
            vec![doc! { "$sample": { "size": 4 } }, unwind.clone()],
            "$cursor 10, $sample 4, $unwind 8",
        ),
    ] {
        let explained = explain(&stages, None, Verbosity::ExecutionStats);
        assert_eq!(returned(&explained), expected);
        let times = Vec::from_iter(
            stages_of(&explained).map(|it| it.get_i64("executionTimeMillisEstimate").unwrap()),
        );
        assert!(
            times.is_sorted() && times[0] > 0 && times.last() > times.first(),
            "{times:?}"
        );
        assert_eq!(
            stages_of(&explained)
                .last()
                .unwrap()
                .get_str("executor")
                .unwrap(),
            "interpreter"
        );
        assert!(
            stages_of(&explain(&stages, None, Verbosity::QueryPlanner)).all(|it| it.len() == 1)
        );
    }
}

#[test]
fn a_stage_that_fails_or_writes_still_gets_a_plan() {
    let failing = doc! { "$set": { "b": { "$divide": [1, { "$subtract": ["$_id", 4] }] } } };
    let explained = explain(
        &[failing],
        Some(doc! { "$out": "other" }),
        Verbosity::ExecutionStats,
    );
    assert_eq!(returned(&explained), "$cursor 5, $set 4, $out 0");
    assert!(!explained.get_bool("executionSuccess").unwrap());
    assert!(
        explained
            .get_str("errorMessage")
            .unwrap()
            .contains("divide by zero")
    );
}

/// The sequences and coalescences of MongoDB's page "Aggregation Pipeline Optimization".
#[test]
fn the_optimized_stages_are_shown() {
    let (sort, set) = (
        doc! { "$sort": { "a": 1 } },
        doc! { "$set": { "b": { "$abs": "$a" } } },
    );
    let (on_a, on_b) = (doc! { "$match": { "a": 1 } }, doc! { "$match": { "b": 1 } });
    let (project, redact) = (
        doc! { "$project": { "a": 1 } },
        doc! { "$redact": "$$DESCEND" },
    );
    let (skip, limit) = (|n: i64| doc! { "$skip": n }, |n: i64| doc! { "$limit": n });
    let both = doc! { "$match": { "$and": [{ "a": 1 }, { "a": { "$gt": 0 } }] } };
    for (written, expected) in [
        (
            vec![&set, &doc! { "$match": { "a": 1, "b": 1 } }],
            vec![&on_a, &set, &on_b],
        ),
        (vec![&sort, &on_a], vec![&on_a, &sort]),
        (vec![&redact, &on_a], vec![&on_a, &redact, &on_a]),
        (vec![&project, &skip(5)], vec![&skip(5), &project]),
        (
            vec![&sort, &project, &limit(5)],
            vec![&sort, &limit(5), &project],
        ),
        (vec![&limit(100), &limit(10)], vec![&limit(10)]),
        (vec![&skip(5), &skip(2)], vec![&skip(7)]),
        (
            vec![&on_a, &doc! { "$match": { "a": { "$gt": 0 } } }],
            vec![&both],
        ),
    ] {
        // This stage keeps the others out of the leading find.
        let stages = Vec::from_iter(
            [&doc! { "$unwind": "$a" }]
                .into_iter()
                .chain(written)
                .cloned(),
        );
        let explained = explain(&stages, None, Verbosity::QueryPlanner);
        assert_eq!(
            Vec::from_iter(stages_of(&explained).skip(2)),
            expected,
            "{stages:?}"
        );
    }
}

#[test]
fn stages_that_run_on_vectors_report_the_same_rows() {
    // The last document has a value that sends its batch to the interpreter.
    let value = |id: i32| {
        if id == 3_499 {
            Bson::MinKey
        } else {
            (id % 4).into()
        }
    };
    let documents = (0..3_500).map(|id| doc! { "_id": id, "k": value(id), "a": [1, 2, 3] });
    let mut database = database(&doc! {}, documents);
    database
        .create_index(raw(&doc! { "key": { "a": 1 }, "name": "a" }))
        .unwrap();
    for (filter, scan) in [
        (doc! { "k": { "$ne": 0 } }, "batch"),
        (doc! { "a": 2, "k": { "$ne": 0 } }, "interpreter"),
    ] {
        let stages = [
            doc! { "$match": filter },
            doc! { "$unwind": "$a" },
            doc! { "$match": { "a": { "$gt": 1 } } },
            doc! { "$group": { "_id": "$k", "sum": { "$sum": "$a" } } },
            doc! { "$sort": { "sum": 1 } },
        ];
        let request = ExplainRequest {
            explained: ExplainedCommand::Aggregate(pipeline(&stages), None),
            verbosity: Verbosity::ExecutionStats,
        };
        let explained = query::explain(&database.reader().snapshot(), request).unwrap();
        assert_eq!(
            returned(&explained),
            "$cursor 2625, $unwind 7875, $match 5250, $group 4, $sort 4"
        );
        let executors =
            Vec::from_iter(stages_of(&explained).map(|it| it.get_str("executor").unwrap()));
        assert_eq!(executors, [scan, "batch", "batch", "batch", "interpreter"]);
    }
}
