//! `count`.

use database::values;
use document::raw::DocumentWriter;
use query::{CountRequest, Interrupt};
use state_machine::Namespace;

use super::{Command, CommandFuture};
use crate::command_entry::{Access, Class, Threads};
use crate::failure::Failure;
use crate::mongo_wire::batches::long;
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::query_options::{context, hint};
use crate::mongo_wire::{oplog, read_point};
use crate::request::{Fields, Request};
use crate::security::{Needs, actions};

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &["query", "limit", "skip", "hint", "collation", "fields"],
        refused: &[],
    }),
    access: Access::Read,
    in_api_1: true,
    class: Class::DocumentRead,
    threads: Threads::Query,
    ..Command::new(
        "count",
        "count matching documents",
        Needs::Collection(actions!("find")),
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = CountRequest {
            interrupt: invocation.context.interrupt(),
            ..parse(&invocation.request)?
        };
        let count = if oplog::is_meant(&invocation.request) {
            oplog::count(invocation, request).await?
        } else {
            let view = read_point::view(invocation).await?;
            long(true, || query::count(&*view, request))?
        };
        let mut fields = DocumentWriter::new();
        write_count(&mut fields, "n", count);
        Ok(fields.into())
    })
}

/// Reads the command; shared with `explain`.
pub(super) fn parse(request: &Request<'_>) -> Result<CountRequest, Failure> {
    // A negative limit means its absolute value here.
    let limit = match request.field("limit")? {
        Some(value) => {
            Some(values::integer("limit", value)?.unsigned_abs()).filter(|limit| *limit > 0)
        }
        None => None,
    };
    Ok(CountRequest {
        namespace: Namespace::new(request.database, request.collection()?),
        filter: request.document_or_empty("query")?,
        skip: request.count("skip")?.unwrap_or(0),
        limit,
        hint: hint(request)?,
        context: context(request)?,
        interrupt: Interrupt::never(),
    })
}

/// An int where it fits, as MongoDB does.
pub(super) fn write_count(fields: &mut DocumentWriter, key: &str, count: u64) {
    match i32::try_from(count) {
        Ok(count) => fields.i32(key, count),
        Err(_) => fields.i64(key, i64::try_from(count).unwrap_or(i64::MAX)),
    }
}
