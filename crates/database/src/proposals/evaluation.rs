//! Evaluates a write on the leader until its results are applied. This is the retry loop of writes, in
//! which they wait for `fsyncLock`, for memory, for pauses, for latches and for transactions.
//! [`state_machine::Writer`] does the evaluation itself.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use node::{MemoryBudget, ProposalKind, Term};
use query_language::resources::{LockedWork, Shortage};
use state_machine::limits::DOCUMENT_BYTES_MAX;
use state_machine::{
    Command, Evaluation, EvaluationOptions, LatchKey, Outcomes, Reply, Reservation,
    StatementResult, Watch, WriteSet, Writer,
};
use tokio::sync::RwLockReadGuard;

use super::proposal::{Proposal, Proposed};
use super::refusals::{Refusals, Verdict};
use super::{
    LOCK_RECHECK_PERIOD, OVERLOAD_PERIOD, Subject, apply_backpressure, await_pause_of_others,
    ended_before, lock_recheck_period, propose_in_time,
};
use crate::runtime::wake_signal;
use crate::{Database, Error, ErrorKind, OperationContext, Runtime, cluster_time, read_point};

/// How often other writes may invalidate the evaluation of a claim (see `claim_queue`) before the
/// claim is treated as stale. It is then planned again, which eventually pauses those writers.
const CLAIM_EVALUATIONS_MAX: u32 = 8;

/// After this many wasted evaluations, a write protects the next one: it keeps `fsyncLock` from
/// beginning, or reserves its documents against transactions.
const WASTED_EVALUATIONS_MAX: u32 = 2;
/// The minimum of the memory limit for pending writes: enough for two documents of the maximum
/// size.
const PENDING_BYTES_MIN: usize = 2 * DOCUMENT_BYTES_MAX;

/// What the searches of an entry depend on.
#[derive(Default)]
pub(crate) struct Basis {
    /// The term to which the entry is restricted, if any.
    pub term: Option<Term>,
    /// The writes that were proposed since before the first search. A watch sees only this member's
    /// proposals, so it is complete only within `term`.
    pub watch: Option<Watch>,
}

/// The attempts to get one entry into the log.
struct Attempts<'a> {
    database: &'a Database,
    subject: Subject<'a>,
    context: Option<&'a OperationContext<'a>>,
    basis: Basis,
    writer: &'a mut Writer,
    /// The query memory that is used while latches are held.
    latched: LockedWork,
    /// Whether the write was admitted since it last released its latches.
    is_admitted: bool,
    /// Set if it has waited for a pause, and so precedes the next one.
    unpaused: Option<Writer>,
    /// The admission by `fsyncLock`, if it is held during the evaluation.
    unlocked: Option<Unlocked<'a>>,
    refusals: Refusals<'a>,
    /// The number of evaluations that other writes have invalidated.
    invalidated: u32,
    /// The number of evaluations that were discarded because of `fsyncLock`.
    denied: u32,
    /// The hashes of the documents that the last entry has read, if an earlier one was invalidated.
    documents: Vec<u64>,
}

/// Keeps `fsyncLock` from beginning; `None` on a locked member that no longer leads.
type Unlocked<'a> = Option<RwLockReadGuard<'a, ()>>;

/// The result of one evaluation.
enum Step<'a> {
    Queued(Proposed, Outcomes, Unlocked<'a>),
    Busy(LatchKey),
    Held(LatchKey),
    OutOfMemory(Shortage),
    /// There is no memory for the result of a `findAndModify`, which has this size.
    LargeImage(usize),
    Outdated,
    /// `fsyncLock` has begun during the evaluation.
    Locked,
    /// Timestamps were taken before the entries of earlier leaders were applied.
    Behind,
}

