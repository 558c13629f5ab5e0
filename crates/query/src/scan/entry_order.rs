//! The sort keys of index entries, so that entries can be sorted and merged before their documents
//! are read. This works because an index and a sort with the same collation encode a value
//! identically.

use std::sync::Arc;

use bson::RawDocument;
use document::DocumentError;
use query_language::sort::SortSpec;
use state_machine::catalog::IndexEntry;
use state_machine::keyspace::{self, IndexEntryParts};
use state_machine::{ReadableState, Slice};

use super::range::Entry;
use super::step::ScanCounts;
use crate::error::QueryError;
use crate::plan::key_check::field_at;
use crate::plan::{IndexScan, index_kind};

/// Extracts sort keys and document ids from the entries of one index.
pub(super) struct EntryOrder {
    collection_id: u32,
    index: Arc<IndexEntry>,
    /// The position in the index of each sort field; `None` if the index lacks any of them.
    positions: Option<Vec<usize>>,
}

impl EntryOrder {
    pub fn new(scan: &IndexScan, sort: Option<&SortSpec>) -> EntryOrder {
        EntryOrder {
            collection_id: scan.collection_id,
            index: Arc::clone(&scan.index),
            positions: sort.and_then(|sort| positions(&scan.index, sort)),
        }
    }

    /// The id part of the key of an entry's document.
    pub fn id<'e>(&self, entry: &'e Entry) -> Option<&'e [u8]> {
        self.parts(entry).map(|parts| parts.id)
    }

    /// Fetches an entry's document. A dangling entry is skipped; index validation reports it.
    pub fn document(
        &self,
        entry: &Entry,
        state: &dyn ReadableState,
    ) -> Result<Option<Slice>, QueryError> {
        if self.index.is_id() {
            return Ok(Some(entry.1.clone()));
        }
        let Some(id) = self.id(entry) else {
            return Ok(None);
        };
        Ok(state.get_key(&keyspace::document_key_from_id_part(self.collection_id, id))?)
    }

    /// The sort key of an entry. Fetches the document if the entry lacks a sort field or is
    /// truncated.
    pub fn key(
        &self,
        entry: &Entry,
        sort: &SortSpec,
        state: &dyn ReadableState,
        counts: &mut ScanCounts,
    ) -> Result<Option<Vec<u8>>, QueryError> {
        if let Some(key) = self.key_in_entry(entry, sort) {
            return Ok(Some(key));
        }
        let Some(document) = self.document(entry, state)? else {
            return Ok(None);
        };
        counts.documents += 1;
        let document = RawDocument::from_bytes(&document).map_err(DocumentError::from)?;
        Ok(Some(sort.key(document)?))
    }

    fn key_in_entry(&self, entry: &Entry, sort: &SortSpec) -> Option<Vec<u8>> {
        let fields = self.parts(entry)?.fields;
        if keyspace::is_long(fields) {
            return None;
        }
        let mut key = Vec::with_capacity(fields.len());
        for (position, wanted) in self.positions.as_ref()?.iter().zip(sort.fields()) {
            let directions = self.index.fields.iter().map(|(_, direction)| *direction);
            let field = field_at(fields, directions, *position)?;
            match self.index.fields[*position].1 == wanted.direction {
                true => key.extend_from_slice(field),
                false => key.extend(field.iter().map(|byte| !byte)),
            }
        }
        Some(key)
    }

    fn parts<'e>(&self, (key, value): &'e Entry) -> Option<IndexEntryParts<'e>> {
        if self.index.is_id() {
            let id = keyspace::id_part(key);
            return Some(IndexEntryParts {
                types: &[],
                fields: id,
                id,
            });
        }
        keyspace::index_entry_parts(self.index.unique, key, value)
    }
}

/// The position in `index` of each field of `sort`; `None` unless the index stores the values of
/// all those fields.
pub(super) fn positions(index: &IndexEntry, sort: &SortSpec) -> Option<Vec<usize>> {
    let positions = sort.fields().iter().map(|wanted| {
        let mut fields = index.fields.iter();
        let position = fields.position(|(path, _)| path.as_str() == wanted.path)?;
        (!wanted.by_score && !index_kind::is_derived(index, position)).then_some(position)
    });
    positions.collect()
}
