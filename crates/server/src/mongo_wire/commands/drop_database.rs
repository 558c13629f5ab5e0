//! `dropDatabase`.

use state_machine::{CatalogReply, Command as Replicated, Reply};

use super::{Access, Command, CommandFuture};
use crate::mongo_wire::dispatch::Invocation;
use crate::mongo_wire::failure::{Code, Failure};
use crate::mongo_wire::request::Fields;
use crate::mongo_wire::{values, write_path};
use document::raw::DocumentWriter;

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &[],
        refused: &[],
    }),
    access: Access::Write,
    in_api_1: true,
    ..Command::new("dropDatabase", "drop a database", run)
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let database = invocation.request.database;
        if !values::integer("dropDatabase", invocation.request.target).is_ok_and(|one| one == 1) {
            return Err(Failure::new(
                Code::Location(5255100),
                "Have to pass 1 as 'dropDatabase' parameter",
            ));
        }
        if matches!(database, "admin" | "local") {
            return Err(Failure::new(
                Code::IllegalOperation,
                format!("the database '{database}' is internal and cannot be dropped"),
            ));
        }
        let command = Replicated::DropDatabase {
            database: database.to_owned(),
        };
        match write_path::propose_for(invocation, &command).await? {
            Reply::Catalog(CatalogReply::DatabaseDropped { collections }) => {
                invocation.server.profiler.empty_profile(database);
                let mut fields = DocumentWriter::new();
                if collections > 0 {
                    fields.string("dropped", database);
                }
                Ok(fields.into())
            }
            Reply::Failed(error) => Err(error.into()),
            other => Err(write_path::unexpected(&other)),
        }
    })
}
