//! Decides whether a proposal that the node has rejected is repeated, and waits before it is.
//!
//! A "not primary" error is delayed until `hello` reports the same, or drivers would immediately
//! retry on this member.

use std::time::{Duration, Instant};

use node::{ProposeOutcome, Term, TransactionId};
use state_machine::Reply;

use super::{OVERLOAD_PERIOD, OVERLOAD_TIMEOUT, lock_recheck_period, overload};
use crate::topology::View;
use crate::{Database, Error, ErrorKind, OperationContext};

/// How often an evaluated write restarts its `OVERLOAD_TIMEOUT` because apply is making progress.
/// With the growing backoff, this adds about half a minute of waiting.
const EVALUATED_OVERLOADS_MAX: u32 = 100;
/// How long a write is retried while the node rejects it but the topology still shows a primary.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(5);

/// What follows from the outcome of a proposal, unless that is an error.
pub(crate) enum Verdict {
    Applied(Reply),
    HeldBy(TransactionId),
    Again,
}

/// The rejections of one command so far.
pub(crate) struct Refusals<'a> {
    database: &'a Database,
    /// Timeouts are measured from the first rejection, because the evaluation before it may take
    /// arbitrarily long.
    since: Option<Instant>,
    /// How often the timeout has restarted, and may restart.
    overloads: u32,
    overloads_max: u32,
    last_applied: Option<u64>,
    /// The last lock holder that has ended while the command waited for it.
    ended: Option<TransactionId>,
}

impl<'a> Refusals<'a> {
    pub(crate) fn new(database: &'a Database) -> Self {
        Refusals {
            database,
            since: None,
            overloads: 0,
            overloads_max: 0,
            last_applied: None,
            ended: None,
        }
    }

    /// A small entry can cause much work for apply, so an evaluated write restarts its timeout while
    /// apply makes progress. It also backs off, because each attempt costs another evaluation.
    pub(crate) fn of_evaluated_write(database: &'a Database) -> Self {
        Refusals {
            overloads_max: EVALUATED_OVERLOADS_MAX,
            ..Refusals::new(database)
        }
    }

    /// `asked_in` is the topology from before the proposal, and `term` the one to which it was restricted.
    pub(crate) async fn judge(
        &mut self,
        outcome: ProposeOutcome,
        asked_in: &View,
        term: Option<Term>,
    ) -> Result<Verdict, Error> {
        let database = self.database;
        match outcome {
            ProposeOutcome::Applied { reply, .. } => return Ok(Verdict::Applied(reply)),
            ProposeOutcome::HeldBy(holder) => return Ok(Verdict::HeldBy(holder)),
            ProposeOutcome::Stopping => return Err(ErrorKind::ShuttingDown.into()),
            ProposeOutcome::TooLarge(error) => return Err(error.into()),
            ProposeOutcome::DiskFull { what } => return Err(ErrorKind::DiskFull(what).into()),
            ProposeOutcome::TransactionOvertaken | ProposeOutcome::CheckAgain { .. } => {
                return Err(Error::internal(
                    "a non-transactional write was rejected as a transaction commit",
                ));
            }
            ProposeOutcome::Unknown => {
                database.topology.settle(asked_in).await;
                return Err(ErrorKind::OutcomeUnknown.into());
            }
            ProposeOutcome::NotLeader { .. } if term.is_some_and(|it| it.0 != asked_in.term) => {
                return Err(ErrorKind::NotLeader.into());
            }
            ProposeOutcome::NotLeader { .. } => {
                database.topology.settle(asked_in).await;
                if !database.topology.view().is_primary() || self.waited() >= REFUSAL_TIMEOUT {
                    return Err(ErrorKind::NotLeader.into());
                }
            }
            ProposeOutcome::Overloaded => self.back_off().await?,
        }
        Ok(Verdict::Again)
    }

    /// Pauses because the node is overloaded, or fails if it has been for too long.
    pub(crate) async fn back_off(&mut self) -> Result<(), Error> {
        let database = self.database;
        let applied = Some(database.applied_index());
        if self.overloads < self.overloads_max
            && std::mem::replace(&mut self.last_applied, applied) < applied
        {
            (self.since, self.overloads) = (None, self.overloads + 1);
        }
        if self.waited() >= OVERLOAD_TIMEOUT {
            return Err(overload(database).into());
        }
        let _queued = database.queue.writer();
        let pause = OVERLOAD_PERIOD * self.overloads.max(1);
        database.runtime.sleep(pause).await;
        Ok(())
    }

    /// Starts the timeouts anew, after a wait that was not caused by a rejection.
    pub(crate) fn forget(&mut self) {
        self.since = None;
    }

    /// Waits briefly for the end of a transaction because of which the node has rejected the command.
    /// Returns whether it has ended.
    pub(crate) async fn await_end(
        &mut self,
        holder: TransactionId,
        context: Option<&OperationContext<'_>>,
    ) -> bool {
        let (database, timeout) = (self.database, lock_recheck_period(context));
        if self.ended == Some(holder) {
            // The holder has ended, but the node's core has not released its locks yet.
            database.runtime.sleep(OVERLOAD_PERIOD).await;
        } else if database.transactions.await_end(holder, timeout).await {
            self.ended = Some(holder);
        }
        self.ended == Some(holder)
    }

    fn waited(&mut self) -> Duration {
        let runtime = &self.database.runtime;
        runtime.since(*self.since.get_or_insert_with(|| runtime.now()))
    }
}
