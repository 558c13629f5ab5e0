//! Which conditions move, how they read then, and that nothing but the way of a document changes.

use bson::raw::{RawArrayBuf, RawDocumentBuf};
use bson::{Bson, Document, bson, doc};
use document::DocumentError;
use proptest::prelude::*;

use crate::aggregation::pipeline::Pipeline;
use crate::context::Context;

fn raw(document: &Document) -> RawDocumentBuf {
    RawDocumentBuf::try_from(document).expect("names without NUL")
}

fn array(stages: &[Document]) -> RawArrayBuf {
    stages.iter().map(raw).collect()
}

fn parse(stages: &[Document]) -> Pipeline {
    Pipeline::parse(&array(stages), &Context::at(0, 1)).expect("valid")
}

#[test]
fn conditions_move_before_what_they_do_not_depend_on() {
    let match_a = || doc! { "$match": { "a": 3 } };
    // Stages, the filter of the find, and the stages behind it.
    let cases = [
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
        assert_eq!(leading.filter_document, raw(&filter), "{stages:?}");
        let behind: Vec<RawDocumentBuf> = behind.iter().map(raw).collect();
        assert_eq!(rest.shown(&array(&stages)), behind, "{stages:?}");
    }
}

#[test]
fn conditions_stay_behind_what_decides_them() {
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
            doc! { "$match": { "_id": 5 } },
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
        let shown = rest.shown(&array(&stages));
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

fn any_value() -> impl Strategy<Value = Bson> {
    let leaf = prop_oneof![
        Just(Bson::Null),
        (0i32..3).prop_map(Bson::from),
        Just(bson!([])),
        Just(bson!({})),
    ];
    leaf.prop_recursive(3, 12, 3, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Bson::from),
            fields(inner).prop_map(Bson::from),
        ]
    })
}

fn fields(value: impl Strategy<Value = Bson>) -> impl Strategy<Value = Document> {
    let names = prop::sample::select(vec!["a", "b", "c", "0"]);
    prop::collection::btree_map(names, value, 0..4).prop_map(|fields| {
        fields
            .into_iter()
            .map(|(name, value)| (name.into(), value))
            .collect()
    })
}

fn any_path() -> impl Strategy<Value = String> {
    let names = prop::sample::select(vec!["a", "b", "c"]);
    let below = prop::sample::select(vec!["", ".a", ".b", ".0", ".b.c", ".0.a"]);
    (names, below).prop_map(|(name, below)| format!("{name}{below}"))
}

fn any_condition() -> impl Strategy<Value = Document> {
    let operand = prop_oneof![
        any_value().prop_map(|value| doc! { "$eq": value }),
        any_value().prop_map(|value| doc! { "$ne": value }),
        (0i32..3).prop_map(|value| doc! { "$gte": value }),
        any::<bool>().prop_map(|exists| doc! { "$exists": exists }),
        (0i32..3).prop_map(|size| doc! { "$size": size }),
        (0i32..3).prop_map(|value| doc! { "$elemMatch": { "b": value } }),
        Just(doc! { "$in": [null, 1] }),
    ];
    let single = (any_path(), operand)
        .prop_map(|(path, operand)| doc! { path: operand })
        .boxed();
    let several = prop::collection::vec(single.clone(), 1..4).boxed();
    prop_oneof![
        4 => single,
        1 => several.clone().prop_map(|clauses| doc! { "$or": clauses }),
        1 => several.clone().prop_map(|clauses| doc! { "$nor": clauses }),
        2 => several.prop_map(|clauses| doc! { "$and": clauses }),
        1 => Just(doc! { "$expr": { "$eq": ["$a", "$b"] } }),
    ]
}

