//! Applies a transaction's commit atomically: all of its writes at one log index, or none.
//!
//! The leader locks the documents that a transaction has written until this entry has its position
//! in the log. Conflicts that the leader cannot see are detected here, identically on every member:
//! new indexes, unique keys, concurrently inserted or expired documents, and created or dropped
//! collections. All are reported as write conflicts, because a retry of the transaction will see
//! the conflicting change.
//!
//! The leader may run this code ahead of the entry (`prepared_commit.rs`). So it must read only
//! through the overlay, and use the log index only to create a collection or record a divergence.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bson::{RawDocument, RawDocumentBuf};
use document::DocumentError;
use storage_engine::Slice;

use super::commit_events::EventRecorder;
use super::differences::LeaderRead;
use super::overlay::Overlay;
use super::sessions::{Session, SessionCache};
use super::{OrFault, Stop, ddl, documents, sequences, shadow_entries};
use crate::catalog::{CollectionEntry, IdKey, Namespace, StoredDocument};
use crate::changes::{DocumentWrite, UpdateForm};
use crate::command::{
    CollectionChanges, Digest, DocumentChange, DocumentUpdate, DocumentVersion, EventOrder,
    KnownCollection, StatementEvent, TransactionCommit,
};
use crate::error::CommandError;
use crate::reply::Reply;

/// The maximum total size of the old documents that stay in memory between the passes of a commit;
/// the rest are read again. The limit is needed because a small entry can delete large documents.
const CACHED_BYTES_MAX: usize = 1 << 20;

pub(super) fn run(
    overlay: &mut Overlay<'_>,
    sessions: &mut SessionCache,
    commit: TransactionCommit,
) -> Result<Reply, Stop> {
    let number = commit.session.txn_number;
    overlay.changes.of_transaction(commit.session.clone());
    let mut session = Session::begin(overlay, sessions, commit.session, commit.now_ms)?;
    if !session.is_committed() {
        if commit.term != overlay.position.1 {
            return Err(CommandError::TransactionLost(number).into());
        }
        overlay.added_by_commit = Some(Vec::new());
        write(overlay, commit.collections, &commit.order, commit.now_ms)?;
        if let Some(namespace) = shadow_entries::new_duplicate(overlay)? {
            return Err(conflict(&namespace));
        }
        session.record_commit();
    }
    session.finish(overlay, sessions);
    Ok(Reply::Committed)
}

/// The change to one document.
struct Written {
    collection: Arc<CollectionEntry>,
    old: Option<Old>,
    new: Option<RawDocumentBuf>,
}

/// The version of a document before the commit.
struct Old {
    key: Vec<u8>,
    cached: Option<Slice>,
}

impl Written {
    /// Reads the old document. Must be called before the commit writes to the document's key.
    fn read_old(&self, overlay: &Overlay<'_>) -> Result<Option<Slice>, Stop> {
        match &self.old {
            None => Ok(None),
            Some(Old { key, cached: None }) => overlay.get(key).or_fault(),
            Some(Old { cached, .. }) => Ok(cached.clone()),
        }
    }
}

/// A collection, and the range of its changes in [`Loader::documents`].
type Loaded = (Arc<CollectionEntry>, Range<usize>);

/// Finds or creates each collection when it is first needed, so that its `create` event appears at
/// the position of the statement that created it.
struct Loader {
    /// The commit's changes for each collection; an element becomes `None` once it is loaded.
    collections: Vec<Option<CollectionChanges>>,
    loaded: Vec<Option<Loaded>>,
    documents: Vec<Written>,
    old_bytes: usize,
    now_ms: i64,
}

impl Loader {
    /// Loads the collection at `position` on first use. `None` if the commit has no collection
    /// there.
    fn load(&mut self, overlay: &mut Overlay<'_>, position: usize) -> Result<Option<Loaded>, Stop> {
        if let Some(changes) = self.collections.get_mut(position).and_then(Option::take) {
            let collection = find(overlay, &changes.namespace, changes.collection)?;
            // Transactions cannot write to capped collections, but a statement that restarted on a
            // newer snapshot may have bypassed that check.
            if collection.cap().is_some() && !changes.documents.is_empty() {
                return Err(conflict(&collection.namespace));
            }
            let first = self.documents.len();
            let mut deleted = BTreeSet::new();
            for change in changes.documents {
                let written = self.look_up(overlay, &collection, change, &mut deleted)?;
                self.documents.push(written);
            }
            self.loaded[position] = Some((collection, first..self.documents.len()));
        }
        Ok(self.loaded.get(position).cloned().flatten())
    }

