//! Provides the columns of one segment for a snapshot.
//!
//! A cached column is that of some snapshot, which may be older or newer than the reader's. If few
//! documents differ between the two, only those are read, and their rows are replaced. Otherwise the
//! column is extracted from all documents.

use std::sync::Arc;

use bson::RawDocument;
use query_language::batch::{Declined, Extracted, Extraction, Extractor, Replacement, Vector};
use state_machine::keyspace;

use super::cache::{CachedColumn, Records};
use super::job::Job;
use crate::large_rows;
use crate::request::ScanDirection;
use crate::scan::fetch::Fetcher;
use crate::scan::parallel::boundaries::Keys;
use crate::scan::range::RangeScan;

/// The number of documents between two checks for cancellation.
const DOCUMENTS_PER_CHECK: usize = 64;
/// The columns of one scan are cached only if they fit the cache's capacity divided by this.
/// Otherwise each repetition of the scan would evict them before it reached them.
const CACHE_DIVISOR: u64 = 3;
/// Patching a document in costs as much as extracting the columns of this many.
const EXTRACTED_PER_PATCHED: u64 = 4;
/// It costs as much as testing this many in a plain scan, the alternative of a query that filters.
const TESTED_PER_PATCHED: u64 = 24;

/// The columns of one segment, in the order of [`Job::columns`].
pub(super) struct Columns<'j> {
    job: &'j Job,
    /// The segment's first record id.
    first: u64,
    states: Vec<State>,
    /// The record ids of the documents that may differ in an outdated column, ascending.
    differing: Vec<u64>,
    /// The positions of the columns that are cached for a later snapshot, and must not be displaced.
    superseded: Vec<usize>,
}

enum State {
    Missing,
    Outdated(Arc<CachedColumn>),
    Current(Arc<Vector>),
}

/// Collects columns from documents, which must come in the order of their record ids.
struct Collector<'c> {
    extractor: Extractor<'c>,
    records: Records,
    count: usize,
    should_stop: &'c dyn Fn() -> bool,
}

