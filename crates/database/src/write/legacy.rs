//! Drives a write below feature level 9, whose statements are proposed unevaluated.

mod parts;

use legacy_writes::{LegacyPlanner, LegacyStep};
use state_machine::{Reply, WriteReply};

use super::request::Request;
use crate::Error;

/// Runs a plan to completion. After an error, earlier commands stay applied.
pub(crate) async fn run(
    request: &mut Request<'_>,
    planner: &mut LegacyPlanner,
) -> Result<(), Error> {
    let (context, database) = (request.context, request.context.database);
    let mut writer = database.pending_writes.writer();
    loop {
        planner.bulk.note_latest_catalog(|| database.catalog());
        let step = request.plan(planner.bulk.may_search(), |it| planner.next(it));
        let is_last = matches!(step, Ok(LegacyStep::Finished) | Err(_));
        request.check_step(&mut planner.bulk, is_last).await?;
        match step? {
            LegacyStep::NeedSnapshot => {
                context
                    .write
                    .claim_turn
                    .wait(database, &mut planner.bulk)
                    .await;
                planner.bulk.set_snapshot(&request.snapshot().await?);
            }
            LegacyStep::Propose(command) => {
                request.check_access(&command.namespace)?;
                let (reply, proposed) = parts::apply(request, planner, *command, &mut writer).await;
                planner.applied(reply.unwrap_or_else(|| Reply::Write(WriteReply::default())))?;
                proposed?;
            }
            LegacyStep::Finished => return Ok(()),
        }
    }
}
