//! `listIndexes`.

use bson::RawDocumentBuf;
use bson::raw::cstr;
use requests::definitions::storage_options;
use state_machine::{CollectionEntry, CommandError, IndexEntry, Namespace};

use super::{Command, CommandFuture};
use crate::command_entry::Access;
use crate::failure::Failure;
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::{batches, member_collections, read_point, system_version};
use crate::request::{Fields, Type};
use crate::security::{Needs, actions};

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &["cursor"],
        refused: &["includeBuildUUIDs", "includeIndexBuildInfo"],
    }),
    access: Access::Read,
    in_api_1: true,
    types: &[
        ("includeBuildUUIDs", Type::Flag),
        ("includeIndexBuildInfo", Type::Flag),
    ],
    ..Command::new(
        "listIndexes",
        "list the indexes of a collection",
        Needs::Collection(actions!("listIndexes")),
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let name = request.collection()?;
        let namespace = Namespace::new(request.database, name);
        let snapshot = read_point::snapshot(invocation).await?;
        if system_version::matches_namespace(request.database, name) {
            return batches::of_documents(invocation, name, vec![system_version::id_index()]);
        }
        if member_collections::size(invocation.server, request.database, name).is_some() {
            return batches::of_documents(invocation, name, Vec::new());
        }
        let Some(collection) = snapshot.collection(&namespace) else {
            return Err(Failure::new(
                Failure::from(CommandError::NamespaceNotFound {
                    namespace: namespace.clone(),
                })
                .code,
                format!("ns does not exist: {namespace}"),
            ));
        };
        if collection.is_view() {
            return Err(CommandError::NotOnView { namespace }.into());
        }
        let specs = collection
            .ready_indexes()
            .map(|index| match storage_options::clustered_index(collection) {
                Some(clustered) if index.is_primary_key() => clustered,
                _ => shown(collection, index),
            })
            .collect();
        batches::of_documents(invocation, name, specs)
    })
}

/// An index's specification as `listIndexes` shows it. As in MongoDB, the `_id` index shows its
/// collection's collation.
pub(super) fn shown(collection: &CollectionEntry, index: &IndexEntry) -> RawDocumentBuf {
    let mut spec = index.spec.clone();
    if index.is_id()
        && index.is_primary_key()
        && let Ok(collation) = collection.options.get_document("collation")
    {
        spec.append(cstr!("collation"), collation);
    }
    spec
}
