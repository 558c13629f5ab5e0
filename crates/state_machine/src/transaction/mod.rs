//! An open transaction: a snapshot with the writes of one client on top.
//!
//! ```text
//! let mut transaction = Transaction::new(snapshot);
//! query::find(transaction.view(), …)                    its reads, which see its own writes
//! let executed = transaction.execute_results(…)?;       a write, applied to the view
//! transaction.keep(executed);                           once its documents are locked
//! transaction.commit(session, term, now_ms)?            the log entry
//! ```
//!
//! A transaction exists only in the leader's memory, and does not track concurrent writes: the
//! `node` crate locks the documents in [`Executed::written`].

mod contended;
mod events;
mod key_ranges;
mod merged_scan;
mod numbers;
mod read_set;
mod savepoint;
mod view;
mod write_set;

use std::collections::BTreeSet;
use std::ops::Bound;

use bson::{RawDocumentBuf, Timestamp};
use document::Edition;
use storage_engine::{Slice, StorageFault};

use crate::apply::{self, Effect, SessionCache};
use crate::catalog::{CollectionEntry, IdKey, Layout, Namespace, StoredDocument};
use crate::changes::{ChangeRecord, PendingEvent, PendingEvents};
use crate::command::{
    COMMAND_FEATURE_LEVEL, CollectionChanges, Command, Delta, Digest, DocumentChange,
    DocumentUpdate, KnownCollection, SessionStamp, TransactionCommit,
};
use crate::feature_level::FEATURE_LEVEL_LARGE_COMMITS;
use crate::keyspace;
use crate::reader::{ReadableState, Snapshot};
use crate::reply::Reply;
use crate::timestamps::WriteClock;

pub use contended::{NoOp, Split};
pub use numbers::Overrun;
pub use savepoint::Savepoint;
pub use view::{TransactionReads, TransactionView};
pub use write_set::WriteSet;

/// The memory per write that `bytes` and `event_bytes` do not count: its entries in the view, the
/// event list and the leader's lock table.
const OVERHEAD_BYTES_PER_WRITE: usize = 192;

/// From this size on, a document is worth a delta, and its superseded versions are accounted for.
const LARGE_DOCUMENT_BYTES: usize = 1024;

/// One client's transaction.
#[derive(Debug)]
pub struct Transaction {
    view: TransactionView,
    bytes: usize,
    /// The keys of the large documents whose current version only the view holds, so that the next
    /// write frees it.
    unshared: BTreeSet<Box<[u8]>>,
    documents: usize,
    pre_image_bytes: usize,
    events: Vec<PendingEvent>,
    event_bytes: usize,
    /// Whether the commit reports a change event for each write. False once a statement has run
    /// under an `Edition` whose commits report only each document's net change.
    reports_statements: bool,
    undo: savepoint::UndoLog,
    last_timestamp: Option<Timestamp>,
}

/// The result of a command, before it becomes part of the transaction.
pub struct Executed {
    /// The answer to the client.
    pub reply: Reply,
    /// The command's write set.
    pub written: WriteSet,
    effect: Effect,
    edition: Edition,
    /// The last auto-increment value that was assigned. Known from the fourth edition on.
    last_number: Option<i64>,
    last_timestamp: Option<Timestamp>,
}

/// What the evaluation of statements has produced besides their results.
pub struct Byproducts {
    /// The last auto-increment value that was assigned.
    pub last_number: Option<i64>,
    /// The last timestamp that was filled in.
    pub last_timestamp: Option<Timestamp>,
    /// The documents that failed a validator in `warn` mode.
    pub validation_warning: Option<apply::ValidationWarning>,
}

impl Executed {
    /// The documents that failed a validator in `warn` mode.
    pub fn validation_warning(&self) -> Option<&apply::ValidationWarning> {
        self.effect.validation_warning.as_ref()
    }
}

impl Transaction {
    /// Starts a transaction that reads `snapshot`.
    pub fn new(snapshot: Snapshot) -> Transaction {
        Transaction::on(TransactionView::new(snapshot))
    }

