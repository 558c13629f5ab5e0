//! `replSetGetConfig`: the membership in the shape of a replica-set configuration.

use document::raw::DocumentWriter;

use super::{Command, CommandFuture};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::replica_set::{config, require_config};
use crate::security::{Needs, actions};

pub(super) static COMMAND: Command = Command {
    admin_only: true,
    ..Command::lenient(
        "replSetGetConfig",
        "show the replica set configuration",
        Needs::Cluster(actions!("replSetGetConfig")),
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        require_config(invocation.server)?;
        let mut fields = DocumentWriter::new();
        fields.document("config", &config::document(invocation.server));
        if invocation.request.boolean("commitmentStatus")? {
            let status = invocation.server.database.status();
            fields.bool("commitmentStatus", status.settled);
        }
        Ok(fields.into())
    })
}
