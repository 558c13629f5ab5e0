//! `listCollections`.

use bson::RawDocumentBuf;
use query_language::filter::Filter;
use state_machine::{CollectionEntry, Namespace};

use super::{Access, Command, CommandFuture, list_indexes, storage_options};
use crate::mongo_wire::dispatch::Invocation;
use crate::mongo_wire::document_writer::DocumentWriter;
use crate::mongo_wire::failure::Failure;
use crate::mongo_wire::request::Fields;
use crate::mongo_wire::security::{DATABASE, Visible};
use crate::mongo_wire::{batches, member_collections, read_point, system_version};

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &["filter", "nameOnly", "authorizedCollections", "cursor"],
        refused: &[],
    }),
    access: Access::Read,
    in_api_1: true,
    ..Command::new("listCollections", "the collections of a database", run)
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let filter = request.document("filter")?.map(Filter::parse).transpose()?;
        let name_only = request.boolean("nameOnly")?;
        let snapshot = read_point::snapshot(invocation).await?;
        let visible = Visible::to(invocation)?;
        let mut found = Vec::new();
        let own = member_collections::rows(invocation.server, request.database, name_only)?;
        for (name, row) in own {
            let namespace = Namespace::new(request.database, name);
            let is_hidden =
                request.boolean("authorizedCollections")? && !visible.has_collection(&namespace);
            if !is_hidden && filter.as_ref().is_none_or(|filter| filter.matches(&row)) {
                found.push(row);
            }
        }
        if request.database == DATABASE && system_version::exists(&snapshot) {
            let row = system_version::row(name_only);
            if filter.as_ref().is_none_or(|filter| filter.matches(&row)) {
                found.push(row);
            }
        }
        for collection in snapshot.catalog().collections_of(request.database) {
            let row = row(collection, name_only)?;
            if request.boolean("authorizedCollections")?
                && !visible.has_collection(&collection.namespace)
            {
                continue;
            }
            if filter.as_ref().is_none_or(|filter| filter.matches(&row)) {
                found.push(row);
            }
        }
        batches::of_documents(invocation, "$cmd.listCollections", found)
    })
}

fn row(collection: &CollectionEntry, name_only: bool) -> Result<RawDocumentBuf, Failure> {
    let mut row = DocumentWriter::new();
    row.string("name", &collection.namespace.collection);
    let view = collection.is_view();
    row.string("type", if view { "view" } else { "collection" });
    if view && !name_only {
        row.document("options", &collection.options);
        row.begin_document("info");
        row.bool("readOnly", true);
        row.end();
    } else if !name_only {
        row.document("options", &collection.options);
        row.begin_document("info");
        row.bool("readOnly", false);
        row.uuid("uuid", &collection.uuid);
        row.end();
        // Of a clustered collection it stands among the options.
        if let Some(id) = collection.indexes.first()
            && storage_options::clustered_index(collection).is_none()
        {
            row.document("idIndex", &list_indexes::shown(collection, id));
        }
    }
    Ok(RawDocumentBuf::from_bytes(row.finish())?)
}
