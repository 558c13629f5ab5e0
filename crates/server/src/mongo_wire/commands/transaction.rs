//! `commitTransaction` and `abortTransaction`. What comes before them are other commands, with the
//! fields that every command may carry.

use super::{Access, Command, CommandFuture};
use crate::mongo_wire::dispatch::Invocation;
use crate::mongo_wire::request::Fields;
use crate::mongo_wire::transactions;
use document::raw::DocumentWriter;

/// Clients of sharded clusters say where to look for the outcome: here it stands in the log.
const FIELDS: Fields = Fields {
    known: &["recoveryToken"],
    refused: &[],
};

pub(super) static COMMIT: Command = Command {
    fields: Some(FIELDS),
    access: Access::Write,
    admin_only: true,
    in_api_1: true,
    ..Command::new("commitTransaction", "commit a transaction", commit)
};

pub(super) static ABORT: Command = Command {
    fields: Some(FIELDS),
    access: Access::Write,
    admin_only: true,
    in_api_1: true,
    ..Command::new("abortTransaction", "abort a transaction", abort)
};

fn commit<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        transactions::commit(invocation).await?;
        Ok(DocumentWriter::new().into())
    })
}

fn abort<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        transactions::abort(invocation)?;
        Ok(DocumentWriter::new().into())
    })
}
