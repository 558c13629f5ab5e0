//! `count`.

use bson::raw::RawBsonRef;
use database::values;
use document::raw::DocumentWriter;
use query::{CountRequest, Interrupt};
use state_machine::Namespace;

use super::{Command, CommandFuture};
use crate::command_entry::{Access, Class, Threads};
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::query_options::{context, hint};
use crate::mongo_wire::reads;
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
        let count = reads::count(invocation, request).await?;
        let mut fields = DocumentWriter::new();
        write_count(&mut fields, "n", count);
        Ok(fields.into())
    })
}

/// Parses the command; shared with `explain`.
pub(super) fn parse(request: &Request<'_>) -> Result<CountRequest, Failure> {
    let limit = request.field("limit")?.map(limit).transpose()?;
    Ok(CountRequest {
        namespace: Namespace::new(request.database, request.collection()?),
        filter: request.document_or_empty("query")?,
        skip: request.count("skip")?.unwrap_or(0),
        limit: limit.filter(|limit| *limit > 0),
        hint: hint(request)?,
        context: context(request)?,
        interrupt: Interrupt::never(),
    })
}

/// Parses `limit`. Unlike in `find`, it must be a whole number, and a negative limit means its
/// absolute value.
fn limit(value: RawBsonRef<'_>) -> Result<u64, Failure> {
    let number = values::number("limit", value).map_err(|it| Failure::bad_value(it.message))?;
    match number.as_whole() {
        Some(i64::MIN) => Err(Failure::bad_value("the limit of count is out of range")),
        Some(limit) => Ok(limit.unsigned_abs()),
        None => Err(Failure::new(
            Code::FailedToParse,
            "the limit of count must be a 64-bit integer",
        )),
    }
}

/// Writes an int64, for the statistics that MongoDB always reports as one.
pub(super) fn write_long(fields: &mut DocumentWriter, key: &str, count: u64) {
    fields.i64(key, i64::try_from(count).unwrap_or(i64::MAX));
}

/// Writes an int32 if the count fits, else an int64, as MongoDB does.
pub(super) fn write_count(fields: &mut DocumentWriter, key: &str, count: u64) {
    match i32::try_from(count) {
        Ok(count) => fields.i32(key, count),
        Err(_) => write_long(fields, key, count),
    }
}
