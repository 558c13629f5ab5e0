//! Reserves the auto-increment values of a transaction's write. The reservations are log entries
//! outside the transaction, so an abort leaves a gap.

use state_machine::{Command, Executed, Reply, Transaction};

use crate::proposals::Subject;
use crate::{Database, Error, proposals};

/// How often a write is executed. The second time succeeds unless its explicit values have changed.
const EXECUTIONS_MAX: u32 = 4;

/// Calls `execute` until all values that `subject` has assigned are reserved. Returns `None` if
/// other clients took some of them each time.
pub(super) async fn with_reserved(
    database: &Database,
    transaction: &mut Transaction,
    subject: &mut Subject<'_>,
    mut execute: impl FnMut(&Transaction, &mut Subject<'_>) -> Result<Executed, Error>,
) -> Result<Option<Executed>, Error> {
    let draw = subject
        .namespace()
        .map(|it| transaction.draw_numbers(it, subject.outlines()));
    let mut reservation = draw.transpose()?.flatten();
    for _ in 0..EXECUTIONS_MAX {
        let Some(
            draw @ Command::DrawNumbers {
                namespace, count, ..
            },
        ) = &reservation
        else {
            return execute(transaction, subject).map(Some);
        };
        // The collection or its counter was removed after the snapshot.
        let Some(first) = Box::pin(reserve(database, draw)).await? else {
            return execute(transaction, subject).map(Some);
        };
        transaction.use_numbers(namespace, first);
        let executed = execute(transaction, subject)?;
        let statements = subject.outlines().count();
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
async fn reserve(database: &Database, draw: &Command) -> Result<Option<i64>, Error> {
    match proposals::propose(database, draw).await? {
        Reply::NumbersDrawn { first } => Ok(first),
        Reply::Failed(error) => Err(error.into()),
        other => Err(proposals::unexpected(&other)),
    }
}
