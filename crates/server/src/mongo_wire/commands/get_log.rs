//! `getLog`: the latest lines of the server log, which are kept in memory.

use bson::raw::RawBsonRef;
use document::raw::DocumentWriter;

use super::{Command, CommandFuture};
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::request::Type;
use crate::security::{Needs, actions};

pub(super) static COMMAND: Command = Command {
    admin_only: true,
    types: &[("getLog", Type::String)],
    ..Command::new(
        "getLog",
        "return recent server log lines",
        Needs::Cluster(actions!("getLog")),
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let log = &invocation.server.diagnostics.log;
        let (lines, total) = match invocation.request.target {
            RawBsonRef::String("*") => {
                let mut fields = DocumentWriter::new();
                fields.open_array("names");
                fields.push_string("global");
                fields.push_string("startupWarnings");
                fields.close();
                return Ok(fields.into());
            }
            RawBsonRef::String("global") => log.latest(),
            RawBsonRef::String("startupWarnings") => {
                let warnings = log.start_warnings();
                let total = i64::try_from(warnings.len()).unwrap_or(i64::MAX);
                (warnings, total)
            }
            other => {
                let name = other.as_str().unwrap_or_default();
                let message = format!("No log named '{name}'");
                return Err(Failure::new(Code::OperationFailed, message));
            }
        };
        let mut fields = DocumentWriter::new();
        fields.i32(
            "totalLinesWritten",
            i32::try_from(total).unwrap_or(i32::MAX),
        );
        fields.open_array("log");
        for line in &lines {
            fields.push_string(line);
        }
        fields.close();
        Ok(fields.into())
    })
}
