//! The members' part in their clients' transactions, as the server plays it: who has which one open, statements that take hold of
//! what they write, and commits that are decided once, whoever waits for them.
//!
//! Each request is a future. Nothing wakes it: it is polled after every step of its member, and dies with the process.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use consensus::LogIndex;
use node::{BlockedWrite, HoldOutcome, Node, ProposeOutcome, TransactionId};
use parking_lot::Mutex;
use platform::Clock;
use state_machine::{
    Command, CommandError, NoOp, Reply, SessionStamp, Snapshot, Transaction, TransactionView,
    WriteReply, WriteSet,
};

use super::clients::ask;
use super::strict::Reads;
use crate::client::{ClientId, End};
use crate::clock::{Micros, SimulatedClock};

/// How long a transaction may stay open.
const LIFETIME: Micros = 8_000_000;
/// How long a writer waits for the transaction that is in its way, before it asks again whether it still is.
const HOLDER_PATIENCE: Micros = 100_000;
/// How often a first statement begins anew behind others.
const FIRST_TRIES_MAX: u32 = 20;

/// Work on a request at a member.
pub(super) type Working<T> = Pin<Box<dyn Future<Output = T>>>;

/// What a request for a transaction comes to.
pub(super) enum Progress {
    /// The workload goes on with this.
    Answered(Option<Reply>),
    /// The client hears of it.
    Ended(End),
    /// Something that must not happen.
    Found(String),
}

/// The transactions of one process's clients.
#[derive(Default)]
pub(super) struct Sessions {
    latest: BTreeMap<ClientId, Arc<SessionTransaction>>,
    issued: u64,
}

/// The latest transaction of a client.
struct SessionTransaction {
    id: TransactionId,
    number: i64,
    began: Micros,
    stage: Mutex<Stage>,
}

enum Stage {
    Open(Box<Work>),
    /// Nothing but the log decides what becomes of it.
    Committing,
    Committed,
    /// Nothing of it will ever take effect.
    Aborted,
    /// The log knows, or will.
    Undecided,
}

struct Work {
    /// The term in which it began, and has to end.
    term: u64,
    transaction: Transaction,
    is_strict: bool,
    /// The client has seen something of it, or it holds documents: it cannot read anew.
    is_settled: bool,
}

impl Work {
    fn new(term: u64, snapshot: Snapshot, is_strict: bool) -> Work {
        Work {
            term,
            transaction: transaction_on(snapshot, is_strict),
            is_strict,
            is_settled: false,
        }
    }
}

fn transaction_on(snapshot: Snapshot, is_strict: bool) -> Transaction {
    match is_strict {
        true => Transaction::strict(snapshot),
        false => Transaction::new(snapshot),
    }
}

impl SessionTransaction {
    /// Whether it may hold documents.
    fn is_open(&self) -> bool {
        matches!(*self.stage.lock(), Stage::Open(_) | Stage::Committing)
    }

    /// Leaves the open stage; `None` if it had left it before.
    fn leave_open(&self, next: Stage) -> Option<Work> {
        let mut stage = self.stage.lock();
        match std::mem::replace(&mut *stage, next) {
            Stage::Open(work) => Some(*work),
            other => {
                *stage = other;
                None
            }
        }
    }

    fn with_work<T>(&self, run: impl FnOnce(&mut Work) -> T) -> Option<T> {
        match &mut *self.stage.lock() {
            Stage::Open(work) => Some(run(work)),
            _ => None,
        }
    }
}

impl Sessions {
    /// What the client's open transaction sees.
    pub fn open(&self, client: ClientId) -> Option<(i64, TransactionView)> {
        let latest = self.latest.get(&client)?;
        let view = latest.with_work(|work| work.transaction.view().clone())?;
        Some((latest.number, view))
    }

    /// The client is told something of its transaction.
    pub fn settle(&self, client: ClientId) {
        if let Some(latest) = self.latest.get(&client) {
            latest.with_work(|work| work.is_settled = true);
        }
    }

