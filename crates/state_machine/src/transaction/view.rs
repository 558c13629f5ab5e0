//! A transaction's view: its snapshot and its own writes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use storage_engine::{Slice, StorageFault};

use super::merged_scan::{MergedScan, OwnWrites, Writes};
use super::read_set::{NotedScan, ReadLog};
use super::write_set::WriteSet;
use crate::apply::{Base, Effect};
use crate::catalog::{
    Catalog, CollectionCounts, CollectionEntry, CountsChange, IdKey, Namespace, StoredDocument,
    next_record_id,
};
use crate::keyspace;
use crate::reader::{EntryScan, ReadableState, RetainedVersion, Snapshot};

/// A snapshot with one transaction's writes on top. Clones share the writes, copy-on-write.
#[derive(Debug, Clone)]
pub struct TransactionView {
    pub(super) snapshot: Snapshot,
    catalog: Arc<Catalog>,
    writes: Arc<Writes>,
    /// Whether `writes` was copied from those of a clone, which may still hold the same values.
    is_copy: bool,
    counts: BTreeMap<u32, CountsChange>,
    /// The read set, if reads are recorded.
    log: Option<ReadLog>,
    /// Keeps the versions after the snapshot readable, because recorded reads are checked against
    /// the documents before and after each later entry.
    _later_versions: Option<Arc<RetainedVersion>>,
}

/// Restores a view to its state before one [`TransactionView::absorb`].
#[derive(Debug)]
pub(super) struct ViewUndo {
    catalog: Arc<Catalog>,
    counts: BTreeMap<u32, CountsChange>,
    /// The previous entry of each key in [`Writes`]; `None` if it had none.
    writes: Vec<(Vec<u8>, Option<Option<Slice>>)>,
}

/// A transaction's read set, as the same hashes that [`WriteSet`] uses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TransactionReads {
    /// The hashes of the documents and collection names that were looked up, and of the time series
    /// that were scanned. Always includes `WriteSet::EXPIRY` and `WriteSet::CATALOG`, because TTL
    /// deletions and catalog changes do not list the documents that they affect.
    pub documents: Vec<u64>,
    /// The hashes of the collections in which a write to any document may conflict, usually because
    /// they were scanned (`ReadSet::has_scanned`).
    pub places: Vec<u64>,
}

impl TransactionView {
    pub(super) fn new(snapshot: Snapshot) -> Self {
        TransactionView {
            catalog: snapshot.catalog().clone(),
            snapshot,
            writes: Arc::default(),
            is_copy: false,
            counts: BTreeMap::new(),
            log: None,
            _later_versions: None,
        }
    }

    /// A view that records its read set.
    pub(super) fn noting_reads(snapshot: Snapshot) -> Self {
        let mut catalog = Catalog::clone(snapshot.catalog());
        catalog.looked_up = Some(Arc::default());
        TransactionView {
            catalog: Arc::new(catalog),
            log: Some(ReadLog::default()),
            _later_versions: Some(Arc::new(snapshot.retain_later_versions())),
            ..TransactionView::new(snapshot)
        }
    }

    /// An empty view of `snapshot` that records reads if this one does.
    pub(super) fn restarted(&self, snapshot: Snapshot) -> Self {
        match self.log {
            Some(_) => TransactionView::noting_reads(snapshot),
            None => TransactionView::new(snapshot),
        }
    }

    pub(super) fn reads(&self) -> Option<TransactionReads> {
        let log = self.log.as_ref()?.lock();
        let mut reads = TransactionReads {
            documents: vec![WriteSet::CATALOG, WriteSet::EXPIRY],
            places: Vec::new(),
        };
        for (collection_id, id) in &log.documents {
            if let Some(collection) = self.catalog.collection_by_id(*collection_id) {
                let hash = WriteSet::document(&collection.namespace, id.as_bytes());
                reads.documents.push(hash);
            }
        }
        let collections = log.collections(&self.catalog);
        for collection in &collections {
            let ids = collection
                .id_map()
                .into_iter()
                .flat_map(|id| log.looked_up_in(id));
            let hashes = ids.map(|id| WriteSet::document(&collection.namespace, id));
            reads.documents.extend(hashes);
        }
        reads.documents.sort_unstable();
        reads.documents.dedup();
        if let Some(looked_up) = &self.catalog.looked_up {
            for name in looked_up.lock().iter() {
                reads.documents.push(if self.was_there(name) {
                    WriteSet::collection(name)
                } else {
                    WriteSet::place(name)
                });
            }
        }
        let scanned = collections.into_iter().filter(|it| log.has_scanned(it));
        for collection in scanned {
            // Writes to a time series have no change events to compare with the scanned ranges, so
            // every write to it must conflict. Listing it in `documents` does that.
            let hashes = match collection.time_series() {
                Some(_) => &mut reads.documents,
                None => &mut reads.places,
            };
            hashes.push(WriteSet::place(&collection.namespace));
        }
        Some(reads)
    }

