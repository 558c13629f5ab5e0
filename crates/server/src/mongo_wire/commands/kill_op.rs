//! `killOp`: stops a command that reads, or that still searches for what it will write. The
//! transaction of a statement ends with it.

use super::{Command, CommandFuture};
use crate::mongo_wire::dispatch::Invocation;
use crate::mongo_wire::request::Fields;
use crate::mongo_wire::security::actions::Actions;
use crate::mongo_wire::security::privileges::Target;
use crate::mongo_wire::security::{is_owner, may, unauthorized};
use crate::mongo_wire::{transactions, values};
use document::raw::DocumentWriter;

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &["op"],
        refused: &[],
    }),
    admin_only: true,
    ..Command::new("killOp", "kill a running operation", run)
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let id = request.field("op")?.ok_or_else(|| request.missing("op"))?;
        // No command has a number beyond the ints: there is nothing to stop then, as when it has
        // ended.
        let server = invocation.server;
        let id = i32::try_from(values::integer("op", id)?);
        if let Some(owner) = id.ok().and_then(|id| server.operations.owner_of(id))
            && !(invocation.session.login().is_some() && is_owner(invocation, owner.as_ref()))
            && !may(invocation, Target::Cluster, Actions::of(&["killop"]))?
        {
            return Err(unauthorized("killOp", request));
        }
        if let Ok(id) = id
            && let Some((session, number)) = server.operations.kill(id)
        {
            transactions::kill(server, &session, number);
        }
        let mut fields = DocumentWriter::new();
        fields.string("info", "attempting to kill op");
        Ok(fields.into())
    })
}
