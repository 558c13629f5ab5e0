//! Numeric options that MongoDB converts to integers instead of rejecting fractions.

use document::number::Numeric;
use document::number::decimal::{self, Rounding};

/// Converts a number to an integer. A double is truncated, and a decimal is rounded half to even.
/// NaN becomes 0, and a number that is out of range saturates.
pub fn to_integer(number: Numeric) -> i64 {
    let number = match number {
        Numeric::Decimal(exact) => {
            Numeric::Decimal(decimal::round_to(exact, 0, Rounding::HalfEven))
        }
        other => other,
    };
    number
        .as_whole()
        .unwrap_or_else(|| number.as_double() as i64)
}
