//! Tests matching and index bounds of filters under a collation.

use bson::{Bson, Document, doc};
use document::key_encoding::Direction;
use document::{Collation, path};
use proptest::prelude::*;

use crate::context::Context;
use crate::filter::Filter;
use crate::sort::SortSpec;
use crate::testing::{raw, raw_value};

fn collation(specification: Document) -> Collation {
    Collation::parse(&raw(specification))
        .expect("acceptable")
        .expect("not the simple one")
}

#[test]
fn comparisons_of_filters_follow_the_collation() {
    let english = collation(doc! { "locale": "en", "strength": 2 });
    let context = Context::at(0, 1).with_collation(Some(english));
    let document = raw(doc! { "s": "Straw", "l": ["One", { "x": "TWO" }] });
    for (query, matches) in [
        (doc! { "s": "STRAW" }, true),
        (doc! { "s": { "$ne": "straw" } }, false),
        (doc! { "s": { "$gt": "STRAP" } }, true),
        (doc! { "s": { "$in": ["x", "sTraw"] } }, true),
        (doc! { "s": { "$regex": "^straw" } }, false),
        (doc! { "l": "one" }, true),
        (doc! { "l": { "x": "two" } }, true),
        (doc! { "l": { "$elemMatch": { "x": "two" } } }, true),
        (doc! { "l": { "$all": ["ONE"] } }, true),
        (doc! { "$expr": { "$eq": ["$s", "straw"] } }, true),
        (doc! { "$expr": { "$in": ["oNE", "$l"] } }, true),
    ] {
        let filter = Filter::parse_in(&raw(query.clone()), &context).expect("valid");
        assert_eq!(filter.matches(&document), matches, "{query}");
    }
    // Under a collation many strings are equal, so a string does not identify a single `_id`.
    let by_id = Filter::parse_in(&raw(doc! { "_id": "a" }), &context).expect("valid");
    assert_eq!(by_id.exact_id(), None);
    let by_id = Filter::parse_in(&raw(doc! { "_id": 7 }), &context).expect("valid");
    assert!(by_id.exact_id().is_some());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    /// Index keys, sort keys and comparisons agree on the order, and bounds agree with matching.
    #[test]
    fn keys_bounds_and_matches_agree(
        strength in 1..4i32,
        words in prop::collection::vec(
            prop::sample::select(vec!["", "a", "A", "á", "ab", "Ab", "b", "Ä", "z", "10", "2", "a-b", "\u{0}"]), 2..6),
        operator in prop::sample::select(vec!["$eq", "$lt", "$lte", "$gt", "$gte", "$ne"]),
    ) {
        let collation = collation(doc! { "locale": "en", "strength": strength, "numericOrdering": true });
        let context = Context::at(0, 1).with_collation(Some(collation.clone()));
        let query = raw(doc! { "s": { operator: words[0] } });
        let filter = Filter::parse_in(&query, &context).expect("valid");
        let fields = [(path::Path::parse("s"), Direction::Ascending)];
        let sort = SortSpec::parse(&raw(doc! { "s": 1 })).expect("valid").with_collation(Some(&collation));
        for word in &words {
            let document = raw(doc! { "s": word });
            let (keys, _) = path::index_keys_in(&document, &fields, false, Some(&collation)).expect("one value");
            prop_assert_eq!(&keys[0], &sort.key(&document).expect("one value"));
            let value = raw_value(Bson::from(*word));
            let seen = collation.of(value.as_raw_bson_ref());
            for bounds in filter.conjunct_bounds() {
                let inside = bounds.intervals.iter().any(|interval| interval.contains(seen.as_ref()));
                prop_assert_eq!(inside, filter.matches(&document));
                prop_assert!(bounds.collated);
            }
        }
    }
}
