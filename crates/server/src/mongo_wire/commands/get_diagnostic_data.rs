//! `getDiagnosticData`: one sample of the member's state, for monitoring tools. It is taken on
//! request; no history is recorded.

use database::wall_ms;
use document::raw::DocumentWriter;

use super::{Command, CommandFuture, conn_pool_stats, repl_set_get_status, server_status};
use crate::mongo_wire::invocation::Invocation;
use crate::security::{Needs, actions};

pub(super) static COMMAND: Command = Command {
    admin_only: true,
    ..Command::lenient(
        "getDiagnosticData",
        "report serverStatus, replSetGetStatus and connPoolStats together",
        Needs::Cluster(actions!("serverStatus", "replSetGetStatus")),
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let server = invocation.server;
        let mut fields = DocumentWriter::new();
        fields.open_document("data");
        fields.date("start", wall_ms());
        begin(&mut fields, "serverStatus");
        server_status::write_all(server, &mut fields)?;
        end(&mut fields);
        begin(&mut fields, "replSetGetStatus");
        repl_set_get_status::write(server, &mut fields).await;
        end(&mut fields);
        begin(&mut fields, "connPoolStats");
        conn_pool_stats::write(server, &mut fields);
        end(&mut fields);
        fields.date("end", wall_ms());
        fields.close();
        Ok(fields.into())
    })
}

/// Opens a section with its start time; `end` closes it with its end time.
fn begin(fields: &mut DocumentWriter, part: &str) {
    fields.open_document(part);
    fields.date("start", wall_ms());
}

fn end(fields: &mut DocumentWriter) {
    fields.double("ok", 1.0);
    fields.date("end", wall_ms());
    fields.close();
}
