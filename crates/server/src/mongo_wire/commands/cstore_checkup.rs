//! `cstoreCheckup`: the facts that `cstore doctor` needs beyond `cstoreStatus`. Any member serves it
//! by polling the other members.

use document::raw::DocumentWriter;
use server_messages::Encoding;

use super::{Command, CommandFuture};
use crate::command_entry::Class;
use crate::diagnostics::checkup;
use crate::mongo_wire::invocation::Invocation;
use crate::security::{Needs, actions};

pub(super) static COMMAND: Command = Command {
    class: Class::Status,
    admin_only: true,
    ..Command::new(
        "cstoreCheckup",
        "report each member's settings, certificate expiry, clock and disk trends",
        Needs::Cluster(actions!("replSetGetStatus", "getCmdLineOpts", "inprog")),
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let report = checkup::collect(&invocation.server.diagnostics).await;
        let report = bson::RawDocumentBuf::from_bytes(report.encode()?)?;
        let mut fields = DocumentWriter::new();
        for element in &report {
            let (name, value) = element?;
            fields.value(name.as_str(), value);
        }
        Ok(fields.into())
    })
}