    /// Ends the client's transaction, unless it is being committed.
    pub fn abort(&self, client: ClientId, node: &Node) {
        if let Some(latest) = self.latest.get(&client) {
            abort(latest, node);
        }
    }

    /// Ends what has been open for too long.
    pub fn sweep(&self, node: &Node, now: Micros) {
        let old = self.latest.values().filter(|it| it.began + LIFETIME < now);
        old.for_each(|transaction| abort(transaction, node));
    }

    fn next_id(&mut self) -> TransactionId {
        self.issued += 1;
        TransactionId(self.issued)
    }

    fn is_open(&self, id: TransactionId) -> bool {
        let found = self.latest.values().find(|latest| latest.id == id);
        found.is_some_and(|latest| latest.is_open())
    }
}

fn abort(transaction: &SessionTransaction, node: &Node) {
    if transaction.leave_open(Stage::Aborted).is_some() {
        node.end_transaction(transaction.id);
    }
}

/// What work on a request needs of its member.
pub(super) struct MemberHandle {
    pub node: Node,
    pub clock: SimulatedClock,
    pub sessions: Arc<Mutex<Sessions>>,
    pub time: Arc<AtomicU64>,
}

impl MemberHandle {
    /// Proposes a single write, behind the transactions that hold what it writes to. Who makes one has given up the
    /// transaction that it had. The server first splits a blocked command into smaller ones; here it stays whole, because
    /// the workloads check that one log entry is atomic.
    pub async fn propose(self, client: ClientId, command: Command) -> ProposeOutcome {
        self.sessions.lock().abort(client, &self.node);
        let feature_level = self.node.status().feature_level;
        let encoded = command.encode_for(feature_level);
        let encoded = encoded.expect("workloads do with what every release reads");
        let written = WriteSet::of(&command);
        let mut outcome = if self.node.has_open_transactions() {
            ask(|done| {
                self.node
                    .propose_named(encoded.clone(), written.clone(), done)
            })
            .await
        } else {
            ask(|done| self.node.propose(encoded.clone(), done)).await
        };
        while let ProposeOutcome::HeldBy(_) = outcome {
            let snapshot = self.node.reader().snapshot();
            let no_op = NoOp::prove(&command, snapshot, Command::edition(&encoded));
            let write = BlockedWrite {
                written: written.clone(),
                // After a storage fault the process is about to exit.
                no_op: no_op.unwrap_or_default(),
                timeout: Duration::from_micros(HOLDER_PATIENCE),
            };
            outcome = ask(|done| self.node.propose_blocked(encoded.clone(), write, done)).await;
        }
        outcome
    }

    /// Returns when a transaction has ended, or after a while.
    pub(super) async fn await_end(&self, id: TransactionId) {
        let now = || self.time.load(Ordering::Relaxed);
        let until = now() + HOLDER_PATIENCE;
        poll_fn(
            |_| match self.sessions.lock().is_open(id) && now() < until {
                true => Poll::Pending,
                false => Poll::Ready(()),
            },
        )
        .await;
    }

    /// Opens a transaction. `committed` is what somebody knew to be committed when it was asked for.
    pub async fn begin(
        self,
        client: ClientId,
        stamp: SessionStamp,
        is_strict: bool,
        committed: LogIndex,
    ) -> Progress {
        let id = {
            let mut sessions = self.sessions.lock();
            sessions.abort(client, &self.node);
            sessions.next_id()
        };
        let Ok(start) = ask(|done| self.node.begin_transaction(id, done)).await else {
            self.node.end_transaction(id);
            return Progress::Ended(End::Failed);
        };
        let snapshot = self.node.reader().snapshot();
        if snapshot.as_of() < start.read_index.max(committed.0) {
            return Progress::Found(format!(
                "a transaction reads the state as of entry {}, though its read index is {} and {committed} was committed \
                 when it was asked for",
                snapshot.as_of(),
                start.read_index
            ));
        }
        match snapshot.latest_transaction(&stamp.lsid) {
            Ok(Some((latest, _))) if latest >= stamp.txn_number => {
                return Progress::Found(format!(
                    "the session of client {} is at number {latest} before it used {}",
                    client.0, stamp.txn_number
                ));
            }
            Ok(_) => {}
            Err(_) => return Progress::Ended(End::Failed),
        }
        let transaction = SessionTransaction {
            id,
            number: stamp.txn_number,
            began: self.time.load(Ordering::Relaxed),
            stage: Mutex::new(Stage::Open(Box::new(Work::new(
                start.term, snapshot, is_strict,
            )))),
        };
        let mut sessions = self.sessions.lock();
        sessions.latest.insert(client, Arc::new(transaction));
        Progress::Answered(None)
    }

