//! Divides a collection into the segments of one scan.

use std::ops::Range;
use std::sync::Arc;

use query_language::aggregation::Program;
use query_language::resources::SHARE_BYTES_FREE;
use state_machine::{CollectionEntry, Layout, ReadableState, STAMPED_RECORDS, keyspace};

use super::cache::{ColumnKey, Segment};
use crate::request::ScanDirection;
use crate::scan::parallel::boundaries::Keys;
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
    /// If set, columns are worth extracting only to be used again. So a segment is declined if
    /// many of its documents were written after this index, or if it cannot be cached.
    pub stable_since: Option<u64>,
    pub bytes_max: usize,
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

    /// The segment that begins at the record id `first`.
    pub fn segment(&self, first: u64) -> Segment {
        Segment {
            collection_id: self.collection_id,
            first,
            width: self.width,
        }
    }

    /// The keys of the segment that begins at the record id `first`.
    pub fn keys(&self, first: u64) -> Keys {
        Keys {
            from: keyspace::record_key(self.collection_id, first),
            to: keyspace::record_key(self.collection_id, first + self.width),
        }
    }
}
