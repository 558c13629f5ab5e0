//! The state as of one log index.

use std::ops::Bound;
use std::sync::Arc;

use bson::{RawBsonRef, Timestamp};
use storage_engine::{Engine, Lookup, Slice, StorageFault};

use super::versions::{Extent, Versions};
use super::{EntryScan, ReadableState, Shared};
use crate::applied_position::AppliedPosition;
use crate::catalog::{Catalog, CollectionCounts, CollectionEntry, IdKey, Namespace};
use crate::checksum::Checksum;
use crate::cluster_time::{Clock, is_wall_time};
use crate::keyspace;

/// Keeps a version readable while it lives.
struct Registration {
    shared: Arc<Shared>,
    version: u64,
    extent: Extent,
}

impl Registration {
    /// Registers the version that `choose` picks.
    fn new(
        shared: &Arc<Shared>,
        extent: Extent,
        choose: impl FnOnce(&Versions) -> u64,
    ) -> Registration {
        let mut versions = shared.versions.lock();
        let version = choose(&versions);
        versions.register(version, extent);
        Registration {
            shared: shared.clone(),
            version,
            extent,
        }
    }

    /// Registers the oldest readable version that is not below `version`.
    fn first_from(shared: &Arc<Shared>, version: u64) -> Registration {
        Registration::new(shared, Extent::One, |versions| versions.first_from(version))
    }

    /// Registers `version` if it is readable.
    fn of(shared: &Arc<Shared>, version: u64) -> Option<Registration> {
        Some(Registration::first_from(shared, version)).filter(|it| it.version == version)
    }

    fn make_permanent(&self) {
        self.shared
            .versions
            .lock()
            .register(self.version, self.extent);
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.shared
            .versions
            .lock()
            .unregister(self.version, self.extent);
    }
}

/// Keeps versions readable; read them with [`super::Reader::snapshot_at`].
pub struct RetainedVersion {
    registration: Registration,
}

impl RetainedVersion {
    pub(super) fn new(shared: &Arc<Shared>, version: u64) -> RetainedVersion {
        RetainedVersion {
            registration: Registration::new(shared, Extent::One, |_| version),
        }
    }

    /// See [`Snapshot::keep_until_closed`].
    pub fn keep_until_closed(&self) {
        self.registration.make_permanent();
    }
}

impl std::fmt::Debug for RetainedVersion {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("RetainedVersion")
            .field("version", &self.registration.version)
            .finish_non_exhaustive()
    }
}

/// The state as of one log index. Cheap to clone; the version stays readable while a clone lives.
#[derive(Clone)]
pub struct Snapshot {
    /// A single `Arc`, so that cloning a snapshot does not touch the reference counts that all
    /// threads share, such as the catalog's.
    pinned: Arc<PinnedVersion>,
}

struct PinnedVersion {
    registration: Registration,
    catalog: Arc<Catalog>,
    time: Timestamp,
    position: Option<Position>,
}

/// The fields of [`AppliedPosition`] other than the index, in a form that is cheap to copy.
struct Position {
    term: u64,
    membership: Arc<[u8]>,
    checksum: Option<Checksum>,
}

impl Snapshot {
    pub(super) fn latest(shared: &Arc<Shared>) -> Snapshot {
        let (registration, catalog, time, position) = {
            let published = shared.published.read();
            // Register while holding the `published` lock, so that apply cannot release the version
            // before it is registered.
            (
                Registration::new(shared, Extent::One, |_| published.index),
                published.catalog.clone(),
                published.clock.at(published.index).time,
                Position {
                    term: published.term,
                    membership: published.membership.clone(),
                    checksum: published.checksum,
                },
            )
        };
        Snapshot::new(registration, catalog, time, Some(position))
    }

    pub(super) fn at(shared: &Arc<Shared>, index: u64) -> Result<Option<Snapshot>, StorageFault> {
        let Some(time) = time_at(shared, index)? else {
            return Ok(None);
        };
        let Some(registration) = Registration::of(shared, index) else {
            return Ok(None);
        };
        let catalog = shared.catalog_at(index)?;
        Ok(Some(Snapshot::new(registration, catalog, time, None)))
    }

