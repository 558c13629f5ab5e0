//! Locks documents for a transaction. The lock table decides who waits for whom. The node's core then
//! decides, in log order, whether the documents have changed since the transaction's snapshot.

use std::time::Duration;

use node::{HoldOutcome, TransactionId};
use state_machine::WriteSet;
use writes::{Obstacle, Reservation, TransactionLocks};

use crate::Database;
use crate::runtime::{ask, wake_signal};

/// How long a transaction that can take a newer snapshot waits for a write or a commit that is under way.
const WRITE_TIMEOUT: Duration = Duration::from_secs(15);
/// The same for other transactions, for which that write is most likely a conflict anyway.
const FIXED_SNAPSHOT_TIMEOUT: Duration = Duration::from_millis(100);
/// How long a transaction respects a tentative reservation.
const TENTATIVE_TIMEOUT: Duration = Duration::from_millis(20);
/// How many other transactions may take the documents while one waits for them.
pub(super) const HOLDERS_MAX: u32 = 100;

/// The locks of one transaction.
pub(super) struct Locks {
    id: TransactionId,
    held: TransactionLocks,
}

/// What a transaction needs its locks for.
#[derive(Clone, Copy)]
pub(super) enum Purpose {
    /// To keep a write that was made on the snapshot at this index.
    Keep { read_index: u64 },
    /// To take a newer snapshot, as a first statement does. Only this waits for open transactions.
    Restart,
    /// To stop the writes of whole collections.
    Exclude,
}

impl Locks {
    pub(super) fn new(database: &Database, id: TransactionId) -> Locks {
        let held = database.pending_writes.transaction_locks(id.0);
        Locks { id, held }
    }

    /// Call after the node has been told that the transaction has ended, or has applied its commit.
    pub(super) fn release(&self) {
        self.held.release();
    }

    /// Keeps writes outside transactions from changing these documents.
    pub(super) fn guard(&self, hashes: &[u64]) {
        self.held.guard(hashes);
    }

    /// Locks documents. Waits for pending writes to them, so it never returns [`HoldOutcome::Pending`].
    pub(super) async fn hold(
        &self,
        database: &Database,
        purpose: Purpose,
        written: &WriteSet,
    ) -> HoldOutcome {
        if let Err(outcome) = self.take(database, purpose, &written.documents).await {
            return outcome;
        }
        let node = &database.node;
        let as_of = match purpose {
            Purpose::Keep { read_index } => Some(read_index),
            Purpose::Restart | Purpose::Exclude => None,
        };
        loop {
            let outcome = ask(|done| node.hold_documents(self.id, as_of, written.clone(), done));
            match outcome.await.unwrap_or(HoldOutcome::Ended) {
                HoldOutcome::Pending { .. } => {}
                outcome => return outcome,
            }
        }
    }

    /// Fails with [`HoldOutcome::Changed`] after a timeout.
    async fn take(
        &self,
        database: &Database,
        purpose: Purpose,
        hashes: &[u64],
    ) -> Result<(), HoldOutcome> {
        let (runtime, transactions) = (&database.runtime, &database.transactions);
        let (mut writer, mut start) = (None, None);
        let (mut overridden, mut timed_out, mut holders) = (Reservation::None, None, 0);
        while let Err(obstacle) = self.held.take(hashes, overridden) {
            let open_holder = match obstacle {
                Obstacle::Ended => return Err(HoldOutcome::Ended),
                Obstacle::Held(_, holder) => {
                    holders += 1;
                    Some(TransactionId(holder)).filter(|it| transactions.keeps_locks(*it))
                }
                Obstacle::Reserved(..) => None,
            };
            if timed_out == Some((obstacle, open_holder)) || holders > HOLDERS_MAX {
                return Err(HoldOutcome::Changed);
            }
            let waited = runtime.since(*start.get_or_insert_with(|| runtime.now()));
            let timeout = match (obstacle, open_holder, purpose) {
                (_, Some(holder), Purpose::Restart) => transactions.lock_timeout(holder),
                (_, Some(holder), _) => return Err(HoldOutcome::HeldBy(holder)),
                (Obstacle::Held(_, holder), _, Purpose::Exclude) => {
                    return Err(HoldOutcome::HeldBy(TransactionId(holder)));
                }
                (Obstacle::Reserved(_, Reservation::Tentative), ..) => TENTATIVE_TIMEOUT,
                // This waits for a proposed commit too, because the snapshot may already include it.
                (.., Purpose::Keep { .. }) => FIXED_SNAPSHOT_TIMEOUT.saturating_sub(waited),
                _ => WRITE_TIMEOUT,
            };
            let (wake, woken) = wake_signal();
            let writer = writer.get_or_insert_with(|| database.pending_writes.writer());
            writer.await_transactions(obstacle, wake);
            if runtime.timeout(timeout, woken).await.is_ok() {
                (overridden, timed_out) = (Reservation::None, None);
                continue;
            }
            match (obstacle, purpose) {
                (Obstacle::Reserved(_, reservation @ Reservation::Tentative), _)
                | (Obstacle::Reserved(_, reservation), Purpose::Exclude) => {
                    overridden = reservation
                }
                _ => timed_out = Some((obstacle, open_holder)),
            }
        }
        Ok(())
    }
}
