//! Write sets, as hashes that the leader compares to detect conflicts: an open transaction locks
//! the documents that it has written against all other writers.

use std::collections::BTreeMap;

use bson::{RawBsonRef, RawDocumentBuf};
use query_language::filter::Filter;
use query_language::resources::outside_operation;
use query_language::update::{Update, UpdateContext};

use crate::catalog::{Catalog, IdKey, Namespace};
use crate::command::{
    CollectionChanges, Command, DocumentChange, Operation, WriteCommand, WriteStep,
};
use crate::keyspace;
use crate::namespace::Hashes;

/// Hashes of what a command may write ([`WriteSet::of`]) or has written
/// ([`crate::StateMachine::take_written`]). A hash collision causes a needless wait or conflict.
///
/// The declared write set of a TTL deletion contains no documents, so locks do not block the
/// deletion. A transaction that has written to an expired document finds it missing when its commit
/// is applied.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WriteSet {
    /// Documents, by collection and `_id`.
    pub documents: Vec<u64>,
    /// Collections that are renamed, modified or dropped. For a statement of a transaction: the
    /// collections that it writes to.
    pub collections: Vec<u64>,
    /// Coarse scopes of the changes: whole collections, or the wildcards [`WriteSet::EXPIRY`] and
    /// [`WriteSet::CATALOG`] for changes whose targets are not in the write set. They are checked
    /// against transactions that have scanned, and not only looked up documents by `_id`.
    pub places: Vec<u64>,
}

type Batch = [(Vec<u8>, Option<Vec<u8>>)];

impl WriteSet {
    /// The wildcard for TTL deletions in any collection.
    pub const EXPIRY: u64 = 1;
    /// The wildcard for catalog changes.
    pub const CATALOG: u64 = 2;

    /// The write set that a command declares before it is applied.
    pub fn of(command: &Command) -> WriteSet {
        let at = |place| WriteSet {
            places: vec![place],
            ..WriteSet::default()
        };
        let collections = |names: &[&Namespace]| WriteSet {
            collections: names
                .iter()
                .map(|name| Hashes::of(name).collection())
                .collect(),
            ..at(WriteSet::CATALOG)
        };
        match command {
            Command::Results(results) => {
                let hashes = Hashes::of(&results.namespace);
                let changes = results.steps().filter(|step| step.is_change());
                let ids = changes.filter_map(WriteStep::document);
                WriteSet {
                    documents: ids.map(|id| hashes.document(id.as_bytes())).collect(),
                    ..at(hashes.place())
                }
            }
            Command::Write(write) => WriteSet {
                documents: documents(write),
                ..at(Hashes::of(&write.namespace).place())
            },
            Command::CommitTransaction(commit) => {
                let changes = commit.collections.iter();
                WriteSet {
                    documents: changes.clone().flat_map(changed).collect(),
                    places: changes
                        .map(|it| Hashes::of(&it.namespace).place())
                        .collect(),
                    ..WriteSet::default()
                }
            }
            Command::ExpireDocuments { entries, .. } if !entries.is_empty() => at(WriteSet::EXPIRY),
            Command::ExpireMeasurements { .. } => at(WriteSet::EXPIRY),
            Command::CreateCollection { .. }
            | Command::DropCollection { .. }
            | Command::DropDatabase { .. } => at(WriteSet::CATALOG),
            Command::ModifyCollection { namespace, .. } => collections(&[namespace]),
            Command::RenameCollection { from, to, .. }
            | Command::PublishCollection { from, to, .. } => collections(&[from, to]),
            // Other commands change neither existing documents nor the rules for writing them.
            _ => WriteSet::default(),
        }
    }

    /// The hashes of the documents that a `Command::Results` depends on, whether it changes them or
    /// not.
    pub fn documents_read_by(command: &Command) -> Vec<u64> {
        let Command::Results(results) = command else {
            return Vec::new();
        };
        let hashes = Hashes::of(&results.namespace);
        let ids = results.steps().filter_map(WriteStep::document);
        ids.map(|id| hashes.document(id.as_bytes())).collect()
    }

    /// [`WriteSet::of`] an encoded command; empty if it cannot be decoded, because apply rejects
    /// it.
    pub fn of_encoded(command: &[u8]) -> WriteSet {
        Command::decode(command)
            .map(|command| WriteSet::of(&command))
            .unwrap_or_default()
    }

    /// The write set of an applied entry, given its batch and the catalog before and after it.
    pub(crate) fn of_applied(batch: &Batch, before: &Catalog, after: &Catalog) -> WriteSet {
        let mut written = WriteSet::of_batch(batch, after);
        written.collections.clear();
        let keys = batch.iter().map(|(key, _)| key.as_slice());
        let records = keys.filter(|key| key.first() == Some(&keyspace::CATALOG));
        for id in records.filter_map(keyspace::catalog_id) {
            // Compare only names and options: a change to the indexes changes no document.
            let [old, new] = [before, after].map(|catalog| {
                let collection = catalog.collection_by_id(id)?;
                Some((&collection.namespace, &collection.options))
            });
            if old == new {
                continue;
            }
            for (name, _) in old.into_iter().chain(new) {
                written.places.push(WriteSet::place(name));
                // Creating a collection is not a conflict, because two clients may both create it
                // implicitly by writing to it.
                if old.is_some() {
                    written.collections.push(WriteSet::collection(name));
                }
            }
        }
        written
    }

