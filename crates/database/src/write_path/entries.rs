//! Applies one command of the planner, in as many log entries as it needs.
//!
//! An entry ends before a document that is latched, or held by a transaction. As in MongoDB, a write
//! thus proceeds in order up to a locked document, waits for it and continues. Without contention the
//! command is one entry.

use std::sync::atomic::Ordering;

use node::Term;
use query::write::WritePlanner;
use state_machine::{
    Command, CommandError, FEATURE_LEVEL_RESULTS, Reply, StatementResult, WriteCommand, WriteReply,
    Writer,
};

use super::legacy_parts::Parts;
use super::unconfirmed::Unconfirmed;
use super::{check_access, propose_for};
use crate::proposals::{await_announcements, propose_as, refresh_current_date, unexpected};
use crate::{Error, OperationContext};

/// Returns the reply for the planner, unless nothing was applied, and the error that has ended the command
/// early, if any. `unconfirmed` belongs to the snapshot on which the command was planned.
pub(super) async fn apply(
    context: &OperationContext<'_>,
    planner: &mut WritePlanner,
    command: WriteCommand,
    unconfirmed: Unconfirmed,
    writer: &mut Writer,
) -> (Option<Reply>, Result<(), Error>) {
    if context.transaction.is_some() {
        return match propose_for(context, &Command::Write(command)).await {
            Ok(reply) => (Some(reply), Ok(())),
            Err(failure) => (None, Err(failure)),
        };
    }
    if await_announcements(context.database).await < FEATURE_LEVEL_RESULTS {
        let mut parts = Parts::new(unconfirmed, writer);
        let proposed = Box::pin(parts.propose(context, planner, command)).await;
        return (parts.into_reply(), proposed);
    }
    let mut reply = None;
    let proposed = propose(context, command, unconfirmed.term(), writer, &mut reply).await;
    (reply, proposed)
}

/// Collects the results in `so_far`. The first entry is restricted to `term`, and confirms it.
async fn propose(
    context: &OperationContext<'_>,
    mut rest: WriteCommand,
    mut term: Option<Term>,
    writer: &mut Writer,
    so_far: &mut Option<Reply>,
) -> Result<(), Error> {
    let database = context.database;
    loop {
        let command = Command::Write(rest);
        check_access(&command)?;
        let reply = propose_as(database, &command, Some(context), term.take(), writer).await?;
        let Command::Write(mut proposed) = command else {
            unreachable!("it was built as a write");
        };
        let results = match reply {
            Reply::Write(reply) => reply.results,
            // The planner repeats the statements that have no result, and then meets the error itself.
            failed @ Reply::Failed(CommandError::CollectionGone { .. }) => {
                so_far.get_or_insert(failed);
                return Ok(());
            }
            Reply::Failed(error) => return Err(error.into()),
            other => return Err(unexpected(&other)),
        };
        context.write.owes_answer.store(true, Ordering::Relaxed);
        let done = results.len();
        let needs_planner = match results.last().map(|(_, result)| result) {
            Some(StatementResult::Failed(_) | StatementResult::Stale) => proposed.ordered,
            last => matches!(last, Some(StatementResult::Suspended { .. })),
        };
        match so_far {
            Some(Reply::Write(reply)) => reply.results.extend(results),
            _ => *so_far = Some(Reply::Write(WriteReply { results })),
        }
        if needs_planner || done == proposed.statements.len() {
            return Ok(());
        }
        // Returning the unreached statements to the planner would repeat their searches.
        rest = proposed.split_off(done);
        refresh_current_date(&mut rest, database.runtime.wall_ms());
    }
}
