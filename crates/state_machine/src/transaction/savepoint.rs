//! Savepoints: partial rollback of a transaction.
//!
//! A rollback restores the view, the change events and the size accounting. It keeps the read set,
//! because the client has seen those reads. It also keeps reserved auto-increment values. Locks
//! belong to the `node` crate, which holds them until the transaction ends.
//!
//! While a savepoint exists, each change is recorded in an undo log. Cloning the copy-on-write view
//! instead would copy all earlier writes at the next change, so that a savepoint for each statement
//! would take quadratic time.

use std::sync::Arc;

use super::Transaction;
use super::view::ViewUndo;
use crate::reader::Snapshot;

/// A state of a [`Transaction`] that it can roll back to. Dropping it releases the savepoint.
#[derive(Debug, Clone)]
pub struct Savepoint {
    owner: Arc<()>,
    version: u64,
}

#[derive(Debug, Default)]
pub(super) struct UndoLog {
    /// Shared with each savepoint, so its reference count shows whether any savepoint exists.
    owner: Arc<()>,
    /// Identifies the transaction's current state. Each change assigns a number that was never used
    /// before, and a rollback restores the earlier number.
    version: u64,
    versions_used: u64,
    /// Oldest first, with ascending versions.
    records: Vec<UndoRecord>,
}

/// The state before one change.
#[derive(Debug)]
struct UndoRecord {
    version: u64,
    view: ViewUndo,
    bytes: usize,
    documents: usize,
    pre_image_bytes: usize,
    event_bytes: usize,
    /// The length of the event list.
    events: usize,
}

impl Transaction {
    /// Marks the current state, in constant time.
    pub fn savepoint(&self) -> Savepoint {
        Savepoint {
            owner: self.undo.owner.clone(),
            version: self.undo.version,
        }
    }

    /// False for a savepoint of another transaction, and for one that includes a change that has
    /// been rolled back.
    pub fn can_roll_back_to(&self, savepoint: &Savepoint) -> bool {
        let undo = &self.undo;
        let recorded = || {
            let records = &undo.records;
            records.binary_search_by_key(&savepoint.version, |record| record.version)
        };
        Arc::ptr_eq(&undo.owner, &savepoint.owner)
            && (undo.version == savepoint.version || recorded().is_ok())
    }

    /// Undoes every change since `savepoint`, which stays valid.
    ///
    /// # Panics
    /// Unless [`Transaction::can_roll_back_to`] holds.
    pub fn rollback_to(&mut self, savepoint: &Savepoint) {
        assert!(self.can_roll_back_to(savepoint), "the savepoint is valid");
        while self.undo.version != savepoint.version {
            let record = self.undo.records.pop().expect("the savepoint is recorded");
            self.view.undo(record.view);
            self.bytes = record.bytes;
            self.documents = record.documents;
            self.pre_image_bytes = record.pre_image_bytes;
            self.event_bytes = record.event_bytes;
            self.events.truncate(record.events);
            self.undo.version = record.version;
        }
    }

    /// Moves a transaction to a newer snapshot, and clears its read set. `keep` must not have been
    /// called yet. Savepoints stay valid.
    pub fn restart(&mut self, snapshot: Snapshot) {
        assert_eq!(self.undo.versions_used, 0, "no statement was kept");
        self.view = self.view.restarted(snapshot);
    }

    pub(super) fn has_savepoint(&self) -> bool {
        Arc::strong_count(&self.undo.owner) > 1
    }

    /// Saves the undo record for a change that writes `keys`. Must be called before the change.
    pub(super) fn record_undo<'k>(&mut self, keys: impl Iterator<Item = &'k Vec<u8>>) {
        if !self.has_savepoint() {
            self.undo.records.clear();
        } else {
            self.undo.records.push(UndoRecord {
                version: self.undo.version,
                view: self.view.undo_of(keys),
                bytes: self.bytes,
                documents: self.documents,
                pre_image_bytes: self.pre_image_bytes,
                event_bytes: self.event_bytes,
                events: self.events.len(),
            });
        }
        self.undo.versions_used += 1;
        self.undo.version = self.undo.versions_used;
    }
}
