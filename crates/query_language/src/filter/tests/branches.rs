//! Tests that a disjunction matches exactly when one of its branches does, whether the branches are
//! tested in turn or indexed.

use bson::{Bson, Document, RawDocumentBuf, bson, doc};
use document::Collation;
use proptest::prelude::*;

use crate::context::Context;
use crate::filter::Filter;

fn raw(document: &Document) -> RawDocumentBuf {
    RawDocumentBuf::try_from(document).expect("names without NUL")
}

fn any_value() -> impl Strategy<Value = Bson> {
    prop_oneof![
        Just(Bson::Null),
        (0i32..6).prop_map(Bson::from),
        (0i32..6).prop_map(|number| Bson::from(f64::from(number))),
        prop::sample::select(vec!["a", "A", "b"]).prop_map(Bson::from),
        prop::collection::vec(0i32..6, 0..3).prop_map(Bson::from),
        (0i32..6).prop_map(|number| bson!({ "x": number })),
        (0i32..6).prop_map(|number| bson!([{ "x": number }, "A"])),
    ]
}

fn any_branch() -> impl Strategy<Value = Document> {
    let path = prop::sample::select(vec!["a", "a", "a", "a.x", "b"]);
    prop_oneof![
        6 => (path, any_value()).prop_map(|(path, value)| doc! { path: value }),
        3 => (any_value(), any_value()).prop_map(|(a, b)| doc! { "a": a, "b": b }),
        1 => prop::collection::vec(any_value(), 0..3).prop_map(|any| doc! { "a": { "$in": any } }),
        1 => (0i32..6).prop_map(|number| doc! { "a": { "$gt": number } }),
        1 => any_value().prop_map(|value| doc! { "$nor": [{ "a": value }, { "b": 1 }] }),
    ]
}

/// Mostly narrow ranges on `path`, so that few match.
fn range_branch(path: &'static str) -> impl Strategy<Value = Document> {
    let lower = prop::sample::select(vec!["$gt", "$gte"]);
    let upper = prop::sample::select(vec!["$lt", "$lte"]);
    let ends = prop_oneof![
        12 => (-40i32..40, 0i32..3).prop_map(|(low, width)| (low.into(), (low + width).into())),
        1 => (any_value(), any_value()),
    ];
    let beside = prop_oneof![
        Just(doc! {}),
        any_value().prop_map(|it| doc! { "b": it }),
        any_value().prop_map(move |it| doc! { "$and": [{ path: { "$ne": it } }] }),
    ];
    let range =
        (lower, upper, ends, beside).prop_map(move |(lower, upper, (low, high), mut it)| {
            it.insert(path, doc! { lower: low, upper: high });
            it
        });
    prop_oneof![30 => range, 1 => any_branch()]
}

fn any_branches() -> impl Strategy<Value = Vec<Document>> {
    prop_oneof![
        prop::collection::vec(any_branch(), 1..60),
        prop::collection::vec(range_branch("a"), 16..30),
        prop::collection::vec(range_branch("a.x"), 16..30),
    ]
}

proptest! {
    #[test]
    fn a_disjunction_matches_exactly_when_a_branch_does(
        branches in any_branches(),
        documents in prop::collection::vec((any_value(), any_value()), 1..60),
        is_collated: bool,
    ) {
        let mut context = Context::at(0, 1);
        if is_collated {
            let rules = raw(&doc! { "locale": "en", "strength": 2 });
            context = context.with_collation(Collation::parse(&rules).expect("valid"));
        }
        let parse = |filter: &Document| Filter::parse_in(&raw(filter), &context).expect("valid");
        let all = parse(&doc! { "$or": branches.clone() });
        let none = parse(&doc! { "$nor": branches.clone() });
        let each: Vec<Filter> = branches.iter().map(parse).collect();
        for (a, b) in documents {
            let document = raw(&doc! { "a": a, "b": b });
            let expected = each.iter().any(|branch| branch.matches(&document));
            prop_assert_eq!(all.matches(&document), expected, "{:?}", document);
            prop_assert_eq!(none.matches(&document), !expected, "{:?}", document);
        }
    }
}
