//! Runs a collection scan on vectors instead of documents.
//!
//! A *segment* is an aligned range of record ids. Its columns come from the cache or are extracted
//! ([`columns`]), and a batch program runs on them, on idle cores if that takes long. The consumer
//! receives either the program's output, or the few documents that it has selected.
//!
//! A segment that the program declines is scanned as documents, and so is the whole remainder if
//! that happens often. Rows, their order, errors and examined counts are thus those of a plain scan.

mod cache;
mod columns;
mod evaluation;
mod job;
pub(crate) mod survey;

use std::sync::Arc;

use document::DocumentError;
use query_language::aggregation::{Output, Program, TopRows};
use query_language::batch::Declined;
use query_language::filter::Filter;
use query_language::resources::{MemoryShare, QueryResources};
use query_language::sort::SortSpec;
use state_machine::keyspace;

use super::fetch::Fetcher;
use super::parallel::Parallel;
use super::parallel::read_ahead::ReadAhead;
use super::range::{RangeScan, document_bounds};
use super::step::ScanCounts;
use super::{Scan, Source};
use crate::error::QueryError;
use crate::request::ScanDirection;
use crate::row::Row;
use cache::LastUse;
use evaluation::Evaluated;
use job::{Job, VECTOR_BYTES_MAX};

/// Fetching a document by its key costs as much as scanning it and this many more bytes.
const FETCH_BYTES: u64 = 1 << 10;
/// The largest sort limit for which rows are selected by their sort keys.
const TOP_ROWS_MAX: u64 = 128;
/// A segment that computes this many values singly takes longer than handing it to a worker.
const COSTLY_STEPS: usize = 512;
/// Workers start after this many costly segments in a row, if as many remain.
const COSTLY_SEGMENTS_MIN: u64 = 3;
/// An accepted segment earns one credit, up to this limit, and a declined one costs two. At the
/// start there is none.
const CREDIT_MAX: u32 = 6;

/// What a scan returns to a consumer that takes batches.
pub(crate) enum ScanItem {
    Row(Row),
    Batch(Output),
}

/// The state of a scan that reads segments.
pub(super) struct Segments {
    job: Job,
    /// The first record id of the next segment, and an id beyond the collection's last.
    next: u64,
    end: u64,
    /// Set if the consumer takes documents rather than batches.
    selection: Option<Selection>,
    /// The counts that the current segment adds once the consumer is done with it.
    owed: ScanCounts,
    credit: u32,
    resources: QueryResources,
    share: MemoryShare,
    costly_segments: u64,
    read_ahead: Option<ReadAhead<Job>>,
    /// The means to scan the remaining documents in parallel.
    parallel: Option<Box<Parallel>>,
}

struct Selection {
    last_use: Arc<LastUse>,
    top: Option<TopRows>,
    /// The selected record ids of the current segment, each with the number of documents that a
    /// plain scan would have examined since the previous one.
    picked: std::vec::IntoIter<(u64, u64)>,
    fetcher: Fetcher,
}

impl Scan {
    /// Makes [`Scan::next_item`] return batches, if this is a suitable collection scan and `compile`
    /// has a program for its filter. Call it before the first row, and after `allow_workers`.
    pub fn begin_batches(
        &mut self,
        compile: impl FnOnce(Option<&Filter>) -> Option<Program>,
        resources: &QueryResources,
    ) -> bool {
        let program = self
            .segment_width()
            .and_then(|_| compile(self.filter.as_ref()));
        let begun = program.and_then(|it| self.begin_segments(it, None, resources));
        begun.is_some()
    }

    /// Like [`Scan::begin_batches`], but only to find the documents that match and, if there is a
    /// sort with a limit, that can be among its first rows.
    pub fn begin_selection(&mut self, top: Option<(&SortSpec, u64)>, resources: &QueryResources) {
        let top = top.filter(|(_, keep)| *keep <= TOP_ROWS_MAX);
        let mut begin = || {
            self.segment_width()
                .filter(|_| self.filter.is_some() || top.is_some())?;
            let program = Program::selecting(self.filter.as_ref(), top.map(|it| it.0))?;
            // Extracting columns costs more than one test of the documents, so a query does it only
            // for documents that the previous query with these columns has read too.
            let columns = (self.collection_id, program.columns());
            let (last_use, since) =
                LastUse::exchange(self.state.derived_cache()?, columns, self.state.as_of())?;
            let selection = Selection {
                last_use,
                top: top.map(|(sort, keep)| TopRows::new(sort.clone(), keep as usize)),
                picked: Vec::new().into_iter(),
                fetcher: Fetcher::default(),
            };
            self.begin_segments(program, Some((selection, since)), resources)
        };
        begin();
    }

