//! Buffers one command's writes over a base: the engine as of the previous log index, or a
//! transaction's view. A key that is changed twice is written once.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use document::Edition;
use storage_engine::{Engine, Slice, SortedEntries, StorageFault};

use super::budget::Budget;
use super::differences::{Differences, KnownDifferences, LeaderRead};
use super::write_buffer::WriteBuffer;
use super::{Effect, KeyCeilings, ValidationWarning, Workers, on_this_thread};
use crate::catalog::{
    Catalog, CollectionEntry, CountsChange, IdKey, Layout, Namespace, ParsedValidator,
    StoredDocument, encode_collection, encode_next_ids, next_record_id,
};
use crate::changes::ChangeRecord;
use crate::error::CommandError;
use crate::keyspace::{self, DroppedSpace};
use crate::reader::EntryScan;
use crate::reply::Reply;

/// The state that a command reads, and on top of which its writes are buffered.
pub trait Base {
    /// The value at a key.
    fn get(&self, key: &[u8]) -> Result<Option<Slice>, StorageFault>;

    /// Keys and values between two keys.
    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> EntryScan;

    /// Whether this is a transaction's view, which does not see other clients' writes.
    fn is_isolated(&self) -> bool {
        true
    }

    /// The check for divergence; `None` if the command was evaluated on this very state.
    fn differences(&self) -> Option<&Differences> {
        None
    }

    /// The threads that the command may use.
    fn workers(&self) -> Workers {
        on_this_thread
    }
}

/// The state as of the log entry before the one being applied.
pub(crate) struct AppliedEntries<'a> {
    pub(crate) engine: &'a dyn Engine,
    pub(crate) ceilings: &'a KeyCeilings,
    pub(crate) differences: &'a Differences,
    pub(crate) workers: Workers,
    pub(crate) as_of: u64,
}

impl Base for AppliedEntries<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Slice>, StorageFault> {
        self.ceilings.get(self.engine, key, self.as_of)
    }

    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> EntryScan {
        self.engine.range(from, to, self.as_of)
    }

    fn is_isolated(&self) -> bool {
        false
    }

    fn differences(&self) -> Option<&Differences> {
        Some(self.differences)
    }

    fn workers(&self) -> Workers {
        self.workers
    }
}

/// An index entry that a commit has added to an index with `prepareUnique`.
pub(super) struct AddedEntry {
    pub(super) collection_id: u32,
    pub(super) key: Vec<u8>,
    pub(super) shadow_key: Vec<u8>,
}

/// A series from which the command has deleted measurements.
#[derive(Default)]
pub(super) struct ShrunkSeries {
    pub(super) last_deleted: Vec<u8>,
    /// The index entries to delete if the series ends up empty.
    pub(super) entries: BTreeSet<Vec<u8>>,
}

pub(super) struct Overlay<'a> {
    below: &'a dyn Base,
    /// Log index and term of the command.
    pub(super) position: (u64, u64),
    /// The set of rules under which the command is applied, determined by its format version.
    pub(super) edition: Edition,
    /// See [`crate::Command::format_level`].
    pub(super) format_level: u32,
    /// Whether the command is a statement of an open transaction instead of a log entry.
    pub(super) is_transaction_view: bool,
    base: Arc<Catalog>,
    changed: Option<Catalog>,
    writes: WriteBuffer,
    /// See [`Effect::built`]. The command does not read them.
    pub(super) built: SortedEntries,
    /// The collection that was last inserted into, and its next record id.
    next_record_id: Option<(u32, u64)>,
    counts: BTreeMap<u32, CountsChange>,
    reclaim_pending: Option<bool>,
    /// See [`Effect::reclaimed`].
    pub(super) reclaimed: Vec<DroppedSpace>,
    pub(super) budget: Budget,
    /// The log entry's change events.
    pub(super) changes: ChangeRecord,
    pub(super) validator: Option<ParsedValidator>,
    pub(super) validation_warning: Option<ValidationWarning>,
    /// The added index entries that must be checked against `prepareUnique`. Set only during a
    /// commit, which defers that check until after its last write.
    pub(super) added_by_commit: Option<Vec<AddedEntry>>,
    /// By the key prefix of their measurements; see `series_entries.rs`.
    pub(super) shrunk_series: BTreeMap<Vec<u8>, ShrunkSeries>,
    /// The collection id, index id and entry prefix of each index key that has gained a series.
    pub(super) grown_keys: BTreeSet<(u32, u32, Vec<u8>)>,
}

