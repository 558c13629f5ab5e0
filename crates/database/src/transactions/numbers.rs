//! Reserves the auto-increment values of a transaction's write. The reservations are log entries
//! outside the transaction, so an abort leaves a gap.

use std::sync::Arc;

use state_machine::{Command, Executed, FEATURE_LEVEL_RESULTS, Reply, Transaction};
use writes::WritePlanner;

use super::change::Change;
use crate::write::{Progress, Request, retry};
use crate::{Database, Error, OperationContext, Uninterrupted, proposals};

/// How often a write is executed. The second time succeeds unless its explicit values have changed.
const EXECUTIONS_MAX: u32 = 4;

/// Calls `execute` until all values that `change` has assigned are reserved. Returns `None` if
/// other clients took some of them each time.
pub(super) async fn with_reserved(
    database: &Arc<Database>,
    transaction: &mut Transaction,
    change: &mut Change<'_>,
    mut execute: impl FnMut(&Transaction, &mut Change<'_>) -> Result<Executed, Error>,
) -> Result<Option<Executed>, Error> {
    let draw = change
        .namespace()
        .map(|it| transaction.draw_numbers(it, change.outlines()));
    let mut reservation = draw.transpose()?.flatten();
    for _ in 0..EXECUTIONS_MAX {
        let Some(
            draw @ Command::DrawNumbers {
                namespace, count, ..
            },
        ) = &reservation
        else {
            return execute(transaction, change).map(Some);
        };
        // The collection or its counter was removed after the snapshot.
        let Some(first) = Box::pin(reserve(database, draw)).await? else {
            return execute(transaction, change).map(Some);
        };
        transaction.use_numbers(namespace, first);
        let executed = execute(transaction, change)?;
        let statements = change.outlines().count();
        let Some(overrun) = transaction.overrun(namespace, statements, &executed, *count)? else {
            return Ok(Some(executed));
        };
        if let Some(extension) = &overrun.extension
            && Box::pin(reserve(database, extension)).await? == Some(overrun.end)
        {
            return Ok(Some(executed));
        }
        reservation = Some(overrun.replacement);
    }
    Ok(None)
}

/// Returns the first reserved value.
async fn reserve(database: &Arc<Database>, draw: &Command) -> Result<Option<i64>, Error> {
    // The leader must predict the counter for the inserts that it evaluates meanwhile.
    if let Command::DrawNumbers {
        namespace,
        least,
        count,
    } = draw
        && proposals::await_announcements(database).await >= FEATURE_LEVEL_RESULTS
    {
        let context = OperationContext::new(database, &Uninterrupted);
        let mut planner = WritePlanner::draw_numbers(namespace.clone(), *least, *count);
        retry::run(
            &mut Request::new(&context, Progress::Internal),
            &mut planner,
        )
        .await?;
        return Ok(planner.first_number());
    }
    match proposals::propose(database, draw).await? {
        Reply::NumbersDrawn { first } => Ok(first),
        Reply::Failed(error) => Err(error.into()),
        other => Err(proposals::unexpected(&other)),
    }
}