    pub(super) fn has_met(
        &self,
        namespace: &Namespace,
        document: &StoredDocument,
    ) -> Result<bool, StorageFault> {
        let (Some(log), Some(collection)) = (&self.log, self.snapshot.collection(namespace)) else {
            return Ok(false);
        };
        let mut id = keyspace::id_part(&document.key);
        let first_own;
        if collection.id_map().is_some() {
            // A concurrent insert will precede this transaction's own inserts, whose record ids are
            // provisional. So test `document` against the scanned ranges at no later position than
            // the first record id that was unused in the snapshot.
            first_own = next_record_id(collection.id, |key| self.before(key))?.to_be_bytes();
            id = id.min(&first_own[..]);
        }
        Ok(log.lock().has_met(collection, id, &document.bytes))
    }

    pub(super) fn writes(&self) -> &Writes {
        &self.writes
    }

    /// The collections that the transaction has created or written documents in, in order of name.
    pub(super) fn changed_collections(&self) -> Vec<&Arc<CollectionEntry>> {
        let created = self.snapshot.catalog().next_collection_id..self.catalog.next_collection_id;
        let mut ids = BTreeSet::from_iter(created);
        let mut from = Bound::Included(vec![keyspace::DOCUMENTS]);
        while let Some((key, _)) = self.writes.range((from, Bound::Unbounded)).next()
            && key[0] == keyspace::DOCUMENTS
            && let Some(id) = keyspace::catalog_id(key)
        {
            ids.insert(id);
            from = Bound::Included(keyspace::documents_prefix(id + 1).to_vec());
        }
        self.catalog.collections_among(ids)
    }

    fn writes_mut(&mut self) -> &mut Writes {
        self.is_copy |= Arc::strong_count(&self.writes) > 1;
        Arc::make_mut(&mut self.writes)
    }

    /// Whether a clone, such as a cursor's, may hold a value that was written since the last call.
    pub(super) fn take_is_shared(&mut self) -> bool {
        std::mem::take(&mut self.is_copy) || Arc::strong_count(&self.writes) > 1
    }

    /// The value at a key without the transaction's writes.
    pub(super) fn before(&self, key: &[u8]) -> Result<Option<Slice>, StorageFault> {
        self.snapshot.get_key(key)
    }

    /// The log index of its snapshot.
    pub fn read_index(&self) -> u64 {
        self.snapshot.as_of()
    }

    /// The cluster time of the state that it reads.
    pub fn read_time(&self) -> bson::Timestamp {
        self.snapshot.cluster_time()
    }

    /// Whether there was a collection of this name before the transaction.
    pub fn was_there(&self, namespace: &Namespace) -> bool {
        self.snapshot.collection(namespace).is_some()
    }

    /// Whether the collection existed before the transaction.
    pub(super) fn is_of_snapshot(&self, collection: &CollectionEntry) -> bool {
        let catalog = self.snapshot.catalog();
        catalog.collection_by_id(collection.id).is_some()
    }