    /// Looks up the current document; it is a conflict if its existence differs from what the
    /// transaction saw. `deleted` collects the `_id`s that a later change of the commit may insert
    /// again.
    fn look_up(
        &mut self,
        overlay: &mut Overlay<'_>,
        collection: &Arc<CollectionEntry>,
        change: DocumentChange,
        deleted: &mut BTreeSet<IdKey>,
    ) -> Result<Written, Stop> {
        let mut update = None;
        let (id, mut new, was_there) = match change {
            DocumentChange::Insert(new) => (id_key(overlay, collection, &new)?, Some(new), false),
            DocumentChange::Replace(new) => (id_key(overlay, collection, &new)?, Some(new), true),
            DocumentChange::Delete(id) => (IdKey::from_bytes(id), None, true),
            DocumentChange::Update(it) => {
                (IdKey::from_bytes(update.insert(it).id.clone()), None, true)
            }
        };
        let old = if deleted.contains(&id) {
            None
        } else {
            overlay.find_by_id(collection, &id).or_fault()?
        };
        if old.is_some() != was_there {
            return Err(conflict(&collection.namespace));
        }
        if let Some((update, old)) = update.zip(old.as_ref()) {
            new = Some(self.updated(overlay, collection, &id, &old.bytes, &update)?);
        }
        if new.is_none() {
            deleted.insert(id);
        }
        let old = old.map(|StoredDocument { key, bytes }| {
            self.old_bytes += bytes.len();
            // Copy the bytes, because the original slice keeps its whole storage block in memory.
            let cached = (self.old_bytes <= CACHED_BYTES_MAX).then(|| Slice::from(&bytes[..]));
            Old { key, cached }
        });
        Ok(Written {
            collection: collection.clone(),
            old,
            new: match new {
                Some(new) => Some(advance_sequence(overlay, collection, new)?),
                None => None,
            },
        })
    }

    /// The new version of a document that the commit holds as a delta. A member whose own version has
    /// diverged keeps that, because the leader acknowledges the commit's other writes.
    fn updated(
        &self,
        overlay: &mut Overlay<'_>,
        collection: &CollectionEntry,
        id: &IdKey,
        old: &[u8],
        update: &DocumentUpdate,
    ) -> Result<RawDocumentBuf, Stop> {
        let read = LeaderRead {
            collection,
            id,
            digest: Some(update.digest),
            read_at: Some(update.read_at),
            now_ms: self.now_ms,
        };
        let new = if Digest::of_document(old, self.now_ms) == update.digest {
            update.delta.apply(old, &[])?
        } else if overlay.shows_difference(&read).or_fault()? {
            old.to_vec()
        } else {
            return Err(conflict(&collection.namespace));
        };
        Ok(RawDocumentBuf::from_bytes(new).map_err(DocumentError::from)?)
    }
}

fn write(
    overlay: &mut Overlay<'_>,
    collections: Vec<CollectionChanges>,
    order: &EventOrder,
    now_ms: i64,
) -> Result<(), Stop> {
    let mut loader = Loader {
        documents: Vec::with_capacity(collections.iter().map(|it| it.documents.len()).sum()),
        loaded: vec![None; collections.len()],
        collections: collections.into_iter().map(Some).collect(),
        old_bytes: 0,
        now_ms,
    };
    if let EventOrder::Statements(events) = order {
        record_statements(overlay, &mut loader, events)?;
    }
    for position in 0..loader.collections.len() {
        loader.load(overlay, position)?;
    }
    let documents = loader.documents;
    if let EventOrder::Documents(order) = order {
        record_net_changes(overlay, &documents, order)?;
    }
    // Two documents may have swapped unique keys, so remove such documents before reinserting any.
    let mut put_in = Vec::new();
    for written in documents {
        let old = written.read_old(overlay)?;
        let old = old.as_deref().map(raw).transpose()?;
        let (collection, key) = (written.collection, written.old.map(|old| old.key));
        match (key.as_ref().zip(old), written.new) {
            (Some((key, old)), Some(new))
                if !documents::may_change_unique_keys(overlay, &collection, old, &new) =>
            {
                let new = new.into_bytes();
                let form = UpdateForm::Replacement;
                let done = documents::replace(overlay, &collection, key, old, new, form);
                as_write_conflict(&collection, done)?;
            }
            (old, new) => {
                if let Some((key, old)) = old {
                    let done = documents::remove(overlay, &collection, key, old);
                    as_write_conflict(&collection, done)?;
                }
                put_in.extend(new.map(|new| (collection, key, new)));
            }
        }
    }
    for (collection, key, document) in put_in {
        let document = document.into_bytes();
        let done = match key {
            // An updated document keeps its storage key, and so its position in natural order.
            Some(_) => documents::insert_at(overlay, &collection, key, document),
            None => documents::insert(overlay, &collection, document),
        };
        as_write_conflict(&collection, done)?;
    }
    Ok(())
}

