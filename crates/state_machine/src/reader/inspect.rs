//! Hashes and verifies a collection in one pass over its documents and one over each index.
//!
//! The index entries that the documents require are compared with the stored ones by an
//! order-independent sum of their hashes. Only if the sums differ does `verify` look up each entry,
//! to report the individual differences.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bson::RawDocument;
use md5::Digest;
use parking_lot::Mutex;
use storage_engine::StorageFault;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

use super::full_scan::Batch;
use super::verify_series::SeriesCheck;
use super::{FullScan, IndexVerification, Snapshot, begin_digest};
use crate::catalog::{CappedWindow, CollectionEntry, IndexEntry, Namespace, next_record_id};
use crate::keyspace;

/// The result of [`Snapshot::inspect`].
pub struct Inspection {
    /// The same hash as [`Snapshot::collection_hash`] returns.
    pub hash: [u8; 16],
    /// The result of the verification. Without `verify`, only its document and byte counts are set.
    pub found: IndexVerification,
}

/// An order-independent fingerprint of a multiset of index entries.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct EntrySum {
    entries: u64,
    bytes: u64,
    hashes: u128,
}

impl EntrySum {
    fn add(&mut self, key: &[u8], value: &[u8]) {
        self.merge(EntrySum {
            entries: 1,
            bytes: (key.len() + value.len()) as u64,
            hashes: xxh3_128_with_seed(key, xxh3_64(value)),
        });
    }

    fn merge(&mut self, other: EntrySum) {
        self.entries += other.entries;
        self.bytes += other.bytes;
        self.hashes = self.hashes.wrapping_add(other.hashes);
    }
}

impl Snapshot {
    /// Compares every ready index of a collection with its documents. `None` if there is no such
    /// collection.
    pub fn verify_indexes(
        &self,
        namespace: &Namespace,
    ) -> Result<Option<IndexVerification>, StorageFault> {
        let inspect = |it| Ok(self.inspect(it, true, &FullScan::default())?.found);
        self.collection(namespace).map(|it| inspect(it)).transpose()
    }

