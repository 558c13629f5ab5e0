//! Evaluates a write on the leader and submits its results to the log. This file does the waiting:
//! for document latches, and for memory among the pending (proposed but not yet applied) writes.
//! [`state_machine::Writer`] does the evaluation itself.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use node::{MemoryBudget, ProposalKind, ProposeOutcome, Term};
use query_language::resources::{LockedWork, Shortage};
use state_machine::limits::DOCUMENT_BYTES_MAX;
use state_machine::{
    Command, Evaluation, EvaluationOptions, LatchKey, Outcomes, Watch, WriteSet, Writer,
};
use tokio::sync::oneshot;

use super::blocked_writers::Waiter;
use super::gates::{Gates, Passed};
use super::proposal::{Outcome, Proposal, Proposed};
use super::{LOCK_RECHECK_PERIOD, OVERLOAD_PERIOD, OnLock, ended_before};
use crate::topology::View;
use crate::{Error, ErrorKind, OperationContext, Runtime, cluster_time, read_point};

/// How often other writes may invalidate the evaluation of a claim (see `claim_queue`) before the
/// claim is treated as stale. It is then planned again, which eventually pauses those writers.
const CLAIM_EVALUATIONS_MAX: u32 = 8;

/// After this many wasted evaluations, a write protects the next one: it holds the `Gates` while it
/// is evaluated, or reserves its documents against transactions.
const WASTED_EVALUATIONS_MAX: u32 = 2;
/// The minimum of the memory limit for pending writes: enough for two documents of the maximum
/// size.
const PENDING_BYTES_MIN: usize = 2 * DOCUMENT_BYTES_MAX;

/// The attempts to get the results of one command into the log.
pub(super) struct Attempts<'a> {
    gates: Gates<'a>,
    feature_level: u32,
    watch: Option<(Term, Arc<Watch>)>,
    /// The number of evaluations that other writes have invalidated.
    invalidated: u32,
    /// The number of evaluations that were discarded because one of the `Gates` was closed
    /// afterwards.
    denied: u32,
    /// The hashes of the documents that the last attempt read. Recorded only if the write waits for
    /// locks or was invalidated before.
    documents: Vec<u64>,
    reservation: Option<Waiter<'a>>,
}

/// A submitted entry whose outcome is pending.
pub(super) struct Submitted<'a> {
    pub outcome: Outcome,
    pub outcomes: Outcomes,
    pub asked_in: Arc<View>,
    _passed: Passed<'a>,
}

/// The result of one evaluation.
enum Step<'a> {
    Queued(Proposed, Outcomes, Passed<'a>),
    Busy(LatchKey),
    OutOfMemory(Shortage),
    Outdated,
    Denied,
    /// Timestamps were taken before the entries of earlier leaders were applied.
    Behind,
}

impl<'a> Attempts<'a> {
    pub(super) fn new(gates: Gates<'a>, feature_level: u32) -> Self {
        let needs_watch = matches!(gates.command, Command::Write(it) if it.needs_watch());
        let context = gates.context.filter(|_| needs_watch);
        Attempts {
            gates,
            feature_level,
            watch: context.and_then(|context| context.write.watch.get()),
            invalidated: 0,
            denied: 0,
            documents: Vec::new(),
            reservation: None,
        }
    }

    /// The term to which the entry is restricted, if any.
    pub(super) fn term(&self) -> Option<Term> {
        self.watch.as_ref().map(|(term, _)| *term)
    }

