//! Decides whether the leader computes a commit's effect before it proposes the commit, so that other
//! writes do not wait for that on the apply thread. See [`PreparedCommit`].

use state_machine::{PreparedCommit, Transaction};

use crate::Database;

/// The memory of a transaction with a few thousand small documents. A smaller one is quick to apply.
const PREPARED_BYTES_MIN: usize = 1 << 20;
/// Background work alone adds an occasional entry.
const OTHER_ENTRIES_MIN: u64 = 4;

/// Whether the transaction is large, and other writes have run beside it. Otherwise it commits in the
/// fastest way.
pub(super) fn would_delay_others(database: &Database, transaction: &Transaction) -> bool {
    transaction.memory_bytes() >= PREPARED_BYTES_MIN.min(database.config.commit_entry_bytes_max)
        && database.node.reader().applied_index()
            >= transaction.view().read_index() + OTHER_ENTRIES_MIN
}

/// Prepares the commit's last entry. The caller keeps the result until that is applied.
pub(super) fn prepare(
    database: &Database,
    transaction: &Transaction,
    last_entry: &[u8],
) -> Option<PreparedCommit> {
    // An effect is about as large as its transaction, which the pool counts. So this bounds the effects
    // that exist at once, without a charge that would make other transactions fail.
    let held_bytes = database.query_memory.held_bytes();
    let others_bytes = held_bytes.saturating_sub(transaction.memory_bytes());
    if others_bytes > database.config.memory.query_bytes() / 2 {
        return None;
    }
    let reader = database.node.reader();
    database.runtime.blocking(true, || {
        // The next such insert would invalidate the effect, and the work would be done twice.
        if transaction
            .competes_for_record_ids(&reader.snapshot())
            .ok()?
        {
            return None;
        }
        PreparedCommit::new(&reader, last_entry)
    })
}
