//! The accumulators of `$group` as window functions. The cost per document is proportional to the
//! number of documents that enter and leave the window plus the size of the result, not to the
//! width of the window.

use std::cmp::Ordering;
use std::ops::Range;

use bson::raw::{RawBson, RawBsonRef};
use document::DocumentError;

use super::bounds::Bounds;
use super::ordered::{OrderedValues, Percentiles};
use super::partition::Partition;
use super::sliding::{SlidingWindow, Summary};
use crate::accumulators::{Accumulator, Kind, Stretch, StretchKind};
use crate::aggregation::accumulated_field::AccumulatedField;
use crate::expression::{Value, bytes_of};

/// The state of one accumulator within a partition.
pub(super) enum Accumulation {
    /// The window is the partition, so the result is computed once.
    Whole(Option<RawBson>),
    /// The window only grows. The `usize` is the index of the first document not yet accumulated.
    Running(Box<dyn Accumulator>, usize),
    Sliding(StretchKind, SlidingWindow<Stretch>),
    Ordered(OrderedValues),
    Percentiles(Percentiles),
}

impl Accumulation {
    pub fn start(field: &AccumulatedField, bounds: &Bounds) -> Result<Self, DocumentError> {
        if bounds.is_whole() {
            return Ok(Accumulation::Whole(None));
        }
        let accumulator = field.start(RawBsonRef::Null)?;
        let only_grows = bounds.only_grows();
        Ok(match (field.stretches(), field.kind()) {
            _ if only_grows && accumulator.so_far().is_some() => {
                Accumulation::Running(accumulator, 0)
            }
            (Some(kind), _) => Accumulation::Sliding(kind, SlidingWindow::new()),
            (None, Kind::Median | Kind::Percentile) => {
                Accumulation::Percentiles(Percentiles::new(only_grows))
            }
            (None, _) => Accumulation::Ordered(OrderedValues::new(field, only_grows)?),
        })
    }

    /// The result for `window`. Neither end of the window may move backward between calls.
    pub fn over(
        &mut self,
        mut window: Range<usize>,
        field: &AccumulatedField,
        partition: &mut Partition,
    ) -> Result<RawBson, DocumentError> {
        // As in MongoDB, the argument is not evaluated for the other documents.
        if field.name() == "$first" {
            window.end = window.end.min(window.start + 1);
        }
        match self {
            Accumulation::Whole(Some(result)) => Ok(result.clone()),
            Accumulation::Whole(result) => {
                let mut accumulator = field.start(RawBsonRef::Null)?;
                for index in window {
                    field.feed(partition.document(index)?, accumulator.as_mut())?;
                    partition.charge_function(accumulator.bytes())?;
                }
                Ok(result.insert(accumulator.finish()).clone())
            }
            Accumulation::Running(accumulator, end) => {
                for index in std::mem::replace(end, window.end)..window.end {
                    field.feed(partition.document(index)?, accumulator.as_mut())?;
                    partition.charge_function(accumulator.bytes())?;
                }
                Ok(accumulator.so_far().expect("checked at the start"))
            }
            Accumulation::Sliding(kind, sliding) => {
                let of = |index| {
                    let value = field.argument().evaluate(partition.document(index)?)?;
                    Ok(kind.of(value.as_ref().map(Value::as_ref)))
                };
                let join = |earlier: &Stretch, later: &Stretch| match kind {
                    // Of equal values, a sliding `$max` returns the latest.
                    StretchKind::Extreme(Ordering::Greater) => later.joined(earlier, field.order()),
                    _ => earlier.joined(later, field.order()),
                };
                let stretch = sliding.over(window, of, join)?;
                Ok(stretch.unwrap_or_else(|| kind.of(None)).sliding_value())
            }
            Accumulation::Ordered(values) => values.over(window, field, partition),
            Accumulation::Percentiles(values) => values.over(window, field, partition),
        }
    }

    /// Memory usage in bytes.
    pub fn bytes(&self) -> usize {
        match self {
            Accumulation::Whole(result) => result.as_ref().map_or(0, owned_bytes),
            Accumulation::Running(accumulator, _) => accumulator.bytes(),
            Accumulation::Sliding(_, sliding) => sliding.bytes(),
            Accumulation::Ordered(values) => values.bytes(),
            Accumulation::Percentiles(values) => values.bytes(),
        }
    }
}

impl Summary for Stretch {
    fn bytes(&self) -> usize {
        let value = match self {
            Stretch::Extreme(_, value) => value.as_ref(),
            Stretch::First(value) | Stretch::Last(value) => Some(value),
            _ => None,
        };
        size_of::<Stretch>() + value.map_or(0, owned_bytes)
    }
}

fn owned_bytes(value: &RawBson) -> usize {
    bytes_of(value.as_raw_bson_ref())
}
