//! The work of unions, and of the sparse, partial, multikey and ordered scans that compete with them.
#![allow(clippy::unwrap_used)]

use bson::{Document, bson, doc};
use writes::{InsertRequest, WriteOptions, WritePlanner};

use crate::pipelines::{database, measure};
use crate::support::{Database, namespace, pipeline, raw};

fn with_indexes(specs: &[Document]) -> Database {
    let item = |n: i32| {
        let mut item = doc! { "n": n, "k": n % 4, "c": n % 100, "rare": i32::from(n % 200 == 0), "tags": [n % 10, 10], "m": [{ "x": n % 4, "y": n }] };
        item.extend((n < 5).then(|| ("in".to_owned(), bson!({ "x": n }))));
        item
    };
    let mut database = database(&doc! {}, (0..1_000).map(item));
    for (number, mut spec) in specs.iter().cloned().enumerate() {
        spec.insert("name", number.to_string());
        database.create_index(raw(&spec)).unwrap();
    }
    database
}

fn with_keys<const N: usize>(keys: [Document; N]) -> Database {
    with_indexes(&keys.map(|key| doc! { "key": key }))
}

/// The numbers of rows returned, keys examined and documents examined.
fn work(database: &Database, filter: &Document, rest: &[Document]) -> [u64; 3] {
    let stages = [&[doc! { "$match": filter }], rest].concat();
    let (found, work) = measure(database, pipeline(&stages));
    [found.len() as u64, work.keys, work.documents]
}

fn page(skip: i32, limit: i32) -> [Document; 3] {
    [
        doc! { "$sort": { "n": 1 } },
        doc! { "$skip": skip },
        doc! { "$limit": limit },
    ]
}

#[test]
fn a_sparse_index_serves_not_null_until_a_document_that_it_omits_has_an_array() {
    let filter = doc! { "in.x": { "$ne": null } };
    for array in [bson!([]), bson!([1]), bson!([[{ "x": 1 }]])] {
        let mut database = with_indexes(&[doc! { "key": { "in.x": 1 }, "sparse": true }]);
        assert_eq!(work(&database, &filter, &[]), [5, 5, 5]);
        let documents = vec![raw(&doc! { "in": array })];
        database
            .write(WritePlanner::insert(
                WriteOptions::new(namespace()),
                InsertRequest { documents },
            ))
            .unwrap();
        assert_eq!(work(&database, &filter, &[]), [6, 0, 1_001]);
    }
}

#[test]
fn a_disjunction_in_elem_match_is_split_if_it_is_selective() {
    let database = with_keys([doc! { "m.x": 1, "m.y": 1 }]);
    let either =
        |left: Document, right: Document| doc! { "m": { "$elemMatch": { "$or": [left, right] } } };
    let narrow = either(doc! { "x": 0, "y": { "$lt": 12 } }, doc! { "x": 1, "y": 5 });
    assert_eq!(work(&database, &narrow, &[]), [4, 4, 4]);
    let wide = either(doc! { "x": { "$lt": 2 } }, doc! { "x": 3 });
    assert_eq!(work(&database, &wide, &[]), [750, 0, 1_000]);
}

#[test]
fn a_union_fetches_only_for_the_branches_that_need_documents() {
    let database = with_keys([doc! { "k": 1, "n": 1 }, doc! { "c": 1, "n": 1 }]);
    let only_n = [doc! { "$project": { "_id": 0, "n": 1 } }];
    let exact = doc! { "$or": [{ "k": 3 }, { "c": 0 }] };
    assert_eq!(work(&database, &exact, &only_n), [260, 260, 0]);
    let mixed = doc! { "$or": [{ "k": { "$gt": 2 } }, { "c": 0, "rare": 1 }] };
    assert_eq!(work(&database, &mixed, &only_n), [255, 260, 10]);
    assert_eq!(work(&database, &mixed, &page(0, 3)), [3, 260, 10 + 2]);
}

#[test]
fn a_nested_disjunction_tries_exclusions_beside_any_number_of_branches() {
    let database = with_keys([doc! { "k": 1 }, doc! { "n": 1 }, doc! { "rare": 1 }]);
    let list = Vec::from_iter((0..40).map(|it| doc! { "k": it * 4 }));
    let nested =
        doc! { "$and": [{ "$or": list }, { "$or": [{ "rare": { "$ne": 0 } }, { "n": 40 }] }] };
    for others in [1, 20] {
        let branches = Vec::from_iter(
            (1..=others)
                .map(|n| doc! { "n": n })
                .chain([nested.clone()]),
        );
        assert_eq!(
            work(&database, &doc! { "$or": branches }, &[]),
            [6 + others as u64; 3]
        );
    }
}

#[test]
fn an_ordered_scan_that_ends_before_a_distant_limit_beats_a_longer_union() {
    let database = with_keys([doc! { "k": 1, "n": 1 }, doc! { "c": 1 }, doc! { "rare": 1 }]);
    let filter = doc! { "k": 1, "$or": [{ "c": { "$lt": 60 } }, { "rare": 1 }] };
    assert_eq!(work(&database, &filter, &page(500, 1)), [0, 250, 250]);
}

