//! Runs collection scans, time series scans, and index scans that fetch documents, in parallel on
//! idle cores.
//!
//! A scan starts serially. Once it has examined two ranges' worth of documents in one batch of its
//! cursor, it can estimate the key density, and splits the remaining keys into ranges
//! ([`boundaries`]); a time series is split at the ends of its column blocks. Workers and the
//! query's own thread filter and reduce those ranges ([`preparation`]), and the scan returns their
//! rows in key order ([`read_ahead`]).
//!
//! Rows, their order, errors and examined counts are those of a serial scan:
//!
//! - Order-dependent work, such as accumulators, `skip` and `limit`, stays on the query's thread.
//!   Partial sums of doubles could not be merged exactly.
//! - A range that fails or is too large is discarded, and the scan continues serially from its
//!   start. Errors therefore never cross threads.
//! - Documents count as examined when the scan reaches them, not when a worker does.
//!
//! An idle cursor keeps nothing but its position. Which `$rand` value goes to which document is
//! not reproducible.

pub(super) mod boundaries;
mod preparation;
pub(super) mod read_ahead;
pub(crate) mod stages;
mod top_rows;

use std::sync::Arc;

use query_language::resources::QueryResources;

use super::entries::EntryLayout;
use super::measurements::Measurements;
use super::range::RangeScan;
use super::{Scan, Source};
use crate::error::QueryError;
use crate::request::ScanDirection;
use crate::row::Row;
use crate::workers::Workers;
use boundaries::{Boundaries, Keys, Ranges};
pub(crate) use preparation::Preparation;
use preparation::{Batch, Job, Refusal};
use read_ahead::ReadAhead;

/// The target size of a range, in stored bytes.
const RANGE_BYTES: usize = 512 << 10;
/// Collections of larger documents are scanned serially: their cost is copying, not evaluation.
const AVERAGE_DOCUMENT_BYTES_MAX: usize = 64 << 10;
/// The minimum collection size, in ranges, for a parallel scan. A smaller scan would end before a
/// worker could contribute.
const COLLECTION_RANGES_MIN: u64 = 5;
/// The number of ranges after which a split has paid for starting its threads and for the
/// read-ahead that it discards.
const BREAK_EVEN_RANGES: u64 = 8;
/// The maximum backoff, in serially scanned ranges, after splits that ended before
/// `BREAK_EVEN_RANGES`.
const PAUSE_RANGES_MAX: u64 = 64;
/// Consecutive nearly empty ranges after which the density of keys is measured again.
const SPARSE_RANGES_MAX: u32 = 2;

/// The state of a scan that may use workers.
pub(super) struct Parallel {
    workers: Arc<dyn Workers>,
    preparation: Arc<Preparation>,
    resources: QueryResources,
    /// Set for an index scan.
    entries: Option<EntryLayout>,
    /// Whether each examined document is also counted as an examined key.
    counts_keys: bool,
    direction: ScanDirection,
    /// The target number of documents per range.
    range_documents: u64,
    collection_bytes: u64,
    /// The count of examined documents at which the serial scan calls [`Scan::next_of_ranges`].
    due_at: u64,
    /// The scan's key one range before `due_at`. Its distance from the key at `due_at` gives the
    /// width of a range.
    sample: Option<Vec<u8>>,
    pause_ranges: u64,
    split: Option<Split>,
}

/// A part of the scan that is split into ranges and read in parallel.
struct Split {
    /// The key range of the whole scan or, for an index scan, of its current index range.
    bounds: Keys,
    /// The end key of the last range, if the ranges may not cover the rest of the scan, as for a
    /// time series.
    listed_end: Option<Vec<u8>>,
    read_ahead: ReadAhead<Job>,
    /// The range whose rows are being returned.
    current: Option<(Keys, Batch)>,
    sparse_ranges: u32,
}

