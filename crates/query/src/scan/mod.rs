//! Executes a plan's access path and returns the matching stored documents in scan order, one at a
//! time.

mod block_rows;
pub(crate) mod entries;
mod entry_order;
pub(crate) mod fetch;
mod gaps;
pub(crate) mod indexed_series;
pub(crate) mod intersection;
pub(crate) mod key_sort;
mod long_keys;
pub(crate) mod measurements;
mod nearest;
pub(crate) mod numbering;
pub(crate) mod parallel;
pub(crate) mod range;
pub(crate) mod returned_key;
pub(crate) mod row_transform;
mod seen;
pub(crate) mod segments;
mod series_entries;
pub(crate) mod sorting;
pub(crate) mod step;
mod union;

use std::sync::Arc;

use bson::{RawDocument, RawDocumentBuf};
use document::DocumentError;
use query_language::filter::Filter;
use query_language::resources::QueryResources;
use query_language::sort::SortSpec;
use state_machine::{CollectionEntry, ColumnBlock, IdKey, ReadableState, Slice, keyspace};

use crate::error::QueryError;
use crate::interrupt::Interrupt;
use crate::plan::Access;
use crate::plan::covering::Covering;
use crate::request::ScanDirection;
use crate::row::Row;
use entries::Entries;
use intersection::Intersection;
use key_sort::{KeySort, Sorted};
use measurements::Measurements;
use nearest::Nearest;
use range::{RangeScan, document_bounds};
use step::{ScanCounts, ScanStep};
use union::Union;

/// Keys or documents examined between two interrupt checks.
const STEPS_PER_CHECK: u32 = 64;

/// A running scan of one access path.
pub(crate) struct Scan {
    state: Arc<dyn ReadableState>,
    collection_id: u32,
    average_document_bytes: usize,
    /// `None` when every document found matches.
    filter: Option<Filter>,
    /// Set for a covered scan, whose rows are built from entries.
    covering: Option<Covering>,
    source: Source,
    /// The number of rows still to be skipped without fetching their documents.
    skip: u64,
    /// Set if the scan returns measurement keys instead of documents, as for a write. Holds the id
    /// part of the last key read.
    measurement_key: Option<Vec<u8>>,
    pub interrupt: Interrupt,
    steps: u32,
    pub counts: ScanCounts,
    /// The part of `counts` already reported to the owner.
    reported: ScanCounts,
    /// Set if the scan may run in parallel.
    parallel: Option<Box<parallel::Parallel>>,
    /// Set while a collection is read as vectors. `source` then has only the documents of a segment
    /// that was declined.
    segments: Option<Box<segments::Segments>>,
}

enum Source {
    Finished,
    Id(Arc<CollectionEntry>, IdKey),
    Documents(RangeScan),
    Measurements(Box<Measurements>),
    Entries(Box<Entries>),
    SortedEntries(Box<KeySort>),
    Nearest(Box<Nearest>),
    Union(Box<Union>),
    Intersection(Box<Intersection>),
}

impl Source {
    fn union(&self) -> Option<&Union> {
        match self {
            Source::Union(union) => Some(union),
            Source::SortedEntries(sort) => sort.union(),
            _ => None,
        }
    }
}

/// The source of a row.
enum RowContent {
    /// A document that is yet to be tested.
    Document(Slice),
    /// A row built from an index entry.
    OfEntry(RawDocumentBuf),
}

