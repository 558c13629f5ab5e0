//! Roots, powers, logarithms and trigonometry of decimal128 values, to all 34 digits.
//!
//! Only integers are used, so every platform gives the same result. MongoDB's library does not
//! always round correctly and can differ in the last digit. Zeros and exact results get the exponent
//! that MongoDB gives them. Callers check the domain of a function first.

mod fixed;

use document::number::decimal::{self, Rounding};
use document::order::Decimal::{self, Finite, Infinity, NaN};
use document::{DocumentError, Edition, work};
use num_bigint::BigInt;

use crate::interruption;
use fixed::{PI, divide, multiply, one, root, to_decimal};

const EXPONENT_MIN: i32 = -6176;
/// If |x| is below 10 to this power, odd functions such as sin return x in all 34 digits.
const TINY_EXPONENT: i32 = -40;
/// The steps that one function call is charged.
const STEPS: usize = 4096;

/// Charges one function call of this module to `document::work`, and counts it towards the next
/// interruption check.
pub(crate) fn charge() -> Result<(), DocumentError> {
    work::charge_steps(STEPS)?;
    interruption::count(STEPS)
}

/// The same value with trailing zeros down to `exponent`, as far as 34 digits allow.
pub(crate) fn padded(x: Decimal, exponent: i32) -> Decimal {
    decimal::add(x, zero(is_negative(x), exponent))
}

pub(crate) fn is_negative(x: Decimal) -> bool {
    matches!(
        x,
        Finite { negative: true, .. } | Infinity { negative: true }
    )
}

pub(crate) fn square_root(x: Decimal) -> Decimal {
    /// Digits added to the root, so that there are more than 34.
    const MORE: i32 = 36;
    let Finite {
        negative,
        coefficient,
        exponent,
    } = x
    else {
        return x;
    };
    let square = coefficient * 10u128.pow(exponent.rem_euclid(2).unsigned_abs());
    let (exact, exponent) = (square.isqrt(), exponent.div_euclid(2));
    if exact * exact == square {
        return Finite {
            negative,
            coefficient: exact,
            exponent,
        };
    }
    let digits = (fixed::power_of_ten(2 * MORE as u32) * square).sqrt();
    fixed::rounded(false, &digits.to_string(), exponent - MORE)
}

pub(crate) fn exp(x: Decimal) -> Decimal {
    match x {
        Infinity { negative: true } => zero(false, 0),
        NaN { .. } | Infinity { .. } => x,
        _ if decimal::is_zero(x) || is_tiny(x) => Decimal::from_integer(1),
        _ => power_of_e(&signed(x)),
    }
}

pub(crate) fn ln(x: Decimal) -> Decimal {
    match x {
        NaN { .. } | Infinity { .. } => x,
        _ if is_unit(x) => zero(false, 0),
        _ => to_decimal(&ln_of_magnitude(x), 0),
    }
}

pub(crate) fn log10(x: Decimal) -> Decimal {
    if !matches!(x, Finite { .. }) || is_unit(x) {
        return ln(x);
    }
    shortened_if_whole(to_decimal(&divide(&ln_of_magnitude(x), &fixed::LN_10), 0))
}

pub(crate) fn power(base: Decimal, exponent: Decimal) -> Decimal {
    if decimal::is_zero(exponent) || is_unit(base) && !is_negative(base) {
        return to_decimal(&one(), 0);
    }
    if let Some(nan) = [base, exponent].into_iter().find(Decimal::is_nan) {
        return nan;
    }
    let is_extreme = decimal::is_zero(base) || matches!(base, Infinity { .. });
    if is_negative(base) && !is_extreme && !is_whole(exponent) {
        return Decimal::NAN;
    }
    let magnitude = if is_unit(base) {
        to_decimal(&one(), 0)
    } else if is_extreme || matches!(exponent, Infinity { .. }) {
        let grows = absolute(base).compare(&Decimal::from_integer(1)).is_gt();
        if grows == is_negative(exponent) {
            zero(false, EXPONENT_MIN)
        } else {
            Infinity { negative: false }
        }
    } else {
        power_of_e(&multiply(&ln_of_magnitude(base), &signed(exponent)))
    };
    let is_odd = is_unit(decimal::remainder(exponent, Decimal::from_integer(2)));
    with_sign(
        magnitude,
        is_negative(base) && is_odd && !decimal::is_zero(magnitude),
    )
}

