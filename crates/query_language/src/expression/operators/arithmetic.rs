//! `$add $subtract $multiply $divide $mod $abs`. A null operand gives null, an int64 result that
//! overflows becomes a double, and dates are added and subtracted as milliseconds.

use bson::DateTime;
use bson::raw::{RawBson, RawBsonRef};
use document::number::{IntegerOverflow, Numeric, decimal};
use document::order::Decimal;
use document::{DocumentError, Edition};

use crate::expression::operands::{Operands, null, type_name};
use crate::expression::value::{Computation, Value, is_nullish};

fn numeric(operand: &Option<Value<'_>>) -> Option<Numeric> {
    operand
        .as_ref()
        .and_then(|value| Numeric::of(value.as_ref()))
}

fn date(operand: &Option<Value<'_>>) -> Option<i64> {
    match operand.as_ref().map(Value::as_ref) {
        Some(RawBsonRef::DateTime(date)) => Some(date.timestamp_millis()),
        _ => None,
    }
}

/// Falls back to doubles on integer overflow.
fn or_double(
    result: Result<Numeric, IntegerOverflow>,
    left: Numeric,
    right: Numeric,
    doubles: fn(f64, f64) -> f64,
) -> Numeric {
    result.unwrap_or_else(|IntegerOverflow| {
        Numeric::Double(doubles(left.as_double(), right.as_double()))
    })
}

/// A result of int32 operands is an int32 if it fits, even if an intermediate result did not.
fn narrowed(result: Numeric, operands: &Operands<'_>) -> Numeric {
    let is_int32 = |operand| matches!(numeric(operand), Some(Numeric::Int32(_)));
    match result {
        Numeric::Int64(wide)
            if operands.edition() >= Edition::Fourth && operands.iter().all(is_int32) =>
        {
            i32::try_from(wide).map_or(result, Numeric::Int32)
        }
        _ => result,
    }
}

pub(super) fn add(operands: &Operands<'_>) -> Computation {
    let mut sum = Numeric::Int32(0);
    let mut with_date = false;
    for operand in operands.iter() {
        if is_nullish(operand) {
            return null();
        }
        let addend = match (numeric(operand), date(operand)) {
            (Some(number), _) => number,
            (None, Some(_)) if with_date => {
                return Err(DocumentError::location(
                    16612,
                    "only one date allowed in an $add expression",
                ));
            }
            (None, Some(millis)) => {
                with_date = true;
                Numeric::Int64(millis)
            }
            (None, None) => {
                return Err(DocumentError::type_mismatch(format!(
                    "$add only supports numeric or date types, not {}",
                    type_name(operand)
                )));
            }
        };
        sum = if with_date && !operands.is_legacy() {
            let millis = whole_millis(sum)?.checked_add(whole_millis(addend)?);
            Numeric::Int64(millis.ok_or_else(date_overflow)?)
        } else {
            or_double(sum.add(addend), sum, addend, |l, r| l + r)
        };
    }
    if with_date {
        return to_date(sum);
    }
    operands.result(narrowed(sum, operands))
}

fn date_overflow() -> DocumentError {
    DocumentError::new(document::ErrorKind::Overflow, "date overflow")
}

/// Rounds a number before it is added to a date: doubles half away from zero, decimals half to
/// even.
fn whole_millis(number: Numeric) -> Result<i64, DocumentError> {
    let rounded = match number {
        Numeric::Double(double) => Numeric::Double(double.round()),
        Numeric::Decimal(exact) => {
            Numeric::Decimal(decimal::round_to(exact, 0, decimal::Rounding::HalfEven))
        }
        integer => integer,
    };
    rounded.as_whole().ok_or_else(date_overflow)
}

fn to_date(millis: Numeric) -> Computation {
    let whole = match millis {
        Numeric::Int32(_) | Numeric::Int64(_) => millis.as_integer(),
        Numeric::Double(_) | Numeric::Decimal(_) => {
            Numeric::Double(millis.as_double().round()).as_whole()
        }
    };
    let whole = whole.ok_or_else(date_overflow)?;
    Ok(Some(RawBson::DateTime(DateTime::from_millis(whole))))
}

pub(super) fn subtract(operands: &Operands<'_>) -> Computation {
    if operands.iter().any(is_nullish) {
        return null();
    }
    let [left, right] = &operands[..] else {
        unreachable!("the registry asks for two operands");
    };
    match (numeric(left), numeric(right), date(left), date(right)) {
        (Some(l), Some(r), _, _) => operands.result(or_double(l.subtract(r), l, r, |l, r| l - r)),
        (_, _, Some(l), Some(r)) => l
            .checked_sub(r)
            .map(|apart| Some(RawBson::Int64(apart)))
            .ok_or_else(date_overflow),
        (_, Some(r), Some(millis), _) if !operands.is_legacy() => {
            let earlier = millis.checked_sub(whole_millis(r)?);
            to_date(Numeric::Int64(earlier.ok_or_else(date_overflow)?))
        }
        (_, Some(r), Some(millis), _) => {
            let left = Numeric::Int64(millis);
            to_date(or_double(left.subtract(r), left, r, |l, r| l - r))
        }
        _ => Err(DocumentError::type_mismatch(format!(
            "can't $subtract {} from {}",
            type_name(right),
            type_name(left)
        ))),
    }
}

