//! Sorts the entries of an index scan by fields that they hold, and keeps the first few, so that
//! only their documents are read. Every entry must belong to a match. Ties keep the index's order.

use bson::raw::{RawBinaryRef, cstr};
use bson::spec::BinarySubtype;
use bson::{RawDocument, RawDocumentBuf};
use document::{Collation, DocumentError};
use query_language::resources::QueryResources;
use query_language::sort::SortSpec;
use query_language::spill::{DocumentSorter, SortedDocuments};
use state_machine::{ReadableState, Slice};

use super::entries::{Entries, Entry};
use super::entry_order::{self, EntryOrder};
use super::step::{ScanCounts, ScanStep};
use crate::planner::index_order::sorts_by_arrays;
use crate::planner::plan::IndexScan;
use crate::request::QueryError;

/// A running sort.
pub(crate) struct KeySort {
    entries: Entries,
    order: EntryOrder,
    sort: SortSpec,
    /// `None` once the scan has ended.
    sorter: Option<DocumentSorter>,
    sorted: SortedDocuments,
    has_used_disk: bool,
}

/// Whether the entries of `scan` have the sort keys of their documents.
pub(crate) fn is_possible(
    scan: &IndexScan,
    sort: &SortSpec,
    collation: Option<&Collation>,
) -> bool {
    let index = &scan.index;
    index.kind.is_ordered()
        && !index.is_id()
        && !sorts_by_arrays(index, sort)
        && index.collation.as_ref() == collation
        && entry_order::positions(index, sort).is_some()
}

impl KeySort {
    /// Gives the first `keep` entries of a scan for which this [`is_possible`].
    pub fn new(scan: IndexScan, sort: SortSpec, keep: u64, resources: &QueryResources) -> KeySort {
        let keep = usize::try_from(keep).unwrap_or(usize::MAX);
        KeySort {
            order: EntryOrder::new(&scan, Some(&sort)),
            entries: Entries::new(scan, None),
            sort,
            sorter: Some(DocumentSorter::new(Some(keep), resources)),
            sorted: Box::new(std::iter::empty()),
            has_used_disk: false,
        }
    }

    /// Looks at one key, or gives one entry when all have been looked at.
    pub(super) fn next(
        &mut self,
        state: &dyn ReadableState,
        counts: &mut ScanCounts,
    ) -> Result<ScanStep<Entry>, QueryError> {
        let Some(sorter) = &mut self.sorter else {
            return Ok(match self.sorted.next().transpose()? {
                Some(record) => ScanStep::Item(entry_of(&record)?),
                None => ScanStep::End,
            });
        };
        match self.entries.next(state)? {
            ScanStep::Item(entry) => {
                counts.keys += 1;
                if self.entries.is_first_of_document(&entry)
                    && let Some(key) = self.order.key(&entry, &self.sort, state, counts)?
                {
                    sorter.push(key, record_of(&entry))?;
                }
            }
            ScanStep::Skipped => counts.keys += 1,
            ScanStep::End => {
                self.has_used_disk = sorter.has_used_disk();
                if let Some(sorter) = self.sorter.take() {
                    self.sorted = sorter.finish()?;
                }
            }
        }
        Ok(ScanStep::Skipped)
    }

    pub(super) fn document(
        &self,
        entry: &Entry,
        state: &dyn ReadableState,
    ) -> Result<Option<Slice>, QueryError> {
        self.order.document(entry, state)
    }

    pub(super) fn has_used_disk(&self) -> bool {
        self.has_used_disk
    }

    /// See [`crate::Suspend`].
    pub(super) fn suspend(&mut self) -> usize {
        self.entries.suspend()
    }
}

fn record_of((key, value): &Entry) -> RawDocumentBuf {
    let mut record = RawDocumentBuf::new();
    for (name, bytes) in [(cstr!("k"), &key[..]), (cstr!("v"), &value[..])] {
        let subtype = BinarySubtype::Generic;
        record.append(name, RawBinaryRef { subtype, bytes });
    }
    record
}

fn entry_of(record: &RawDocument) -> Result<Entry, DocumentError> {
    let (key, value) = (record.get_binary("k")?, record.get_binary("v")?);
    Ok((Slice::from(key.bytes), Slice::from(value.bytes)))
}
