//! One transaction, from its first statement on.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use node::{ReadError, TransactionId, TransactionStart};
use query_language::resources::MemoryShare;
use state_machine::{Snapshot, Transaction, TransactionView};
use tokio::sync::{Mutex, oneshot, watch};

use super::report::Progress;
use super::{check_new, no_such};
use crate::mongo_wire::clients::ClientId;
use crate::mongo_wire::connection::Session;
use crate::mongo_wire::failure::{Code, Failure};
use crate::mongo_wire::limits::TRANSACTION_MEMORY_BYTES_MAX;
use crate::mongo_wire::request::{ReadLevel, Request};
use crate::mongo_wire::security::Login;
use crate::mongo_wire::server::{Server, index_of, wall_ms};

/// How far a transaction is. It only goes on from one to a later one.
#[derive(Debug, Clone)]
pub(crate) enum Stage {
    /// Statements may follow.
    Open,
    /// Its end is on its way to the log: nothing but the log decides what becomes of it.
    Committing,
    /// All of it is there.
    Committed,
    /// Nothing of it will ever be there; or, if the failure says so, nobody here knows.
    Ended(Failure),
}

/// The latest transaction of a session.
pub(crate) struct SessionTransaction {
    pub id: TransactionId,
    pub session: Vec<u8>,
    pub number: i64,
    pub began: Instant,
    pub began_ms: i64,
    pub progress: Progress,
    /// The user who began it.
    pub owner: Option<Arc<Login>>,
    /// The client whose limits it counts against.
    pub client: ClientId,
    /// No statement has a result yet, so the first may still restart on a newer snapshot.
    may_restart: AtomicBool,
    stage: watch::Sender<(Stage, Option<Instant>)>,
    /// `None` once it has ended. Held by the statement that runs.
    pub(super) work: Mutex<Option<Work>>,
}

/// The right to move a transaction to a newer snapshot. At most one is issued per transaction.
pub(super) struct Restart(());

/// What an open transaction has done.
pub(super) struct Work {
    /// The term in which it began, and has to end.
    pub term: u64,
    pub transaction: Transaction,
    /// What it holds, of the memory that sorts and groups have.
    pub memory: MemoryShare,
    /// What it has read must still be so when it ends.
    is_strict: bool,
}

impl SessionTransaction {
    /// What its commands call it.
    pub(crate) fn name(&self) -> (Vec<u8>, i64) {
        (self.session.clone(), self.number)
    }

    pub(crate) fn stage(&self) -> Stage {
        self.stage.borrow().0.clone()
    }

    /// From now on the transaction keeps its snapshot. Every command after the first calls this on
    /// entry, so only the first has to say when one of its statements has a result.
    pub(crate) fn fix_snapshot(&self) {
        self.may_restart.store(false, Ordering::SeqCst);
    }

    /// Fixes the snapshot for everyone but the caller, if it was not fixed before.
    pub(super) fn take_restart(&self) -> Option<Restart> {
        self.may_restart
            .swap(false, Ordering::SeqCst)
            .then_some(Restart(()))
    }

    /// When it came to its end, if it has.
    pub(super) fn ended_at(&self) -> Option<Instant> {
        self.stage.borrow().1
    }

    /// Returns once it has ended.
    pub(super) async fn ended(&self) -> Stage {
        let mut stages = self.stage.subscribe();
        let ended = stages.wait_for(|(_, ended)| ended.is_some()).await;
        ended.map_or(Stage::Ended(no_such(self.number)), |stage| stage.0.clone())
    }

    /// Goes from the open stage to a later one; false if it is not open.
    fn leave_open(&self, next: Stage) -> bool {
        self.stage.send_if_modified(|(stage, ended)| {
            let is_open = matches!(stage, Stage::Open);
            if is_open {
                *ended = (!matches!(next, Stage::Committing)).then(Instant::now);
                *stage = next;
            }
            is_open
        })
    }

    /// Ends it with this answer to whatever comes later, unless it has ended or is being committed.
    pub(super) fn abort(&self, failure: Failure) -> bool {
        let is_aborted = self.leave_open(Stage::Ended(failure));
        // A statement that still runs gives it up itself.
        if is_aborted && let Ok(mut work) = self.work.try_lock() {
            *work = None;
        }
        is_aborted
    }