/// Returns the reply to the command, or to as much of a write as one entry has applied. `writer` then has
/// no latches, but a reservation if the first statement is stale after a wait.
pub(crate) async fn propose(
    database: &Database,
    mut subject: Subject<'_>,
    context: Option<&OperationContext<'_>>,
    basis: Basis,
    writer: &mut Writer,
) -> Result<Reply, Error> {
    let bytes = match &mut subject {
        Subject::Write(planner) => planner.take_new_bytes(),
        Subject::Command(Command::Write(write)) => write.approximate_bytes(),
        Subject::Command(_) => 0,
    };
    apply_backpressure(database, bytes).await;
    let mut attempts = Attempts {
        database,
        subject,
        context,
        basis,
        writer,
        latched: LockedWork::default(),
        is_admitted: false,
        unpaused: None,
        unlocked: None,
        denied: 0,
        refusals: Refusals::of_evaluated_write(database),
        invalidated: 0,
        documents: Vec::new(),
    };
    let reply = attempts.run().await;
    attempts.release();
    let first = match &reply {
        Ok(Reply::Write(reply)) => reply.results.first(),
        _ => None,
    };
    match first {
        Some((_, StatementResult::Stale)) => attempts.writer.weaken_reservations(),
        _ => attempts.writer.cancel_reservations(),
    }
    reply
}

impl<'a> Attempts<'a> {
    async fn run(&mut self) -> Result<Reply, Error> {
        let database = self.database;
        loop {
            self.admit().await?;
            let asked_in = database.topology.view();
            match database.runtime.query(|| self.evaluate())? {
                Step::Queued(proposed, outcomes, unlocked) => {
                    let unpaused = self.unpaused.take();
                    self.release();
                    let outcome = proposed.start(database).wait();
                    self.end_watch();
                    let outcome = propose_in_time(self.context, outcome).await;
                    drop((unpaused, unlocked));
                    match self
                        .refusals
                        .judge(outcome, &asked_in, self.basis.term)
                        .await?
                    {
                        Verdict::Applied(reply) => match self.resolve(outcomes, reply) {
                            Some(reply) => return Ok(reply),
                            None => self.note_unapplied(),
                        },
                        // Only a write that began below feature level 9 holds documents outside the lock
                        // table.
                        Verdict::HeldBy(holder) => {
                            let _queued = database.queue.writer();
                            self.release_claim_turn();
                            self.writer.cancel_reservations();
                            self.refusals.await_end(holder, self.context).await;
                            self.refusals.forget();
                        }
                        // Another evaluation would only be rejected too.
                        Verdict::Again => {
                            while database.node.is_stalled() {
                                self.check_not_ended()?;
                                self.refusals.back_off().await?;
                            }
                        }
                    }
                }
                Step::Busy(latch) => self.await_latch(latch).await?,
                Step::Held(key) => self.await_holder(key).await,
                // The operation that holds the memory may need these latches, or wait for a pause.
                Step::OutOfMemory(shortage) => {
                    self.writer.release();
                    (self.unpaused, self.unlocked) = (None, None);
                    self.release_claim_turn();
                    if let Err(error) = self.latched.wait(shortage) {
                        self.check_not_ended()?;
                        return Err(Error::from(error).before_any_write());
                    }
                }
                Step::LargeImage(bytes) => Box::pin(self.await_image_memory(bytes)).await,
                Step::Outdated => self.invalidated += 1,
                Step::Locked => {
                    self.release();
                    self.denied += 1;
                }
                Step::Behind => {
                    self.release();
                    read_point::leader_snapshot(database).await?;
                }
            }
        }
    }

    /// Waits until an evaluation may begin.
    async fn admit(&mut self) -> Result<(), Error> {
        let database = self.database;
        self.check_not_ended()?;
        if !std::mem::replace(&mut self.is_admitted, true) {
            let (namespace, context) = (self.subject.namespace(), self.context);
            self.unpaused = await_pause_of_others(database, namespace, context).await;
            let ended = || context.and_then(ended_before);
            let unlocked = database.fsync_lock.admit(database, ended).await?;
            cluster_time::catch_up(database).await;
            self.unlocked = Some(unlocked).filter(|_| self.denied >= WASTED_EVALUATIONS_MAX);
        }
        while database.pending_writes.bytes() > pending_bytes_max(database.config.memory) {
            let _queued = database.queue.writer();
            database.runtime.sleep(OVERLOAD_PERIOD).await;
            self.check_not_ended()?;
        }
        Ok(())
    }

