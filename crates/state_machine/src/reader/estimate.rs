//! Size estimates from samples, without a full scan.

use std::sync::Arc;

use storage_engine::StorageFault;

use super::Snapshot;
use crate::catalog::{CollectionEntry, IndexEntry};
use crate::keyspace;

/// Entries sampled per index.
const SAMPLE: usize = 100;

impl Snapshot {
    /// The space that a collection's documents and their old versions take in the SSTables. Until they
    /// fill a block there, it is their uncompressed size.
    ///
    /// # Errors
    /// Fails on a local storage fault.
    pub fn storage_bytes(&self, collection: &CollectionEntry) -> Result<u64, StorageFault> {
        Ok(
            match self
                .engine()
                .disk_bytes(&keyspace::documents_prefix(collection.id))?
            {
                0 => self.counts(&collection.namespace).unwrap_or_default().bytes,
                bytes => bytes,
            },
        )
    }

    /// The estimated uncompressed size of each of a collection's indexes: the mean size of its
    /// first entries times the number of documents. Exact for small indexes; too high for sparse
    /// ones, too low for multikey ones. A clustered `_id_` has no entries. Many entries per series
    /// count with their size on disk.
    ///
    /// # Errors
    /// Fails on a local storage fault.
    pub fn estimated_index_sizes(
        &self,
        collection: &CollectionEntry,
    ) -> Result<Vec<u64>, StorageFault> {
        let counts = self.counts(&collection.namespace).unwrap_or_default();
        let size = |index: &Arc<IndexEntry>| {
            if index.is_id() {
                return Ok(0);
            }
            let (mut count, mut bytes) = (0, 0);
            let prefix = keyspace::index_prefix(index.entries_id());
            for entry in self.prefix(&prefix).take(SAMPLE) {
                let (key, value) = entry?;
                count += 1;
                bytes += (key.len() + value.len()) as u64;
            }
            Ok(match count {
                0 => 0,
                _ if count < SAMPLE as u64 => bytes,
                // The number of series is not known.
                _ if index.per_series.is_some() => self.engine().disk_bytes(&prefix)?.max(bytes),
                _ => bytes * counts.documents.max(count) / count,
            })
        };
        collection.indexes.iter().map(size).collect()
    }

    /// The sum of [`Snapshot::estimated_index_sizes`].
    ///
    /// # Errors
    /// Fails on a local storage fault.
    pub fn estimated_index_bytes(&self, collection: &CollectionEntry) -> Result<u64, StorageFault> {
        Ok(self.estimated_index_sizes(collection)?.iter().sum())
    }
}
