//! `ping`.

use super::{Command, CommandFuture};
use crate::mongo_wire::dispatch::Invocation;
use document::raw::DocumentWriter;

pub(super) static COMMAND: Command = Command {
    in_api_1: true,
    ..Command::new("ping", "check that this member responds", run)
};

fn run<'a>(_: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async { Ok(DocumentWriter::new().into()) })
}