    /// Evaluates the command until its results are queued for `term`. Returns `None` if the caller
    /// must pass the `Gates` again.
    pub(super) async fn submit(
        &mut self,
        term: Option<Term>,
        passed: Passed<'a>,
    ) -> Result<Option<Submitted<'a>>, Error> {
        let database = self.gates.database;
        // Normally release the gates during the evaluation. A slow evaluation that held them would
        // delay a claim's pause, and with it every writer that queues behind that pause.
        let mut passed = Some(passed).filter(|_| self.denied >= WASTED_EVALUATIONS_MAX);
        let mut writer = database.pending_writes.writer();
        let mut latched = LockedWork::default();
        loop {
            while database.pending_writes.bytes() > pending_bytes_max(database.config.memory) {
                let _queued = database.queue.writer();
                database.runtime.sleep(OVERLOAD_PERIOD).await;
                self.check_not_ended()?;
            }
            let asked_in = database.topology.view();
            let evaluate = || self.evaluate(&mut writer, &mut latched, term, &mut passed);
            match database.runtime.query(evaluate)? {
                Step::Queued(proposed, outcomes, passed) => {
                    drop((writer, latched));
                    return Ok(Some(Submitted {
                        outcome: proposed.start(database),
                        outcomes,
                        asked_in,
                        _passed: passed,
                    }));
                }
                Step::Busy(latch) => self.await_latch(&mut writer, latch).await?,
                // The operation that holds the memory may need these latches, or wait at a gate.
                Step::OutOfMemory(shortage) => {
                    (writer, passed) = (database.pending_writes.writer(), None);
                    if let Some(context) = self.gates.context {
                        context.write.claim_turn.release();
                    }
                    if let Err(error) = latched.wait(shortage) {
                        self.check_not_ended()?;
                        return Err(Error::from(error).before_any_write());
                    }
                }
                Step::Outdated => self.invalidated += 1,
                Step::Behind => {
                    drop((writer, latched, passed));
                    read_point::leader_snapshot(database).await?;
                    return Ok(None);
                }
                Step::Denied => {
                    self.denied += 1;
                    return Ok(None);
                }
            }
            self.check_not_ended()?;
        }
    }

    fn evaluate(
        &mut self,
        writer: &mut Writer,
        latched: &mut LockedWork,
        term: Option<Term>,
        passed: &mut Option<Passed<'a>>,
    ) -> Result<Step<'a>, Error> {
        let Gates {
            database,
            command,
            context,
            on_lock,
        } = self.gates;
        let reader = database.node.reader();
        let watch = self.watch.as_ref().filter(|(watched_in, _)| {
            term == Some(*watched_in) && self.invalidated < CLAIM_EVALUATIONS_MAX
        });
        let watch = watch.map(|(_, watch)| &**watch);
        let has_turn =
            context.is_some_and(|it| it.write.entry_turn.is_held.load(Ordering::Relaxed));
        let options = EvaluationOptions {
            watch,
            wall_ms: Some(&|| database.runtime.wall_ms()),
            window: context
                .map(|it| *it.write.window.lock())
                .unwrap_or_default(),
            bytes_max: (!has_turn).then(|| pending_bytes_max(database.config.memory)),
            is_blocked: matches!(on_lock, OnLock::Wait),
        };
        let evaluated = match latched.run(|| writer.evaluate(command, &reader, &options)) {
            (Err(fault), _) => return Err(fault.into()),
            (Ok(_), Some(shortage)) => return Ok(Step::OutOfMemory(shortage)),
            (Ok(Evaluation::Busy(latch)), None) => return Ok(Step::Busy(latch)),
            (Ok(Evaluation::Ready(evaluated)), None) => evaluated,
        };
        context.map_or(Ok(()), check_not_cut_short)?;
        let last_timestamp = evaluated.last_timestamp();
        let filled_in = last_timestamp.map(|it| Term(it.term));
        if filled_in.is_some_and(|it| it < database.node.status().term) {
            return Ok(Step::Behind);
        }
        let timing = cluster_time::timing(database, command, last_timestamp.map(|it| it.value));
        let payload = evaluated
            .command()
            .encode_timed(self.feature_level, timing)?;
        if self.invalidated > 0 || matches!(on_lock, OnLock::Wait) {
            self.documents = WriteSet::documents_read_by(evaluated.command());
        }
        let is_named = database.node.has_open_transactions();
        let written = is_named.then(|| WriteSet::of(evaluated.command()));
        let Some(passed) = passed.take().or_else(|| self.gates.try_pass()) else {
            return Ok(Step::Denied);
        };
        let term = term.or(filled_in);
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
        Ok(Step::Queued(proposed, outcomes, passed))
    }

    async fn await_latch(&self, writer: &mut Writer, latch: LatchKey) -> Result<(), Error> {
        let _queued = self.gates.database.queue.writer();
        let (sender, mut granted) = oneshot::channel();
        writer.await_latch(latch, Box::new(move || sender.send(()).unwrap_or(())));
        let runtime = &self.gates.database.runtime;
        while runtime
            .timeout(LOCK_RECHECK_PERIOD, &mut granted)
            .await
            .is_err()
        {
            self.check_not_ended()?;
            // A claim must not keep its collection paused behind a slow write.
            if let Some(context) = self.gates.context {
                context.write.claim_turn.release();
            }
        }
        Ok(())
    }

    /// Converts apply's reply to the evaluated entry into the reply to the original statements.
    /// Returns `None` if the statements must be evaluated again.
    pub(super) fn resolve(
        &mut self,
        mut outcomes: Outcomes,
        outcome: ProposeOutcome,
    ) -> Option<ProposeOutcome> {
        let ProposeOutcome::Applied { index, reply } = outcome else {
            if let (ProposeOutcome::HeldBy(_), Some(context)) = (&outcome, self.gates.context) {
                let mut window = context.write.window.lock();
                *window = outcomes.window_after_rejection(*window);
            }
            return Some(outcome);
        };
        if let Some(context) = self.gates.context {
            let mut window = context.write.window.lock();
            *window = outcomes.next_window(*window, &reply);
            if outcomes.has_met_memory_limit() {
                (context.write.entry_turn.is_needed).store(true, Ordering::Relaxed);
            }
        }
        let warning = outcomes.take_warning();
        let reply = outcomes.resolve(reply);
        self.invalidated += u32::from(reply.is_none());
        if reply.is_none() && self.invalidated >= WASTED_EVALUATIONS_MAX {
            // Transactions take no latches, so their commits could invalidate a slow write forever.
            let writers = &self.gates.database.blocked_writers;
            let reservation = self.reservation.get_or_insert_with(|| writers.waiter());
            reservation.reserve(self.documents.clone());
        }
        if let Some(warning) = warning.filter(|_| reply.is_some()) {
            let notices = &self.gates.database.notices;
            notices.warn(node::Part::Command, warning.to_string());
        }
        reply.map(|reply| ProposeOutcome::Applied { index, reply })
    }

    /// The hashes of the documents that the last attempt has read.
    pub(super) fn into_documents(self) -> Vec<u64> {
        self.documents
    }

    fn check_not_ended(&self) -> Result<(), Error> {
        self.gates
            .context
            .and_then(ended_before)
            .map_or(Ok(()), Err)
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
