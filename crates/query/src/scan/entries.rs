//! The entries of an index scan, one at a time, and the documents they lead to.

use std::collections::{BTreeSet, VecDeque};

use state_machine::Slice;
use state_machine::{ReadableState, keyspace};

use super::key_check::KeyCheck;
use super::range::RangeScan;
use super::step::ScanStep;
use crate::planner::bounds::KeyRange;
use crate::planner::plan::IndexScan;
use crate::request::{QueryError, ScanDirection};

/// A key and a value of the engine.
pub(crate) type Entry = (Slice, Slice);

/// A running scan of one index.
pub(crate) struct Entries {
    ranges: VecDeque<KeyRange>,
    current: Option<RangeScan>,
    direction: ScanDirection,
    check: Option<KeyCheck>,
    /// Entries are the documents themselves.
    is_id: bool,
    unique: bool,
    /// Keys of documents that came up already; `None` when none can come up twice.
    seen: Option<BTreeSet<Vec<u8>>>,
}

/// A document and the part of its key that encodes its `_id`.
pub(crate) struct FetchedDocument {
    pub id: Vec<u8>,
    pub document: Slice,
}

impl Entries {
    pub fn new(scan: IndexScan) -> Entries {
        Entries {
            seen: scan.may_repeat().then(BTreeSet::new),
            ranges: scan.ranges.into(),
            current: None,
            direction: scan.direction,
            check: scan.check,
            is_id: scan.index.is_id(),
            unique: scan.index.unique,
        }
    }

    /// Looks at the next key.
    pub fn next(&mut self, state: &dyn ReadableState) -> Result<ScanStep<Entry>, QueryError> {
        loop {
            if let Some(current) = &mut self.current {
                if let Some(entry) = current.next(state)? {
                    return Ok(self.checked(entry));
                }
                self.current = None;
            }
            let range = match self.direction {
                ScanDirection::Forward => self.ranges.pop_front(),
                ScanDirection::Backward => self.ranges.pop_back(),
            };
            match range {
                None => return Ok(ScanStep::End),
                Some(KeyRange::Point(key)) => {
                    if let Some(value) = state.get_key(&key)? {
                        return Ok(ScanStep::Item((Slice::from(key), value)));
                    }
                }
                Some(KeyRange::Span(from, to)) => {
                    self.current = Some(RangeScan::new(state, from, to, self.direction));
                }
            }
        }
    }

    /// See [`crate::Suspend`].
    pub fn suspend(&mut self) -> usize {
        if let Some(current) = &mut self.current {
            current.suspend();
        }
        self.ranges.capacity() * size_of::<KeyRange>() + self.seen.as_ref().map_or(0, id_set_bytes)
    }

    fn checked(&self, entry: Entry) -> ScanStep<Entry> {
        let fields = entry.0.get(keyspace::PREFIX_BYTES..).unwrap_or_default();
        match &self.check {
            Some(check) if !check.accepts(fields) => ScanStep::Skipped,
            _ => ScanStep::Item(entry),
        }
    }

    /// The document an entry points to, unless it was given before. An entry without a document
    /// cannot be a row; verifying the index reports it.
    pub fn document(
        &mut self,
        (key, value): Entry,
        state: &dyn ReadableState,
        collection_id: u32,
    ) -> Result<Option<FetchedDocument>, QueryError> {
        if self.is_id {
            return Ok(Some(FetchedDocument {
                id: keyspace::id_part(&key).to_vec(),
                document: value,
            }));
        }
        let Some(parts) = keyspace::index_entry_parts(self.unique, &key, &value) else {
            return Ok(None);
        };
        let id = parts.id.to_vec();
        if let Some(seen) = &mut self.seen
            && !seen.insert(id.clone())
        {
            return Ok(None);
        }
        let document_key = keyspace::document_key_from_id_part(collection_id, &id);
        let document = state.get_key(&document_key)?;
        Ok(document.map(|document| FetchedDocument { id, document }))
    }
}

/// Estimates the memory of a set of ids from one sample.
pub(super) fn id_set_bytes(ids: &BTreeSet<Vec<u8>>) -> usize {
    // B-tree nodes are about half full.
    ids.len() * (2 * size_of::<Vec<u8>>() + ids.last().map_or(0, Vec::len))
}
