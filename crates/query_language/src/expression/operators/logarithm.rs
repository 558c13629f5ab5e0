//! `$exp $ln $log $log10 $pow $sqrt`. Results are doubles, or decimals if an operand is a decimal;
//! powers of integers stay integers if they fit. Before `Edition::Third`, decimal results have only
//! a double's precision.

use document::DocumentError;
use document::number::{Numeric, decimal};
use document::order::Decimal;

use crate::decimal_math;
use crate::expression::operands::{Operands, fail, null};
use crate::expression::value::Computation;
use crate::math::Math;

/// The significant digits that are kept when a double result is converted to a decimal.
const DOUBLE_DIGITS: usize = 15;

/// Converts `result` to a decimal if any operand is one.
pub(super) fn in_type_of(operands: &[Numeric], result: f64) -> Numeric {
    let decimal = operands
        .iter()
        .any(|operand| matches!(operand, Numeric::Decimal(_)));
    match decimal {
        true => Numeric::Decimal(decimal::normalized(decimal::from_double(
            result,
            DOUBLE_DIGITS,
        ))),
        false => Numeric::Double(result),
    }
}

/// The operands as decimals, if any of them is a decimal. Always `None` before `Edition::Third`,
/// where these functions compute with doubles.
pub(super) fn as_decimals<const N: usize>(
    operands: &Operands<'_>,
    numbers: [Numeric; N],
) -> Result<Option<[Decimal; N]>, DocumentError> {
    if operands.is_legacy()
        || !numbers
            .iter()
            .any(|number| matches!(number, Numeric::Decimal(_)))
    {
        return Ok(None);
    }
    decimal_math::charge()?;
    Ok(Some(numbers.map(Numeric::as_decimal)))
}

