//! The read interface for planners and scans.

use std::ops::{Bound, Range};
use std::sync::Arc;

use storage_engine::{ColumnScan, DerivedCache, ForwardScan, Lookup, Slice, StorageFault};

use crate::catalog::{Catalog, CollectionCounts, IdKey, Namespace};

/// Keys and values in key order, from either end.
pub type EntryScan =
    Box<dyn DoubleEndedIterator<Item = Result<(Slice, Slice), StorageFault>> + Send>;

/// A database as of one version: ordered keys and values in the layout of [`crate::keyspace`], and
/// the catalog that describes them. All reads go through this trait, so they work alike on a
/// member's [`super::Snapshot`] and on any other immutable state, such as a snapshot with a
/// transaction's writes on top.
///
/// Readers take a `&dyn ReadableState`, and keep the result of [`ReadableState::pin`] if they
/// continue later, as a cursor does. A type parameter would save one of two indirect calls per
/// access (the other is into the engine), but each planner, scan and cursor would be monomorphized
/// for every kind of state, and the parameter would spread to all callers.
pub trait ReadableState: Send + Sync {
    /// The last log index whose effects are visible in this state.
    fn as_of(&self) -> u64;

    /// The collections and indexes.
    fn catalog(&self) -> &Arc<Catalog>;

    /// The value at a key.
    fn get_key(&self, key: &[u8]) -> Result<Option<Slice>, StorageFault>;

    /// A faster [`ReadableState::get_key`] for a series of keys, if this state supports it. Like a
    /// range scan, the lookup holds engine resources, and is valid while this state lives.
    fn lookup(&self) -> Option<Lookup> {
        None
    }

    /// Access to the column blocks of time series, if this state has any. Like a range scan, it
    /// holds engine resources.
    fn column_scan(&self) -> Option<Box<dyn ColumnScan>> {
        None
    }

    /// Where readers may keep what they compute from documents. `None` unless this state is a plain
    /// snapshot, for which [`ReadableState::records_differing`] says how that is outdated.
    fn derived_cache(&self) -> Option<&dyn DerivedCache> {
        None
    }

    /// A stamp for the aligned block of [`crate::STAMPED_RECORDS`] record ids that contains
    /// `record_id`. Two states see the same documents there if they return the same stamp, and it
    /// is not above [`ReadableState::as_of`] in either.
    fn records_written_at(&self, _collection_id: u32, _record_id: u64) -> u64 {
        u64::MAX
    }

    /// The ids among `records` whose documents may differ in the snapshot at the log index `other`,
    /// ascending; `None` if that is unknown. `records` must lie in one block of
    /// [`crate::STAMPED_RECORDS`].
    fn records_differing(
        &self,
        _collection_id: u32,
        _records: Range<u64>,
        _other: u64,
    ) -> Option<Vec<u64>> {
        None
    }

    /// Keys and values between two keys.
    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> EntryScan;

    /// [`ReadableState::range`] as one part of a scan of `scan_bytes`; see
    /// [`storage_engine::Engine::partial_range`].
    fn partial_range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, _scan_bytes: u64) -> EntryScan {
        self.range(from, to)
    }

    /// See [`storage_engine::Engine::forward_scan`].
    fn forward_scan(
        &self,
        _from: Bound<&[u8]>,
        _to: Bound<&[u8]>,
        _scan_bytes: u64,
    ) -> Option<Box<dyn ForwardScan>> {
        None
    }

    /// A collection's counters; `None` if it does not exist. They include every write that this
    /// state shows, and may include newer ones.
    fn counts(&self, namespace: &Namespace) -> Option<CollectionCounts>;

    /// Whether parallel workers may read ahead, including keys that the query turns out not to
    /// need.
    fn allows_read_ahead(&self) -> bool {
        true
    }

    /// Whether a count query may be answered from [`ReadableState::counts`] instead of a scan.
    fn allows_estimated_counts(&self) -> bool {
        true
    }

    /// Reports that a plan for this collection relies on which of its indexes are multikey.
    /// Recording the keys read is not enough, because such a plan may read none, for example if it
    /// intersects two disjoint ranges.
    fn note_multikey_flags_read(&self, _collection_id: u32) {}

    /// Reports that a result depends on every document of this collection, although it comes from a
    /// member-local index and not from a scan.
    fn note_collection_read(&self, _collection_id: u32) {}

    /// The documents of a collection that may differ from their version at
    /// [`ReadableState::as_of`]: a transaction's own writes. May contain duplicates.
    fn uncommitted_ids(&self, _collection_id: u32) -> Result<Vec<IdKey>, StorageFault> {
        Ok(Vec::new())
    }

    /// A cheap, owned handle that keeps this state readable while it or a clone of it lives.
    fn pin(&self) -> Arc<dyn ReadableState>;
}

impl std::fmt::Debug for dyn ReadableState {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("ReadableState")
            .field("as_of", &self.as_of())
            .finish_non_exhaustive()
    }
}
