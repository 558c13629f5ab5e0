//! Writes: drives a plan through the log, and turns how a proposal ended into what a driver can act
//! on.
//!
//! A write whose time is up (`maxTimeMS`, `wtimeout`) is given up only while nothing of it was
//! proposed. After that it may take effect, so its outcome is waited for: it is known within
//! moments, also when the lead is lost. The reply then tells it, with a `writeConcernError` that
//! says it came late.
//!
//! Never reports a change of leadership that drivers cannot see: an answer that says "not primary"
//! waits until `hello` says so too, or drivers would come straight back.

mod parts;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bson::oid::ObjectId;
use bson::{RawBson, RawDocumentBuf, Timestamp, rawdoc};
use document::DocumentError;
use node::{BlockedWrite, ProposeOutcome};
use query::Interrupt;
use query::write::{Environment, Step, WriteOutcome, WritePlanner};
use state_machine::{
    Command, FormatTooNew, Image, Namespace, NoOp, Operation, Reply, Statement, StatementResult,
    Upsert, WriteCommand, WriteSet, WriteTerms,
};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::batches::{long, remaining};
use super::claim_queue::{Admission, ClaimTurn};
use super::dispatch::Invocation;
use super::failure::{Code, Failure, RETRYABLE};
use super::read_point;
use super::request::{Acknowledgement, WriteConcern};
use super::server::{Counters, Server, wall_ms};
use super::topology::{Topology, View};
use super::transactions;
use parts::Parts;

/// How long a refused proposal waits for the topology to say why.
const SETTLE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the outcome of a write is waited for after its time. A member that loses its majority
/// notices within a few election timeouts.
const LATE_OUTCOME_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a write waits for a place in the node's queue before it is turned away.
pub(super) const OVERLOAD_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const OVERLOAD_PERIOD: Duration = Duration::from_millis(5);
/// How long a write waits for the members to say what they read.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(5);
const ANNOUNCEMENT_PERIOD: Duration = Duration::from_millis(5);
/// How long a write waits for a transaction that holds a document, before it asks again whether it
/// does.
pub(super) const HOLDER_PATIENCE: Duration = Duration::from_millis(100);
/// By how much the time in the log may be behind when a collection is changed.
const TIME_AGE_MAX_MS: i64 = 1_000;
/// How long a member that says it leads may refuse proposals.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Gives timestamps to documents that ask for the current time.
#[derive(Debug, Default)]
pub(crate) struct Timestamps(AtomicU64);

impl Timestamps {
    /// The second, and how many there were in it; greater than all before.
    fn next(&self, now_ms: i64) -> Timestamp {
        let second = u32::try_from(now_ms / 1_000).unwrap_or_default();
        let least = u64::from(second) << 32 | 1;
        let after = |last: u64| least.max(last + 1);
        let last = self
            .0
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |last| {
                Some(after(last))
            });
        let next = after(last.unwrap_or_else(|last| last));
        Timestamp {
            time: (next >> 32) as u32,
            increment: next as u32,
        }
    }
}

/// How far the writing of one request has come.
#[derive(Debug, Default)]
pub(crate) struct WriteProgress {
    /// Something was proposed.
    has_proposed: AtomicBool,
    /// An outcome is open, or has to be told.
    owes_answer: AtomicBool,
    /// An outcome came after its time.
    is_late: AtomicBool,
    /// A statement was refused.
    is_refused: AtomicBool,
    claim_turn: ClaimTurn,
}

impl WriteProgress {
    /// Something was proposed elsewhere, on behalf of the request.
    pub(crate) fn note_proposed(&self) {
        self.has_proposed.store(true, Ordering::Relaxed);
    }

    /// Whether the request has come to change anything, or to be refused by what is stored.
    pub(crate) fn has_proposed(&self) -> bool {
        self.has_proposed.load(Ordering::Relaxed)
    }

    fn note_refused(&self) {
        self.is_refused.store(true, Ordering::Relaxed);
    }

    /// Whether one of its statements was refused.
    pub(crate) fn is_refused(&self) -> bool {
        self.is_refused.load(Ordering::Relaxed)
    }

    /// Whether its effect came after `maxTimeMS` or `wtimeout`.
    pub(crate) fn is_late(&self) -> bool {
        self.is_late.load(Ordering::Relaxed)
    }
}

