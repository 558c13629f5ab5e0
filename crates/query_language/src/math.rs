//! Floating-point functions whose results IEEE 754 leaves to the platform.
//!
//! Every member must compute the same bits, so these functions come from the pinned `libm` crate,
//! and a computed NaN gets one fixed sign and payload. Log entries of the first two editions (see
//! `document::Edition`) still use the system's math library, to agree with older members that apply
//! them. No other file may call the system's library.

use bson::RawBson;
use document::Edition;

/// The positive quiet NaN without a payload. `f64::NAN` does not guarantee its bits.
const CANONICAL_NAN: f64 = f64::from_bits(0x7ff8_0000_0000_0000);

/// An implementation of the functions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Math {
    /// The system's library and the CPU's NaNs.
    System,
    /// The same bits on every platform.
    Portable,
}

macro_rules! functions {
    ($($name:ident($($argument:ident),+) = $portable:path;)+) => {$(
        pub fn $name(self, $($argument: f64),+) -> f64 {
            match self {
                Math::System => f64::$name($($argument),+),
                Math::Portable => $portable($($argument),+),
            }
        }
    )+};
}

impl Math {
    pub fn of(edition: Edition) -> Math {
        if edition >= Edition::Third {
            Math::Portable
        } else {
            Math::System
        }
    }

    /// Canonicalizes a computed NaN for storage.
    #[inline]
    pub fn canonical(self, value: RawBson) -> RawBson {
        match value {
            RawBson::Double(double) if double.is_nan() && self == Math::Portable => {
                RawBson::Double(CANONICAL_NAN)
            }
            value => value,
        }
    }

    functions! {
        sin(x) = libm::sin;
        cos(x) = libm::cos;
        tan(x) = libm::tan;
        asin(x) = libm::asin;
        acos(x) = libm::acos;
        atan(x) = libm::atan;
        sinh(x) = libm::sinh;
        cosh(x) = libm::cosh;
        tanh(x) = libm::tanh;
        asinh(x) = libm::asinh;
        acosh(x) = libm::acosh;
        atanh(x) = libm::atanh;
        atan2(y, x) = libm::atan2;
        exp(x) = portable_exp;
        ln(x) = libm::log;
        log10(x) = libm::log10;
        powf(x, y) = libm::pow;
    }
}

/// e^x. `libm::exp(1)` is off by one unit in the last place, which matters because `{$exp: 1}` is
/// the usual way to write e.
fn portable_exp(x: f64) -> f64 {
    if x == 1.0 {
        std::f64::consts::E
    } else {
        libm::exp(x)
    }
}
