//! The `Source` and `Target` traits, through which the copy and the change stream follower access
//! the two deployments. The model test implements them in memory.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use bson::raw::cstr;
use bson::{RawDocument, RawDocumentBuf, rawdoc};
use state_machine::Namespace;

use crate::Result;
use crate::change::{Change, Id, Position, Time};
use crate::definition::{Definition, Identity, Stage};

/// Receives the batches of a scan.
pub(crate) type Visitor<'a> = &'a mut dyn FnMut(&[&RawDocument]) -> Result<()>;

/// Read-only access to the source. Documents and events are majority-committed, so they are never
/// rolled back.
pub(crate) trait Source: Sync {
    /// A cluster time at or after that of every write so far.
    fn now(&self) -> Result<Time>;
    /// Whether the namespace holds user data that is to be migrated.
    fn is_selected(&self, namespace: &Namespace) -> bool;
    /// Lists the selected collections and views as they are now. The result may not be
    /// majority-committed yet, so a rollback can still undo it.
    fn list(&self, scope: &Scope) -> Result<Vec<Definition>>;
    /// The approximate number of documents.
    fn estimate(&self, namespace: &Namespace) -> Result<u64>;
    /// Reads a collection in natural order. Each document reflects all writes made before the call.
    fn scan(&self, namespace: &Namespace, scan: Scan<'_>, visit: Visitor<'_>) -> Result<()>;
    /// Reads documents by `_id`. Fails with `TooLarge` if they exceed `bytes_max` together, unless
    /// only one is requested.
    fn lookup(
        &self,
        namespace: &Namespace,
        ids: &[&Id],
        at: ReadAt,
        bytes_max: usize,
    ) -> Result<Found>;
    fn watch(&self, from: &Position) -> Result<Box<dyn Stream + '_>>;
}

pub(crate) trait Stream {
    /// Returns the next batch of events, after a brief wait if there is none.
    fn poll(&mut self) -> Result<Polled>;
}

/// Access to the target. Each write is durable when it returns, and may have taken effect even if
/// it fails.
pub(crate) trait Target: Sync {
    fn position(&self) -> Result<Position>;
    fn records(&self) -> Result<BTreeMap<Namespace, Record>>;
    /// Stores a collection's record; `None` removes it.
    fn save_record(&self, namespace: &Namespace, record: Option<&Record>) -> Result<()>;
    /// Whether the name belongs to a view, or to a collection with documents.
    fn is_occupied(&self, namespace: &Namespace) -> Result<bool>;
    /// Creates a collection for [`Stage::Copying`].
    fn create(&self, definition: &Definition) -> Result<()>;
    /// Succeeds if the collection does not exist.
    fn drop_collection(&self, namespace: &Namespace) -> Result<()>;
    fn rename(&self, from: &Namespace, to: &Namespace) -> Result<()>;
    /// Changes the collection's options and indexes to those that `definition` has at `stage`.
    fn define(&self, definition: &Definition, stage: Stage) -> Result<()>;
    /// Drops the secondary indexes that `keep` lacks, or all of them if it is `None`. Returns
    /// whether any was dropped.
    fn drop_indexes(&self, namespace: &Namespace, keep: Option<&Definition>) -> Result<bool>;
    /// Inserts in order, and skips documents whose `_id` exists.
    fn insert(&self, namespace: &Namespace, documents: &[&RawDocument]) -> Result<()>;
    fn existing(&self, namespace: &Namespace, ids: &[Id]) -> Result<HashSet<Id>>;
    /// Applies the writes without a transaction, so a failure can leave them partly applied.
    fn write(&self, namespace: &Namespace, writes: &Writes) -> Result<()>;
    /// Atomically applies the writes and stores `position` in the checkpoint.
    fn commit(&self, writes: &[(&Namespace, Writes)], position: &Position) -> Result<()>;
}

#[derive(Clone, Debug)]
pub(crate) enum Scope {
    All,
    Only(BTreeSet<Namespace>),
}

impl Scope {
    pub fn one(namespace: &Namespace) -> Scope {
        Scope::Only(BTreeSet::from([namespace.clone()]))
    }

    pub fn contains(&self, namespace: &Namespace) -> bool {
        match self {
            Scope::All => true,
            Scope::Only(names) => names.contains(namespace),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Scan<'a> {
    Documents,
    Ids,
    Matching(&'a RawDocument),
}

impl Scan<'_> {
    pub fn command(self, namespace: &Namespace) -> RawDocumentBuf {
        let mut command = rawdoc! { "find": &*namespace.collection, "hint": { "$natural": 1 } };
        match self {
            Scan::Documents => {}
            Scan::Ids => command.append(cstr!("projection"), rawdoc! { "_id": 1 }),
            Scan::Matching(filter) => command.append(cstr!("filter"), filter),
        }
        command
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum ReadAt {
    /// Read at this time if the source still has that snapshot, and otherwise at a later time.
    Snapshot(Time),
    /// Read at this time or later.
    After(Time),
}

pub(crate) struct Found {
    /// The documents, in any order. An `_id` can equal the requested value but have another type,
    /// such as `1.0` for `1`.
    pub documents: Vec<RawDocumentBuf>,
    /// Whether both the documents and the collection's name were resolved at the requested time.
    pub is_snapshot: bool,
}

pub(crate) struct Polled {
    pub changes: Vec<Change>,
    /// Every event up to and including this time has been returned.
    pub complete_until: Time,
    /// The resume token for continuing after this batch.
    pub token: Option<RawDocumentBuf>,
    /// The source's cluster time when it replied.
    pub source_time: Time,
}

/// Writes to one collection. Deletes are applied first, then replacements, then inserts.
#[derive(Debug, Default)]
pub(crate) struct Writes {
    pub deletes: Vec<Id>,
    /// Upserts. A document that exists keeps its place in the natural order.
    pub replacements: Vec<RawDocumentBuf>,
    pub inserts: Vec<RawDocumentBuf>,
}

/// Marks a collection of the target as belonging to the migration.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Record {
    pub identity: Identity,
    pub state: CopyState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum CopyState {
    /// The collection is being created, renamed or dropped. Recovery after a crash drops it.
    Invalid,
    Copying,
    Copied,
}
