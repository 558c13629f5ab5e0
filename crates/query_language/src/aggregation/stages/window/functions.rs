//! The functions of `$setWindowFields`: one value for each document of a partition.

use std::ops::Range;

use bson::raw::RawBson;
use document::DocumentError;
use document::order::Decimal;

use super::accumulation::Accumulation;
use super::bounds::Bounds;
use super::covariance::Pairs;
use super::partition::Partition;
use super::scaler::{Extremes, Scaler};
use super::series::{Area, Derivative, LinearFill, MovingAverage, input_value};
use super::sliding::SlidingWindow;
use crate::aggregation::accumulated_field::AccumulatedField;
use crate::expression::{Expression, TimeUnit, bytes_of};
use crate::sort::SortSpec;
use crate::wanted::ReadPaths;

/// A parsed function.
#[derive(Debug)]
pub(super) enum Function {
    Accumulated(AccumulatedField, Bounds),
    /// `$rank` and `$denseRank`. Ties share a rank; a `dense` rank has no gaps.
    Rank {
        dense: bool,
    },
    DocumentNumber,
    Shift {
        output: Expression,
        by: i64,
        default: RawBson,
    },
    Derivative(Expression, Option<TimeUnit>, Bounds),
    Integral(Expression, Option<TimeUnit>, Bounds),
    MovingAverage {
        input: Expression,
        alpha: Decimal,
    },
    Covariance {
        x: Expression,
        y: Expression,
        sample: bool,
        bounds: Bounds,
    },
    /// `$locf`: the last value that was not null.
    CarriedForward(Expression),
    LinearFill(Expression),
    Scaler(Scaler),
}

/// The state of one function within one partition.
pub(super) struct Column {
    /// The window of the previous document, if the function has bounds.
    window: Range<usize>,
    state: State,
}

enum State {
    Stateless,
    Accumulated(Accumulation),
    /// The rank and sort key of the previous document.
    Rank(usize, Option<Vec<u8>>),
    Derivative(Derivative),
    Integral(SlidingWindow<Area>),
    MovingAverage(MovingAverage),
    Covariance(SlidingWindow<Pairs>),
    CarriedForward(RawBson),
    LinearFill(LinearFill),
    Scaler(SlidingWindow<Extremes>),
}

impl Function {
    /// As [`Expression::add_needs`], not counting the stage's `sortBy`.
    pub fn add_needs(&self, fields: &mut dyn ReadPaths) -> bool {
        match self {
            Function::Accumulated(field, _) => field.add_needs(fields),
            Function::Rank { .. } | Function::DocumentNumber => true,
            Function::Shift { output: input, .. }
            | Function::Derivative(input, ..)
            | Function::Integral(input, ..)
            | Function::MovingAverage { input, .. }
            | Function::CarriedForward(input)
            | Function::Scaler(Scaler { input, .. })
            | Function::LinearFill(input) => input.add_needs(fields),
            Function::Covariance { x, y, .. } => x.add_needs(fields) && y.add_needs(fields),
        }
    }

    /// The function's initial state for a new partition.
    pub fn start(&self) -> Result<Column, DocumentError> {
        let state = match self {
            Function::DocumentNumber | Function::Shift { .. } => State::Stateless,
            Function::Accumulated(field, bounds) => {
                State::Accumulated(Accumulation::start(field, bounds)?)
            }
            Function::Rank { .. } => State::Rank(0, None),
            Function::Derivative(..) => State::Derivative(Derivative::default()),
            Function::Integral(..) => State::Integral(SlidingWindow::new()),
            Function::MovingAverage { .. } => State::MovingAverage(MovingAverage::default()),
            Function::Covariance { .. } => State::Covariance(SlidingWindow::new()),
            Function::CarriedForward(_) => State::CarriedForward(RawBson::Null),
            Function::Scaler(_) => State::Scaler(SlidingWindow::new()),
            Function::LinearFill(_) => State::LinearFill(LinearFill::default()),
        };
        Ok(Column {
            window: 0..0,
            state,
        })
    }

