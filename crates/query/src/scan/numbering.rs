//! Random access to the documents of a collection, by record id or integer `_id`.

use std::ops::Bound;

use bson::{RawBsonRef, RawDocument};
use document::raw;
use state_machine::{EntryScan, ReadableState, Slice, keyspace};

use crate::error::QueryError;
use crate::plan::bounds::end_of;

/// The range of integers (record ids or `_id`s) on which a collection's keys are based.
pub(crate) struct Numbering {
    pub collection_id: u32,
    pub is_clustered: bool,
    pub first: i64,
    /// The number of integers from the first document's id to the last document's, inclusive.
    pub span: u64,
}

impl Numbering {
    /// `None` if the collection is empty, or its first or last `_id` is not an integer.
    pub fn of(
        state: &dyn ReadableState,
        collection_id: u32,
        is_clustered: bool,
    ) -> Result<Option<Numbering>, QueryError> {
        let number = |(key, document): (Slice, Slice)| {
            if !is_clustered {
                return i64::try_from(keyspace::record_id(&key)?).ok();
            }
            match raw::field(RawDocument::from_bytes(&document[..]).ok()?, "_id")? {
                RawBsonRef::Int32(id) => Some(i64::from(id)),
                RawBsonRef::Int64(id) => Some(id),
                _ => None,
            }
        };
        let first = all_documents(state, collection_id).next().transpose()?;
        let last = all_documents(state, collection_id)
            .next_back()
            .transpose()?;
        let end = last.and_then(number).and_then(|last| last.checked_add(1));
        Ok(first
            .and_then(number)
            .zip(end)
            .map(|(first, end)| Numbering {
                collection_id,
                is_clustered,
                first,
                span: end.abs_diff(first),
            }))
    }

    /// The storage key of the document with this number.
    pub fn key(&self, number: i64) -> Vec<u8> {
        if self.is_clustered {
            keyspace::document_key(self.collection_id, RawBsonRef::Int64(number))
        } else {
            keyspace::record_key(self.collection_id, number.cast_unsigned())
        }
    }
}

/// The documents of a collection with their keys.
pub(crate) fn all_documents(state: &dyn ReadableState, collection_id: u32) -> EntryScan {
    let prefix = keyspace::documents_prefix(collection_id);
    let end = end_of(&prefix);
    let end = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    state.range(Bound::Included(&prefix), end)
}
