//! `$ceil $floor $round $trunc` preserve the numeric type; `$round` rounds half to even.

use bson::raw::RawBson;
use document::number::Numeric;
use document::number::decimal::{self, Rounding};
use document::order::Decimal;

use crate::decimal_math;
use crate::expression::operands::{Operands, coerce_to_long, fail, null};
use crate::expression::value::Computation;

/// The significant digits of a double that are used for rounding.
const DOUBLE_DIGITS: usize = 34;

pub(super) fn ceil(operands: &Operands<'_>) -> Computation {
    whole(operands, f64::ceil, Rounding::Up)
}

pub(super) fn floor(operands: &Operands<'_>) -> Computation {
    whole(operands, f64::floor, Rounding::Down)
}

fn whole(operands: &Operands<'_>, doubles: fn(f64) -> f64, decimals: Rounding) -> Computation {
    if operands.nullish(0) {
        return null();
    }
    match operands.number(0) {
        Some(Numeric::Double(double)) => operands.result(Numeric::Double(doubles(double))),
        Some(Numeric::Decimal(value)) => {
            operands.result(Numeric::Decimal(
                match to_exponent(operands, value, 0, decimals) {
                    whole @ Decimal::Finite { exponent: 0, .. } => whole,
                    other if other.is_nan() || operands.is_legacy() => other,
                    // MongoDB uses the IEEE 754 quantize operation, which gives NaN for infinities
                    // and for results of more than 34 digits.
                    _ => Decimal::NAN,
                },
            ))
        }
        Some(integer) => operands.result(integer),
        None => fail(
            28765,
            format!(
                "{} only supports numeric types, not {}",
                operands.name,
                operands.type_name(0)
            ),
        ),
    }
}

/// The decimal with exactly `places` digits after the point, as far as 34 digits allow.
fn to_exponent(
    operands: &Operands<'_>,
    value: Decimal,
    places: i32,
    rounding: Rounding,
) -> Decimal {
    let rounded = decimal::round_to(value, places, rounding);
    if operands.is_legacy() {
        rounded
    } else {
        decimal_math::padded(rounded, -places)
    }
}

pub(super) fn round(operands: &Operands<'_>) -> Computation {
    to_places(operands, Rounding::HalfEven)
}

pub(super) fn truncate(operands: &Operands<'_>) -> Computation {
    to_places(operands, Rounding::TowardsZero)
}

fn to_places(operands: &Operands<'_>, rounding: Rounding) -> Computation {
    let name = operands.name;
    let precision_given = operands.len() > 1;
    if operands.nullish(0) || precision_given && operands.nullish(1) {
        return null();
    }
    let Some(value) = operands.number(0) else {
        return fail(
            51081,
            format!(
                "{name} only supports numeric types, not {}",
                operands.type_name(0)
            ),
        );
    };
    let mut places = 0;
    if precision_given {
        let Some(precision) = operands.number(1) else {
            return fail(
                16004,
                format!(
                    "can't convert from BSON type {} to long",
                    operands.type_name(1)
                ),
            );
        };
        coerce_to_long(precision)?;
        let Some(whole) = precision.as_whole() else {
            return fail(
                51082,
                format!("precision argument to  {name} must be a integral value"),
            );
        };
        if !(-20..=100).contains(&whole) {
            return fail(
                51083,
                format!(
                    "cannot apply {name} with precision value {whole} value must be in [-20, 100]"
                ),
            );
        }
        places = whole as i32;
    }
    match value {
        Numeric::Double(double) if !double.is_finite() => operands.result(value),
        Numeric::Double(double) => {
            let exact = decimal::from_double(double, DOUBLE_DIGITS);
            let rounded = Numeric::Decimal(decimal::round_to(exact, places, rounding));
            operands.result(Numeric::Double(rounded.as_double()))
        }
        Numeric::Decimal(value) => operands.result(Numeric::Decimal(to_exponent(
            operands, value, places, rounding,
        ))),
        Numeric::Int32(integer) => integers(i64::from(integer), places, rounding, true, name),
        Numeric::Int64(integer) => integers(integer, places, rounding, false, name),
    }
}

fn integers(value: i64, places: i32, rounding: Rounding, narrow: bool, name: &str) -> Computation {
    let dropped = places.min(0).unsigned_abs();
    let scale = 10i128.pow(dropped);
    let value = i128::from(value);
    let (mut kept, rest) = (value / scale, (value % scale).unsigned_abs());
    let half = scale.unsigned_abs() / 2;
    if rounding == Rounding::HalfEven
        && dropped > 0
        && (rest > half || rest == half && kept % 2 != 0)
    {
        kept += value.signum();
    }
    let rounded = kept * scale;
    match (i32::try_from(rounded), i64::try_from(rounded)) {
        (Ok(int), _) if narrow => Ok(Some(RawBson::Int32(int))),
        (_, Ok(long)) => Ok(Some(RawBson::Int64(long))),
        _ => fail(
            51080,
            format!(
                "invalid conversion from Decimal128 result in {name} resulting from arguments: [{value}, {places}]"
            ),
        ),
    }
}
