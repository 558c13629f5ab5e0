//! The transactions of this member's clients, by session: begun, gone on with, ended.
//!
//! They live on the primary alone, and in memory. What one has written is the log's from the moment
//! it is committed; until then it is nobody's but its client's. A change of the primary ends all of
//! them, and drivers run them again.
//!
//! - `session_transaction`: one of them, and the stages it goes through.
//! - `statement`: its reads and writes.
//! - `ending`: commit and abort.
//! - `strict`: what makes them as if they had run one after the other.
//! - `report`: what operators are told.

mod ending;
mod report;
mod session_transaction;
mod statement;
mod strict;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use node::TransactionId;
use parking_lot::Mutex;

use super::clients::ClientId;
use super::commands::Command;
use super::dispatch::Invocation;
use super::failure::{Code, Failure, RETRYABLE, TRANSIENT_TRANSACTION};
use super::limits::{
    ENDED_TRANSACTION_KEPT, FEW_TRANSACTIONS, OPEN_TRANSACTIONS_MAX, RESERVED_TRANSACTIONS,
    TRANSACTION_LIFETIME,
};
use super::request::{ReadLevel, Request};
use super::server::{Counters, Server};

pub(crate) use ending::{abort, commit};
pub(crate) use report::totals;
pub(crate) use session_transaction::{SessionTransaction, Stage};
pub(crate) use statement::{execute, view};

/// All transactions of one member.
pub(crate) struct Transactions {
    table: Mutex<Table>,
    issued: AtomicU64,
    lifetime_s: AtomicU64,
    /// Whether the table has any; so that other writes need not look.
    known: AtomicU64,
    pub started: AtomicU64,
    pub committed: AtomicU64,
    pub aborted: AtomicU64,
}

#[derive(Default)]
struct Table {
    /// The latest of each session, also for a while after it has ended.
    by_session: HashMap<Vec<u8>, Arc<SessionTransaction>>,
    /// Those that are open.
    by_id: HashMap<TransactionId, Arc<SessionTransaction>>,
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
    pub(crate) fn new() -> Self {
        Transactions {
            table: Mutex::default(),
            issued: AtomicU64::new(0),
            lifetime_s: AtomicU64::new(TRANSACTION_LIFETIME.as_secs()),
            known: AtomicU64::new(0),
            started: AtomicU64::new(0),
            committed: AtomicU64::new(0),
            aborted: AtomicU64::new(0),
        }
    }

    /// How long one may stay open.
    pub(crate) fn lifetime(&self) -> Duration {
        Duration::from_secs(self.lifetime_s.load(Ordering::Relaxed))
    }

    pub(crate) fn set_lifetime(&self, lifetime: Duration) {
        self.lifetime_s.store(lifetime.as_secs(), Ordering::Relaxed);
    }

    /// Those that are open, in no order.
    pub(crate) fn open(&self) -> Vec<Arc<SessionTransaction>> {
        self.table.lock().by_id.values().cloned().collect()
    }

    /// The latest of a session, if this member still knows it.
    fn latest(&self, session: &[u8]) -> Option<Arc<SessionTransaction>> {
        if self.known.load(Ordering::Relaxed) == 0 {
            return None;
        }
        self.table.lock().by_session.get(session).cloned()
    }

    /// Bytes written by the other open transactions of the same client.
    fn bytes_beside(&self, transaction: &SessionTransaction) -> usize {
        let table = self.table.lock();
        let own = table.open_of(transaction.client);
        let others = own.filter(|it| it.id != transaction.id);
        others.map(|it| it.progress.bytes() as usize).sum()
    }

    fn next_id(&self) -> TransactionId {
        TransactionId(self.issued.fetch_add(1, Ordering::Relaxed) + 1)
    }

    fn add(&self, transaction: &Arc<SessionTransaction>) -> Result<(), Failure> {
        let mut table = self.table.lock();
        if !table.admits(transaction.client) {
            return Err(Failure {
                message: format!(
                    "too many open transactions (limit {OPEN_TRANSACTIONS_MAX}): commit or abort \
                     some, or try again later"
                ),
                ..Failure::overloaded()
            });
        }
        let session = transaction.session.clone();
        table.by_session.insert(session, transaction.clone());
        table.by_id.insert(transaction.id, transaction.clone());
        self.note_size(&table);
        drop(table);
        Counters::add(&self.started, 1);
        Ok(())
    }

    /// It is open no more; its session remembers it.
    fn close(&self, transaction: &SessionTransaction) {
        self.table.lock().by_id.remove(&transaction.id);
    }

