//! The evaluation of one key range: its matching documents, reduced to what the query needs.

use std::sync::Arc;

use bson::{RawDocument, RawDocumentBuf};
use document::DocumentError;
use query_language::filter::Filter;
use query_language::projection::{Projection, TopLevelFields};
use query_language::sort::SortSpec;
use state_machine::{ReadableState, keyspace};

use super::boundaries::Keys;
use super::read_ahead::RangeJob;
use super::stages::Stages;
use super::top_rows::TopRows;
use crate::error::QueryError;
use crate::large_rows;
use crate::plan::series_scan::SeriesScan;
use crate::request::ScanDirection;
use crate::row::Row;
use crate::scan::entries::EntryLayout;
use crate::scan::fetch::Fetcher;
use crate::scan::measurements::Measurements;
use crate::scan::range::RangeScan;
use crate::scan::step::{ScanCounts, ScanStep};

/// Maximum size of a range's output, and of the documents held for it.
const BATCH_BYTES_MAX: usize = 2 << 20;
/// A range is abandoned if it has more than this multiple of the expected number of documents.
const DENSITY_MAX: u64 = 4;
/// The number of documents between two checks for cancellation.
const DOCUMENTS_PER_CHECK: u64 = 16;
/// The largest sort limit for which workers preselect rows. With a larger limit they would discard
/// too few rows of a range.
const TOP_ROWS_MAX: usize = 512;

/// How workers transform matching documents. [`Row::is_prepared`] is true for the resulting rows.
pub(crate) enum Preparation {
    /// Copies each document unchanged.
    Whole,
    /// Keeps only these top-level fields of each document.
    Fields(TopLevelFields),
    /// Applies a projection. The filter is needed by the positional operator.
    Projected(Projection, Filter),
    /// Keeps this many documents of each range, those that sort first, and returns them in scan
    /// order.
    Top(SortSpec, usize),
    /// Runs a pipeline's leading per-document stages.
    Stages(Arc<Stages>),
}

impl Preparation {
    /// The preparation for a sort that keeps the first `keep` rows, or all rows if `keep` is
    /// `None`.
    pub fn for_sort(sort: &SortSpec, keep: Option<usize>) -> Preparation {
        match keep {
            Some(keep) if keep <= TOP_ROWS_MAX => Preparation::Top(sort.clone(), keep),
            _ => Preparation::Whole,
        }
    }

    /// The preparation for a consumer that reads only these top-level fields.
    pub fn for_fields<'n>(names: impl IntoIterator<Item = &'n str>) -> Preparation {
        let names = names.into_iter().map(str::to_owned).collect();
        TopLevelFields::new(&names).map_or(Preparation::Whole, Preparation::Fields)
    }
}

/// Why a range is left to the serial scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The range's output exceeds [`BATCH_BYTES_MAX`]; a smaller range might fit.
    TooManyBytes,
    /// The range failed, was interrupted, is too dense, or has a document that needs admission by
    /// [`large_rows`].
    Other,
}

impl From<DocumentError> for Refusal {
    fn from(_: DocumentError) -> Refusal {
        Refusal::Other
    }
}

impl From<QueryError> for Refusal {
    fn from(_: QueryError) -> Refusal {
        Refusal::Other
    }
}

/// The parameters shared by all ranges of a scan.
pub(super) struct Job {
    pub state: Arc<dyn ReadableState>,
    pub collection_id: u32,
    /// Set for an index scan.
    pub entries: Option<EntryLayout>,
    /// Set for a time series scan.
    pub series: Option<SeriesScan>,
    pub direction: ScanDirection,
    pub filter: Option<Filter>,
    pub preparation: Arc<Preparation>,
    pub range_documents: u64,
    pub collection_bytes: u64,
}

impl RangeJob for Job {
    type Outcome = Result<Batch, Refusal>;

