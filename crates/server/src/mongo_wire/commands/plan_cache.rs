//! `planCacheClear` and the commands for index filters. They affect only this member.
//!
//! As in MongoDB, they ignore unknown fields, report a wrong type as `BadValue`, and do not read
//! their arguments if the collection does not exist.

use std::sync::Arc;

use bson::raw::{RawBsonRef, RawDocument};
use document::raw::DocumentWriter;
use query::{AllowedIndexes, FindRequest};
use state_machine::{CollectionEntry, CommandError, Namespace, Snapshot};

use super::{Command, CommandFuture, Run};
use crate::command_entry::Access;
use crate::failure::Failure;
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::query_options::context;
use crate::mongo_wire::read_point;
use crate::request::Request;
use crate::security::{Needs, actions};

pub(super) static CLEAR: Command = Command {
    access: Access::Read,
    ..Command::lenient(
        "planCacheClear",
        "clear a collection's plan cache",
        Needs::Collection(actions!("planCacheWrite")),
        clear,
    )
};

pub(super) static SET_FILTER: Command = filter_command(
    "planCacheSetFilter",
    "restrict the indexes of a query shape",
    set_filter,
);
pub(super) static LIST_FILTERS: Command = filter_command(
    "planCacheListFilters",
    "list a collection's index filters",
    list_filters,
);
pub(super) static CLEAR_FILTERS: Command = filter_command(
    "planCacheClearFilters",
    "remove index filters",
    clear_filters,
);

const fn filter_command(name: &'static str, help: &'static str, run: Run) -> Command {
    let needs = Needs::Collection(actions!("planCacheIndexFilter"));
    Command {
        access: Access::Read,
        ..Command::lenient(name, help, needs, run)
    }
}

fn clear<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        if let Some((snapshot, collection)) = target(invocation).await? {
            let shape_query = shape_query(&invocation.request, &collection)?;
            query::forget_plans(&snapshot, &collection.namespace, shape_query)?;
        }
        Ok(DocumentWriter::new().into())
    })
}

fn set_filter<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let Some((snapshot, collection)) = target(invocation).await? else {
            return Err(Failure::bad_value("no such collection"));
        };
        let allowed = allowed_indexes(&invocation.request)?;
        let shape_query = shape_query(&invocation.request, &collection)?;
        let shape_query =
            shape_query.ok_or_else(|| Failure::bad_value("required field query missing"))?;
        query::set_index_filter(&snapshot, &collection, shape_query, allowed)?;
        Ok(DocumentWriter::new().into())
    })
}

fn list_filters<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let mut fields = DocumentWriter::new();
        fields.open_array("filters");
        if let Some((_, collection)) = target(invocation).await? {
            for filter in query::index_filters(&collection) {
                fields.push_document(&filter);
            }
        }
        fields.close();
        Ok(fields.into())
    })
}

fn clear_filters<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        if let Some((snapshot, collection)) = target(invocation).await? {
            let shape_query = shape_query(&invocation.request, &collection)?;
            query::clear_index_filters(&snapshot, &collection, shape_query)?;
        }
        Ok(DocumentWriter::new().into())
    })
}

/// The collection that the command names, if it exists. A view has no plans of its own.
async fn target(
    invocation: &Invocation<'_>,
) -> Result<Option<(Snapshot, Arc<CollectionEntry>)>, Failure> {
    let request = &invocation.request;
    let namespace = Namespace::new(request.database, request.collection()?);
    let snapshot = read_point::snapshot(invocation).await?;
    match snapshot.collection(&namespace).cloned() {
        Some(view) if view.is_view() || view.time_series().is_some() => {
            Err(CommandError::NotOnView { namespace }.into())
        }
        collection => Ok(collection.map(|collection| (snapshot, collection))),
    }
}

/// The query whose shape the command selects; `None` selects all shapes.
fn shape_query(
    request: &Request<'_>,
    collection: &CollectionEntry,
) -> Result<Option<FindRequest>, Failure> {
    let sort = object(request, "sort")?;
    let projection = object(request, "projection")?;
    let collation = object(request, "collation")?;
    let Some(query) = object(request, "query")? else {
        return match sort.or(projection).or(collation) {
            Some(_) => Err(Failure::bad_value(
                "sort, projection, or collation provided without query",
            )),
            None => Ok(None),
        };
    };
    if collation.is_some_and(RawDocument::is_empty) {
        return Err(Failure::bad_value("collation cannot be an empty object"));
    }
    Ok(Some(FindRequest {
        sort: sort.map(RawDocument::to_owned),
        projection: projection.map(RawDocument::to_owned),
        context: context(request)?,
        ..FindRequest::new(collection.namespace.clone(), query.to_owned())
    }))
}

/// Reads an object argument. An array is accepted too, as a document whose field names are the
/// array indexes.
fn object<'a>(request: &Request<'a>, name: &str) -> Result<Option<&'a RawDocument>, Failure> {
    match request.field(name)? {
        None => Ok(None),
        Some(RawBsonRef::Document(document)) => Ok(Some(document)),
        Some(RawBsonRef::Array(array)) => Ok(Some(RawDocument::from_bytes(array.as_bytes())?)),
        Some(_) => Err(Failure::bad_value(format!("{name} must be an object"))),
    }
}

fn allowed_indexes(request: &Request<'_>) -> Result<AllowedIndexes, Failure> {
    let invalid =
        || Failure::bad_value("indexes must be a non-empty array of key patterns and index names");
    let listed = request.field("indexes")?.and_then(|value| value.as_array());
    let mut allowed = AllowedIndexes::default();
    for index in listed.filter(|it| !it.is_empty()).ok_or_else(invalid)? {
        match index? {
            RawBsonRef::Document(key) if !key.is_empty() => allowed.keys.push(key.to_owned()),
            RawBsonRef::String(name) => allowed.names.push(name.to_owned()),
            _ => return Err(invalid()),
        }
    }
    Ok(allowed)
}