    /// Finds the state at a cluster time by binary search over the readable versions. A version
    /// whose neighbors were released is found only by its exact time.
    pub(super) fn at_wall_time(
        shared: &Arc<Shared>,
        time: Timestamp,
    ) -> Result<Option<Snapshot>, StorageFault> {
        // The nearest versions on either side of `time`, which stay registered until one is chosen.
        let (mut before, mut after) = (None, None);
        let (mut low, mut end) = (0, shared.applied_index() + 1);
        while low < end {
            let middle = low + (end - low) / 2;
            let probe = Registration::first_from(shared, middle);
            if probe.version >= end {
                end = middle;
                continue;
            }
            let found = Clock::load(&*shared.engine, probe.version)?
                .at(probe.version)
                .time;
            if found < time {
                low = probe.version + 1;
                before = Some(probe);
            } else {
                end = middle;
                after = Some((probe, found));
            }
        }
        let index = match (&before, &after) {
            (_, Some((after, found))) if *found == time => after.version,
            (Some(before), Some((after, found))) if before.version + 1 == after.version => {
                // `time` lies between two adjacent entries. It belongs to the later entry if it is
                // in that entry's second, because an entry's times begin directly after its
                // predecessor's, or at increment 1 of a new second, unless it has skipped some.
                let first = shared.versions.lock().first_time(after.version);
                let start_of_second = Timestamp {
                    increment: 1,
                    ..*found
                };
                if time >= first.unwrap_or(start_of_second) {
                    after.version
                } else {
                    before.version
                }
            }
            _ => return Ok(None),
        };
        Ok(Snapshot::at(shared, index)?.filter(|it| is_wall_time(it.cluster_time())))
    }

    fn new(
        registration: Registration,
        catalog: Arc<Catalog>,
        time: Timestamp,
        position: Option<Position>,
    ) -> Snapshot {
        Snapshot {
            pinned: Arc::new(PinnedVersion {
                registration,
                catalog,
                time,
                position,
            }),
        }
    }

    /// The snapshot's log index.
    pub fn as_of(&self) -> u64 {
        self.pinned.registration.version
    }

    /// Keeps every later version readable too, except those that are released already.
    pub(crate) fn retain_later_versions(&self) -> RetainedVersion {
        let shared = &self.pinned.registration.shared;
        let first = |versions: &Versions| versions.since().max(self.as_of());
        RetainedVersion {
            registration: Registration::new(shared, Extent::AndLater, first),
        }
    }

    /// Keeps this version until the engine is closed, so that it is still there for
    /// [`super::Reader::retain`] after a restart.
    pub fn keep_until_closed(&self) {
        self.pinned.registration.make_permanent();
    }

    /// The cluster time of the entry at [`Snapshot::as_of`].
    pub fn cluster_time(&self) -> Timestamp {
        self.pinned.time
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.pinned.registration.shared
    }

    /// The position at [`Snapshot::as_of`]; known for snapshots of the applied index only.
    pub(crate) fn position(&self) -> Option<AppliedPosition> {
        let position = self.pinned.position.as_ref()?;
        Some(AppliedPosition {
            index: self.as_of(),
            term: position.term,
            membership: position.membership.to_vec(),
            checksum: position.checksum,
        })
    }

    /// The collections and indexes.
    pub fn catalog(&self) -> &Arc<Catalog> {
        &self.pinned.catalog
    }

    /// The collection of this name.
    pub fn collection(&self, namespace: &Namespace) -> Option<&Arc<CollectionEntry>> {
        self.catalog().collection(namespace)
    }

    /// The document with this `_id`, as raw BSON.
    pub fn get(
        &self,
        collection_id: u32,
        id: RawBsonRef<'_>,
    ) -> Result<Option<Slice>, StorageFault> {
        let Some(collection) = self.catalog().collection_by_id(collection_id) else {
            return Ok(None);
        };
        let found = collection.find_by_id(&IdKey::of(id), |key| self.get_key(key))?;
        Ok(found.map(|found| found.bytes))
    }

