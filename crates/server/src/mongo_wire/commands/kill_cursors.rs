//! `killCursors`.

use database::values;
use document::raw::DocumentWriter;

use super::{Command, CommandFuture};
use crate::command_entry::{InTransaction, Threads};
use crate::mongo_wire::invocation::Invocation;
use crate::request::{Fields, Type};
use crate::security::actions::Actions;
use crate::security::privileges::Target;
use crate::security::{Needs, Ownership, unauthorized};

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &["cursors"],
        refused: &[],
    }),
    in_api_1: true,
    in_transaction: InTransaction::LaterStatement,
    threads: Threads::Exempt,
    ..Command::new("killCursors", "close cursors", Needs::Login, run)
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let listed = request
            .field("cursors")?
            .ok_or_else(|| request.missing("cursors"))?;
        request.collection()?;
        // An invalid element must fail the command before any cursor is closed.
        let mut ids = Vec::new();
        for id in values::array("cursors", listed)? {
            let id = id?;
            if !values::is_absent(id) {
                Type::Long.check("cursors", id)?;
                ids.push(values::integer("cursors", id)?);
            }
        }
        let (mut killed, mut not_found) = (Vec::new(), Vec::new());
        for id in ids {
            if let Some(owner) = invocation.server.database.cursors().owner(id)
                && !invocation
                    .subject()
                    .is_owner(Ownership::user(owner.as_ref()))
                && !invocation
                    .subject()
                    .may(Target::Cluster, Actions::of(&["killAnyCursor"]))?
            {
                return Err(unauthorized("killCursors", request));
            }
            if invocation.server.database.cursors().close(id) {
                killed.push(id);
            } else {
                not_found.push(id);
            }
        }
        let mut fields = DocumentWriter::new();
        let empty = Vec::new();
        for (name, ids) in [
            ("cursorsKilled", &killed),
            ("cursorsNotFound", &not_found),
            ("cursorsAlive", &empty),
            ("cursorsUnknown", &empty),
        ] {
            fields.open_array(name);
            for id in ids {
                fields.push_i64(*id);
            }
            fields.close();
        }
        Ok(fields.into())
    })
}