pub(crate) fn sin(x: Decimal) -> Decimal {
    odd(x, 0, Decimal::NAN, |x| to_decimal(&fixed::sin_cos(x).0, 0))
}

pub(crate) fn cos(x: Decimal) -> Decimal {
    match x {
        Finite { .. } => to_decimal(&fixed::sin_cos(&magnitude(x)).1, 0),
        NaN { .. } => x,
        Infinity { .. } => Decimal::NAN,
    }
}

pub(crate) fn tan(x: Decimal) -> Decimal {
    odd(x, TINY_EXPONENT, Decimal::NAN, |x| {
        let (sin, cos) = fixed::sin_cos(x);
        to_decimal(&divide(&sin, &cos), 0)
    })
}

pub(crate) fn asin(x: Decimal) -> Decimal {
    odd(x, TINY_EXPONENT, Decimal::NAN, |x| {
        to_decimal(&arc_sine(x), 0)
    })
}

pub(crate) fn acos(x: Decimal) -> Decimal {
    match x {
        NaN { .. } => x,
        Infinity { .. } => Decimal::NAN,
        _ if is_negative(x) => to_decimal(&((&*PI >> 1) + arc_sine(&magnitude(x))), 0),
        _ if is_unit(x) => zero(false, EXPONENT_MIN),
        _ => to_decimal(&((&*PI >> 1) - arc_sine(&magnitude(x))), 0),
    }
}

pub(crate) fn atan(x: Decimal) -> Decimal {
    let right_angle = to_decimal(&(&*PI >> 1), 0);
    odd(x, 0, right_angle, |x| to_decimal(&fixed::atan(x), 0))
}

pub(crate) fn atan2(edition: Edition, y: Decimal, x: Decimal) -> Decimal {
    let slope = match (y, x) {
        (nan @ NaN { .. }, _) | (_, nan @ NaN { .. }) => return nan,
        (Infinity { .. }, Infinity { .. }) => Decimal::from_integer(1),
        _ if decimal::is_zero(y) => zero(false, EXPONENT_MIN),
        _ => absolute(decimal::divide_in(edition, y, x)),
    };
    let is_flat = decimal::is_zero(slope) || is_tiny(slope);
    if is_flat && !is_negative(x) {
        return with_sign(slope, is_negative(y));
    }
    let angle = match (slope, y, x) {
        _ if is_flat => BigInt::ZERO,
        (Infinity { .. }, ..) => &*PI >> 1,
        // `slope` has been rounded to 34 digits, so divide again at full precision.
        (
            _,
            Finite {
                coefficient: rise,
                exponent: rise_exponent,
                ..
            },
            Finite {
                coefficient: run,
                exponent: run_exponent,
                ..
            },
        ) => fixed::atan(&(fixed::scaled(rise, rise_exponent - run_exponent) / run)),
        _ => &*PI >> 2,
    };
    let angle = if is_negative(x) { &*PI - angle } else { angle };
    with_sign(to_decimal(&angle, 0), is_negative(y))
}

pub(crate) fn sinh(x: Decimal) -> Decimal {
    odd(x, TINY_EXPONENT, absolute(x), |x| {
        let (rising, falling, tens) = exponentials(x);
        to_decimal(&((rising - falling) >> 1), tens)
    })
}

pub(crate) fn cosh(x: Decimal) -> Decimal {
    if !matches!(x, Finite { .. }) {
        return absolute(x);
    }
    let (rising, falling, tens) = exponentials(&magnitude(x));
    to_decimal(&((rising + falling) >> 1), tens)
}

pub(crate) fn tanh(x: Decimal) -> Decimal {
    odd(x, 0, Decimal::from_integer(1), |x| {
        let (rising, falling, _) = exponentials(x);
        let quotient = divide(&(&rising - &falling), &(rising + falling));
        shortened_if_whole(to_decimal(&quotient, 0))
    })
}

pub(crate) fn asinh(x: Decimal) -> Decimal {
    odd(x, i32::MIN, absolute(x), |x| inverse_hyperbolic(x, 1))
}

pub(crate) fn acosh(x: Decimal) -> Decimal {
    if !matches!(x, Finite { .. }) || is_unit(x) {
        return ln(x);
    }
    inverse_hyperbolic(&magnitude(x), -1)
}

