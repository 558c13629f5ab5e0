//! `replSetStepDown`: transfers leadership to the most caught-up voter.

use std::time::Duration;

use document::raw::DocumentWriter;

use super::{Command, CommandFuture};
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::replica_set::{require_config, step_down};
use crate::request::Fields;
use crate::security::{Needs, actions};

/// Timeout of the leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &["secondaryCatchUpPeriodSecs", "force"],
        refused: &[],
    }),
    admin_only: true,
    is_audited: true,
    ..Command::new(
        "replSetStepDown",
        "transfer leadership to another member",
        Needs::Cluster(actions!("replSetStateChange")),
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let server = invocation.server;
        require_config(server)?;
        if !server.database.view().is_primary() {
            return Err(database::ErrorKind::NotLeader.into());
        }
        // Like the periods, `force` is accepted with any type.
        let force = invocation.request.boolean("force").unwrap_or(false);
        if step_down(server, TRANSFER_TIMEOUT, !force).await {
            return Ok(DocumentWriter::new().into());
        }
        Err(Failure::new(
            Code::ExceededTimeLimit,
            "No electable secondaries caught up: this member is still the primary",
        ))
    })
}
