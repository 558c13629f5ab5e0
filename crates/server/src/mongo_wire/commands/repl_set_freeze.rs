//! `replSetFreeze`: supports only 0 (unfreeze), which is a no-op.

use database::values;
use document::raw::DocumentWriter;

use super::{Command, CommandFuture};
use crate::failure::Failure;
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::replica_set::require_config;
use crate::request::Fields;
use crate::security::{Needs, actions};

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &[],
        refused: &[],
    }),
    admin_only: true,
    ..Command::new(
        "replSetFreeze",
        "unfreeze this member (only 0 is supported)",
        Needs::Cluster(actions!("replSetStateChange")),
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        require_config(invocation.server)?;
        match values::integer("replSetFreeze", invocation.request.target)? {
            0 => Ok(DocumentWriter::new().into()),
            _ => Err(Failure::not_supported("freezing a member")),
        }
    })
}
