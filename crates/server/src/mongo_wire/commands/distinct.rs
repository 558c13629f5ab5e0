//! `distinct`.

use bson::raw::RawBsonRef;
use document::raw::DocumentWriter;
use query::{DistinctRequest, Interrupt};
use state_machine::Namespace;

use super::{Command, CommandFuture};
use crate::command_entry::{Access, Class, InTransaction, Threads};
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::query_options::{context, hint};
use crate::mongo_wire::reads;
use crate::request::{Fields, Request};
use crate::security::{Needs, actions};

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &["key", "query", "collation", "hint"],
        refused: &[],
    }),
    access: Access::Read,
    class: Class::DocumentRead,
    in_transaction: InTransaction::Statement,
    threads: Threads::Query,
    reads_snapshots: true,
    ..Command::new(
        "distinct",
        "list the distinct values of a field",
        Needs::Collection(actions!("find")),
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = DistinctRequest {
            interrupt: invocation.context.interrupt(),
            ..parse(&invocation.request)?
        };
        let (values, time) = reads::distinct(invocation, request).await?;
        let mut fields = DocumentWriter::new();
        fields.value("values", RawBsonRef::Array(&values));
        if let Some(time) = time {
            fields.timestamp("atClusterTime", time);
        }
        Ok(fields.into())
    })
}

/// Parses the command; shared with `explain`.
pub(super) fn parse(request: &Request<'_>) -> Result<DistinctRequest, Failure> {
    let key = request
        .string("key")?
        .ok_or_else(|| request.missing("key"))?;
    if key.contains('\0') {
        return Err(Failure::new(
            Code::Location(31032),
            "The 'key' of a distinct cannot contain a null character",
        ));
    }
    Ok(DistinctRequest {
        namespace: Namespace::new(request.database, request.collection()?),
        key: key.to_owned(),
        filter: request.document_or_empty("query")?,
        hint: hint(request)?,
        context: context(request)?,
        interrupt: Interrupt::never(),
    })
}
