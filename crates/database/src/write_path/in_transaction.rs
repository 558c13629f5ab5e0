//! Drives a write through its request's transaction. Nothing is replicated, and no other writer
//! changes the view, so no evaluation is repeated.

use std::sync::Arc;

use document::DocumentError;
use legacy_writes::{LegacyPlanner, LegacyStep};
use state_machine::{Command, ReadableState};
use writes::{Bulk, Step, WritePlanner};

use crate::Error;
use crate::transactions::{Change, SessionTransaction, execute};
use crate::write::Request;

/// MongoDB's error codes: the first for a delete command, the second for any other write.
const ILLEGAL_OPERATION: i32 = 20;
const NOT_SUPPORTED_IN_TRANSACTION: i32 = 263;

/// Runs a plan to completion.
pub(super) async fn run(
    request: &mut Request<'_>,
    transaction: &Arc<SessionTransaction>,
    planner: &mut WritePlanner,
) -> Result<(), Error> {
    let context = request.context;
    reject_capped(transaction, &mut planner.bulk).await?;
    loop {
        let step = request.plan(
            planner.bulk.may_search() && !planner.bulk.is_finished(),
            |it| planner.next(it),
        );
        let is_last = matches!(step, Ok(Step::Finished) | Err(_));
        request.check_step(&mut planner.bulk, is_last).await?;
        match step? {
            Step::NeedSnapshot => planner.snapshot(&transaction.view().await?),
            Step::Evaluate => {
                request.check_access(planner.bulk.namespace())?;
                let _turn = context.database.large_entries.admit(context, planner).await;
                let reply = execute(context, transaction, Change::Write(planner)).await?;
                planner.applied(reply)?;
            }
            Step::Finished => return Ok(()),
        }
    }
}

/// [`run`] below feature level 9.
pub(super) async fn run_legacy(
    request: &mut Request<'_>,
    transaction: &Arc<SessionTransaction>,
    planner: &mut LegacyPlanner,
) -> Result<(), Error> {
    reject_capped(transaction, &mut planner.bulk).await?;
    loop {
        let step = request.plan(planner.bulk.may_search(), |it| planner.next(it));
        let is_last = matches!(step, Ok(LegacyStep::Finished) | Err(_));
        request.check_step(&mut planner.bulk, is_last).await?;
        match step? {
            LegacyStep::NeedSnapshot => planner.bulk.set_snapshot(&transaction.view().await?),
            LegacyStep::Propose(write) => {
                request.check_access(&write.namespace)?;
                let command = Command::Write(*write);
                let reply =
                    execute(request.context, transaction, Change::Command(&command)).await?;
                planner.applied(reply)?;
            }
            LegacyStep::Finished => return Ok(()),
        }
    }
}

/// Fails the statements of a transaction's write to a capped collection, because its evictions
/// would conflict with every other insert.
async fn reject_capped(transaction: &SessionTransaction, bulk: &mut Bulk) -> Result<(), Error> {
    let (view, namespace) = (transaction.view().await?, bulk.namespace());
    let collection = view.catalog().collection(namespace);
    if collection.is_none_or(|collection| collection.cap().is_none()) {
        return Ok(());
    }
    let error = if bulk.only_deletes() {
        let text = "Cannot remove from a capped collection in a multi-document transaction";
        DocumentError::location(ILLEGAL_OPERATION, format!("{text}: {namespace}"))
    } else {
        let text = "Writes in transactions are not allowed on capped collections";
        let message = format!("Collection '{namespace}' is a capped collection. {text}.");
        DocumentError::location(NOT_SUPPORTED_IN_TRANSACTION, message)
    };
    bulk.give_up(&error.into());
    Ok(())
}
