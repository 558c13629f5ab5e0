//! `$sum` and `$count`; non-numeric values are ignored.

use bson::raw::{RawBson, RawBsonRef};
use document::number::Numeric;
use document::{DocumentError, Edition};

use super::accumulator::Accumulator;
use super::column::Column;
use super::total::Total;

struct Sum(Total);

pub(super) fn start(edition: Edition) -> Box<dyn Accumulator> {
    Box::new(Sum(Total::in_edition(edition)))
}

impl Accumulator for Sum {
    fn add(&mut self, value: Option<RawBsonRef<'_>>) -> Result<(), DocumentError> {
        if let Some(number) = value.and_then(Numeric::of) {
            self.0.add(number);
        }
        Ok(())
    }

    fn add_all(&mut self, values: Column<'_>) -> Result<(), DocumentError> {
        self.0.add_column(values);
        Ok(())
    }

    fn so_far(&self) -> Option<RawBson> {
        Some(self.0.value())
    }

    fn finish(self: Box<Self>) -> RawBson {
        self.0.value()
    }

    fn bytes(&self) -> usize {
        size_of::<Self>()
    }
}
