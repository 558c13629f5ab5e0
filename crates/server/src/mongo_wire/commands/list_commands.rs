//! `listCommands`.

use document::raw::DocumentWriter;

use super::{COMMANDS, Command, CommandFuture};
use crate::mongo_wire::invocation::Invocation;
use crate::security::Needs;

pub(super) static COMMAND: Command = Command::lenient(
    "listCommands",
    "list the supported commands",
    Needs::Nothing,
    run,
);

fn run<'a>(_: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async {
        let mut fields = DocumentWriter::new();
        fields.open_document("commands");
        for command in COMMANDS {
            fields.open_document(command.name);
            fields.string("help", command.help);
            fields.bool("adminOnly", command.admin_only);
            fields.close();
        }
        fields.close();
        Ok(fields.into())
    })
}
