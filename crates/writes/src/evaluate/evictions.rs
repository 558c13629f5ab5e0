//! Predicts which documents an entry's inserts will evict from a capped collection, so that its
//! later statements do not find them. It follows `evict` in `apply/documents.rs`.
//!
//! The prediction uses the applied collection and the entry's own writes, not other entries in
//! flight. Apply still evicts by itself, so a wrong prediction only ends the entry at the next
//! digest that depends on it. Evicted documents are neither latched nor registered as pending.

use std::collections::BTreeMap;
use std::ops::Bound;

use state_machine::{
    Cap, CappedWindow, CollectionEntry, EntryScan, IdKey, ReadableState, Slice, StorageFault,
    keyspace,
};

/// The size and order of a capped collection after the entry's writes so far.
pub(super) struct Evictions {
    cap: Cap,
    collection_id: u32,
    window: CappedWindow,
    /// The applied documents that are not evicted yet, oldest first. Opened by the first eviction.
    applied: Option<EntryScan>,
    /// The entry's inserts, in order. They follow the applied documents.
    inserted: Vec<IdKey>,
    /// The position in `inserted` of the next one to evict.
    next_inserted: usize,
    /// The documents that have left their applied position: their position in `inserted`, or `None`
    /// if they are gone.
    moved: BTreeMap<IdKey, Option<usize>>,
}

impl Evictions {
    /// `None` unless the collection is capped.
    pub(super) fn of(
        collection: &CollectionEntry,
        applied: &dyn ReadableState,
    ) -> Result<Option<Evictions>, StorageFault> {
        let Some(cap) = collection.cap() else {
            return Ok(None);
        };
        Ok(Some(Evictions {
            cap,
            collection_id: collection.id,
            window: CappedWindow::read(collection.id, |key| applied.get_key(key))?,
            applied: None,
            inserted: Vec::new(),
            next_inserted: 0,
            moved: BTreeMap::new(),
        }))
    }

    /// Whether the entry has evicted or deleted the document, and not inserted it again.
    pub(super) fn is_gone(&self, id: &IdKey) -> bool {
        self.moved.get(id) == Some(&None)
    }

    /// Records an insert, update, deletion or eviction, given the document's old and new size.
    pub(super) fn write(&mut self, id: &IdKey, old: Option<usize>, new: Option<usize>) {
        // The window can lag behind a pending version, so it may not include the old one.
        let window = &mut self.window;
        let documents = window.documents + u64::from(new.is_some());
        window.documents = documents.saturating_sub(u64::from(old.is_some()));
        let bytes = window.bytes + new.unwrap_or(0) as u64;
        window.bytes = bytes.saturating_sub(old.unwrap_or(0) as u64);
        if new.is_none() {
            self.moved.insert(id.clone(), None);
        } else if old.is_none() {
            self.moved.insert(id.clone(), Some(self.inserted.len()));
            self.inserted.push(id.clone());
        }
    }

    /// The oldest document, if the collection exceeds its cap, with its applied version unless the
    /// entry has inserted it. The caller must record its eviction.
    pub(super) fn next(
        &mut self,
        applied: &dyn ReadableState,
    ) -> Result<Option<(IdKey, Option<Slice>)>, StorageFault> {
        let (id, window) = (self.collection_id, self.window);
        if !self.cap.is_exceeded_by(window.documents, window.bytes) {
            return Ok(None);
        }
        let scan = self.applied.get_or_insert_with(|| {
            let head = keyspace::record_key(id, window.head);
            let end = keyspace::prefix_end(&keyspace::documents_prefix(id));
            applied.range(Bound::Included(&head), end.as_ref().map(Vec::as_slice))
        });
        for entry in scan.by_ref() {
            let (_, document) = entry?;
            let id = IdKey::of_document(&document);
            if let Some(id) = id.filter(|id| !self.moved.contains_key(id)) {
                return Ok(Some((id, Some(document))));
            }
        }
        // An engine's scan need not be fused.
        *scan = Box::new(std::iter::empty());
        while let Some(id) = self.inserted.get(self.next_inserted) {
            let is_current = self.moved[id] == Some(self.next_inserted);
            self.next_inserted += 1;
            if is_current {
                return Ok(Some((id.clone(), None)));
            }
        }
        Ok(None)
    }
}