pub(super) fn multiply(operands: &Operands<'_>) -> Computation {
    let (mut product, mut double) = (Numeric::Int32(1), 1.0);
    for operand in operands.iter() {
        if is_nullish(operand) {
            return null();
        }
        let factor = numeric(operand).ok_or_else(|| {
            DocumentError::type_mismatch(format!(
                "$multiply only supports numeric types, not {}",
                type_name(operand)
            ))
        })?;
        product = or_double(product.multiply(factor), product, factor, |l, r| l * r);
        // In MongoDB, a double result is the product of all factors as doubles. It can differ from
        // that of the leading integers in its rounding, and in the sign of a zero.
        if operands.edition() >= Edition::Fourth && !matches!(product, Numeric::Decimal(_)) {
            double *= factor.as_double();
            if let Numeric::Double(result) = &mut product {
                *result = double;
            }
        }
    }
    operands.result(narrowed(product, operands))
}

pub(super) fn divide(operands: &Operands<'_>) -> Computation {
    if operands.iter().any(is_nullish) {
        return null();
    }
    match (numeric(&operands[0]), numeric(&operands[1])) {
        (Some(_), Some(divisor)) if divisor.is_zero() => {
            Err(DocumentError::bad_value("can't $divide by zero"))
        }
        (Some(dividend), Some(divisor)) => {
            operands.result(dividend.divide_in(operands.edition(), divisor))
        }
        _ => Err(DocumentError::type_mismatch(format!(
            "$divide only supports numeric types, not {} and {}",
            type_name(&operands[0]),
            type_name(&operands[1])
        ))),
    }
}

pub(super) fn modulo(operands: &Operands<'_>) -> Computation {
    if operands.iter().any(is_nullish) {
        return null();
    }
    let (Some(dividend), Some(divisor)) = (numeric(&operands[0]), numeric(&operands[1])) else {
        return Err(DocumentError::location(
            16611,
            format!(
                "$mod only supports numeric types, not {} and {}",
                type_name(&operands[0]),
                type_name(&operands[1])
            ),
        ));
    };
    if divisor.is_zero() {
        let is_decimal = matches!(
            (dividend, divisor),
            (Numeric::Decimal(_), _) | (_, Numeric::Decimal(_))
        );
        let code = if is_decimal { 5_733_415 } else { 16610 };
        return Err(DocumentError::location(code, "can't $mod by zero"));
    }
    operands.result(match (dividend, divisor) {
        (Numeric::Decimal(_), _) | (_, Numeric::Decimal(_)) => Numeric::Decimal(
            decimal::remainder(dividend.as_decimal(), divisor.as_decimal()),
        ),
        (Numeric::Double(_), _) | (_, Numeric::Double(_)) => {
            Numeric::Double(dividend.as_double() % divisor.as_double())
        }
        (Numeric::Int32(dividend), Numeric::Int32(divisor)) => {
            Numeric::Int32(dividend.wrapping_rem(divisor))
        }
        _ => {
            let dividend = dividend.as_integer().expect("an integer type");
            let divisor = divisor.as_integer().expect("an integer type");
            Numeric::Int64(dividend.wrapping_rem(divisor))
        }
    })
}

pub(super) fn absolute(operands: &Operands<'_>) -> Computation {
    if is_nullish(&operands[0]) {
        return null();
    }
    let value = numeric(&operands[0]).ok_or_else(|| {
        DocumentError::location(
            28765,
            format!(
                "$abs only supports numeric types, not {}",
                type_name(&operands[0])
            ),
        )
    })?;
    operands.result(match value {
        Numeric::Int32(integer) => match integer.checked_abs() {
            Some(absolute) => Numeric::Int32(absolute),
            None => Numeric::Int64(i64::from(integer).abs()),
        },
        Numeric::Int64(integer) => {
            Numeric::Int64(integer.checked_abs().ok_or_else(|| {
                DocumentError::location(28680, "can't take $abs of long long min")
            })?)
        }
        Numeric::Double(double) => Numeric::Double(double.abs()),
        Numeric::Decimal(Decimal::Finite {
            coefficient,
            exponent,
            ..
        }) => Numeric::Decimal(Decimal::Finite {
            negative: false,
            coefficient,
            exponent,
        }),
        Numeric::Decimal(Decimal::Infinity { .. }) => {
            Numeric::Decimal(Decimal::Infinity { negative: false })
        }
        Numeric::Decimal(Decimal::NaN { .. }) => Numeric::Decimal(Decimal::NAN),
    })
}