impl Scan {
    pub fn new(
        state: &dyn ReadableState,
        collection_id: u32,
        access: Access,
        sort: Option<&SortSpec>,
        resources: &QueryResources,
        filter: Filter,
        interrupt: Interrupt,
    ) -> Scan {
        let sort_resources = sort.filter(|sort| !sort.is_empty()).map(|_| resources);
        let collection = state.catalog().collection_by_id(collection_id);
        let filter = match &access {
            Access::Index(scan) if scan.proves_term() => filter.behind_text_index(),
            _ => filter,
        };
        let source = match access {
            Access::Nothing => Source::Finished,
            Access::Id(id) => collection.map_or(Source::Finished, |collection| {
                Source::Id(Arc::clone(collection), IdKey::of(id.as_raw_bson_ref()))
            }),
            Access::Collection(direction) => {
                Source::Documents(documents_of(state, collection_id, direction))
            }
            Access::Series(scan) => Source::Measurements(Box::new(Measurements::new(scan))),
            Access::Index(scan) => match Nearest::new(&scan, resources) {
                Some(nearest) => Source::Nearest(Box::new(nearest)),
                None => Source::Entries(Box::new(Entries::new(scan, sort_resources))),
            },
            Access::Union(scan) => Source::Union(Box::new(Union::new(scan, sort, resources))),
            Access::Intersection(scan) => Source::Intersection(Box::new(Intersection::new(scan))),
        };
        Scan {
            state: state.pin(),
            collection_id,
            average_document_bytes: collection.map_or(0, |it| it.average_document_bytes()),
            filter: (!filter.is_always_true()).then_some(filter),
            covering: None,
            source,
            skip: 0,
            measurement_key: None,
            interrupt,
            steps: 0,
            counts: ScanCounts::default(),
            reported: ScanCounts::default(),
            parallel: None,
            segments: None,
        }
    }

    /// Builds rows from index entries where possible.
    pub fn covered_by(mut self, covering: Option<Covering>) -> Scan {
        self.covering = covering;
        self
    }

    /// Drops the filter if the access finds only matches.
    pub fn without_filter(mut self, is_exact: bool) -> Scan {
        self.filter.take_if(|_| is_exact);
        self
    }

    /// Sorts the index entries before their documents are fetched.
    pub fn sorted_by(mut self, sort: Option<KeySort>) -> Scan {
        if let Some(sort) = sort {
            self.source = Source::SortedEntries(Box::new(sort.testing(self.filter.take())));
        }
        self
    }

    /// Skips the first rows without fetching their documents. Valid only for an access that covers
    /// its filter.
    pub fn skipping(mut self, rows: u64) -> Scan {
        self.skip = rows;
        self
    }

    /// Whether a sort of entries spilled to disk.
    pub fn has_used_disk(&self) -> bool {
        matches!(&self.source, Source::SortedEntries(sort) if sort.has_used_disk())
    }

    /// Makes rows contain only the keys of measurements, for the search of a write.
    pub fn returning_measurement_keys(mut self, is_wanted: bool) -> Scan {
        self.measurement_key = is_wanted.then(Vec::new);
        self
    }

    /// Counts the entries, up to `limit`, without fetching documents. Valid only for a plan that
    /// covers its filter.
    pub fn count_entries(&mut self, limit: u64) -> Result<u64, QueryError> {
        let counted = self.count_up_to(limit);
        self.report();
        counted
    }

    fn count_up_to(&mut self, limit: u64) -> Result<u64, QueryError> {
        let mut count = 0;
        while count < limit {
            count += self.pass_plain(limit - count - 1)?;
            match self.pass_entry()? {
                ScanStep::Item(()) => count += 1,
                ScanStep::Skipped => {}
                ScanStep::End => break,
            }
        }
        Ok(count)
    }

    /// See [`Entries::pass_plain`]. Stops when an interrupt check is due.
    fn pass_plain(&mut self, most: u64) -> Result<u64, QueryError> {
        let Source::Entries(entries) = &mut self.source else {
            return Ok(0);
        };
        let until_check = u64::from(self.steps.wrapping_neg() % STEPS_PER_CHECK);
        let passed = entries.pass_plain(&*self.state, most.min(until_check))?;
        self.steps = self.steps.wrapping_add(passed as u32);
        self.counts.keys += passed;
        Ok(passed)
    }

