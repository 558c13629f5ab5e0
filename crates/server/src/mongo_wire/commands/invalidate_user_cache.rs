//! `invalidateUserCache`, which scripts run after they change users or roles. Such a change applies
//! to the next command of every connection anyway, so there is nothing to invalidate.

use document::raw::DocumentWriter;

use super::{Command, CommandFuture};
use crate::mongo_wire::invocation::Invocation;
use crate::security::{Needs, actions};

pub(super) static COMMAND: Command = Command::new(
    "invalidateUserCache",
    "no effect: changes of users and roles apply immediately",
    Needs::Cluster(actions!("invalidateUserCache")),
    run,
);

fn run<'a>(_: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async { Ok(DocumentWriter::new().into()) })
}