/// Goes on with a command whose `maxTimeMS` has passed, if it has proposed something: its outcome
/// is known soon.
pub(crate) async fn finish_late<T>(
    progress: &WriteProgress,
    running: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    if !progress.owes_answer.load(Ordering::Relaxed) {
        return Err(Failure::max_time_expired());
    }
    timeout(LATE_OUTCOME_TIMEOUT, running)
        .await
        .unwrap_or_else(|_| {
            Err(Failure::new(
                Code::MaxTimeMSExpired,
                "operation exceeded time limit; the write may still be applied",
            ))
        })
}

/// Proposes a command of a client, and notes when its time passes meanwhile; what is a part of a
/// transaction stays with that.
pub(crate) async fn propose_for(
    invocation: &Invocation<'_>,
    command: &Command,
) -> Result<Reply, Failure> {
    match try_propose_for(invocation, command).await? {
        Some(reply) => Ok(reply),
        None => propose_blocked(invocation.server, command, Some(invocation)).await,
    }
}

/// [`propose_for`] without waiting for locks: `None` if a transaction blocks the command.
async fn try_propose_for(
    invocation: &Invocation<'_>,
    command: &Command,
) -> Result<Option<Reply>, Failure> {
    if command.is_about_access() {
        return Err(Failure::new(
            Code::Unauthorized,
            "users and roles can only be changed with user management commands such as \
             createUser, updateUser and createRole",
        ));
    }
    if let Some(transaction) = &invocation.transaction {
        let outcome = transactions::execute(invocation, transaction, command).await;
        // `killOp` has ended the transaction. The driver must not hear that it can run it again.
        return match invocation.session.operation.is_killed() {
            true => Err(Failure::interrupted()),
            false => outcome.map(Some),
        };
    }
    propose_noting(invocation.server, command, Some(invocation), OnLock::Return).await
}

/// Proposes a command and returns the state machine's reply.
pub(crate) async fn propose(server: &Server, command: &Command) -> Result<Reply, Failure> {
    match propose_noting(server, command, None, OnLock::Return).await? {
        Some(reply) => Ok(reply),
        None => propose_blocked(server, command, None).await,
    }
}

/// Proposes a command that a transaction has blocked, as soon as that is possible.
async fn propose_blocked(
    server: &Server,
    command: &Command,
    invocation: Option<&Invocation<'_>>,
) -> Result<Reply, Failure> {
    let _queued = server.queue.writer();
    let mut command = command.clone();
    loop {
        if let Command::Write(write) = &mut command {
            parts::refresh_current_date(write);
        }
        if let Some(reply) = propose_noting(server, &command, invocation, OnLock::Wait).await? {
            return Ok(reply);
        }
    }
}

/// What a proposal does when it names a locked document.
#[derive(Clone, Copy)]
enum OnLock {
    Return,
    /// Waits up to [`HOLDER_PATIENCE`], unless it changes nothing.
    Wait,
}

/// Writes one document of the server's own, on behalf of a request.
pub(crate) async fn write_one(
    invocation: &Invocation<'_>,
    namespace: Namespace,
    operation: Operation,
) -> Result<(), Failure> {
    let command = Command::Write(WriteCommand {
        namespace,
        session: None,
        ordered: true,
        now_ms: wall_ms(),
        terms: WriteTerms::default(),
        statements: vec![Statement {
            statement_id: 0,
            operation,
        }],
    });
    let reply = propose(invocation.server, &command).await?;
    invocation.write.note_proposed();
    match reply {
        Reply::Failed(error) => Err(error.into()),
        Reply::Write(mut reply) => match reply.results.pop() {
            Some((_, StatementResult::Failed(error))) => Err(error.into()),
            _ => Ok(()),
        },
        other => Err(unexpected(&other)),
    }
}

/// Puts a document in place of the one with this `_id`, if there is one.
pub(crate) fn replacement(id: &str, document: RawDocumentBuf) -> Operation {
    Operation::Update {
        filter: rawdoc! { "_id": id },
        update: RawBson::Document(document),
        array_filters: Vec::new(),
        candidates: Vec::new(),
        multi: false,
        upsert: Some(Upsert { generated_id: None }),
        image: Image::None,
    }
}