    /// Examines one key without fetching its document. An item is a document not seen before.
    pub fn pass_entry(&mut self) -> Result<ScanStep<()>, QueryError> {
        self.check()?;
        let state = &*self.state;
        let item_or_end = |found| match found {
            true => ScanStep::Item(()),
            false => ScanStep::End,
        };
        let step = match &mut self.source {
            Source::Finished => ScanStep::End,
            Source::Measurements(_) | Source::Nearest(_) | Source::Intersection(_) => {
                unreachable!("these accesses never cover their filter and are never tried out")
            }
            Source::Id(collection, id) => {
                let found = state.get_key(&collection.lookup_key(id))?.is_some();
                self.source = Source::Finished;
                item_or_end(found)
            }
            Source::Documents(documents) => {
                item_or_end(documents.next_value(state, &mut |_, _| true)?.is_some())
            }
            Source::Entries(entries) => match entries.next(state)? {
                ScanStep::Item(entry) if !entries.is_first_of_document(&entry) => ScanStep::Skipped,
                step => step.map(drop),
            },
            Source::SortedEntries(sort) => {
                return Ok(sort.next(state, &mut self.counts)?.map(drop));
            }
            Source::Union(union) => return Ok(union.next(state, &mut self.counts)?.map(drop)),
        };
        self.counts.keys += u64::from(!matches!(step, ScanStep::End));
        Ok(step)
    }

    /// The branch of a union that gave the latest item; 0 for any other access.
    pub fn last_branch(&self) -> usize {
        self.source.union().map_or(0, |it| it.last_branch)
    }

    /// See [`crate::Suspend`].
    pub fn suspend(&mut self) -> usize {
        self.suspend_workers();
        match &mut self.source {
            Source::Finished | Source::Id(..) => {}
            Source::Nearest(nearest) => return nearest.suspend(),
            Source::Documents(documents) => documents.suspend(),
            Source::Intersection(intersection) => intersection.suspend(),
            Source::Entries(entries) => return entries.suspend(),
            Source::SortedEntries(sort) => return sort.suspend(),
            Source::Measurements(measurements) => return measurements.suspend(),
            Source::Union(union) => return union.suspend(),
        }
        self.segments.as_mut().map_or(0, |it| it.suspend())
    }

    /// Reports the keys and documents examined since the last report to the owner.
    pub fn report(&mut self) {
        let keys = self.counts.keys - self.reported.keys;
        let documents = self.counts.documents - self.reported.documents;
        self.reported = self.counts;
        self.interrupt.examined(keys, documents);
    }

    /// See [`Measurements::take_offered`].
    pub fn offered_columns(&mut self) -> Option<(ColumnBlock, Vec<u8>)> {
        match &mut self.source {
            Source::Measurements(measurements) => measurements.take_offered(),
            _ => None,
        }
    }

    /// Continues after the block that was offered last.
    pub fn pass_offered_columns(&mut self) {
        if let Source::Measurements(measurements) = &mut self.source {
            measurements.finish_piece();
        }
    }

    /// The next document that matches.
    pub fn next_row(&mut self) -> Result<Option<Row>, QueryError> {
        while self.segments.is_some() {
            match self.next_item()? {
                Some(segments::ScanItem::Row(row)) => return Ok(Some(row)),
                Some(segments::ScanItem::Batch(_)) => self.decline_batch(),
                None => return Ok(None),
            }
        }
        let row = self.next_match();
        self.report();
        row
    }

    fn next_match(&mut self) -> Result<Option<Row>, QueryError> {
        loop {
            if self.is_parallel_due()
                && let Some(row) = self.next_of_ranges()?
            {
                return Ok(Some(row));
            }
            let step = self.search_documents();
            match step.inspect_err(|_| self.source = Source::Finished)? {
                ScanStep::Item(row) => return Ok(Some(row)),
                ScanStep::Skipped => {}
                ScanStep::End => return Ok(None),
            }
        }
    }