    /// Forgets it altogether: what became of it stands in the log.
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

    /// Waits for a transaction's end, at most for `patience`; whether it has ended.
    pub(crate) async fn await_end(&self, id: TransactionId, patience: Duration) -> bool {
        let found = self.table.lock().by_id.get(&id).cloned();
        match found {
            Some(open) => tokio::time::timeout(patience, open.ended()).await.is_ok(),
            None => true,
        }
    }
}

/// Ends what has been open for too long, and forgets what ended a while ago. Called from time to
/// time.
pub(crate) fn sweep(server: &Server) {
    let transactions = &server.transactions;
    let lifetime = transactions.lifetime();
    for transaction in transactions.open() {
        if transaction.began.elapsed() >= lifetime {
            abort_quietly(server, &transaction);
        }
    }
    let now = Instant::now();
    let mut table = transactions.table.lock();
    table.by_session.retain(|_, transaction| {
        let ended = transaction.ended_at();
        ended.is_none_or(|ended| now.saturating_duration_since(ended) < ENDED_TRANSACTION_KEPT)
    });
    transactions.note_size(&table);
}

/// Ends all that are open: this member leads no longer.
pub(crate) fn end_all(server: &Server) {
    for transaction in server.transactions.open() {
        abort_quietly(server, &transaction);
    }
}

/// Ends the open transactions of a session: its client is done with it, or somebody wants it gone.
pub(crate) fn end_session(server: &Server, session: &[u8]) {
    if let Some(transaction) = server.transactions.latest(session) {
        abort_quietly(server, &transaction);
    }
}

/// Ends a transaction one of whose commands was killed, unless it is being committed.
pub(crate) fn kill(server: &Server, session: &[u8], number: i64) {
    let latest = server.transactions.latest(session);
    if let Some(transaction) = latest.filter(|latest| latest.number == number) {
        abort_quietly(server, &transaction);
    }
}

/// A retryable write under a higher number says that the client has given up its transaction.
pub(crate) fn supersede(server: &Server, request: &Request<'_>) {
    let (Some(session), Some(number)) = (request.options.lsid, request.options.txn_number) else {
        return;
    };
    if let Some(transaction) = server.transactions.latest(session)
        && transaction.number < number
    {
        abort_quietly(server, &transaction);
    }
}

/// Ends one, unless it is being committed: whose fate is the log's.
pub(crate) fn abort_quietly(server: &Server, transaction: &SessionTransaction) {
    if transaction.abort(no_such(transaction.number)) {
        Counters::add(&server.transactions.aborted, 1);
        report::note_end(server, transaction, "aborted");
        server.node.end_transaction(transaction.id);
        server.transactions.close(transaction);
        let cursors = &server.cursors;
        cursors.close_transaction(&transaction.session, transaction.number);
    }
}

/// Commands that run in transactions, as in MongoDB.
const ALLOWED: [&str; 14] = [
    "abortTransaction",
    "aggregate",
    "bulkWrite",
    "commitTransaction",
    "create",
    "createIndexes",
    "delete",
    "distinct",
    "find",
    "findAndModify",
    "getMore",
    "insert",
    "killCursors",
    "update",
];

/// Refuses what cannot be part of a transaction, and options that only its ends may have.
pub(crate) fn check(command: &Command, request: &Request<'_>) -> Result<(), Failure> {
    let options = &request.options;
    let invalid = |text: &str| Err(Failure::new(Code::InvalidOptions, text));
    let is_end = is_end(command);
    match options.autocommit {
        None if options.start_transaction.is_some() => {
            return invalid("'startTransaction' needs 'autocommit: false'");
        }
        None if is_end => {
            return Err(Failure::new(
                Code::CommandFailed,
                format!("{} must be run within a transaction", command.name),
            ));
        }
        None => return Ok(()),
        Some(true) => return invalid("Specifying autocommit=true is not allowed."),
        Some(false) => {}
    }
    if options.lsid.is_none() || options.txn_number.is_none() {
        return invalid("'autocommit: false' needs a session ('lsid') and a 'txnNumber'");
    }
    if !ALLOWED.contains(&command.name)
        || (command.name == "aggregate" && request.boolean("explain")?)
    {
        let instead = match command.name {
            "count" => ": aggregate with $group or $count instead",
            _ => "",
        };
        return Err(Failure::new(
            Code::OperationNotSupportedInTransaction,
            format!(
                "Cannot run '{}' in a multi-document transaction{instead}",
                command.name
            ),
        ));
    }
    match options.start_transaction {
        Some(false) => return invalid("Specifying startTransaction=false is not allowed."),
        Some(true) if is_end || command.name == "killCursors" => {
            return Err(Failure::new(
                Code::OperationNotSupportedInTransaction,
                format!("Cannot start a transaction with {}", command.name),
            ));
        }
        None if options.names_read_concern && !is_end => {
            return invalid("Only the first command in a transaction may specify a readConcern");
        }
        _ => {}
    }
    if options.names_write_concern && !is_end {
        return invalid(
            "writeConcern is not allowed within a multi-statement transaction: set it on commitTransaction",
        );
    }
    if let Some(ReadLevel::Available) = options.read_level {
        return invalid(
            "The readConcern level must be either 'local' (default), 'majority', 'snapshot' or 'linearizable' in order to run in a transaction",
        );
    }
    Ok(())
}

