//! Drives a [`WritePlanner`]: supplies snapshots, proposes its commands and returns the replies.

use std::sync::atomic::Ordering;

use document::DocumentError;
use query::write::{Environment, Step, WriteOutcome, WritePlanner};
use state_machine::{Command, Reply, WriteReply};

use super::unconfirmed::Unconfirmed;
use super::{capped, entries};
use crate::{Database, Error, ErrorKind, OperationContext, read_point};

/// MongoDB's error code for a statement that did not run before the deadline.
const MAX_TIME_EXPIRED: i32 = 50;

/// Runs a plan to completion.
pub async fn run(
    context: &OperationContext<'_>,
    planner: WritePlanner,
) -> Result<WriteOutcome, Error> {
    run_after(context, planner, false).await
}

/// Runs a plan to completion. `anything_applied` is true if an earlier plan of the same request has
/// already written.
pub async fn run_after(
    context: &OperationContext<'_>,
    mut planner: WritePlanner,
    anything_applied: bool,
) -> Result<WriteOutcome, Error> {
    if context
        .database
        .node
        .reader()
        .is_time_series(planner.namespace())
    {
        planner.expect_time_series();
    }
    let database = context.database;
    planner.seed_random_numbers(database.random_seeds.next(&database.runtime));
    let outcome = run_steps(context, planner, anything_applied).await;
    context.write.watch.clear();
    context.write.claim_turn.release();
    outcome
}

async fn run_steps(
    context: &OperationContext<'_>,
    mut planner: WritePlanner,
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
                    claim_turn.wait(&database.claims, &mut planner).await;
                    if planner.needs_watch() {
                        let watch = &context.write.watch;
                        watch.restart(database, planner.namespace());
                    }
                }
                // Only use an unconfirmed snapshot while nothing is applied. After that, a timeout
                // must report the results so far, and there would be no time left to confirm the
                // snapshot that they came from.
                if lasts && !anything_applied {
                    let snapshot = unconfirmed.snapshot(database).await;
                    snapshot.map(|snapshot| planner.snapshot(&snapshot))
                } else {
                    let view = read_point::planning_view(context).await;
                    view.map(|view| planner.snapshot(&*view))
                }
            }
            Ok(Step::Propose(mut command)) => {
                let _turn = (database.large_entries)
                    .admit(context, &mut planner, &mut command)
                    .await;
                context.write.watch.limit_to(&command);
                let unconfirmed = std::mem::take(&mut unconfirmed);
                let (reply, proposed) =
                    entries::apply(context, &mut planner, command, unconfirmed, &mut writer).await;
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
    planner.set_edition(Command::edition_for(database.feature_level()));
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
