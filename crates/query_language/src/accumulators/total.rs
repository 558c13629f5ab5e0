//! A running sum of numbers of all types, with MongoDB's type promotion.
//!
//! Integers are summed exactly, and decimals as decimals. Doubles use compensated summation, so
//! that rounding errors do not accumulate. The widest type seen decides the type of the result; an
//! integer sum that overflows int64 becomes a double.
//!
//! Each integer is also added to the compensated sum as it arrives, which reproduces MongoDB's
//! result to the last bit. Before `Edition::Third`, the total of the integers is added at the end.

use std::convert::Infallible;

use bson::raw::RawBson;
use document::Edition;
use document::number::{Numeric, decimal};
use document::order::Decimal;

use super::column::Column;

/// Significant digits of a sum of doubles when it is converted to a decimal.
const SUM_DIGITS: usize = 34;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Widest {
    Int32,
    Int64,
    Double,
    Decimal,
}

#[derive(Debug, Clone)]
pub(crate) struct Total {
    widest: Widest,
    integers: i128,
    doubles: CompensatedSum,
    decimals: Decimal,
    edition: Edition,
}

impl Total {
    pub fn new() -> Total {
        Total::in_edition(Edition::CURRENT)
    }

    pub fn in_edition(edition: Edition) -> Total {
        Total {
            edition,
            widest: Widest::Int32,
            integers: 0,
            doubles: CompensatedSum::default(),
            decimals: Decimal::from_integer(0),
        }
    }

    /// The state after integers whose partial sums were all exact as doubles. `is_wide` says whether
    /// one of them was an int64.
    pub fn of_exact_integers(sum: i64, is_wide: bool) -> Total {
        let mut total = Total::new();
        total.add(Numeric::Int64(sum));
        total.widest = if is_wide {
            Widest::Int64
        } else {
            Widest::Int32
        };
        total
    }

    #[inline]
    pub fn add(&mut self, number: Numeric) {
        let width = match number {
            Numeric::Int32(integer) => {
                self.integers += i128::from(integer);
                Widest::Int32
            }
            Numeric::Int64(integer) => {
                self.integers += i128::from(integer);
                Widest::Int64
            }
            Numeric::Double(double) => {
                if self.is_legacy() {
                    self.doubles.add(double);
                } else {
                    self.doubles.add_with_carry(double);
                }
                Widest::Double
            }
            Numeric::Decimal(decimal) => {
                self.decimals = decimal::add(self.decimals, decimal);
                Widest::Decimal
            }
        };
        if let (false, Some(integer)) = (self.is_legacy(), number.as_integer()) {
            // Add the integer in two halves, each of which a double represents exactly.
            let low = integer % (1 << 32);
            self.doubles.add_with_carry(low as f64);
            if width == Widest::Int64 {
                self.doubles.add_with_carry((integer - low) as f64);
            }
        }
        self.widest = self.widest.max(width);
    }

    /// Calls [`Total::add`] for each number in the column, and returns the count of numbers.
    pub fn add_column(&mut self, column: Column<'_>) -> u64 {
        match column {
            // No partial sum will be rounded, so summing the integers first gives the same result.
            Column::Integers(values) if self.stays_exact(values.len()) => {
                let sum: i64 = values.iter().map(|it| i64::from(*it)).sum();
                self.integers += i128::from(sum);
                if !values.is_empty() {
                    self.doubles.add_with_carry(sum as f64);
                }
                values.len() as u64
            }
            _ => {
                let mut count = 0;
                let Ok(()) = column.try_for_each(|value| {
                    if let Some(number) = value.and_then(Numeric::of) {
                        self.add(number);
                        count += 1;
                    }
                    Ok::<_, Infallible>(())
                });
                count
            }
        }
    }

    /// Whether the compensated sum is an integer and will stay below 2^52, and thus exact, when
    /// `count` more 32-bit integers are added.
    fn stays_exact(&self, count: usize) -> bool {
        let CompensatedSum { sum, carry, .. } = self.doubles;
        let reach = sum.abs() + count as f64 * (1_u64 << 31) as f64;
        !self.is_legacy() && carry == 0.0 && sum.fract() == 0.0 && reach < (1_u64 << 52) as f64
    }

    /// Merges two running sums.
    pub fn joined(&self, other: &Total) -> Total {
        let mut doubles = self.doubles;
        if other.doubles.used {
            doubles.add_with_carry(other.doubles.sum);
            doubles.add_with_carry(other.doubles.carry);
        }
        Total {
            widest: self.widest.max(other.widest),
            integers: self.integers + other.integers,
            doubles,
            decimals: decimal::add(self.decimals, other.decimals),
            edition: self.edition,
        }
    }