    /// About how many bytes [`Snapshot::inspect`] reads of these collections.
    pub fn bytes_to_inspect<'c>(
        &self,
        collections: impl IntoIterator<Item = &'c Arc<CollectionEntry>>,
        verify: bool,
    ) -> Result<u64, StorageFault> {
        let mut bytes = 0;
        for collection in collections {
            let counts = self.counts(&collection.namespace).unwrap_or_default();
            // Assume keys with an 8-byte record id; other keys are seldom much longer.
            bytes += counts.bytes + counts.documents * (keyspace::PREFIX_BYTES as u64 + 8);
            if verify {
                bytes += self.estimated_index_bytes(collection)?;
            }
        }
        Ok(bytes)
    }

    /// Hashes and counts a collection of this snapshot; with `verify`, also compares its ready
    /// indexes with its documents.
    pub fn inspect(
        &self,
        collection: &CollectionEntry,
        verify: bool,
        scan: &FullScan<'_>,
    ) -> Result<Inspection, StorageFault> {
        let indexes = collection.ready_indexes().map(|index| &**index);
        let indexes = indexes.filter(|it| verify && !it.is_id());
        let (of_series, indexes): (Vec<_>, Vec<_>) =
            indexes.partition(|it| it.per_series.is_some());
        let mut of_series =
            Vec::from_iter(of_series.into_iter().map(|it| SeriesCheck::new(self, it)));
        let mut series_read = Ok(());
        let next = verify.then(|| next_record_id(collection.id, |key| self.get_key(key)));
        let next = next.transpose()?.unwrap_or_default();
        let (mut digest, mut found) = (begin_digest(collection), IndexVerification::default());
        let count = |batch: &Batch| {
            if series_read.is_ok() {
                series_read = of_series
                    .iter_mut()
                    .try_for_each(|it| it.add(batch, &mut found));
            }
            for (_, document) in batch {
                digest.update(&**document);
                found.documents += 1;
                found.bytes += document.len() as u64;
            }
        };
        // For each index, the sum of the entries that the documents require; `None` once a document
        // has shown that the index needs entry-by-entry verification.
        let required = Mutex::new(vec![Some(EntrySum::default()); indexes.len()]);
        let has_misfiled = AtomicBool::new(false);
        let check = |batch: &Batch| {
            for (key, document) in batch.iter().filter(|_| verify) {
                if self.misfiling(collection, next, key, document)?.is_some() {
                    has_misfiled.store(true, Relaxed);
                }
            }
            for (at, index) in indexes.iter().enumerate() {
                let of_batch = self.required_entries(index, batch)?;
                match (&mut required.lock()[at], of_batch) {
                    (Some(sum), Some(of_batch)) => sum.merge(of_batch),
                    (sum, _) => *sum = None,
                }
            }
            Ok(())
        };
        scan.read(self.scan(collection.id), count, check)?;
        series_read?;
        for check in of_series {
            check.finish(&mut found)?;
        }

        if has_misfiled.into_inner() {
            self.list_misfiled(collection, next, &mut found)?;
        }
        let required = required.into_inner();
        if verify {
            let bytes = required.iter().flatten().map(|sum| sum.bytes).sum();
            scan.correct_total(self.estimated_index_bytes(collection)?, bytes);
        }
        for (index, required) in indexes.into_iter().zip(required) {
            let stored = self.stored_entries(index, scan)?;
            if let Some(stored) = stored.filter(|_| stored == required) {
                found.entries += stored.entries;
                found.keys.insert(index.name.clone(), stored.entries);
            } else {
                self.verify_index(collection, index, &mut found)?;
            }
            self.verify_shadow(index, &mut found)?;
        }
        if verify && collection.cap().is_some() {
            let window = CappedWindow::read(collection.id, |key| self.get_key(key))?;
            let first = self.scan(collection.id).next().transpose()?;
            let first = first.and_then(|(key, _)| keyspace::record_id(&key));
            found.is_cap_miscounted = first.is_some_and(|first| first < window.head)
                || (window.documents, window.bytes) != (found.documents, found.bytes);
        }
        Ok(Inspection {
            hash: digest.finalize().into(),
            found,
        })
    }

    /// The sum of the entries that `documents` require in `index`. `None` if a document cannot be
    /// indexed, or has an array at a path that the index has not recorded.
    fn required_entries(
        &self,
        index: &IndexEntry,
        documents: &Batch,
    ) -> Result<Option<EntrySum>, StorageFault> {
        let mut sum = EntrySum::default();
        for (key, document) in documents {
            let Ok(document) = RawDocument::from_bytes(document) else {
                return Ok(None);
            };
            let id = keyspace::id_part(key);
            let stemming = index.stored_stemming(document, id, |entry| self.get_key(entry))?;
            let keys = index.keys_with(document, stemming).ok();
            let Some((keys, _)) =
                keys.filter(|(_, multikey)| !(*multikey && index.misses_arrays_of(document)))
            else {
                return Ok(None);
            };
            let value = keyspace::index_entry_value(index.unique, id, &index.entry_types(document));
            for fields in keys {
                let key = keyspace::index_entry_key(index.id, index.unique, &fields, id);
                sum.add(&key, &value);
            }
        }
        Ok(Some(sum))
    }

    /// The sum of the entries stored in `index`. `None` if a point lookup disagrees with the scan.
    fn stored_entries(
        &self,
        index: &IndexEntry,
        scan: &FullScan<'_>,
    ) -> Result<Option<EntrySum>, StorageFault> {
        let mut sum = EntrySum::default();
        let add = |batch: &Batch| batch.iter().for_each(|(key, value)| sum.add(key, value));
        let entries = self.prefix(&keyspace::index_prefix(index.id));
        let has_missed = AtomicBool::new(false);
        let look_up = |batch: &Batch| {
            for (key, value) in batch.iter().step_by(scan.lookup_interval) {
                has_missed.fetch_or(self.get_key(key)?.as_deref() != Some(&**value), Relaxed);
            }
            Ok(())
        };
        scan.read(entries, add, look_up)?;
        Ok((!has_missed.into_inner()).then_some(sum))
    }
}
