//! The `granularity` of `$bucketAuto`: preferred number series for bucket boundaries.

use bson::raw::{RawBson, RawBsonRef};
use document::number::Numeric;
use document::order::{self, Decimal};
use document::{DocumentError, display, raw};

/// The allowed boundaries, besides zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Granularity {
    /// A series and a stride n: the boundaries are every n-th number, times any power of ten.
    Series(&'static [u16], usize),
    PowersOfTwo,
}

const R5: &[u16] = &[10, 16, 25, 40, 63];
const R20: &[u16] = &[
    100, 112, 125, 140, 160, 180, 200, 224, 250, 280, 315, 355, 400, 450, 500, 560, 630, 710, 800,
    900,
];
/// Omits 335, as MongoDB does.
const R40: &[u16] = &[
    100, 106, 112, 118, 125, 132, 140, 150, 160, 170, 180, 190, 200, 212, 224, 236, 250, 265, 280,
    300, 315, 355, 375, 400, 425, 450, 475, 500, 530, 560, 600, 630, 670, 710, 750, 800, 850, 900,
    950,
];
/// The R80 series without the numbers that are in `R40`.
const R80: &[u16] = &[
    103, 109, 115, 122, 128, 136, 145, 155, 165, 175, 185, 195, 206, 218, 230, 243, 258, 272, 290,
    307, 325, 345, 365, 387, 412, 437, 462, 487, 515, 545, 575, 615, 650, 690, 730, 775, 825, 875,
    925, 975,
];
const ONE_TWO_FIVE: &[u16] = &[10, 20, 50];
const E24: &[u16] = &[
    10, 11, 12, 13, 15, 16, 18, 20, 22, 24, 27, 30, 33, 36, 39, 43, 47, 51, 56, 62, 68, 75, 82, 91,
];
const E192: &[u16] = &[
    100, 101, 102, 104, 105, 106, 107, 109, 110, 111, 113, 114, 115, 117, 118, 120, 121, 123, 124,
    126, 127, 129, 130, 132, 133, 135, 137, 138, 140, 142, 143, 145, 147, 149, 150, 152, 154, 156,
    158, 160, 162, 164, 165, 167, 169, 172, 174, 176, 178, 180, 182, 184, 187, 189, 191, 193, 196,
    198, 200, 203, 205, 208, 210, 213, 215, 218, 221, 223, 226, 229, 232, 234, 237, 240, 243, 246,
    249, 252, 255, 258, 261, 264, 267, 271, 274, 277, 280, 284, 287, 291, 294, 298, 301, 305, 309,
    312, 316, 320, 324, 328, 332, 336, 340, 344, 348, 352, 357, 361, 365, 370, 374, 379, 383, 388,
    392, 397, 402, 407, 412, 417, 422, 427, 432, 437, 442, 448, 453, 459, 464, 470, 475, 481, 487,
    493, 499, 505, 511, 517, 523, 530, 536, 542, 549, 556, 562, 569, 576, 583, 590, 597, 604, 612,
    619, 626, 634, 642, 649, 657, 665, 673, 681, 690, 698, 706, 715, 723, 732, 741, 750, 759, 768,
    777, 787, 796, 806, 816, 825, 835, 845, 856, 866, 876, 887, 898, 909, 920, 931, 942, 953, 965,
    976, 988,
];

fn fail<T>(code: i32, message: impl Into<String>) -> Result<T, DocumentError> {
    Err(DocumentError::location(code, message))
}

impl Granularity {
    pub fn parse(given: RawBsonRef<'_>) -> Result<Granularity, DocumentError> {
        let RawBsonRef::String(name) = given else {
            return fail(
                40261,
                format!(
                    "The $bucketAuto 'granularity' field must be a string, but found type: {}.",
                    display::type_name(given.element_type())
                ),
            );
        };
        Ok(match name {
            "R5" => Granularity::Series(R5, 1),
            "R10" => Granularity::Series(R20, 2),
            "R20" => Granularity::Series(R20, 1),
            "R40" => Granularity::Series(R40, 1),
            "R80" => Granularity::Series(R80, 1),
            "1-2-5" => Granularity::Series(ONE_TWO_FIVE, 1),
            "E6" => Granularity::Series(E24, 4),
            "E12" => Granularity::Series(E24, 2),
            "E24" => Granularity::Series(E24, 1),
            "E48" => Granularity::Series(E192, 4),
            "E96" => Granularity::Series(E192, 2),
            "E192" => Granularity::Series(E192, 1),
            "POWERSOF2" => Granularity::PowersOfTwo,
            _ => return fail(40257, format!("Unknown rounding granularity '{name}'")),
        })
    }

