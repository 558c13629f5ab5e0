//! `$minMaxScaler`: where a document's value lies between the extremes of its window.

use std::ops::Range;

use bson::raw::{RawBson, RawBsonRef};
use document::number::Numeric;
use document::{DocumentError, Edition, display, order};

use super::arithmetic::{add, multiply, subtract};
use super::bounds::Bounds;
use super::partition::Partition;
use super::series::input_value;
use super::sliding::{SlidingWindow, Summary};
use crate::aggregation::stages::options::Options;
use crate::context::Context;
use crate::expression::Expression;

#[derive(Debug)]
pub(super) struct Scaler {
    pub input: Expression,
    pub bounds: Bounds,
    /// What the extremes of a window are mapped to.
    output: Extremes,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Extremes {
    min: Numeric,
    max: Numeric,
}

impl Summary for Extremes {}

impl Scaler {
    pub fn parse(
        argument: RawBsonRef<'_>,
        bounds: Bounds,
        context: &Context,
    ) -> Result<Scaler, DocumentError> {
        let invalid = |why: &str| DocumentError::failed_to_parse(format!("$minMaxScaler {why}"));
        let mut options = Options::of("$minMaxScaler", argument, 14)?;
        let input = options.require("input", 40414)?;
        let given = (options.take("min"), options.take("max"));
        options.finish(40415)?;
        let constant = |value| {
            let value = Expression::parse(value, context)?.evaluate_if_constant()?;
            let number = value.and_then(|it| Numeric::of(it.as_raw_bson_ref()));
            number.ok_or_else(|| invalid("needs constant numbers as 'min' and 'max'"))
        };
        let (min, max) = match given {
            (None, None) => (Numeric::Int32(0), Numeric::Int32(1)),
            (Some(min), Some(max)) => (constant(min)?, constant(max)?),
            _ => return Err(invalid("needs both 'min' and 'max', or neither")),
        };
        if !is_less(min, max) {
            return Err(invalid("needs a 'min' that is less than 'max'"));
        }
        if !bounds.includes_current() {
            return Err(invalid("needs a window that includes the current document"));
        }
        Ok(Scaler {
            input: Expression::parse(input, context)?,
            bounds,
            output: Extremes { min, max },
        })
    }

    /// The value for the document at `index`.
    pub fn value(
        &self,
        index: usize,
        window: Range<usize>,
        extremes: &mut SlidingWindow<Extremes>,
        partition: &mut Partition,
    ) -> Result<RawBson, DocumentError> {
        let own = self.number(index, partition)?;
        let of = |at| {
            self.number(at, partition)
                .map(|it| Extremes { min: it, max: it })
        };
        // Equal numbers can differ in type. MongoDB takes the last maximum only if the window slides.
        let only_grows = self.bounds.only_grows();
        let replaces = |max, later| is_less(max, later) || !(only_grows || is_less(later, max));
        let join = |a: &Extremes, b: &Extremes| Extremes {
            min: if is_less(b.min, a.min) { b.min } else { a.min },
            max: if replaces(a.max, b.max) { b.max } else { a.max },
        };
        let scaled = match extremes.over(window, of, join)? {
            Some(Extremes { min, max }) if is_less(min, max) => {
                let fraction = subtract(own, min).divide(subtract(max, min));
                let width = subtract(self.output.max, self.output.min);
                add(multiply(fraction, width), self.output.min)
            }
            _ => self.output.min,
        };
        Ok(scaled.to_bson(Edition::CURRENT))
    }

    fn number(&self, index: usize, partition: &mut Partition) -> Result<Numeric, DocumentError> {
        let value = input_value(&self.input, partition, index)?;
        Numeric::of(value.as_raw_bson_ref()).ok_or_else(|| {
            let found = display::type_name(value.element_type());
            let code = if self.bounds.only_grows() {
                10_487_001
            } else {
                10_487_000
            };
            DocumentError::location(code, format!("$minMaxScaler takes numbers, not {found}"))
        })
    }
}

fn is_less(left: Numeric, right: Numeric) -> bool {
    let (left, right) = (RawBson::from(left), RawBson::from(right));
    order::compare(left.as_raw_bson_ref(), right.as_raw_bson_ref()).is_lt()
}