    fn evaluate(&self, keys: &Keys, should_stop: &dyn Fn() -> bool) -> Self::Outcome {
        let mut evaluation = Evaluation {
            job: self,
            should_stop,
            output: Output::default(),
            counts: ScanCounts::default(),
            visits: 0,
            held: Vec::new(),
            held_bytes: 0,
            top: TopRows::default(),
        };
        match &self.series {
            Some(plan) => self.visit_measurements(plan, keys, &mut evaluation)?,
            None => self.visit_range(keys, &mut evaluation)?,
        }
        evaluation.finish()
    }

    fn outcome_bytes_max(&self) -> usize {
        BATCH_BYTES_MAX
    }
}

impl Job {
    fn visit_range(&self, keys: &Keys, evaluation: &mut Evaluation<'_>) -> Result<(), Refusal> {
        let (state, from, to) = (&*self.state, keys.from.clone(), Some(keys.to.clone()));
        let mut range = RangeScan::part_of(self.collection_bytes, state, from, to, self.direction);
        let (mut fetcher, mut outcome) = (Fetcher::default(), Ok(()));
        let mut visit = |key: &[u8], value: &[u8]| {
            let Some(layout) = self.entries.filter(|it| !it.is_id) else {
                return evaluation.visit(key, value);
            };
            let parts =
                keyspace::index_entry_parts(layout.unique, key, value).ok_or(Refusal::Other)?;
            let document = fetcher.fetch(state, self.collection_id, parts.id)?;
            evaluation.visit(key, &document.ok_or(Refusal::Other)?)
        };
        range.next_value(state, &mut |key, value| {
            outcome = visit(key, value);
            outcome.is_err()
        })?;
        outcome
    }

    fn visit_measurements(
        &self,
        plan: &SeriesScan,
        keys: &Keys,
        evaluation: &mut Evaluation<'_>,
    ) -> Result<(), Refusal> {
        let (from, to) = (keys.from.clone(), keys.to.clone());
        let mut measurements = Measurements::part_of(self.collection_bytes, plan, from, to);
        loop {
            match measurements.next(&*self.state, None)? {
                ScanStep::Item((key, document)) => evaluation.visit(key, &document)?,
                ScanStep::Skipped if (evaluation.should_stop)() => return Err(Refusal::Other),
                ScanStep::Skipped => {}
                ScanStep::End => return Ok(()),
            }
            evaluation.counts.documents += measurements.take_probed();
        }
    }
}

/// A range that is being evaluated.
struct Evaluation<'a> {
    job: &'a Job,
    should_stop: &'a dyn Fn() -> bool,
    output: Output,
    counts: ScanCounts,
    visits: u64,
    /// The matching documents, buffered as the input of [`Preparation::Stages`].
    held: Vec<Row>,
    held_bytes: usize,
    top: TopRows,
}

impl Evaluation<'_> {
    #[inline]
    fn visit(&mut self, key: &[u8], bytes: &[u8]) -> Result<(), Refusal> {
        if self.visits >= DENSITY_MAX * self.job.range_documents
            || bytes.len() > large_rows::SMALL_BYTES_MAX
            || (self.visits.is_multiple_of(DOCUMENTS_PER_CHECK) && (self.should_stop)())
        {
            return Err(Refusal::Other);
        }
        self.visits += 1;
        self.counts.documents += 1;
        let document = RawDocument::from_bytes(bytes).map_err(DocumentError::from)?;
        if let Some(filter) = &self.job.filter
            && !filter.try_matches(document)?
        {
            return Ok(());
        }
        self.counts.matched += 1;
        let output = &mut self.output;
        match &*self.job.preparation {
            Preparation::Whole => output.append(document)?,
            Preparation::Fields(fields) => fields.append(document, &mut output.bytes),
            Preparation::Projected(projection, filter) => {
                output.append(&projection.apply_to_match(document, Some(filter))?)?;
            }
            Preparation::Top(sort, keep) => {
                self.top.offer(document, sort, *keep)?;
                return check_size(self.top.bytes());
            }
            Preparation::Stages(stages) => {
                let input = stages.input(document);
                self.held_bytes += input.as_bytes().len();
                self.held.push(input.into());
                return check_size(self.held_bytes);
            }
        }
        output.end_row(key, self.counts)
    }

    fn finish(self) -> Result<Batch, Refusal> {
        let mut output = self.output;
        match &*self.job.preparation {
            Preparation::Top(_, keep) => output.add_all(self.top.finish(*keep).map(Ok), None)?,
            Preparation::Stages(stages) => output.add_all(stages.run(self.held), stages.kept())?,
            Preparation::Whole | Preparation::Fields(_) | Preparation::Projected(..) => {}
        }
        // An interrupted evaluation may have produced a wrong result.
        if (self.should_stop)() {
            return Err(Refusal::Other);
        }
        Ok(Batch {
            bytes: Arc::new(output.bytes),
            rows: output.rows.into_iter(),
            last: RowEnd::default(),
            total: self.counts,
        })
    }
}

