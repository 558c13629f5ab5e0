//! What applying a command will read of documents, said before it is applied.
//!
//! A guess: commands before it may change what it reads. Nothing but memory depends on it.

use query_language::filter::Filter;

use super::Shared;
use crate::catalog::CollectionEntry;
use crate::command::{
    CollectionChanges, Command, DocumentChange, KnownCollection, Operation, WriteCommand,
};
use crate::keyspace::{document_key, document_key_from_id_part};

/// Keys of the documents that an encoded command names by their `_id`s; of those that are to be
/// inserted, too: whether they are there already is looked up.
pub(super) fn keys(shared: &Shared, command: &[u8]) -> Vec<Vec<u8>> {
    let mut keys = Vec::new();
    // What cannot be read is refused when it is applied.
    match Command::decode(command) {
        Ok(Command::Write(write)) => {
            let catalog = shared.published.read().catalog.clone();
            if let Some(collection) = catalog.collection(&write.namespace) {
                for statement in &write.statements {
                    collect(collection, &write, &statement.operation, &mut keys);
                }
            }
        }
        Ok(Command::CommitTransaction(commit)) => {
            for changes in &commit.collections {
                collect_changes(changes, &mut keys);
            }
        }
        _ => {}
    }
    keys
}

/// What a transaction has changed; of a collection that it has created nothing is there.
fn collect_changes(changes: &CollectionChanges, keys: &mut Vec<Vec<u8>>) {
    let KnownCollection::Present(collection) = changes.collection else {
        return;
    };
    let changes = changes.documents.iter();
    keys.extend(changes.filter_map(|change| match change {
        DocumentChange::Insert(document) | DocumentChange::Replace(document) => {
            let id = document.get("_id").ok().flatten()?;
            Some(document_key(collection, id))
        }
        DocumentChange::Delete(id) => Some(document_key_from_id_part(collection, id)),
    }));
}

fn collect(
    collection: &CollectionEntry,
    write: &WriteCommand,
    operation: &Operation,
    keys: &mut Vec<Vec<u8>>,
) {
    let mut add = |id| keys.push(document_key(collection.id, id));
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