    /// Rejects non-numeric, NaN and negative values.
    pub fn check(value: RawBsonRef<'_>) -> Result<(), DocumentError> {
        const ONLY: &str =
            "$bucketAuto can specify a 'granularity' with numeric boundaries only, but found";
        let Some(number) = Numeric::of(value) else {
            let found = display::type_name(value.element_type());
            return fail(40258, format!("{ONLY} a value with type: {found}"));
        };
        match number.as_double() {
            double if double.is_nan() => fail(40259, format!("{ONLY} a NaN")),
            double if double < 0.0 => fail(
                40260,
                "$bucketAuto can specify a 'granularity' with non-negative numbers only, but found a negative number",
            ),
            _ => Ok(()),
        }
    }

    /// The least boundary above a number; zero and infinity are returned unchanged.
    pub fn above(self, value: RawBsonRef<'_>) -> RawBson {
        self.beside(value, |number, members| {
            members
                .iter()
                .copied()
                .find(|member| is_below(number, *member))
        })
    }

    /// The greatest boundary below a number; zero and infinity are returned unchanged.
    pub fn below(self, value: RawBsonRef<'_>) -> RawBson {
        self.beside(value, |number, members| {
            let mut below = members.iter().copied().rev();
            below.find(|member| is_below(*member, number))
        })
    }

    /// Computes the candidate boundaries around `value`, and returns the one that `choose` selects.
    fn beside(
        self,
        value: RawBsonRef<'_>,
        choose: impl Fn(Numeric, &[Numeric]) -> Option<Numeric>,
    ) -> RawBson {
        let number = Numeric::of(value).filter(|number| {
            let double = number.as_double();
            double > 0.0 && double.is_finite()
        });
        let Some(number) = number else {
            return raw::owned(value);
        };
        let members: Vec<Numeric> = match self {
            Granularity::PowersOfTwo => {
                let power = libm::log2(number.as_double()).floor() as i32;
                (power - 2..=power + 2)
                    .map(|power| power_of_two(power, number))
                    .collect()
            }
            Granularity::Series(series, step) => {
                let decade = libm::log10(number.as_double()).floor() as i32;
                let scales = (decade - 3..=decade + 1).map(|exponent| scale(10, exponent, number));
                let series = series.iter().step_by(step);
                scales
                    .flat_map(|scale| {
                        let member =
                            |member: &u16| product(like(i64::from(*member), number), scale);
                        series.clone().map(member).collect::<Vec<_>>()
                    })
                    .collect()
            }
        };
        choose(number, &members).unwrap_or(number).into()
    }
}

fn is_below(left: Numeric, right: Numeric) -> bool {
    let (left, right) = (RawBson::from(left), RawBson::from(right));
    order::compare(left.as_raw_bson_ref(), right.as_raw_bson_ref()).is_lt()
}

/// `value` as a decimal if `number` is one, otherwise as a double.
fn like(value: i64, number: Numeric) -> Numeric {
    match number {
        Numeric::Decimal(_) => Numeric::Decimal(Decimal::from_integer(value)),
        _ => Numeric::Double(value as f64),
    }
}

/// `base` to the power of `exponent`.
fn scale(base: i64, exponent: i32, number: Numeric) -> Numeric {
    let base = like(base, number);
    (0..exponent.unsigned_abs()).fold(like(1, number), |power, _| match exponent {
        0.. => product(power, base),
        _ => power.divide(base),
    })
}

/// 2 to the power of `exponent`, typed like the result of `$pow`: an integer if it is integral and
/// fits, unless `number` is a decimal.
fn power_of_two(exponent: i32, number: Numeric) -> Numeric {
    match (number, exponent) {
        (Numeric::Decimal(_), _) | (_, ..0) | (_, 63..) => scale(2, exponent, number),
        (_, 31..) => Numeric::Int64(1 << exponent),
        _ => Numeric::Int32(1 << exponent),
    }
}

/// Multiplies doubles or decimals, for which `multiply` never reports an overflow.
fn product(left: Numeric, right: Numeric) -> Numeric {
    left.multiply(right).unwrap_or(left)
}
