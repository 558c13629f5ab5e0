//! Partial rollback of an open transaction; see [`state_machine::Savepoint`].
//!
//! The transaction keeps its locks. A savepoint does not prevent the first statement from
//! restarting on a newer snapshot, and stays valid after such a restart.

use state_machine::Savepoint;

use super::SessionTransaction;
use super::statement::UNCOUNTED_BYTES;
use crate::Error;

impl SessionTransaction {
    /// Marks the state after the statements that have run so far.
    pub async fn savepoint(&self) -> Result<Savepoint, Error> {
        self.with_work(async |work| Ok(work.transaction.savepoint()))
            .await
    }

    /// Undoes the writes since `savepoint` and releases their memory. Returns false, and changes
    /// nothing, if the savepoint is no longer valid or belongs to another transaction.
    pub async fn rollback_to(&self, savepoint: &Savepoint) -> Result<bool, Error> {
        self.with_work(async |work| {
            if !work.transaction.can_roll_back_to(savepoint) {
                return Ok(false);
            }
            work.transaction.rollback_to(savepoint);
            let bytes = work.transaction.memory_bytes();
            // The transaction held at least this much before, so the pool grants it.
            work.memory
                .hold(if bytes > UNCOUNTED_BYTES { bytes } else { 0 });
            Ok(true)
        })
        .await
    }
}