    /// Transactions do not wait for latches, so their commits could invalidate a slow write forever.
    fn note_unapplied(&mut self) {
        self.invalidated += 1;
        if self.invalidated >= WASTED_EVALUATIONS_MAX {
            self.writer.reserve(&self.documents, Reservation::Firm);
        }
    }

    /// Releases everything that others may wait for, except for a reservation.
    fn release(&mut self) {
        self.writer.release();
        (self.latched, self.is_admitted) = (LockedWork::default(), false);
        (self.unpaused, self.unlocked) = (None, None);
    }

    fn evaluate(&mut self) -> Result<Step<'a>, Error> {
        let (database, context, subject) = (self.database, self.context, &mut self.subject);
        let (writer, latched) = (&mut *self.writer, &mut self.latched);
        let reader = database.node.reader();
        let watch =
            (self.basis.watch.as_ref()).filter(|_| self.invalidated < CLAIM_EVALUATIONS_MAX);
        let has_turn =
            context.is_some_and(|it| it.write.entry_turn.is_held.load(Ordering::Relaxed));
        let options = EvaluationOptions {
            watch,
            wall_ms: Some(&|| database.runtime.wall_ms()),
            window: context
                .map(|it| *it.write.window.lock())
                .unwrap_or_default(),
            bytes_max: (!has_turn).then(|| pending_bytes_max(database.config.memory)),
            is_privileged: self.unpaused.is_some()
                || self.unlocked.is_some()
                || context.is_some_and(|it| it.write.claim_turn.holds_pause()),
        };
        let evaluated = match latched.run(|| subject.evaluate(database, writer, &reader, options)) {
            (Err(error), _) => {
                context.map_or(Ok(()), check_not_cut_short)?;
                return Err(error);
            }
            (Ok(_), Some(shortage)) => return Ok(Step::OutOfMemory(shortage)),
            (Ok(Evaluation::Busy(latch)), None) => return Ok(Step::Busy(latch)),
            (Ok(Evaluation::Held(key)), None) => return Ok(Step::Held(key)),
            (Ok(Evaluation::Ready(evaluated)), None) => evaluated,
        };
        context.map_or(Ok(()), check_not_cut_short)?;
        let image_bytes = evaluated.outcomes().image_bytes();
        if context.is_some_and(|it| !database.images.try_reserve(&it.write.image, image_bytes)) {
            return Ok(Step::LargeImage(image_bytes));
        }
        let (status, last_timestamp) = (database.node.status(), evaluated.last_timestamp());
        let filled_in = last_timestamp.map(|it| Term(it.term));
        if filled_in.is_some_and(|it| it < status.term) {
            return Ok(Step::Behind);
        }
        let timing = cluster_time::timing(
            database,
            evaluated.command(),
            last_timestamp.map(|it| it.value),
        );
        let payload = (evaluated.command()).encode_timed(status.feature_level, timing)?;
        if self.invalidated > 0 {
            self.documents = WriteSet::documents_read_by(evaluated.command());
        }
        let is_named = database.node.has_open_transactions();
        let written = is_named.then(|| WriteSet::of(evaluated.command()));
        let admit = || database.fsync_lock.try_admit().map(Some);
        let Some(unlocked) = self.unlocked.take().or_else(admit) else {
            return Ok(Step::Locked);
        };
        let term = self.basis.term.or(filled_in);
        let kind = ProposalKind::Write { term, written };
        let (proposal, proposed) = Proposal::new(payload.into(), kind);
        let enqueue = |in_flight| proposal.enqueue(database, in_flight);
        let smaller = evaluated.outcomes().window_after_rejection(options.window);
        // A filter that is denied memory here counts as a match, which makes its statement stale.
        let (outcomes, _) = latched.run(|| evaluated.submit(writer, &reader, watch, enqueue));
        let Some(outcomes) = outcomes? else {
            context.inspect(|it| *it.write.window.lock() = smaller);
            return Ok(Step::Outdated);
        };
        Ok(Step::Queued(proposed, outcomes, unlocked))
    }

    async fn await_latch(&mut self, latch: LatchKey) -> Result<(), Error> {
        let (runtime, _queued) = (&self.database.runtime, self.database.queue.writer());
        let (wake, mut granted) = wake_signal();
        self.writer.await_latch(latch, wake);
        while (runtime.timeout(LOCK_RECHECK_PERIOD, &mut granted).await).is_err() {
            self.check_not_ended()?;
            // A claim must not keep its collection paused behind a slow write.
            self.release_claim_turn();
        }
        Ok(())
    }

    /// Waits briefly for a transaction. The write is then evaluated again even if the transaction is
    /// still open, because it may have stopped needing the document.
    async fn await_holder(&mut self, key: LatchKey) {
        let (runtime, _queued) = (&self.database.runtime, self.database.queue.writer());
        let (wake, released) = wake_signal();
        self.writer.await_holder(key, wake);
        self.release();
        self.release_claim_turn();
        self.context.inspect(|it| it.write.image.release());
        let _ = (runtime.timeout(lock_recheck_period(self.context), released)).await;
        self.refusals.forget();
    }

    async fn await_image_memory(&mut self, bytes: usize) {
        self.release();
        self.release_claim_turn();
        // The holders of the memory may be waiting for the reserved documents.
        self.writer.cancel_reservations();
        if let Some(context) = self.context {
            self.database.images.reserve(context, bytes).await;
        }
    }

    /// A watch holds the documents of its entries in memory, and every proposal must add to it. Only
    /// a claim that begins an entry keeps it for another evaluation.
    fn end_watch(&mut self) {
        if !matches!(&self.subject, Subject::Write(it) if it.stale_claim_attempts().is_some()) {
            self.basis.watch = None;
        }
    }

    /// A claim's pause blocks commits and other writes, so the claim must not wait for those in it.
    fn release_claim_turn(&self) {
        self.context.inspect(|it| it.write.claim_turn.release());
    }

    /// Converts apply's reply to the evaluated entry into the reply to the original statements.
    /// Returns `None` if the statements must be evaluated again.
    fn resolve(&self, mut outcomes: Outcomes, reply: Reply) -> Option<Reply> {
        if let Some(context) = self.context {
            let mut window = context.write.window.lock();
            *window = outcomes.next_window(*window, &reply);
            if outcomes.has_met_memory_limit() {
                (context.write.entry_turn.is_needed).store(true, Ordering::Relaxed);
            }
        }
        let warning = outcomes.take_warning();
        let reply = outcomes.resolve(reply)?;
        if let Some(warning) = warning {
            (self.database.notices).warn(node::Part::Command, warning.to_string());
        }
        Some(reply)
    }

    fn check_not_ended(&self) -> Result<(), Error> {
        self.context.and_then(ended_before).map_or(Ok(()), Err)
    }
}

/// The memory limit for the results that are being evaluated or are pending.
pub(crate) fn pending_bytes_max(memory: MemoryBudget) -> usize {
    PENDING_BYTES_MIN.max(memory.query_bytes() / 2)
}

/// Fails if an evaluation was interrupted, because an interrupted filter reports no match.
pub(crate) fn check_not_cut_short(context: &OperationContext<'_>) -> Result<(), Error> {
    if !context.caller.is_cut_short() {
        return Ok(());
    }
    Err(ended_before(context).unwrap_or_else(|| ErrorKind::Interrupted.into()))
}

/// Seeds for `$rand` in writes.
#[derive(Default)]
pub(crate) struct RandomSeeds(OnceLock<AtomicU64>);

impl RandomSeeds {
    /// Returns a seed that differs from those of other requests and other processes.
    pub(crate) fn next(&self, runtime: &Runtime) -> u64 {
        let next = self.0.get_or_init(|| {
            let [_, _, _, _, process_and_counter @ ..] = runtime.object_id().bytes();
            AtomicU64::new(u64::from_be_bytes(process_and_counter))
        });
        next.fetch_add(1, Ordering::Relaxed)
    }
}
