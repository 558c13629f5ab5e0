//! `hostInfo`.

use database::wall_ms;
use document::raw::DocumentWriter;

use super::{Command, CommandFuture};
use crate::mongo_wire::invocation::Invocation;
use crate::security::{Needs, actions};

pub(super) static COMMAND: Command = Command::new(
    "hostInfo",
    "report host information",
    Needs::Cluster(actions!("hostInfo")),
    run,
);

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let mut fields = DocumentWriter::new();
        fields.open_document("system");
        fields.date("currentTime", wall_ms());
        fields.string("hostname", &invocation.server.settings.advertise);
        fields.i32("cpuAddrSize", 64);
        fields.i32("numCores", i32::try_from(cores).unwrap_or(i32::MAX));
        fields.string("cpuArch", std::env::consts::ARCH);
        fields.close();
        fields.open_document("os");
        fields.string("type", std::env::consts::OS);
        fields.close();
        fields.open_document("extra");
        fields.close();
        Ok(fields.into())
    })
}