impl Scan {
    /// Allows a parallel scan, if this scan may be large and the operation's owner provides
    /// workers. Call before the first row; a later call replaces `preparation`.
    pub fn allow_workers(
        &mut self,
        preparation: impl FnOnce() -> Preparation,
        resources: &QueryResources,
    ) {
        let (direction, entries) = match &self.source {
            Source::Documents(documents) => (documents.direction(), None),
            Source::Entries(entries) if entries.plain_layout().is_some() => {
                (entries.direction(), entries.plain_layout())
            }
            Source::Measurements(it) if it.is_divisible() => (ScanDirection::Forward, None),
            _ => return,
        };
        let series = match &self.source {
            Source::Measurements(measurements) => Some(measurements),
            _ => None,
        };
        let is_suitable = self.skip == 0
            && self.average_document_bytes <= AVERAGE_DOCUMENT_BYTES_MAX
            && self.covering.is_none()
            && self.measurement_key.is_none()
            && self.state.allows_read_ahead();
        let Some(workers) = self.interrupt.workers().filter(|_| is_suitable) else {
            return;
        };
        let fitting = RANGE_BYTES / self.average_document_bytes.max(1);
        let range_documents = workers.range_documents().min(fitting as u64);
        let collection = self.state.catalog().collection_by_id(self.collection_id);
        let counts = collection.and_then(|it| self.state.counts(&it.namespace));
        if counts.map_or(0, |it| it.documents) < COLLECTION_RANGES_MIN * range_documents {
            return;
        }
        if entries.is_some() && collection.is_none_or(|it| it.has_long_keys) {
            return;
        }
        let preparation = preparation();
        // With no filter, fetch or transformation to run, workers would only copy documents.
        if self.filter.is_none()
            && series.is_none()
            && entries.is_none_or(|it| it.is_id)
            && matches!(preparation, Preparation::Whole)
        {
            return;
        }
        self.parallel = Some(Box::new(Parallel {
            workers,
            preparation: Arc::new(preparation),
            resources: resources.clone(),
            entries,
            counts_keys: entries.is_some() || series.is_some_and(|it| it.is_bounded),
            direction,
            range_documents,
            collection_bytes: counts.map_or(0, |it| it.bytes),
            due_at: range_documents,
            sample: None,
            pause_ranges: 1,
            split: None,
        }));
    }

    /// Whether [`Scan::next_of_ranges`] must be called before the next serial step.
    #[inline]
    pub(super) fn is_parallel_due(&self) -> bool {
        let parallel = self.parallel.as_ref();
        parallel.is_some_and(|it| self.counts.documents >= it.due_at)
    }

    /// How many more documents the serial scan may examine before `is_parallel_due` becomes true.
    #[inline]
    pub(super) fn documents_until_parallel(&self) -> u64 {
        let parallel = self.parallel.as_ref();
        parallel.map_or(u64::MAX, |it| {
            it.due_at.saturating_sub(self.counts.documents)
        })
    }

    /// The next row that was read ahead; `None` if the scan continues serially.
    pub(super) fn next_of_ranges(&mut self) -> Result<Option<Row>, QueryError> {
        let Some(mut parallel) = self.parallel.take() else {
            return Ok(None);
        };
        if parallel.split.is_none() {
            parallel.try_split(self);
        }
        // An error drops `parallel`, which stops the workers.
        let before = self.counts.documents;
        let row = parallel.next_row(self);
        if parallel.counts_keys {
            self.counts.keys += self.counts.documents - before;
        }
        let row = row.inspect_err(|_| self.source = Source::Finished)?;
        self.parallel = Some(parallel);
        Ok(row)
    }

    /// Stops the workers, discards what was read ahead, and continues serially after the last row.
    pub(super) fn suspend_workers(&mut self) {
        let Some(mut parallel) = self.parallel.take() else {
            return;
        };
        let split = parallel.split.as_ref();
        let rest = split.and_then(|split| {
            let last = split.current.as_ref()?.1.last_key()?;
            Some(split.bounds.after(last, parallel.direction))
        });
        // A split cannot be resumed from a row without a key, so it is left running. Such rows feed
        // a blocking stage, which consumes all of them within one cursor batch.
        if split.is_none() || rest.is_some() {
            if let Some(rest) = rest {
                self.continue_with(rest, &parallel);
            }
            parallel.pause(self, 1);
        }
        self.parallel = Some(parallel);
    }

    fn continue_with(&mut self, keys: Keys, parallel: &Parallel) {
        if let Source::Measurements(measurements) = &mut self.source {
            return measurements.resume_at(keys.from);
        }
        let rest = (keys.from < keys.to).then(|| {
            let (bytes, state) = (parallel.scan_bytes(), &*self.state);
            RangeScan::part_of(bytes, state, keys.from, Some(keys.to), parallel.direction)
        });
        match &mut self.source {
            Source::Entries(entries) => *entries.current() = rest,
            source => *source = rest.map_or(Source::Finished, Source::Documents),
        }
    }
}

impl Parallel {
    /// See [`state_machine::ReadableState::partial_range`]. The size of an index scan is not known.
    fn scan_bytes(&self) -> u64 {
        self.entries.map_or(self.collection_bytes, |_| 0)
    }

    /// Samples the scan's current key. If there is an earlier sample and a core is idle, returns
    /// the scan's key bounds and the ranges into which the remaining keys are split.
    fn sampled_ranges(&mut self, current: &RangeScan) -> Option<(Keys, Ranges)> {
        let earlier = std::mem::replace(&mut self.sample, current.last_key().map(<[u8]>::to_vec))?;
        let last = self
            .sample
            .as_ref()
            .filter(|_| self.workers.has_idle_core())?;
        let (from, to) = current.bounds()?;
        let (from, to) = (from.to_vec(), to.to_vec());
        let bounds = Keys { from, to };
        let boundaries = Boundaries::new(&bounds, &earlier, last, self.direction)?;
        Some((bounds, Box::new(boundaries)))
    }

