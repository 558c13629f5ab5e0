//! `find`.

use query::{FindRequest, Interrupt};
use state_machine::Namespace;

use super::{Command, CommandFuture};
use crate::command_entry::{Access, Class, InTransaction, Threads};
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::query_options::{context, hint};
use crate::mongo_wire::{batches, reads};
use crate::request::{Fields, Request, Type};
use crate::security::{Needs, actions};

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &[
            "filter",
            "sort",
            "projection",
            "hint",
            "skip",
            "limit",
            "batchSize",
            "singleBatch",
            "allowDiskUse",
            "noCursorTimeout",
            "oplogReplay",
            // This option only concerns unavailable shards, so it has no effect.
            "allowPartialResults",
            "collation",
            "let",
            "min",
            "max",
            "returnKey",
            "showRecordId",
            "tailable",
            "awaitData",
        ],
        refused: &["term", "readOnce", "resumeAfter", "requestResumeToken"],
    }),
    access: Access::Read,
    in_api_1: true,
    class: Class::Query,
    in_transaction: InTransaction::Statement,
    threads: Threads::Query,
    reads_snapshots: true,
    types: &[
        ("singleBatch", Type::Bool),
        ("allowDiskUse", Type::Bool),
        ("noCursorTimeout", Type::Bool),
        ("oplogReplay", Type::Bool),
        ("allowPartialResults", Type::Bool),
        ("returnKey", Type::Bool),
        ("showRecordId", Type::Bool),
        ("tailable", Type::Bool),
        ("awaitData", Type::Bool),
    ],
    ..Command::new(
        "find",
        "find documents that match a filter",
        Needs::Collection(actions!("find")),
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let (request, shape) = parse(&invocation.request)?;
        reads::find(invocation, request, shape).await
    })
}

/// Parses the command; shared with `explain`.
pub(super) fn parse(request: &Request<'_>) -> Result<(FindRequest, batches::Shape), Failure> {
    let namespace = Namespace::new(request.database, request.collection()?);
    let limit = request.count("limit")?.filter(|limit| *limit > 0);
    let single_batch = request.boolean("singleBatch")?;
    let mut batch_size = request.count("batchSize")?;
    if single_batch && batch_size.is_none() {
        batch_size = limit;
    }
    let shape = batches::Shape {
        batch_size,
        limit,
        single_batch,
        no_timeout: request.boolean("noCursorTimeout")?,
        may_be_long: true,
        at_cluster_time: None,
        has_validated_input: false,
    };
    let object = |name: &str| -> Result<_, Failure> {
        // The missing space is deliberate: MongoDB's message lacks it too.
        let text = || format!("Expected field {name}to be of type object");
        let given = request.document(name);
        let given = given.map_err(|error| error.reworded(Code::TypeMismatch, text))?;
        Ok(given.map(ToOwned::to_owned))
    };
    let find = FindRequest {
        filter: object("filter")?.unwrap_or_default(),
        sort: object("sort")?,
        skip: request.count("skip")?.unwrap_or(0),
        limit,
        projection: object("projection")?,
        hint: hint(request)?,
        min: request.document("min")?.map(ToOwned::to_owned),
        max: request.document("max")?.map(ToOwned::to_owned),
        return_key: request.boolean("returnKey")?,
        show_record_id: request.boolean("showRecordId")?,
        is_in_batches: request.field("batchSize")?.is_some(),
        is_of_write: false,
        parsed_filter: Default::default(),
        context: context(request)?,
        interrupt: Interrupt::never(),
        namespace,
    };
    Ok((find, shape))
}