impl<'j> Columns<'j> {
    /// Looks the columns up in the cache. Reads no document.
    pub fn find(job: &'j Job, first: u64) -> Columns<'j> {
        let mut columns = Columns {
            job,
            first,
            states: Vec::with_capacity(job.columns.len()),
            differing: Vec::new(),
            superseded: Vec::new(),
        };
        // Columns that are used together mostly stem from the same snapshot.
        let mut last: Option<(u64, Option<Vec<u64>>)> = None;
        for key in job.columns.iter() {
            let cache = job.state.derived_cache();
            let Some(cached) = cache.and_then(|it| key.find(it, job.segment(first))) else {
                columns.states.push(State::Missing);
                continue;
            };
            if cached.as_of > job.state.as_of() {
                columns.superseded.push(columns.states.len());
            }
            last.take_if(|it| it.0 != cached.as_of);
            let (_, differing) = last.get_or_insert_with(|| {
                let differing = columns.few_differing(cached.as_of);
                columns.differing.extend(differing.iter().flatten());
                (cached.as_of, differing)
            });
            columns.states.push(match differing {
                Some(none) if none.is_empty() => State::Current(Arc::clone(&cached.values.vector)),
                Some(_) if !cached.values.is_irregular() => State::Outdated(cached),
                // An irregular column cannot be patched. It probably still is irregular, and a filter
                // should not pay for finding that out. The program declines it.
                Some(_) if job.stable_since.is_some() => {
                    State::Current(Arc::clone(&cached.values.vector))
                }
                _ => State::Missing,
            });
        }
        columns.differing.sort_unstable();
        columns.differing.dedup();
        columns
    }

    /// Whether [`Columns::complete`] has to read all documents.
    pub fn needs_scan(&self) -> bool {
        self.states.iter().any(|it| matches!(it, State::Missing))
    }

    /// Whether a column is known to fit no vector.
    pub fn has_irregular(&self) -> bool {
        let is_irregular = |state: &State| matches!(state, State::Current(it) if matches!(**it, Vector::Irregular));
        self.states.iter().any(is_irregular)
    }

    /// Brings all columns up to date, in the cache too.
    pub fn complete(
        mut self,
        should_stop: &dyn Fn() -> bool,
    ) -> Result<Vec<Arc<Vector>>, Declined> {
        let is_wanted = |at: &usize| !matches!(self.states[*at], State::Current(_));
        let wanted = Vec::from_iter((0..self.states.len()).filter(is_wanted));
        if !wanted.is_empty() {
            let paths = wanted.iter().map(|it| &self.job.columns[*it]);
            let extraction = Extraction::new(paths.filter_map(|it| it.path.as_deref()));
            let (records, values) = if self.needs_scan() {
                self.extract(&extraction, should_stop)?
            } else {
                self.patch(&wanted, &extraction, should_stop)?
            };
            self.install(&wanted, records, values)?;
        }
        let vector = |state| match state {
            State::Current(vector) => vector,
            State::Missing | State::Outdated(_) => unreachable!("it was just installed"),
        };
        Ok(self.states.into_iter().map(vector).collect())
    }

    /// The documents that may differ in the snapshot at `index`, unless a scan costs less than
    /// fetching them.
    fn few_differing(&self, index: u64) -> Option<Vec<u64>> {
        let Job { state, width, .. } = self.job;
        let records = self.first..self.first + width;
        let differing = state.records_differing(self.job.collection_id, records, index)?;
        let cost = self
            .job
            .stable_since
            .map_or(EXTRACTED_PER_PATCHED, |_| TESTED_PER_PATCHED);
        (differing.len() as u64 * cost <= *width).then_some(differing)
    }

    /// The columns of `extraction` and then the record ids, from all documents.
    fn extract(
        &self,
        extraction: &Extraction,
        should_stop: &dyn Fn() -> bool,
    ) -> Result<(Records, Vec<Extracted>), Declined> {
        let job = self.job;
        let is_missing = |at: &usize| matches!(self.states[*at], State::Missing);
        let is_useless_later =
            |since| self.superseded.iter().any(is_missing) || self.few_differing(since).is_none();
        if job.stable_since.is_some_and(is_useless_later) {
            return Err(Declined::Unsuitable);
        }
        let extractor = extraction.begin(job.width as usize, job.bytes_max);
        let mut collector = Collector::new(extractor, should_stop);
        let (state, Keys { from, to }) = (&*job.state, job.keys(self.first));
        let forward = ScanDirection::Forward;
        let mut range = RangeScan::part_of(job.collection_bytes, state, from, Some(to), forward);
        let mut outcome = Ok(());
        let read = range.next_value(state, &mut |key, bytes| {
            let id = keyspace::record_id(key).ok_or(Declined::Unsuitable);
            outcome = id.and_then(|id| collector.push(id - self.first, bytes));
            outcome.is_err()
        });
        // The scan of the same documents reports a read error.
        read.map_err(|_| Declined::Unsuitable).and(outcome)?;
        let ids = collector.records.column();
        let values = collector.extractor.finish().chain([ids]);
        Ok((collector.records, values.collect()))
    }

    /// Like [`Columns::extract`], from the outdated columns at `wanted` and the differing documents.
    fn patch(
        &self,
        wanted: &[usize],
        extraction: &Extraction,
        should_stop: &dyn Fn() -> bool,
    ) -> Result<(Records, Vec<Extracted>), Declined> {
        let job = self.job;
        let extractor = extraction.begin(self.differing.len(), job.bytes_max);
        let mut collector = Collector::new(extractor, should_stop);
        let mut fetcher = Fetcher::default();
        for id in &self.differing {
            let document = fetcher.fetch(&*job.state, job.collection_id, &id.to_be_bytes());
            if let Some(document) = document.map_err(|_| Declined::Unsuitable)? {
                collector.push(id - self.first, &document)?;
            }
        }
        let offsets = || self.differing.iter().map(|id| id - self.first);
        let outdated = |at: &usize| match &self.states[*at] {
            State::Outdated(cached) => cached,
            State::Missing | State::Current(_) => unreachable!("no scan is needed"),
        };
        // The outdated columns agree on the documents that do not differ.
        let mut records = outdated(&wanted[0]).records;
        offsets().for_each(|it| records.set(it, collector.records.contains(it)));

        let (mut new_columns, mut values) = (collector.extractor.finish(), Vec::new());
        for old in wanted.iter().map(outdated) {
            let replacements = Vec::from_iter(offsets().map(|it| Replacement {
                old: old.records.position(it),
                new: collector.records.position(it),
            }));
            // The record ids come last, and have no path.
            values.push(match new_columns.next() {
                Some(new) => old.values.patched(old.records.len(), &new, &replacements),
                None if old.records == records => old.values.clone(),
                None => records.column(),
            });
        }
        if values.iter().map(Extracted::bytes).sum::<usize>() > job.bytes_max {
            return Err(Declined::TooLarge);
        }
        Ok((records, values))
    }

    /// Makes `values` the columns at `wanted`, and caches them if there is room.
    fn install(
        &mut self,
        wanted: &[usize],
        records: Records,
        values: Vec<Extracted>,
    ) -> Result<(), Declined> {
        let job = self.job;
        for (at, values) in wanted.iter().zip(&values) {
            self.states[*at] = State::Current(Arc::clone(&values.vector));
        }
        let bytes = self.states.iter().map(|state| match state {
            State::Current(vector) => vector.bytes() as u64,
            State::Missing | State::Outdated(_) => 0,
        });
        // The unused capacity of a nearly empty segment must not be extrapolated.
        let segments = job.collection_documents / (records.len() as u64).max(job.width / 2);
        let all_bytes = bytes.sum::<u64>() * segments;
        let cache = job.state.derived_cache();
        match cache.filter(|it| all_bytes <= it.capacity_bytes() / CACHE_DIVISOR) {
            Some(cache) => {
                let (segment, as_of) = (job.segment(self.first), job.state.as_of());
                let columns = wanted.iter().zip(values);
                for (at, values) in columns.filter(|it| !self.superseded.contains(it.0)) {
                    job.columns[*at].keep(cache, (segment, as_of), records, values);
                }
            }
            None if job.stable_since.is_some() => return Err(Declined::Unsuitable),
            None => {}
        }
        Ok(())
    }
}

impl<'c> Collector<'c> {
    fn new(extractor: Extractor<'c>, should_stop: &'c dyn Fn() -> bool) -> Collector<'c> {
        Collector {
            extractor,
            records: Records::default(),
            count: 0,
            should_stop,
        }
    }

    /// `offset` is the record id, relative to the segment's first.
    #[inline]
    fn push(&mut self, offset: u64, document: &[u8]) -> Result<(), Declined> {
        let is_due = self.count.is_multiple_of(DOCUMENTS_PER_CHECK);
        if document.len() > large_rows::SMALL_BYTES_MAX || is_due && (self.should_stop)() {
            return Err(Declined::Unsuitable);
        }
        self.count += 1;
        self.records.set(offset, true);
        let document = RawDocument::from_bytes(document).map_err(|_| Declined::Unsuitable)?;
        self.extractor.push(document)
    }
}