/// The operand of a unary function; `None` if it is null.
pub(super) fn single(operands: &Operands<'_>) -> Result<Option<Numeric>, DocumentError> {
    if operands.nullish(0) {
        return Ok(None);
    }
    match operands.number(0) {
        Some(number) => Ok(Some(number)),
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

/// A double with the sign of `value`. A plain conversion would round a tiny decimal to zero.
fn signum(operands: &Operands<'_>, value: Numeric) -> f64 {
    match value {
        Numeric::Decimal(finite @ Decimal::Finite { .. }) if !operands.is_legacy() => {
            f64::from(finite.compare(&Decimal::from_integer(0)) as i8)
        }
        other => other.as_double(),
    }
}

/// Whether `value` is positive or NaN.
fn is_positive(operands: &Operands<'_>, value: Numeric) -> bool {
    let sign = signum(operands, value);
    sign.is_nan() || sign > 0.0
}

pub(super) fn exp(operands: &Operands<'_>) -> Computation {
    let Some(value) = single(operands)? else {
        return null();
    };
    operands.result(match as_decimals(operands, [value])? {
        Some([value]) => Numeric::Decimal(decimal_math::exp(value)),
        None => in_type_of(&[value], Math::exp(operands.math(), value.as_double())),
    })
}

/// `1 / (1 + e^-x)`.
pub(super) fn sigmoid(operands: &Operands<'_>) -> Computation {
    let value = single(operands).map_err(|error| DocumentError::type_mismatch(error.message))?;
    let Some(value) = value else {
        return null();
    };
    let denominator = match as_decimals(operands, [value])? {
        Some([value]) => {
            let power = decimal_math::exp(decimal::multiply(value, Decimal::from_integer(-1)));
            Numeric::Decimal(decimal::add(Decimal::from_integer(1), power))
        }
        None => Numeric::Double(1.0 + Math::exp(operands.math(), -value.as_double())),
    };
    operands.result(Numeric::Int32(1).divide(denominator))
}

pub(super) fn ln(operands: &Operands<'_>) -> Computation {
    positive(operands, 28766, Math::ln, decimal_math::ln)
}

pub(super) fn log10(operands: &Operands<'_>) -> Computation {
    positive(operands, 28761, Math::log10, decimal_math::log10)
}

fn positive(
    operands: &Operands<'_>,
    code: i32,
    doubles: fn(Math, f64) -> f64,
    decimals: fn(Decimal) -> Decimal,
) -> Computation {
    let Some(value) = single(operands)? else {
        return null();
    };
    if !is_positive(operands, value) {
        return fail(
            code,
            format!(
                "{}'s argument must be a positive number, but is {}",
                operands.name,
                operands.shown(0)
            ),
        );
    }
    operands.result(match as_decimals(operands, [value])? {
        // For a decimal NaN, MongoDB's logarithms return a double NaN.
        Some([Decimal::NaN { .. }]) => Numeric::Double(f64::NAN),
        Some([value]) => Numeric::Decimal(decimals(value)),
        None => in_type_of(&[value], doubles(operands.math(), value.as_double())),
    })
}

pub(super) fn log(operands: &Operands<'_>) -> Computation {
    if operands.any_nullish() {
        return null();
    }
    let Some(value) = operands.number(0) else {
        return fail(
            28756,
            format!(
                "$log's argument must be numeric, not {}",
                operands.type_name(0)
            ),
        );
    };
    let Some(base) = operands.number(1) else {
        return fail(
            28757,
            format!("$log's base must be numeric, not {}", operands.type_name(1)),
        );
    };
    if !is_positive(operands, value) {
        return fail(
            28758,
            format!(
                "$log's argument must be a positive number, but is {}",
                operands.shown(0)
            ),
        );
    }
    // MongoDB falls back to doubles if an operand is NaN or the base is 1.
    let decimals = as_decimals(operands, [value, base])?.filter(|pair| {
        !pair.iter().any(Decimal::is_nan) && pair[1].compare(&Decimal::from_integer(1)).is_ne()
    });
    if !is_positive(operands, base) || decimals.is_none() && base.as_double() == 1.0 {
        return fail(
            28759,
            format!(
                "$log's base must be a positive number not equal to 1, but is {}",
                operands.shown(1)
            ),
        );
    }
    if let Some([value, base]) = decimals.map(|pair| pair.map(decimal_math::ln)) {
        // Divide as the frozen editions do, without trailing zeros, so that an exact power gives an
        // integer, as it mostly does in MongoDB.
        return operands.result(Numeric::Decimal(decimal::divide_in(
            document::Edition::LAST_FROZEN,
            value,
            base,
        )));
    }
    let math = operands.math();
    let result = Math::ln(math, value.as_double()) / Math::ln(math, base.as_double());
    operands.result(if operands.is_legacy() {
        in_type_of(&[value, base], result)
    } else {
        Numeric::Double(result)
    })
}

pub(super) fn square_root(operands: &Operands<'_>) -> Computation {
    let Some(value) = single(operands)? else {
        return null();
    };
    if signum(operands, value) < 0.0 {
        return fail(28714, "$sqrt's argument must be greater than or equal to 0");
    }
    if let Some([value]) = as_decimals(operands, [value])? {
        return operands.result(Numeric::Decimal(decimal_math::square_root(value)));
    }
    operands.result(match value {
        Numeric::Decimal(value) => Numeric::Decimal(decimal::square_root(value)),
        _ => Numeric::Double(value.as_double().sqrt()),
    })
}

pub(super) fn power(operands: &Operands<'_>) -> Computation {
    if operands.any_nullish() {
        return null();
    }
    let Some(base) = operands.number(0) else {
        return fail(
            28762,
            format!("$pow's base must be numeric, not {}", operands.type_name(0)),
        );
    };
    let Some(exponent) = operands.number(1) else {
        return fail(
            28763,
            format!(
                "$pow's exponent must be numeric, not {}",
                operands.type_name(1)
            ),
        );
    };
    let decimals = as_decimals(operands, [base, exponent])?;
    let is_exponent_negative = match decimals {
        Some([_, exponent]) => decimal_math::is_negative(exponent),
        None => exponent.as_double() < 0.0,
    };
    if base.is_zero() && is_exponent_negative {
        return fail(
            28764,
            "$pow cannot take a base of 0 and a negative exponent",
        );
    }
    if let Some([base, exponent]) = decimals {
        return operands.result(Numeric::Decimal(decimal_math::power(base, exponent)));
    }
    let doubles = || Math::powf(operands.math(), base.as_double(), exponent.as_double());
    operands.result(match (base, exponent) {
        (Numeric::Decimal(_), _) | (_, Numeric::Decimal(_)) => match exponent.as_whole() {
            Some(whole @ 0..=1000) => {
                Numeric::Decimal(decimal_power(base.as_decimal(), whole as u32))
            }
            _ => in_type_of(&[base, exponent], doubles()),
        },
        (Numeric::Double(_), _) | (_, Numeric::Double(_)) => Numeric::Double(doubles()),
        _ => {
            let whole_base = base.as_whole().expect("an integer type");
            let whole_exponent = exponent.as_whole().expect("an integer type");
            match integer_power(whole_base, whole_exponent) {
                None => Numeric::Double(doubles()),
                Some(power) => match (base, exponent, i32::try_from(power)) {
                    (Numeric::Int32(_), Numeric::Int32(_), Ok(narrow)) => Numeric::Int32(narrow),
                    _ => Numeric::Int64(power),
                },
            }
        }
    })
}

/// The power, if it is an integer that fits.
fn integer_power(base: i64, exponent: i64) -> Option<i64> {
    match (base, exponent) {
        (_, 0) | (1, _) => Some(1),
        (-1, exponent) => Some(if exponent % 2 == 0 { 1 } else { -1 }),
        (0, 1..) => Some(0),
        _ => base.checked_pow(u32::try_from(exponent).ok()?),
    }
}

fn decimal_power(base: Decimal, exponent: u32) -> Decimal {
    let mut power = Decimal::from_integer(1);
    let (mut square, mut rest) = (base, exponent);
    while rest > 0 {
        if rest & 1 == 1 {
            power = decimal::multiply(power, square);
        }
        square = decimal::multiply(square, square);
        rest >>= 1;
    }
    power
}