    /// All hashes, of any kind.
    pub fn into_hashes(self) -> Vec<u64> {
        let mut all = self.documents;
        all.extend(self.collections);
        all.extend(self.places);
        all
    }

    /// The documents that a batch in key order writes, and their collections.
    pub(super) fn of_batch(batch: &Batch, catalog: &Catalog) -> WriteSet {
        let mut written = WriteSet::default();
        let mut id_maps = BTreeMap::new();
        let prefix_of = |key: &[u8]| (key.first().copied(), keyspace::catalog_id(key));
        for writes in batch.chunk_by(|(a, _), (b, _)| prefix_of(a) == prefix_of(b)) {
            let by_key = |hashes: &Hashes, key| hashes.document(keyspace::id_part(key));
            match prefix_of(&writes[0].0) {
                (Some(keyspace::DOCUMENTS), Some(id)) => {
                    let Some(collection) = catalog.collection_by_id(id) else {
                        continue;
                    };
                    let hashes = Hashes::of(&collection.namespace);
                    written.collections.push(hashes.collection());
                    written.places.push(hashes.place());
                    let Some(id_map) = collection.id_map() else {
                        let documents = writes.iter().map(|(key, _)| by_key(&hashes, key));
                        written.documents.extend(documents);
                        continue;
                    };
                    let stored = writes.iter().filter_map(|(_, value)| value.as_deref());
                    let ids = stored.filter_map(IdKey::of_document);
                    let documents = ids.map(|id| hashes.document(id.as_bytes()));
                    written.documents.extend(documents);
                    id_maps.insert(id_map, hashes);
                }
                // A deleted document's key holds only its record id, so its `_id` comes from the
                // deleted entry in the index that maps `_id`s to record ids.
                (Some(keyspace::INDEX_ENTRIES), Some(id)) => {
                    if let Some(hashes) = id_maps.get(&id) {
                        let deleted = writes.iter().filter(|(_, value)| value.is_none());
                        let documents = deleted.map(|(key, _)| by_key(hashes, key));
                        written.documents.extend(documents);
                    }
                }
                _ => {}
            }
        }
        written
    }
}

impl WriteSet {
    /// The hash of the document with this encoded [`IdKey`].
    pub fn document(namespace: &Namespace, id: &[u8]) -> u64 {
        Hashes::of(namespace).document(id)
    }

    /// The hash that stands for a collection's definition (its name and options).
    pub fn collection(namespace: &Namespace) -> u64 {
        Hashes::of(namespace).collection()
    }

    /// The hash that stands for all documents of a collection.
    pub fn place(namespace: &Namespace) -> u64 {
        Hashes::of(namespace).place()
    }
}

/// The documents that a transaction has changed in one collection.
fn changed(changes: &CollectionChanges) -> impl Iterator<Item = u64> {
    let hashes = Hashes::of(&changes.namespace);
    changes
        .documents
        .iter()
        .filter_map(move |change| match change {
            DocumentChange::Insert(document) | DocumentChange::Replace(document) => {
                let id = document.get("_id").ok().flatten()?;
                Some(hashes.document(&keyspace::id_part_of(id)))
            }
            DocumentChange::Delete(id) => Some(hashes.document(id)),
            DocumentChange::Update(update) => Some(hashes.document(&update.id)),
        })
}

pub(super) fn documents(write: &WriteCommand) -> Vec<u64> {
    let hashes = Hashes::of(&write.namespace);
    let mut documents = Vec::with_capacity(write.statements.len());
    let mut add = |id: RawBsonRef<'_>| documents.push(hashes.document(&keyspace::id_part_of(id)));
    for (position, statement) in write.statements.iter().enumerate() {
        match &statement.operation {
            Operation::Insert { document } => {
                if let Ok(Some(id)) = document.get("_id") {
                    add(id);
                }
            }
            Operation::Update {
                filter, candidates, ..
            }
            | Operation::Delete {
                filter, candidates, ..
            } => {
                candidates.iter().for_each(|id| add(id.as_raw_bson_ref()));
                let parse = || Filter::parse_in(filter, &write.filter_context());
                if let Ok(filter) = outside_operation(parse) {
                    if candidates.is_empty() {
                        filter.exact_ids().into_iter().flatten().for_each(&mut add);
                    }
                    let upserted = outside_operation(|| upserted(write, position, &filter));
                    if let Some(Ok(Some(id))) = upserted.as_ref().map(|it| it.get("_id")) {
                        add(id);
                    }
                }
            }
        }
    }
    documents
}

/// The document that an upsert inserts if nothing matches; its update may supply the `_id`.
fn upserted(write: &WriteCommand, position: usize, filter: &Filter) -> Option<RawDocumentBuf> {
    let Operation::Update {
        update,
        array_filters,
        upsert: Some(upsert),
        ..
    } = &write.statements[position].operation
    else {
        return None;
    };
    let mut context = write.filter_context();
    if let Some(constants) = write.terms.constants.get(position) {
        if write.terms.supplied {
            return constants.get_document("new").ok().map(ToOwned::to_owned);
        }
        context = context.with_constants(constants).without_bound_current();
    }
    let update = Update::parse_in(update.as_raw_bson_ref(), array_filters, &context).ok()?;
    let context = UpdateContext {
        now_ms: write.now_ms,
        timestamps: None,
        inserting: true,
        matched_element: None,
    };
    let document = update.upsert(filter, upsert.generated_id.clone(), &context);
    document.ok()
}
