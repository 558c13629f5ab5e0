//! `whatsmyuri`.

use document::raw::DocumentWriter;

use super::{Command, CommandFuture};
use crate::mongo_wire::invocation::Invocation;
use crate::security::Needs;

pub(super) static COMMAND: Command = Command::lenient(
    "whatsmyuri",
    "show the client's address",
    Needs::Nothing,
    run,
);

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let mut fields = DocumentWriter::new();
        fields.string("you", &invocation.session.peer.to_string());
        Ok(fields.into())
    })
}