    /// The number of record ids in a segment; `None` if this scan cannot read segments.
    fn segment_width(&self) -> Option<u64> {
        let is_plain = matches!(&self.source, Source::Documents(it) if it.direction() == ScanDirection::Forward)
            && self.skip == 0
            && self.covering.is_none();
        let collection = self.state.catalog().collection_by_id(self.collection_id);
        job::segment_width(&*self.state, collection.filter(|_| is_plain)?)
    }

    fn begin_segments(
        &mut self,
        program: Program,
        selection: Option<(Selection, u64)>,
        resources: &QueryResources,
    ) -> Option<()> {
        let collection = self.state.catalog().collection_by_id(self.collection_id)?;
        let (job, ids) = Job::new(Arc::clone(&self.state), collection, program)?;
        let (selection, stable_since) = selection.unzip();
        self.segments = Some(Box::new(Segments {
            job: Job {
                stable_since,
                ..job
            },
            next: ids.start,
            end: ids.end,
            selection,
            owed: ScanCounts::default(),
            credit: 0,
            resources: resources.clone(),
            share: resources.optional_share(VECTOR_BYTES_MAX),
            costly_segments: 0,
            read_ahead: None,
            parallel: self.parallel.take(),
        }));
        self.source = Source::Finished;
        Some(())
    }

    /// The next match, or the next batch after [`Scan::begin_batches`].
    pub fn next_item(&mut self) -> Result<Option<ScanItem>, QueryError> {
        let item = self
            .next_of_segments()
            .inspect_err(|_| self.segments = None);
        self.report();
        item
    }

    /// Takes back the last batch, and continues with its documents.
    pub fn decline_batch(&mut self) {
        if let Some(segments) = self.segments.take() {
            let first = segments.next - segments.job.width;
            self.leave_segments(*segments, first);
        }
    }

    fn next_of_segments(&mut self) -> Result<Option<ScanItem>, QueryError> {
        loop {
            if let Some(row) = self.next_match()? {
                return Ok(Some(ScanItem::Row(row)));
            }
            let Some(mut segments) = self.segments.take() else {
                return Ok(None);
            };
            if let Some(row) = segments.next_selected(self)? {
                self.segments = Some(segments);
                return Ok(Some(ScanItem::Row(row)));
            }
            let owed = std::mem::take(&mut segments.owed);
            self.counts.documents += owed.documents;
            self.counts.matched += owed.matched;
            self.report();
            self.source = Source::Finished;
            if segments.next >= segments.end {
                return Ok(None);
            }
            if let Some(reason) = self.interrupt.reason() {
                return Err(QueryError::Interrupted(reason));
            }
            let first = segments.next;
            let accepted = segments.evaluate_next(self).ok();
            match accepted.and_then(|it| segments.accept(first, it)) {
                Some(batch) => {
                    segments.credit = CREDIT_MAX.min(segments.credit + 1);
                    self.segments = Some(segments);
                    if let Some(batch) = batch {
                        return Ok(Some(ScanItem::Batch(batch)));
                    }
                }
                None if segments.credit < 2 => self.leave_segments(*segments, first),
                None => {
                    segments.credit -= 2;
                    let keys = segments.job.keys(first);
                    self.scan_documents(&segments.job, keys.from, Some(keys.to));
                    self.segments = Some(segments);
                }
            }
        }
    }

    /// Continues as a plain scan from the record id `first`.
    fn leave_segments(&mut self, segments: Segments, first: u64) {
        if let Some(selection) = segments.selection.filter(|_| self.counts.documents == 0) {
            selection.last_use.was_useless();
        }
        let (start, end) = document_bounds(&*self.state, self.collection_id);
        let from = keyspace::record_key(self.collection_id, first).max(start);
        self.source = Source::Documents(RangeScan::new(
            &*self.state,
            from,
            end,
            ScanDirection::Forward,
        ));
        self.parallel = segments.parallel;
    }

    fn scan_documents(&mut self, job: &Job, from: Vec<u8>, to: Option<Vec<u8>>) {
        let (bytes, forward) = (job.collection_bytes, ScanDirection::Forward);
        self.source = Source::Documents(RangeScan::part_of(bytes, &*self.state, from, to, forward));
    }
}