    /// The sum in the widest type seen.
    pub fn sum(&self) -> Numeric {
        match self.widest {
            Widest::Int32 | Widest::Int64 => match i64::try_from(self.integers) {
                Ok(sum) => match i32::try_from(sum) {
                    Ok(sum) if self.widest == Widest::Int32 => Numeric::Int32(sum),
                    _ => Numeric::Int64(sum),
                },
                Err(_) if self.is_legacy() => Numeric::Double(self.integers as f64),
                Err(_) => Numeric::Double(self.as_double()),
            },
            Widest::Double => Numeric::Double(self.as_double()),
            Widest::Decimal => Numeric::Decimal(self.as_decimal()),
        }
    }

    /// [`Total::sum`] as a BSON value.
    pub fn value(&self) -> RawBson {
        self.sum().to_bson(self.edition)
    }

    /// The sum divided by `count`: a decimal if any input was a decimal, otherwise a double.
    pub fn average(&self, count: u64) -> RawBson {
        let count = i64::try_from(count).unwrap_or(i64::MAX);
        match self.widest {
            Widest::Decimal => {
                let average = decimal::divide_in(
                    self.edition,
                    self.as_decimal(),
                    Decimal::from_integer(count),
                );
                Numeric::Decimal(average).to_bson(self.edition)
            }
            _ => RawBson::Double(self.as_double() / count as f64),
        }
    }

    fn is_legacy(&self) -> bool {
        self.edition < Edition::Third
    }

    fn as_double(&self) -> f64 {
        if !self.is_legacy() {
            return self.doubles.sum;
        }
        let mut sum = self.doubles;
        // Split into two doubles, which is exact up to 106 bits.
        let high = self.integers as f64;
        sum.add(high);
        sum.add((self.integers - high as i128) as f64);
        sum.value()
    }

    fn as_decimal(&self) -> Decimal {
        if !self.is_legacy() {
            let [sum, carry] = [self.doubles.sum, self.doubles.carry].map(double_to_decimal);
            return decimal::add(self.decimals, decimal::add(sum, carry));
        }
        let integers = integer_to_decimal(self.integers);
        let doubles = self.doubles;
        let mut total = decimal::add(self.decimals, integers);
        if doubles.used {
            total = decimal::add(total, decimal::from_double(doubles.sum, SUM_DIGITS));
            if doubles.sum.is_finite() {
                total = decimal::add(total, decimal::from_double(doubles.carry, SUM_DIGITS));
            }
        }
        total
    }
}

/// The nearest decimal, without trailing zeros if it is exact.
fn double_to_decimal(double: f64) -> Decimal {
    // A double with n binary places has exactly n decimal places.
    let places =
        (0..).find(|places| libm::scalbn(double, *places).fract() == 0.0 || !double.is_finite());
    let nearest = decimal::from_double(double, SUM_DIGITS);
    decimal::round_to(nearest, places.unwrap_or(0), decimal::Rounding::HalfEven)
}

/// Converts an integer to a decimal, in two halves. The result is exact up to 34 digits; even a sum
/// of 2^64 int64 values is not much longer.
fn integer_to_decimal(integer: i128) -> Decimal {
    const HALF: i128 = 1_000_000_000_000_000_000;
    let high = Decimal::from_integer((integer / HALF) as i64);
    let low = Decimal::from_integer((integer % HALF) as i64);
    let scale = Decimal::from_integer(HALF as i64);
    decimal::add(decimal::multiply(high, scale), low)
}

/// A sum of doubles and its rounding error (Knuth's two-sum).
#[derive(Debug, Clone, Copy, Default)]
struct CompensatedSum {
    sum: f64,
    carry: f64,
    used: bool,
}

impl CompensatedSum {
    fn add(&mut self, double: f64) {
        let sum = self.sum + double;
        let from_double = sum - self.sum;
        let from_sum = sum - from_double;
        let lost = (self.sum - from_sum) + (double - from_double);
        self.sum = sum;
        self.carry += lost;
        self.used = true;
    }

    /// Adds the carry to `double` first, so that `sum` alone is the result.
    fn add_with_carry(&mut self, double: f64) {
        let carried = double + self.carry;
        self.carry -= carried - double;
        self.add(carried);
        if !self.sum.is_finite() {
            self.carry = 0.0;
        }
    }

    fn value(&self) -> f64 {
        if self.sum.is_finite() {
            self.sum + self.carry
        } else {
            // The carry of an infinite sum is NaN.
            self.sum
        }
    }
}
