//! Fixed-point numbers with about 115 fractional digits, and the series that [`super`] is built on.
//!
//! A number is a `BigInt` scaled by 2^[`BITS`]. The surplus over decimal128's 34 digits absorbs
//! truncation errors and cancellation for all arguments down to 1E-40.

use std::sync::LazyLock;

use document::number::decimal;
use document::order::Decimal;
use num_bigint::{BigInt, Sign};

const BITS: u64 = 384;
/// The additional bits of pi needed to reduce the largest decimal (below 2^20414) modulo 2π.
const REDUCTION_BITS: u64 = 20_480;

pub(super) static PI: LazyLock<BigInt> = LazyLock::new(|| pi(BITS));
static WIDE_TWO_PI: LazyLock<BigInt> = LazyLock::new(|| pi(BITS + REDUCTION_BITS) << 1);
static LN_2: LazyLock<BigInt> = LazyLock::new(|| odd_series(&(one() / 3), 1) << 1);
pub(super) static LN_10: LazyLock<BigInt> = LazyLock::new(|| ln(&(one() * 10)));

pub(super) fn one() -> BigInt {
    BigInt::from(1) << BITS
}

/// `coefficient` × 10^`exponent`.
pub(super) fn scaled(coefficient: u128, exponent: i32) -> BigInt {
    let value = BigInt::from(coefficient) << BITS;
    let scale = power_of_ten(exponent.unsigned_abs());
    if exponent < 0 {
        value / scale
    } else {
        value * scale
    }
}

pub(super) fn power_of_ten(exponent: u32) -> BigInt {
    BigInt::from(10).pow(exponent)
}

/// `value` × 10^`exponent`, rounded to 34 digits.
pub(super) fn to_decimal(value: &BigInt, exponent: i32) -> Decimal {
    const PLACES: u32 = 100;
    let digits = (value.magnitude() * power_of_ten(PLACES).magnitude()) >> BITS;
    let exponent = exponent - PLACES as i32;
    rounded(value.sign() == Sign::Minus, &digits.to_string(), exponent)
}

/// The inexact number `digits` × 10^`exponent`, rounded to 34 digits.
pub(super) fn rounded(negative: bool, digits: &str, exponent: i32) -> Decimal {
    let leading: u128 = format!("{digits:0<35.35}").parse().expect("35 digits fit");
    let unbounded = Decimal::Finite {
        negative,
        coefficient: (leading + 5) / 10,
        exponent: exponent + digits.len() as i32 - 34,
    };
    // Multiplying by one normalizes the result after a carry, an overflow or an underflow.
    decimal::multiply(unbounded, Decimal::from_integer(1))
}

pub(super) fn multiply(left: &BigInt, right: &BigInt) -> BigInt {
    (left * right) >> BITS
}

pub(super) fn divide(dividend: &BigInt, divisor: &BigInt) -> BigInt {
    (dividend << BITS) / divisor
}

/// The square root of a number that is not negative.
pub(super) fn root(value: &BigInt) -> BigInt {
    (value << BITS).sqrt()
}

/// e^x as a significand and a power of ten. Far outside decimal128's range, the result saturates.
pub(super) fn exp(x: &BigInt) -> (BigInt, i32) {
    const TENS_MAX: i32 = 10_000;
    let limit = &*LN_10 * TENS_MAX;
    let x = x.clone().clamp(-&limit, limit);
    let tens = i32::try_from(&x / &*LN_10).expect("clamped above");
    let rest = x - &*LN_10 * tens;
    (taylor_terms(rest).sum(), tens)
}

/// The natural logarithm of a positive number.
pub(super) fn ln(x: &BigInt) -> BigInt {
    // x is `significand` × 2^`twos`, with the significand in [1, 2).
    let significand = (x << (BITS + 1)) >> x.bits();
    let twos = x.bits() as i64 - BITS as i64 - 1;
    let z = divide(&(&significand - one()), &(significand + one()));
    (odd_series(&z, 1) << 1) + &*LN_2 * twos
}

/// The arc tangent of a number that is not negative.
pub(super) fn atan(x: &BigInt) -> BigInt {
    if *x > one() {
        return (&*PI >> 1) - atan(&divide(&one(), x));
    }
    let half_angle = |x: &BigInt| divide(x, &(one() + root(&(one() + multiply(x, x)))));
    odd_series(&half_angle(&half_angle(x)), -1) << 2
}

/// The sine and cosine of a number that is not negative.
pub(super) fn sin_cos(x: &BigInt) -> (BigInt, BigInt) {
    let angle = if x.bits() <= BITS + 64 {
        x % (&*PI << 1)
    } else {
        ((x << REDUCTION_BITS) % &*WIDE_TWO_PI) >> REDUCTION_BITS
    };
    let (mut sin, mut cos) = (BigInt::ZERO, BigInt::ZERO);
    for (power, term) in taylor_terms(angle).enumerate() {
        match power % 4 {
            0 => cos += term,
            1 => sin += term,
            2 => cos -= term,
            _ => sin -= term,
        }
    }
    (sin, cos)
}

/// x^n / n! from n = 0 until the terms vanish.
fn taylor_terms(x: BigInt) -> impl Iterator<Item = BigInt> {
    let mut n = 0u32;
    std::iter::successors(Some(one()), move |term| {
        n += 1;
        Some(multiply(term, &x) / n).filter(|next| *next != BigInt::ZERO)
    })
}

/// z + sign z³/3 + z⁵/5 + …: atanh for a sign of 1, atan for -1. Needs |z| ≤ 1/3.
fn odd_series(z: &BigInt, sign: i32) -> BigInt {
    let ratio = multiply(z, z) * sign;
    let (mut sum, mut power, mut n) = (BigInt::ZERO, z.clone(), 1u32);
    // A negative `power` converges to -1, not to 0, because shifts round down.
    while power.bits() > 1 {
        sum += &power / n;
        power = multiply(&power, &ratio);
        n += 2;
    }
    sum
}

/// Pi scaled by 2^`bits`, by Machin's formula.
fn pi(bits: u64) -> BigInt {
    let atan_of_inverse = |x: i32| {
        let (mut sum, mut n) = (BigInt::ZERO, 1u32);
        let mut power: BigInt = (BigInt::from(1) << bits) / x;
        while power != BigInt::ZERO {
            sum += &power / n;
            power /= -x * x;
            n += 2;
        }
        sum
    };
    atan_of_inverse(5) * 16 - atan_of_inverse(239) * 4
}
