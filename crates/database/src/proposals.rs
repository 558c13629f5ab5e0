//! Proposes one command, and maps the outcome to a result that a driver can act on.
//!
//! A write that exceeds its time limit (`maxTimeMS`, `wtimeout`) is abandoned only if nothing has
//! been proposed yet. Once proposed, the write may take effect, so the request waits for the
//! outcome, which is known soon even if the leadership is lost. The reply then reports the outcome,
//! with a `writeConcernError` for the timeout.
//!
//! A "not primary" error is delayed until `hello` reports the same, or drivers would immediately
//! retry on this member.

mod blocked_writers;
mod catalog_gate;
mod claim_queue;
mod evaluation;
mod gates;
mod hinted;
mod proposal;
mod request_watch;

pub(crate) use blocked_writers::{BlockedWriters, Waiter};
pub(crate) use catalog_gate::CatalogGate;
pub(crate) use claim_queue::ClaimQueues;
pub(crate) use evaluation::{RandomSeeds, check_not_cut_short, pending_bytes_max};
pub(crate) use proposal::Proposal;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bson::RawBson;
use node::{BlockedWrite, ProposeOutcome, Term, TransactionId};
use parking_lot::Mutex;
use state_machine::{
    Command, FEATURE_LEVEL_RESULTS, FEATURE_LEVEL_TIMING, NoOp, Operation, Reply, Window,
    WriteCommand, WriteSet,
};

use self::claim_queue::ClaimTurn;
use self::gates::Gates;
use self::request_watch::RequestWatch;
use crate::runtime::ask;
use crate::{
    Acknowledgement, Database, Error, ErrorKind, OperationContext, Resource, Runtime, WriteConcern,
    cluster_time,
};

/// How long a write waits for its outcome after its deadline. A leader that loses its majority
/// notices within a few election timeouts.
const LATE_OUTCOME_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a write waits for room in the node's queue before it is rejected.
pub(crate) const OVERLOAD_TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const OVERLOAD_PERIOD: Duration = Duration::from_millis(5);
/// How often an evaluated write restarts its `OVERLOAD_TIMEOUT` because apply is making progress.
/// With the growing backoff, this adds about half a minute of waiting.
const EVALUATED_OVERLOADS_MAX: u32 = 100;
/// How long a write waits for the members to announce their feature levels.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(5);
const ANNOUNCEMENT_PERIOD: Duration = Duration::from_millis(5);
/// How long a write waits for a lock holder before it checks the lock again.
pub(crate) const LOCK_RECHECK_PERIOD: Duration = Duration::from_millis(100);
/// How long a write is retried while the node rejects it but the topology still shows a primary.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(5);

/// One request's part in the turns of large writes (`write_path::large_entries`).
#[derive(Debug, Default)]
pub(crate) struct EntryTurn {
    /// Whether memory has ended one of its entries.
    pub is_needed: AtomicBool,
    pub is_held: AtomicBool,
}

/// The progress of one request's writes.
#[derive(Debug, Default)]
pub struct WriteProgress {
    /// Whether anything was proposed.
    has_proposed: AtomicBool,
    /// Whether an outcome is pending or must be reported, even after the deadline.
    pub(crate) owes_answer: AtomicBool,
    /// Whether an outcome arrived after its time limit.
    is_late: AtomicBool,
    /// Whether one of the request's statements failed.
    is_refused: AtomicBool,
    /// The log index of the request's last entry; 0 if that is not known.
    last_index: AtomicU64,
    /// The first such index that was known.
    first_index: AtomicU64,
    /// Whether the request repeats a commit that had the write concern [`crate::VERIFIED`].
    pub(crate) repeats_verified_commit: AtomicBool,
    pub(crate) claim_turn: ClaimTurn,
    pub(crate) entry_turn: EntryTurn,
    pub(crate) watch: RequestWatch,
    window: Mutex<Window>,
}

impl WriteProgress {
    /// Records a proposal that other code made on behalf of the request.
    pub fn note_proposed(&self) {
        self.note_applied(0);
    }

    /// Records that the request's entry at `index` is applied.
    pub(crate) fn note_applied(&self, index: u64) {
        self.has_proposed.store(true, Ordering::Relaxed);
        self.last_index.store(index, Ordering::Relaxed);
        if self.first_index().is_none() {
            self.first_index.store(index, Ordering::Relaxed);
        }
    }

    pub(crate) fn first_index(&self) -> Option<u64> {
        Some(self.first_index.load(Ordering::Relaxed)).filter(|index| *index > 0)
    }