    /// Makes a write a part of the client's open transaction, or ends that.
    pub async fn execute(self, client: ClientId, command: Command) -> Progress {
        let latest = self.sessions.lock().latest.get(&client).cloned();
        let Some(latest) = latest else {
            return Progress::Answered(None);
        };
        let reply = self.write(&latest, command).await;
        if reply.is_none() {
            abort(&latest, &self.node);
        }
        Progress::Answered(reply)
    }

    /// `None`: the transaction cannot go on.
    async fn write(&self, latest: &SessionTransaction, command: Command) -> Option<Reply> {
        let edition = Command::edition_for(self.node.status().feature_level);
        let (executed, read_index, is_settled) = latest.with_work(|work| {
            let read_index = work.transaction.view().read_index();
            (
                work.transaction.execute(command, edition),
                read_index,
                work.is_settled,
            )
        })?;
        // The storage failed, and the process is about to end.
        let executed = executed.ok()?;
        let (reply, written) = (executed.reply.clone(), executed.written.clone());
        if !written.documents.is_empty() || !written.collections.is_empty() {
            let held = self
                .hold(latest.id, Some(read_index), written.clone())
                .await;
            match held {
                HoldOutcome::Held { .. } => {}
                HoldOutcome::HeldBy(_) | HoldOutcome::Changed if !is_settled => {
                    return self.begin_anew(latest, written).await;
                }
                _ => return None,
            }
        }
        latest.with_work(|work| {
            work.is_settled = true;
            work.transaction.keep(executed);
        })?;
        Some(reply)
    }

    /// Takes the documents as soon as they are free, and reads what they are by then. The reply has the write planned again.
    async fn begin_anew(&self, latest: &SessionTransaction, written: WriteSet) -> Option<Reply> {
        for _ in 0..FIRST_TRIES_MAX {
            match self.hold(latest.id, None, written.clone()).await {
                HoldOutcome::Held { .. } => {
                    latest.with_work(|work| {
                        let snapshot = self.node.reader().snapshot();
                        work.transaction = transaction_on(snapshot, work.is_strict);
                        work.is_settled = true;
                    })?;
                    return Some(Reply::Write(WriteReply::default()));
                }
                HoldOutcome::HeldBy(holder) => self.await_end(holder).await,
                _ => return None,
            }
        }
        None
    }

    pub(super) async fn hold(
        &self,
        id: TransactionId,
        read_index: Option<u64>,
        written: WriteSet,
    ) -> HoldOutcome {
        loop {
            let written = written.clone();
            match ask(|done| self.node.hold_documents(id, read_index, written, done)).await {
                HoldOutcome::Pending { .. } => {}
                outcome => return outcome,
            }
        }
    }