impl<'a> Overlay<'a> {
    pub(super) fn new(
        below: &'a dyn Base,
        base: Arc<Catalog>,
        position: (u64, u64),
        edition: Edition,
    ) -> Self {
        Overlay {
            below,
            position,
            edition,
            format_level: 0,
            is_transaction_view: false,
            base,
            changed: None,
            writes: WriteBuffer::default(),
            built: SortedEntries::default(),
            next_record_id: None,
            counts: BTreeMap::new(),
            reclaim_pending: None,
            reclaimed: Vec::new(),
            budget: Budget::new(edition),
            changes: ChangeRecord::default(),
            validator: None,
            validation_warning: None,
            added_by_commit: None,
            shrunk_series: BTreeMap::new(),
            grown_keys: BTreeSet::new(),
        }
    }

    /// Whether the indexes that the command creates store types in their entries.
    pub(super) fn new_indexes_have_types(&self) -> bool {
        self.format_level >= crate::FEATURE_LEVEL_ENTRY_TYPES
    }

    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Slice>, StorageFault> {
        match self.writes.get(key) {
            Some(value) => Ok(value.map(Slice::from)),
            None => self.below.get(key),
        }
    }

    pub(super) fn find_by_id(
        &self,
        collection: &CollectionEntry,
        id: &IdKey,
    ) -> Result<Option<StoredDocument>, StorageFault> {
        collection.find_by_id(id, |key| self.get(key))
    }

    /// The document as it was before this command.
    pub(super) fn find_before(
        &self,
        collection: &CollectionEntry,
        id: &IdKey,
    ) -> Result<Option<StoredDocument>, StorageFault> {
        collection.find_by_id(id, |key| self.below.get(key))
    }

    /// Whether `read` shows that the leader has another document than this member. If so, the
    /// document is recorded.
    pub(super) fn shows_difference(&mut self, read: &LeaderRead<'_>) -> Result<bool, StorageFault> {
        let Some(differences) = self.below.differences() else {
            return Ok(false);
        };
        if let Some(read_at) = read.read_at {
            let stored = self.find_before(read.collection, read.id)?;
            if !differences.differs_since(read_at, read, stored.as_ref(), self.position.0)? {
                return Ok(false);
            }
        }
        let key = keyspace::MetaKey::Differences.key();
        let old = self.get(&key)?;
        let old = old.as_deref().unwrap_or_default();
        let mut known = KnownDifferences::decode(old).at(self.position);
        if read.read_at.is_none() && !known.contains(read) {
            return Ok(false);
        }
        known.insert(read);
        let new = known.encode();
        if new != old {
            self.put(key, new);
        }
        Ok(true)
    }

    /// Keys and values between the bounds *without* this command's own writes.
    pub(super) fn range_before(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> EntryScan {
        self.below.range(from, to)
    }

    /// The documents after the key `scanned`, or all of them for `None`, without this command's own
    /// writes.
    pub(super) fn documents_after(
        &self,
        collection: &CollectionEntry,
        scanned: Option<&[u8]>,
    ) -> EntryScan {
        let prefix = keyspace::documents_prefix(collection.id);
        let from = scanned.map_or(Bound::Included(&prefix[..]), Bound::Excluded);
        let end = keyspace::prefix_end(&prefix);
        self.range_before(from, end.as_ref().map(Vec::as_slice))
    }

    /// The first key and value between the bounds, with this command's own writes.
    pub(super) fn first_in(
        &self,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
    ) -> Result<Option<(Vec<u8>, Slice)>, StorageFault> {
        let own = self.writes.stored(from, to).next();
        let to = own.map_or(to, |(key, _)| Bound::Excluded(key));
        for entry in self.below.range(from, to) {
            let (key, value) = entry?;
            if self.writes.get(&key).is_none() {
                return Ok(Some((key.to_vec(), value)));
            }
        }
        Ok(own.map(|(key, value)| (key.to_vec(), Slice::from(value))))
    }

    /// Whether more than `limit` keys start with `prefix`, with this command's own writes.
    pub(super) fn has_more_keys(&self, prefix: &[u8], limit: usize) -> Result<bool, StorageFault> {
        let end = keyspace::prefix_end(prefix);
        let (from, to) = (Bound::Included(prefix), end.as_ref().map(Vec::as_slice));
        let mut count = self.writes.stored(from, to).count();
        let mut earlier = self.below.range(from, to);
        while count <= limit
            && let Some((key, _)) = earlier.next().transpose()?
        {
            count += usize::from(self.writes.get(&key).is_none());
        }
        Ok(count > limit)
    }

    pub(super) fn is_isolated(&self) -> bool {
        self.below.is_isolated()
    }

    pub(super) fn workers(&self) -> Workers {
        self.below.workers()
    }

    /// The keys of the documents that this command has inserted or changed, in order.
    pub(super) fn stored_document_keys(&self) -> impl Iterator<Item = &[u8]> {
        const FROM: Bound<&[u8]> = Bound::Included(&[keyspace::DOCUMENTS]);
        const TO: Bound<&[u8]> = Bound::Excluded(&[keyspace::DOCUMENTS + 1]);
        self.writes.stored(FROM, TO).map(|(key, _)| key)
    }

    pub(super) fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        debug_assert!(keyspace::is_declared(&key), "snapshots would miss {key:?}");
        self.writes.insert(key, Some(value));
    }

