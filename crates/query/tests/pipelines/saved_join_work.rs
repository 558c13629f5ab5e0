//! Joins whose work must follow their result, and whose shortcuts must not change it.

use bson::{Document, doc};

use query_language::resources::MemoryPool;

use super::saved_work::{orders, run, separated};
use super::{database, measure};
use crate::support::{pipeline, rows};

#[test]
fn any_uncorrelated_start_runs_once_unless_a_run_would_read_only_part_of_it() {
    let database = orders();
    let is_mine = doc! { "$eq": ["$user", "$$u"] };
    let (mine, marked) = (
        doc! { "$match": { "$expr": &is_mine } },
        doc! { "$set": { "mine": &is_mine } },
    );
    let rank = doc! { "$setWindowFields": { "sortBy": { "_id": -1 }, "output": { "rank": { "$rank": {} } } } };
    let late = doc! { "$match": { "m.x": { "$gt": 900 } } };
    let top = [doc! { "$sort": { "m.x": -1 } }, doc! { "$limit": 30 }];
    for (stages, documents_max) in [
        (vec![late.clone(), marked.clone()], 2_100),
        (vec![marked.clone(), late.clone()], 2_100),
        ([&top[..], std::slice::from_ref(&mine)].concat(), 2_100),
        ([&top[..], &[mine.clone(), top[0].clone()]].concat(), 2_100),
        (
            vec![rank.clone(), mine.clone(), doc! { "$limit": 1 }],
            2_100,
        ),
        (vec![rank, mine.clone(), top[0].clone()], 2_100),
        (vec![doc! { "$unwind": "$m" }, mine.clone()], 2_100),
        // The index serves the join's condition.
        (vec![doc! { "$set": { "a": 1 } }, mine.clone()], 600),
        (
            vec![doc! { "$unwind": "$m" }, mine, doc! { "$limit": 1 }],
            200,
        ),
    ] {
        let join = |stages: &[Document]| {
            let join =
                doc! { "from": "things", "let": { "u": "$_id" }, "as": "o", "pipeline": stages };
            measure(
                &database,
                pipeline(&[doc! { "$limit": 10 }, doc! { "$lookup": join }]),
            )
        };
        let (found, work) = join(&stages);
        // A variable in the first stage leaves no start.
        let correlated =
            doc! { "$redact": { "$cond": [{ "$gte": ["$$u", 0] }, "$$KEEP", "$$PRUNE"] } };
        let (expected, _) = join(&[&[correlated], &separated(&stages)[..]].concat());
        assert!(found == expected, "{stages:?}");
        assert!(work.documents <= documents_max, "{work:?}: {stages:?}");
    }
}

#[test]
fn a_start_that_streams_is_read_only_as_far_as_the_first_rows_need() {
    let database = orders();
    let (ordered, marked) = (
        doc! { "$sort": { "_id": -1 } },
        doc! { "$set": { "u": "$$u" } },
    );
    for stages in [
        vec![ordered.clone(), marked.clone()],
        vec![ordered.clone(), doc! { "$set": { "a": 1 } }, marked.clone()],
        vec![
            ordered.clone(),
            doc! { "$unionWith": "things" },
            marked.clone(),
        ],
        vec![
            doc! { "$setWindowFields": { "sortBy": { "_id": 1 }, "output": { "r": { "$rank": {} } } } },
            marked.clone(),
        ],
        vec![ordered, doc! { "$limit": 900 }, marked.clone()],
        vec![doc! { "$skip": 1 }, marked],
    ] {
        let join =
            doc! { "from": "things", "let": { "u": "$_id" }, "as": "o", "pipeline": &stages };
        let first = [
            doc! { "$lookup": join },
            doc! { "$unwind": "$o" },
            doc! { "$limit": 1 },
        ];
        let (found, work) = measure(&database, pipeline(&first));
        assert!(
            found.len() == 1 && work.documents < 10,
            "{work:?}: {stages:?}"
        );
    }
}

