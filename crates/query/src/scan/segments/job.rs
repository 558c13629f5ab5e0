//! Runs a program on one segment, on any thread.

use std::ops::Range;
use std::sync::Arc;

use bson::RawDocument;
use query_language::aggregation::{Output, Program};
use query_language::batch::{Declined, Extraction, Vector};
use query_language::resources::SHARE_BYTES_FREE;
use state_machine::{
    CollectionEntry, DerivedCache, Layout, ReadableState, STAMPED_RECORDS, keyspace,
};

use super::cache::{ColumnKey, SegmentVersion};
use crate::large_rows;
use crate::request::ScanDirection;
use crate::scan::parallel::boundaries::Keys;
use crate::scan::parallel::read_ahead::RangeJob;
use crate::scan::range::{RangeScan, document_bounds};

/// A smaller collection does not pay for compiling a program.
const DOCUMENTS_MIN: u64 = 256;
/// The target size of a segment's documents.
const SEGMENT_BYTES: u64 = 4 << 20;
/// Larger documents, of which a segment would hold fewer than this, are scanned one by one.
const WIDTH_MIN: u64 = 32;
/// Each segment costs a seek, so a collection must use at least one in this many record ids.
const SPARSENESS_MAX: u64 = 8;
/// The memory of a segment's vectors starts at [`SHARE_BYTES_FREE`], and doubles up to this.
pub(super) const VECTOR_BYTES_MAX: usize = 8 << 20;
/// The number of documents between two checks for cancellation.
const DOCUMENTS_PER_CHECK: usize = 64;
/// The columns of one scan are cached only if they fit the cache's capacity divided by this.
/// Otherwise each repetition of the scan would evict them before it reached them.
const CACHE_DIVISOR: u64 = 3;

/// What the segments of a scan have in common.
#[derive(Clone)]
pub(super) struct Job {
    pub state: Arc<dyn ReadableState>,
    pub collection_id: u32,
    pub collection_bytes: u64,
    pub collection_documents: u64,
    pub program: Arc<Program>,
    /// The program's columns, and then the record ids.
    pub columns: Arc<[ColumnKey]>,
    /// The number of record ids in a segment; a power of two.
    pub width: u64,
    /// If set, columns are worth extracting only to be used again. So a segment is declined if it
    /// was written after this index, or cannot be cached.
    pub stable_since: Option<u64>,
    pub bytes_max: usize,
}

/// The result of a program for one segment.
pub(super) struct Evaluated {
    pub output: Output,
    /// The record id of each document, relative to the segment's first.
    ids: Arc<Vector>,
    /// Whether the documents had to be read.
    pub is_extracted: bool,
}

impl Evaluated {
    pub fn ids(&self) -> &[i32] {
        match &*self.ids {
            Vector::Int32(ids) => ids,
            _ => unreachable!("`Job::extract` makes integers"),
        }
    }
}

/// The number of record ids in a segment; `None` if the collection is not read in segments.
pub(super) fn segment_width(
    state: &dyn ReadableState,
    collection: &CollectionEntry,
) -> Option<u64> {
    state
        .derived_cache()
        .filter(|_| matches!(collection.layout, Layout::RecordId { .. }))?;
    let fitting = SEGMENT_BYTES / collection.average_document_bytes().max(1) as u64;
    let is_large = state.counts(&collection.namespace)?.documents >= DOCUMENTS_MIN;
    (is_large && fitting >= WIDTH_MIN).then(|| 1 << fitting.min(STAMPED_RECORDS).ilog2())
}

impl Job {
    /// The job, and the record ids from the start of the first segment to the last document.
    pub fn new(
        state: Arc<dyn ReadableState>,
        collection: &CollectionEntry,
        program: Program,
    ) -> Option<(Job, Range<u64>)> {
        let width = segment_width(&*state, collection)?;
        let counts = state.counts(&collection.namespace)?;
        let (from, to) = document_bounds(&*state, collection.id);
        // A read error can be ignored here: the plain scan reports it.
        let outermost = |direction| {
            let mut range = RangeScan::new(&*state, from.clone(), to.clone(), direction);
            keyspace::record_id(&range.next(&*state).ok()??.0)
        };
        let first = outermost(ScanDirection::Forward)?;
        let last = outermost(ScanDirection::Backward)?;
        let end = last.checked_add(STAMPED_RECORDS).map(|_| last + 1)?;
        (end - first <= SPARSENESS_MAX * counts.documents).then_some(())?;
        let paths = program.columns().iter().map(Some).chain([None]);
        let job = Job {
            state,
            collection_id: collection.id,
            collection_bytes: counts.bytes,
            collection_documents: counts.documents,
            columns: paths.map(ColumnKey::new).collect(),
            program: Arc::new(program),
            width,
            stable_since: None,
            bytes_max: SHARE_BYTES_FREE,
        };
        Some((job, first - first % width..end))
    }

    /// The current version of the segment that begins at the record id `first`.
    pub fn segment(&self, first: u64) -> SegmentVersion {
        SegmentVersion {
            collection_id: self.collection_id,
            first,
            width: self.width,
            written_at: self.state.records_written_at(self.collection_id, first),
        }
    }