    /// The value for the document at `index`; must be called for each document in order.
    pub fn value(
        &self,
        column: &mut Column,
        index: usize,
        partition: &mut Partition,
        sort: Option<&SortSpec>,
    ) -> Result<RawBson, DocumentError> {
        if let Some(bounds) = self.bounds() {
            column.window = bounds.window(index, &column.window, partition)?;
        }
        let window = column.window.clone();
        match (self, &mut column.state) {
            (Function::Accumulated(field, _), State::Accumulated(state)) => {
                state.over(window, field, partition)
            }
            (Function::Rank { dense }, State::Rank(rank, previous)) => {
                let key = sort.map(|it| partition.sort_key(it, index)).transpose()?;
                if key != *previous {
                    *rank = if *dense { *rank + 1 } else { index + 1 };
                    *previous = key;
                }
                Ok(integer(*rank))
            }
            (Function::DocumentNumber, _) => Ok(integer(index + 1)),
            (
                Function::Shift {
                    output,
                    by,
                    default,
                },
                _,
            ) => {
                let value = match shifted(index, *by) {
                    Some(there) if partition.has(there)? => partition.evaluate(output, there)?,
                    _ => None,
                };
                Ok(value.unwrap_or_else(|| default.clone()))
            }
            (Function::Derivative(input, unit, _), State::Derivative(state)) => {
                state.over(window, input, *unit, partition)
            }
            (Function::Integral(input, unit, _), State::Integral(areas)) => {
                let of = |index| Area::of(input, *unit, partition, index);
                let area = areas.over(window, of, Area::joined)?;
                Ok(area.map_or(RawBson::Null, |area| area.value(*unit)))
            }
            (Function::MovingAverage { input, alpha }, State::MovingAverage(state)) => {
                Ok(state.next(&input_value(input, partition, index)?, *alpha))
            }
            (Function::Covariance { x, y, sample, .. }, State::Covariance(pairs)) => {
                let of = |index| {
                    let x = input_value(x, partition, index)?;
                    Ok(Pairs::of(&x, &input_value(y, partition, index)?))
                };
                let pairs = pairs.over(window, of, Pairs::joined)?;
                Ok(pairs.unwrap_or_default().covariance(*sample))
            }
            (Function::CarriedForward(input), State::CarriedForward(last)) => {
                let value = input_value(input, partition, index)?;
                if value != RawBson::Null {
                    *last = value;
                }
                Ok(last.clone())
            }
            (Function::LinearFill(input), State::LinearFill(state)) => {
                state.next(input, partition, index)
            }
            (Function::Scaler(scaler), State::Scaler(extremes)) => {
                scaler.value(index, window, extremes, partition)
            }
            _ => unreachable!("the column was started by this function"),
        }
    }

    /// The index of the oldest document that the function may still read when it computes the
    /// values from `index` on.
    pub fn oldest_needed(&self, column: &Column, index: usize) -> usize {
        match (self, self.bounds()) {
            (Function::Shift { by, .. }, _) => shifted(index, *by).unwrap_or(0),
            // `$derivative` reads the last document of its window again.
            (_, Some(bounds)) if bounds.only_grows() => column.window.end.saturating_sub(1),
            (_, Some(_)) => column.window.start,
            (_, None) => index,
        }
    }

    /// Whether the first result needs the last document of the partition.
    pub fn reads_to_end(&self) -> bool {
        self.bounds().is_some_and(Bounds::reaches_end)
    }

    fn bounds(&self) -> Option<&Bounds> {
        match self {
            Function::Accumulated(_, bounds)
            | Function::Derivative(_, _, bounds)
            | Function::Integral(_, _, bounds)
            | Function::Scaler(Scaler { bounds, .. })
            | Function::Covariance { bounds, .. } => Some(bounds),
            _ => None,
        }
    }
}

impl Column {
    /// Heap memory usage in bytes.
    pub fn bytes(&self) -> usize {
        match &self.state {
            State::Accumulated(state) => state.bytes(),
            State::Scaler(extremes) => extremes.bytes(),
            State::Integral(areas) => areas.bytes(),
            State::Covariance(pairs) => pairs.bytes(),
            State::CarriedForward(value) => bytes_of(value.as_raw_bson_ref()),
            _ => 0,
        }
    }
}

fn integer(value: usize) -> RawBson {
    i32::try_from(value).map_or(RawBson::Int64(value as i64), RawBson::Int32)
}

/// The index `by` documents away from `index`; `None` if that is before the partition's start.
fn shifted(index: usize, by: i64) -> Option<usize> {
    usize::try_from((index as i64).saturating_add(by)).ok()
}