    /// Whether the request must be verified, whatever its write concern. Drivers replace `w` with
    /// `"majority"` when they repeat a commit.
    pub fn repeats_verified_commit(&self) -> bool {
        self.repeats_verified_commit.load(Ordering::Relaxed)
    }

    /// Declares that the request checks its own deadline from now on, so that [`finish_late`] waits
    /// for its result instead of abandoning it.
    pub fn promise_answer(&self) {
        self.owes_answer.store(true, Ordering::Relaxed);
    }

    /// The log index of the request's last entry, if it has one and that is known.
    pub fn last_index(&self) -> Option<u64> {
        Some(self.last_index.load(Ordering::Relaxed)).filter(|index| *index > 0)
    }

    /// Whether the request has proposed anything, even if apply then rejected it.
    pub fn has_proposed(&self) -> bool {
        self.has_proposed.load(Ordering::Relaxed)
    }

    pub(crate) fn note_refused(&self) {
        self.is_refused.store(true, Ordering::Relaxed);
    }

    /// Whether one of the request's statements failed.
    pub fn is_refused(&self) -> bool {
        self.is_refused.load(Ordering::Relaxed)
    }

    /// Whether the write took effect after `maxTimeMS` or `wtimeout` had expired.
    pub fn is_late(&self) -> bool {
        self.is_late.load(Ordering::Relaxed)
    }
}

/// Keeps awaiting an operation whose deadline has passed, if it has proposed a write, because the
/// outcome will be known soon. Otherwise fails with a time limit error.
pub async fn finish_late<T>(
    runtime: &Runtime,
    progress: &WriteProgress,
    running: impl Future<Output = T>,
) -> Result<T, Error> {
    if !progress.owes_answer.load(Ordering::Relaxed) {
        return Err(ErrorKind::TimeLimit.into());
    }
    let finished = runtime.timeout(LATE_OUTCOME_TIMEOUT, running).await;
    finished.map_err(|_| ErrorKind::TimeLimitAfterProposal.into())
}

/// Proposes a command and returns the state machine's reply.
pub async fn propose(database: &Database, command: &Command) -> Result<Reply, Error> {
    match propose_noting(database, command, None, OnLock::Return { term: None }).await? {
        Attempt::Applied(reply) => Ok(reply),
        Attempt::Blocked(_) => {
            let mut waiter = database.blocked_writers.waiter();
            propose_blocked(database, command, None, &mut waiter).await
        }
    }
}

/// Proposes a command that was blocked by a transaction's lock, and retries until the lock is
/// released. `waiter` then keeps transactions from the documents until it is dropped.
pub(crate) async fn propose_blocked(
    database: &Database,
    command: &Command,
    context: Option<&OperationContext<'_>>,
    waiter: &mut Waiter<'_>,
) -> Result<Reply, Error> {
    let _queued = database.queue.writer();
    let mut command = command.clone();
    loop {
        if let Command::Write(write) = &mut command {
            refresh_current_date(write, database.runtime.wall_ms());
        }
        match propose_noting(database, &command, context, OnLock::Wait).await? {
            Attempt::Applied(reply) => return Ok(reply),
            Attempt::Blocked(None) => {}
            // The entry will be stale once the lock is released, so it cannot wait in the node's
            // core. Wait here, and then build it again.
            Attempt::Blocked(Some((holder, documents))) => {
                let left = context.and_then(OperationContext::remaining);
                let timeout =
                    left.map_or(LOCK_RECHECK_PERIOD, |left| left.min(LOCK_RECHECK_PERIOD));
                waiter.wait(database, holder, documents, timeout).await;
            }
        }
    }
}

/// The non-error outcome of a proposal.
pub(crate) enum Attempt {
    Applied(Reply),
    /// A transaction holds a lock on one of the documents. Includes the lock holder and the
    /// documents' hashes if the caller, rather than the node's core, has to wait.
    Blocked(Option<(TransactionId, Vec<u64>)>),
}

impl Attempt {
    pub(crate) fn into_reply(self) -> Option<Reply> {
        match self {
            Attempt::Applied(reply) => Some(reply),
            Attempt::Blocked(_) => None,
        }
    }
}

/// Whether the leader evaluates writes and replicates their results. Otherwise the log carries the
/// statements, and every member evaluates them.
pub(crate) fn replicates_results(database: &Database) -> bool {
    database.feature_level() >= FEATURE_LEVEL_RESULTS
}

