//! `buildInfo`: the compatible MongoDB version, and this server's own version.

use document::raw::DocumentWriter;

use super::{Command, CommandFuture};
use crate::limits::{DOCUMENT_BYTES_MAX, MONGODB_VERSION, mongodb_version};
use crate::mongo_wire::invocation::Invocation;
use crate::security::Needs;

pub(super) static COMMAND: Command = Command {
    aliases: &["buildinfo"],
    ..Command::lenient("buildInfo", "versions", Needs::Nothing, run)
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let mut fields = DocumentWriter::new();
        fields.string("version", &mongodb_version());
        fields.open_array("versionArray");
        for part in MONGODB_VERSION {
            fields.push_i32(part);
        }
        fields.close();
        fields.string("gitVersion", "unknown");
        fields.string("cstoreVersion", env!("CARGO_PKG_VERSION"));
        fields.open_array("modules");
        fields.close();
        fields.string("allocator", "system");
        fields.string("javascriptEngine", "none");
        fields.string("sysInfo", "deprecated");
        fields.i32("bits", 64);
        fields.bool("debug", cfg!(debug_assertions));
        fields.i32("maxBsonObjectSize", DOCUMENT_BYTES_MAX as i32);
        fields.open_array("storageEngines");
        fields.push_string("cstore");
        fields.close();
        fields.open_document("buildEnvironment");
        fields.string("target_arch", std::env::consts::ARCH);
        fields.string("target_os", std::env::consts::OS);
        fields.close();
        fields.bool(
            "testCommandsEnabled",
            invocation.server.settings.enable_test_commands,
        );
        Ok(fields.into())
    })
}