pub(crate) fn atanh(x: Decimal) -> Decimal {
    if is_unit(x) {
        return Infinity {
            negative: is_negative(x),
        };
    }
    odd(x, i32::MIN, Decimal::NAN, |x| {
        to_decimal(&(fixed::ln(&divide(&(one() + x), &(one() - x))) >> 1), 0)
    })
}

pub(crate) fn degrees_to_radians(x: Decimal) -> Decimal {
    decimal::multiply(x, to_decimal(&(&*PI / 180), 0))
}

pub(crate) fn radians_to_degrees(x: Decimal) -> Decimal {
    decimal::multiply(x, to_decimal(&divide(&(one() * 180), &PI), 0))
}

/// Evaluates an odd function that has slope 1 at the origin; `positive` computes it for positive
/// arguments. If x is zero, `zero_shift` is added to its exponent.
fn odd(
    x: Decimal,
    zero_shift: i32,
    at_infinity: Decimal,
    positive: impl Fn(&BigInt) -> Decimal,
) -> Decimal {
    match x {
        NaN { .. } => x,
        Infinity { negative } => with_sign(at_infinity, negative),
        Finite {
            negative,
            coefficient: 0,
            exponent,
        } => zero(negative, exponent.saturating_add(zero_shift)),
        _ if is_tiny(x) => padded(x, EXPONENT_MIN),
        Finite { negative, .. } => with_sign(positive(&magnitude(x)), negative),
    }
}

fn power_of_e(x: &BigInt) -> Decimal {
    let (significand, tens) = fixed::exp(x);
    to_decimal(&significand, tens)
}

/// e^x and e^-x in units of the returned power of ten, for an x that is not negative.
fn exponentials(x: &BigInt) -> (BigInt, BigInt, i32) {
    let (rising, tens) = fixed::exp(x);
    let falling = divide(&one(), &rising) / fixed::power_of_ten(2 * tens.unsigned_abs().min(100));
    (rising, falling, tens)
}

/// The arc sine of x, which must be in [0, 1].
fn arc_sine(x: &BigInt) -> BigInt {
    let cosine = root(&(one() - multiply(x, x)));
    fixed::atan(&divide(x, &(one() + cosine))) << 1
}

/// ln(x + √(x² + `offset`)).
fn inverse_hyperbolic(x: &BigInt, offset: i32) -> Decimal {
    let is_huge = x.bits() > 2 * one().bits();
    let root = if is_huge {
        x.clone()
    } else {
        root(&(multiply(x, x) + one() * offset))
    };
    to_decimal(&fixed::ln(&(x + root)), 0)
}

/// ln |x|, for a finite x other than zero.
fn ln_of_magnitude(x: Decimal) -> BigInt {
    let (coefficient, exponent) = parts(x);
    fixed::ln(&fixed::scaled(coefficient, 0)) + &*fixed::LN_10 * exponent
}

fn magnitude(x: Decimal) -> BigInt {
    let (coefficient, exponent) = parts(x);
    fixed::scaled(coefficient, exponent)
}

fn signed(x: Decimal) -> BigInt {
    if is_negative(x) {
        -magnitude(x)
    } else {
        magnitude(x)
    }
}

fn parts(x: Decimal) -> (u128, i32) {
    match x {
        Finite {
            coefficient,
            exponent,
            ..
        } => (coefficient, exponent),
        NaN { .. } | Infinity { .. } => unreachable!("callers handle special values first"),
    }
}

fn zero(negative: bool, exponent: i32) -> Decimal {
    Finite {
        negative,
        coefficient: 0,
        exponent: exponent.max(EXPONENT_MIN),
    }
}

fn with_sign(x: Decimal, negate: bool) -> Decimal {
    if negate { decimal::negate(x) } else { x }
}

fn absolute(x: Decimal) -> Decimal {
    with_sign(x, is_negative(x))
}

/// Whether x is 1 or -1.
fn is_unit(x: Decimal) -> bool {
    absolute(x).compare(&Decimal::from_integer(1)).is_eq()
}

fn is_tiny(x: Decimal) -> bool {
    let bound = Finite {
        negative: false,
        coefficient: 1,
        exponent: TINY_EXPONENT,
    };
    absolute(x).compare(&bound).is_lt()
}

fn is_whole(x: Decimal) -> bool {
    decimal::round_to(x, 0, Rounding::TowardsZero)
        .compare(&x)
        .is_eq()
}

fn shortened_if_whole(x: Decimal) -> Decimal {
    if is_whole(x) {
        decimal::normalized(x)
    } else {
        x
    }
}
