//! Queries without a limit of their own read from an ordered index if their first rows are wanted
//! early, unless that could make the whole result much slower.

use std::sync::Arc;

use bson::{Document, doc};
use query::Interrupt;

use super::{Meter, Work, database, measure};
use crate::support::{Database, pipeline, raw};

const ORDERS: i32 = 6_000;

fn orders() -> Database {
    let order = |n| doc! { "_id": n, "at": n, "user": n % 100, "tenant": n % 10, "xs": [n, n], "is_new": n > 5_000 };
    let mut database = database(&doc! {}, (0..ORDERS).map(order));
    for key in [
        doc! { "at": 1 },
        doc! { "tenant": 1 },
        doc! { "is_new": 1 },
        doc! { "user": 1, "at": -1 },
    ] {
        let index = doc! { "name": key.to_string(), "key": key };
        database.create_index(raw(&index)).unwrap();
    }
    database
}

/// The work for the first row.
fn first_row(database: &Database, stages: &[Document]) -> Work {
    let (meter, mut request) = (Arc::new(Meter::default()), pipeline(stages));
    request.interrupt = Interrupt::of(Arc::clone(&meter));
    let mut rows = query::aggregate(&database.reader().snapshot(), request).unwrap();
    rows.next().unwrap().unwrap();
    drop(rows);
    meter.0.lock().unwrap().clone()
}

#[test]
fn a_cursor_streams_if_most_documents_match() {
    let database = orders();
    let sort = doc! { "$sort": { "at": -1 } };
    let tenants = |count: i32| doc! { "$match": { "tenant": { "$lt": count } } };
    let group = doc! { "$group": { "_id": "$user", "xs": { "$push": "$xs" } } };
    for (stages, plan) in [
        (vec![tenants(9), sort.clone()], "IXSCAN { at"),
        (
            vec![tenants(9), sort.clone(), doc! { "$unwind": "$xs" }],
            "IXSCAN { at",
        ),
        (vec![tenants(2), sort.clone()], "IXSCAN { tenant"),
        // The newest orders all match, but no others do.
        (
            vec![doc! { "$match": { "is_new": true } }, sort.clone()],
            "IXSCAN { is_new",
        ),
        (vec![tenants(9), sort.clone(), group], "IXSCAN { tenant"),
    ] {
        let work = first_row(&database, &stages);
        assert!(work.plans[0].starts_with(plan), "{work:?}: {stages:?}");
    }
}

#[test]
fn a_later_limit_ends_an_ordered_scan() {
    let database = orders();
    let start = [
        doc! { "$match": { "tenant": { "$in": [1, 2] } } },
        doc! { "$sort": { "at": -1 } },
    ];
    let join = doc! { "from": "things", "localField": "user", "foreignField": "_id", "as": "u" };
    let rank = doc! { "partitionBy": "$user", "sortBy": { "at": -1 }, "output": { "rank": { "$rank": {} } } };
    let unwound = [doc! { "$lookup": join }, doc! { "$unwind": "$u" }];
    for mut stages in [
        [&start[..], &unwound].concat(),
        [
            &start[..],
            &[doc! { "$unwind": "$xs" }, doc! { "$skip": 5 }],
        ]
        .concat(),
        vec![doc! { "$setWindowFields": rank }],
    ] {
        // No optimization crosses the first of these.
        let unplanned = [
            &[doc! { "$redact": "$$KEEP" }, doc! { "$skip": 0 }],
            &stages[..],
        ]
        .concat();
        let (all, _) = measure(&database, pipeline(&unplanned));
        stages.push(doc! { "$limit": 20 });
        let (page, work) = measure(&database, pipeline(&stages));
        assert_eq!(page, all[..20], "{stages:?}");
        assert!(work.documents < 300, "{work:?}: {stages:?}");
    }
}

#[test]
fn the_selective_index_stays_if_an_ordered_scan_would_cost_more() {
    let database = orders();
    let sort = doc! { "$sort": { "at": 1 } };
    let total = doc! { "sortBy": { "at": 1 }, "output": { "n": { "$count": {} } } };
    let covered = doc! { "$project": { "_id": 0, "at": 1 } };
    for (stages, plan) in [
        (
            vec![
                doc! { "$match": { "tenant": 1 } },
                doc! { "$setWindowFields": total },
                doc! { "$limit": 10 },
            ],
            "IXSCAN { tenant",
        ),
        (
            vec![doc! { "$match": { "user": { "$lt": 90 } } }, sort, covered],
            "IXSCAN { user",
        ),
    ] {
        let work = first_row(&database, &stages);
        assert!(work.plans[0].starts_with(plan), "{work:?}: {stages:?}");
    }
}

#[test]
fn a_partitioned_window_uses_an_index_only_for_a_limit_and_for_whole_fields() {
    let database = orders();
    for (input, last, plan) in [
        ("$xs", doc! { "$limit": 20 }, "IXSCAN { user"),
        ("$xs.a", doc! { "$limit": 20 }, "COLLSCAN"),
        ("$xs", doc! { "$skip": 0 }, "COLLSCAN"),
        ("$xs", doc! { "$match": { "n": { "$ne": 1 } } }, "COLLSCAN"),
        ("$xs", doc! { "$sort": { "n": 1 } }, "COLLSCAN"),
    ] {
        let window = doc! { "partitionBy": "$user", "sortBy": { "at": -1 }, "output": { "n": { "$push": input } } };
        let stages = [
            doc! { "$setWindowFields": window },
            doc! { "$project": { "n": 1 } },
            last,
        ];
        let work = first_row(&database, &stages);
        assert!(work.plans[0].starts_with(plan), "{work:?}: {stages:?}");
    }
}

#[test]
fn a_partial_index_is_read_whole_only_if_it_omits_most_documents() {
    for (every, plan) in [(100, "IXSCAN"), (1, "COLLSCAN")] {
        let order = |n: i32| {
            if n % every == 0 {
                doc! { "token": n }
            } else {
                doc! {}
            }
        };
        let mut database = database(&doc! {}, (0..ORDERS).map(order));
        let filter = doc! { "token": { "$exists": true } };
        let index =
            doc! { "name": "token", "key": { "token": 1 }, "partialFilterExpression": &filter };
        database.create_index(raw(&index)).unwrap();
        let work = first_row(&database, &[doc! { "$match": filter }]);
        assert!(work.plans[0].starts_with(plan), "{work:?}");
    }
}
