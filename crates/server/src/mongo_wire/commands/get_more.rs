//! `getMore`.

use database::values;
use state_machine::Namespace;

use super::{Command, CommandFuture};
use crate::command_entry::{Access, Class, InTransaction, Threads};
use crate::failure::{Code, Failure};
use crate::mongo_wire::batches;
use crate::mongo_wire::invocation::Invocation;
use crate::request::{Fields, Type};
use crate::security::Needs;

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &["collection", "batchSize"],
        refused: &["term", "lastKnownCommittedOpTime"],
    }),
    access: Access::Free,
    in_api_1: true,
    class: Class::GetMore,
    in_transaction: InTransaction::Statement,
    threads: Threads::Query,
    types: &[("getMore", Type::Long), ("term", Type::Long)],
    ..Command::new(
        "getMore",
        "read the next batch of a cursor",
        Needs::Login,
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let id = values::integer("getMore", request.target)?;
        let collection = request
            .string("collection")?
            .ok_or_else(|| request.missing("collection"))?;
        if collection.is_empty() {
            return Err(Failure::new(
                Code::InvalidNamespace,
                "Collection names cannot be empty",
            ));
        }
        let batch_size = request.count("batchSize")?.filter(|size| *size > 0);
        let namespace = Namespace::new(request.database, collection);
        batches::next(invocation, id, &namespace, batch_size).await
    })
}
