//! Predicts which writes of an entry will fail with a duplicate key, so that its later statements
//! are evaluated on the documents that those writes leave unchanged.
//!
//! The prediction uses the applied indexes and the entry's own writes, not other entries in flight.
//! A write that is expected to fail is proposed like any other, and apply reports the error. So a
//! wrong prediction only ends the entry at the next digest that depends on it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bson::RawDocument;
use state_machine::catalog::ChangedFields;
use state_machine::{CollectionEntry, IndexEntry, IndexKind, ReadableState, StorageFault};

/// The keys that one document has in one index are ignored if they are larger than this.
const KEYS_BYTES_MAX: usize = 1 << 20;
/// Roughly the memory of an element of `UniqueKeys::is_taken`, besides its key.
const KEY_OVERHEAD_BYTES: usize = 64;

/// The unique keys of a collection after the entry's writes so far.
pub(super) struct UniqueKeys {
    indexes: Vec<Arc<IndexEntry>>,
    /// The index entries that the writes have added (true) or removed (false).
    is_taken: BTreeMap<Vec<u8>, bool>,
    /// The memory of `is_taken`.
    pub bytes: usize,
}

impl UniqueKeys {
    /// `None` if only `_id`s can collide, which the view finds by itself.
    pub(super) fn of(collection: &CollectionEntry) -> Option<UniqueKeys> {
        let indexes = collection.indexes.iter().filter(|index| {
            index.rejects_duplicates()
                && matches!(index.kind, IndexKind::Ordered)
                && !index.is_id()
                && Some(index.id) != collection.id_map()
        });
        let indexes: Vec<_> = indexes.cloned().collect();
        (!indexes.is_empty()).then_some(UniqueKeys {
            indexes,
            is_taken: BTreeMap::new(),
            bytes: 0,
        })
    }

    /// Records the write of a document, unless another document has one of its new keys. Returns
    /// whether it was recorded.
    pub(super) fn try_write(
        &mut self,
        applied: &dyn ReadableState,
        old: Option<&RawDocument>,
        new: Option<&RawDocument>,
    ) -> Result<bool, StorageFault> {
        let changed = old.zip(new);
        let changed = changed.map(|(old, new)| ChangedFields::between(old, new));
        let mut edits = Vec::new();
        for index in &self.indexes {
            if changed.as_ref().is_some_and(|it| !it.affect(index)) {
                continue;
            }
            let Some((old, new)) = entries(index, old).zip(entries(index, new)) else {
                continue;
            };
            for entry in new.difference(&old) {
                let is_taken = match self.is_taken.get(entry) {
                    Some(is_taken) => *is_taken,
                    None => applied.get_key(entry)?.is_some(),
                };
                if is_taken {
                    return Ok(false);
                }
                edits.push((entry.clone(), true));
            }
            edits.extend(old.difference(&new).map(|entry| (entry.clone(), false)));
        }
        for (entry, is_taken) in edits {
            self.bytes += KEY_OVERHEAD_BYTES + entry.len();
            self.is_taken.insert(entry, is_taken);
        }
        Ok(true)
    }
}

fn entries(index: &IndexEntry, document: Option<&RawDocument>) -> Option<BTreeSet<Vec<u8>>> {
    match document {
        Some(document) => index.unique_entries(document, KEYS_BYTES_MAX),
        None => Some(BTreeSet::new()),
    }
}