/// `None` if a transaction blocks the command.
async fn propose_noting(
    server: &Server,
    command: &Command,
    invocation: Option<&Invocation<'_>>,
    on_lock: OnLock,
) -> Result<Option<Reply>, Failure> {
    await_announcements(server).await;
    let feature_level = server.node.status().feature_level;
    let start = Instant::now();
    loop {
        let encoded = command.encode_for(feature_level).map_err(upgrade_first)?;
        if let Some(failure) = invocation.and_then(ended_before) {
            return Err(failure);
        }
        take_turn(server, encoded.len()).await;
        let unpaused = await_claims(server, command, invocation, on_lock).await;
        let ended = || invocation.and_then(ended_before);
        let admitted = server.fsync_lock.admit(server, ended).await?;
        if changes_catalog(command) {
            mark_time(server).await;
        }
        let blocked = match on_lock {
            OnLock::Return => None,
            OnLock::Wait => {
                let (snapshot, edition) =
                    (server.node.reader().snapshot(), Command::edition(&encoded));
                let left = invocation.and_then(remaining).unwrap_or(Duration::MAX);
                Some(BlockedWrite {
                    written: WriteSet::of(command),
                    no_op: long(true, || NoOp::prove(command, snapshot, edition))?,
                    timeout: HOLDER_PATIENCE.min(left),
                })
            }
        };
        let asked_in = server.topology.view();
        let proposing = propose_once(server, command, encoded, blocked);
        let outcome = match invocation {
            Some(invocation) => propose_in_time(invocation, proposing).await,
            None => proposing.await,
        };
        drop((admitted, unpaused));
        match outcome {
            ProposeOutcome::Applied { reply, .. } => return Ok(Some(reply)),
            ProposeOutcome::Stopping => return Err(Failure::shutting_down()),
            ProposeOutcome::Unknown => {
                settle(&server.topology, &asked_in).await;
                return Err(Failure::outcome_unknown());
            }
            ProposeOutcome::NotLeader { .. } => {
                settle(&server.topology, &asked_in).await;
                if !server.topology.view().is_primary() || start.elapsed() >= REFUSAL_TIMEOUT {
                    return Err(Failure::not_primary());
                }
            }
            ProposeOutcome::HeldBy(_) => return Ok(None),
            ProposeOutcome::TransactionOvertaken | ProposeOutcome::CheckAgain { .. } => {
                return Err(unexpected_outcome());
            }
            ProposeOutcome::DiskFull { what } => return Err(Failure::out_of_disk_space(what)),
            ProposeOutcome::Overloaded => {
                if start.elapsed() >= OVERLOAD_TIMEOUT {
                    return Err(Failure::overloaded());
                }
                let _queued = server.queue.writer();
                sleep(OVERLOAD_PERIOD).await;
            }
        }
    }
}

/// Waits while another request's claim has paused the collection. A write that waits for a lock
/// must neither hold nor delay a pause, which would block the commit that releases the lock.
async fn await_claims(
    server: &Server,
    command: &Command,
    invocation: Option<&Invocation<'_>>,
    on_lock: OnLock,
) -> Admission {
    let turn = invocation.map(|it| &it.write.claim_turn);
    match (on_lock, command) {
        (OnLock::Wait, _) => turn.into_iter().for_each(ClaimTurn::release),
        (OnLock::Return, Command::Write(write)) if !turn.is_some_and(ClaimTurn::holds_pause) => {
            return server
                .claims
                .admit(std::slice::from_ref(&write.namespace))
                .await;
        }
        (OnLock::Return, _) => {}
    }
    Admission::new()
}

/// Whether it changes collections or indexes, for which it does not say when it was planned.
fn changes_catalog(command: &Command) -> bool {
    matches!(
        command,
        Command::CreateCollection { .. }
            | Command::ModifyCollection { .. }
            | Command::DropCollection { .. }
            | Command::DropDatabase { .. }
            | Command::RenameCollection { .. }
            | Command::CreateIndexes { .. }
            | Command::DropIndexes { .. }
    )
}

/// Puts the time into the log if it is older there: whoever watches is told that a collection was
/// changed when the last command was planned that says its own time.
async fn mark_time(server: &Server) {
    let now_ms = wall_ms();
    let is_recent = |ms: i64| now_ms.saturating_sub(ms) < TIME_AGE_MAX_MS;
    if server.node.written_ms().is_some_and(is_recent) {
        return;
    }
    let mark = Command::time_mark(now_ms);
    // Older members do without.
    if let Ok(encoded) = mark.encode_for(server.node.status().feature_level) {
        // The change itself is told what is in its way.
        propose_once(server, &mark, encoded, None).await;
    }
}

/// Why a request is of no use any more of which nothing was proposed.
fn ended_before(invocation: &Invocation<'_>) -> Option<Failure> {
    let ended = match is_out_of_time(invocation) {
        true => Failure::max_time_expired(),
        false if invocation.session.operation.is_killed() => Failure::interrupted(),
        false => return None,
    };
    Some(Failure {
        nothing_written: true,
        ..ended
    })
}