    fn on(view: TransactionView) -> Transaction {
        Transaction {
            view,
            bytes: 0,
            unshared: BTreeSet::new(),
            documents: 0,
            pre_image_bytes: 0,
            events: Vec::new(),
            event_bytes: 0,
            reports_statements: true,
            undo: savepoint::UndoLog::default(),
            last_timestamp: None,
        }
    }

    /// Starts a transaction that also records its read set, for serializability.
    pub fn strict(snapshot: Snapshot) -> Transaction {
        Transaction::on(TransactionView::noting_reads(snapshot))
    }

    /// The read set that must be unchanged at commit; `None` unless the transaction is strict.
    pub fn reads(&self) -> Option<TransactionReads> {
        self.view.reads()
    }

    /// Whether a document version, before or after a concurrent write, is in a range or index entry
    /// that the transaction has read.
    pub fn has_met(
        &self,
        namespace: &Namespace,
        document: &StoredDocument,
    ) -> Result<bool, StorageFault> {
        self.view.has_met(namespace, document)
    }

    /// The snapshot with the transaction's own writes on top.
    pub fn view(&self) -> &TransactionView {
        &self.view
    }

    /// Bytes of the documents and index entries written. A key that is written twice counts twice,
    /// unless it is a large document whose earlier version no event, cursor or savepoint holds.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Bytes of the change events. The commit entry is no larger than the sum of this and
    /// [`Transaction::bytes`].
    pub fn event_bytes(&self) -> usize {
        self.event_bytes
    }

