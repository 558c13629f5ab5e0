//! `features`, from which scripts read the part of an ObjectId that identifies the server process.
//! The reply has no `js` section, because there is no server-side JavaScript.

use bson::oid::ObjectId;
use document::raw::DocumentWriter;

use super::{Command, CommandFuture};
use crate::mongo_wire::invocation::Invocation;
use crate::request::Fields;
use crate::security::Needs;

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &[],
        refused: &["oidReset"],
    }),
    ..Command::new(
        "features",
        "show this process's part of generated ObjectIds",
        Needs::Login,
        run,
    )
};

fn run<'a>(_: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async {
        // The random value of the process follows the four bytes of the time.
        let [_, _, _, _, a, b, c, d, ..] = ObjectId::new().bytes();
        let mut fields = DocumentWriter::new();
        fields.i64("oidMachine", u32::from_le_bytes([a, b, c, d]).into());
        Ok(fields.into())
    })
}
