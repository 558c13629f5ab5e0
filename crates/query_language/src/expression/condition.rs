//! Evaluates an expression for its truth. Most conditions compare two stored values, and a loop may
//! test one for each member, so such a comparison skips the general evaluation of operands.

use std::cmp::Ordering;

use bson::raw::RawBsonRef;
use document::{DocumentError, raw, work};

use super::budget::bytes_of;
use super::environment::Environment;
use super::tree::{Expression, Node};
use crate::interruption;

impl Expression {
    /// Whether the value counts as true.
    #[inline]
    pub(super) fn holds_in<'a>(
        &'a self,
        environment: Environment<'a, '_>,
    ) -> Result<bool, DocumentError> {
        // The charges of old log entries must not change.
        if !work::is_metered()
            && let Some(outcome) = self.compare_stored(environment)
        {
            interruption::count(1)?;
            return Ok(outcome);
        }
        let value = self.evaluate_in(environment)?;
        Ok(value.is_some_and(|value| value.is_true()))
    }

    /// The result, if this compares two [stored](Self::stored) values.
    fn compare_stored(&self, environment: Environment<'_, '_>) -> Option<bool> {
        let Node::Operator {
            name,
            operands,
            comparer,
            ..
        } = &self.node
        else {
            return None;
        };
        let accepts = match *name {
            "$eq" => Ordering::is_eq,
            "$ne" => Ordering::is_ne,
            "$gt" => Ordering::is_gt,
            "$gte" => Ordering::is_ge,
            "$lt" => Ordering::is_lt,
            "$lte" => Ordering::is_le,
            _ => return None,
        };
        let [left, right] = &operands[..] else {
            return None;
        };
        (left.may_be_stored() && right.may_be_stored()).then_some(())?;
        let (left, right) = (left.stored(environment)?, right.stored(environment)?);
        Some(accepts(comparer.order.compare(left, right)))
    }

    fn may_be_stored(&self) -> bool {
        matches!(
            self.node,
            Node::Constant(_) | Node::Path(_) | Node::Variable { .. }
        )
    }

    /// The value of a constant, or of a path that crosses no array. As in a comparison, a missing
    /// value is undefined.
    #[inline(always)]
    fn stored<'a>(&'a self, environment: Environment<'a, '_>) -> Option<RawBsonRef<'a>> {
        let (mut value, names) = match &self.node {
            Node::Constant(value) => (Some(value.as_raw_bson_ref()), &[][..]),
            Node::Path(names) => (Some(environment.current), &names[..]),
            Node::Variable { above, names } => (environment.variable(*above), &names[..]),
            _ => return None,
        };
        interruption::note_bytes(value.map_or(0, bytes_of));
        for name in names {
            value = match value {
                Some(RawBsonRef::Document(document)) => raw::field(document, name),
                Some(RawBsonRef::Array(_)) => return None,
                _ => None,
            };
        }
        Some(value.unwrap_or(RawBsonRef::Undefined))
    }
}

#[cfg(test)]
mod tests {
    use bson::{Bson, bson, doc};
    use document::Collation;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;
    use crate::Context;
    use crate::testing::{raw, raw_value};

    fn values() -> Vec<Bson> {
        let scalars = [bson!(1), bson!(1.0), bson!(2), bson!("a"), bson!("A")];
        let others = [Bson::Null, Bson::Undefined, Bson::MinKey, bson!([1])];
        let nested = [bson!({ "x": 1 }), bson!([{ "x": 1 }]), bson!({})];
        [&scalars[..], &others, &nested].concat()
    }

    fn operand() -> impl Strategy<Value = Bson> {
        let paths = vec!["$a", "$a.x", "$b.x", "$none", "$$v", "$$v.x", "$$gone"];
        prop_oneof![3 => select(paths).prop_map(Bson::from), 1 => select(values())]
    }

    proptest! {
        #[test]
        fn a_comparison_has_the_same_result_as_a_condition_and_as_a_value(
            name in select(vec!["$eq", "$ne", "$gt", "$gte", "$lt", "$lte"]),
            operands in [operand(), operand()],
            (a, b) in (select(values()), select(values())),
            is_collated: bool,
        ) {
            let rules = raw(doc! { "locale": "en", "strength": 2 });
            let collation = Collation::parse(&rules).expect("valid").filter(|_| is_collated);
            let context = Context::none().with_collation(collation);
            let document = raw(doc! { "a": a, "b": b });
            let comparison = doc! { name: operands.to_vec() };
            let results = [doc! { "$cond": [&comparison, true, false] }, comparison].map(|body| {
                let text = raw_value(bson!({ "$let": { "vars": { "v": "$b", "gone": "$none" }, "in": body } }));
                let parsed = Expression::parse(text.as_raw_bson_ref(), &context).expect("valid");
                parsed.evaluate(&document).map(|it| it.map(|it| it.into_owned()))
            });
            prop_assert_eq!(&results[0], &results[1]);
        }
    }
}