/// Waits for a writer's turn: while the engine has more before it than it should, writers take turns
/// instead of being turned away.
pub(super) async fn take_turn(server: &Server, bytes: usize) {
    let delay = server.node.write_delay(bytes, std::time::Instant::now());
    if delay.is_zero() {
        return;
    }
    let _queued = server.queue.writer();
    sleep(delay).await;
    let micros = u64::try_from(delay.as_micros()).unwrap_or(u64::MAX);
    Counters::add(&server.counters.throttled_micros, micros);
}

/// Returns once every member has said what it reads. Whoever founds a cluster does so a moment
/// after it leads, and counts as the oldest version until then.
async fn await_announcements(server: &Server) {
    let give_up = Instant::now() + ANNOUNCEMENT_TIMEOUT;
    loop {
        let status = server.node.status();
        let announced = status.feature_level >= node::FEATURE_LEVEL
            || status.membership.members.keys().all(|id| {
                let member = status.member(*id).unwrap_or_default();
                !member.addresses.client.is_empty()
            });
        if announced || Instant::now() >= give_up {
            return;
        }
        sleep(ANNOUNCEMENT_PERIOD).await;
    }
}

/// The answer to a command that some member could not read.
pub(super) fn upgrade_first(FormatTooNew { needed, present }: FormatTooNew) -> Failure {
    Failure::new(
        Code::CommandNotSupported,
        format!(
            "this operation needs feature level {needed} and a member has {present}: upgrade \
             every member first (cstore status --json shows each member's level)"
        ),
    )
}

/// Proposes for a request, which owes its client an answer from then on.
async fn propose_in_time(
    invocation: &Invocation<'_>,
    proposing: impl Future<Output = ProposeOutcome>,
) -> ProposeOutcome {
    let progress = &invocation.write;
    let owed_before = progress.owes_answer.swap(true, Ordering::Relaxed);
    let asked = Instant::now();
    let outcome = proposing.await;
    if let ProposeOutcome::Applied { .. } = outcome {
        progress.has_proposed.store(true, Ordering::Relaxed);
        let concern = &invocation.request.options.write_concern;
        if is_overdue(concern, asked.elapsed()) || is_out_of_time(invocation) {
            progress.is_late.store(true, Ordering::Relaxed);
        }
    }
    progress.owes_answer.store(owed_before, Ordering::Relaxed);
    outcome
}

/// Whether a write that was acknowledged after so long has missed its `wtimeout`.
fn is_overdue(concern: &WriteConcern, taken: Duration) -> bool {
    let limit = concern.timeout_ms.filter(|ms| *ms > 0);
    match concern.w {
        // The first member to apply it is this one.
        Acknowledgement::Members(0 | 1) => false,
        _ => limit.is_some_and(|ms| taken > Duration::from_millis(ms)),
    }
}

async fn propose_once(
    server: &Server,
    command: &Command,
    encoded: Vec<u8>,
    blocked: Option<BlockedWrite>,
) -> ProposeOutcome {
    let (sender, receiver) = oneshot::channel();
    let done = Box::new(move |outcome| {
        // The writer may have given up: its time limit passed.
        let _ = sender.send(outcome);
    });
    match blocked {
        Some(write) => server.node.propose_blocked(encoded, write, done),
        None if server.node.has_open_transactions() => {
            let written = WriteSet::of(command);
            server.node.propose_named(encoded, written, done);
        }
        None => server.node.propose(encoded, done),
    }
    receiver.await.unwrap_or(ProposeOutcome::Unknown)
}

/// Waits, briefly, until the topology no longer calls this member the primary of the term it was
/// refused in. `asked_in` is the view from before the question: a refusal by a member that was no
/// primary then needs no explanation, though it may have become one meanwhile.
pub(crate) async fn settle(topology: &Topology, asked_in: &View) {
    if !asked_in.is_primary() {
        return;
    }
    let mut views = topology.subscribe();
    let changed = views.wait_for(|view| !view.is_primary() || view.term != asked_in.term);
    // Still primary: the refusal was a passing one.
    let _ = timeout(SETTLE_TIMEOUT, changed).await;
}

/// Only the end of a transaction is answered so.
fn unexpected_outcome() -> Failure {
    Failure::new(
        Code::InternalError,
        "a non-transactional write was rejected as a transaction commit",
    )
}

/// Runs a plan to its end.
pub(crate) async fn run(
    invocation: &Invocation<'_>,
    planner: WritePlanner,
) -> Result<WriteOutcome, Failure> {
    run_after(invocation, planner, false).await
}

