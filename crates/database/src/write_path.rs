//! The write path: drives a plan through the log, or through the request's transaction.

mod capped;
mod large_entries;
mod parts;
mod steps;
mod unconfirmed;

pub(crate) use large_entries::LargeEntries;
pub use steps::{run, run_after};

use bson::{RawBson, RawDocumentBuf, rawdoc};
use node::Term;
use state_machine::{
    Command, Image, Namespace, Operation, Reply, Statement, StatementResult, Upsert, WriteCommand,
    WriteTerms,
};

use crate::proposals::{OnLock, propose, propose_blocked, propose_noting, unexpected};
use crate::{Error, ErrorKind, OperationContext, transactions};

/// Proposes a client's command, and records whether its time limit passes meanwhile. In a
/// transaction, the command is applied to the transaction's view instead.
pub async fn propose_for(
    context: &OperationContext<'_>,
    command: &Command,
) -> Result<Reply, Error> {
    match try_propose_for(context, command, None).await? {
        Some(reply) => Ok(reply),
        None => {
            let mut waiter = context.database.blocked_writers.waiter();
            propose_blocked(context.database, command, Some(context), &mut waiter).await
        }
    }
}

/// [`propose_for`] without waiting for locks: `None` if a transaction blocks the command. With a
/// `term`, the command takes effect only as an entry of that term.
async fn try_propose_for(
    context: &OperationContext<'_>,
    command: &Command,
    term: Option<Term>,
) -> Result<Option<Reply>, Error> {
    if command.is_about_access() {
        return Err(ErrorKind::AccessCollection.into());
    }
    if let Some(transaction) = &context.transaction {
        let outcome = transactions::execute(context, transaction, command).await;
        // If `killOp` has aborted the transaction, report `Interrupted`, because the abort's own
        // error would make the driver retry the transaction.
        return match context.caller.is_killed() {
            true => Err(ErrorKind::Interrupted.into()),
            false => outcome.map(Some),
        };
    }
    let on_lock = OnLock::Return { term };
    let attempt = propose_noting(context.database, command, Some(context), on_lock).await?;
    Ok(attempt.into_reply())
}

/// Writes one internal document on behalf of a request.
pub async fn write_one(
    context: &OperationContext<'_>,
    namespace: Namespace,
    operation: Operation,
) -> Result<(), Error> {
    let command = Command::Write(WriteCommand {
        namespace,
        session: None,
        ordered: true,
        now_ms: context.database.runtime.wall_ms(),
        terms: WriteTerms::default(),
        statements: vec![Statement {
            statement_id: 0,
            operation,
        }],
    });
    let reply = propose(context.database, &command).await?;
    context.write.note_proposed();
    match reply {
        Reply::Failed(error) => Err(error.into()),
        Reply::Write(mut reply) => match reply.results.pop() {
            Some((_, StatementResult::Failed(error))) => Err(error.into()),
            _ => Ok(()),
        },
        other => Err(unexpected(&other)),
    }
}

/// An upsert that replaces the document with this `_id`, or applies update operators to it.
pub fn replacement(id: &str, document: RawDocumentBuf) -> Operation {
    Operation::Update {
        filter: rawdoc! { "_id": id },
        update: RawBson::Document(document),
        array_filters: Vec::new(),
        candidates: Vec::new(),
        multi: false,
        upsert: Some(Upsert { generated_id: None }),
        image: Image::None,
    }
}

#[cfg(test)]
mod tests;
