//! `top`: the time that commands have spent on each collection since this member started.

use document::raw::DocumentWriter;

use super::{Command, CommandFuture};
use crate::mongo_wire::invocation::Invocation;
use crate::security::{Needs, actions};

pub(super) static COMMAND: Command = Command {
    admin_only: true,
    ..Command::lenient(
        "top",
        "report command time by collection",
        Needs::Cluster(actions!("top")),
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let mut fields = DocumentWriter::new();
        fields.open_document("totals");
        fields.string("note", "times are in microseconds");
        invocation
            .server
            .diagnostics
            .latencies
            .write_top(&mut fields);
        fields.close();
        Ok(fields.into())
    })
}