    /// Like [`Scan::advance`], but a filtered collection scan tests documents in place, without
    /// copying, until one matches, an interrupt check is due, or it is time to try a parallel scan.
    #[inline]
    fn search_documents(&mut self) -> Result<ScanStep<Row>, QueryError> {
        let until_check = u64::from(self.steps.wrapping_neg() % STEPS_PER_CHECK);
        let count_max = until_check.min(self.documents_until_parallel());
        let is_plain = self.skip == 0 && self.covering.is_none() && self.measurement_key.is_none();
        let (Source::Documents(documents), Some(filter), true) =
            (&mut self.source, &self.filter, is_plain && count_max > 0)
        else {
            return self.try_advance();
        };
        let test = |bytes: &[u8]| -> Result<bool, DocumentError> {
            crate::large_rows::admit(bytes.len())?;
            filter.try_matches(RawDocument::from_bytes(bytes)?)
        };
        crate::large_rows::admit(self.average_document_bytes)?;
        let (mut count, mut matches, mut failure) = (0, false, None);
        let last = documents.next_value(&*self.state, &mut |_, bytes| {
            count += 1;
            match test(bytes) {
                Ok(result) => matches = result,
                Err(error) => failure = Some(error),
            }
            matches || failure.is_some() || count == count_max
        });
        self.counts.documents += count;
        self.steps = self.steps.wrapping_add(count as u32);
        failure.map_or(Ok(()), Err)?;
        Ok(match last? {
            Some(document) if matches => {
                self.counts.matched += 1;
                ScanStep::Item(Row::stored(document)?)
            }
            Some(_) => ScanStep::Skipped,
            None => ScanStep::End,
        })
    }

    /// Examines one key or document.
    pub fn advance(&mut self) -> Result<ScanStep<Row>, QueryError> {
        let advanced = self.try_advance();
        if advanced.is_err() {
            self.source = Source::Finished;
        }
        advanced
    }

    fn try_advance(&mut self) -> Result<ScanStep<Row>, QueryError> {
        if self.skip > 0 {
            self.skip -= self.pass_plain(self.skip - 1)?;
            match self.pass_entry()? {
                ScanStep::Item(()) => self.skip -= 1,
                ScanStep::Skipped => {}
                ScanStep::End => return Ok(ScanStep::End),
            }
            return Ok(ScanStep::Skipped);
        }
        if self.covering.is_none() {
            // Ask for admission with the average size, because reading a block allocates memory
            // before the document's size is known.
            crate::large_rows::admit(self.average_document_bytes)?;
        }
        let document = match self.step()? {
            ScanStep::Item(RowContent::Document(document)) => document,
            ScanStep::Item(RowContent::OfEntry(row)) => {
                if let Some(filter) = &self.filter
                    && self.covering.as_ref().is_some_and(Covering::needs_filter)
                    && !filter.try_matches(&row)?
                {
                    return Ok(ScanStep::Skipped);
                }
                self.counts.matched += 1;
                return Ok(ScanStep::Item(Row::from(row)));
            }
            ScanStep::Skipped => return Ok(ScanStep::Skipped),
            ScanStep::End => return Ok(ScanStep::End),
        };
        let row = Row::stored(document)?;
        let matches = match &self.filter {
            None => true,
            Some(filter) => filter.try_matches(&row)?,
        };
        if !matches {
            return Ok(ScanStep::Skipped);
        }
        self.counts.matched += 1;
        if let Source::Measurements(measurements) = &mut self.source {
            measurements.note_match();
        }
        if let Some(key) = &self.measurement_key {
            return Ok(ScanStep::Item(measurements::candidate_row(key)?.into()));
        }
        let shape = self
            .covering
            .as_ref()
            .or_else(|| self.source.union()?.shape.as_ref());
        Ok(ScanStep::Item(match shape {
            Some(covering) => Row::from(covering.of_document(&row)),
            None => row,
        }))
    }

    /// Polls the interrupt every few calls. Also used while sorted rows are returned after the
    /// scan.
    pub fn check(&mut self) -> Result<(), QueryError> {
        if self.steps.is_multiple_of(STEPS_PER_CHECK)
            && let Some(reason) = self.interrupt.reason()
        {
            return Err(QueryError::Interrupted(reason));
        }
        self.steps = self.steps.wrapping_add(1);
        Ok(())
    }

