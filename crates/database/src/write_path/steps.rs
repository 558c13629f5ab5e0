//! Drives a [`WritePlanner`]: supplies snapshots, proposes its entries and returns the replies.

use std::sync::atomic::Ordering;

use document::DocumentError;
use node::Term;
use query::write::{Environment, Step, WriteOutcome, WritePlanner};
use state_machine::{Command, Reply, Watch, WriteReply, Writer};

use super::unconfirmed::Unconfirmed;
use super::{capped, check_access, legacy_parts};
use crate::proposals::evaluation::{self, Basis};
use crate::proposals::{Subject, await_announcements};
use crate::{Database, Error, ErrorKind, OperationContext, read_point, transactions};

/// MongoDB's error code for a statement that did not run before the deadline.
const MAX_TIME_EXPIRED: i32 = 50;

/// Runs a plan to completion.
pub fn run(
    context: &OperationContext<'_>,
    planner: WritePlanner,
) -> impl Future<Output = Result<WriteOutcome, Error>> {
    run_after(context, planner, false)
}

/// Runs a plan to completion. `anything_applied` is true if an earlier plan of the same request has
/// already written.
pub fn run_after(
    context: &OperationContext<'_>,
    planner: WritePlanner,
    anything_applied: bool,
) -> impl Future<Output = Result<WriteOutcome, Error>> {
    // A future is copied whole at each level of its callers, and holds each argument twice.
    run_boxed(context, Box::new(planner), anything_applied)
}

async fn run_boxed(
    context: &OperationContext<'_>,
    mut planner: Box<WritePlanner>,
    anything_applied: bool,
) -> Result<WriteOutcome, Error> {
    let database = context.database;
    planner.expect_collection(database.catalog().collection(planner.namespace()).cloned());
    planner.set_edition(Command::edition_for(await_announcements(database).await));
    planner.seed_random_numbers(database.random_seeds.next(&database.runtime));
    let outcome = run_steps(context, planner, anything_applied).await;
    context.write.claim_turn.release();
    outcome
}

async fn run_steps(
    context: &OperationContext<'_>,
    mut planner: Box<WritePlanner>,
    mut anything_applied: bool,
) -> Result<WriteOutcome, Error> {
    let database = context.database;
    capped::reject_in_transaction(context, &mut planner).await?;
    let mut searching = false;
    let at_most_once = context.is_retryable;
    // A transaction's writes are not durable before its commit.
    let lasts = context.transaction.is_none();
    anything_applied &= lasts;
    if anything_applied {
        context.write.owes_answer.store(true, Ordering::Relaxed);
    }
    let (mut unconfirmed, mut writer) = (Unconfirmed::default(), database.pending_writes.writer());
    let mut watch = None;
    loop {
        if lasts {
            planner.note_latest_catalog(|| database.catalog());
        }
        let step = next_step(database, &mut planner, searching);
        if let Some(transaction) = &context.transaction
            && planner.has_results()
        {
            transaction.fix_snapshot();
        }
        // An interrupted search may have missed matches.
        if searching && context.caller.is_cut_short() {
            return Err(match anything_applied {
                true => after_partial_write(ErrorKind::Interrupted.into(), at_most_once),
                false => ErrorKind::Interrupted.into(),
            });
        }
        let claim_turn = &context.write.claim_turn;
        claim_turn.release_unless_claiming(&planner);
        if matches!(step, Ok(Step::Finished) | Err(_)) {
            unconfirmed.confirm(database).await?;
        }
        let done = match step {
            Ok(Step::Finished) => {
                let outcome = planner.outcome();
                if outcome.errors().next().is_some() {
                    context.write.note_refused();
                }
                return Ok(outcome);
            }
            Ok(_) if anything_applied && context.is_out_of_time() => {
                Err(ErrorKind::TimeLimit.into())
            }
            Ok(Step::NeedSnapshot) => {
                searching = true;
                if lasts {
                    claim_turn.wait(database, &mut planner).await;
                    watch = planner
                        .needs_watch()
                        .then(|| start_watch(database, &planner))
                        .flatten();
                }
                // A snapshot that includes an entry of this request has every write that was acknowledged
                // before the request began. Any other must be confirmed at once if results are owed,
                // because a timeout would leave no time for that.
                let is_confirmed = context.write.last_index().is_some();
                if lasts && (is_confirmed || !anything_applied) {
                    let snapshot = unconfirmed.snapshot(database).await;
                    if is_confirmed {
                        unconfirmed = Unconfirmed::default();
                    }
                    snapshot.map(|snapshot| planner.snapshot(&snapshot))
                } else {
                    let view = read_point::planning_view(context).await;
                    view.map(|view| planner.snapshot(&*view))
                }
            }
            Ok(Step::Evaluate) => {
                let (term, watch) = (std::mem::take(&mut unconfirmed).term(), watch.take());
                let watch = watch.filter(|(watched_in, _)| {
                    planner.needs_watch() && term.is_none_or(|it| it == *watched_in)
                });
                let (watched_in, watch) = watch.unzip();
                let basis = Basis {
                    term: term.or(watched_in),
                    watch,
                };
                let reply = evaluate(context, &mut planner, basis, &mut writer).await;
                if lasts && matches!(reply, Ok(Reply::Write(_))) {
                    anything_applied = true;
                    context.write.owes_answer.store(true, Ordering::Relaxed);
                }
                reply.and_then(|reply| Ok(planner.applied(reply)?))
            }
            Ok(Step::Propose(command)) => {
                let unconfirmed = std::mem::take(&mut unconfirmed);
                let watch = watch.take();
                let applying = Box::pin(legacy_parts::apply(
                    context,
                    &mut planner,
                    command,
                    unconfirmed,
                    watch,
                    &mut writer,
                ));
                let (reply, proposed) = applying.await;
                anything_applied |= lasts && matches!(reply, Some(Reply::Write(_)));
                let reply = reply.unwrap_or_else(|| Reply::Write(WriteReply::default()));
                planner.applied(reply).map_err(Error::from).and(proposed)
            }
            Err(failure) => Err(failure),
        };
        match done {
            Ok(()) => {}
            // Report the applied statements, and an error for those that were not reached.
            Err(failure) if anything_applied && matches!(failure.kind(), ErrorKind::TimeLimit) => {
                let error = DocumentError::location(MAX_TIME_EXPIRED, failure.to_string());
                planner.give_up(&error.into());
                return Ok(planner.outcome());
            }
            Err(failure) if anything_applied => {
                return Err(after_partial_write(failure, at_most_once));
            }
            Err(failure) => return Err(failure),
        }
    }
}

