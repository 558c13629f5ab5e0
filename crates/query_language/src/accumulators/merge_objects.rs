//! `$mergeObjects`: combines the fields of all objects; the last value of each field wins.

use bson::raw::{RawBson, RawBsonRef};
use document::DocumentError;

use super::accumulator::Accumulator;
use super::merged::MergedObject;

/// The object so far, and the error code for an input of another type.
struct MergeObjects(MergedObject, i32);

pub(super) fn start(code: i32) -> Box<dyn Accumulator> {
    Box::new(MergeObjects(MergedObject::default(), code))
}

impl Accumulator for MergeObjects {
    fn add(&mut self, value: Option<RawBsonRef<'_>>) -> Result<(), DocumentError> {
        let added = self.0.add(value.unwrap_or(RawBsonRef::Null));
        added.map_err(|error| DocumentError::location(self.1, error.message))
    }

    fn so_far(&self) -> Option<RawBson> {
        Some(RawBson::Document(self.0.finish()))
    }

    fn finish(self: Box<Self>) -> RawBson {
        RawBson::Document(self.0.finish())
    }

    fn bytes(&self) -> usize {
        size_of::<Self>() + self.0.bytes
    }
}
