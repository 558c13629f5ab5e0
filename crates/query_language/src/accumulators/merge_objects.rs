//! `$mergeObjects`: combines the fields of all objects; the last value of each field wins.

use bson::raw::{RawBson, RawBsonRef};
use document::DocumentError;

use super::accumulator::Accumulator;
use super::merged::MergedObject;

struct MergeObjects(MergedObject);

pub(super) fn start() -> Box<dyn Accumulator> {
    Box::new(MergeObjects(MergedObject::default()))
}

impl Accumulator for MergeObjects {
    fn add(&mut self, value: Option<RawBsonRef<'_>>) -> Result<(), DocumentError> {
        let added = self.0.add(value.unwrap_or(RawBsonRef::Null));
        // The accumulator and the expression have different error codes.
        added.map_err(|error| DocumentError::location(5_911_200, error.message))
    }

    fn finish(self: Box<Self>) -> RawBson {
        RawBson::Document(self.0.finish())
    }

    fn bytes(&self) -> usize {
        size_of::<Self>() + self.0.bytes
    }
}