    /// An estimate of the transaction's memory usage, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.bytes + self.event_bytes + OVERHEAD_BYTES_PER_WRITE * self.events.len()
    }

    /// The number of documents changed; a document that two commands change counts twice.
    pub fn documents(&self) -> usize {
        self.documents
    }

    /// Bytes of the pre-images that the commit will record in the change history.
    pub fn pre_image_bytes(&self) -> usize {
        self.pre_image_bytes
    }

    /// The last timestamp that was filled in, for the [`crate::Timing`] of the commit.
    pub fn last_timestamp(&self) -> Option<Timestamp> {
        self.last_timestamp
    }

    /// Whether it has written anything.
    pub fn has_written(&self) -> bool {
        !self.view.writes().is_empty()
    }

    /// Executes the creation of collections and indexes, or a write below feature level 9, without
    /// changing the transaction; `keep` does that. `edition` is the cluster's
    /// ([`Command::edition_for`]).
    pub fn execute(&self, command: Command, edition: Edition) -> Result<Executed, StorageFault> {
        let command = match command {
            Command::Write(write) => {
                assert!(
                    edition <= Edition::LAST_FROZEN,
                    "apply evaluates only frozen editions"
                );
                let clock = self.write_clock(write.now_ms);
                Command::Write(clock.fill_statements(&write).unwrap_or(write))
            }
            command => command,
        };
        Ok(self.executed(self.apply(command, edition)?, edition))
    }

    /// Like [`Transaction::execute`], for the results of statements that were evaluated on the view.
    pub fn execute_results(
        &self,
        results: Command,
        byproducts: Byproducts,
    ) -> Result<Executed, StorageFault> {
        let mut effect = self.apply(results, Edition::CURRENT)?;
        effect.validation_warning = byproducts.validation_warning;
        Ok(Executed {
            last_number: byproducts.last_number,
            last_timestamp: byproducts.last_timestamp,
            ..self.executed(effect, Edition::CURRENT)
        })
    }

    /// The source of the timestamps of a write at the time `now_ms`.
    #[inline]
    pub fn write_clock(&self, now_ms: i64) -> WriteClock<'_> {
        WriteClock::new(self.view.snapshot.shared(), now_ms)
    }

    fn apply(&self, command: Command, edition: Edition) -> Result<Effect, StorageFault> {
        apply::run_on(
            &self.view,
            self.view.catalog(),
            &mut SessionCache::default(),
            (self.view.as_of() + 1, 0),
            edition,
            command,
            ChangeRecord::pending(),
        )
    }

    fn executed(&self, effect: Effect, edition: Edition) -> Executed {
        let catalog = effect.catalog.as_ref().unwrap_or(self.view.catalog());
        Executed {
            edition,
            last_number: None,
            last_timestamp: None,
            reply: effect.reply.clone(),
            written: WriteSet::of_batch(&effect.batch, catalog),
            effect,
        }
    }

    /// Whether `executed` writes a unique index key that another client has written since the
    /// transaction's snapshot.
    pub fn takes_newer_key(
        &self,
        executed: &Executed,
        latest: impl FnOnce() -> Snapshot,
    ) -> Result<bool, StorageFault> {
        let latest = std::cell::LazyCell::new(latest);
        let catalog = executed.effect.catalog.as_ref();
        let catalog = catalog.unwrap_or(self.view.catalog());
        let ids = executed.effect.counts.keys();
        let written = ids.filter_map(|id| catalog.collection_by_id(*id));
        let batch = &executed.effect.batch;
        // Skip collections that the transaction has created: their ids are provisional, and may
        // mean other collections in the latest state.
        for collection in written.filter(|it| self.view.is_of_snapshot(it)) {
            let indexes = collection.indexes.iter();
            // Conflicts on `_id` are already detected by the document locks.
            let indexes = indexes.filter(|it| !it.is_id() && Some(it.id) != collection.id_map());
            for index in indexes.filter(|it| it.unique && it.is_ready()) {
                let prefix = keyspace::index_prefix(index.id);
                let first = batch.partition_point(|(key, _)| key[..] < prefix[..]);
                let entries = batch[first..].iter();
                let entries = entries.take_while(|(key, _)| key.starts_with(&prefix));
                for (key, _) in entries.filter(|(_, value)| value.is_some()) {
                    if let Some(holder) = latest.get_key(key)?
                        && self.view.before(key)?.is_none_or(|before| before != holder)
                    {
                        return Ok(true);
                    }
                }
            }
        }
        Ok(false)
    }

    /// Adds the last executed command to the transaction.
    pub fn keep(&mut self, mut executed: Executed) {
        let events = std::mem::take(&mut executed.effect.changes).into_pending();
        self.record_undo(executed.effect.batch.iter().map(|(key, _)| key));
        self.last_timestamp = self.last_timestamp.max(executed.last_timestamp);
        self.reports_statements &= executed.edition >= Edition::Third;
        let changes = executed.effect.batch.iter();
        self.bytes += changes
            .map(|(key, value)| key.len() + value.as_ref().map_or(0, Vec::len))
            .sum::<usize>();
        self.documents += executed.written.documents.len();
        self.release_versions(&events);
        self.view.absorb(executed.effect);
        self.keep_events(events);
    }

    /// Subtracts the versions that a command frees. Call before the view absorbs its writes.
    fn release_versions(&mut self, pending: &PendingEvents) {
        if self.view.take_is_shared() {
            self.unshared.clear();
        }
        for PendingEvent { key, .. } in &pending.events {
            if self.unshared.remove(key)
                && !self.has_savepoint()
                && let Some(Some(version)) = self.view.writes().get(&**key)
            {
                self.bytes -= key.len() + version.len();
            }
        }
    }

    /// [`Transaction::commit_for`] at the newest feature level.
    pub fn commit(
        &self,
        session: SessionStamp,
        term: u64,
        now_ms: i64,
    ) -> Result<Option<TransactionCommit>, StorageFault> {
        self.commit_for(COMMAND_FEATURE_LEVEL, session, term, now_ms)
    }

    /// Builds the commit entry; `None` if no statement changed anything. Writes that cancel each
    /// other still get an entry: clients use them to lock a document, and the entry's index decides
    /// which other transactions conflict with them.
    pub fn commit_for(
        &self,
        feature_level: u32,
        session: SessionStamp,
        term: u64,
        now_ms: i64,
    ) -> Result<Option<TransactionCommit>, StorageFault> {
        let delta_seed = (feature_level >= FEATURE_LEVEL_LARGE_COMMITS).then_some(now_ms);
        let mut collections = Vec::new();
        let mut committed = Vec::new();
        for collection in self.view.changed_collections() {
            let (keys, documents) = self.changes_of(collection, delta_seed)?;
            let is_present = self.view.is_of_snapshot(collection);
            committed.push((collection.id, keys));
            collections.push(CollectionChanges {
                namespace: collection.namespace.clone(),
                collection: match is_present {
                    true => KnownCollection::Present(collection.id),
                    false => created(collection),
                },
                documents,
            });
        }
        Ok((!collections.is_empty()).then_some(TransactionCommit {
            session,
            term,
            now_ms,
            collections,
            order: self.event_order(&committed),
        }))
    }

    /// Whether other writes have inserted, up to `latest`, into a collection with record ids into
    /// which this transaction inserts too.
    pub fn competes_for_record_ids(&self, latest: &Snapshot) -> Result<bool, StorageFault> {
        for collection in self.view.changed_collections() {
            let key = keyspace::next_record_id_key(collection.id);
            if self.view.writes().contains_key(&key)
                && self.view.before(&key)? != latest.get_key(&key)?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The keys and new values of the documents that the transaction has written in a collection.
    fn writes_to(
        &self,
        collection: &CollectionEntry,
    ) -> impl Iterator<Item = (&Vec<u8>, &Option<Slice>)> {
        let prefix = keyspace::documents_prefix(collection.id);
        let end = keyspace::prefix_end(&prefix);
        self.view
            .writes()
            .range((Bound::Included(prefix.to_vec()), end))
    }

    /// The keys and changes that the commit lists for a collection. Deltas are used only with a
    /// `delta_seed` for their digests.
    fn changes_of(
        &self,
        collection: &CollectionEntry,
        delta_seed: Option<i64>,
    ) -> Result<(Vec<&[u8]>, Vec<DocumentChange>), StorageFault> {
        let mut writes: Vec<_> = self.writes_to(collection).collect();
        // A new clustered collection may be created with record ids at commit, if the feature level
        // or the default layout has changed by then. Record ids follow the order of the changes, so
        // list them in insertion order.
        if collection.layout == Layout::Clustered && !self.view.is_of_snapshot(collection) {
            let inserts = self.insert_positions(collection.id);
            writes.sort_by_cached_key(|(key, _)| inserts.get(key.as_slice()).copied());
        }
        let (mut keys, mut changes) = (Vec::new(), Vec::new());
        for (key, new) in writes {
            let old = self.view.before(key)?;
            let change = match (old, new) {
                (None, Some(new)) => document(new).map(DocumentChange::Insert),
                // List even an unchanged document if events refer to it, so that apply checks that
                // it still exists.
                (Some(old), Some(new)) if self.reports_statements || *old != **new => {
                    let update = delta_seed.and_then(|seed| self.as_delta(&old, new, seed));
                    update.or_else(|| document(new).map(DocumentChange::Replace))
                }
                (Some(_), None) if collection.time_series().is_some() => {
                    Some(DocumentChange::Delete(keyspace::id_part(key).to_vec()))
                }
                (Some(old), None) => {
                    IdKey::of_document(&old).map(|id| DocumentChange::Delete(id.into_bytes()))
                }
                _ => None,
            };
            if let Some(change) = change {
                changes.push(change);
                keys.push(key.as_slice());
            }
        }
        Ok((keys, changes))
    }

    /// `None` unless a delta saves at least half of a document that is worth the effort.
    fn as_delta(&self, old: &[u8], new: &Slice, seed: i64) -> Option<DocumentChange> {
        if new.len() < LARGE_DOCUMENT_BYTES {
            return None;
        }
        let (id, delta) = (IdKey::of_document(old)?, Delta::between(old, &[], new));
        let is_short = id.as_bytes().len() + delta.bytes() <= new.len() / 2;
        is_short.then(|| {
            DocumentChange::Update(Box::new(DocumentUpdate {
                id: id.into_bytes(),
                digest: Digest::of_document(old, seed),
                read_at: self.view.read_index(),
                delta,
                document: Some(new.clone()),
            }))
        })
    }
}

fn document(bytes: &Slice) -> Option<RawDocumentBuf> {
    // This cannot fail: only valid documents are written to document keys.
    RawDocumentBuf::from_bytes(bytes.to_vec()).ok()
}

fn created(collection: &CollectionEntry) -> KnownCollection {
    let indexes = collection
        .indexes
        .iter()
        .filter(|index| !index.is_primary_key());
    KnownCollection::Created {
        options: collection.options.clone(),
        indexes: indexes.map(|index| index.spec.clone()).collect(),
    }
}
