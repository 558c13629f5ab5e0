//! One transaction, from its first statement on.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use node::{ReadError, TransactionId, TransactionStart};
use query_language::resources::MemoryShare;
use state_machine::{Snapshot, Transaction, TransactionView};
use tokio::sync::{Mutex, watch};

use super::locking::Locks;
use super::{Progress, check_new, no_such};
use crate::cluster_time::is_reached;
use crate::limits::TRANSACTION_MEMORY_BYTES_MAX;
use crate::read_point::snapshot_at_time;
use crate::runtime::ask;
use crate::{
    ClientId, Database, Error, ErrorKind, OperationContext, Principal, ReadConcern, ReadLevel,
    Resource,
};

/// The lifecycle stage of a transaction, which never returns to an earlier stage.
#[derive(Debug, Clone)]
pub enum Stage {
    /// The transaction accepts further statements.
    Open,
    /// The commit is in progress, and the transaction can no longer be aborted.
    Committing,
    /// All of the transaction's writes are applied.
    Committed,
    /// The transaction was aborted or, if the error says so, this member does not know its outcome.
    Ended(Error),
}

/// The latest transaction of a session.
pub struct SessionTransaction {
    /// The transaction's id in the leader's lock table.
    pub id: TransactionId,
    /// The id of its session.
    pub session: Vec<u8>,
    /// The transaction's `txnNumber` in its session.
    pub number: i64,
    /// The time at which the transaction began, on the runtime's monotonic clock.
    pub began: Instant,
    /// The time at which the transaction began, in milliseconds since 1970.
    pub began_ms: i64,
    /// Its monitoring data.
    pub progress: Progress,
    /// The user who began it.
    pub owner: Option<Principal>,
    /// The client whose limits it counts against.
    pub(super) client: ClientId,
    /// Whether the first statement may restart on a newer snapshot. False once a statement has a
    /// result, and from the start if the read concern has `atClusterTime`.
    may_restart: AtomicBool,
    stage: watch::Sender<(Stage, Option<Instant>)>,
    /// The log index of its commit, if it has written anything.
    pub(super) commit_index: OnceLock<u64>,
    /// Whether a request to commit it had the write concern [`crate::VERIFIED`].
    pub(super) is_verified: AtomicBool,
    /// Whether its commit is on its way to the log, or in it.
    pub(super) is_proposed: AtomicBool,
    pub(super) locks: Locks,
    /// The snapshot and buffered writes; `None` once the transaction has aborted or its commit has
    /// taken them. The running statement holds the lock.
    pub(super) work: Mutex<Option<Work>>,
}

/// The right to move a transaction to a newer snapshot. At most one is issued per transaction.
pub(super) struct Restart(());

/// The state of an open transaction.
pub(super) struct Work {
    /// The Raft term in which the transaction began, and in which it must commit.
    pub term: u64,
    pub transaction: Transaction,
    /// Its share of the query memory pool.
    pub memory: MemoryShare,
}

impl SessionTransaction {
    /// The session id and transaction number that identify it in commands.
    pub fn name(&self) -> (Vec<u8>, i64) {
        (self.session.clone(), self.number)
    }

    /// Its current stage.
    pub fn stage(&self) -> Stage {
        self.stage.borrow().0.clone()
    }

    /// Prevents the transaction from restarting on a newer snapshot. Every command after the first
    /// calls this on entry. The first command must call it as soon as one of its statements has a
    /// result.
    pub fn fix_snapshot(&self) {
        self.may_restart.store(false, Ordering::SeqCst);
    }

    /// Prevents later restarts on a newer snapshot. If a restart was still allowed, returns the
    /// right to perform one.
    pub(super) fn take_restart(&self) -> Option<Restart> {
        self.may_restart
            .swap(false, Ordering::SeqCst)
            .then_some(Restart(()))
    }

    /// The time at which it ended, if it has.
    pub(super) fn ended_at(&self) -> Option<Instant> {
        self.stage.borrow().1
    }

    /// Waits until the transaction has ended, and returns its final stage.
    pub(super) async fn ended(&self) -> Stage {
        let mut stages = self.stage.subscribe();
        let ended = stages.wait_for(|(_, ended)| ended.is_some()).await;
        ended.map_or(Stage::Ended(no_such(self.number)), |stage| stage.0.clone())
    }

    /// Advances from the open stage to `next`. Returns false if the transaction is not open.
    fn leave_open(&self, next: Stage, ended_at: Option<Instant>) -> bool {
        self.stage.send_if_modified(|(stage, ended)| {
            let is_open = matches!(stage, Stage::Open);
            if is_open {
                *ended = ended_at;
                *stage = next;
            }
            is_open
        })
    }

    /// Aborts an open transaction with `failure` as its outcome. Returns false if it has ended or
    /// is committing.
    pub(super) fn abort(&self, failure: Error, now: Instant) -> bool {
        let is_aborted = self.leave_open(Stage::Ended(failure), Some(now));
        // If a running statement holds the lock, that statement releases the state when it
        // finishes.
        if is_aborted && let Ok(mut work) = self.work.try_lock() {
            *work = None;
        }
        is_aborted
    }

