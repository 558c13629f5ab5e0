//! `replSetStepDown`: transfers leadership to the most caught-up voter.

use std::time::Duration;

use document::raw::DocumentWriter;
use tokio::time::timeout;

use super::{Command, CommandFuture};
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::replica_set::require_config;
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
        let mut views = server.database.topology.subscribe();
        if !views.borrow_and_update().is_primary() {
            return Err(database::ErrorKind::NotLeader.into());
        }
        server.node.transfer_leadership();
        let stepped_down = views.wait_for(|view| !view.is_primary());
        match timeout(TRANSFER_TIMEOUT, stepped_down).await {
            Ok(_) => Ok(DocumentWriter::new().into()),
            Err(_) => Err(Failure::new(
                Code::ExceededTimeLimit,
                "No electable secondaries caught up: this member is still the primary",
            )),
        }
    })
}
