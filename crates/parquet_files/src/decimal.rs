//! Exact conversions between decimal128 and Parquet's DECIMAL, which is an integer with a scale
//! that is fixed for its column.

use bson::Decimal128;

/// The precision of written DECIMAL columns: the most digits that DuckDB and Spark support. Such
/// values fit in 16 bytes.
pub(crate) const PRECISION: u32 = 38;
const EXPONENT_BIAS: i32 = 6176;
const COEFFICIENT_BITS: u32 = 113;
const COEFFICIENT_LIMIT: u128 = 10_u128.pow(34);

/// A finite number: `coefficient` × 10^`exponent`.
#[derive(Clone, Copy)]
pub(crate) struct Finite {
    coefficient: i128,
    exponent: i32,
}

impl Finite {
    /// Whether the number has a form like `1E+3`, which a DECIMAL column stores as `1000`.
    pub fn has_positive_exponent(self) -> bool {
        self.exponent > 0
    }

    /// Decodes a decimal128; `None` for NaN, the infinities, negative zero and non-canonical
    /// encodings.
    pub fn of(decimal: Decimal128) -> Option<Finite> {
        let bits = u128::from_le_bytes(decimal.bytes());
        let is_negative = bits >> 127 == 1;
        let is_special = (bits >> 125) & 0b11 == 0b11;
        let magnitude = bits & ((1 << COEFFICIENT_BITS) - 1);
        if is_special || magnitude >= COEFFICIENT_LIMIT || (is_negative && magnitude == 0) {
            return None;
        }
        Some(Finite {
            coefficient: magnitude as i128 * if is_negative { -1 } else { 1 },
            exponent: ((bits >> COEFFICIENT_BITS) & 0x3fff) as i32 - EXPONENT_BIAS,
        })
    }

    pub fn of_integer(integer: i64) -> Finite {
        Finite {
            coefficient: integer.into(),
            exponent: 0,
        }
    }

    /// The number of digits before the decimal point.
    pub fn whole_digits(self) -> u32 {
        let magnitude = self.coefficient.unsigned_abs().checked_ilog10();
        magnitude.map_or(0, |log| (log + 1).saturating_add_signed(self.exponent))
    }

    /// The number of digits after the decimal point.
    pub fn scale(self) -> u32 {
        self.exponent.min(0).unsigned_abs()
    }

    /// The integer that represents this number in a column with `scale`. The scale and
    /// [`PRECISION`] must be large enough to hold the number exactly.
    pub fn unscaled(self, scale: u32) -> i128 {
        if self.coefficient == 0 {
            return 0;
        }
        assert!(self.scale() <= scale && self.whole_digits() + scale <= PRECISION);
        self.coefficient * 10_i128.pow(scale.saturating_add_signed(self.exponent))
    }
}

/// Converts a Parquet DECIMAL, a big-endian two's complement integer with `scale`, to decimal128.
/// If it has more than the 34 significant digits of decimal128, returns its exact text as `Err`.
pub(crate) fn from_unscaled(bytes: &[u8], scale: u32) -> Result<Decimal128, String> {
    let is_negative = bytes.first().is_some_and(|byte| *byte >= 0x80);
    let mut magnitude = bytes.to_vec();
    if is_negative {
        let mut carry = true;
        for byte in magnitude.iter_mut().rev() {
            (*byte, carry) = (!*byte).overflowing_add(carry.into());
        }
    }
    let scale = scale as usize;
    let digits = format!("{:0>1$}", digits(magnitude), scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    let sign = if is_negative { "-" } else { "" };
    let point = if scale > 0 { "." } else { "" };
    let text = format!("{sign}{whole}{point}{fraction}");
    // The parser drops trailing zeros as needed, and fails instead of rounding.
    text.parse().map_err(|_| text)
}

/// Converts to decimal128, the only BSON number type that holds every `u64` exactly.
pub(crate) fn from_unsigned(integer: u64) -> Decimal128 {
    let exponent = (EXPONENT_BIAS as u128) << COEFFICIENT_BITS;
    Decimal128::from_bytes((exponent | u128::from(integer)).to_le_bytes())
}

/// The decimal digits of a big-endian unsigned integer, without leading zeros.
fn digits(mut magnitude: Vec<u8>) -> String {
    const GROUP: u64 = 10_u64.pow(16);
    let mut text = String::new();
    while let Some(start) = magnitude.iter().position(|byte| *byte != 0) {
        let mut remainder = 0;
        for byte in &mut magnitude[start..] {
            let dividend = (remainder << 8) | u64::from(*byte);
            (*byte, remainder) = ((dividend / GROUP) as u8, dividend % GROUP);
        }
        text.insert_str(0, &format!("{remainder:016}"));
    }
    text.trim_start_matches('0').to_owned()
}
