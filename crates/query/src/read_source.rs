//! The collection and indexes that a cursor reads, tracked to detect when they are dropped. The
//! cursor's snapshot would stay readable, but MongoDB kills such cursors, and applications rely on
//! the error.

use std::sync::Arc;

use state_machine::catalog::{Catalog, CollectionEntry, IndexEntry};

/// A collection's catalog entry as of the start of a read, and the indexes that the read scans.
#[derive(Debug, Clone)]
pub struct ReadSource {
    collection: Arc<CollectionEntry>,
    indexes: Vec<Arc<IndexEntry>>,
}

impl ReadSource {
    /// `scanned` may contain duplicates.
    pub(crate) fn new<'i>(
        collection: &Arc<CollectionEntry>,
        scanned: impl Iterator<Item = &'i Arc<IndexEntry>>,
    ) -> ReadSource {
        let mut indexes: Vec<Arc<IndexEntry>> = Vec::new();
        for index in scanned {
            if indexes.iter().all(|known| known.id != index.id) {
                indexes.push(Arc::clone(index));
            }
        }
        ReadSource {
            collection: Arc::clone(collection),
            indexes,
        }
    }

    /// Whether the collection or one of the indexes was dropped. Unlike a rename, which
    /// [`ReadSource::loss`] also reports, that cannot be undone.
    pub fn is_dropped(&self, now: &Catalog) -> bool {
        let Some(collection) = now.collection_by_id(self.collection.id) else {
            return true;
        };
        let is_gone = |index: &Arc<IndexEntry>| collection.index_by_id(index.id).is_none();
        self.indexes.iter().any(is_gone)
    }

    /// MongoDB's error message if the collection was dropped or renamed, or an index was dropped.
    pub fn loss(&self, now: &Catalog) -> Option<String> {
        let (name, uuid) = (&self.collection.namespace, self.collection.uuid);
        let uuid = bson::Uuid::from_bytes(uuid);
        let Some(collection) = now.collection_by_id(self.collection.id) else {
            return Some(format!("collection dropped. UUID {uuid}"));
        };
        if collection.namespace != *name {
            return Some(format!(
                "collection renamed from '{name}' to '{}'. UUID {uuid}",
                collection.namespace
            ));
        }
        let is_gone = |index: &&Arc<IndexEntry>| collection.index_by_id(index.id).is_none();
        let gone = self.indexes.iter().find(is_gone)?;
        Some(format!(
            "query plan killed :: index '{}' dropped",
            gone.name
        ))
    }
}