    /// Starts the commit, which rules out an abort. Returns false if the transaction was aborted or
    /// its commit has already started.
    pub(super) fn begin_commit(&self) -> bool {
        self.leave_open(Stage::Committing, None)
    }

    pub(super) fn finish_commit(&self, stage: Stage, now: Instant) {
        self.locks.release();
        self.stage.send_replace((stage, Some(now)));
    }

    /// Runs a statement, after any that are still running.
    pub(super) async fn with_work<T>(
        &self,
        run: impl AsyncFnOnce(&mut Work) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut work = self.work.lock().await;
        let Some(open) = work.as_mut() else {
            return Err(no_such(self.number));
        };
        let result = run(open).await;
        self.progress.note_work(&open.transaction);
        if !matches!(self.stage(), Stage::Open | Stage::Committing) {
            *work = None;
        }
        result
    }

    /// The view for a client's read, after which the snapshot can no longer move.
    pub(crate) async fn view_for_read(&self) -> Result<TransactionView, Error> {
        self.fix_snapshot();
        self.view().await
    }

    /// The transaction's snapshot with its own writes.
    pub async fn view(&self) -> Result<TransactionView, Error> {
        self.with_work(async |work| Ok(work.transaction.view().clone()))
            .await
    }
}

impl Work {
    fn new(database: &Database, term: u64, snapshot: Snapshot, is_strict: bool) -> Work {
        let pool = Arc::clone(&database.query_memory);
        Work {
            term,
            transaction: transaction_on(snapshot, is_strict),
            memory: MemoryShare::new(Some(pool), TRANSACTION_MEMORY_BYTES_MAX),
        }
    }

    /// Discards the work so far and moves to a newer snapshot.
    pub(super) fn restart(&mut self, _: Restart, snapshot: Snapshot) {
        self.transaction.restart(snapshot);
    }
}

fn transaction_on(snapshot: Snapshot, is_strict: bool) -> Transaction {
    match is_strict {
        true => Transaction::strict(snapshot),
        false => Transaction::new(snapshot),
    }
}

/// Opens a transaction on a linearizable snapshot.
pub(super) async fn begin(
    context: &OperationContext<'_>,
    session: &[u8],
    number: i64,
    owner: Option<Principal>,
) -> Result<Arc<SessionTransaction>, Error> {
    let (database, concern) = (context.database, context.read_concern);
    let id = database.transactions.next_id();
    // Ends the transaction in the node if this function fails or is cancelled.
    let guard = EndUnlessKept {
        database,
        id: Some(id),
    };
    let start = start(database, id).await?;
    let snapshot = snapshot(database, concern, start)?;
    if let Some((latest, _)) = database.local_snapshot().latest_transaction(session)? {
        check_new(number, latest)?;
    }
    let is_strict =
        database.config.strict_transactions || concern.level == Some(ReadLevel::Linearizable);
    let work = Work::new(database, start.term, snapshot, is_strict);
    let transaction = Arc::new(SessionTransaction {
        id,
        session: session.to_vec(),
        number,
        began: database.runtime.now(),
        began_ms: database.runtime.wall_ms(),
        progress: Progress::default(),
        owner,
        client: context.caller.client_id(),
        may_restart: AtomicBool::new(concern.at_time.is_none()),
        stage: watch::channel((Stage::Open, None)).0,
        commit_index: OnceLock::new(),
        is_verified: AtomicBool::new(false),
        is_proposed: AtomicBool::new(false),
        locks: Locks::new(database, id),
        work: Mutex::new(Some(work)),
    });
    database.transactions.add(&transaction)?;
    guard.keep();
    Ok(transaction)
}

struct EndUnlessKept<'a> {
    database: &'a Database,
    id: Option<TransactionId>,
}

impl EndUnlessKept<'_> {
    fn keep(mut self) {
        self.id = None;
    }
}

impl Drop for EndUnlessKept<'_> {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            self.database.node.end_transaction(id);
        }
    }
}

pub(super) async fn start(
    database: &Database,
    id: TransactionId,
) -> Result<TransactionStart, Error> {
    let start = ask(|done| database.node.begin_transaction(id, done));
    match start.await.unwrap_or(Err(ReadError::Stopping)) {
        Ok(start) => Ok(start),
        Err(ReadError::NoLeader) => Err(ErrorKind::NotLeader.into()),
        Err(ReadError::Overloaded) => Err(Resource::Queue.into()),
        Err(ReadError::Stopping) => Err(ErrorKind::ShuttingDown.into()),
    }
}

/// The newest snapshot, or the one at the requested cluster time.
fn snapshot(
    database: &Database,
    concern: ReadConcern,
    start: TransactionStart,
) -> Result<Snapshot, Error> {
    let applied = database.applied_index().max(start.read_index);
    let wanted = concern.after_time.or(concern.at_time);
    if wanted.is_some_and(|time| !is_reached(database, time, applied)) {
        return Err(Error::invalid_options(
            "the readConcern timestamp is greater than the current clusterTime",
        ));
    }
    match concern.at_time {
        Some(time) => snapshot_at_time(database, time),
        None => Ok(database.local_snapshot()),
    }
}
