//! `shutdown`: stops this member as SIGTERM does, and closes the connection without a reply.
//!
//! Without `force`, a primary keeps running unless it can step down or is the only data voter.

use std::time::Duration;

use database::values;
use document::raw::DocumentWriter;
use node::Part;

use super::{Command, CommandFuture};
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::{Answer, Invocation};
use crate::mongo_wire::replica_set;
use crate::mongo_wire::server::Server;
use crate::request::{Fields, Type};
use crate::security::{Needs, actions};

/// MongoDB's default for `timeoutSecs`.
const STEP_DOWN_SECONDS_DEFAULT: i64 = 15;
/// How long to wait for a leadership transfer before requesting it again.
const TRANSFER_ATTEMPT: Duration = Duration::from_secs(1);

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &["force", "timeoutSecs"],
        refused: &[],
    }),
    types: &[("force", Type::Bool), ("timeoutSecs", Type::Number)],
    admin_only: true,
    is_audited: true,
    ..Command::new(
        "shutdown",
        "stop this server",
        Needs::Cluster(actions!("shutdown")),
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let (server, request) = (invocation.server, &invocation.request);
        let peer = invocation.session.peer;
        if !server.settings.auth && !peer.ip().to_canonical().is_loopback() {
            return Err(Failure::new(
                Code::Unauthorized,
                "shutdown must run from localhost when running db without auth",
            ));
        }
        let seconds = match request.field("timeoutSecs")? {
            Some(value) => values::coerced("timeoutSecs", value)?,
            None => STEP_DOWN_SECONDS_DEFAULT,
        };
        if !request.boolean("force")? {
            step_down(server, seconds).await?;
        }
        server.shutdown.send(true).map_err(|_| {
            let message = "the program that runs this server does not accept shutdown requests";
            Failure::new(Code::CommandNotSupported, message)
        })?;
        let text = format!("shutting down at the request of {peer}");
        server.diagnostics.notices.say(Part::Control, text);
        Ok(Answer {
            closes: true,
            ..DocumentWriter::new().into()
        })
    })
}

/// Tries to transfer leadership for up to `seconds`. Makes at least one attempt, since MongoDB
/// succeeds with a timeout of 0 if a secondary has caught up.
async fn step_down(server: &Server, seconds: i64) -> Result<(), Failure> {
    if server.database.status().membership.data_voters().len() == 1 {
        return Ok(());
    }
    // Scripts stop all members in turn, which releases accept in a set without a witness.
    let needs_successor = server.database.status().membership.has_witness();
    for _ in 0..seconds.max(1) {
        if replica_set::step_down(server, TRANSFER_ATTEMPT, needs_successor).await {
            return Ok(());
        }
    }
    Err(Failure::new(
        Code::ExceededTimeLimit,
        "No electable secondaries caught up; use {force: true} to shut down the primary anyway",
    ))
}