/// The behavior of a proposal that touches a locked document.
#[derive(Clone, Copy)]
pub(crate) enum OnLock {
    /// Returns at once. Only such a proposal can be restricted to a term.
    Return { term: Option<Term> },
    /// Waits up to [`LOCK_RECHECK_PERIOD`] for the lock, unless the command is a no-op.
    Wait,
}

pub(crate) async fn propose_noting(
    database: &Database,
    command: &Command,
    context: Option<&OperationContext<'_>>,
    on_lock: OnLock,
) -> Result<Attempt, Error> {
    await_announcements(database).await;
    let feature_level = database.feature_level();
    let filled = match command {
        Command::Write(write) if feature_level < FEATURE_LEVEL_RESULTS => {
            cluster_time::catch_up_unless_locked(database).await;
            database
                .node
                .reader()
                .fill_timestamps(write)
                .map(Command::Write)
        }
        _ => None,
    };
    let command = filled.as_ref().unwrap_or(command);
    let (mut start, mut last_applied, mut overloads) = (None, None, 0);
    let mut term = match on_lock {
        OnLock::Return { term } => term,
        OnLock::Wait => None,
    };
    let gates = Gates {
        database,
        command,
        context,
        on_lock,
    };
    let mut evaluation = (feature_level >= FEATURE_LEVEL_RESULTS && command.needs_evaluation())
        .then(|| evaluation::Attempts::new(gates, feature_level));
    term = term.or(evaluation.as_ref().and_then(|it| it.term()));
    loop {
        let encoded = match (&evaluation, command) {
            (Some(_), _) => Vec::new(),
            (None, command) => command.encode_for(feature_level)?,
        };
        if let Some(failure) = context.and_then(ended_before) {
            return Err(failure);
        }
        let bytes = match command {
            Command::Write(write) if evaluation.is_some() => write.approximate_bytes(),
            _ => encoded.len(),
        };
        apply_backpressure(database, bytes).await;
        let passed = gates.pass().await?;
        cluster_time::catch_up(database).await;
        if changes_catalog(command) && feature_level < FEATURE_LEVEL_TIMING {
            cluster_time::mark(database).await;
        }
        let (asked_in, outcome) = if let Some(evaluation) = &mut evaluation {
            let Some(proposed) = evaluation.submit(term, passed).await? else {
                continue;
            };
            let outcome = propose_in_time(context, proposed.outcome.wait()).await;
            let Some(outcome) = evaluation.resolve(proposed.outcomes, outcome) else {
                continue;
            };
            (proposed.asked_in, outcome)
        } else {
            let _passed = passed;
            let blocked = blocked_write(database, command, &encoded, context, on_lock)?;
            let gate = &database.catalog_gate;
            let _passage = match gate.enter(database, command, feature_level).await {
                Ok(passage) => passage,
                Err(error) => return Ok(Attempt::Applied(Reply::Failed(error))),
            };
            let asked_in = database.topology.view();
            if let Some(write) = hinted::restricted(command) {
                match Box::pin(hinted::prepare(database, write, feature_level, term)).await? {
                    Ok(proposing) => (asked_in, propose_in_time(context, proposing).await),
                    Err(outcome) => (asked_in, outcome),
                }
            } else {
                let encoded = cluster_time::timed(database, encoded);
                let proposing = propose_once(database, command, encoded, blocked, term);
                (asked_in, propose_in_time(context, proposing).await)
            }
        };
        // Timeouts are measured from the first rejection, because the evaluation before it may take
        // arbitrarily long.
        let waited = |start: &mut Option<_>| {
            let runtime = &database.runtime;
            runtime.since(*start.get_or_insert_with(|| runtime.now()))
        };
        match outcome {
            ProposeOutcome::Applied { reply, .. } => return Ok(Attempt::Applied(reply)),
            ProposeOutcome::Stopping => return Err(ErrorKind::ShuttingDown.into()),
            ProposeOutcome::Unknown => {
                database.topology.settle(&asked_in).await;
                return Err(ErrorKind::OutcomeUnknown.into());
            }
            ProposeOutcome::NotLeader { .. } if term.is_some_and(|it| it.0 != asked_in.term) => {
                return Err(ErrorKind::NotLeader.into());
            }
            ProposeOutcome::NotLeader { .. } => {
                database.topology.settle(&asked_in).await;
                if !database.topology.view().is_primary() || waited(&mut start) >= REFUSAL_TIMEOUT {
                    return Err(ErrorKind::NotLeader.into());
                }
            }
            ProposeOutcome::HeldBy(holder) => {
                let hashes = match evaluation {
                    Some(evaluation) => Some(evaluation.into_documents()),
                    None if waits_in_core(command) => None,
                    None => Some(WriteSet::of(command).into_hashes()),
                };
                return Ok(Attempt::Blocked(hashes.map(|it| (holder, it))));
            }
            ProposeOutcome::TransactionOvertaken | ProposeOutcome::CheckAgain { .. } => {
                return Err(unexpected_outcome());
            }
            ProposeOutcome::TooLarge(error) => return Err(error.into()),
            ProposeOutcome::DiskFull { what } => return Err(ErrorKind::DiskFull(what).into()),
            ProposeOutcome::Overloaded => {
                // A small entry can cause much work for apply, so an evaluated write restarts its
                // timeout while apply makes progress. It also backs off, because each attempt costs
                // another evaluation.
                let applied = Some(database.applied_index());
                if evaluation.is_some()
                    && overloads < EVALUATED_OVERLOADS_MAX
                    && std::mem::replace(&mut last_applied, applied) < applied
                {
                    (start, overloads) = (None, overloads + 1);
                }
                if waited(&mut start) >= OVERLOAD_TIMEOUT {
                    return Err(overload(database).into());
                }
                let _queued = database.queue.writer();
                database
                    .runtime
                    .sleep(OVERLOAD_PERIOD * overloads.max(1))
                    .await;
            }
        }
    }
}

