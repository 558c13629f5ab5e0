//! A top-k sort of the entries of an index scan or a union, by fields that the index contains, so
//! that only the first k documents are fetched. Every entry must belong to a matching document.
//! Ties keep the order of the scan.

use bson::raw::{RawBinaryRef, cstr};
use bson::spec::BinarySubtype;
use bson::{RawDocument, RawDocumentBuf};
use document::{Collation, DocumentError};
use query_language::resources::QueryResources;
use query_language::sort::SortSpec;
use query_language::spill::{DocumentSorter, SortedDocuments};
use state_machine::{ReadableState, Slice};

use super::entries::Entries;
use super::entry_order::{self, EntryOrder};
use super::range::Entry;
use super::step::{ScanCounts, ScanStep};
use super::union::Union;
use crate::error::QueryError;
use crate::plan::index_order::sorts_by_arrays;
use crate::plan::{Access, IndexScan};

/// A running sort.
pub(crate) struct KeySort {
    input: Input,
    sort: SortSpec,
    /// `None` once the scan has ended.
    sorter: Option<DocumentSorter>,
    sorted: SortedDocuments,
    has_used_disk: bool,
}

enum Input {
    Index(Box<Entries>, EntryOrder),
    Union(Box<Union>),
}

impl Input {
    /// Examines one key. An item is a document's first entry, and the position of its branch.
    fn next(
        &mut self,
        state: &dyn ReadableState,
        counts: &mut ScanCounts,
    ) -> Result<ScanStep<(usize, Entry)>, QueryError> {
        let entries = match self {
            Input::Index(entries, _) => entries,
            Input::Union(union) => return union.next(state, counts),
        };
        let step = entries.next(state)?;
        counts.keys += u64::from(!matches!(step, ScanStep::End));
        Ok(match step {
            ScanStep::Item(entry) if !entries.is_first_of_document(&entry) => ScanStep::Skipped,
            step => step.map(|entry| (0, entry)),
        })
    }

    fn order(&self, branch: usize) -> &EntryOrder {
        match self {
            Input::Index(_, order) => order,
            Input::Union(union) => union.order(branch),
        }
    }
}

/// Whether the entries of `access` have the sort keys of their documents.
pub(crate) fn is_possible(access: &Access, sort: &SortSpec, collation: Option<&Collation>) -> bool {
    let has_keys = |scan| has_sort_keys(scan, sort, collation);
    match access {
        Access::Index(scan) => has_keys(scan),
        Access::Union(union) => union.branches.iter().all(has_keys),
        _ => false,
    }
}

fn has_sort_keys(scan: &IndexScan, sort: &SortSpec, collation: Option<&Collation>) -> bool {
    let index = &scan.index;
    index.kind.is_ordered()
        && !index.is_id()
        && !sorts_by_arrays(index, sort)
        && index.collation.as_ref() == collation
        && entry_order::positions(index, sort).is_some()
}

impl KeySort {
    /// Creates a sort that keeps the first `keep` entries of `access`. [`is_possible`] must be true
    /// for `access`.
    pub fn new(access: Access, sort: SortSpec, keep: u64, resources: &QueryResources) -> KeySort {
        let keep = usize::try_from(keep).unwrap_or(usize::MAX);
        let input = match access {
            Access::Index(scan) => {
                let order = EntryOrder::new(&scan, Some(&sort));
                Input::Index(Box::new(Entries::new(scan, None)), order)
            }
            Access::Union(scan) => Input::Union(Box::new(Union::new(scan, Some(&sort), resources))),
            other => unreachable!("only index entries have sort keys: {other:?}"),
        };
        KeySort {
            input,
            sort,
            sorter: Some(DocumentSorter::new(Some(keep), resources)),
            sorted: Box::new(std::iter::empty()),
            has_used_disk: false,
        }
    }

    /// Examines one key or, once the input is exhausted, returns one sorted entry.
    pub(super) fn next(
        &mut self,
        state: &dyn ReadableState,
        counts: &mut ScanCounts,
    ) -> Result<ScanStep<(usize, Entry)>, QueryError> {
        let Some(sorter) = &mut self.sorter else {
            return Ok(match self.sorted.next().transpose()? {
                Some(record) => ScanStep::Item(entry_of(&record)?),
                None => ScanStep::End,
            });
        };
        match self.input.next(state, counts)? {
            ScanStep::Item((branch, entry)) => {
                let order = self.input.order(branch);
                if let Some(key) = order.key(&entry, &self.sort, state, counts)? {
                    sorter.push(key, record_of(branch, &entry))?;
                }
            }
            ScanStep::Skipped => {}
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
        branch: usize,
        entry: &Entry,
        state: &dyn ReadableState,
    ) -> Result<Option<Slice>, QueryError> {
        self.input.order(branch).document(entry, state)
    }

    pub(super) fn has_used_disk(&self) -> bool {
        self.has_used_disk
    }

    /// See [`crate::Suspend`].
    pub(super) fn suspend(&mut self) -> usize {
        match &mut self.input {
            Input::Index(entries, _) => entries.suspend(),
            Input::Union(union) => union.suspend(),
        }
    }
}

fn record_of(branch: usize, (key, value): &Entry) -> RawDocumentBuf {
    let mut record = RawDocumentBuf::new();
    record.append(cstr!("b"), branch as i64);
    for (name, bytes) in [(cstr!("k"), &key[..]), (cstr!("v"), &value[..])] {
        let subtype = BinarySubtype::Generic;
        record.append(name, RawBinaryRef { subtype, bytes });
    }
    record
}

fn entry_of(record: &RawDocument) -> Result<(usize, Entry), DocumentError> {
    let (key, value) = (record.get_binary("k")?, record.get_binary("v")?);
    let entry = (Slice::from(key.bytes), Slice::from(value.bytes));
    Ok((record.get_i64("b")? as usize, entry))
}
