//! `replSetFreeze`: only the end of a freeze, which members here are never in.

use super::{Command, CommandFuture};
use crate::mongo_wire::dispatch::Invocation;
use crate::mongo_wire::failure::Failure;
use crate::mongo_wire::request::Fields;
use crate::mongo_wire::values;
use document::raw::DocumentWriter;

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &[],
        refused: &[],
    }),
    admin_only: true,
    ..Command::new(
        "replSetFreeze",
        "unfreeze this member (only 0 is supported)",
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        match values::integer("replSetFreeze", invocation.request.target)? {
            0 => Ok(DocumentWriter::new().into()),
            _ => Err(Failure::not_supported("freezing a member")),
        }
    })
}
