//! Tests which conditions reach the find. `golden` shows the effect of each pass, and `equivalence`
//! checks that it keeps the results. `rewrite_model` in the tests of `query` does so with indexes.

mod equivalence;
mod golden;

use bson::raw::{RawArrayBuf, RawDocumentBuf};
use bson::{Document, doc};

use crate::aggregation::pipeline::Pipeline;
use crate::context::Context;

fn raw(document: &Document) -> RawDocumentBuf {
    RawDocumentBuf::try_from(document).expect("names without NUL")
}

fn array(stages: &[Document]) -> RawArrayBuf {
    stages.iter().map(raw).collect()
}

fn parse(stages: &[Document]) -> Pipeline {
    Pipeline::parse(&array(stages), &Context::at(0, 1).for_analysis()).expect("valid")
}

#[test]
fn conditions_move_before_stages_they_do_not_depend_on() {
    let match_a = || doc! { "$match": { "a": 3 } };
    // Each case has the stages, the expected filter of the find, and the expected remaining stages.
    let cases = [
        (
            vec![
                doc! { "$group": { "_id": "$a", "n": { "$sum": 1 } } },
                doc! { "$match": { "_id": 5 } },
            ],
            doc! { "a": 5 },
            vec![
                doc! { "$group": { "_id": "$a", "n": { "$sum": 1 } } },
                doc! { "$match": { "_id": 5 } },
            ],
        ),
        (
            vec![doc! { "$addFields": { "q": 5 } }, match_a()],
            doc! { "a": 3 },
            vec![doc! { "$addFields": { "q": 5 } }],
        ),
        (
            vec![
                doc! { "$set": { "q": 5 } },
                doc! { "$match": { "a.x": 3, "q": 5 } },
            ],
            doc! { "a.x": 3 },
            vec![doc! { "$set": { "q": 5 } }, doc! { "$match": { "q": 5 } }],
        ),
        (
            vec![
                doc! { "$project": { "a": 1, "b.c": 1 } },
                doc! { "$match": { "$and": [{ "a": 3 }, { "b.c": { "$gt": 1 } }, { "b": 2 }] } },
            ],
            doc! { "a": 3, "b.c": { "$gt": 1 } },
            vec![
                doc! { "$project": { "a": 1, "b.c": 1 } },
                doc! { "$match": { "b": 2 } },
            ],
        ),
        (
            vec![
                doc! { "$project": { "b": "$a" } },
                doc! { "$match": { "b.c": 1 } },
            ],
            doc! { "a.c": 1 },
            vec![doc! { "$project": { "b": "$a" } }],
        ),
        (
            vec![
                doc! { "$unset": ["b", "c.d"] },
                match_a(),
                doc! { "$match": { "c.e": 1 } },
            ],
            doc! { "$and": [{ "a": 3 }, { "c.e": 1 }] },
            vec![doc! { "$unset": ["b", "c.d"] }],
        ),
        (
            vec![
                doc! { "$unwind": "$l" },
                doc! { "$match": { "l": 1, "a": 3 } },
            ],
            doc! { "a": 3 },
            vec![doc! { "$unwind": "$l" }, doc! { "$match": { "l": 1 } }],
        ),
        (
            vec![
                doc! { "$replaceRoot": { "newRoot": { "$mergeObjects": ["$$ROOT", { "q": 1 }] } } },
                match_a(),
            ],
            doc! { "a": 3 },
            vec![
                doc! { "$replaceRoot": { "newRoot": { "$mergeObjects": ["$$ROOT", { "q": 1 }] } } },
            ],
        ),
        (
            vec![
                doc! { "$replaceWith": { "x": "$a", "y": 1 } },
                doc! { "$match": { "x": 3 } },
            ],
            doc! { "a": 3 },
            vec![doc! { "$replaceWith": { "x": "$a", "y": 1 } }],
        ),
        (
            vec![
                doc! { "$set": { "q": 5 } },
                doc! { "$sort": { "q": 1 } },
                doc! { "$match": { "$or": [{ "a": 3 }, { "b": 4 }] } },
            ],
            doc! { "$or": [{ "a": 3 }, { "b": 4 }] },
            vec![doc! { "$set": { "q": 5 } }, doc! { "$sort": { "q": 1 } }],
        ),
        (
            vec![
                doc! { "$set": { "q": 5 } },
                doc! { "$match": { "$expr": { "$gt": ["$a", "$b"] } } },
            ],
            doc! { "$expr": { "$gt": ["$a", "$b"] } },
            vec![doc! { "$set": { "q": 5 } }],
        ),
    ];
    for (stages, filter, behind) in cases {
        let (leading, rest) = parse(&stages).split_leading().expect("valid");
        assert_eq!(leading.filter.document(), &*raw(&filter), "{stages:?}");
        let behind: Vec<RawDocumentBuf> = behind.iter().map(raw).collect();
        assert_eq!(rest.shown(), behind, "{stages:?}");
    }
}

