//! `logRotate`: starts new files for the server log, the audit log, or both.

use bson::raw::RawBsonRef;
use database::values;
use document::raw::DocumentWriter;

use super::{Command, CommandFuture};
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::security::{Needs, actions};

pub(super) static COMMAND: Command = Command {
    admin_only: true,
    is_audited: true,
    ..Command::new(
        "logRotate",
        "rotate the server log and the audit log",
        Needs::Cluster(actions!("logRotate")),
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let server = invocation.server;
        let log = &server.diagnostics.log;
        let audit = server.settings.audit_log.as_deref();
        let files = match invocation.request.target {
            RawBsonRef::String("server") => [log.file(), None],
            RawBsonRef::String("audit") if audit.is_some() => [None, audit],
            RawBsonRef::String(other) => {
                let message = format!("this server has no log named '{other}'");
                return Err(Failure::new(Code::NoSuchKey, message));
            }
            other => {
                values::boolean("logRotate", other)?;
                [log.file(), audit]
            }
        };
        log.rotate(files.into_iter().flatten())
            .map_err(|error| Failure::new(Code::FileRenameFailed, error.to_string()))?;
        Ok(DocumentWriter::new().into())
    })
}