    /// Commits the client's transaction, or tells what became of it.
    pub async fn commit(
        self,
        client: ClientId,
        stamp: SessionStamp,
        committed: LogIndex,
    ) -> Progress {
        let latest = self.sessions.lock().latest.get(&client).cloned();
        let Some(latest) = latest.filter(|latest| latest.number == stamp.txn_number) else {
            return self.look_up(stamp, committed).await;
        };
        let number = stamp.txn_number;
        if let Some(work) = latest.leave_open(Stage::Committing) {
            let stage = self.decide(latest.id, work, stamp).await;
            *latest.stage.lock() = stage;
        }
        // Or somebody has asked for the same before.
        let progress = poll_fn(|_| {
            Poll::Ready(match *latest.stage.lock() {
                Stage::Open(_) | Stage::Committing => return Poll::Pending,
                Stage::Committed => Progress::Answered(Some(Reply::Committed)),
                Stage::Aborted => Progress::Answered(Some(lost(number))),
                Stage::Undecided => Progress::Ended(End::Unknown),
            })
        });
        let progress = progress.await;
        if matches!(progress, Progress::Ended(_)) {
            // Who asks next is answered from the log.
            let mut sessions = self.sessions.lock();
            sessions
                .latest
                .retain(|_, other| !Arc::ptr_eq(other, &latest));
        }
        progress
    }

    async fn decide(&self, id: TransactionId, work: Work, stamp: SessionStamp) -> Stage {
        let commit = work
            .transaction
            .commit(stamp, work.term, self.clock.wall_ms());
        let encoded = match commit {
            Ok(Some(commit)) => {
                let feature_level = self.node.status().feature_level;
                Command::CommitTransaction(commit)
                    .encode_for(feature_level)
                    .ok()
            }
            Ok(None) => {
                self.node.end_transaction(id);
                return Stage::Committed;
            }
            Err(_) => None,
        };
        let Some(encoded) = encoded else {
            self.node.end_transaction(id);
            return Stage::Aborted;
        };
        let mut reads = Reads::of(&work.transaction);
        loop {
            let encoded = encoded.clone();
            let condition = reads.as_ref().map(Reads::condition);
            let outcome = ask(|done| self.node.propose_commit(id, encoded, condition, done)).await;
            if let (ProposeOutcome::CheckAgain { log_end }, Some(reads)) = (&outcome, &mut reads)
                && reads
                    .are_still_so(self, id, &work.transaction, *log_end)
                    .await
            {
                continue;
            }
            return match outcome {
                ProposeOutcome::Applied { reply, .. } => match reply {
                    Reply::Committed => Stage::Committed,
                    _ => Stage::Aborted,
                },
                ProposeOutcome::HeldBy(holder) => {
                    self.await_end(holder).await;
                    continue;
                }
                ProposeOutcome::NotLeader { .. } | ProposeOutcome::Unknown => Stage::Undecided,
                ProposeOutcome::TransactionOvertaken => Stage::Aborted,
                ProposeOutcome::Overloaded
                | ProposeOutcome::CheckAgain { .. }
                | ProposeOutcome::DiskFull { .. }
                | ProposeOutcome::Stopping => {
                    self.node.end_transaction(id);
                    Stage::Aborted
                }
            };
        }
    }

    /// What the replicated state knows of a transaction that this process does not.
    async fn look_up(&self, stamp: SessionStamp, committed: LogIndex) -> Progress {
        let asked_in = self.node.status().term;
        let Ok(index) = ask(|done| self.node.read_index(done)).await else {
            return Progress::Ended(End::Failed);
        };
        if index < committed.0 {
            return Progress::Found(format!(
                "a commit is looked up as of entry {index}, though {committed} was committed when it was asked for"
            ));
        }
        let snapshot = self.node.reader().snapshot();
        let status = self.node.status();
        let number = stamp.txn_number;
        Progress::Answered(Some(match snapshot.latest_transaction(&stamp.lsid) {
            Ok(Some((latest, true))) if latest == number => Reply::Committed,
            // Deposed meanwhile, it was told by its successor what to read: there the commit may be on its way.
            Ok(_) if !status.writable || status.term != asked_in => {
                return Progress::Ended(End::Failed);
            }
            Ok(_) => lost(number),
            Err(_) => return Progress::Ended(End::Failed),
        }))
    }
}

fn lost(number: i64) -> Reply {
    Reply::Failed(CommandError::TransactionLost(number))
}
