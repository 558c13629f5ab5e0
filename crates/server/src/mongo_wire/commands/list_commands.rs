//! `listCommands`.

use document::raw::DocumentWriter;

use super::{COMMANDS, Command, CommandFuture};
use crate::command_entry::Access;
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
            fields.bool("requiresAuth", !matches!(command.needs, Needs::Nothing));
            fields.bool("secondaryOk", command.access == Access::Free);
            fields.open_array("apiVersions");
            if command.in_api_1 {
                fields.push_string("1");
            }
            fields.close();
            fields.open_array("deprecatedApiVersions");
            fields.close();
            fields.close();
        }
        fields.close();
        Ok(fields.into())
    })
}
