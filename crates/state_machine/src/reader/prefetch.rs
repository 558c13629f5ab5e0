//! Predicts the documents that applying a command will read, so that they can be prefetched.
//!
//! Earlier commands may invalidate the prediction, which affects only cache contents.

use query_language::filter::Filter;
use storage_engine::{Engine, StorageFault};

use super::Shared;
use crate::catalog::{CollectionEntry, IdKey};
use crate::command::{
    Command, DocumentChange, KnownCollection, Operation, WriteCommand, WriteStep,
};
use crate::keyspace;

/// The lookup of one `_id`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrefetchKey {
    /// The storage key.
    pub key: Vec<u8>,
    /// The collection's id, if the value at `key` is a record id. The document with that record id
    /// is then prefetched too.
    record_of: Option<u32>,
}

impl PrefetchKey {
    fn new(collection: &CollectionEntry, id: &IdKey) -> PrefetchKey {
        PrefetchKey {
            key: collection.lookup_key(id),
            record_of: collection.id_map().map(|_| collection.id),
        }
    }

    pub(super) fn look_ahead(&self, engine: &dyn Engine) -> Result<(), StorageFault> {
        engine.look_ahead(&self.key)?;
        if let Some(collection_id) = self.record_of
            && let Some(record) = engine.get(&self.key, u64::MAX)?
        {
            engine.look_ahead(&keyspace::document_key_from_id_map(collection_id, &record))?;
        }
        Ok(())
    }
}

/// The lookups for the `_id`s in an encoded command, including those of inserts, which need a
/// duplicate check.
pub(super) fn keys(shared: &Shared, command: &[u8]) -> Vec<PrefetchKey> {
    let mut keys = Vec::new();
    let catalog = shared.published.read().catalog.clone();
    // Apply rejects a command that cannot be decoded.
    match Command::decode(command) {
        Ok(Command::Results(results)) => {
            if let Some(collection) = catalog.collection(&results.namespace)
                && collection.time_series().is_none()
            {
                let ids = results.steps().filter_map(WriteStep::document);
                keys.extend(ids.map(|id| PrefetchKey::new(collection, &id)));
            }
        }
        Ok(Command::Write(write)) => {
            if let Some(collection) = catalog.collection(&write.namespace)
                && collection.time_series().is_none()
            {
                for statement in &write.statements {
                    collect(collection, &write, &statement.operation, &mut keys);
                }
            }
        }
        Ok(Command::CommitTransaction(commit)) => {
            for changes in commit.collections {
                // A collection that the transaction has created has nothing to read.
                if let KnownCollection::Present(id) = changes.collection
                    && let Some(collection) = catalog.collection_by_id(id)
                {
                    let ids = changes.documents.into_iter().filter_map(changed_id);
                    keys.extend(ids.map(|id| PrefetchKey::new(collection, &id)));
                }
            }
        }
        _ => {}
    }
    keys
}

fn changed_id(change: DocumentChange) -> Option<IdKey> {
    match change {
        DocumentChange::Insert(document) | DocumentChange::Replace(document) => {
            IdKey::of_document(document.as_bytes())
        }
        DocumentChange::Delete(id) => Some(IdKey::from_bytes(id)),
        DocumentChange::Update(update) => Some(IdKey::from_bytes(update.id)),
    }
}

fn collect(
    collection: &CollectionEntry,
    write: &WriteCommand,
    operation: &Operation,
    keys: &mut Vec<PrefetchKey>,
) {
    let mut add = |id| keys.push(PrefetchKey::new(collection, &IdKey::of(id)));
    let (filter, candidates) = match operation {
        Operation::Insert { document } => {
            if let Ok(Some(id)) = document.get("_id") {
                add(id);
            }
            return;
        }
        Operation::Update {
            filter, candidates, ..
        }
        | Operation::Delete {
            filter, candidates, ..
        } => (filter, candidates),
    };
    if !candidates.is_empty() {
        candidates.iter().for_each(|id| add(id.as_raw_bson_ref()));
        return;
    }
    if let Ok(filter) = Filter::parse_in(filter, &write.filter_context()) {
        filter.exact_ids().into_iter().flatten().for_each(add);
    }
}
