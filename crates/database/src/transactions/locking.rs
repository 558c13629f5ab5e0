//! Locks documents for a transaction. The lock table decides who waits for whom. The node's core then
//! decides, in log order, whether the documents have changed since the transaction's snapshot.

use std::time::Duration;

use node::{HoldOutcome, TransactionId};
use state_machine::{Obstacle, TransactionLocks, WriteSet};

use crate::Database;
use crate::runtime::{ask, wake_signal};

/// How long a transaction that can take a newer snapshot waits for a slow evaluation.
const LATCH_TIMEOUT: Duration = Duration::from_secs(15);
/// How long other transactions wait for an evaluation or a commit, which is most likely a conflict anyway.
const FIXED_SNAPSHOT_TIMEOUT: Duration = Duration::from_millis(100);
/// How long a transaction respects a reservation. Its write may be searching, and find another
/// document or none.
const RESERVATION_TIMEOUT: Duration = Duration::from_millis(50);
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
        let mut writer = database.pending_writes.writer();
        let (mut timed_out, mut holders, mut start) = (None, 0, None);
        loop {
            let overrides = matches!(timed_out, Some(Obstacle::Reserved(_)));
            let Err(obstacle) = self.held.take(hashes, &mut writer, overrides) else {
                return Ok(());
            };
            let (wake, woken) = wake_signal();
            let timeout = match obstacle {
                Obstacle::Ended => return Err(HoldOutcome::Ended),
                _ if timed_out == Some(obstacle) || holders == HOLDERS_MAX => {
                    return Err(HoldOutcome::Changed);
                }
                Obstacle::Held(key, holder) => {
                    let holder = TransactionId(holder);
                    let timeout = match purpose {
                        Purpose::Restart => transactions.lock_timeout(holder),
                        // The snapshot may already include the holder's commit.
                        Purpose::Keep { .. } if !transactions.keeps_locks(holder) => {
                            FIXED_SNAPSHOT_TIMEOUT
                        }
                        _ => return Err(HoldOutcome::HeldBy(holder)),
                    };
                    (holders, start) = (holders + 1, None);
                    writer.await_transactions(key, wake);
                    timeout
                }
                Obstacle::Reserved(key) => {
                    writer.await_transactions(key, wake);
                    RESERVATION_TIMEOUT
                }
                Obstacle::Latched(key) => {
                    let waited = runtime.since(*start.get_or_insert_with(|| runtime.now()));
                    writer.await_latch(key, wake);
                    let timeout = match purpose {
                        Purpose::Keep { .. } => FIXED_SNAPSHOT_TIMEOUT,
                        Purpose::Restart | Purpose::Exclude => LATCH_TIMEOUT,
                    };
                    timeout.saturating_sub(waited)
                }
            };
            timed_out = (runtime.timeout(timeout, woken).await.is_err()).then_some(obstacle);
            if matches!(timed_out, Some(Obstacle::Latched(_))) {
                return Err(HoldOutcome::Changed);
            }
        }
    }
}
