//! Proposes one command, and maps the outcome to a result that a driver can act on.
//!
//! A write that exceeds its time limit (`maxTimeMS`, `wtimeout`) is abandoned only if nothing has
//! been proposed yet. Once proposed, the write may take effect, so the request waits for the
//! outcome, which is known soon even if the leadership is lost. The reply then reports the outcome,
//! with a `writeConcernError` for the timeout.

mod catalog_gate;
mod claim_queue;
mod hinted;
mod images;
mod proposal;
mod refusals;
pub(crate) mod unevaluated;

pub(crate) use catalog_gate::CatalogGate;
pub(crate) use claim_queue::{ClaimQueues, await_pause};
pub(crate) use images::Images;
pub(crate) use proposal::{Proposal, Proposed};
pub(crate) use refusals::{Refusals, Verdict};

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bson::RawBson;
use node::ProposeOutcome;
use parking_lot::Mutex;
use state_machine::{Command, Namespace, Operation, Reply, WriteCommand};
use writes::{Window, Writer};

use self::claim_queue::ClaimTurn;
use self::images::ImageReservation;
use self::unevaluated::{Attempt, OnLock};
use crate::{
    Acknowledgement, Database, Error, ErrorKind, OperationContext, Resource, Runtime, WriteConcern,
};

/// How long a write waits for its outcome after its deadline. A leader that loses its majority
/// notices within a few election timeouts.
const LATE_OUTCOME_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a write waits for room in the node's queue before it is rejected.
pub(crate) const OVERLOAD_TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const OVERLOAD_PERIOD: Duration = Duration::from_millis(5);
/// How long a write waits for the members to announce their feature levels.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(5);
const ANNOUNCEMENT_PERIOD: Duration = Duration::from_millis(5);
/// How long a write waits for a lock holder before it checks the lock again.
pub(crate) const LOCK_RECHECK_PERIOD: Duration = Duration::from_millis(100);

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
    /// Whether memory has ended one of its entries, so that it takes turns with other large writes.
    pub(crate) needs_entry_turn: AtomicBool,
    pub(crate) image: ImageReservation,
    pub(crate) window: Mutex<Window>,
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

/// Proposes a command as it is, and returns the state machine's reply. Writes of documents go through
/// [`crate::write_path`] instead.
pub async fn propose(database: &Database, command: &Command) -> Result<Reply, Error> {
    propose_as(database, command, None).await
}

/// Proposes a command, after waiting for the transactions that block it. The reply to a write may
/// cover only its start.
pub(crate) async fn propose_as(
    database: &Database,
    command: &Command,
    context: Option<&OperationContext<'_>>,
) -> Result<Reply, Error> {
    let writer = &mut database.pending_writes.writer();
    Box::pin(async {
        let on_lock = OnLock::Return { term: None };
        match unevaluated::attempt(database, command, context, on_lock).await? {
            Attempt::Applied(reply) => Ok(reply),
            Attempt::HeldBy(_) => {
                unevaluated::propose_blocked(database, command, context, writer).await
            }
        }
    })
    .await
}

/// [`await_pause`] for a write to `namespace`, unless the request itself holds the pause.
pub(crate) async fn await_pause_of_others(
    database: &Database,
    namespace: Option<&Namespace>,
    context: Option<&OperationContext<'_>>,
) -> Option<Writer> {
    let namespace =
        namespace.filter(|_| !context.is_some_and(|it| it.write.claim_turn.holds_pause()))?;
    await_pause(&database.pending_writes, namespace).await
}

/// How long a request waits for a transaction before it checks its deadline and its documents again.
pub(crate) fn lock_recheck_period(context: Option<&OperationContext<'_>>) -> Duration {
    let left = context.and_then(OperationContext::remaining);
    left.map_or(LOCK_RECHECK_PERIOD, |left| left.min(LOCK_RECHECK_PERIOD))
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

/// Fails if an evaluation was interrupted, because an interrupted filter reports no match.
pub(crate) fn check_not_cut_short(context: &OperationContext<'_>) -> Result<(), Error> {
    if !context.caller.is_cut_short() {
        return Ok(());
    }
    Err(ended_before(context).unwrap_or_else(|| ErrorKind::Interrupted.into()))
}

/// Applies backpressure: while the engine is behind, writes are delayed instead of rejected.
pub(crate) async fn apply_backpressure(database: &Database, bytes: usize) {
    let rewritten_bytes = || database.pending_writes.total_bytes();
    let delay = database
        .node
        .write_delay(bytes, rewritten_bytes, database.runtime.now());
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

/// Returns the cluster's feature level, once every member has announced its own. The member that
/// bootstraps a cluster does so shortly after its election, and counts as the oldest release until then.
pub(crate) async fn await_announcements(database: &Database) -> u32 {
    let (runtime, mut start) = (&database.runtime, None);
    loop {
        let status = database.node.status();
        let announced = status.feature_level >= node::FEATURE_LEVEL
            || status.membership.members.keys().all(|id| {
                let member = status.member(*id).unwrap_or_default();
                !member.addresses.client.is_empty()
            });
        let mut waited = || runtime.since(*start.get_or_insert_with(|| runtime.now()));
        if announced || waited() >= ANNOUNCEMENT_TIMEOUT {
            return status.feature_level;
        }
        runtime.sleep(ANNOUNCEMENT_PERIOD).await;
    }
}

/// Awaits a request's proposal, past its deadline if necessary, and records whether it was late.
pub(crate) async fn propose_in_time(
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
        let latency = runtime.since(asked);
        context.database.pacer.record_latency(latency);
        if is_overdue(concern, latency) || context.is_out_of_time() {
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

/// The reason why the node keeps rejecting proposals as `Overloaded`.
pub(crate) fn overload(database: &Database) -> Resource {
    if database.node.checksum_status().is_disputed {
        Resource::AgreeingMajority
    } else {
        Resource::Queue
    }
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
    if needs_current_date(write) {
        write.now_ms = write.now_ms.max(wall_ms);
    }
}

fn needs_current_date(write: &WriteCommand) -> bool {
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
    sets_date && !operations.any(needs_old_time)
}

#[cfg(test)]
mod tests;
