//! Read validation for strictly serializable transactions, which are serialized in commit order.
//!
//! Everything that such a transaction has read must be unchanged at its commit. The leader
//! validates point reads against the keys that writers report. Range reads are validated here: a
//! later change conflicts if its document is in a scanned range before or after the change. Other
//! clients may write again between this validation and the commit's position in the log, so after a
//! few attempts the transaction briefly locks the collections that it has scanned.

use std::sync::Arc;

use node::{HistoryPart, HistoryPosition, HoldOutcome, ReadCondition};
use state_machine::{
    Change, ChangeDecoder, ChangeKind, DecodeError, IdKey, Namespace, StoredDocument, Transaction,
    TransactionReads, WriteSet,
};

use super::locking::Purpose;
use super::{SessionTransaction, write_conflict};
use crate::read_point::wait_applied_as_leader;
use crate::{Database, Error, ErrorKind};

/// The number of bytes of change history that are validated at once.
const VALIDATION_BATCH_BYTES: usize = 1 << 20;
/// The number of validation attempts before the scanned collections are locked.
const UNLOCKED_VALIDATIONS_MAX: u32 = 3;

/// The read set of a strict transaction, and the progress of its validation.
pub(super) struct Reads {
    reads: TransactionReads,
    read_index: u64,
    checked: u64,
    looks: u32,
}

impl Reads {
    /// Returns the transaction's read set; `None` if the transaction is not strict.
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

    /// Call when a write in flight names a document that was read. The first such write usually ends
    /// the transaction, but a series of writes that fail in apply could delay it forever.
    pub(super) fn guard(&self, open: &SessionTransaction) {
        if self.looks > 0 {
            // A writer that waits for the guard of a scanned collection would block its lock.
            let documents = self.reads.documents.iter().copied();
            open.locks.guard(&Vec::from_iter(
                documents.filter(|it| !self.reads.places.contains(it)),
            ));
        }
    }

    /// Validates the reads against the changes up to `log_end`.
    pub(super) async fn check_again(
        &mut self,
        database: &Database,
        open: &Arc<SessionTransaction>,
        transaction: &Transaction,
        mut log_end: u64,
    ) -> Result<(), Error> {
        self.looks += 1;
        if self.looks > UNLOCKED_VALIDATIONS_MAX {
            let places = WriteSet {
                documents: self.reads.places.clone(),
                ..WriteSet::default()
            };
            match open.locks.hold(database, Purpose::Exclude, &places).await {
                HoldOutcome::Held { log_end: held_at } => log_end = held_at,
                // Wait for the lock holder. The next validation attempt covers its writes.
                HoldOutcome::HeldBy(holder) => {
                    let lifetime = database.transactions.lifetime();
                    database.transactions.await_end(holder, lifetime).await;
                }
                _ => return Err(write_conflict()),
            }
        }
        wait_applied_as_leader(database, log_end).await?;
        let (mut at, mut record) = (HistoryPosition::after(self.checked), Record::default());
        while at.after < log_end && !self.reads.places.is_empty() {
            let part = database.node.change_part(at, VALIDATION_BATCH_BYTES);
            // If the history no longer reaches back that far, the reads cannot be validated, so
            // report a conflict.
            let part = part.map_err(|_| write_conflict())?;
            let end = part.end(at);
            let pieces = match part {
                HistoryPart::Records(batch) => batch.records,
                HistoryPart::Fragment { bytes, .. } => vec![(at.after + 1, bytes)],
            };
            for (index, bytes) in pieces {
                let check = |change| check(database, transaction, index, &change);
                record.read(index, &bytes, end.offset == 0, check)?;
            }
            at = if end > at {
                end
            } else {
                HistoryPosition::after(at.after + 1)
            };
            self.checked = at.after;
        }
        Ok(())
    }
}

/// Decodes change records in pieces, because many transactions may validate against a large one.
#[derive(Default)]
struct Record {
    decoder: Option<ChangeDecoder>,
    /// The start of a change that continues in the next piece.
    unread: Vec<u8>,
}

impl Record {
    /// Passes on each change that `piece` completes. A first piece must hold the record's header.
    fn read(
        &mut self,
        index: u64,
        piece: &[u8],
        is_last: bool,
        mut take: impl FnMut(Change) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let unreadable = |error: DecodeError| {
            Error::internal(format!(
                "the changes of log entry {index} cannot be read: {error}"
            ))
        };
        self.unread.extend_from_slice(piece);
        let mut rest = &self.unread[..];
        let mut decoder = match self.decoder.take() {
            Some(decoder) => decoder,
            None => ChangeDecoder::new(&mut rest).map_err(unreadable)?,
        };
        while !rest.is_empty() {
            match decoder.next_change(&mut rest) {
                Ok(change) => take(change)?,
                Err(error) if is_last => return Err(unreadable(error)),
                Err(_) => break,
            }
        }
        self.unread.drain(..self.unread.len() - rest.len());
        self.decoder = (!is_last).then_some(decoder);
        Ok(())
    }
}

/// Fails if `change` affects data that the transaction has read.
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
        // The leader itself detects created, dropped and modified collections.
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

/// Reads a document as of a log index. An open strict transaction keeps those versions readable.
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
