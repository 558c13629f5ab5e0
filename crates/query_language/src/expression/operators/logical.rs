//! `$and $or $not`, with short-circuit evaluation.

use bson::raw::{RawBson, RawBsonRef};
use document::{DocumentError, Edition};

use crate::expression::environment::Environment;
use crate::expression::parse::list;
use crate::expression::scope::Scope;
use crate::expression::tree::{Evaluate, Expression, Node};
use crate::expression::value::{Evaluation, Value};

pub(super) fn parse_and(
    _: &str,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Expression, DocumentError> {
    parse("$and", Evaluate::Lazily(and), false, argument, scope)
}

pub(super) fn parse_or(
    _: &str,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Expression, DocumentError> {
    parse("$or", Evaluate::Lazily(or), true, argument, scope)
}

/// Parses `$and` or `$or`. From `Edition::Third` on, a constant operand whose truth value equals
/// `deciding` determines the result, even if evaluating an earlier operand would fail.
fn parse(
    name: &'static str,
    evaluate: Evaluate,
    deciding: bool,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Expression, DocumentError> {
    let edition = scope.context().edition();
    let mut operands = list(argument, scope)?;
    let decides = |operand: &Expression| {
        operand
            .as_fixed_value()
            .is_some_and(|value| Value::Borrowed(value).is_true() == deciding)
    };
    if edition >= Edition::Third && operands.iter().any(decides) {
        operands.retain(decides);
    }
    Ok(Node::operator(name, operands, evaluate, edition).into())
}

fn boolean<'a>(value: bool) -> Evaluation<'a> {
    Ok(Some(Value::Owned(RawBson::Boolean(value))))
}

fn and<'a>(operands: &'a [Expression], environment: Environment<'a, '_>) -> Evaluation<'a> {
    for operand in operands {
        if !operand.holds_in(environment)? {
            return boolean(false);
        }
    }
    boolean(true)
}

fn or<'a>(operands: &'a [Expression], environment: Environment<'a, '_>) -> Evaluation<'a> {
    for operand in operands {
        if operand.holds_in(environment)? {
            return boolean(true);
        }
    }
    boolean(false)
}

pub(super) fn not<'a>(
    operands: &'a [Expression],
    environment: Environment<'a, '_>,
) -> Evaluation<'a> {
    boolean(!operands[0].holds_in(environment)?)
}