    /// The value at a key of [`crate::keyspace`].
    pub fn get_key(&self, key: &[u8]) -> Result<Option<Slice>, StorageFault> {
        self.engine().get(key, self.as_of())
    }

    /// Keys and values between two keys of [`crate::keyspace`].
    pub fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> EntryScan {
        self.engine().range(from, to, self.as_of())
    }

    /// All documents of a collection in key order.
    pub fn scan(&self, collection_id: u32) -> EntryScan {
        self.prefix(&keyspace::documents_prefix(collection_id))
    }

    /// Everything whose key starts with `prefix`.
    pub fn prefix(&self, prefix: &[u8]) -> EntryScan {
        let end = keyspace::prefix_end(prefix);
        self.range(Bound::Included(prefix), end.as_ref().map(Vec::as_slice))
    }

    /// A collection's *current* counters, which are never older than this snapshot but may be
    /// newer. `None` if it does not exist in this snapshot.
    pub fn counts(&self, namespace: &Namespace) -> Option<CollectionCounts> {
        let collection = self.collection(namespace)?;
        let _published = self.pinned.registration.shared.published.read();
        Some(collection.counters.get())
    }

    pub(super) fn engine(&self) -> &dyn Engine {
        &*self.pinned.registration.shared.engine
    }
}

/// See [`super::Reader::time_at`].
pub(super) fn time_at(shared: &Arc<Shared>, index: u64) -> Result<Option<Timestamp>, StorageFault> {
    let mut clock = match &*shared.published.read() {
        published if index > published.index => return Ok(None),
        published => published.clock,
    };
    if !clock.covers(index) {
        let Some(_registration) = Registration::of(shared, index) else {
            return Ok(None);
        };
        clock = Clock::load(&*shared.engine, index)?;
    }
    Ok(Some(clock.at(index).time))
}

impl ReadableState for Snapshot {
    fn as_of(&self) -> u64 {
        self.as_of()
    }

    fn catalog(&self) -> &Arc<Catalog> {
        self.catalog()
    }

    fn get_key(&self, key: &[u8]) -> Result<Option<Slice>, StorageFault> {
        self.get_key(key)
    }

    fn column_scan(&self) -> Option<Box<dyn storage_engine::ColumnScan>> {
        self.engine().column_scan(self.as_of())
    }

    fn derived_cache(&self) -> Option<&dyn storage_engine::DerivedCache> {
        self.engine().derived_cache()
    }

    fn records_written_at(&self, collection_id: u32, record_id: u64) -> u64 {
        self.shared().write_stamps.get(collection_id, record_id)
    }

    fn records_differing(
        &self,
        collection_id: u32,
        records: std::ops::Range<u64>,
        other: u64,
    ) -> Option<Vec<u64>> {
        let stamps = &self.shared().write_stamps;
        stamps.written_between(collection_id, records, [self.as_of(), other])
    }

    fn lookup(&self) -> Option<Lookup> {
        self.engine().lookup(self.as_of())
    }

    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> EntryScan {
        self.range(from, to)
    }

    fn forward_scan(
        &self,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        scan_bytes: u64,
    ) -> Option<Box<dyn storage_engine::ForwardScan>> {
        self.engine()
            .forward_scan(from, to, self.as_of(), scan_bytes)
    }

    fn partial_range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, scan_bytes: u64) -> EntryScan {
        self.engine()
            .partial_range(from, to, self.as_of(), scan_bytes)
    }

    fn counts(&self, namespace: &Namespace) -> Option<CollectionCounts> {
        self.counts(namespace)
    }

    fn pin(&self) -> Arc<dyn ReadableState> {
        Arc::new(self.clone())
    }
}

impl std::fmt::Debug for Snapshot {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Snapshot")
            .field("as_of", &self.as_of())
            .finish_non_exhaustive()
    }
}
