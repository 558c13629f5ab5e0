//! Computes the effect of a large commit before it is proposed, so that the apply thread only has to
//! store it. This is optimistic concurrency control with backward validation (Kung and Robinson, 1981).
//!
//! The proposer's thread runs the ordinary apply code on a snapshot, and records the keys that it reads.
//! That code is deterministic, so the effect equals the one at the entry's own log index if the
//! command, the term, those keys and the definitions of its collections are unchanged. Apply checks
//! exactly that, and otherwise evaluates the entry as usual.
//!
//! A preparation exists only in one member's memory, and changes no result. Followers, and a member
//! that has restarted or installed a snapshot, have none.

use std::cell::{Cell, RefCell};
use std::ops::Bound;
use std::sync::Arc;

use query_language::interruption::uninterrupted;
use query_language::resources::outside_operation;
use storage_engine::{Slice, StorageFault};

use crate::apply::{self, Base, Effect, SessionCache};
use crate::catalog::{Catalog, CollectionEntry};
use crate::command::{CollectionChanges, Command, KnownCollection, Timing};
use crate::reader::{
    EntryScan, Preparation, Preparations, PublishedState, Reader, Snapshot, key_hash,
};
use crate::reply::Reply;

/// Keeps the effect of a commit available to apply. Dropping it frees the effect.
pub struct PreparedCommit(Arc<Preparation>);

impl PreparedCommit {
    /// Prepares an encoded `CommitTransaction`, or a `CommitParts` whose parts are applied. That takes
    /// as long as applying it would. `None` if it cannot be prepared, or would fail.
    pub fn new(reader: &Reader, command: &[u8]) -> Option<PreparedCommit> {
        let (_, bare) = Timing::split(command);
        let preparation = reader.shared.preparations.register(bare);
        let snapshot = reader.snapshot();
        // As on the apply thread, the limits of the client's operation must not affect the result.
        let evaluated = outside_operation(|| uninterrupted(|| evaluate(&snapshot, command)))?;
        preparation.progress.lock().result = Some(Box::new(evaluated));
        Some(PreparedCommit(preparation))
    }

    /// Whether apply has stored this effect instead of evaluating the entry.
    pub fn is_used(&self) -> bool {
        self.0.progress.lock().is_used
    }
}

/// The effect of the entry that is being applied, if it was prepared and is still valid. `applied` has
/// the entry's term, and the catalog before it.
pub(crate) fn take(
    preparations: &Preparations,
    applied: &PublishedState,
    sessions: &mut SessionCache,
    command: &[u8],
) -> Option<Effect> {
    let preparation = preparations.find(Timing::split(command).1)?;
    let mut progress = preparation.progress.lock();
    let written = progress.written.take()?;
    let evaluated = progress.result.take()?.downcast::<Evaluated>().ok()?;
    if evaluated.term != applied.term
        || !evaluated.fits(&applied.catalog)
        || evaluated.has_read_any(&written)
    {
        return None;
    }
    // The effect replaces the session's record.
    sessions.evict(&evaluated.lsid);
    progress.is_used = true;
    Some(evaluated.effect)
}

/// An effect, and everything that it was computed from.
struct Evaluated {
    effect: Effect,
    term: u64,
    lsid: Vec<u8>,
    catalog: Arc<Catalog>,
    collections: Vec<Arc<CollectionEntry>>,
    /// The sorted hashes of the keys that were read, including missing ones.
    reads: Vec<u64>,
}

impl Evaluated {
    fn fits(&self, catalog: &Arc<Catalog>) -> bool {
        // An effect that makes an index multikey, for example, holds a copy of the whole catalog.
        if self.effect.catalog.is_some() {
            return Arc::ptr_eq(&self.catalog, catalog);
        }
        self.collections.iter().all(|seen| {
            let current = catalog.collection(&seen.namespace);
            current.is_some_and(|current| Arc::ptr_eq(current, seen))
        })
    }

    fn has_read_any(&self, written: &[u64]) -> bool {
        let mut hashes = written.iter();
        hashes.any(|hash| self.reads.binary_search(hash).is_ok())
    }
}

/// Leaves every failure to apply, including storage faults and documents that have diverged.
fn evaluate(snapshot: &Snapshot, encoded: &[u8]) -> Option<Evaluated> {
    let base = RecordingBase {
        snapshot,
        reads: RefCell::default(),
        has_scanned: Cell::new(false),
    };
    let command = match Command::decode(encoded).ok()? {
        Command::CommitParts(joined) => apply::join_commit_parts(&base, &joined).ok()??,
        command => command,
    };
    let Command::CommitTransaction(commit) = &command else {
        return None;
    };
    let catalog = Arc::clone(snapshot.catalog());
    let collections = commit.collections.iter();
    let collections = collections.map(|changes| preparable_collection(&catalog, changes));
    let collections = collections.collect::<Option<Vec<_>>>()?;
    let term = commit.term;
    let lsid = commit.session.lsid.clone();
    let effect = apply::run(
        &base,
        &catalog,
        &mut SessionCache::default(),
        (snapshot.as_of() + 1, term),
        Command::edition(encoded),
        Command::format_level(encoded),
        command,
    )
    .ok()?;
    if !matches!(effect.reply, Reply::Committed) || base.has_scanned.get() {
        return None;
    }
    let mut reads = base.reads.into_inner();
    reads.sort_unstable();
    Some(Evaluated {
        effect,
        term,
        lsid,
        catalog,
        collections,
        reads,
    })
}

fn preparable_collection(
    catalog: &Catalog,
    changes: &CollectionChanges,
) -> Option<Arc<CollectionEntry>> {
    let collection = catalog.collection(&changes.namespace)?;
    let mut indexes = collection.indexes.iter();
    // The UUID of a new collection depends on the log index, which is not known yet.
    let is_preparable = matches!(changes.collection, KnownCollection::Present(_))
        // The entries that a build step writes are not in its batch, and so are not recorded.
        && indexes.all(|index| index.unfinished_ids().next().is_none())
        // Apply announces a change of the settings only for a command that it has decoded.
        && !changes.namespace.is_about_settings();
    is_preparable.then(|| Arc::clone(collection))
}

/// A snapshot that records what is read from it.
struct RecordingBase<'a> {
    snapshot: &'a Snapshot,
    reads: RefCell<Vec<u64>>,
    /// Hashes cannot show that a range is unchanged.
    has_scanned: Cell<bool>,
}

impl Base for RecordingBase<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Slice>, StorageFault> {
        self.reads.borrow_mut().push(key_hash(key));
        self.snapshot.get_key(key)
    }

    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> EntryScan {
        match from {
            Bound::Included(key) if from == to => self.reads.borrow_mut().push(key_hash(key)),
            _ => self.has_scanned.set(true),
        }
        self.snapshot.range(from, to)
    }

    fn is_isolated(&self) -> bool {
        false
    }
}
