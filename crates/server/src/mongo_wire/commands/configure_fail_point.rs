//! `configureFailPoint`, with `--enable-test-commands` only.

use bson::raw::RawBsonRef;
use database::values;
use document::raw::DocumentWriter;

use super::{Command, CommandFuture};
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::request::Fields;
use crate::security::{Needs, actions};

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &["mode", "data"],
        refused: &[],
    }),
    admin_only: true,
    ..Command::new(
        "configureFailPoint",
        "configure a fail point for tests",
        Needs::Cluster(actions!("setParameter")),
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let Some(fail_points) = &invocation.server.fail_points else {
            return Err(Failure::new(
                Code::CommandNotFound,
                "no such command: 'configureFailPoint'; it requires --enable-test-commands",
            ));
        };
        let request = &invocation.request;
        let name = values::string("configureFailPoint", request.target)?;
        let mode = request.field("mode")?.unwrap_or(RawBsonRef::Null);
        fail_points.configure(name, mode, request.document("data")?)?;
        Ok(DocumentWriter::new().into())
    })
}
