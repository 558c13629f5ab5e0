//! The interface of accumulators.

use bson::raw::{RawBson, RawBsonRef};
use document::DocumentError;

use super::column::Column;

/// The running value of one accumulator in one group.
pub(crate) trait Accumulator: Send {
    /// Adds the value of the next document; `None` is a missing value.
    fn add(&mut self, value: Option<RawBsonRef<'_>>) -> Result<(), DocumentError>;

    /// Calls [`Accumulator::add`] for each value of the column, at the cost of one virtual call.
    fn add_all(&mut self, values: Column<'_>) -> Result<(), DocumentError> {
        values.try_for_each(|value| self.add(value))
    }

    /// Like [`Accumulator::add`], for accumulators with `sortBy`; `key` is the document's sort key.
    fn add_at(&mut self, key: Vec<u8>, value: Option<RawBsonRef<'_>>) -> Result<(), DocumentError> {
        drop(key);
        self.add(value)
    }

    /// The current result, if it is cheap to compute.
    fn so_far(&self) -> Option<RawBson> {
        None
    }

    /// Returns the final result.
    fn finish(self: Box<Self>) -> RawBson;

    /// Memory usage, including the accumulator itself.
    fn bytes(&self) -> usize;
}

/// The memory usage of a retained value.
pub(crate) fn value_bytes(value: RawBsonRef<'_>) -> usize {
    let content = match value {
        RawBsonRef::String(text) | RawBsonRef::Symbol(text) | RawBsonRef::JavaScriptCode(text) => {
            text.len()
        }
        RawBsonRef::Document(document) => document.as_bytes().len(),
        RawBsonRef::Array(array) => array.as_bytes().len(),
        RawBsonRef::Binary(binary) => binary.bytes.len(),
        _ => 0,
    };
    content + size_of::<RawBson>()
}
