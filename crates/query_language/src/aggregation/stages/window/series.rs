//! Window functions over a numeric series: `$derivative`, `$integral`, `$expMovingAvg` and
//! `$linearFill`. A result is a decimal if one of its inputs is.

use std::ops::Range;

use bson::raw::RawBson;
use document::number::{Numeric, decimal};
use document::order::Decimal;
use document::value_order::ValueOrder;
use document::{DocumentError, Edition, display};

use super::arithmetic::{add, multiply, subtract};
use super::partition::Partition;
use super::sliding::Summary;
use crate::accumulators::{Stretch, StretchKind};
use crate::expression::{Expression, TimeUnit};

/// A number, or a date in milliseconds.
#[derive(Debug, Clone, Copy)]
struct Quantity {
    number: Numeric,
    is_date: bool,
}

impl Quantity {
    fn of(value: &RawBson) -> Option<Quantity> {
        let (number, is_date) = match value {
            RawBson::DateTime(date) => (Numeric::Int64(date.timestamp_millis()), true),
            _ => (Numeric::of(value.as_raw_bson_ref())?, false),
        };
        Some(Quantity { number, is_date })
    }
}

/// A point of the series: `x` is the value of the sort field, and `y` the input value.
#[derive(Debug, Clone, Copy)]
struct Point {
    x: Numeric,
    y: Numeric,
}

impl Point {
    fn slope_to(self, other: Point) -> Option<Numeric> {
        let run = subtract(other.x, self.x);
        (!run.is_zero()).then(|| subtract(other.y, self.y).divide(run))
    }
}

fn unit_millis(unit: Option<TimeUnit>) -> Option<Numeric> {
    unit.and_then(TimeUnit::millis).map(Numeric::Int64)
}

fn type_name(value: &RawBson) -> &'static str {
    display::type_name(value.element_type())
}

/// `$derivative`: the slope between the ends of the window.
#[derive(Default)]
pub(super) struct Derivative {
    /// The cached first point of the window: its index, the point, and whether its input is a date.
    /// A window that only grows still needs it after the document has been released.
    first: Option<(usize, (Point, bool))>,
}

impl Derivative {
    pub fn over(
        &mut self,
        window: Range<usize>,
        input: &Expression,
        unit: Option<TimeUnit>,
        partition: &mut Partition,
    ) -> Result<RawBson, DocumentError> {
        if window.is_empty() {
            return Ok(RawBson::Null);
        }
        let first = match self.first {
            Some((index, first)) if index == window.start => first,
            _ => Derivative::point(input, unit, partition, window.start)?,
        };
        self.first = Some((window.start, first));
        let last = Derivative::point(input, unit, partition, window.end - 1)?;
        if first.1 != last.1 {
            let message = "$derivative input must not mix numbers and dates";
            return Err(DocumentError::type_mismatch(message));
        }
        Ok(match (first.0.slope_to(last.0), unit_millis(unit)) {
            (Some(slope), Some(millis)) => multiply(slope, millis).to_bson(Edition::CURRENT),
            (Some(slope), None) => slope.to_bson(Edition::CURRENT),
            (None, _) => RawBson::Null,
        })
    }

    /// The point of a document, and whether its input is a date.
    fn point(
        input: &Expression,
        unit: Option<TimeUnit>,
        partition: &mut Partition,
        index: usize,
    ) -> Result<(Point, bool), DocumentError> {
        let fail = |code, text| Err(DocumentError::location(code, format!("$derivative {text}")));
        let x = match (Quantity::of(&partition.sort_value(index)?), unit) {
            (Some(x), _) if x.is_date == unit.is_some() => x.number,
            (_, Some(_)) => {
                return fail(
                    5_624_900,
                    "with 'unit' expects the sortBy field to be a Date",
                );
            }
            (Some(_), None) => {
                return fail(5_624_901, "where the sortBy is a Date requires a 'unit'");
            }
            (None, None) => {
                return fail(
                    5_624_902,
                    "without 'unit' expects the sortBy field to be numeric",
                );
            }
        };
        let value = input_value(input, partition, index)?;
        match Quantity::of(&value) {
            Some(y) => Ok((Point { x, y: y.number }, y.is_date)),
            None if value == RawBson::Null => fail(5_624_903, "input must not be null or missing"),
            None => Err(DocumentError::type_mismatch(format!(
                "$derivative input must be numeric or a date, but found {}",
                type_name(&value)
            ))),
        }
    }
}

