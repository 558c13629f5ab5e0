//! `cstoreActivity`: the cluster activity that `cstore top` and the dashboard show. Any member
//! serves it by polling the other members. `since` limits the history to samples after that second.

use document::raw::DocumentWriter;

use super::{Command, CommandFuture};
use crate::command_entry::Class;
use crate::diagnostics::activity;
use crate::mongo_wire::invocation::Invocation;
use crate::request::Fields;
use crate::security::{Needs, actions};

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &["since"],
        refused: &[],
    }),
    class: Class::Status,
    admin_only: true,
    ..Command::new(
        "cstoreActivity",
        "report rates, latencies, slow and running commands, and events",
        Needs::Cluster(actions!("replSetGetStatus", "inprog", "top")),
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let since = invocation.request.count("since")?.unwrap_or(0);
        let since = i64::try_from(since).unwrap_or(i64::MAX);
        // Do not count the wait for peers as running time, or this command would fill the slow
        // operation log.
        let control = invocation.session.operation.control_within(None);
        let document = control
            .wait(activity::document(&invocation.server.diagnostics, since))
            .await?;
        let document = bson::RawDocumentBuf::try_from(&document)?;
        let mut fields = DocumentWriter::new();
        for element in &document {
            let (name, value) = element?;
            fields.value(name.as_str(), value);
        }
        Ok(fields.into())
    })
}
