//! The geospatial conditions that every match of a filter satisfies, for the planner.

use document::path::array_position;

use super::node::{GeoCondition, MemberCondition, Node, ValueForm};
use super::{Disjunct, Filter};

impl Filter {
    /// The `$geoWithin` and `$geoIntersects` conjuncts, including those inside `$elemMatch`. Every
    /// match has a geometry at each one's path that satisfies it.
    pub fn geo_conditions(&self) -> Vec<GeoCondition> {
        conditions_of(self.conjuncts())
    }
}

impl Disjunct<'_> {
    /// As [`Filter::geo_conditions`].
    pub fn geo_conditions(&self) -> Vec<GeoCondition> {
        conditions_of(self.own.iter().copied().chain(self.geo.iter().copied()))
    }
}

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
        // A nested `$elemMatch` on the member itself looks into an array of arrays; a path does not.
        inner.retain(|node| match node {
            Node::Test(_, test) => form == ValueForm::Fields || test.geo_condition().is_some(),
            _ => false,
        });
        for mut condition in conditions_of(inner) {
            let first = condition.path.split('.').next().unwrap_or_default();
            condition.path = match form {
                ValueForm::Operators => path.as_str().to_owned(),
                // In a joined path, a number would select a member instead of a field of one.
                ValueForm::Fields if array_position(first).is_some() => continue,
                ValueForm::Fields => format!("{}.{}", path.as_str(), condition.path),
            };
            conditions.push(condition);
        }
    }
    conditions
}
