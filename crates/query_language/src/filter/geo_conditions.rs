//! The geospatial conditions that every match of a filter satisfies, for the planner.

use document::path::array_position;

use super::node::{GeoCondition, MemberCondition, Node, ValueForm};

pub(super) fn conditions_of<'n>(
    conjuncts: impl IntoIterator<Item = &'n Node>,
) -> Vec<GeoCondition> {
    let mut conditions = Vec::new();
    for node in conjuncts {
        let Node::Test(path, predicate) = node else {
            continue;
        };
        conditions.extend(predicate.geo_condition().cloned());
        let Some(MemberCondition(on_members, form)) = predicate.member_condition() else {
            continue;
        };
        let mut inner = Vec::new();
        on_members.collect_conjuncts(&mut inner);
        // Skip an `$elemMatch` that is nested directly on the member: it descends into an array of
        // arrays, which a dotted path cannot express.
        inner.retain(|node| match node {
            Node::Test(_, test) => form == ValueForm::Fields || test.geo_condition().is_some(),
            _ => false,
        });
        for mut condition in conditions_of(inner) {
            let first = condition.path.split('.').next().unwrap_or_default();
            condition.path = match form {
                ValueForm::Operators => path.as_str().to_owned(),
                // In the joined path, a numeric name would mean an array position instead of a
                // field of the member.
                ValueForm::Fields if array_position(first).is_some() => continue,
                ValueForm::Fields => format!("{}.{}", path.as_str(), condition.path),
            };
            conditions.push(condition);
        }
    }
    conditions
}

#[cfg(test)]
mod tests {
    use bson::{RawDocumentBuf, rawdoc};
    use document::Edition;

    use super::*;
    use crate::Context;
    use crate::filter::Filter;

    fn within(side: i32) -> RawDocumentBuf {
        let ring = bson::rawbson!([[0, 0], [side, 1], [1, side], [0, 0]]);
        rawdoc! { "$geoWithin": { "$geometry": { "type": "Polygon", "coordinates": [ring] } } }
    }

    fn paths(conditions: Vec<GeoCondition>) -> Vec<String> {
        conditions.into_iter().map(|it| it.path).collect()
    }

    #[test]
    fn only_conditions_on_every_match_are_reported() {
        let filter = Filter::parse(&rawdoc! {
            "a": within(5),
            "b": { "$elemMatch": within(5) },
            "c": { "$elemMatch": { "at": within(5), "0": within(5) } },
            "d": { "$not": within(5) },
            "e": { "$elemMatch": { "$elemMatch": within(5) } },
            "$or": [{ "f": within(5) }, { "n": 1 }],
        })
        .unwrap();
        assert_eq!(paths(filter.geo_conditions()), ["a", "b", "c.at"]);
        let branches = filter.disjuncts().unwrap();
        assert_eq!(paths(branches[0].geo_conditions()), ["f", "a", "b", "c.at"]);
    }

    #[test]
    fn a_region_implies_a_larger_one() {
        let [small, large] = [5, 9].map(|side| Filter::parse(&rawdoc! { "a": within(side) }));
        let (small, large) = (small.unwrap(), large.unwrap());
        assert!(small.implies(&small) && small.implies(&large) && !large.implies(&small));
    }

    #[test]
    fn earlier_editions_reject_the_operators() {
        let context = Context::none().in_edition(Edition::Second);
        let error = Filter::parse_in(&rawdoc! { "a": within(5) }, &context).unwrap_err();
        assert_eq!(error.kind.code(), 115);
    }
}
