//! `ping`.

use document::raw::DocumentWriter;

use super::{Command, CommandFuture};
use crate::command_entry::{Class, Threads};
use crate::mongo_wire::invocation::Invocation;
use crate::security::Needs;

pub(super) static COMMAND: Command = Command {
    in_api_1: true,
    class: Class::Status,
    threads: Threads::Exempt,
    ..Command::new(
        "ping",
        "check that this member responds",
        Needs::Nothing,
        run,
    )
};

fn run<'a>(_: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async { Ok(DocumentWriter::new().into()) })
}