/// `$integral`: the area below consecutive points, by the trapezoidal rule.
#[derive(Debug, Clone)]
pub(super) struct Area {
    first: Point,
    last: Point,
    sum: Stretch,
    has_nan: bool,
}

impl Summary for Area {}

impl Area {
    /// The zero-width area of the document at `index`.
    pub fn of(
        input: &Expression,
        unit: Option<TimeUnit>,
        partition: &mut Partition,
        index: usize,
    ) -> Result<Area, DocumentError> {
        let fail = |code, text| Err(DocumentError::location(code, format!("$integral {text}")));
        let x = Quantity::of(&partition.sort_value(index)?);
        let y = Numeric::of(input_value(input, partition, index)?.as_raw_bson_ref());
        let point = match (x, y) {
            (Some(x), Some(y)) if x.is_date == unit.is_some() => Point { x: x.number, y },
            (Some(x), Some(_)) if x.is_date => {
                return fail(
                    5_423_902,
                    "without 'unit' expects the sortBy field to be numeric",
                );
            }
            (Some(_), Some(_)) => {
                return fail(
                    5_423_901,
                    "with 'unit' expects the sortBy field to be a Date",
                );
            }
            _ => {
                return fail(
                    5_423_900,
                    "needs a numeric input and a numeric or date sortBy field",
                );
            }
        };
        let has_nan = [point.x, point.y].iter().any(|it| it.as_double().is_nan());
        Ok(Area {
            first: point,
            last: point,
            sum: term(Numeric::Int32(0)),
            has_nan,
        })
    }

    /// The sum of this area, the `later` one, and the trapezoid between them.
    pub fn joined(&self, later: &Area) -> Area {
        let (left, right) = (self.last, later.first);
        let twice = multiply(add(left.y, right.y), subtract(right.x, left.x));
        // Divide by the double 2.0, as MongoDB does. As a decimal it has 14 trailing zeros, so a
        // decimal quotient has correspondingly fewer.
        let between = term(twice.divide(Numeric::Double(2.0)));
        let order = ValueOrder::default();
        Area {
            first: self.first,
            last: later.last,
            sum: self.sum.joined(&between, &order).joined(&later.sum, &order),
            has_nan: self.has_nan || later.has_nan,
        }
    }

    pub fn value(self, unit: Option<TimeUnit>) -> RawBson {
        // MongoDB returns a double even if the NaN is a decimal.
        if self.has_nan {
            return RawBson::Double(f64::NAN);
        }
        let sum = self.sum.value();
        match Numeric::of(sum.as_raw_bson_ref()).zip(unit_millis(unit)) {
            Some((sum, millis)) => sum.divide(millis).into(),
            None => sum,
        }
    }
}

fn term(number: Numeric) -> Stretch {
    StretchKind::Sum.of(Some(RawBson::from(number).as_raw_bson_ref()))
}

/// `$expMovingAvg`. Like MongoDB, it computes in decimal whatever the input types.
#[derive(Default)]
pub(super) struct MovingAverage {
    average: Option<Decimal>,
    has_decimals: bool,
}

impl MovingAverage {
    /// The smoothing factor that corresponds to the option `N`: 2 / (N + 1).
    pub fn alpha_of_periods(n: i64) -> Decimal {
        let periods = decimal::add(Decimal::from_integer(n), Decimal::from_integer(1));
        decimal::divide(Decimal::from_integer(2), periods)
    }