/// Runs a plan to its end, after others of the same request that may have changed something.
pub(crate) async fn run_after(
    invocation: &Invocation<'_>,
    planner: WritePlanner,
    anything_applied: bool,
) -> Result<WriteOutcome, Failure> {
    let outcome = run_steps(invocation, planner, anything_applied).await;
    invocation.write.claim_turn.release();
    outcome
}

async fn run_steps(
    invocation: &Invocation<'_>,
    mut planner: WritePlanner,
    mut anything_applied: bool,
) -> Result<WriteOutcome, Failure> {
    let server = invocation.server;
    let mut searching = false;
    let at_most_once = invocation.request.options.txn_number.is_some();
    // Nothing of a transaction lasts before its end.
    let lasts = invocation.transaction.is_none();
    anything_applied &= lasts;
    if anything_applied {
        invocation.write.owes_answer.store(true, Ordering::Relaxed);
    }
    loop {
        // Looking for candidates may take long; naming documents does not.
        let step = if searching {
            tokio::task::block_in_place(|| next_step(server, &mut planner))
        } else {
            next_step(server, &mut planner)
        };
        if let Some(transaction) = &invocation.transaction
            && planner.has_results()
        {
            transaction.fix_snapshot();
        }
        // A search that could not go on has not found all that it should.
        if searching && invocation.session.operation.is_cut_short() {
            return Err(match anything_applied {
                true => after_a_part(Failure::interrupted(), at_most_once),
                false => Failure::interrupted(),
            });
        }
        let claim_turn = &invocation.write.claim_turn;
        claim_turn.release_unless_claiming(&planner);
        let done = match step {
            Ok(Step::Finished) => {
                let outcome = planner.outcome();
                if outcome.errors().next().is_some() {
                    invocation.write.note_refused();
                }
                return Ok(outcome);
            }
            Ok(_) if anything_applied && is_out_of_time(invocation) => {
                Err(Failure::max_time_expired())
            }
            Ok(Step::NeedSnapshot) => {
                searching = true;
                if lasts {
                    claim_turn.wait(&server.claims, &mut planner).await;
                }
                let view = read_point::planning_view(invocation).await;
                view.map(|view| planner.snapshot(&*view))
            }
            Ok(Step::Propose(command)) => {
                let mut parts = Parts::default();
                let proposed = parts.propose(invocation, &mut planner, command).await;
                let reply = parts.into_reply();
                anything_applied |= lasts && reply.is_some();
                planner.applied(Reply::Write(reply.unwrap_or_default()))?;
                proposed
            }
            Err(failure) => Err(failure),
        };
        match done {
            Ok(()) => {}
            // What was done is told, and which statements were not reached.
            Err(failure) if anything_applied && failure.code == Code::MaxTimeMSExpired => {
                let error = DocumentError::location(failure.code.number(), failure.message);
                planner.give_up(&error.into());
                return Ok(planner.outcome());
            }
            Err(failure) if anything_applied => return Err(after_a_part(failure, at_most_once)),
            Err(failure) => return Err(failure),
        }
    }
}

fn is_out_of_time(invocation: &Invocation<'_>) -> bool {
    remaining(invocation).is_some_and(|left| left.is_zero())
}

/// A failure that came after a part of the command was applied. To run the command again is safe
/// only where the session remembers that part: otherwise nothing may invite the driver to it.
fn after_a_part(mut failure: Failure, at_most_once: bool) -> Failure {
    failure.nothing_written = false;
    if !at_most_once {
        failure.labels.retain(|label| *label != RETRYABLE);
    }
    failure
}

fn next_step(server: &Server, planner: &mut WritePlanner) -> Result<Step, Failure> {
    planner.set_edition(Command::edition_for(server.node.status().feature_level));
    let now_ms = wall_ms();
    let mut environment = Environment {
        now_ms,
        generate_id: &mut ObjectId::new,
        next_timestamp: &mut || server.timestamps.next(now_ms),
    };
    planner.next(&mut environment).map_err(|error| Failure {
        nothing_written: true,
        ..error.into()
    })
}

/// A reply of another command's kind: a defect, reported as such.
pub(crate) fn unexpected(reply: &Reply) -> Failure {
    Failure::new(
        Code::InternalError,
        format!("unexpected reply from the state machine: {reply:?}"),
    )
}

/// Stops work when the request's time is up. For work that ends with the request.
pub(crate) fn interrupt(invocation: &Invocation<'_>) -> Interrupt {
    let operation = &invocation.session.operation;
    operation.control_within(remaining(invocation)).interrupt()
}

#[cfg(test)]
mod tests;