/// Whether a command ends transactions.
pub(crate) fn is_end(command: &Command) -> bool {
    matches!(command.name, "commitTransaction" | "abortTransaction")
}

/// The transaction that a statement belongs to; begun, if the statement says so.
pub(crate) async fn enter(invocation: &Invocation<'_>) -> Result<Arc<SessionTransaction>, Failure> {
    let (server, request) = (invocation.server, &invocation.request);
    let options = &request.options;
    let (Some(session), Some(number)) = (options.lsid, options.txn_number) else {
        return Err(no_such(0));
    };
    if !server.topology.view().is_primary() {
        return Err(Failure::not_primary());
    }
    let latest = server.transactions.latest(session);
    if options.start_transaction == Some(true) {
        if let Some(latest) = &latest {
            check_new(number, latest.number)?;
            abort_quietly(server, latest);
        }
        let connection = invocation.session;
        return session_transaction::begin(server, request, session, number, connection).await;
    }
    match latest {
        Some(latest) if latest.number == number => match latest.stage() {
            Stage::Open | Stage::Committing => {
                latest.fix_snapshot();
                Ok(latest)
            }
            Stage::Committed => Err(committed(number)),
            Stage::Ended(_) => Err(no_such(number)),
        },
        Some(latest) if latest.number > number => Err(too_old(number, latest.number)),
        _ => Err(no_such(number)),
    }
}

/// Whether a transaction of this number may begin after the session's latest number.
fn check_new(number: i64, latest: i64) -> Result<(), Failure> {
    match number.cmp(&latest) {
        std::cmp::Ordering::Greater => Ok(()),
        std::cmp::Ordering::Less => Err(too_old(number, latest)),
        std::cmp::Ordering::Equal => Err(Failure::new(
            Code::Location(50911),
            format!(
                "Cannot start a transaction at given transaction number {number}: the session has used that number"
            ),
        )),
    }
}

fn too_old(number: i64, latest: i64) -> Failure {
    Failure::new(
        Code::TransactionTooOld,
        format!(
            "Cannot continue or start transaction {number}: a newer one with txnNumber {latest} has already started on this session"
        ),
    )
}

fn no_such(number: i64) -> Failure {
    Failure::new(
        Code::NoSuchTransaction,
        format!(
            "Given transaction number {number} does not match any in-progress transactions: it was aborted, took too long, or the primary changed; run it again"
        ),
    )
}

fn committed(number: i64) -> Failure {
    Failure::new(
        Code::TransactionCommitted,
        format!("Transaction {number} has been committed"),
    )
}

/// Others have written to what a transaction writes to.
fn write_conflict() -> Failure {
    Failure::new(
        Code::WriteConflict,
        "Write conflict: another client has changed a document of this transaction since it began; run the transaction again",
    )
}

/// A failure with which a transaction has ended. Labels that ask for the same command again would
/// be wrong then: it is the whole transaction that can be run again.
pub(crate) fn fatal(failure: Failure) -> Failure {
    match failure.labels.contains(&RETRYABLE) {
        true => Failure {
            labels: vec![TRANSIENT_TRANSACTION],
            ..failure
        },
        false => failure,
    }
}

/// Whether a driver may run the whole transaction again after this failure.
pub(crate) fn is_transient(failure: &Failure, is_end: bool) -> bool {
    match failure.code {
        Code::WriteConflict
        | Code::LockTimeout
        | Code::SnapshotUnavailable
        | Code::SnapshotTooOld
        // Only a fail point says so.
        | Code::PreparedTransactionInProgress
        | Code::NoSuchTransaction => true,
        _ if failure.labels.contains(&TRANSIENT_TRANSACTION) => true,
        code => !is_end && code.is_retryable_write(),
    }
}
