//! Arithmetic as in `$add`, `$subtract` and `$multiply`: integers that overflow become doubles.

use document::number::Numeric;

pub(super) fn add(left: Numeric, right: Numeric) -> Numeric {
    let inexact = |_| Numeric::Double(left.as_double() + right.as_double());
    left.add(right).unwrap_or_else(inexact)
}

pub(super) fn subtract(left: Numeric, right: Numeric) -> Numeric {
    let inexact = |_| Numeric::Double(left.as_double() - right.as_double());
    left.subtract(right).unwrap_or_else(inexact)
}

pub(super) fn multiply(left: Numeric, right: Numeric) -> Numeric {
    let inexact = |_| Numeric::Double(left.as_double() * right.as_double());
    left.multiply(right).unwrap_or_else(inexact)
}
