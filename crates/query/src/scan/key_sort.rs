//! A top-k sort of the entries of an index scan or a union, by fields that the index contains, so
//! that only the first k documents are fetched. A union may also have branches whose entries do not
//! prove a match or lack the sort fields; their documents are fetched and tested before the sort.
//! Ties keep the order of the scan.

use bson::raw::{RawBinaryRef, cstr};
use bson::spec::BinarySubtype;
use bson::{RawDocument, RawDocumentBuf};
use document::{Collation, DocumentError};
use query_language::filter::Filter;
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
use crate::plan::{Access, IndexScan, Plan, index_kind};
use crate::row::Row;

/// A larger document that was fetched before the sort is fetched again after it, instead of copied.
const KEPT_DOCUMENT_BYTES_MAX: usize = 4 << 10;
/// The maximum sum of skip and limit if some documents are fetched before the sort.
const MIXED_ROWS_MAX: u64 = 1_000;

/// An item of the sort.
pub(super) enum Sorted {
    /// With the position of its branch.
    Entry(usize, Entry),
    Document(Slice),
}

/// A running sort.
pub(crate) struct KeySort {
    input: Input,
    /// See [`keyed_branches`].
    are_keyed: Vec<bool>,
    /// Tests the documents of the other branches.
    filter: Option<Filter>,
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

/// For each index scan of `plan`, whether its entries prove a match and have the sort keys of their
/// documents. `None` if the first `keep` rows cannot be found by a sort of entries.
pub(crate) fn keyed_branches(
    plan: &Plan,
    sort: &SortSpec,
    keep: u64,
    collation: Option<&Collation>,
) -> Option<Vec<bool>> {
    let are_exact = match &plan.access {
        Access::Union(union) => &union.are_exact,
        _ => std::slice::from_ref(&plan.covers_filter),
    };
    let scans = plan.access.index_scans().iter().zip(are_exact);
    let are_keyed = Vec::from_iter(
        scans.map(|(scan, is_exact)| *is_exact && has_sort_keys(scan, sort, collation)),
    );
    (are_keyed.contains(&true) && (keep <= MIXED_ROWS_MAX || !are_keyed.contains(&false)))
        .then_some(are_keyed)
}

fn has_sort_keys(scan: &IndexScan, sort: &SortSpec, collation: Option<&Collation>) -> bool {
    let index = &scan.index;
    (index.kind.is_ordered() || index_kind::proves_path(index))
        && !index.is_id()
        && !sorts_by_arrays(index, sort)
        && index.collation.as_ref() == collation
        && entry_order::positions(index, sort).is_some()
}

impl KeySort {
    /// Creates a sort that keeps the first `keep` entries of `access`. `are_keyed` comes from
    /// [`keyed_branches`].
    pub fn new(
        access: Access,
        are_keyed: Vec<bool>,
        sort: SortSpec,
        keep: u64,
        resources: &QueryResources,
    ) -> KeySort {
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
            are_keyed,
            filter: None,
            sort,
            sorter: Some(DocumentSorter::new(Some(keep), resources)),
            sorted: Box::new(std::iter::empty()),
            has_used_disk: false,
        }
    }

    /// Takes over the scan's filter: the sort returns only matches.
    pub(super) fn testing(self, filter: Option<Filter>) -> KeySort {
        KeySort { filter, ..self }
    }

    pub(super) fn union(&self) -> Option<&Union> {
        match &self.input {
            Input::Index(..) => None,
            Input::Union(union) => Some(union),
        }
    }

    /// Examines one key or, once the input is exhausted, returns one sorted entry.
    pub(super) fn next(
        &mut self,
        state: &dyn ReadableState,
        counts: &mut ScanCounts,
    ) -> Result<ScanStep<Sorted>, QueryError> {
        let Some(sorter) = &mut self.sorter else {
            return Ok(match self.sorted.next().transpose()? {
                Some(record) => ScanStep::Item(item_of(&record)?),
                None => ScanStep::End,
            });
        };
        match self.input.next(state, counts)? {
            ScanStep::Item((branch, entry)) if !self.are_keyed[branch] => {
                let Some(document) = self.input.order(branch).document(&entry, state)? else {
                    return Ok(ScanStep::Skipped);
                };
                counts.documents += 1;
                let row = Row::stored(document)?;
                if self
                    .filter
                    .as_ref()
                    .map_or(Ok(true), |it| it.try_matches(&row))?
                {
                    let record = if row.as_bytes().len() <= KEPT_DOCUMENT_BYTES_MAX {
                        record_of_document(&row)
                    } else {
                        record_of(branch, &entry)
                    };
                    sorter.push(self.sort.key(&row)?, record)?;
                }
            }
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

fn record_of_document(document: &RawDocument) -> RawDocumentBuf {
    let mut record = RawDocumentBuf::new();
    record.append(cstr!("d"), document);
    record
}

fn item_of(record: &RawDocument) -> Result<Sorted, DocumentError> {
    if let Some(document) = record.get("d")?.and_then(|it| it.as_document()) {
        return Ok(Sorted::Document(Slice::from(document.as_bytes())));
    }
    let (key, value) = (record.get_binary("k")?, record.get_binary("v")?);
    let entry = (Slice::from(key.bytes), Slice::from(value.bytes));
    Ok(Sorted::Entry(record.get_i64("b")? as usize, entry))
}