    /// Whether the segment was written after `stable_since`.
    pub fn is_changing(&self, segment: SegmentVersion) -> bool {
        self.stable_since.is_some_and(|it| segment.written_at > it)
    }

    /// The vector of each of `columns`, if it is cached.
    pub fn cached_columns(&self, segment: SegmentVersion) -> Vec<Option<Arc<Vector>>> {
        let cache = self.cache_for(segment);
        self.columns
            .iter()
            .map(|it| it.find(cache?, segment))
            .collect()
    }

    fn cache_for(&self, segment: SegmentVersion) -> Option<&dyn DerivedCache> {
        // After a later write, the stamp says nothing about the documents of this snapshot.
        self.state
            .derived_cache()
            .filter(|_| segment.written_at <= self.state.as_of())
    }

    /// The keys of the segment that begins at the record id `first`.
    pub fn keys(&self, first: u64) -> Keys {
        Keys {
            from: keyspace::record_key(self.collection_id, first),
            to: keyspace::record_key(self.collection_id, first + self.width),
        }
    }

    pub fn run(&self, first: u64, should_stop: &dyn Fn() -> bool) -> Result<Evaluated, Declined> {
        let segment = self.segment(first);
        let mut found = self.cached_columns(segment);
        let is_extracted = found.iter().any(Option::is_none);
        if is_extracted {
            if self.is_changing(segment) {
                return Err(Declined::Unsuitable);
            }
            self.extract(segment, &mut found, self.cache_for(segment), should_stop)?;
        }
        let mut columns: Vec<Arc<Vector>> = found.into_iter().flatten().collect();
        let ids = columns.pop().expect("the record ids are a column");
        let Vector::Int32(documents) = &*ids else {
            unreachable!("`Job::extract` makes integers");
        };
        let output = self
            .program
            .run(&columns, documents.len(), self.bytes_max)?;
        Ok(Evaluated {
            output,
            ids,
            is_extracted,
        })
    }

    /// Fills the gaps in `found` from the documents.
    fn extract(
        &self,
        segment: SegmentVersion,
        found: &mut [Option<Arc<Vector>>],
        cache: Option<&dyn DerivedCache>,
        should_stop: &dyn Fn() -> bool,
    ) -> Result<(), Declined> {
        let missing: Vec<usize> = (0..found.len()).filter(|it| found[*it].is_none()).collect();
        let paths = missing
            .iter()
            .filter_map(|it| self.columns[*it].path.as_deref());
        let extraction = Extraction::new(paths);
        let mut extractor = extraction.begin(self.width as usize, self.bytes_max);
        let mut ids = Vec::with_capacity(self.width as usize);
        let mut visit = |key: &[u8], bytes: &[u8]| {
            let is_due = ids.len() % DOCUMENTS_PER_CHECK == 0;
            if bytes.len() > large_rows::SMALL_BYTES_MAX || is_due && should_stop() {
                return Err(Declined::Unsuitable);
            }
            let id = keyspace::record_id(key).ok_or(Declined::Unsuitable)?;
            ids.push((id - segment.first) as i32);
            extractor.push(RawDocument::from_bytes(bytes).map_err(|_| Declined::Unsuitable)?)
        };
        let (state, Keys { from, to }) = (&*self.state, self.keys(segment.first));
        let forward = ScanDirection::Forward;
        let mut range = RangeScan::part_of(self.collection_bytes, state, from, Some(to), forward);
        let mut outcome = Ok(());
        let read = range.next_value(state, &mut |key, bytes| {
            outcome = visit(key, bytes);
            outcome.is_err()
        });
        // The scan of the same documents reports a read error.
        read.map_err(|_| Declined::Unsuitable).and(outcome)?;

        let documents = ids.len().max(1) as u64;
        for (column, vector) in missing
            .iter()
            .zip(extractor.finish().chain([Vector::Int32(ids)]))
        {
            found[*column] = Some(Arc::new(vector));
        }
        let bytes: usize = found.iter().flatten().map(|it| it.bytes()).sum();
        // The unused capacity of a nearly empty segment must not be extrapolated.
        let all_bytes = bytes as u64 * (self.collection_documents / documents.max(self.width / 2));
        match cache.filter(|it| all_bytes <= it.capacity_bytes() / CACHE_DIVISOR) {
            Some(cache) => {
                for column in missing {
                    let vector = found[column].as_ref().expect("it was just extracted");
                    self.columns[column].keep(cache, segment, vector);
                }
            }
            None if self.stable_since.is_some() => return Err(Declined::Unsuitable),
            None => {}
        }
        Ok(())
    }
}

impl RangeJob for Job {
    type Outcome = Result<Evaluated, Declined>;

    fn evaluate(&self, keys: &Keys, should_stop: &dyn Fn() -> bool) -> Self::Outcome {
        let first = keyspace::record_id(&keys.from).expect("`Job::keys` made it");
        self.run(first, should_stop)
    }

    fn outcome_bytes_max(&self) -> usize {
        self.bytes_max
    }
}