#[test]
fn conditions_are_not_pushed_down_if_the_result_could_change() {
    for stages in [
        [
            doc! { "$addFields": { "a": 5 } },
            doc! { "$match": { "a": 5 } },
        ],
        [
            doc! { "$addFields": { "a.b": 5 } },
            doc! { "$match": { "a.c": 5 } },
        ],
        [
            doc! { "$addFields": { "b": "$a.c" } },
            doc! { "$match": { "b": 5 } },
        ],
        [
            doc! { "$project": { "b": 1 } },
            doc! { "$match": { "a": null } },
        ],
        [
            doc! { "$project": { "a.b": 1 } },
            doc! { "$match": { "a.0.b": 1 } },
        ],
        [doc! { "$limit": 5 }, doc! { "$match": { "a": 5 } }],
        [
            doc! { "$group": { "_id": "$a" } },
            doc! { "$match": { "_id": null } },
        ],
        [
            doc! { "$group": { "_id": "$a", "n": { "$sum": 1 } } },
            doc! { "$match": { "_id": { "$type": "int" } } },
        ],
        [
            doc! { "$replaceRoot": { "newRoot": "$a" } },
            doc! { "$match": { "b": 5 } },
        ],
        [
            doc! { "$set": { "b": 1 } },
            doc! { "$match": { "$expr": { "$lt": [{ "$rand": {} }, "$a"] } } },
        ],
        [
            doc! { "$set": { "b": 1 } },
            doc! { "$match": { "$jsonSchema": { "required": ["b"] } } },
        ],
        [
            doc! { "$unwind": "$b" },
            doc! { "$match": { "$expr": { "$gt": [{ "$divide": [1, "$a"] }, 1] } } },
        ],
    ] {
        let (leading, rest) = parse(&stages).split_leading().expect("valid");
        assert!(leading.filter.is_always_true(), "{stages:?}");
        let shown = rest.shown();
        assert_eq!(shown.last(), Some(&raw(&stages[1])), "{stages:?}");
    }
}

#[test]
fn only_the_fields_that_some_stage_reads_are_needed() {
    let stages = [
        doc! { "$set": { "b": { "$map": { "input": "$a.x", "in": "$$this" } } } },
        doc! { "$unwind": "$b" },
        doc! { "$match": { "b.y": 1 } },
        doc! { "$sort": { "c": 1 } },
        doc! { "$project": { "d": 1, "unused": 1 } },
        doc! { "$sortByCount": "$d" },
    ];
    let (leading, _) = parse(&stages).split_leading().expect("valid");
    assert_eq!(
        Vec::from_iter(leading.needed.expect("known")),
        ["a", "b", "c", "d"]
    );
    let (leading, _) = parse(&stages[..4]).split_leading().expect("valid");
    assert_eq!(leading.needed, None);
}
