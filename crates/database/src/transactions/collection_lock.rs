//! An exclusive lock on the documents of one collection, for an operation that replaces it.
//!
//! The node treats the lock as a transaction that has locked the whole collection, so other writes
//! and commits wait for it. The lock is lost with the leadership, so the holder's final command can
//! never follow a write that another leader accepted. The lock does not block catalog changes or
//! TTL deletions.

use node::{HoldOutcome, ProposeOutcome, ReadCondition, TransactionId};
use state_machine::{Command, Namespace, Reply, Snapshot, TransactionReads, WriteSet};

use super::locking::{Locks, Purpose};
use super::session_transaction::start;
use crate::proposals::unevaluated::registered;
use crate::proposals::{LOCK_RECHECK_PERIOD, OVERLOAD_PERIOD, ended_before};
use crate::read_point::wait_applied_as_leader;
use crate::runtime::ask;
use crate::{Error, ErrorKind, OperationContext, cluster_time};

/// The guard of a collection lock, which is released on drop.
pub(crate) struct CollectionLock<'a> {
    context: &'a OperationContext<'a>,
    id: TransactionId,
    locks: Locks,
}

impl<'a> CollectionLock<'a> {
    /// Acquires the lock, and returns once every earlier write to the collection is applied.
    pub(crate) async fn acquire(
        context: &'a OperationContext<'a>,
        namespace: &Namespace,
    ) -> Result<CollectionLock<'a>, Error> {
        let database = context.database;
        let transactions = &database.transactions;
        let id = transactions.next_id();
        transactions.table.lock().collection_locks.insert(id);
        let locks = Locks::new(database, id);
        let lock = CollectionLock { context, id, locks };
        let read_index = start(database, id).await?.read_index;
        let place = WriteSet {
            documents: vec![WriteSet::place(namespace)],
            ..WriteSet::default()
        };
        loop {
            match lock.locks.hold(database, Purpose::Exclude, &place).await {
                HoldOutcome::Held { log_end } => {
                    wait_applied_as_leader(database, log_end.max(read_index)).await?;
                    return Ok(lock);
                }
                HoldOutcome::HeldBy(holder) => {
                    transactions.await_end(holder, LOCK_RECHECK_PERIOD).await;
                }
                _ => return Err(ErrorKind::NotLeader.into()),
            }
            ended_before(context).map_or(Ok(()), Err)?;
        }
    }

    /// Releases the lock by proposing a final command, ahead of the waiting writes. `prepare`
    /// builds the command, or cancels it by returning an error. In the snapshot that `prepare`
    /// receives, the collections in `names` have the same names and options as when the command is
    /// applied.
    pub(crate) async fn release_with(
        self,
        names: &[&Namespace],
        prepare: impl Fn(&Snapshot) -> Result<Command, Error>,
    ) -> Result<Reply, Error> {
        let database = self.context.database;
        loop {
            let ended = || ended_before(self.context);
            ended().map_or(Ok(()), Err)?;
            let admitted = database.fsync_lock.admit(database, ended).await?;
            cluster_time::catch_up(database).await;
            let asked_in = database.topology.view();
            let snapshot = database.local_snapshot();
            let command = prepare(&snapshot)?;
            let encoded = command.encode_for(database.feature_level())?;
            let encoded = cluster_time::timed(database, encoded);
            let condition = Some(unchanged_since(snapshot, names));
            let node = &database.node;
            let outcome = ask(|done| {
                let done = registered(database, &command, done);
                node.propose_commit(self.id, encoded, condition, done);
            });
            let outcome = outcome.await.unwrap_or(ProposeOutcome::Unknown);
            drop(admitted);
            let failure = match outcome {
                ProposeOutcome::Applied { reply, .. } => return Ok(reply),
                ProposeOutcome::CheckAgain { log_end, .. } => {
                    wait_applied_as_leader(database, log_end).await?;
                    continue;
                }
                ProposeOutcome::Overloaded | ProposeOutcome::HeldBy(_) => {
                    database.runtime.sleep(OVERLOAD_PERIOD).await;
                    continue;
                }
                ProposeOutcome::Stopping => return Err(ErrorKind::ShuttingDown.into()),
                ProposeOutcome::TooLarge(error) => return Err(error.into()),
                ProposeOutcome::DiskFull { what } => return Err(ErrorKind::DiskFull(what).into()),
                ProposeOutcome::TransactionOvertaken => return Err(ErrorKind::WriteConflict.into()),
                ProposeOutcome::NotLeader { .. } => ErrorKind::NotLeader,
                ProposeOutcome::Unknown => ErrorKind::OutcomeUnknown,
            };
            database.topology.settle(&asked_in).await;
            return Err(failure.into());
        }
    }
}

impl Drop for CollectionLock<'_> {
    fn drop(&mut self) {
        let database = self.context.database;
        database.node.end_transaction(self.id);
        let mut table = database.transactions.table.lock();
        table.collection_locks.remove(&self.id);
    }
}

/// The commit condition that the collections in `names` are unchanged since `snapshot`. It also
/// covers the catalog as a whole, because the write set of a drop that is proposed but not yet
/// applied does not name the collection.
fn unchanged_since(snapshot: Snapshot, names: &[&Namespace]) -> ReadCondition {
    ReadCondition {
        reads: TransactionReads {
            documents: names.iter().map(|it| WriteSet::collection(it)).collect(),
            places: vec![WriteSet::CATALOG],
        },
        read_index: snapshot.as_of(),
        checked: snapshot.as_of(),
    }
}
