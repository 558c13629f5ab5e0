//! Parses doubles and decimals as MongoDB's conversions do.

use bson::Decimal128;
use document::number::decimal;
use document::order::Decimal;

const OUT_OF_RANGE: &str = "Out of range";

/// Parses the whole text like C's `strtod`, except that overflow and underflow are errors.
pub(super) fn parse_double(text: &str) -> Result<f64, &'static str> {
    const INVALID: &str = "Did not consume whole string.";
    // MongoDB rejects hexadecimal input by this prefix alone, so "-0x1" and "0X1" are valid.
    if text.starts_with("0x") {
        return Err("Illegal hexadecimal input");
    }
    let (negative, unsigned) = split_sign(text);
    let (double, is_exactly_zero) = match unsigned.split_at_checked(2) {
        Some(("0x" | "0X", hexadecimal)) => {
            let digits = Digits::parse(hexadecimal, 16, ['p', 'P'], 30).ok_or(INVALID)?;
            let twos = digits
                .exponent
                .saturating_add(digits.shift.saturating_mul(4));
            let magnitude = libm::scalbn(digits.coefficient as f64, twos);
            (
                if negative { -magnitude } else { magnitude },
                digits.coefficient == 0,
            )
        }
        _ => {
            let double = text.parse().map_err(|_| INVALID)?;
            match Digits::parse(unsigned, 10, ['e', 'E'], 1) {
                Some(digits) => (double, digits.coefficient == 0),
                // The text is a spelling of infinity or NaN.
                None => return Ok(double),
            }
        }
    };
    if double.is_normal() || is_exactly_zero {
        Ok(double)
    } else {
        Err(OUT_OF_RANGE)
    }
}

/// Parses a decimal. Digits beyond the 34th are dropped; overflow and underflow are errors.
pub(super) fn parse_decimal(text: &str) -> Result<Decimal128, &'static str> {
    const INVALID: &str = "Failed to parse string to decimal";
    /// The exponent is clamped to this bound, which is far outside the range of decimals but small
    /// enough not to overflow in arithmetic.
    const EXPONENT_BOUND: i32 = 1 << 20;
    let (negative, unsigned) = split_sign(text);
    if ["inf", "infinity", "nan"]
        .iter()
        .any(|word| word.eq_ignore_ascii_case(unsigned))
    {
        return text.parse().map_err(|_| INVALID);
    }
    let digits = Digits::parse(unsigned, 10, ['e', 'E'], 34).ok_or(INVALID)?;
    let exponent = digits.exponent.saturating_add(digits.shift);
    let written = Decimal::Finite {
        negative,
        coefficient: digits.coefficient,
        exponent: exponent.clamp(-EXPONENT_BOUND, EXPONENT_BOUND),
    };
    // Multiplying by one brings the exponent into the decimal128 range. If that changes the value,
    // the number is out of range.
    let stored = decimal::multiply(written, Decimal::from_integer(1));
    if stored.compare(&written).is_eq() {
        Ok(decimal::to_bits(stored))
    } else {
        Err(OUT_OF_RANGE)
    }
}

fn split_sign(text: &str) -> (bool, &str) {
    (
        text.starts_with('-'),
        text.strip_prefix(['-', '+']).unwrap_or(text),
    )
}

/// An unsigned number with an optional point and exponent.
struct Digits {
    /// The leading significant digits.
    coefficient: u128,
    /// The power of the radix that scales the coefficient, not counting `exponent`.
    shift: i32,
    /// The exponent as written, saturated to the range of `i32`.
    exponent: i32,
}

impl Digits {
    fn parse(text: &str, radix: u32, markers: [char; 2], digits_max: u32) -> Option<Digits> {
        let (mantissa, exponent) = text.split_once(markers).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let (is_exponent_negative, exponent) = split_sign(exponent);
        if whole.len() + fraction.len() == 0 || exponent.is_empty() {
            return None;
        }
        let exponent = exponent.chars().try_fold(0i32, |sum, digit| {
            Some(
                sum.saturating_mul(10)
                    .saturating_add(digit.to_digit(10)? as i32),
            )
        })?;
        let full = u128::from(radix).pow(digits_max - 1);
        let (mut coefficient, mut shift) = (0, -i32::try_from(fraction.len()).ok()?);
        for digit in whole.chars().chain(fraction.chars()) {
            let digit = digit.to_digit(radix)?;
            if coefficient < full {
                coefficient = coefficient * u128::from(radix) + u128::from(digit);
            } else {
                shift += 1;
            }
        }
        let exponent = if is_exponent_negative {
            -exponent
        } else {
            exponent
        };
        Some(Digits {
            coefficient,
            shift,
            exponent,
        })
    }
}