fn any_stage() -> impl Strategy<Value = Document> {
    let field = || prop::sample::select(vec!["a", "b", "c"]);
    prop_oneof![
        4 => any_condition().prop_map(|filter| doc! { "$match": filter }),
        1 => (any_path(), field())
            .prop_map(|(path, from)| doc! { "$addFields": { path: format!("${from}") } }),
        1 => any_path().prop_map(|path| doc! { "$set": { path: 1 } }),
        1 => any_path().prop_map(|path| doc! { "$project": { path: 1 } }),
        1 => (field(), field()).prop_map(|(to, from)| doc! { "$project": { to: format!("${from}") } }),
        1 => any_path().prop_map(|path| doc! { "$unset": path }),
        1 => (any_path(), any::<bool>()).prop_map(|(path, keep)| doc! {
            "$unwind": { "path": format!("${path}"), "preserveNullAndEmptyArrays": keep }
        }),
        1 => (field(), field()).prop_map(|(to, from)| doc! {
            "$replaceWith": { "$mergeObjects": ["$$ROOT", { to: format!("${from}") }] }
        }),
        1 => (field(), field()).prop_map(|(to, from)| doc! { "$replaceWith": { to: format!("${from}") } }),
        1 => Just(doc! { "$sort": { "a": 1, "_id": -1 } }),
        1 => Just(doc! { "$limit": 3 }),
        1 => Just(doc! { "$skip": 1 }),
        2 => final_stage(),
    ]
}

/// Stages that read only some fields.
fn final_stage() -> impl Strategy<Value = Document> {
    (any_path(), any_path()).prop_flat_map(|(path, other)| {
        let (value, other) = (format!("${path}"), format!("${other}"));
        let each = doc! { "$map": { "input": [&value], "in": ["$$this.a", &other] } };
        prop::sample::select(vec![
            doc! { "$group": { "_id": &value, "a": { "$push": &other } } },
            doc! { "$project": { "a": each, "c": 1 } },
            doc! { "$project": { &path: &other } },
            doc! { "$sortByCount": &value },
            doc! { "$bucketAuto": { "groupBy": &value, "buckets": 2, "output": { "a": { "$push": &other } } } },
            doc! { "$facet": { "a": [{ "$count": "n" }], "b": [{ "$project": { &path: 1 } }, { "$skip": 1 }] } },
            doc! { "$setWindowFields": { "sortBy": { "c": 1 }, "output": { &path: { "$push": &other } } } },
        ])
    })
}

type Output = Result<Vec<RawDocumentBuf>, DocumentError>;

fn run(pipeline: &Pipeline, documents: Vec<RawDocumentBuf>) -> Output {
    pipeline
        .run(Box::new(documents.into_iter().map(Ok)))
        .collect()
}

/// Through the find that stands for the first stages, then through the others.
fn run_split(pipeline: &Pipeline, documents: &[RawDocumentBuf]) -> Output {
    let (leading, rest) = pipeline.split_leading()?;
    let matches = |document: &&RawDocumentBuf| leading.filter.matches(document);
    let mut found: Vec<RawDocumentBuf> = documents.iter().filter(matches).cloned().collect();
    if let Some(sort) = &leading.sort {
        found.sort_by(|left, right| sort.compare(left, right));
    }
    let limit = leading.limit.map_or(usize::MAX, |limit| limit as usize);
    let found = found.into_iter().skip(leading.skip as usize).take(limit);
    let needed = leading
        .needed
        .as_ref()
        .and_then(crate::projection::TopLevelFields::new);
    let narrow = |document: RawDocumentBuf| match &needed {
        Some(needed) => needed.of(&document),
        None => document,
    };
    run(&rest, found.map(narrow).collect())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn results_are_those_of_the_stages_as_written(
        documents in prop::collection::vec(fields(any_value()), 0..8),
        stages in prop::collection::vec(any_stage(), 2..6),
    ) {
        let documents: Vec<RawDocumentBuf> = documents
            .into_iter()
            .enumerate()
            .map(|(id, fields)| {
                let mut document = doc! { "_id": id as i32 };
                document.extend(fields);
                raw(&document)
            })
            .collect();
        let Ok(pipeline) = Pipeline::parse(&array(&stages), &Context::at(0, 1)) else {
            return Ok(()); // such as conflicting paths
        };
        // What fails as written may fail over a document that is left out earlier.
        if let Ok(expected) = run(&pipeline, documents.clone()) {
            prop_assert_eq!(run_split(&pipeline, &documents), Ok(expected));
        }
    }
}
