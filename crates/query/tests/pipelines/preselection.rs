//! Rows that a filter on computed fields, or a sort with a limit, rejects at little cost.

use bson::{Document, doc};

use super::saved_work::{run, separated};
use super::{case_insensitive, database};
use crate::support::Database;

const ROWS: i32 = 200;
const FIELDS: i32 = 300;

/// The rows, and the steps that they took.
fn counted(database: &Database, stages: &[Document]) -> (Vec<Document>, u64) {
    let before = document::steps::taken().unwrap_or(0);
    let rows = run(database, stages);
    (rows, document::steps::taken().unwrap_or(0) - before)
}

fn wide(n: i32) -> Document {
    let mut row = doc! { "_id": n, "n": n, "old": 0 };
    row.extend((0..FIELDS).map(|it| (format!("field_{it}"), it.into())));
    row
}

#[test]
#[rustfmt::skip]
fn a_row_that_fails_on_its_computed_fields_is_not_written() {
    let database = database(&doc! {}, (0..ROWS).map(wide));
    let half = doc! { "$multiply": ["$n", 0.5] };
    let rank = doc! { "partitionBy": { "$mod": ["$n", 2] }, "sortBy": { "n": -1 }, "output": { "r": { "$rank": {} } } };
    for (stage, filter) in [
        (doc! { "$set": { "x": &half } }, doc! { "x": 3 }),
        (doc! { "$set": { "old": &half, "n": "$$REMOVE" } }, doc! { "old": { "$lt": 1 }, "n": null }),
        (doc! { "$set": { "x": [{ "y": &half }] } }, doc! { "x.y": 3 }),
        (doc! { "$set": { "x": &half, "y": 2 } }, doc! { "$expr": { "$eq": ["$x", "$y"] } }),
        (doc! { "$set": { "x": &half } }, doc! { "x": { "$in": [1, 2] }, "$or": [{ "x": 1 }, { "n": 7 }] }),
        (doc! { "$setWindowFields": rank }, doc! { "r": 1 }),
    ] {
        let stages = [stage, doc! { "$match": filter }];
        let (rows, steps) = counted(&database, &stages);
        assert!(!rows.is_empty() && rows == run(&database, &separated(&stages)), "{stages:?}");
        assert!(steps < (ROWS * FIELDS) as u64, "{steps}: {stages:?}");
    }
}

#[test]
fn the_filter_and_the_row_get_the_same_random_value() {
    let database = database(&doc! {}, (0..ROWS).map(wide));
    let stages = [
        doc! { "$set": { "x": { "$rand": {} } } },
        doc! { "$match": { "x": { "$lt": 0.5 } } },
    ];
    // A second draw would leave a quarter of the rows.
    assert!((75..125).contains(&run(&database, &stages).len()));
}

#[test]
fn a_collated_sort_with_a_limit_keeps_the_order_of_long_texts() {
    let text = |n: i32| {
        let shared = ["a", "A", "b", "é"][n as usize % 4].repeat(n as usize * 7 % 90);
        doc! { "_id": n, "t": format!("{shared}{}{}", n * 31 % 17, "z".repeat(1_500)) }
    };
    let database = database(
        &doc! { "collation": case_insensitive() },
        (0..ROWS).map(text),
    );
    for direction in [1, -1] {
        let sort = doc! { "$sort": { "t": direction } };
        let all = run(&database, std::slice::from_ref(&sort));
        let limited = [sort, doc! { "$limit": 9 }];
        assert_eq!(run(&database, &limited), all[..9]);
        let later = [&[doc! { "$redact": "$$KEEP" }], &limited[..]].concat();
        assert_eq!(run(&database, &later), all[..9]);
    }
}
