//! Transactions that are as if they had run one after the other, in the order in which they ended.
//!
//! What such a transaction has read must still be so when it ends. Single documents the leader compares
//! by what writers name. For what it has read through, the changes since are looked at here, before and
//! after each: who enters, leaves or was in such a stretch has changed what was read. Between that look
//! and the end's place in the log others may write again; after a few looks the transaction has those
//! collections to itself for a moment.

use std::sync::Arc;

use node::{HoldOutcome, ReadCondition};
use state_machine::{
    Change, ChangeKind, ChangedEntry, IdKey, Namespace, StoredDocument, Transaction,
    TransactionReads, WriteSet,
};

use super::statement::hold;
use super::{SessionTransaction, write_conflict};
use crate::read_point::wait_applied_as_leader;
use crate::{Database, Error, ErrorKind};

/// Bytes of changes looked at in one go.
const LOOK_BYTES: usize = 1 << 20;
/// Looks before others have to wait.
const LOOKS_MAX: u32 = 3;

/// Sees to it that what was read stays so.
pub(super) struct Reads {
    reads: TransactionReads,
    read_index: u64,
    checked: u64,
    looks: u32,
}

impl Reads {
    /// `None` where the transaction need not be strict.
    pub(super) fn of(transaction: &Transaction) -> Option<Reads> {
        let read_index = transaction.view().read_index();
        Some(Reads {
            reads: transaction.reads()?,
            read_index,
            checked: read_index,
            looks: 0,
        })
    }

    pub(super) fn condition(&self) -> ReadCondition {
        ReadCondition {
            reads: self.reads.clone(),
            read_index: self.read_index,
            checked: self.checked,
        }
    }

    /// Looks at what has changed up to `log_end`.
    pub(super) async fn check_again(
        &mut self,
        database: &Database,
        open: &Arc<SessionTransaction>,
        transaction: &Transaction,
        mut log_end: u64,
    ) -> Result<(), Error> {
        self.looks += 1;
        if self.looks > LOOKS_MAX {
            let places = WriteSet {
                documents: self.reads.places.clone(),
                ..WriteSet::default()
            };
            match hold(database, open.id, None, &places).await {
                HoldOutcome::Held { log_end: held_at } => log_end = held_at,
                // The next look finds what that one has written.
                HoldOutcome::HeldBy(holder) => {
                    let lifetime = database.transactions.lifetime();
                    database.transactions.await_end(holder, lifetime).await;
                }
                _ => return Err(write_conflict()),
            }
        }
        wait_applied_as_leader(database, log_end).await?;
        while self.checked < log_end && !self.reads.places.is_empty() {
            let batch = database.node.changes_after(self.checked, LOOK_BYTES);
            // So much was written that it is not kept any more.
            let batch = batch.map_err(|_| write_conflict())?;
            for (index, record) in &batch.records {
                let changed = ChangedEntry::decode(record).map_err(|error| {
                    let text = format!("the changes of log entry {index} cannot be read: {error}");
                    Error::internal(text)
                })?;
                for change in &changed.changes {
                    check(database, transaction, *index, change)?;
                }
            }
            self.checked = batch.until.max(self.checked + 1);
        }
        Ok(())
    }
}

/// Refuses the transaction if this has changed what it has read.
fn check(
    database: &Database,
    transaction: &Transaction,
    index: u64,
    change: &Change,
) -> Result<(), Error> {
    let namespace = &change.namespace;
    let stored = |index, id| stored(database, index, namespace, id);
    let images = match &change.kind {
        ChangeKind::Insert { document } => [None, stored(index, id_of(document)?)?],
        ChangeKind::Replace { document, .. } => {
            let id = id_of(document)?;
            [stored(index - 1, id)?, stored(index, id)?]
        }
        ChangeKind::Update { id, .. } => {
            let id = id.as_raw_bson_ref();
            [stored(index - 1, id)?, stored(index, id)?]
        }
        ChangeKind::Delete { id, .. } => [stored(index - 1, id.as_raw_bson_ref())?, None],
        // The leader knows of collections that came, went, or have other rules.
        _ => [None, None],
    };
    for image in images.into_iter().flatten() {
        if transaction.has_met(namespace, &image)? {
            return Err(ErrorKind::ReadConflict(namespace.clone()).into());
        }
    }
    Ok(())
}

fn id_of(document: &bson::RawDocument) -> Result<bson::RawBsonRef<'_>, Error> {
    Ok(document.get("_id")?.unwrap_or(bson::RawBsonRef::Null))
}

/// The document as of a log index, which a strict transaction keeps readable.
fn stored(
    database: &Database,
    index: u64,
    namespace: &Namespace,
    id: bson::RawBsonRef<'_>,
) -> Result<Option<StoredDocument>, Error> {
    let Some(snapshot) = database.node.reader().snapshot_at(index)? else {
        return Err(write_conflict());
    };
    match snapshot.collection(namespace) {
        Some(collection) => Ok(collection.find_by_id(&IdKey::of(id), |key| snapshot.get_key(key))?),
        None => Ok(None),
    }
}
