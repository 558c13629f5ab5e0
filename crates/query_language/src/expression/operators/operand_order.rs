//! The order in which an operator that chooses among equal values sees its operands.
//!
//! Equal values can differ in type or, under a collation, in spelling, and the earlier operand
//! wins. MongoDB's optimizer moves the constants to the end, so `{$max: [0, "$a"]}` returns the
//! field if the two are equal.

use bson::raw::RawBsonRef;

use crate::context::Context;
use crate::expression::scope::Scope;
use crate::expression::tree::{Expression, Node};

/// Whether MongoDB's optimizer skips this operator, including its operands.
fn is_skipped(name: &str) -> bool {
    matches!(
        name,
        "$firstN"
            | "$getField"
            | "$lastN"
            | "$maxN"
            | "$median"
            | "$minN"
            | "$percentile"
            | "$setField"
            | "$toHashedIndexKey"
            | "$unsetField"
    )
}

/// Further operators that MongoDB does not fold into a constant, even if all their operands are
/// constants.
const NEVER_FOLDED: [&str; 4] = ["$replaceAll", "$replaceOne", "$setEquals", "$zip"];

/// The scope of the operands of the operator `name`.
pub(super) fn scope_within<'p>(name: &str, scope: &Scope<'p>) -> Scope<'p> {
    let mut within = *scope;
    within.is_optimized &= !is_skipped(name);
    within
}

/// Moves the constant operands of the operator `name` to the end if MongoDB does.
pub(super) fn move_constants(name: &str, operands: &mut [Expression], context: &Context) {
    match name {
        "$max" | "$min" => operands.sort_by_cached_key(is_constant),
        "$setUnion" if context.collation().is_none() => {
            operands.sort_by_cached_key(is_constant_array);
        }
        // MongoDB intersects several constants with each other first.
        "$setIntersection" if operands.iter().filter(|it| is_constant_array(it)).count() == 1 => {
            operands.sort_by_cached_key(is_constant_array);
        }
        _ => {}
    }
}

/// A constant that can be null keeps its place, where it hides the errors of later operands.
fn is_constant_array(expression: &Expression) -> bool {
    match &expression.node {
        Node::Array(items) => items.iter().all(is_constant),
        _ => matches!(expression.as_fixed_value(), Some(RawBsonRef::Array(_))),
    }
}

/// Whether the expression is one that MongoDB certainly folds into a constant.
fn is_constant(expression: &Expression) -> bool {
    match &expression.node {
        Node::Constant(_) | Node::Folded(_) | Node::Missing | Node::NotGiven => true,
        Node::Path(_) | Node::RootPath(_) | Node::Variable { .. } | Node::Prepared(_) => false,
        Node::Object(fields) => fields.iter().all(|(_, value)| is_constant(value)),
        Node::Array(items) => items.iter().all(is_constant),
        Node::Operator { name, operands, .. } => {
            !is_skipped(name) && !NEVER_FOLDED.contains(name) && operands.iter().all(is_constant)
        }
    }
}