impl Segments {
    /// Releases everything but the position, and returns the memory that remains in use.
    pub fn suspend(&mut self) -> usize {
        self.read_ahead = None;
        self.costly_segments = 0;
        self.share.hold(0);
        self.selection.as_mut().map_or(0, |selection| {
            selection.fetcher.suspend();
            size_of_val(selection.picked.as_slice())
        })
    }

    fn evaluate_next(&mut self, scan: &Scan) -> Result<Evaluated, Declined> {
        let first = self.next;
        let should_stop = || scan.interrupt.reason().is_some();
        self.direct_workers(scan);
        self.next += self.job.width;
        let mut outcome = self.read_ahead.as_mut().map(|it| it.next(&should_stop).1);
        loop {
            match outcome {
                Some(Err(Declined::TooLarge)) if self.job.bytes_max < VECTOR_BYTES_MAX => {
                    self.job.bytes_max *= 2;
                    self.read_ahead = None;
                }
                Some(outcome) => {
                    let is_costly =
                        |it: &Evaluated| it.is_extracted || it.output.single_steps >= COSTLY_STEPS;
                    let is_costly = outcome.as_ref().is_ok_and(is_costly);
                    self.costly_segments = if is_costly {
                        self.costly_segments + 1
                    } else {
                        0
                    };
                    return outcome;
                }
                None => {}
            }
            if !self.share.hold(self.job.bytes_max) {
                return Err(Declined::TooLarge);
            }
            outcome = Some(self.job.run(first, &should_stop));
        }
    }

    /// Starts, keeps or stops the workers that evaluate the segments from `next` on.
    fn direct_workers(&mut self, scan: &Scan) {
        if let Some(read_ahead) = &mut self.read_ahead {
            if self.costly_segments == 0 || !read_ahead.maintain_workers() {
                (self.read_ahead, self.costly_segments) = (None, 0);
            }
            return;
        }
        let (next, end, width) = (self.next, self.end, self.job.width);
        let is_worthwhile = self.costly_segments.min((end - next) / width) >= COSTLY_SEGMENTS_MIN;
        let workers = is_worthwhile.then(|| scan.interrupt.workers()).flatten();
        if let Some(workers) = workers.filter(|it| it.has_idle_core()) {
            let job = self.job.clone();
            let ranges = Box::new(
                (next..end)
                    .step_by(width as usize)
                    .map(move |it| job.keys(it)),
            );
            let share = self.resources.optional_share(usize::MAX);
            self.read_ahead = ReadAhead::start(self.job.clone(), ranges, &workers, share);
        }
    }

    /// Makes `evaluated` the current segment, and returns its batch if the consumer takes those.
    /// `None` if scanning its documents is faster than fetching the selected ones.
    fn accept(&mut self, first: u64, evaluated: Evaluated) -> Option<Option<Output>> {
        let (ids, output) = (evaluated.ids(), &evaluated.output);
        let owed = ScanCounts {
            keys: 0,
            documents: ids.len() as u64,
            matched: output.matched as u64,
        };
        let Some(selection) = &mut self.selection else {
            self.owed = owed;
            return Some(Some(evaluated.output));
        };
        let rows = match &mut selection.top {
            Some(top) => top.select(output)?,
            None => (0..output.rows).collect(),
        };
        let document_bytes = self.job.collection_bytes / self.job.collection_documents.max(1);
        let fetch_cost = (1 + FETCH_BYTES / document_bytes.max(1)).clamp(2, 8);
        (rows.len() as u64 * fetch_cost <= self.job.width).then_some(())?;
        let mut examined = 0;
        let picked = rows.into_iter().map(|row| {
            let position = output.document(row);
            let passed = position + 1 - std::mem::replace(&mut examined, position + 1);
            (first + ids[position] as u64, passed as u64)
        });
        selection.picked = Vec::from_iter(picked).into_iter();
        self.owed = owed;
        Some(None)
    }

    /// The next selected document of the current segment.
    fn next_selected(&mut self, scan: &mut Scan) -> Result<Option<Row>, QueryError> {
        let Some(selection) = &mut self.selection else {
            return Ok(None);
        };
        let Some((id, examined)) = selection.picked.next() else {
            return Ok(None);
        };
        scan.check()?;
        let document =
            selection
                .fetcher
                .fetch(&*scan.state, scan.collection_id, &id.to_be_bytes())?;
        let document = document.ok_or_else(|| {
            DocumentError::bad_value("a cached vector lists a document that its snapshot lacks")
        })?;
        self.owed.documents -= examined;
        self.owed.matched -= 1;
        scan.counts.documents += examined;
        scan.counts.matched += 1;
        Ok(Some(Row::stored(document)?))
    }
}
