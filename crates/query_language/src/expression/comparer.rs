//! The comparison state of an operator: the value order, and sets precomputed from constant
//! operands.

use std::sync::Arc;

use bson::raw::RawBsonRef;
use document::value_order::{ValueOrder, ValueSet};
use document::{Edition, raw};

use super::tree::Expression;
use crate::context::Comparison;

/// Operators that look values up in arrays, and so benefit from a precomputed set. Unlike `$in` and
/// `$indexOfArray`, the `$set…` operators need a set whatever the array's size.
const SET_LOOKUP_OPERATORS: [&str; 6] = [
    "$in",
    "$indexOfArray",
    "$setDifference",
    "$setEquals",
    "$setIntersection",
    "$setIsSubset",
];
/// The largest array for which `$in` and `$indexOfArray` use a linear search instead of a set.
/// With a collation they always use a set.
const LINEAR_SEARCH_MEMBERS_MAX: usize = 8;

/// The only operators that honor the collation in `Edition::First`.
const COLLATED_IN_FIRST_EDITION: [&str; 11] = [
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
        if !SET_LOOKUP_OPERATORS.contains(&name) {
            return Comparer {
                order,
                ..Comparer::default()
            };
        }
        let may_be_few = matches!(name, "$in" | "$indexOfArray") && order.is_of_bytes();
        let set = |operand: &Expression| match operand.as_fixed_value()? {
            RawBsonRef::Array(array)
                if may_be_few && raw::members(array).nth(LINEAR_SEARCH_MEMBERS_MAX).is_none() =>
            {
                None
            }
            RawBsonRef::Array(array) => Some(ValueSet::new(array, &order)),
            _ => None,
        };
        let sets = operands.iter().map(set).collect();
        Comparer { order, sets }
    }

    /// The precomputed set for the operand at this index, if it is a constant array that has one.
    pub fn set(&self, operand: usize) -> Option<&ValueSet> {
        self.sets.get(operand)?.as_ref()
    }
}

/// The value order that the operator `name` uses.
pub(crate) fn order_of_operator(name: &str, comparison: &Comparison) -> ValueOrder {
    match comparison.edition() {
        Edition::First if !COLLATED_IN_FIRST_EDITION.contains(&name) => ValueOrder::default(),
        _ => comparison.value_order(),
    }
}
