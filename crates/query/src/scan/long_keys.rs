//! Support for scanning long keys, which are stored as a truncated prefix and a hash
//! ([`keyspace::shortened`]).
//!
//! Long keys with the same stored prefix form a *run*. A run lies at the correct place in the
//! index, but its keys are ordered by hash. A scan therefore widens its range to whole runs,
//! recomputes the full key of each long entry from its document, and sorts each run if the order
//! matters. Short keys need none of this.

use bson::spec::BinarySubtype;
use bson::{Binary, RawDocument, rawdoc};
use document::{DocumentError, key_encoding};
use query_language::resources::QueryResources;
use query_language::spill::{DocumentSorter, SortedDocuments};
use state_machine::keyspace::{self, PREFIX_BYTES};
use state_machine::limits::KEY_BYTES_MAX;
use state_machine::{ReadableState, Slice};

use crate::error::QueryError;
use crate::plan::bounds::end_of;
use crate::request::ScanDirection;

/// The length of the prefix that all keys of a run share.
pub(super) const RUN_PREFIX_BYTES: usize = PREFIX_BYTES + KEY_BYTES_MAX;

/// A half-open key range; an end of `None` is unbounded.
pub(super) type Span = (Vec<u8>, Option<Vec<u8>>);

/// The range of stored keys for the entries that equal `key` in all index fields.
pub(super) fn entries_of(key: Vec<u8>) -> Span {
    let stored = keyspace::stored_key(key);
    let end = end_of(&stored);
    (stored, end)
}

/// Widens a range of full keys to whole runs, so that it covers their stored forms.
pub(super) fn widened((from, to): &Span) -> Span {
    let to = match to {
        Some(to) if to.len() > RUN_PREFIX_BYTES => end_of(&to[..RUN_PREFIX_BYTES]),
        to => to.clone(),
    };
    (from[..from.len().min(RUN_PREFIX_BYTES)].to_vec(), to)
}

/// The full encoding of the `_id` of a stored document.
pub(super) fn full_id(document: &[u8]) -> Result<Option<Vec<u8>>, DocumentError> {
    let id = RawDocument::from_bytes(document)?.get("_id")?;
    Ok(id.map(key_encoding::id_key))
}

/// The full encodings of the long keys that a document has in an index, in ascending order. The
/// cost is proportional to the size of the document. Empty if the document is missing; index
/// validation reports such a dangling entry.
pub(super) fn of_document(
    state: &dyn ReadableState,
    collection_id: u32,
    index_id: u32,
    id: &[u8],
) -> Result<Vec<Vec<u8>>, QueryError> {
    // Use the catalog's index, because the plan's view of a wildcard index cannot generate keys.
    let collection = state.catalog().collection_by_id(collection_id);
    let index = collection.and_then(|collection| collection.index_by_id(index_id));
    let stored = state.get_key(&keyspace::document_key_from_id_part(collection_id, id))?;
    let (Some(index), Some(stored)) = (index, stored) else {
        return Ok(Vec::new());
    };
    let document = RawDocument::from_bytes(&stored).map_err(DocumentError::from)?;
    let mut keys = index.keys(document)?.0;
    keys.retain(|key| keyspace::is_long(key));
    keys.sort_unstable();
    Ok(keys)
}

/// The hash that ends the stored form of a long key.
pub(super) fn digest(stored: &[u8]) -> &[u8] {
    &stored[KEY_BYTES_MAX..]
}

/// Whether `stored` is the stored form of the long key `full`.
pub(super) fn is_stored_as(full: &[u8], stored: &[u8]) -> bool {
    full.starts_with(&stored[..KEY_BYTES_MAX]) && keyspace::shortened(full) == stored
}

/// Sorts one run at a time, on disk if it is large and the request may use the disk.
pub(super) struct RunSorter {
    resources: QueryResources,
    direction: ScanDirection,
    state: RunState,
}

enum RunState {
    Outside,
    Collecting {
        prefix: Vec<u8>,
        sorter: Box<DocumentSorter>,
    },
    Sorted(SortedDocuments),
}

impl RunSorter {
    pub fn new(resources: &QueryResources, direction: ScanDirection) -> RunSorter {
        RunSorter {
            resources: resources.clone(),
            direction,
            state: RunState::Outside,
        }
    }

    /// Adds the entry at `key`, whose full fields and `_id` are `fields` and `id`, to its run.
    pub fn push(&mut self, key: &[u8], fields: &[u8], id: &[u8]) -> Result<(), DocumentError> {
        let mut order = [&fields[KEY_BYTES_MAX..], id].concat();
        if self.direction == ScanDirection::Backward {
            order.iter_mut().for_each(|byte| *byte = !*byte);
        }
        let record =
            rawdoc! { "key": Binary { subtype: BinarySubtype::Generic, bytes: key.to_vec() } };
        if let RunState::Collecting { sorter, .. } = &mut self.state {
            return sorter.push(order, record);
        }
        let mut sorter = Box::new(DocumentSorter::new(None, &self.resources));
        sorter.push(order, record)?;
        self.state = RunState::Collecting {
            prefix: key[..RUN_PREFIX_BYTES].to_vec(),
            sorter,
        };
        Ok(())
    }

    /// Sorts the current run if `next`, the scan's next key, is outside it. Returns whether it did.
    pub fn finish_before(&mut self, next: Option<&[u8]>) -> Result<bool, DocumentError> {
        match std::mem::replace(&mut self.state, RunState::Outside) {
            RunState::Collecting { prefix, sorter }
                if !next.is_some_and(|key| key.starts_with(&prefix)) =>
            {
                self.state = RunState::Sorted(sorter.finish()?);
                Ok(true)
            }
            unchanged => {
                self.state = unchanged;
                Ok(false)
            }
        }
    }

    /// The next key of a sorted run.
    pub fn pop(&mut self) -> Result<Option<Slice>, DocumentError> {
        let RunState::Sorted(sorted) = &mut self.state else {
            return Ok(None);
        };
        let Some(record) = sorted.next().transpose()? else {
            self.state = RunState::Outside;
            return Ok(None);
        };
        Ok(Some(Slice::from(record.get_binary("key")?.bytes)))
    }
}
