//! The transaction coordinator: this member's transactions, by session.
//!
//! Open transactions exist only in the primary's memory. Their writes enter the log at commit, and
//! until then are visible only to their own session. A failover aborts them all, and drivers retry
//! them.
//!
//! - `session_transaction`: one transaction and its stages.
//! - `statement`: its reads and writes.
//! - `locking`: its locks.
//! - `savepoint`: partial rollback.
//! - `ending`: commit and abort.
//! - `parts`: commits that take several log entries.
//! - `strict`: read validation for strict serializability.
//! - `collection_lock`: an exclusive lock on a whole collection.
//! - `report`: monitoring data.

mod change;
mod collection_lock;
mod disk_space;
mod ending;
mod locking;
mod numbers;
mod parts;
mod preparation;
mod report;
mod savepoint;
mod session_transaction;
mod statement;
mod strict;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use node::TransactionId;
use parking_lot::Mutex;

use crate::limits::{
    DOCUMENT_LOCK_TIMEOUT, ENDED_TRANSACTION_KEPT, FEW_TRANSACTIONS, OPEN_TRANSACTIONS_MAX,
    RESERVED_TRANSACTIONS, TRANSACTION_LIFETIME,
};
use crate::proposals::LOCK_RECHECK_PERIOD;
use crate::{
    ClientId, Database, Error, ErrorKind, MissingTransaction, OperationContext, Principal,
    Resource, Runtime,
};

pub(crate) use change::Change;
pub(crate) use collection_lock::CollectionLock;
pub use ending::{abort, commit, commit_in_place};
pub(crate) use parts::has_unused_parts;
pub use report::{Client, Outcome, Progress, Times};
pub use session_transaction::{SessionTransaction, Stage};
pub(crate) use statement::execute;

/// Called with each transaction that has ended.
type EndObserver = Box<dyn Fn(&SessionTransaction, Outcome) + Send + Sync>;

/// The transaction coordinator of one member.
pub struct Transactions {
    runtime: Runtime,
    table: Mutex<Table>,
    on_end: OnceLock<EndObserver>,
    /// Held by the commit whose parts the state machine stores.
    part_storage: Arc<tokio::sync::Mutex<()>>,
    /// Set while `part_storage` is held to discard the parts.
    is_discarding_parts: AtomicBool,
    issued: AtomicU64,
    lifetime_s: AtomicU64,
    lock_timeout_ms: AtomicI32,
    /// The number of sessions in the table. While it is 0, lookups skip the lock.
    known: AtomicU64,
    /// The number of transactions that have begun since startup.
    pub started: AtomicU64,
    /// The number of transactions that have committed.
    pub committed: AtomicU64,
    /// The number of transactions that have aborted, or whose outcome this member does not know.
    pub aborted: AtomicU64,
}

#[derive(Default)]
struct Table {
    /// The latest transaction of each session, kept for a while after it has ended.
    by_session: HashMap<Vec<u8>, Arc<SessionTransaction>>,
    /// The open transactions.
    by_id: BTreeMap<TransactionId, Arc<SessionTransaction>>,
    /// The ids of the [`CollectionLock`]s, which the node treats as transactions.
    collection_locks: BTreeSet<TransactionId>,
}

impl Table {
    fn open_of(&self, client: ClientId) -> impl Iterator<Item = &Arc<SessionTransaction>> {
        self.by_id.values().filter(move |it| it.client == client)
    }

    fn admits(&self, client: ClientId) -> bool {
        let open = self.by_id.len();
        open < OPEN_TRANSACTIONS_MAX - RESERVED_TRANSACTIONS
            || (open < OPEN_TRANSACTIONS_MAX
                && self.open_of(client).nth(FEW_TRANSACTIONS - 1).is_none())
    }
}

