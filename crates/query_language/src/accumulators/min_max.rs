//! `$min` and `$max` in BSON order, ignoring null and missing values.

use std::cmp::Ordering;

use bson::raw::{RawBson, RawBsonRef};
use document::value_order::ValueOrder;
use document::{DocumentError, raw};

use super::accumulator::{Accumulator, value_bytes};
use super::column::Column;

struct MinMax {
    order: ValueOrder,
    /// The ordering of a new value against `best` at which the new value replaces it.
    replaces_when: Ordering,
    best: Option<RawBson>,
}

pub(super) fn start_min(order: &ValueOrder) -> Box<dyn Accumulator> {
    start(order, Ordering::Less)
}

pub(super) fn start_max(order: &ValueOrder) -> Box<dyn Accumulator> {
    start(order, Ordering::Greater)
}

fn start(order: &ValueOrder, replaces_when: Ordering) -> Box<dyn Accumulator> {
    Box::new(MinMax {
        order: order.clone(),
        replaces_when,
        best: None,
    })
}

impl Accumulator for MinMax {
    fn add(&mut self, value: Option<RawBsonRef<'_>>) -> Result<(), DocumentError> {
        let Some(value) = value else {
            return Ok(());
        };
        if matches!(value, RawBsonRef::Null | RawBsonRef::Undefined) {
            return Ok(());
        }
        let replaces = self.best.as_ref().is_none_or(|best| {
            self.order.compare(value, best.as_raw_bson_ref()) == self.replaces_when
        });
        if replaces {
            self.best = Some(raw::owned(value));
        }
        Ok(())
    }

    fn add_all(&mut self, values: Column<'_>) -> Result<(), DocumentError> {
        let is_min = self.replaces_when == Ordering::Less;
        match values {
            Column::Integers(values) => {
                let values = values.iter().copied();
                let best = if is_min { values.min() } else { values.max() };
                self.add(best.map(RawBsonRef::Int32))
            }
            Column::Doubles(values) if !values.iter().fold(false, |any, it| any | it.is_nan()) => {
                let best = match is_min {
                    true => values.iter().copied().fold(f64::INFINITY, f64::min),
                    false => values.iter().copied().fold(f64::NEG_INFINITY, f64::max),
                };
                // 0.0 and -0.0 are equal, so search for the one that comes first, which `add` would
                // keep.
                self.add(
                    values
                        .iter()
                        .find(|it| **it == best)
                        .map(|it| RawBsonRef::Double(*it)),
                )
            }
            _ => values.try_for_each(|value| self.add(value)),
        }
    }

    fn so_far(&self) -> Option<RawBson> {
        Some(self.best.clone().unwrap_or(RawBson::Null))
    }

    fn finish(self: Box<Self>) -> RawBson {
        self.best.unwrap_or(RawBson::Null)
    }

    fn bytes(&self) -> usize {
        let best = self.best.as_ref().map(RawBson::as_raw_bson_ref);
        size_of::<Self>() + best.map_or(0, value_bytes)
    }
}
