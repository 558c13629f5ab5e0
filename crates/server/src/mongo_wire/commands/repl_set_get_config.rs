//! `replSetGetConfig`: the membership in the shape of a replica-set configuration.

use document::raw::DocumentWriter;

use super::{Command, CommandFuture};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::member_collections::replica_set_config;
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
        let config = replica_set_config(invocation.server);
        let mut fields = DocumentWriter::new();
        fields.document("config", &config);
        Ok(fields.into())
    })
}