    fn step(&mut self) -> Result<ScanStep<RowContent>, QueryError> {
        self.check()?;
        let state = &*self.state;
        let document = match &mut self.source {
            Source::Finished => ScanStep::End,
            Source::Id(collection, id) => {
                let document = collection.find_by_id(id, |key| state.get_key(key))?;
                self.source = Source::Finished;
                self.counts.keys += 1;
                document.map_or(ScanStep::End, |found| ScanStep::Item(found.bytes))
            }
            Source::Documents(documents) => match documents.next_value(state, &mut |_, _| true)? {
                Some(document) => ScanStep::Item(document),
                None => ScanStep::End,
            },
            Source::Entries(entries) => match entries.next(state)? {
                ScanStep::Item(entry) => {
                    self.counts.keys += 1;
                    let covering = self.covering.as_ref();
                    if let Some(row) = covering.and_then(|it| it.untested_row(&entry.0, &entry.1)) {
                        return Ok(match entries.is_first_of_document(&entry) {
                            true => ScanStep::Item(RowContent::OfEntry(row)),
                            false => ScanStep::Skipped,
                        });
                    }
                    let fetched = entries.document(entry, state, self.collection_id)?;
                    fetched.map_or(ScanStep::Skipped, |fetched| {
                        if let Some(key) = &mut self.measurement_key {
                            *key = fetched.id;
                        }
                        ScanStep::Item(fetched.document)
                    })
                }
                ScanStep::Skipped => {
                    self.counts.keys += 1;
                    ScanStep::Skipped
                }
                ScanStep::End => ScanStep::End,
            },
            Source::SortedEntries(sort) => match sort.next(state, &mut self.counts)? {
                ScanStep::Item(Sorted::Document(document)) => {
                    return Ok(ScanStep::Item(RowContent::Document(document)));
                }
                ScanStep::Item(Sorted::Entry(branch, entry)) => {
                    let row = match sort.union() {
                        Some(union) => union.covered_row(branch, &entry),
                        None => self
                            .covering
                            .as_ref()
                            .and_then(|it| it.of_entry(&entry.0, &entry.1)),
                    };
                    if let Some(row) = row {
                        return Ok(ScanStep::Item(RowContent::OfEntry(row)));
                    }
                    let document = sort.document(branch, &entry, state)?;
                    document.map_or(ScanStep::Skipped, ScanStep::Item)
                }
                ScanStep::Skipped => ScanStep::Skipped,
                ScanStep::End => ScanStep::End,
            },
            Source::Measurements(measurements) => {
                self.counts.keys += measurements.take_keys();
                let step = measurements.next(state, self.filter.as_ref())?;
                let step = step.map(|(key, document)| {
                    if let Some(last) = &mut self.measurement_key {
                        keyspace::id_part(key).clone_into(last);
                    }
                    document
                });
                self.counts.documents += measurements.take_probed();
                step
            }
            Source::Intersection(intersection) => {
                let before = intersection.keys;
                let step = intersection.step(state)?;
                self.counts.keys += intersection.keys - before;
                match step {
                    ScanStep::Item(id) => {
                        let document = intersection::document(state, self.collection_id, &id)?;
                        document.map_or(ScanStep::Skipped, ScanStep::Item)
                    }
                    ScanStep::Skipped => ScanStep::Skipped,
                    ScanStep::End => ScanStep::End,
                }
            }
            Source::Nearest(nearest) => {
                return Ok(nearest.step(state, &mut self.counts)?.map(|fetched| {
                    if let Some(key) = &mut self.measurement_key {
                        *key = fetched.id;
                    }
                    RowContent::Document(fetched.document)
                }));
            }
            Source::Union(union) => match union.next(state, &mut self.counts)? {
                ScanStep::Item((branch, entry)) => {
                    if let Some(row) = union.covered_row(branch, &entry) {
                        return Ok(ScanStep::Item(RowContent::OfEntry(row)));
                    }
                    let document = union.order(branch).document(&entry, state)?;
                    document.map_or(ScanStep::Skipped, ScanStep::Item)
                }
                ScanStep::Skipped => ScanStep::Skipped,
                ScanStep::End => ScanStep::End,
            },
        };
        if let ScanStep::Item(_) = document {
            self.counts.documents += 1;
        }
        Ok(document.map(RowContent::Document))
    }
}

/// All documents of a collection in key order.
fn documents_of(
    state: &dyn ReadableState,
    collection_id: u32,
    direction: ScanDirection,
) -> RangeScan {
    let (start, end) = document_bounds(state, collection_id);
    RangeScan::new(state, start, end, direction)
}

impl Iterator for Scan {
    type Item = Result<Row, QueryError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_row().transpose()
    }
}