fn check_size(bytes: usize) -> Result<(), Refusal> {
    if bytes > BATCH_BYTES_MAX {
        return Err(Refusal::TooManyBytes);
    }
    Ok(())
}

/// The end offsets of a row's document and of its key, which follows the document in the output
/// buffer, and the range's scan counts up to that row.
#[derive(Clone, Copy, Default)]
struct RowEnd {
    document: u32,
    key: u32,
    examined: u32,
    matched: u32,
}

#[derive(Default)]
struct Output {
    bytes: Vec<u8>,
    rows: Vec<RowEnd>,
}

impl Output {
    fn append(&mut self, document: &RawDocument) -> Result<(), Refusal> {
        check_size(self.bytes.len() + document.as_bytes().len())?;
        self.bytes.extend_from_slice(document.as_bytes());
        Ok(())
    }

    /// Completes the row whose document was just appended.
    fn end_row(&mut self, key: &[u8], counts: ScanCounts) -> Result<(), Refusal> {
        let document = self.bytes.len();
        check_size(document + key.len() + size_of_val(&self.rows[..]))?;
        self.bytes.extend_from_slice(key);
        self.rows.push(RowEnd {
            document: document as u32,
            key: self.bytes.len() as u32,
            examined: counts.documents as u32,
            matched: counts.matched as u32,
        });
        Ok(())
    }

    fn add_all(
        &mut self,
        documents: impl Iterator<Item = Result<RawDocumentBuf, DocumentError>>,
        fields: Option<&TopLevelFields>,
    ) -> Result<(), Refusal> {
        for document in documents {
            let document = document?;
            check_size(document.as_bytes().len())?;
            match fields {
                Some(fields) => fields.append(&document, &mut self.bytes),
                None => self.append(&document)?,
            }
            self.end_row(&[], ScanCounts::default())?;
        }
        Ok(())
    }
}

/// The rows of one range.
pub(super) struct Batch {
    bytes: Arc<Vec<u8>>,
    rows: std::vec::IntoIter<RowEnd>,
    /// The offsets and counts of the last row returned.
    last: RowEnd,
    total: ScanCounts,
}

impl Batch {
    /// The next row. Adds to `counts` the documents that a serial scan would have examined to reach
    /// that row or, if no row is left, the end of the range. Must not be called again after `None`.
    pub fn next_row(&mut self, counts: &mut ScanCounts) -> Option<Row> {
        let Some(end) = self.rows.next() else {
            counts.documents += self.total.documents - u64::from(self.last.examined);
            counts.matched += self.total.matched - u64::from(self.last.matched);
            return None;
        };
        let last = std::mem::replace(&mut self.last, end);
        counts.documents += u64::from(end.examined - last.examined);
        counts.matched += u64::from(end.matched - last.matched);
        Some(Row::prepared(
            Arc::clone(&self.bytes),
            last.key..end.document,
        ))
    }

    /// The storage key of the last row returned; `None` for `Top` and `Stages`, whose rows do not
    /// correspond one to one to matches.
    pub fn last_key(&self) -> Option<&[u8]> {
        let key = &self.bytes[self.last.document as usize..self.last.key as usize];
        (!key.is_empty()).then_some(key)
    }

    /// The number of documents examined in the range.
    pub fn examined(&self) -> u64 {
        self.total.documents
    }
}
