//! `$inc` and `$mul`: a missing field counts as zero.

use bson::raw::{RawBson, RawBsonRef};
use document::number::{IntegerOverflow, Numeric};
use document::order::Number;
use document::{DocumentError, Edition, display};

use crate::context::Comparison;
use crate::math::Math;
use crate::update::operator::{
    Change, Operator, ParseResult, PathChange, Report, Target, shown_id, type_of,
};

#[derive(Debug)]
struct Arithmetic {
    operation: Operation,
    operand: Numeric,
}

#[derive(Debug, Clone, Copy)]
enum Operation {
    Increment,
    Multiply,
}

impl Operation {
    fn name(self) -> &'static str {
        match self {
            Operation::Increment => "$inc",
            Operation::Multiply => "$mul",
        }
    }

    fn verb(self) -> &'static str {
        match self {
            Operation::Increment => "increment",
            Operation::Multiply => "multiply",
        }
    }
}

pub(super) fn parse_increment(
    path: &str,
    argument: RawBsonRef<'_>,
    _: &Comparison,
    changes: &mut Vec<PathChange>,
) -> ParseResult {
    push(Operation::Increment, path, argument, changes)
}

pub(super) fn parse_multiply(
    path: &str,
    argument: RawBsonRef<'_>,
    _: &Comparison,
    changes: &mut Vec<PathChange>,
) -> ParseResult {
    push(Operation::Multiply, path, argument, changes)
}

fn push(
    operation: Operation,
    path: &str,
    argument: RawBsonRef<'_>,
    changes: &mut Vec<PathChange>,
) -> ParseResult {
    let operand = Numeric::of(argument).ok_or_else(|| {
        DocumentError::type_mismatch(format!(
            "Cannot {} with non-numeric argument: {{{}}}",
            operation.verb(),
            display::element(path, argument)
        ))
    })?;
    changes.push(PathChange::new(path, Arithmetic { operation, operand }));
    Ok(())
}

impl Operator for Arithmetic {
    fn report(&self, existing: RawBsonRef<'_>, _target: &Target<'_>) -> Report {
        // MongoDB compares the result by value, and a NaN never equals itself.
        if Number::of(existing).is_some_and(|number| number.is_nan()) {
            Report::Always
        } else {
            Report::IfChanged
        }
    }

    fn update<'a>(
        &'a self,
        existing: RawBsonRef<'a>,
        target: &Target<'a>,
    ) -> Result<Change<'a>, DocumentError> {
        let current = Numeric::of(existing).ok_or_else(|| {
            DocumentError::type_mismatch(format!(
                "Cannot apply {} to a value of non-numeric type. {} has the field '{}' of non-numeric type {}",
                self.operation.name(),
                shown_id(target.document),
                target.field,
                type_of(existing)
            ))
        })?;
        // If both are NaN, the left one is the result. MongoDB returns the operand's NaN, so the
        // operand goes on the left.
        let (left, right) = if target.edition >= Edition::Fourth {
            (self.operand, current)
        } else {
            (current, self.operand)
        };
        let result = match self.operation {
            Operation::Increment => left.add(right),
            Operation::Multiply => left.multiply(right),
        };
        result
            .map(|number| Math::of(target.edition).canonical(number.to_bson(target.edition)))
            .map(|value| change_to(value, existing, target.edition))
            .map_err(|IntegerOverflow| {
                DocumentError::bad_value(format!(
                    "Failed to apply {} operations to current value ({}) for document {}",
                    self.operation.name(),
                    shown_integer(existing),
                    shown_id(target.document)
                ))
            })
    }

    fn create<'a>(&'a self, target: &Target<'a>) -> Result<Change<'a>, DocumentError> {
        let value = match self.operation {
            Operation::Increment => self.operand,
            // The product keeps the operand's sign and exponent, and is NaN for an infinity.
            Operation::Multiply if target.edition >= Edition::Third => {
                let zero = Numeric::Int32(0);
                let product = self.operand.multiply(zero).unwrap_or(zero);
                return Ok(Change::Owned(
                    Math::of(target.edition).canonical(product.to_bson(target.edition)),
                ));
            }
            // Zero of the operand's type.
            Operation::Multiply => match self.operand {
                Numeric::Int32(_) => Numeric::Int32(0),
                Numeric::Int64(_) => Numeric::Int64(0),
                Numeric::Double(_) => Numeric::Double(0.0),
                Numeric::Decimal(_) => Numeric::Decimal(document::order::Decimal::from_integer(0)),
            },
        };
        Ok(Change::Owned(value.to_bson(target.edition)))
    }
}

/// The change that stores `value`. From `Edition::Third` on, an equal result of the same type is a
/// no-op, which preserves the sign of a stored zero and the precision of a stored decimal.
fn change_to(value: RawBson, existing: RawBsonRef<'_>, edition: Edition) -> Change<'static> {
    let is_same = value.element_type() == existing.element_type()
        && document::order::compare(value.as_raw_bson_ref(), existing).is_eq()
        && document::order::Number::of(existing).is_some_and(|number| !number.is_nan());
    if is_same && edition >= Edition::Third {
        Change::Keep
    } else {
        Change::Owned(value)
    }
}

fn shown_integer(value: RawBsonRef<'_>) -> String {
    let type_name = match value {
        RawBsonRef::Int64(_) => "NumberLong",
        _ => "NumberInt",
    };
    format!("({type_name}){}", display::value(value))
}
