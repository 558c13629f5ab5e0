//! `commitTransaction` and `abortTransaction`. A transaction's statements need no handlers of their
//! own: they are ordinary commands with `lsid`, `txnNumber` and `autocommit`.

use database::transactions;
use document::raw::DocumentWriter;

use super::{Command, CommandFuture};
use crate::command_entry::{Access, InTransaction};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::transactions::name;
use crate::request::Fields;
use crate::security::Needs;

/// Clients of sharded clusters send `recoveryToken`. It is ignored, because the replicated log
/// records the transaction's outcome.
const FIELDS: Fields = Fields {
    known: &["recoveryToken"],
    refused: &[],
};

pub(super) static COMMIT: Command = Command {
    fields: Some(FIELDS),
    access: Access::Write,
    admin_only: true,
    in_api_1: true,
    in_transaction: InTransaction::End,
    ..Command::new(
        "commitTransaction",
        "commit a transaction",
        Needs::Login,
        commit,
    )
};

pub(super) static ABORT: Command = Command {
    fields: Some(FIELDS),
    access: Access::Write,
    admin_only: true,
    in_api_1: true,
    in_transaction: InTransaction::End,
    ..Command::new(
        "abortTransaction",
        "abort a transaction",
        Needs::Login,
        abort,
    )
};

fn commit<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let (session, number) = name(&invocation.request)?;
        transactions::commit(&invocation.context, session, number).await?;
        Ok(DocumentWriter::new().into())
    })
}

fn abort<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let (session, number) = name(&invocation.request)?;
        transactions::abort(&invocation.server.database, session, number)?;
        Ok(DocumentWriter::new().into())
    })
}
