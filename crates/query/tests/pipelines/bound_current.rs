//! A `let` variable named `CURRENT`, at which field paths start. The expected values are those of
//! MongoDB 8.0, except for views and the frozen editions.

use bson::{Bson, Document, bson, doc};
use document::Edition;
use query_language::Context;

use super::{database, measure};
use crate::support::{pipeline, raw, rows};

/// The values of `field` in the result, with `CURRENT` bound in `edition`.
fn values_in(edition: Edition, stages: &[Document], field: &str) -> Bson {
    let stored = [(1, 1, 1), (2, 3, 2), (3, 3, 1), (4, 6, 1)];
    let database = database(
        &doc! {},
        stored.map(|(id, a, p)| doc! { "_id": id, "a": a, "p": p }),
    );
    let mut request = pipeline(stages);
    let variables = raw(&doc! { "CURRENT": { "a": 2, "p": 9 } });
    request.context = Context::at(0, 1)
        .in_edition(edition)
        .with_let(&variables)
        .unwrap();
    let found = measure(&database, request).0;
    found
        .iter()
        .map(|it| it.get(field).unwrap().clone())
        .collect()
}

fn values(stages: &[Document], field: &str) -> Bson {
    values_in(Edition::CURRENT, stages, field)
}

fn window(function: Document) -> Document {
    doc! { "$setWindowFields": { "sortBy": { "a": 1 }, "output": { "r": function } } }
}

#[test]
fn window_functions_read_the_sort_field_in_the_variable() {
    let (id, behind) = ("$$ROOT._id", doc! { "documents": [-2, 0] });
    let by_a = doc! { "sortBy": { "a": -1 }, "output": id };
    let two_by_a = doc! { "sortBy": { "a": -1 }, "output": id, "n": 2 };
    let around = doc! { "documents": [-1, 1] };
    for (function, expected) in [
        (doc! { "$rank": {} }, bson!([1, 1, 1, 1])),
        (doc! { "$denseRank": {} }, bson!([1, 1, 1, 1])),
        (doc! { "$documentNumber": {} }, bson!([1, 2, 3, 4])),
        (
            doc! { "$sum": "$$ROOT.a", "window": { "range": [-2, 0] } },
            bson!([13, 13, 13, 13]),
        ),
        (
            doc! { "$derivative": { "input": id }, "window": &behind },
            bson!([null, null, null, null]),
        ),
        (
            doc! { "$shift": { "output": "$p", "by": 1 } },
            bson!([9, 9, 9, null]),
        ),
        (
            doc! { "$top": &by_a, "window": &around },
            bson!([1, 1, 2, 3]),
        ),
        (
            doc! { "$bottom": &by_a, "window": &around },
            bson!([2, 3, 4, 4]),
        ),
        (doc! { "$bottom": &by_a }, bson!([1, 1, 1, 1])),
        (
            doc! { "$topN": &two_by_a, "window": &around },
            bson!([[1, 2], [1, 2], [2, 3], [3, 4]]),
        ),
        (
            doc! { "$bottomN": &two_by_a, "window": &around },
            bson!([[1, 2], [2, 3], [3, 4], [3, 4]]),
        ),
    ] {
        assert_eq!(
            values(&[window(function.clone())], "r"),
            expected,
            "{function}"
        );
    }
}

#[test]
fn only_a_path_from_the_root_separates_partitions() {
    for (partition, ids, numbers) in [
        (bson!("$$ROOT.p"), bson!([1, 3, 4, 2]), bson!([1, 2, 3, 1])),
        (
            bson!({ "$add": ["$$ROOT.p", 1] }),
            bson!([1, 3, 4, 2]),
            bson!([1, 2, 3, 4]),
        ),
        (bson!("$p"), bson!([1, 2, 3, 4]), bson!([1, 2, 3, 4])),
    ] {
        let output = doc! { "r": { "$documentNumber": {} } };
        let stages = [
            doc! { "$setWindowFields": { "partitionBy": partition, "sortBy": { "a": 1 }, "output": output } },
        ];
        assert_eq!(
            (values(&stages, "_id"), values(&stages, "r")),
            (ids, numbers),
            "{stages:?}"
        );
    }
}