#[test]
fn large_rows_of_a_start_give_the_same_matches_whether_or_not_they_fit_the_cache() {
    let row = |n| doc! { "_id": n, "user": n % 7, "text": "x".repeat(4_000), "m": { "x": n % 3 } };
    let database = database(&doc! {}, (0..60).map(row));
    let is_mine = doc! { "$eq": ["$user", "$$u"] };
    let (mine, marked) = (
        doc! { "$match": { "$expr": &is_mine } },
        doc! { "$set": { "m.mine": &is_mine } },
    );
    let start = [doc! { "$sort": { "_id": -1 } }, doc! { "$limit": 50 }];
    let join = |stages: &[Document], pool_bytes| {
        let join = doc! { "from": "things", "let": { "u": "$_id" }, "as": "o", "pipeline": stages };
        let mut request = pipeline(&[doc! { "$limit": 9 }, doc! { "$lookup": join }]);
        request.context = request.context.with_memory(MemoryPool::new(pool_bytes));
        measure(&database, request).0
    };
    for rest in [
        vec![mine.clone()],
        vec![mine.clone(), doc! { "$skip": 1 }, doc! { "$limit": 2 }],
        vec![marked.clone(), doc! { "$match": { "m.mine": true } }],
        vec![
            marked.clone(),
            doc! { "$match": { "m": { "x": 1, "mine": true } } },
        ],
        vec![
            marked,
            doc! { "$unset": "user" },
            doc! { "$match": { "m.mine": false, "user": null } },
        ],
        vec![
            mine,
            doc! { "$match": { "text": { "$ne": "" } } },
            doc! { "$sort": { "m.x": 1 } },
        ],
    ] {
        let stages = [&start[..], &rest].concat();
        let correlated =
            doc! { "$redact": { "$cond": [{ "$gte": ["$$u", 0] }, "$$KEEP", "$$PRUNE"] } };
        let expected = join(&[&[correlated], &separated(&stages)[..]].concat(), 1 << 30);
        for pool_bytes in [1 << 30, 0] {
            assert!(
                join(&stages, pool_bytes) == expected,
                "{pool_bytes}: {rest:?}"
            );
        }
    }
    // One draw decides each row, so about half of the 450 pass, and not a quarter.
    let drawn = doc! { "$match": { "$expr": { "$lt": [{ "$add": [{ "$rand": {} }, { "$multiply": ["$$u", 0] }] }, 0.5] } } };
    let found = join(&[&start[..], &[drawn]].concat(), 1 << 30);
    let passed: usize = found
        .iter()
        .map(|it| it.get_array("o").unwrap().len())
        .sum();
    assert!((170..280).contains(&passed), "{passed}");
}

#[test]
fn a_cached_start_displaces_no_cheaper_access() {
    let database = orders();
    let (shifted, sort) = (
        doc! { "$add": ["$state", "$$u"] },
        doc! { "$sort": { "user": 1, "state": 1 } },
    );
    let restriction = [doc! { "$unwind": "$o" }, doc! { "$match": { "o._id": 5 } }];
    for (stages, after, documents_max) in [
        (
            vec![
                doc! { "$match": { "m.x": { "$gte": 0 } } },
                doc! { "$set": { "d": &shifted } },
            ],
            &restriction[..],
            20,
        ),
        (
            vec![
                sort,
                doc! { "$group": { "_id": "$user", "d": { "$first": &shifted } } },
            ],
            &[],
            300,
        ),
    ] {
        let join =
            doc! { "from": "things", "let": { "u": "$_id" }, "as": "o", "pipeline": &stages };
        let all = [&[doc! { "$limit": 10 }, doc! { "$lookup": join }], after].concat();
        let (found, work) = measure(&database, pipeline(&all));
        assert!(
            found.len() == 10 && work.documents <= documents_max,
            "{work:?}: {stages:?}"
        );
    }
}

#[test]
fn a_cached_start_keeps_only_the_fields_that_are_read() {
    let database = database(
        &doc! {},
        (0..20).map(|n| doc! { "_id": n, "body": "x".repeat(50_000) }),
    );
    let stages = [
        doc! { "$limit": 15 },
        doc! { "$match": { "$expr": { "$eq": ["$_id", "$$u"] } } },
    ];
    let join =
        doc! { "from": "things", "let": { "u": "$_id" }, "as": "o", "pipeline": stages.to_vec() };
    let (all, mut found) = (
        [
            doc! { "$lookup": join },
            doc! { "$project": { "o._id": 1 } },
        ],
        Vec::new(),
    );
    let bytes = allocation_counter::measure(|| found = run(&database, &all)).bytes_total;
    let row = |n: i32| doc! { "_id": n, "o": Vec::from_iter((n < 15).then(|| doc! { "_id": n })) };
    assert_eq!(found, Vec::from_iter((0..20).map(row)));
    assert!(bytes < 5_000_000, "{bytes}");
}

