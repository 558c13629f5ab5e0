//! `$avg`: the mean of the numeric values, or null if there are none.

use bson::raw::{RawBson, RawBsonRef};
use document::number::Numeric;
use document::{DocumentError, Edition};

use super::accumulator::Accumulator;
use super::column::Column;
use super::total::Total;

struct Average {
    total: Total,
    count: u64,
}

pub(super) fn start(edition: Edition) -> Box<dyn Accumulator> {
    Box::new(Average {
        total: Total::in_edition(edition),
        count: 0,
    })
}

impl Accumulator for Average {
    fn add(&mut self, value: Option<RawBsonRef<'_>>) -> Result<(), DocumentError> {
        if let Some(number) = value.and_then(Numeric::of) {
            self.total.add(number);
            self.count += 1;
        }
        Ok(())
    }

    fn add_all(&mut self, values: Column<'_>) -> Result<(), DocumentError> {
        self.count += self.total.add_column(values);
        Ok(())
    }

    fn so_far(&self) -> Option<RawBson> {
        Some(match self.count {
            0 => RawBson::Null,
            count => self.total.average(count),
        })
    }

    fn finish(self: Box<Self>) -> RawBson {
        self.so_far().expect("always told")
    }

    fn bytes(&self) -> usize {
        size_of::<Self>()
    }
}