    pub(super) fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.writes_mut().insert(key, Some(value.into()));
    }

    /// Saves the values that a write of `keys` would replace. Auto-increment counters of existing
    /// collections are left out, because their values stay reserved after a rollback.
    pub(super) fn undo_of<'k>(&self, keys: impl Iterator<Item = &'k Vec<u8>>) -> ViewUndo {
        let is_shared_sequence = |key: &[u8]| {
            keyspace::catalog_id(key).is_some_and(|id| {
                key == keyspace::sequence_key(id)
                    && self.snapshot.catalog().collection_by_id(id).is_some()
            })
        };
        let keys = keys.filter(|key| !is_shared_sequence(key));
        ViewUndo {
            catalog: self.catalog.clone(),
            counts: self.counts.clone(),
            writes: keys
                .map(|key| (key.clone(), self.writes.get(key).cloned()))
                .collect(),
        }
    }

    pub(super) fn undo(&mut self, undo: ViewUndo) {
        self.catalog = undo.catalog;
        self.counts = undo.counts;
        for (key, previous) in undo.writes {
            let writes = self.writes_mut();
            match previous {
                Some(value) => writes.insert(key, value),
                None => writes.remove(&key),
            };
        }
    }

    pub(super) fn absorb(&mut self, effect: Effect) {
        if !effect.batch.is_empty() {
            let writes = self.writes_mut();
            let new = effect.batch.into_iter();
            writes.extend(new.map(|(key, value)| (key, value.map(Slice::from))));
        }
        if let Some(catalog) = effect.catalog {
            self.catalog = Arc::new(catalog);
        }
        for (collection, change) in effect.counts {
            let counts = self.counts.entry(collection).or_default();
            counts.documents += change.documents;
            counts.bytes += change.bytes;
        }
    }
}

impl ReadableState for TransactionView {
    fn as_of(&self) -> u64 {
        self.snapshot.as_of()
    }

    fn catalog(&self) -> &Arc<Catalog> {
        &self.catalog
    }

    fn get_key(&self, key: &[u8]) -> Result<Option<Slice>, StorageFault> {
        let value = match self.writes.get(key) {
            Some(own) => own.clone(),
            None => self.snapshot.get_key(key)?,
        };
        if let Some(log) = &self.log {
            log.lock().look_up(key, value.as_deref());
        }
        Ok(value)
    }

    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> EntryScan {
        let below = self.snapshot.range(from, to);
        let scan = match OwnWrites::between(&self.writes, from, to) {
            Some(own) => Box::new(MergedScan::new(own, below)),
            None => below,
        };
        match &self.log {
            Some(log) => Box::new(NotedScan::new(scan, log.clone(), from, to)),
            None => scan,
        }
    }

    /// A strict transaction would add the keys that were read ahead to its read set, and get false
    /// conflicts.
    fn allows_read_ahead(&self) -> bool {
        false
    }

    /// The counters include writes after the snapshot, and reading them is not recorded in the read
    /// set.
    fn allows_estimated_counts(&self) -> bool {
        false
    }

    fn note_multikey_flags_read(&self, collection_id: u32) {
        if let Some(log) = &self.log {
            log.lock().multikey_flags.insert(collection_id);
        }
    }

    fn note_collection_read(&self, collection_id: u32) {
        if let Some(log) = &self.log {
            log.lock().read_collection(collection_id);
        }
    }

    fn uncommitted_ids(&self, collection_id: u32) -> Result<Vec<IdKey>, StorageFault> {
        let mut ids = Vec::new();
        for (key, value) in self.writes.range(keyspace::documents_range(collection_id)) {
            let document = match value {
                Some(document) => Some(document.clone()),
                // For a deletion, take the `_id` from the old document: a record id key does not
                // contain it.
                None => self.before(key)?,
            };
            ids.extend(document.and_then(|it| IdKey::of_document(&it)));
        }
        Ok(ids)
    }

    fn counts(&self, namespace: &Namespace) -> Option<CollectionCounts> {
        let collection = self.catalog.collection(namespace)?;
        let below = self.snapshot.counts(namespace).unwrap_or_default();
        let own = self.counts.get(&collection.id).copied().unwrap_or_default();
        Some(CollectionCounts {
            documents: below.documents.saturating_add_signed(own.documents),
            bytes: below.bytes.saturating_add_signed(own.bytes),
        })
    }

    fn pin(&self) -> Arc<dyn ReadableState> {
        Arc::new(self.clone())
    }
}

impl Base for TransactionView {
    fn get(&self, key: &[u8]) -> Result<Option<Slice>, StorageFault> {
        self.get_key(key)
    }

    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> EntryScan {
        ReadableState::range(self, from, to)
    }
}
