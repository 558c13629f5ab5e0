//! Replicates a commit that does not fit one log entry.
//!
//! Its parts go first, while the transaction keeps its locks and other writes continue. The state
//! machine stores the parts of one commit, so such commits take turns. That also bounds their memory.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use state_machine::{Command, JoinedCommit, Reply};

use super::disk_space;
use crate::proposals::{propose, unexpected};
use crate::{Database, Error, ErrorKind, Retry};

/// Small enough for other writes to pass between the parts.
const PART_BYTES_MAX: usize = 4 << 20;

/// Stores the parts of an encoded commit, and returns the command that applies them. The caller must
/// hold [`super::Transactions::part_storage`] until that is decided. Stores nothing unless the disk also
/// has room for `applied_bytes`.
pub(super) async fn store(
    database: &Database,
    txn_number: i64,
    encoded: Vec<u8>,
    applied_bytes: usize,
) -> Result<Command, Error> {
    let needed_bytes = encoded.len() + applied_bytes;
    if database.node.free_disk_bytes() < needed_bytes as u64 {
        // The previous commit's parts may be in the way. If this fails, so does a later step.
        propose(database, &Command::no_commit_parts()).await.ok();
    }
    // The parts are charged one by one, like other entries.
    drop(disk_space::claim(database, needed_bytes).await?);
    let part_bytes = PART_BYTES_MAX.min(database.config.commit_entry_bytes_max);
    for (position, bytes) in (0..).zip(encoded.chunks(part_bytes)) {
        let bytes = bytes.to_vec();
        match propose(database, &Command::CommitPart { position, bytes }).await {
            Ok(Reply::PartStored) => {}
            Ok(other) => return Err(unexpected(&other)),
            Err(mut failure) => {
                if matches!(failure.kind(), ErrorKind::Overloaded(_)) {
                    failure.retry = Some(Retry::Transaction);
                }
                return Err(failure);
            }
        }
    }
    let joined = || JoinedCommit::of(txn_number, &encoded);
    Ok(Command::CommitParts(
        database.runtime.blocking(true, joined),
    ))
}

/// On the leader, discards the parts that no commit in progress needs, including an earlier leader's.
pub(super) fn discard_unused(database: &Arc<Database>) {
    if database.topology.view().is_primary()
        && has_parts(database)
        && let Ok(turn) = database.transactions.part_storage.clone().try_lock_owned()
    {
        set_discarding(database, true);
        let discarding = database.clone();
        database.runtime.spawn(Box::pin(async move {
            // After a failure, the next sweep tries again.
            propose(&discarding, &Command::no_commit_parts()).await.ok();
            set_discarding(&discarding, false);
            drop(turn);
        }));
    }
}

/// Whether parts are stored that no commit on this member needs.
pub(crate) fn has_unused_parts(database: &Database) -> bool {
    let transactions = &database.transactions;
    has_parts(database)
        && (transactions.is_discarding_parts.load(Ordering::Relaxed)
            || transactions.part_storage.try_lock().is_ok())
}

fn has_parts(database: &Database) -> bool {
    let snapshot = database.local_snapshot();
    snapshot.has_commit_parts().unwrap_or(false)
}

fn set_discarding(database: &Database, is_discarding: bool) {
    let flag = &database.transactions.is_discarding_parts;
    flag.store(is_discarding, Ordering::Relaxed);
}
