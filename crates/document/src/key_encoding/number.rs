//! The key encoding of numbers; see the table in the parent module.
//!
//! The magnitude is truncated, never rounded, to a double, so all values that share a truncated
//! double are at least that double. The value that equals the double sorts first. The others sort
//! by the decimal exponent and digits that are appended to their keys.

use super::exact::inverted;
use super::{ValueType, tag};
use crate::order::{CanonicalMagnitude, Decimal, Signum};
use bson::{Decimal128, RawBsonRef};

/// Integers up to this magnitude are exactly representable as doubles.
const EXACT_INTEGER_MAX: u64 = 1 << 53;
/// Added to a decimal exponent to make it positive; the smallest exponent is -6176.
const EXPONENT_OFFSET: i32 = 1 << 14;
/// The size of the 34 encoded digits: 10^34 needs 113 bits.
pub(super) const DIGIT_BYTES: usize = 15;
/// The size of the exponent and digits that follow the truncated double if it is inexact.
pub(super) const TAIL_BYTES: usize = 2 + DIGIT_BYTES;

pub(super) fn encode_integer(integer: i64, key: &mut Vec<u8>) {
    let magnitude = integer.unsigned_abs();
    if integer == 0 {
        key.push(tag::ZERO);
    } else if magnitude <= EXACT_INTEGER_MAX {
        encode_magnitude(integer < 0, magnitude as f64, None, key);
    } else {
        // Keep the 53 leading bits. Generated 64-bit ids are common enough for this fast path.
        let dropped = 64 - magnitude.leading_zeros() - f64::MANTISSA_DIGITS;
        let cut = magnitude >> dropped << dropped;
        let tail = if cut == magnitude {
            None
        } else {
            Decimal::from_integer(integer).magnitude()
        };
        encode_magnitude(integer < 0, cut as f64, tail, key);
    }
}

pub(super) fn encode_double(double: f64, key: &mut Vec<u8>) {
    if double.is_nan() {
        key.push(tag::NAN);
    } else if double == 0.0 {
        key.push(tag::ZERO);
    } else if double.is_infinite() {
        key.push(infinity_tag(double < 0.0));
    } else {
        encode_magnitude(double < 0.0, double.abs(), None, key);
    }
}

pub(super) fn encode_decimal(decimal: Decimal128, key: &mut Vec<u8>) {
    match Decimal::from_bits(decimal) {
        Decimal::NaN { .. } => key.push(tag::NAN),
        Decimal::Infinity { negative } => key.push(infinity_tag(negative)),
        finite => encode_finite(&finite, key),
    }
}

/// The integer that equals `double`, if there is one.
#[inline]
pub(super) fn as_integer(double: f64) -> Option<i64> {
    // The cast saturates, and `i64::MAX` is not a double.
    let integer = double as i64;
    (integer as f64 == double && integer != i64::MAX).then_some(integer)
}

/// Decodes the number with the tag `first`. The bytes of `rest` are still XORed with `inversion`.
#[inline]
pub(super) fn decode(
    first: u8,
    rest: &[u8],
    inversion: u8,
    value_type: ValueType,
) -> Option<RawBsonRef<'static>> {
    let is_negative = first < tag::ZERO;
    let inversion = if is_negative { !inversion } else { inversion };
    let magnitude = match (first, rest.split_at_checked(8)) {
        (tag::ZERO, _) if rest.is_empty() => 0.0,
        (tag::NEGATIVE_INFINITY | tag::POSITIVE_INFINITY, _) if rest.is_empty() => f64::INFINITY,
        (tag::NEGATIVE | tag::POSITIVE, Some((head, []))) => {
            f64::from_bits(u64::from_be_bytes(inverted(head, inversion)?) >> 1)
        }
        (tag::NEGATIVE | tag::POSITIVE, Some((_, tail))) => {
            let magnitude = long_magnitude(inverted(tail, inversion)?)?;
            return Some(RawBsonRef::Int64(if is_negative {
                -magnitude
            } else {
                magnitude
            }));
        }
        _ => return None,
    };
    let double = if is_negative { -magnitude } else { magnitude };
    Some(match (value_type, as_integer(double)) {
        (ValueType::Usual, Some(integer)) => {
            i32::try_from(integer).map_or(RawBsonRef::Int64(integer), RawBsonRef::Int32)
        }
        (ValueType::Int64, Some(integer)) => RawBsonRef::Int64(integer),
        (ValueType::Usual | ValueType::Double, _) => RawBsonRef::Double(double),
        _ => return None,
    })
}

/// The magnitude of an int64 that is not a double, from its exponent and its 34 digits.
fn long_magnitude([high, low, digits @ ..]: [u8; TAIL_BYTES]) -> Option<i64> {
    let exponent = i32::from(u16::from_be_bytes([high, low])) - EXPONENT_OFFSET;
    let mut padded = [0; 16];
    padded[16 - DIGIT_BYTES..].copy_from_slice(&digits);
    let padding = 10_u128.checked_pow(u32::try_from(33 - exponent).ok()?)?;
    i64::try_from(u128::from_be_bytes(padded) / padding).ok()
}

fn infinity_tag(negative: bool) -> u8 {
    if negative {
        tag::NEGATIVE_INFINITY
    } else {
        tag::POSITIVE_INFINITY
    }
}

fn encode_finite(decimal: &Decimal, key: &mut Vec<u8>) {
    let (Some((cut, exact)), Some(magnitude)) = (decimal.truncate_to_double(), decimal.magnitude())
    else {
        key.push(tag::ZERO);
        return;
    };
    let tail = if exact { None } else { Some(magnitude) };
    encode_magnitude(decimal.signum() == Signum::Negative, cut, tail, key);
}

fn encode_magnitude(negative: bool, cut: f64, tail: Option<CanonicalMagnitude>, key: &mut Vec<u8>) {
    key.push(if negative {
        tag::NEGATIVE
    } else {
        tag::POSITIVE
    });
    let start = key.len();
    // The sign bit of a magnitude is clear, so the shift loses nothing.
    let head = (cut.to_bits() << 1) | u64::from(tail.is_some());
    key.extend_from_slice(&head.to_be_bytes());
    if let Some(CanonicalMagnitude {
        leading_exponent,
        digits,
    }) = tail
    {
        let exponent = u16::try_from(leading_exponent + EXPONENT_OFFSET)
            .expect("decimal exponents lie within ±6211");
        key.extend_from_slice(&exponent.to_be_bytes());
        key.extend_from_slice(&digits.to_be_bytes()[16 - DIGIT_BYTES..]);
    }
    if negative {
        for byte in &mut key[start..] {
            *byte = !*byte;
        }
    }
}
