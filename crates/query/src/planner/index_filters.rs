//! Index filters: an administrator's restriction of the indexes that queries of one shape may use.
//!
//! As in MongoDB, each member keeps its own filters in memory. They last until the member restarts
//! or the collection is dropped, and may name indexes that do not exist.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use bson::RawDocumentBuf;
use document::{DocumentError, order};
use parking_lot::RwLock;
use state_machine::catalog::{CollectionEntry, IndexEntry};

use super::query_shape::QueryShape;

/// The maximum total size of one collection's index filters.
const BYTES_MAX: usize = 1 << 20;

/// The indexes that one query shape may use.
#[derive(Debug, Clone, Default)]
pub struct AllowedIndexes {
    /// The indexes allowed by key pattern.
    pub keys: Vec<RawDocumentBuf>,
    /// The indexes allowed by name.
    pub names: Vec<String>,
}

/// The filters of one collection.
#[derive(Default)]
pub(crate) struct IndexFilters {
    /// Whether `by_shape` is non-empty. In the usual case without filters, a query then neither
    /// takes the lock nor encodes its shape.
    is_any_set: AtomicBool,
    by_shape: RwLock<BTreeMap<Vec<u8>, IndexFilter>>,
}

struct IndexFilter {
    allowed: AllowedIndexes,
    /// The output of `planCacheListFilters`.
    description: RawDocumentBuf,
}

impl IndexFilters {
    pub fn of(collection: &CollectionEntry) -> &IndexFilters {
        collection.local_settings.get()
    }

    pub fn is_any_set(&self) -> bool {
        self.is_any_set.load(Ordering::Relaxed)
    }

    /// The ids of the indexes that `shape` may use; `None` if it has no filter.
    pub fn allowed(collection: &CollectionEntry, shape: QueryShape<'_>) -> Option<Vec<u32>> {
        let filters = IndexFilters::of(collection);
        if !filters.is_any_set() {
            return None;
        }
        let shape = shape.encode();
        let by_shape = filters.by_shape.read();
        let allowed = &by_shape.get(&shape)?.allowed;
        let indexes = collection.indexes.iter().filter(|it| allowed.contains(it));
        Some(indexes.map(|index| index.id).collect())
    }

    /// Replaces the filter of `shape`. Fails if the collection's filters would become too large.
    pub fn set(
        &self,
        shape: Vec<u8>,
        allowed: AllowedIndexes,
        description: RawDocumentBuf,
    ) -> Result<(), DocumentError> {
        let mut by_shape = self.by_shape.write();
        let others = by_shape.iter().filter(|(other, _)| **other != shape);
        let bytes: usize = others.map(|(_, it)| it.description.as_bytes().len()).sum();
        if bytes + description.as_bytes().len() > BYTES_MAX {
            return Err(DocumentError::bad_value(format!(
                "the index filters of a collection are limited to {BYTES_MAX} bytes"
            )));
        }
        by_shape.insert(
            shape,
            IndexFilter {
                allowed,
                description,
            },
        );
        self.is_any_set.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Removes the filter of one shape, or all filters.
    pub fn clear(&self, shape: Option<&[u8]>) {
        let mut by_shape = self.by_shape.write();
        by_shape.retain(|other, _| shape.is_some_and(|shape| shape != other));
        self.is_any_set
            .store(!by_shape.is_empty(), Ordering::Relaxed);
    }

    pub fn list(&self) -> Vec<RawDocumentBuf> {
        let by_shape = self.by_shape.read();
        by_shape.values().map(|it| it.description.clone()).collect()
    }
}

impl AllowedIndexes {
    fn contains(&self, index: &IndexEntry) -> bool {
        let is_key = |key: &RawDocumentBuf| order::compare_documents(key, &index.key).is_eq();
        self.names.contains(&index.name) || self.keys.iter().any(is_key)
    }
}
