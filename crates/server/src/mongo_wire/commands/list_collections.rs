//! `listCollections`.

use std::collections::BTreeSet;

use bson::{RawBsonRef, RawDocumentBuf};
use document::raw::DocumentWriter;
use query_language::filter::Filter;
use requests::definitions::storage_options;
use state_machine::{CollectionEntry, Namespace, Snapshot};

use super::{Command, Prepared, list_indexes};
use crate::command_entry::Access;
use crate::failure::Failure;
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::server::Server;
use crate::mongo_wire::{batches, member_collections, read_point, system_version};
use crate::request::{Fields, Type};
use crate::security::{DATABASE, Need, Visible, actions};

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &["filter", "nameOnly", "authorizedCollections", "cursor"],
        refused: &[],
    }),
    access: Access::Read,
    in_api_1: true,
    is_unprofiled: true,
    types: &[
        ("nameOnly", Type::Bool),
        ("authorizedCollections", Type::Bool),
    ],
    ..Command::parsed(
        "listCollections",
        "list the collections of a database",
        prepare,
    )
};

fn prepare<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let request = &invocation.request;
    let filter = request.document("filter")?.map(Filter::parse).transpose()?;
    let name_only = request.boolean("nameOnly")?;
    let authorized_only = request.boolean("authorizedCollections")?;
    let need = if name_only && authorized_only {
        Need::LOGIN
    } else {
        Need::database(request.database, actions!("listCollections"))
    };
    Ok(Prepared::new(need, async move {
        let snapshot = read_point::snapshot(invocation).await?;
        let visible = Visible::to(invocation.subject())?;
        let mut found = Vec::new();
        let listed = filter.as_ref().and_then(|it| it.exact_values("name"));
        let names = listed.map(|it| it.into_iter().filter_map(name_of).collect());
        let rows = rows(
            invocation.server,
            &snapshot,
            request.database,
            names,
            name_only,
        )?;
        for (name, row) in rows {
            let namespace = Namespace::new(request.database, name);
            let is_hidden = authorized_only && !visible.has_collection(&namespace);
            if !is_hidden
                && filter
                    .as_ref()
                    .map_or(Ok(true), |filter| filter.try_matches(&row))?
            {
                found.push(row);
            }
        }
        batches::of_documents(invocation, "$cmd.listCollections", found)
    }))
}

/// A symbol is equal to the string with its text.
fn name_of(value: RawBsonRef<'_>) -> Option<&str> {
    value.as_str().or(value.as_symbol())
}

/// The names and rows of a database's collections and views. With `names`, other rows may be
/// missing: a tool that asks for each collection in turn would otherwise take quadratic time.
pub(super) fn rows<'a>(
    server: &Server,
    snapshot: &'a Snapshot,
    database: &'a str,
    names: Option<BTreeSet<&str>>,
    name_only: bool,
) -> Result<Vec<(&'a str, RawDocumentBuf)>, Failure> {
    let mut rows = member_collections::rows(server, database, name_only)?;
    if database == DATABASE {
        rows.push((system_version::NAME, system_version::row(name_only)));
    }
    let catalog = snapshot.catalog();
    let collections: Vec<_> = match names {
        Some(names) => names
            .into_iter()
            .filter_map(|name| catalog.collection(&Namespace::new(database, name)))
            .collect(),
        None => catalog.collections_of(database).collect(),
    };
    for collection in collections {
        rows.push((
            &collection.namespace.collection,
            row(collection, name_only)?,
        ));
    }
    Ok(rows)
}

fn row(collection: &CollectionEntry, name_only: bool) -> Result<RawDocumentBuf, Failure> {
    let mut row = DocumentWriter::new();
    row.string("name", &collection.namespace.collection);
    let view = collection.is_view();
    let kind = match collection.time_series() {
        Some(_) => "timeseries",
        None if view => "view",
        None => "collection",
    };
    row.string("type", kind);
    if kind != "collection" && !name_only {
        row.document("options", &collection.options);
        row.open_document("info");
        row.bool("readOnly", view);
        row.close();
    } else if !name_only {
        row.document("options", &collection.options);
        row.open_document("info");
        row.bool("readOnly", false);
        row.uuid("uuid", &collection.uuid);
        row.close();
        // A clustered collection has no `idIndex`: its `_id` index appears among its options.
        if let Some(id) = collection.indexes.first()
            && storage_options::clustered_index(collection).is_none()
        {
            row.document("idIndex", &list_indexes::shown(collection, id));
        }
    }
    Ok(row.finish())
}
