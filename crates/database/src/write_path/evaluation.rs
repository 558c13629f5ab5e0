//! Evaluates a write on the leader and submits its results. Waits for latches and for room among
//! the pending writes; [`state_machine::Writer`] does the rest.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use node::{ProposalKind, ProposeOutcome, Term};
use state_machine::{
    Command, Evaluation, FEATURE_LEVEL_RESULTS, LatchKey, Outcomes, Watch, WriteSet, Writer,
};
use tokio::sync::oneshot;

use super::proposal::{Outcome, Proposal, Proposed};
use super::{HOLDER_PATIENCE, OVERLOAD_PERIOD, OnLock, ended_before};
use crate::topology::View;
use crate::{Database, Error, ErrorKind, OperationContext, Runtime};

/// Evaluations of a claim that other writes invalidate before it is stale. Planning it again ends in
/// a pause of those writers.
const CLAIM_EVALUATIONS_MAX: u32 = 8;

/// The attempts to get the results of one command into the log.
pub(super) struct Attempts<'a> {
    database: &'a Database,
    command: &'a Command,
    context: Option<&'a OperationContext<'a>>,
    watch: Option<(Term, Arc<Watch>)>,
    invalidated: u32,
    waits_for_locks: bool,
    /// What the last attempt changes, if it waits for locks.
    documents: Vec<u64>,
}

/// An entry on its way.
pub(super) struct Submitted {
    pub outcome: Outcome,
    pub outcomes: Outcomes,
    pub asked_in: Arc<View>,
}

/// The result of one evaluation.
enum Step {
    Queued(Proposed, Outcomes),
    Busy(LatchKey),
    Outdated,
}

impl<'a> Attempts<'a> {
    pub(super) fn new(
        database: &'a Database,
        command: &'a Command,
        context: Option<&'a OperationContext<'a>>,
        on_lock: OnLock,
    ) -> Self {
        let has_claims = matches!(command, Command::Write(it) if it.terms.claims.is_some());
        let watch = context.filter(|_| has_claims);
        Attempts {
            database,
            command,
            context,
            watch: watch.and_then(|context| context.write.claim_watch.get()),
            invalidated: 0,
            waits_for_locks: matches!(on_lock, OnLock::Wait),
            documents: Vec::new(),
        }
    }

    /// The term to which the entry is restricted, if any.
    pub(super) fn term(&self) -> Option<Term> {
        self.watch.as_ref().map(|(term, _)| *term)
    }

    /// Evaluates the command until its results are queued for `term`.
    pub(super) async fn submit(&mut self, term: Option<Term>) -> Result<Submitted, Error> {
        let database = self.database;
        while database.pending_writes.is_full() {
            let _queued = database.queue.writer();
            database.runtime.sleep(OVERLOAD_PERIOD).await;
            self.check_not_ended()?;
        }
        let mut writer = database.pending_writes.writer();
        loop {
            let asked_in = database.topology.view();
            match database
                .runtime
                .query(|| self.evaluate(&mut writer, term))?
            {
                Step::Queued(proposed, outcomes) => {
                    drop(writer);
                    return Ok(Submitted {
                        outcome: proposed.start(database),
                        outcomes,
                        asked_in,
                    });
                }
                Step::Busy(latch) => self.await_latch(&mut writer, latch).await?,
                Step::Outdated => self.invalidated += 1,
            }
            self.check_not_ended()?;
        }
    }

    fn evaluate(&mut self, writer: &mut Writer, term: Option<Term>) -> Result<Step, Error> {
        let (database, reader) = (self.database, self.database.node.reader());
        let watch = self.watch.as_ref().filter(|(watched_in, _)| {
            term == Some(*watched_in) && self.invalidated < CLAIM_EVALUATIONS_MAX
        });
        let watch = watch.map(|(_, watch)| &**watch);
        let evaluated = match writer.evaluate(self.command, &reader, watch)? {
            Evaluation::Ready(evaluated) => evaluated,
            Evaluation::Busy(latch) => return Ok(Step::Busy(latch)),
        };
        self.context.map_or(Ok(()), check_not_cut_short)?;
        let payload = evaluated.command().encode_for(FEATURE_LEVEL_RESULTS)?;
        let is_named = self.waits_for_locks || database.node.has_open_transactions();
        let written = is_named.then(|| WriteSet::of(evaluated.command()));
        if let Some(written) = written.as_ref().filter(|_| self.waits_for_locks) {
            self.documents.clone_from(&written.documents);
        }
        let kind = ProposalKind::Write { term, written };
        let (proposal, proposed) = Proposal::new(payload.into(), kind);
        let enqueue = |in_flight| proposal.enqueue(database, in_flight);
        let outcomes = evaluated.submit(writer, &reader, watch, enqueue)?;
        Ok(outcomes.map_or(Step::Outdated, |outcomes| Step::Queued(proposed, outcomes)))
    }

    async fn await_latch(&self, writer: &mut Writer, latch: LatchKey) -> Result<(), Error> {
        let _queued = self.database.queue.writer();
        let (sender, mut granted) = oneshot::channel();
        writer.await_latch(latch, Box::new(move || sender.send(()).unwrap_or(())));
        let runtime = &self.database.runtime;
        while runtime
            .timeout(HOLDER_PATIENCE, &mut granted)
            .await
            .is_err()
        {
            self.check_not_ended()?;
        }
        Ok(())
    }

    /// Turns the reply into that of the statements. `None` if they must be evaluated again.
    pub(super) fn resolve(
        &mut self,
        mut outcomes: Outcomes,
        outcome: ProposeOutcome,
    ) -> Option<ProposeOutcome> {
        let ProposeOutcome::Applied { index, reply } = outcome else {
            return Some(outcome);
        };
        let warning = outcomes.take_warning();
        let reply = outcomes.resolve(reply);
        self.invalidated += u32::from(reply.is_none());
        if let Some(warning) = warning.filter(|_| reply.is_some()) {
            let notices = &self.database.notices;
            notices.warn(node::Part::Command, warning.to_string());
        }
        reply.map(|reply| ProposeOutcome::Applied { index, reply })
    }

    /// The hashes of the documents that the last attempt was to change.
    pub(super) fn into_documents(self) -> Vec<u64> {
        self.documents
    }

    fn check_not_ended(&self) -> Result<(), Error> {
        self.context.and_then(ended_before).map_or(Ok(()), Err)
    }
}

/// Fails if an evaluation was interrupted: a filter that could not go on has not matched.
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
    /// Differs from those of other requests and other processes.
    pub(super) fn next(&self, runtime: &Runtime) -> u64 {
        let next = self.0.get_or_init(|| {
            let [_, _, _, _, process_and_counter @ ..] = runtime.object_id().bytes();
            AtomicU64::new(u64::from_be_bytes(process_and_counter))
        });
        next.fetch_add(1, Ordering::Relaxed)
    }
}
