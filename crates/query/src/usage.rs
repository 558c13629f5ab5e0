//! How often each index was used, and how often a collection was searched without one. Every member
//! counts for itself, in memory, from when it came to know the index.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use state_machine::catalog::{Catalog, CollectionEntry, IndexEntry};

/// What this member counts of one index.
#[derive(Debug, Default)]
pub struct IndexUsage {
    operations: AtomicU64,
    /// Of `_id_`, whose order is that of the documents: searches that went through all of them.
    collection_scans: AtomicU64,
    /// Of `_id_`: tailable cursors, which `collection_scans` leaves out.
    tailable_scans: AtomicU64,
    /// 0 until somebody who has a clock asks.
    since_ms: AtomicI64,
}

impl IndexUsage {
    /// That of an index, whichever version of its entry this is.
    pub fn of(index: &IndexEntry) -> &IndexUsage {
        index.attached.get()
    }

    /// Reads, and searches of writes, whose plan had this index.
    pub fn operations(&self) -> u64 {
        self.operations.load(Ordering::Relaxed)
    }

    /// Since when operations are counted, in milliseconds since 1970. There is no clock in here: it
    /// is what the first who asked gave as `now_ms`, see [`date_indexes`].
    pub fn since_ms(&self, now_ms: i64) -> i64 {
        match self
            .since_ms
            .compare_exchange(0, now_ms, Ordering::Relaxed, Ordering::Relaxed)
        {
            Ok(_) => now_ms,
            Err(since_ms) => since_ms,
        }
    }

    pub(crate) fn count(&self) {
        self.operations.fetch_add(1, Ordering::Relaxed);
    }
}

/// Gives every index that has none yet the time since which its use is counted. To be called when
/// there is a new catalog, soon.
pub fn date_indexes(catalog: &Catalog, now_ms: i64) {
    let indexes = catalog
        .collections()
        .flat_map(|collection| &collection.indexes);
    for index in indexes {
        IndexUsage::of(index).since_ms(now_ms);
    }
}

/// How many searches of this member went through the whole collection since it started.
pub fn collection_scans(collection: &CollectionEntry) -> u64 {
    let scans = |id: &IndexUsage| id.collection_scans.load(Ordering::Relaxed);
    of_id(collection).map_or(0, scans)
}

pub(crate) fn count_collection_scan(collection: &CollectionEntry) {
    if let Some(id) = of_id(collection) {
        id.collection_scans.fetch_add(1, Ordering::Relaxed);
    }
}

/// How many tailable cursors this member has opened on the collection since it started.
pub fn tailable_scans(collection: &CollectionEntry) -> u64 {
    of_id(collection).map_or(0, |id| id.tailable_scans.load(Ordering::Relaxed))
}

pub(crate) fn count_tailable_scan(collection: &CollectionEntry) {
    if let Some(id) = of_id(collection) {
        id.tailable_scans.fetch_add(1, Ordering::Relaxed);
    }
}

/// The usage of `_id_`, which every collection has.
pub(crate) fn of_id(collection: &CollectionEntry) -> Option<&IndexUsage> {
    let mut indexes = collection.indexes.iter();
    let id = indexes.find(|index| index.is_primary_key())?;
    Some(IndexUsage::of(id))
}