fn record_statements(
    overlay: &mut Overlay<'_>,
    loader: &mut Loader,
    events: &[(u32, StatementEvent<DocumentVersion>)],
) -> Result<(), Stop> {
    let mut recorder = EventRecorder::default();
    for (position, event) in events {
        // A malformed command must not panic.
        let Some((collection, range)) = loader.load(overlay, *position as usize)? else {
            continue;
        };
        let documents = &loader.documents[range];
        let committed = |position: usize| documents.get(position)?.new.as_deref();
        let recorded = recorder.record(overlay, &collection, event, committed);
        as_write_conflict(&collection, recorded)?;
    }
    Ok(())
}

/// Records one event for each document, as commits did before format 6.
fn record_net_changes(
    overlay: &mut Overlay<'_>,
    documents: &[Written],
    order: &[u32],
) -> Result<(), Stop> {
    for place in order {
        // A malformed command must not panic.
        let Some(written) = documents.get(*place as usize) else {
            continue;
        };
        as_write_conflict(
            &written.collection,
            documents::check_output(overlay).map_err(Stop::from),
        )?;
        let old = written.read_old(overlay)?;
        let write = match (old.as_deref().map(raw).transpose()?, &written.new) {
            (None, Some(new)) => DocumentWrite::Insert(new),
            (Some(old), Some(new)) => DocumentWrite::Update(old, new, UpdateForm::Compared),
            (Some(old), None) => DocumentWrite::Delete(old),
            (None, None) => continue,
        };
        overlay.changes.record(&written.collection, write);
    }
    Ok(())
}

fn raw(stored: &[u8]) -> Result<&RawDocument, DocumentError> {
    RawDocument::from_bytes(stored).map_err(DocumentError::from)
}

/// The collection, if it is still the one that the transaction saw. Creates it if the transaction
/// did.
fn find(
    overlay: &mut Overlay<'_>,
    namespace: &Namespace,
    known: KnownCollection,
) -> Result<Arc<CollectionEntry>, Stop> {
    let found = overlay.collection(namespace);
    match (known, found) {
        (KnownCollection::Present(id), Some(found)) if found.id == id => Ok(found),
        (KnownCollection::Present(_), _) => Err(conflict(namespace)),
        // Another client created the collection concurrently. That is a conflict only if the
        // options differ or the transaction also created indexes.
        (KnownCollection::Created { options, indexes }, Some(found)) => {
            match found.options == options && indexes.is_empty() {
                true => Ok(found),
                false => Err(conflict(namespace)),
            }
        }
        (KnownCollection::Created { options, indexes }, None) => {
            ddl::create_collection(overlay, namespace.clone(), options)?;
            if !indexes.is_empty() {
                ddl::create_indexes(overlay, namespace, &indexes)?;
            }
            ddl::ensure_collection(overlay, namespace)
        }
    }
}

fn id_key(
    overlay: &Overlay<'_>,
    collection: &CollectionEntry,
    document: &RawDocument,
) -> Result<IdKey, Stop> {
    documents::id_key(collection, documents::id_of(document)?, overlay.edition)
}

/// Advances the collection's sequence past the document's auto-increment value.
fn advance_sequence(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    document: RawDocumentBuf,
) -> Result<RawDocumentBuf, Stop> {
    match &collection.rules.sequence {
        Some(sequence) => sequences::assign_number(overlay, collection.id, sequence, document),
        None => Ok(document),
    }
}

/// Maps a rejection to a write conflict: the write succeeded on the transaction's snapshot, so a
/// concurrent change caused the failure.
fn as_write_conflict<T>(collection: &CollectionEntry, done: Result<T, Stop>) -> Result<T, Stop> {
    done.map_err(|stop| match stop {
        Stop::Refused(_) => conflict(&collection.namespace),
        fault => fault,
    })
}

fn conflict(namespace: &Namespace) -> Stop {
    CommandError::WriteConflict {
        namespace: namespace.clone(),
    }
    .into()
}