#[test]
fn a_filter_after_a_join_reaches_the_index_unless_rows_depend_on_other_matches() {
    let database = orders();
    let join = doc! { "$lookup": { "from": "things", "localField": "_id", "foreignField": "user", "as": "o" } };
    for (options, filter, examined, plans) in [
        (doc! {}, doc! { "o.state": 5 }, 10 + 10, 11),
        (
            doc! {},
            doc! { "o.state": { "$lt": 2 }, "o.m.x": { "$gt": 4 }, "state": 0 },
            10 + 20,
            11,
        ),
        (
            doc! { "preserveNullAndEmptyArrays": true },
            doc! { "o.state": 5 },
            10 + 10,
            11,
        ),
        (
            doc! { "preserveNullAndEmptyArrays": true },
            doc! { "o.state": { "$in": [null, 99] } },
            10 + 500,
            2,
        ),
        (
            doc! { "includeArrayIndex": "i" },
            doc! { "o.state": 5 },
            10 + 500,
            2,
        ),
        // No index would skip the other matches, so planning each query would not pay.
        (doc! {}, doc! { "o.m.x": 25 }, 10 + 500, 2),
    ] {
        let mut unwind = doc! { "path": "$o" };
        unwind.extend(options);
        let stages = [
            doc! { "$limit": 10 },
            join.clone(),
            doc! { "$unwind": unwind },
            doc! { "$match": filter },
        ];
        let (found, work) = measure(&database, pipeline(&stages));
        assert_eq!(found, run(&database, &separated(&stages)), "{stages:?}");
        assert_eq!(
            (work.documents, work.plans.len()),
            (examined, plans),
            "{stages:?}"
        );
    }
}

#[test]
fn a_join_on_a_computed_field_computes_it_once_unless_a_limit_saves_more() {
    let database = database(&doc! {}, (0..100).map(|n| doc! { "_id": n }));
    let computed = doc! { "$set": { "key": { "$mod": ["$_id", 10] } } };
    let equal = doc! { "$match": { "$expr": { "$eq": ["$key", "$$u"] } } };
    for (last, matches, documents) in [
        (doc! { "$unset": "key" }, 10, 2 * 100),
        (doc! { "$limit": 1 }, 1, 1 + 2 + 3 + 4 + 5),
        (doc! { "$match": { "_id": { "$lt": 10 } } }, 1, 2 * 10),
    ] {
        let join = doc! { "from": "things", "let": { "u": "$_id" }, "as": "o", "pipeline": [&computed, &equal, &last] };
        let ids = doc! { "$project": { "o": "$o._id" } };
        let (found, work) = measure(
            &database,
            pipeline(&[doc! { "$limit": 5 }, doc! { "$lookup": join }, ids]),
        );
        let row =
            |n: i32| doc! { "_id": n, "o": Vec::from_iter((0..matches).map(|it| n + 10 * it)) };
        assert_eq!(
            (found, work.documents),
            (Vec::from_iter((0..5).map(row)), 5 + documents),
            "{last}"
        );
    }
}

#[test]
fn an_uncorrelated_start_does_not_fail_on_a_group_that_the_join_filters_out() {
    let database = database(&doc! {}, (0..3).map(|n| doc! { "_id": n, "k": n }));
    let start = doc! { "$group": { "_id": "$k", "q": { "$sum": { "$divide": [1, "$k"] } } } };
    let alone = pipeline(std::slice::from_ref(&start));
    assert!(rows(query::aggregate(&database.reader().snapshot(), alone)).is_err());
    let stages = vec![
        start,
        doc! { "$match": { "_id": 2 } },
        doc! { "$set": { "u": "$$u" } },
    ];
    let join = doc! { "from": "things", "let": { "u": "$_id" }, "as": "o", "pipeline": stages };
    let result = doc! { "$replaceWith": { "$first": "$o" } };
    let found = run(&database, &[doc! { "$lookup": join }, result]);
    assert_eq!(
        found,
        [0, 1, 2].map(|u| doc! { "_id": 2, "q": 0.5, "u": u })
    );
}