#[test]
fn densify_takes_the_partition_from_the_variable() {
    for (bounds, steps, partitions) in [
        (
            bson!("partition"),
            bson!([1, 3, 5, 6, 3]),
            bson!([1, 1, 9, 1, 2]),
        ),
        (
            bson!("full"),
            bson!([1, 3, 3, 5, 6]),
            bson!([1, 2, 1, 9, 1]),
        ),
        (
            bson!([0, 8]),
            bson!([0, 1, 2, 3, 4, 6, 3]),
            bson!([9, 1, 9, 1, 9, 1, 2]),
        ),
    ] {
        let range = doc! { "step": 2, "bounds": bounds };
        let stages =
            [doc! { "$densify": { "field": "a", "partitionByFields": ["p"], "range": range } }];
        assert_eq!(
            (values(&stages, "a"), values(&stages, "p")),
            (steps, partitions),
            "{stages:?}"
        );
    }
}

#[test]
fn sorts_and_the_accumulators_of_a_group_order_by_the_document() {
    let top = doc! { "$top": { "sortBy": { "a": -1 }, "output": "$$ROOT._id" } };
    assert_eq!(
        values(&[doc! { "$group": { "_id": 0, "r": top } }], "r"),
        bson!([4])
    );
    assert_eq!(
        values(&[doc! { "$sort": { "a": -1, "_id": 1 } }], "_id"),
        bson!([4, 2, 3, 1])
    );
}

#[test]
fn the_frozen_editions_ignore_the_variable() {
    let copy = [doc! { "$set": { "r": "$a" } }];
    assert_eq!(values(&copy, "r"), bson!([2, 2, 2, 2]));
    assert_eq!(
        values_in(Edition::LAST_FROZEN, &copy, "r"),
        bson!([1, 3, 3, 6])
    );
}

#[test]
fn a_join_that_binds_the_variable_finds_the_same_matches_for_each_document() {
    let database = database(&doc! {}, (0..4).map(|n| doc! { "_id": n, "s": { "k": n } }));
    let equal = doc! { "$match": { "$expr": { "$eq": ["$k", "$$v"] } } };
    let by_key = doc! { "$group": { "_id": "$k" } };
    let own_key = doc! { "$match": { "$expr": { "$eq": ["$$ROOT._id", "$$v"] } } };
    // Neither a hash table on `k` nor a cached start of the sub-pipeline would be right.
    for (inner, counts) in [(vec![&equal], [4; 4]), (vec![&by_key, &own_key], [1; 4])] {
        let variables = doc! { "CURRENT": "$s", "v": "$_id" };
        let join = doc! { "$lookup": { "from": "things", "let": variables, "pipeline": &inner, "as": "j" } };
        let found = measure(&database, pipeline(&[join])).0;
        let found = Vec::from_iter(found.iter().map(|it| it.get_array("j").unwrap().len()));
        assert_eq!(found, counts, "{inner:?}");
    }
}

#[test]
fn field_paths_start_at_a_variable_named_current_except_in_redact() {
    let database = database(&doc! {}, [doc! { "_id": 1, "a": 1, "s": { "a": 2 } }]);
    let inner = bson!([
        { "$match": { "$expr": { "$eq": ["$a", 2] } } },
        { "$redact": { "$cond": [{ "$eq": ["$a", 1] }, "$$KEEP", "$$PRUNE"] } },
        { "$project": { "a": 1, "x": "$a", "y": "$$CURRENT.a", "z": "$$ROOT.a", "g": { "$getField": "a" } } },
    ]);
    let join = doc! { "$lookup": { "from": "things", "let": { "CURRENT": "$s" }, "pipeline": inner, "as": "j" } };
    let expected = bson!([{ "_id": 1, "a": 1, "x": 2, "y": 2, "z": 1, "g": 2 }]);
    assert_eq!(
        measure(&database, pipeline(&[join])).0[0].get("j"),
        Some(&expected)
    );
}

#[test]
fn a_variable_named_current_cannot_change_what_a_view_selects() {
    let mut database = database(&doc! {}, [doc! { "public": false }]);
    let view = doc! { "viewOn": "things", "pipeline": [{ "$match": { "$expr": "$public" } }] };
    super::create(&mut database, "view", &view);
    let join = doc! { "from": "view", "let": { "CURRENT": { "public": true } }, "pipeline": [], "as": "j" };
    let found = rows(query::aggregate(
        &database.reader().snapshot(),
        pipeline(&[doc! { "$lookup": join }]),
    ));
    assert_eq!(found.unwrap()[0].get("j"), Some(&bson!([])));
}