    /// The equivalent of `sampled_ranges` for a time series; also returns the end key of the last
    /// range. Only a few ranges are listed at first, because a limit may end the scan early.
    fn listed_ranges(
        &self,
        measurements: &Measurements,
        scan: &Scan,
    ) -> Option<(Keys, Ranges, Vec<u8>)> {
        let (from, to) = measurements
            .rest()
            .filter(|_| self.workers.has_idle_core())?;
        let ranges_max = BREAK_EVEN_RANGES * (1 + scan.counts.documents / self.range_documents);
        let sizes = (self.range_documents, ranges_max);
        // A read error can be ignored here: the serial scan reports it on reaching the same keys.
        let ends = measurements
            .range_ends(&*scan.state, (&from, &to), sizes)
            .ok()?;
        let end = ends.last().filter(|_| ends.len() > 1)?.clone();
        let ranges = boundaries::listed(from.clone(), ends);
        Some((Keys { from, to }, ranges, end))
    }

    /// Splits the rest of the scan, if that is possible now.
    fn try_split(&mut self, scan: &mut Scan) {
        self.due_at = scan.counts.documents + self.range_documents;
        let (mut series, mut listed_end) = (None, None);
        let ranges = match &mut scan.source {
            Source::Documents(documents) => self.sampled_ranges(documents),
            Source::Entries(entries) => entries
                .current()
                .as_ref()
                .and_then(|it| self.sampled_ranges(it)),
            _ => match &scan.source {
                Source::Measurements(it) => {
                    self.listed_ranges(it, scan).map(|(bounds, ranges, end)| {
                        (series, listed_end) = (Some(it.plan().clone()), Some(end));
                        (bounds, ranges)
                    })
                }
                _ => None,
            },
        };
        let Some((bounds, boundaries)) = ranges else {
            return;
        };
        let job = Job {
            state: Arc::clone(&scan.state),
            collection_id: scan.collection_id,
            entries: self.entries,
            series,
            direction: self.direction,
            filter: scan.filter.clone(),
            preparation: Arc::clone(&self.preparation),
            range_documents: self.range_documents,
            collection_bytes: self.scan_bytes(),
        };
        let share = self.resources.optional_share(usize::MAX);
        let Some(read_ahead) = ReadAhead::start(job, boundaries, &self.workers, share) else {
            return;
        };
        match &mut scan.source {
            Source::Entries(entries) => *entries.current() = None,
            Source::Measurements(measurements) => measurements.resume_at(bounds.from.clone()),
            source => *source = Source::Finished,
        }
        self.due_at = 0;
        self.split = Some(Split {
            bounds,
            listed_end,
            read_ahead,
            current: None,
            sparse_ranges: 0,
        });
    }

    fn next_row(&mut self, scan: &mut Scan) -> Result<Option<Row>, QueryError> {
        let Some(split) = &mut self.split else {
            return Ok(None);
        };
        let rest = loop {
            scan.check()?;
            if let Some((keys, batch)) = &mut split.current {
                if let Some(row) = batch.next_row(&mut scan.counts) {
                    return Ok(Some(row));
                }
                let is_sparse = batch.examined() * 8 < self.range_documents;
                split.sparse_ranges = if is_sparse {
                    split.sparse_ranges + 1
                } else {
                    0
                };
                let rest = split.bounds.following(keys, self.direction);
                split.current = None;
                scan.report();
                if rest.from >= *split.listed_end.as_ref().unwrap_or(&rest.to)
                    || split.sparse_ranges >= SPARSE_RANGES_MAX
                    || !split.read_ahead.maintain_workers()
                {
                    break rest;
                }
            }
            if let Some(reason) = scan.interrupt.reason() {
                return Err(QueryError::Interrupted(reason));
            }
            match split.read_ahead.next(&|| scan.interrupt.reason().is_some()) {
                (keys, Ok(batch)) => split.current = Some((keys, batch)),
                (keys, Err(refusal)) => {
                    if refusal == Refusal::TooManyBytes {
                        self.range_documents = self.range_documents.div_ceil(2);
                    }
                    break split.bounds.starting_with(&keys, self.direction);
                }
            }
        };
        self.pause_ranges = if split.read_ahead.taken() >= BREAK_EVEN_RANGES {
            1
        } else {
            PAUSE_RANGES_MAX.min(2 * self.pause_ranges)
        };
        scan.continue_with(rest, self);
        self.pause(scan, self.pause_ranges);
        Ok(None)
    }

    /// Ends the split, if there is one. The next sample begins after `ranges` ranges.
    fn pause(&mut self, scan: &Scan, ranges: u64) {
        self.split = None;
        self.sample = None;
        self.due_at = scan.counts.documents + ranges * self.range_documents;
    }
}