    pub(super) fn delete(&mut self, key: Vec<u8>) {
        self.writes.insert(key, None);
    }

    /// The collections in which this command has written or deleted documents.
    pub(super) fn written_collections(&self) -> impl Iterator<Item = &Arc<CollectionEntry>> {
        let ids = self.counts.keys();
        ids.filter_map(|id| self.catalog().collection_by_id(*id))
    }

    pub(super) fn count(&mut self, collection_id: u32, documents: i64, bytes: i64) {
        let change = self.counts.entry(collection_id).or_default();
        change.documents += documents;
        change.bytes += bytes;
    }

    /// The collection's next record id. The counter stays in memory until the command finishes.
    pub(super) fn next_record_id(&self, collection_id: u32) -> Result<u64, StorageFault> {
        match self.next_record_id {
            Some((id, next)) if id == collection_id => Ok(next),
            _ => next_record_id(collection_id, |key| self.get(key)),
        }
    }

    /// Advances the counter past `record_id`.
    pub(super) fn consume_record_id(&mut self, collection_id: u32, record_id: u64) {
        if self
            .next_record_id
            .is_some_and(|(id, _)| id != collection_id)
        {
            self.store_next_record_id();
        }
        self.next_record_id = Some((collection_id, record_id + 1));
    }

    fn store_next_record_id(&mut self) {
        if let Some((collection_id, next)) = self.next_record_id.take() {
            let key = keyspace::next_record_id_key(collection_id);
            self.put(key, next.to_be_bytes().to_vec());
        }
    }

    pub(super) fn catalog(&self) -> &Catalog {
        self.changed.as_ref().unwrap_or(&self.base)
    }

    pub(super) fn catalog_mut(&mut self) -> &mut Catalog {
        self.changed.get_or_insert_with(|| (*self.base).clone())
    }

    pub(super) fn collection(&self, namespace: &Namespace) -> Option<Arc<CollectionEntry>> {
        self.catalog().collection(namespace).cloned()
    }

    pub(super) fn existing(
        &self,
        namespace: &Namespace,
    ) -> Result<Arc<CollectionEntry>, CommandError> {
        self.collection(namespace)
            .ok_or_else(|| CommandError::NamespaceNotFound {
                namespace: namespace.clone(),
            })
    }

    pub(super) fn put_collection(&mut self, collection: CollectionEntry) -> Arc<CollectionEntry> {
        let collection = Arc::new(collection);
        self.put(
            keyspace::catalog_key(collection.id),
            encode_collection(&collection),
        );
        self.catalog_mut().put(collection.clone());
        collection
    }

    /// Removes a collection from the catalog; `Reclaim` deletes its data later.
    pub(super) fn drop_collection(&mut self, collection: &CollectionEntry) {
        self.catalog_mut().remove(collection.id);
        self.delete(keyspace::catalog_key(collection.id));
        if collection.rules.sequence.is_some() {
            self.delete(keyspace::sequence_key(collection.id));
        }
        if collection.cap().is_some() {
            self.delete(keyspace::capped_window_key(collection.id));
        }
        self.mark_dropped(DroppedSpace::Collection(collection.id));
        if collection.has_write_journal {
            self.mark_dropped(DroppedSpace::WriteJournal(collection.id));
        }
        if collection.layout != Layout::Clustered {
            self.delete(keyspace::next_record_id_key(collection.id));
        }
        for index_id in collection.index_ids() {
            self.mark_dropped(DroppedSpace::Index(index_id));
        }
        // Marks the counters as changed, so that the next memtable rotation deletes their record.
        self.count(collection.id, 0, 0);
    }

    pub(super) fn mark_dropped(&mut self, space: DroppedSpace) {
        self.put(keyspace::dropped_key(space), Vec::new());
        self.reclaim_pending = Some(true);
    }

    pub(super) fn set_reclaim_pending(&mut self, pending: bool) {
        self.reclaim_pending = Some(pending);
    }

    pub(super) fn finish(mut self, reply: Reply) -> Effect {
        self.store_next_record_id();
        if let Some(changed) = &self.changed {
            let ids = (changed.next_collection_id, changed.next_index_id);
            if ids != (self.base.next_collection_id, self.base.next_index_id) {
                let record = encode_next_ids(changed);
                self.writes.insert(keyspace::next_ids_key(), Some(record));
            }
        }
        Effect {
            reply,
            validation_warning: self.validation_warning,
            batch: self.writes.into_batch(),
            built: self.built,
            catalog: self.changed,
            counts: self.counts,
            reclaim_pending: self.reclaim_pending,
            reclaimed: self.reclaimed,
            changes: self.changes,
        }
    }
}
