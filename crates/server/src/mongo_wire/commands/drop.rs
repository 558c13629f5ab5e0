//! `drop`.

use database::{proposals, write_path};
use document::raw::DocumentWriter;
use state_machine::{CatalogReply, Command as Replicated, CommandError, Namespace, Reply};

use super::count::write_count;
use super::{Command, CommandFuture};
use crate::command_entry::Access;
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::member_collections;
use crate::request::{Fields, Type};
use crate::security::{Needs, actions};

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &[],
        refused: &["collectionUUID"],
    }),
    access: Access::Write,
    in_api_1: true,
    types: &[("collectionUUID", Type::Uuid)],
    ..Command::new(
        "drop",
        "drop a collection",
        Needs::Collection(actions!("dropCollection")),
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let namespace = Namespace::new(request.database, request.collection()?);
        let name = namespace.to_string();
        if member_collections::is_profile(&namespace.collection) {
            let mut fields = DocumentWriter::new();
            if invocation
                .server
                .diagnostics
                .profiler
                .drop_profile(request.database)?
            {
                fields.i32("nIndexesWas", 0);
                fields.string("ns", &name);
            }
            return Ok(fields.into());
        }
        let command = Replicated::DropCollection { namespace };
        match write_path::propose_for(&invocation.context, &command).await? {
            Reply::Catalog(CatalogReply::Dropped { indexes }) => {
                let mut fields = DocumentWriter::new();
                write_count(&mut fields, "nIndexesWas", u64::from(indexes));
                fields.string("ns", &name);
                Ok(fields.into())
            }
            // As in MongoDB 7, dropping a missing collection succeeds.
            Reply::Failed(CommandError::NamespaceNotFound { .. }) => {
                Ok(DocumentWriter::new().into())
            }
            Reply::Failed(error) => Err(error.into()),
            other => Err(proposals::unexpected(&other).into()),
        }
    })
}