#[test]
fn a_partial_index_decides_only_the_conditions_that_its_filter_implies() {
    let database = with_indexes(&[
        doc! { "key": { "c": 1, "n": 1 }, "partialFilterExpression": { "k": { "$gte": 2 } } },
    ]);
    for (least, documents) in [(2, 3), (3, 40)] {
        let filter = doc! { "c": { "$lt": 8 }, "k": { "$gte": least } };
        assert_eq!(work(&database, &filter, &page(0, 3)), [3, 40, documents]);
    }
}

#[test]
fn a_wildcard_index_counts_array_members_and_sorts_its_keys() {
    let database = with_keys([doc! { "$**": 1 }]);
    assert_eq!(
        work(
            &database,
            &doc! { "tags": { "$in": [1, 2] } },
            &[doc! { "$count": "n" }]
        ),
        [1, 200, 0]
    );
    let filter = doc! { "$or": [{ "n": { "$lt": 200 } }, { "c": 99 }] };
    assert_eq!(work(&database, &filter, &page(0, 3)), [3, 210, 8 + 3]);
}

#[test]
fn a_group_uses_the_scalar_field_of_a_multikey_index() {
    let database = with_keys([doc! { "k": 1, "tags": 1 }]);
    let distinct = [
        doc! { "$sort": { "k": 1 } },
        doc! { "$group": { "_id": "$k" } },
    ];
    assert_eq!(work(&database, &doc! {}, &distinct), [4, 52, 0]);
    let one = [
        doc! { "$group": { "_id": "$k", "n": { "$sum": 1 } } },
        doc! { "$match": { "_id": 1 } },
    ];
    assert_eq!(work(&database, &doc! {}, &one), [1, 500, 0]);
}

#[test]
fn a_collection_scan_does_not_replace_a_long_branch_that_fetches_nothing() {
    let mut database = database(
        &doc! {},
        (0..4_000).map(|n| doc! { "n": n, "c": n, "k": 1 }),
    );
    for field in ["n", "c"] {
        database
            .create_index(raw(&doc! { "key": { field: 1 }, "name": field }))
            .unwrap();
    }
    let filter = doc! { "$or": [{ "n": { "$gte": 2_000 } }, { "c": 1, "k": 1 }] };
    assert_eq!(
        work(&database, &filter, &[doc! { "$count": "n" }]),
        [1, 2_001, 1]
    );
    assert_eq!(work(&database, &filter, &page(0, 3)), [3, 2_001, 3]);
}

#[test]
fn a_covered_branch_on_a_partial_index_keeps_the_arrays_of_other_branches() {
    let mut database = with_indexes(&[doc! { "key": { "n": 1 } }]);
    let spec = doc! { "name": "partial", "key": { "k": 1, "m.y": 1 }, "partialFilterExpression": { "k": 9 } };
    database.create_index(raw(&spec)).unwrap();
    let stages = [
        doc! { "$match": { "$or": [{ "k": 9 }, { "n": 5 }] } },
        doc! { "$project": { "_id": 0, "m.y": 1 } },
    ];
    let (found, work) = measure(&database, pipeline(&stages));
    assert_eq!(
        (found, work.documents),
        (vec![doc! { "m": [{ "y": 5 }] }], 1)
    );
}

#[test]
fn a_sparse_index_of_a_shared_condition_is_scanned_once() {
    let database = with_indexes(&[doc! { "key": { "n": 1 }, "sparse": true }]);
    let filter = doc! { "n": { "$lt": 100 }, "$or": [{ "k": 1 }, { "c": 2 }, { "rare": 1 }] };
    assert_eq!(work(&database, &filter, &[]), [27, 100, 100]);
}

#[test]
fn redundant_branches_are_not_read() {
    let database = with_keys([doc! { "k": 1 }, doc! { "n": 1 }]);
    let implied = doc! { "k": 3, "$or": [{ "c": 7 }, { "k": { "$gt": 1 } }] };
    assert_eq!(
        work(&database, &implied, &[doc! { "$count": "n" }]),
        [1, 250, 0]
    );
    let not_implied = doc! { "k": 3, "$or": [{ "c": 7 }, { "k": 3, "c": 11 }, { "k": 2 }] };
    assert_eq!(work(&database, &not_implied, &[])[0], 20);
    let contained = doc! { "$or": [{ "k": 3 }, { "n": 0 }, { "k": 3, "c": 7 }] };
    assert_eq!(work(&database, &contained, &[]), [251, 251, 251]);
    // A selective `$mod` is tested on keys, so neither of its branches contains the other.
    for (divisor, expected) in [(2, [10, 10, 10]), (10, [2, 20, 2])] {
        let part = |rest: i32| doc! { "n": { "$lt": 10, "$mod": [divisor, rest] } };
        let filter = doc! { "$or": [part(0), part(1), { "k": 9 }] };
        assert_eq!(work(&database, &filter, &[]), expected);
    }
}

#[test]
fn a_branch_prefers_a_short_sparse_index_to_the_order_of_a_page() {
    let database =
        with_indexes(&["n", "c", "in.x"].map(|it| doc! { "key": { it: 1 }, "sparse": true }));
    let filter = doc! { "n": { "$gte": 0 }, "$or": [{ "in.x": { "$ne": null } }, { "c": 7 }] };
    let page = [doc! { "$sort": { "n": -1 } }, doc! { "$limit": 20 }];
    assert_eq!(work(&database, &filter, &page), [15, 15, 15]);
}
