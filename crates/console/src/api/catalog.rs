//! Databases and collections. Their sizes come from the server's counters, without a scan.

use bson::rawdoc;

use super::report;
use super::request::{Reply, Request, parse_document};
use crate::link::joined;

pub(super) fn databases(request: &mut Request<'_>) -> Reply {
    let reply = request
        .link
        .run("admin", &rawdoc! { "listDatabases": 1, "nameOnly": true })?;
    Ok(report::object(&reply, &[])["databases"].take())
}

pub(super) fn collections(request: &mut Request<'_>) -> Reply {
    // These options also serve a user who may read only some collections.
    let command = rawdoc! { "listCollections": 1, "nameOnly": true, "authorizedCollections": true };
    Ok(report::list(&request.read_all(&command)?, &[]))
}

/// The sizes of a collection, or of the database if the request names no collection.
pub(super) fn sizes(request: &mut Request<'_>) -> Reply {
    let command = match request.collection {
        "" => rawdoc! { "dbStats": 1 },
        collection => rawdoc! { "collStats": collection },
    };
    Ok(report::object(&request.run(&command)?, &[]))
}

pub(super) fn create_collection(request: &mut Request<'_>) -> Reply {
    let options = parse_document("options", &request.arguments.options)?;
    request.change(&joined(&rawdoc! { "create": request.collection }, &options))
}

pub(super) fn drop_collection(request: &mut Request<'_>) -> Reply {
    request.change(&rawdoc! { "drop": request.collection })
}

pub(super) fn drop_database(request: &mut Request<'_>) -> Reply {
    request.change(&rawdoc! { "dropDatabase": 1 })
}