/// Evaluates the planner's next statements, and returns the reply of the log or of the transaction.
async fn evaluate(
    context: &OperationContext<'_>,
    planner: &mut WritePlanner,
    basis: Basis,
    writer: &mut Writer,
) -> Result<Reply, Error> {
    let database = context.database;
    check_access(planner.namespace().is_about_access())?;
    let _turn = database.large_entries.admit(context, planner).await;
    let subject = Subject::Write(planner);
    match &context.transaction {
        Some(transaction) => Box::pin(transactions::execute(context, transaction, subject)).await,
        None => evaluation::propose(database, subject, Some(context), basis, writer).await,
    }
}

/// Starts to collect the writes that the next snapshot may lack, and returns the term in which that is
/// complete. Call before taking the snapshot.
fn start_watch(database: &Database, planner: &WritePlanner) -> Option<(Term, Watch)> {
    let (term, _) = database.node.leader_position()?;
    let pending = &database.pending_writes;
    let watch = if planner.is_legacy() {
        pending.watch_statements(planner.namespace(), &database.catalog())
    } else {
        pending.watch(planner.namespace(), &database.catalog())
    };
    Some((term, watch))
}

/// Adjusts an error that occurred after part of the command was applied. A retry is safe only if
/// the session has recorded that part (`at_most_once`), so otherwise the error is not marked
/// retryable.
pub(super) fn after_partial_write(mut failure: Error, at_most_once: bool) -> Error {
    failure.nothing_written = false;
    if !at_most_once {
        failure.retry = None;
    }
    failure
}

/// Runs the planner's next step. Only a search for candidates can take long enough that the
/// thread's other tasks must be handed off.
fn next_step(
    database: &Database,
    planner: &mut WritePlanner,
    searching: bool,
) -> Result<Step, Error> {
    let now_ms = database.runtime.wall_ms();
    let mut environment = Environment {
        now_ms,
        generate_id: &mut || database.runtime.object_id(),
    };
    let step = if searching && !planner.is_finished() {
        database.runtime.query(|| planner.next(&mut environment))
    } else {
        planner.next(&mut environment)
    };
    step.map_err(|error| Error::from(error).before_any_write())
}