/// Whether an unevaluated command can be appended unchanged after a wait for a lock. A catalog
/// change would keep its earlier time, and a restore to a time during the wait would replay it.
fn waits_in_core(command: &Command) -> bool {
    !changes_catalog(command) && hinted::restricted(command).is_none()
}

/// Builds the data that the node's core needs to queue an unevaluated command behind a lock.
/// Returns `None` unless the command is to wait there.
fn blocked_write(
    database: &Database,
    command: &Command,
    encoded: &[u8],
    context: Option<&OperationContext<'_>>,
    on_lock: OnLock,
) -> Result<Option<BlockedWrite>, Error> {
    if !(matches!(on_lock, OnLock::Wait) && waits_in_core(command)) {
        return Ok(None);
    }
    let (snapshot, edition) = (database.local_snapshot(), Command::edition(encoded));
    let left = context.and_then(OperationContext::remaining);
    let prove = || NoOp::prove(command, snapshot, edition);
    Ok(Some(BlockedWrite {
        written: WriteSet::of(command),
        no_op: database.runtime.blocking(true, prove)?,
        timeout: left.map_or(LOCK_RECHECK_PERIOD, |left| left.min(LOCK_RECHECK_PERIOD)),
    }))
}

/// Whether the command changes collections or indexes. Such commands have no planning time.
fn changes_catalog(command: &Command) -> bool {
    matches!(
        command,
        Command::CreateCollection { .. }
            | Command::ModifyCollection { .. }
            | Command::DropCollection { .. }
            | Command::DropDatabase { .. }
            | Command::RenameCollection { .. }
            | Command::PublishCollection { .. }
            | Command::CreateIndexes { .. }
            | Command::StartIndexBuild { .. }
            | Command::IndexBuildFinish { .. }
            | Command::DropIndexes { .. }
            | Command::ChangeSearchIndexes { .. }
    )
}

/// Returns the error to report if the request has timed out or was killed before its proposal.
pub(crate) fn ended_before(context: &OperationContext<'_>) -> Option<Error> {
    let ended = match context.is_out_of_time() {
        true => ErrorKind::TimeLimit,
        false if context.caller.is_killed() => ErrorKind::Interrupted,
        false => return None,
    };
    Some(Error::from(ended).before_any_write())
}

/// Applies backpressure: while the engine is behind, writes are delayed instead of rejected.
pub(crate) async fn apply_backpressure(database: &Database, bytes: usize) {
    let delay = database.node.write_delay(bytes, database.runtime.now());
    if delay.is_zero() {
        return;
    }
    let _queued = database.queue.writer();
    database.runtime.sleep(delay).await;
    let micros = u64::try_from(delay.as_micros()).unwrap_or(u64::MAX);
    database
        .throttled_micros
        .fetch_add(micros, Ordering::Relaxed);
}

/// Waits until every member has announced its feature level. The member that bootstraps a cluster
/// announces its level shortly after its election, and counts as the oldest release until then.
pub(crate) async fn await_announcements(database: &Database) {
    let give_up = database.runtime.now() + ANNOUNCEMENT_TIMEOUT;
    loop {
        let status = database.node.status();
        let announced = status.feature_level >= node::FEATURE_LEVEL
            || status.membership.members.keys().all(|id| {
                let member = status.member(*id).unwrap_or_default();
                !member.addresses.client.is_empty()
            });
        if announced || database.runtime.now() >= give_up {
            return;
        }
        database.runtime.sleep(ANNOUNCEMENT_PERIOD).await;
    }
}