    /// Adds `value`, unless it is not a number, and returns the new average.
    pub fn next(&mut self, value: &RawBson, alpha: Decimal) -> RawBson {
        if let Some(number) = Numeric::of(value.as_raw_bson_ref()) {
            self.has_decimals |= matches!(number, Numeric::Decimal(_));
            let number = number.as_decimal();
            let rest = decimal::add(Decimal::from_integer(1), decimal::negate(alpha));
            self.average = Some(self.average.map_or(number, |last| {
                decimal::add(
                    decimal::multiply(number, alpha),
                    decimal::multiply(last, rest),
                )
            }));
        }
        match self.average.map(Numeric::Decimal) {
            None => RawBson::Null,
            Some(average) if self.has_decimals => average.to_bson(Edition::CURRENT),
            Some(average) => RawBson::Double(average.as_double()),
        }
    }
}

/// `$linearFill`: interpolates nulls that lie between two numbers. Other nulls are unchanged.
#[derive(Default)]
pub(super) struct LinearFill {
    previous_x: Option<Quantity>,
    /// The last point whose input was not null.
    left: Option<Point>,
    /// The slope across the current gap once it is known; `Some(None)` if no number follows.
    slope: Option<Option<Numeric>>,
}

impl LinearFill {
    /// The value for `index`; must be called for each document in order.
    pub fn next(
        &mut self,
        input: &Expression,
        partition: &mut Partition,
        index: usize,
    ) -> Result<RawBson, DocumentError> {
        let (x, y) = LinearFill::read(input, partition, index)?;
        if let Some(previous) = self.previous_x.replace(x) {
            if previous.is_date != x.is_date {
                let message = "The sortBy field of $linearFill must not mix numbers and dates";
                return Err(DocumentError::type_mismatch(message));
            }
            if subtract(x.number, previous.number).is_zero() {
                return Err(DocumentError::location(
                    6_050_106,
                    "There can be no repeated values in the sort field in the same partition",
                ));
            }
        }
        if let Some(y) = y {
            (self.left, self.slope) = (Some(Point { x: x.number, y }), None);
            return Ok(y.to_bson(Edition::CURRENT));
        }
        let Some(left) = self.left else {
            return Ok(RawBson::Null);
        };
        if self.slope.is_none() {
            let right = LinearFill::next_point(input, partition, index + 1)?;
            self.slope = Some(right.and_then(|right| left.slope_to(right)));
        }
        let on_line = |slope| {
            add(left.y, multiply(slope, subtract(x.number, left.x))).to_bson(Edition::CURRENT)
        };
        Ok(self.slope.flatten().map_or(RawBson::Null, on_line))
    }

    fn next_point(
        input: &Expression,
        partition: &mut Partition,
        mut index: usize,
    ) -> Result<Option<Point>, DocumentError> {
        while partition.has(index)? {
            if let (x, Some(y)) = LinearFill::read(input, partition, index)? {
                return Ok(Some(Point { x: x.number, y }));
            }
            index += 1;
        }
        Ok(None)
    }

    fn read(
        input: &Expression,
        partition: &mut Partition,
        index: usize,
    ) -> Result<(Quantity, Option<Numeric>), DocumentError> {
        let value = input_value(input, partition, index)?;
        let y = Numeric::of(value.as_raw_bson_ref());
        if y.is_none() && value != RawBson::Null {
            return Err(DocumentError::type_mismatch(format!(
                "Value to be filled must be numeric or nullish, but found {}",
                type_name(&value)
            )));
        }
        let place = partition.sort_value(index)?;
        let x = Quantity::of(&place).ok_or_else(|| {
            DocumentError::type_mismatch(format!(
                "Value of the sortBy field must be numeric or a date, but found {}",
                type_name(&place)
            ))
        })?;
        Ok((x, y))
    }
}

/// The value of an expression; missing and undefined become null.
pub(super) fn input_value(
    input: &Expression,
    partition: &mut Partition,
    index: usize,
) -> Result<RawBson, DocumentError> {
    Ok(match partition.evaluate(input, index)? {
        None | Some(RawBson::Undefined) => RawBson::Null,
        Some(value) => value,
    })
}
