//! The write path: drives a plan through the log, or through the request's transaction.

mod capped;
mod large_entries;
mod legacy_parts;
mod steps;
mod unconfirmed;

pub(crate) use large_entries::LargeEntries;
pub use steps::{run, run_after};

use bson::{RawBson, RawDocumentBuf, rawdoc};
use state_machine::{
    Command, Image, Namespace, Operation, Reply, Statement, StatementResult, Upsert, WriteCommand,
    WriteTerms,
};

use crate::proposals::{Subject, propose, propose_as, unexpected};
use crate::{Error, ErrorKind, OperationContext, transactions};

/// Proposes a client's command, and records whether its time limit passes meanwhile. In a
/// transaction, the command is applied to the transaction's view instead.
pub async fn propose_for(
    context: &OperationContext<'_>,
    command: &Command,
) -> Result<Reply, Error> {
    check_access(command.is_about_access())?;
    match &context.transaction {
        Some(transaction) => {
            transactions::execute(context, transaction, Subject::Command(command)).await
        }
        None => propose_as(context.database, command, Some(context)).await,
    }
}

fn check_access(is_about_access: bool) -> Result<(), Error> {
    match is_about_access {
        true => Err(ErrorKind::AccessCollection.into()),
        false => Ok(()),
    }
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
