//! Replicates a commit that does not fit one log entry, or that would hold the log while others write.
//!
//! Its parts go first, while the transaction keeps its locks and other writes continue. The state
//! machine stores the parts of one commit, so such commits take turns. That also bounds their memory.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use state_machine::{Command, JoinedCommit, Reply};
use tokio::sync::MutexGuard;

use super::disk_space;
use crate::proposals::{propose, unexpected};
use crate::{Database, Error, ErrorKind, Retry};

/// Small enough for other writes to pass between the parts.
const PART_BYTES_MAX: usize = 4 << 20;
/// The size of a part beside other writes, unless the members are far apart.
const PART_BYTES_MIN: usize = 512 << 10;
/// A low estimate of the speed of replication.
const BYTES_PER_MILLISECOND: u128 = 32 << 10;
/// A smaller commit is not worth the additional rounds.
const SPLIT_BYTES_MIN: usize = 4 * PART_BYTES_MIN;

/// The turn to store the parts of a commit that also fits one entry. `None` if that could make it fail,
/// or wait for another commit.
pub(super) async fn optional_turn(
    database: &Database,
    encoded_bytes: usize,
    applied_bytes: usize,
) -> Option<MutexGuard<'_, ()>> {
    // Parts take space in the tables as well as in the WAL.
    let needed_bytes = (2 * encoded_bytes + applied_bytes) as u64;
    if encoded_bytes < SPLIT_BYTES_MIN || !database.node.has_ample_disk_space(needed_bytes) {
        return None;
    }
    let transactions = &database.transactions;
    if transactions.is_discarding_parts.load(Ordering::Relaxed) {
        return Some(transactions.part_storage.lock().await);
    }
    transactions.part_storage.try_lock().ok()
}

/// Stores the parts of an encoded commit, and returns the command that applies them. The caller must
/// hold [`super::Transactions::part_storage`] until that is decided. Stores nothing unless the disk also
/// has room for `applied_bytes`.
pub(super) async fn store(
    database: &Database,
    txn_number: i64,
    encoded: Vec<u8>,
    applied_bytes: usize,
    delays_others: bool,
) -> Result<Command, Error> {
    let needed_bytes = encoded.len() + applied_bytes;
    if database.node.free_disk_bytes() < needed_bytes as u64 {
        // The previous commit's parts may be in the way. If this fails, so does a later step.
        propose(database, &Command::no_commit_parts()).await.ok();
    }
    // The parts are charged one by one, like other entries.
    drop(disk_space::claim(database, needed_bytes).await?);
    let mut part_bytes = PART_BYTES_MAX.min(database.config.commit_entry_bytes_max);
    if delays_others {
        part_bytes = part_bytes.min(bytes_per_round(database).max(PART_BYTES_MIN));
    }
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

/// The size of a part that takes about as long as an empty round. Smaller parts would hardly help
/// other writes, and each costs the commit a round trip.
fn bytes_per_round(database: &Database) -> usize {
    let bytes = database.pacer.round_time().as_millis() * BYTES_PER_MILLISECOND;
    usize::try_from(bytes).unwrap_or(usize::MAX)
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
