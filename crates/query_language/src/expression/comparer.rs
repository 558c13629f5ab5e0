//! The comparison state of an operator: the value order, and sets precomputed from constant
//! operands.

use std::sync::Arc;

use bson::raw::RawBsonRef;
use document::value_order::{ValueOrder, ValueSet};
use document::{Edition, raw};

use super::tree::Expression;
use crate::context::Comparison;

/// Operators that look values up in arrays. Those after the first two need distinct members in any
/// case.
const LOOKING_UP: [&str; 6] = [
    "$in",
    "$indexOfArray",
    "$setDifference",
    "$setEquals",
    "$setIntersection",
    "$setIsSubset",
];
/// Up to this many members, `$in` and `$indexOfArray` are quicker without preparation.
const FEW: usize = 8;

/// Operators that honor the collation in the first edition.
const COLLATED_AT_FIRST: [&str; 11] = [
    "$cmp",
    "$eq",
    "$gt",
    "$gte",
    "$in",
    "$indexOfArray",
    "$lt",
    "$lte",
    "$ne",
    "$setEquals",
    "$setIsSubset",
];

/// The order of values, and the sets of constant operands.
#[derive(Debug, Clone, Default)]
pub(crate) struct Comparer {
    pub order: ValueOrder,
    sets: Arc<[Option<ValueSet>]>,
}

impl Comparer {
    /// The comparer for the operator `name` with these operands.
    pub fn new(name: &str, operands: &[Expression], comparison: &Comparison) -> Comparer {
        let order = order_of_operator(name, comparison);
        if !LOOKING_UP.contains(&name) {
            return Comparer {
                order,
                ..Comparer::default()
            };
        }
        let may_be_few = matches!(name, "$in" | "$indexOfArray") && order.is_of_bytes();
        let set = |operand: &Expression| match operand.as_fixed_value()? {
            RawBsonRef::Array(array) if may_be_few && raw::members(array).nth(FEW).is_none() => {
                None
            }
            RawBsonRef::Array(array) => Some(ValueSet::new(array, &order)),
            _ => None,
        };
        let sets = operands.iter().map(set).collect();
        Comparer { order, sets }
    }

    /// The members of an operand that is a constant array.
    pub fn set(&self, operand: usize) -> Option<&ValueSet> {
        self.sets.get(operand)?.as_ref()
    }
}

/// The value order that the operator `name` uses.
pub(crate) fn order_of_operator(name: &str, comparison: &Comparison) -> ValueOrder {
    match comparison.edition() {
        Edition::First if !COLLATED_AT_FIRST.contains(&name) => ValueOrder::default(),
        _ => comparison.value_order(),
    }
}
