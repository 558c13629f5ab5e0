//! The order in which an operator that chooses among equal values sees its operands.
//!
//! Equal values can differ in type or, under a collation, in spelling, and the earlier operand
//! wins. MongoDB's optimizer merges nested uses of such an operator and moves the constants to the
//! end, so `{$max: [0, "$a"]}` returns the field if the two are equal.

use bson::raw::RawBsonRef;

use crate::expression::tree::{Expression, Node};

/// The operands of the operator `name` in MongoDB's order.
pub(super) fn as_optimized(name: &str, operands: Vec<Expression>) -> Vec<Expression> {
    let moves: fn(&Expression) -> bool = match name {
        "$max" | "$min" => is_constant,
        // A constant null keeps its place, where it hides the errors of later operands.
        "$setIntersection" | "$setUnion" => |operand| is_array(operand) && is_constant(operand),
        _ => return operands,
    };
    if operands.len() < 2 {
        return operands;
    }
    let (mut ordered, mut constants) = (Vec::with_capacity(operands.len()), Vec::new());
    let mut place = |operand: Expression| match moves(&operand) {
        true => constants.push(operand),
        false => ordered.push(operand),
    };
    for operand in operands {
        match operand.node {
            // With a single operand, `$max` and `$min` choose among the members of an array.
            Node::Operator {
                name: inner,
                operands: nested,
                ..
            } if inner == name && nested.len() > 1 => nested.into_iter().for_each(&mut place),
            node => place(node.into()),
        }
    }
    ordered.append(&mut constants);
    ordered
}

fn is_array(expression: &Expression) -> bool {
    matches!(expression.node, Node::Array(_))
        || matches!(expression.as_fixed_value(), Some(RawBsonRef::Array(_)))
}

/// Whether the expression is computed from constants alone.
fn is_constant(expression: &Expression) -> bool {
    match &expression.node {
        Node::Constant(_) | Node::Folded(_) | Node::Missing | Node::NotGiven => true,
        Node::Path(_) | Node::RootPath(_) | Node::Variable { .. } | Node::Prepared(_) => false,
        Node::Object(fields) => fields.iter().all(|(_, value)| is_constant(value)),
        Node::Array(operands) | Node::Operator { operands, .. } => operands.iter().all(is_constant),
    }
}