impl Transactions {
    pub(crate) fn new(runtime: Runtime) -> Self {
        Transactions {
            runtime,
            on_end: OnceLock::new(),
            table: Mutex::default(),
            part_storage: Arc::default(),
            is_discarding_parts: AtomicBool::new(false),
            issued: AtomicU64::new(0),
            lifetime_s: AtomicU64::new(TRANSACTION_LIFETIME.as_secs()),
            lock_timeout_ms: AtomicI32::new(DOCUMENT_LOCK_TIMEOUT.as_millis() as i32),
            known: AtomicU64::new(0),
            started: AtomicU64::new(0),
            committed: AtomicU64::new(0),
            aborted: AtomicU64::new(0),
        }
    }

    /// How long a transaction may stay open.
    pub fn lifetime(&self) -> Duration {
        Duration::from_secs(self.lifetime_s.load(Ordering::Relaxed))
    }

    /// Sets the observer of ended transactions. Only the first call has an effect.
    pub fn on_end(&self, observer: impl Fn(&SessionTransaction, Outcome) + Send + Sync + 'static) {
        self.on_end.get_or_init(|| Box::new(observer));
    }

    fn note_end(&self, transaction: &SessionTransaction, outcome: Outcome) {
        let counter = match outcome {
            Outcome::Committed => &self.committed,
            Outcome::Aborted | Outcome::Unknown => &self.aborted,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        if let Some(observer) = self.on_end.get() {
            observer(transaction, outcome);
        }
    }

    /// Sets the lifetime limit, also for transactions that are already open.
    pub fn set_lifetime(&self, lifetime: Duration) {
        self.lifetime_s.store(lifetime.as_secs(), Ordering::Relaxed);
    }

    /// How long a transaction's first statement waits for a lock, in milliseconds. A negative value
    /// means the maximum: the transaction's lifetime for a collection lock, and
    /// `DOCUMENT_LOCK_TIMEOUT` for a document lock.
    pub fn lock_timeout_ms(&self) -> i32 {
        self.lock_timeout_ms.load(Ordering::Relaxed)
    }

    /// Sets [`Transactions::lock_timeout_ms`].
    pub fn set_lock_timeout_ms(&self, timeout_ms: i32) {
        self.lock_timeout_ms.store(timeout_ms, Ordering::Relaxed);
    }

    /// How long a transaction's first statement waits for the lock of `holder`. A timeout above
    /// `DOCUMENT_LOCK_TIMEOUT` applies only to collection locks: MongoDB never waits for a document
    /// lock, so clients expect such a conflict promptly.
    fn lock_timeout(&self, holder: TransactionId) -> Duration {
        let timeout =
            u64::try_from(self.lock_timeout_ms()).map_or(Duration::MAX, Duration::from_millis);
        if self.table.lock().collection_locks.contains(&holder) {
            timeout.min(self.lifetime())
        } else {
            timeout.min(DOCUMENT_LOCK_TIMEOUT)
        }
    }

    /// The open transactions, oldest first.
    pub fn open(&self) -> Vec<Arc<SessionTransaction>> {
        self.table.lock().by_id.values().cloned().collect()
    }

    /// The latest transaction of a session, if it is still in the table.
    fn latest(&self, session: &[u8]) -> Option<Arc<SessionTransaction>> {
        if self.known.load(Ordering::Relaxed) == 0 {
            return None;
        }
        self.table.lock().by_session.get(session).cloned()
    }

    /// The memory in bytes that the same client's other open transactions hold.
    fn other_transactions_bytes(&self, transaction: &SessionTransaction) -> usize {
        let table = self.table.lock();
        let own = table.open_of(transaction.client);
        let others = own.filter(|it| it.id != transaction.id);
        others.map(|it| it.progress.memory_bytes()).sum()
    }

    pub(crate) fn next_id(&self) -> TransactionId {
        TransactionId(self.issued.fetch_add(1, Ordering::Relaxed) + 1)
    }

    fn add(&self, transaction: &Arc<SessionTransaction>) -> Result<(), Error> {
        let mut table = self.table.lock();
        if !table.admits(transaction.client) {
            return Err(Resource::Transactions.into());
        }
        let session = transaction.session.clone();
        table.by_session.insert(session, transaction.clone());
        table.by_id.insert(transaction.id, transaction.clone());
        self.note_size(&table);
        drop(table);
        self.started.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Removes a transaction from the open transactions. It remains its session's latest
    /// transaction.
    fn close(&self, transaction: &SessionTransaction) {
        self.table.lock().by_id.remove(&transaction.id);
    }

    /// Removes a transaction from the table altogether, so that a retry looks up its outcome in the
    /// replicated state.
    fn forget(&self, transaction: &SessionTransaction) {
        let mut table = self.table.lock();
        table.by_id.remove(&transaction.id);
        let session = &transaction.session;
        if table.by_session.get(session).map(|latest| latest.id) == Some(transaction.id) {
            table.by_session.remove(session);
        }
        self.note_size(&table);
    }

    fn note_size(&self, table: &Table) {
        let known = table.by_session.len() as u64;
        self.known.store(known, Ordering::Relaxed);
    }

    /// Waits at most `patience` for a transaction to end. Returns whether it has ended.
    pub async fn await_end(&self, id: TransactionId, patience: Duration) -> bool {
        let found = self.table.lock().by_id.get(&id).cloned();
        match found {
            Some(open) => self.runtime.timeout(patience, open.ended()).await.is_ok(),
            None if self.is_collection_lock(id) => {
                self.runtime.sleep(patience.min(LOCK_RECHECK_PERIOD)).await;
                !self.is_collection_lock(id)
            }
            None => true,
        }
    }

    /// Whether the transaction `id` may keep its locks for long: it has neither ended nor proposed its
    /// commit, or it is a collection lock.
    pub(crate) fn keeps_locks(&self, id: TransactionId) -> bool {
        let found = self.table.lock().by_id.get(&id).cloned();
        match found {
            Some(transaction) => {
                transaction.ended_at().is_none() && !transaction.is_proposed.load(Ordering::Relaxed)
            }
            None => self.is_collection_lock(id),
        }
    }

    fn is_collection_lock(&self, id: TransactionId) -> bool {
        self.table.lock().collection_locks.contains(&id)
    }
}

/// Aborts the transactions that exceed their lifetime, and removes those that ended a while ago.
/// Called periodically.
pub fn sweep(database: &Arc<Database>) {
    parts::discard_unused(database);
    let transactions = &database.transactions;
    let lifetime = transactions.lifetime();
    for transaction in transactions.open() {
        if database.runtime.since(transaction.began) >= lifetime {
            abort_quietly(database, &transaction);
        }
    }
    let now = database.runtime.now();
    let has_checksum = database.has_checksum();
    let verified = database.node.checksum_status().verified_index;
    let mut table = transactions.table.lock();
    table.by_session.retain(|_, transaction| {
        // The session record does not show that a repeated commit must be verified.
        let awaits_majority = has_checksum
            && transaction.is_verified.load(Ordering::Relaxed)
            && transaction.commit_index.get().copied() > verified;
        let ended = transaction.ended_at();
        awaits_majority
            || ended
                .is_none_or(|ended| now.saturating_duration_since(ended) < ENDED_TRANSACTION_KEPT)
    });
    transactions.note_size(&table);
}

/// Aborts all open transactions after a step-down.
pub fn abort_all(database: &Database) {
    for transaction in database.transactions.open() {
        abort_quietly(database, &transaction);
    }
}

/// Aborts the open transaction of a session that was ended or killed.
pub fn end_session(database: &Database, session: &[u8]) {
    if let Some(transaction) = database.transactions.latest(session) {
        abort_quietly(database, &transaction);
    }
}

/// Aborts a transaction after one of its commands was killed, unless it is committing.
pub fn kill(database: &Database, session: &[u8], number: i64) {
    let latest = database.transactions.latest(session);
    if let Some(transaction) = latest.filter(|latest| latest.number == number) {
        abort_quietly(database, &transaction);
    }
}

/// Aborts the session's open transaction when a retryable write uses a higher number.
pub fn supersede(database: &Database, session: &[u8], number: i64) {
    if let Some(transaction) = database.transactions.latest(session)
        && transaction.number < number
    {
        abort_quietly(database, &transaction);
    }
}

/// Aborts a transaction unless it is committing, in which case the log decides its outcome.
pub fn abort_quietly(database: &Database, transaction: &SessionTransaction) {
    if transaction.abort(aborted(transaction.number), database.runtime.now()) {
        database
            .transactions
            .note_end(transaction, Outcome::Aborted);
        database.node.end_transaction(transaction.id);
        transaction.locks.release();
        database.transactions.close(transaction);
        let cursors = &database.cursors;
        cursors.close_transaction(&transaction.session, transaction.number);
    }
}

/// Opens a transaction on a linearizable snapshot, in place of the session's previous one.
/// `number` must exceed every number that the session has used.
pub async fn begin(
    context: &OperationContext<'_>,
    session: &[u8],
    number: i64,
    owner: Option<Principal>,
) -> Result<Arc<SessionTransaction>, Error> {
    let database = context.database;
    if let Some(latest) = latest_on_leader(database, session)? {
        check_new(number, latest.number)?;
        abort_quietly(database, &latest);
    }
    session_transaction::begin(context, session, number, owner).await
}

/// Returns the open transaction that a statement after the first belongs to. From then on, the
/// transaction cannot restart on a newer snapshot.
pub fn resume(
    database: &Database,
    session: &[u8],
    number: i64,
) -> Result<Arc<SessionTransaction>, Error> {
    match latest_on_leader(database, session)? {
        Some(latest) if latest.number == number => match latest.stage() {
            Stage::Open | Stage::Committing => {
                latest.fix_snapshot();
                Ok(latest)
            }
            Stage::Committed => Err(committed(number)),
            Stage::Ended(_) => Err(aborted(number)),
        },
        Some(latest) if latest.number > number => Err(too_old(number, latest.number)),
        _ => Err(no_such(number)),
    }
}

/// Checks that a new transaction's `number` is greater than the session's `latest` number.
fn check_new(number: i64, latest: i64) -> Result<(), Error> {
    match number.cmp(&latest) {
        std::cmp::Ordering::Greater => Ok(()),
        std::cmp::Ordering::Less => Err(too_old(number, latest)),
        std::cmp::Ordering::Equal => Err(ErrorKind::TransactionNumberUsed(number).into()),
    }
}

fn latest_on_leader(
    database: &Database,
    session: &[u8],
) -> Result<Option<Arc<SessionTransaction>>, Error> {
    if !database.topology.view().is_primary() {
        return Err(ErrorKind::NotLeader.into());
    }
    Ok(database.transactions.latest(session))
}

fn too_old(number: i64, latest: i64) -> Error {
    ErrorKind::TransactionTooOld { number, latest }.into()
}

fn no_such(number: i64) -> Error {
    ErrorKind::NoSuchTransaction(MissingTransaction::Unknown(number)).into()
}

fn aborted(number: i64) -> Error {
    ErrorKind::NoSuchTransaction(MissingTransaction::Aborted(number)).into()
}

fn committed(number: i64) -> Error {
    ErrorKind::TransactionCommitted(number).into()
}

fn write_conflict() -> Error {
    ErrorKind::WriteConflict.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_long_lock_timeout_applies_only_to_collection_locks() {
        let transactions = Transactions::new(crate::testing::runtime());
        let (document, collection) = (transactions.next_id(), transactions.next_id());
        transactions
            .table
            .lock()
            .collection_locks
            .insert(collection);
        for (set, expected) in [
            (0, [0, 0]),
            (20, [20, 20]),
            (5_000, [500, 5_000]),
            (-1, [500, 60_000]),
        ] {
            transactions.set_lock_timeout_ms(set);
            let waits = [document, collection].map(|it| transactions.lock_timeout(it).as_millis());
            assert_eq!(waits, expected, "{set}");
        }
    }
}
