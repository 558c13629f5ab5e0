//! The members' part in strict transactions, as the server plays it: what one has read must still be so when it ends.
//!
//! The leader compares single documents. Where a collection was read through, the changes since are looked at here, at the latest
//! with the second look while others have to wait.

use bson::{RawBsonRef, RawDocument};
use node::{HoldOutcome, ReadCondition, TransactionId};
use state_machine::{
    Change, ChangeKind, ChangedEntry, Reader, Slice, Transaction, TransactionReads, WriteSet,
};

use super::clients::ask;
use super::transactions::MemberHandle;

/// Bytes of changes looked at in one go; few, so that one look takes several.
const LOOK_BYTES: usize = 1 << 10;

/// What a transaction has read, and how far it is known to be so.
pub(super) struct Reads {
    reads: TransactionReads,
    read_index: u64,
    checked: u64,
    /// Whether others have to wait while it is looked at what they have written.
    has_priority: bool,
}

impl Reads {
    /// `None` where the transaction need not be strict.
    pub fn of(transaction: &Transaction) -> Option<Reads> {
        let read_index = transaction.view().read_index();
        Some(Reads {
            reads: transaction.reads()?,
            read_index,
            checked: read_index,
            has_priority: false,
        })
    }

    pub fn condition(&self) -> ReadCondition {
        ReadCondition {
            reads: self.reads.clone(),
            read_index: self.read_index,
            checked: self.checked,
        }
    }

    /// Looks at what has changed up to `log_end`. False if that was read, or nobody can tell.
    pub async fn are_still_so(
        &mut self,
        member: &MemberHandle,
        id: TransactionId,
        transaction: &Transaction,
        mut log_end: u64,
    ) -> bool {
        // The server takes a few looks first. Here it would hardly ever come to more than one.
        if std::mem::replace(&mut self.has_priority, true) || id.0.is_multiple_of(2) {
            let places = WriteSet {
                documents: self.reads.places.clone(),
                ..WriteSet::default()
            };
            match member.hold(id, None, places).await {
                HoldOutcome::Held { log_end: held_at } => log_end = held_at,
                // The next look finds what that one has written.
                HoldOutcome::HeldBy(holder) => member.await_end(holder).await,
                _ => return false,
            }
        }
        let applied = ask(|done| member.node.wait_applied(log_end, done)).await;
        if applied.is_err() {
            return false;
        }
        while self.checked < log_end && !self.reads.places.is_empty() {
            let Ok(batch) = member.node.changes_after(self.checked, LOOK_BYTES) else {
                return false;
            };
            for (index, record) in &batch.records {
                let changed =
                    ChangedEntry::decode(record).expect("a member reads what it has written");
                let reader = member.node.reader();
                let mut changes = changed.changes.iter();
                if changes.any(|change| concerns(transaction, &reader, *index, change)) {
                    return false;
                }
            }
            self.checked = batch.until.max(self.checked + 1);
        }
        true
    }
}

/// Whether this has changed what the transaction has read, or nobody can tell.
fn concerns(transaction: &Transaction, reader: &Reader, index: u64, change: &Change) -> bool {
    let Some(images) = images(reader, index, change) else {
        return true;
    };
    images.into_iter().flatten().any(|image| {
        let document = RawDocument::from_bytes(&image[..]);
        document.map_or(true, |it| transaction.has_met(&change.namespace, it))
    })
}

/// The document before and after its change; `None` if they cannot be read.
fn images(reader: &Reader, index: u64, change: &Change) -> Option<[Option<Slice>; 2]> {
    let stored = |index, id: RawBsonRef<'_>| {
        let snapshot = reader.snapshot_at(index).ok()??;
        match snapshot.collection(&change.namespace) {
            Some(collection) => snapshot.get(collection.id, id).ok(),
            None => Some(None),
        }
    };
    Some(match &change.kind {
        ChangeKind::Insert { document } => [None, Some(Slice::from(document.as_bytes()))],
        ChangeKind::Replace { document, .. } => {
            let id = document.get("_id").ok()??;
            let after = Slice::from(document.as_bytes());
            [stored(index - 1, id)?, Some(after)]
        }
        ChangeKind::Update { id, .. } => {
            let id = id.as_raw_bson_ref();
            [stored(index - 1, id)?, stored(index, id)?]
        }
        ChangeKind::Delete { id, .. } => [stored(index - 1, id.as_raw_bson_ref())?, None],
        // The leader knows of collections that came, went, or have other rules.
        _ => [None, None],
    })
}
