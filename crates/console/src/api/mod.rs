//! The operations that pages can request, each as `POST /api/NAME`.
//!
//! No operation forwards a command from the page. Each builds its own, so the two tables below are
//! all that the console can do, and read-only mode is enforced in one place.

mod accounts;
mod activity;
mod catalog;
mod changes;
mod edit;
mod fields;
mod indexes;
mod query;
mod report;
mod request;

#[cfg(test)]
mod tests;

use crate::error::Error;
use crate::sessions::Session;
pub(crate) use request::Arguments;
use request::{Reply, Request};

type Operation = (&'static str, fn(&mut Request<'_>) -> Reply);

const READS: &[Operation] = &[
    ("session", accounts::session),
    ("users", accounts::users),
    ("roles", accounts::roles),
    ("operations", activity::operations),
    ("queryShapes", activity::query_shapes),
    ("databases", catalog::databases),
    ("collections", catalog::collections),
    ("sizes", catalog::sizes),
    ("changes", changes::poll),
    ("source", edit::source),
    ("fields", fields::sample),
    ("indexes", indexes::list),
    ("searchIndexes", indexes::list_search),
    ("advice", indexes::advice),
    ("page", query::page),
    ("count", query::count),
    ("expand", query::expand),
    ("explain", query::explain),
    ("export", query::export),
    ("splitPipeline", query::split_pipeline),
];

const WRITES: &[Operation] = &[
    ("createUser", accounts::create_user),
    ("updateUser", accounts::update_user),
    ("dropUser", accounts::drop_user),
    ("killOperation", activity::kill),
    ("createCollection", catalog::create_collection),
    ("dropCollection", catalog::drop_collection),
    ("dropDatabase", catalog::drop_database),
    ("insert", edit::insert),
    ("update", edit::update),
    ("delete", edit::delete),
    ("createIndex", indexes::create),
    ("unhideIndex", indexes::unhide),
    ("dropIndex", indexes::drop),
    ("createSearchIndex", indexes::create_search),
    ("dropSearchIndex", indexes::drop_search),
    ("writePipeline", query::write_pipeline),
];

pub(crate) fn run(name: &str, arguments: &Arguments, session: &Session, read_only: bool) -> Reply {
    let find = |table: &'static [Operation]| table.iter().find(|(it, _)| *it == name);
    let (_, operation) = match find(WRITES) {
        Some(_) if read_only => return Err(Error::ReadOnly),
        Some(write) => write,
        None => find(READS).ok_or(Error::NotFound)?,
    };
    operation(&mut Request {
        database: &arguments.database,
        collection: &arguments.collection,
        arguments,
        session,
        link: session.pool.link(),
        read_only,
    })
}
