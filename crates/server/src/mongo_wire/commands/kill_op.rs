//! `killOp`: interrupts a read, or a write that is still searching for its documents. Aborts the
//! command's transaction, if it has one, or an index build that has no command.

use database::{index_build, transactions, values};
use document::raw::DocumentWriter;

use super::current_op::opid_of;
use super::{Command, CommandFuture};
use crate::command_entry::Threads;
use crate::mongo_wire::invocation::Invocation;
use crate::request::Fields;
use crate::security::actions::Actions;
use crate::security::privileges::Target;
use crate::security::{Needs, unauthorized};

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &["op"],
        refused: &[],
    }),
    admin_only: true,
    threads: Threads::Exempt,
    ..Command::new("killOp", "kill a running operation", Needs::Login, run)
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let id = request.field("op")?.ok_or_else(|| request.missing("op"))?;
        // An id outside the int32 range is not an error: like the id of a finished command, it just
        // matches nothing.
        let server = invocation.server;
        let id = i32::try_from(values::integer("op", id)?);
        if let Some(owner) = id
            .ok()
            .and_then(|id| server.diagnostics.operations.owner_of(id))
            && !(invocation.session.login().is_some()
                && invocation.subject().is_owner(owner.as_deref()))
            && !invocation
                .subject()
                .may(Target::Cluster, Actions::of(&["killop"]))?
        {
            return Err(unauthorized("killOp", request));
        }
        if let Ok(id) = id
            && let Some((session, number)) = server.diagnostics.operations.kill(id)
        {
            transactions::kill(&server.database, &session, number);
        }
        let mut info = "attempting to kill op";
        let builds = index_build::unattended(&server.database);
        if let Some(build) = builds.iter().find(|it| id == Ok(opid_of(it))) {
            if !invocation
                .subject()
                .may(Target::Cluster, Actions::of(&["killop"]))?
            {
                return Err(unauthorized("killOp", request));
            }
            if build.can_be_aborted() {
                index_build::kill_unattended(&server.database, build.id);
            } else {
                info = "forceNonUnique cannot be killed; wait for it, or drop the index";
            }
        }
        let mut fields = DocumentWriter::new();
        fields.string("info", info);
        Ok(fields.into())
    })
}