    /// From here on nobody can abort it; false if somebody has, or has asked for the same before.
    pub(super) fn begin_commit(&self) -> bool {
        self.leave_open(Stage::Committing)
    }

    pub(super) fn finish_commit(&self, stage: Stage) {
        self.stage.send_replace((stage, Some(Instant::now())));
    }

    /// Runs a statement on it, after others that still run.
    pub(super) async fn with_work<T>(
        &self,
        run: impl AsyncFnOnce(&mut Work) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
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

    /// What it sees.
    pub(crate) async fn view(&self) -> Result<TransactionView, Failure> {
        self.with_work(async |work| Ok(work.transaction.view().clone()))
            .await
    }
}

impl Work {
    fn new(server: &Server, term: u64, snapshot: Snapshot, is_strict: bool) -> Work {
        let pool = Arc::clone(&server.query_memory);
        Work {
            term,
            transaction: transaction_on(snapshot, is_strict),
            is_strict,
            memory: MemoryShare::new(Some(pool), TRANSACTION_MEMORY_BYTES_MAX),
        }
    }

    /// Reads a newer state, as if nothing had been done yet.
    pub(super) fn restart(&mut self, _: Restart, snapshot: Snapshot) {
        self.transaction = transaction_on(snapshot, self.is_strict);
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
    server: &Server,
    request: &Request<'_>,
    session: &[u8],
    number: i64,
    connection: &Session,
) -> Result<Arc<SessionTransaction>, Failure> {
    let id = server.transactions.next_id();
    // Ended again if the client does not wait for it.
    let guard = EndUnlessKept {
        server,
        id: Some(id),
    };
    let start = start(server, id).await?;
    let snapshot = snapshot(server, request, start)?;
    if let Some((latest, _)) = server
        .node
        .reader()
        .snapshot()
        .latest_transaction(session)?
    {
        check_new(number, latest)?;
    }
    let is_strict = server.settings.strict_transactions
        || request.options.read_level == Some(ReadLevel::Linearizable);
    let work = Work::new(server, start.term, snapshot, is_strict);
    let transaction = Arc::new(SessionTransaction {
        id,
        session: session.to_vec(),
        number,
        began: Instant::now(),
        began_ms: wall_ms(),
        progress: Progress::default(),
        owner: connection.login(),
        client: connection.client_id(),
        may_restart: AtomicBool::new(request.options.at_cluster_time.is_none()),
        stage: watch::channel((Stage::Open, None)).0,
        work: Mutex::new(Some(work)),
    });
    server.transactions.add(&transaction)?;
    guard.keep();
    Ok(transaction)
}

struct EndUnlessKept<'a> {
    server: &'a Server,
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
            self.server.node.end_transaction(id);
        }
    }
}

async fn start(server: &Server, id: TransactionId) -> Result<TransactionStart, Failure> {
    let (sender, receiver) = oneshot::channel();
    server.node.begin_transaction(
        id,
        Box::new(move |start| {
            // The client may have left.
            let _ = sender.send(start);
        }),
    );
    match receiver.await.unwrap_or(Err(ReadError::Stopping)) {
        Ok(start) => Ok(start),
        Err(ReadError::NoLeader) => Err(Failure::not_primary()),
        Err(ReadError::Overloaded) => Err(Failure::overloaded()),
        Err(ReadError::Stopping) => Err(Failure::shutting_down()),
    }
}

/// The newest state, or that of the time which the client asks for.
fn snapshot(
    server: &Server,
    request: &Request<'_>,
    start: TransactionStart,
) -> Result<Snapshot, Failure> {
    let reader = server.node.reader();
    let options = &request.options;
    let newest = reader.snapshot();
    let later = options.after_cluster_time.or(options.at_cluster_time);
    if later.is_some_and(|time| index_of(time) > newest.as_of().max(start.read_index)) {
        return Err(Failure::new(
            Code::InvalidOptions,
            "the readConcern timestamp is greater than the current clusterTime",
        ));
    }
    let Some(time) = options.at_cluster_time else {
        return Ok(newest);
    };
    reader.snapshot_at(index_of(time))?.ok_or_else(|| {
        Failure::new(
            Code::SnapshotTooOld,
            "Read timestamp is older than the oldest available timestamp",
        )
    })
}