/// Awaits a request's proposal, past its deadline if necessary, and records whether it was late.
async fn propose_in_time(
    context: Option<&OperationContext<'_>>,
    proposing: impl Future<Output = ProposeOutcome>,
) -> ProposeOutcome {
    let Some(context) = context else {
        return proposing.await;
    };
    let (progress, runtime) = (&context.write, &context.database.runtime);
    let owed_before = progress.owes_answer.swap(true, Ordering::Relaxed);
    let asked = runtime.now();
    let outcome = proposing.await;
    if let ProposeOutcome::Applied { index, .. } = outcome {
        progress.note_applied(index);
        let concern = &context.write_concern;
        if is_overdue(concern, runtime.since(asked)) || context.is_out_of_time() {
            progress.is_late.store(true, Ordering::Relaxed);
        }
    }
    progress.owes_answer.store(owed_before, Ordering::Relaxed);
    outcome
}

/// Whether a write that was acknowledged after `taken` has missed its `wtimeout`.
fn is_overdue(concern: &WriteConcern, taken: Duration) -> bool {
    let limit = concern.timeout_ms.filter(|ms| *ms > 0);
    match concern.w {
        // This member has applied the write, which already satisfies `w: 0` and `w: 1`.
        Acknowledgement::Members(0 | 1) => false,
        _ => limit.is_some_and(|ms| taken > Duration::from_millis(ms)),
    }
}

async fn propose_once(
    database: &Database,
    command: &Command,
    encoded: Vec<u8>,
    blocked: Option<BlockedWrite>,
    term: Option<Term>,
) -> ProposeOutcome {
    let node = &database.node;
    let _in_flight = match command {
        Command::Write(write) => Some(
            database
                .pending_writes
                .register_statements(&write.namespace),
        ),
        _ => None,
    };
    let outcome = ask(|done| {
        if let Some(write) = blocked {
            return node.propose_blocked(encoded, write, done);
        }
        let written = node.has_open_transactions().then(|| WriteSet::of(command));
        match (term, written) {
            (Some(term), written) => node.propose_in_term(term, encoded, written, done),
            (None, Some(written)) => node.propose_named(encoded, written, done),
            (None, None) => node.propose(encoded, done),
        }
    });
    outcome.await.unwrap_or(ProposeOutcome::Unknown)
}

/// The reason why the node keeps rejecting proposals as `Overloaded`.
pub(crate) fn overload(database: &Database) -> Resource {
    if database.node.checksum_status().is_disputed {
        Resource::AgreeingMajority
    } else {
        Resource::Queue
    }
}

/// The error for an outcome that only a transaction's commit can have.
fn unexpected_outcome() -> Error {
    Error::internal("a non-transactional write was rejected as a transaction commit")
}

/// The internal error for a reply that does not match its command.
pub fn unexpected(reply: &Reply) -> Error {
    Error::internal(format!(
        "unexpected reply from the state machine: {reply:?}"
    ))
}

/// Advances the command's time to `wall_ms`, so that `$currentDate` does not store a time from
/// before a wait. Below feature level 9, `$$NOW` reads the same time, so a command that may use it
/// is left unchanged: its candidate documents were chosen with the old time.
pub(crate) fn refresh_current_date(write: &mut WriteCommand, wall_ms: i64) {
    const NOW: &[u8] = b"$$NOW";
    let reads_now = |bytes: &[u8]| bytes.windows(NOW.len()).any(|window| window == NOW);
    let mut operations = write.statements.iter().map(|it| &it.operation);
    let sets_date = operations.clone().any(|operation| {
        matches!(operation, Operation::Update { update: RawBson::Document(update), .. }
            if update.get_document("$currentDate").is_ok())
    });
    let needs_old_time = |operation: &Operation| match operation {
        Operation::Insert { .. } => false,
        Operation::Delete { filter, .. } => reads_now(filter.as_bytes()),
        Operation::Update { filter, update, .. } => {
            reads_now(filter.as_bytes())
                || update.as_array().is_some_and(|it| reads_now(it.as_bytes()))
        }
    };
    if sets_date && !operations.any(needs_old_time) {
        write.now_ms = write.now_ms.max(wall_ms);
    }
}

#[cfg(test)]
mod tests;
