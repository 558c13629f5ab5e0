//! Collections that every member has for itself: the profile of each database, `system.profile`,
//! and in `local` the configuration, `system.replset`. They are made when they are read, and take
//! every query and pipeline; `local.oplog.rs`, the third kind, is read as [`super::oplog`] says.

use bson::{RawDocumentBuf, rawdoc};
use state_machine::{ExtendedSnapshot, Namespace, Snapshot};

use super::commands::{Access, Command, replica_set_config};
use super::failure::{Code, Failure};
use super::oplog;
use super::request::Request;
use super::server::Server;
use document::raw::DocumentWriter;

const LOCAL: &str = "local";
pub(crate) const PROFILE: &str = "system.profile";
pub(crate) const CONFIGURATION: &str = "system.replset";

/// How much one of them holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MemberCollectionSize {
    /// `None`: nobody has counted them.
    pub documents: Option<u64>,
    pub bytes: u64,
    /// The oldest documents go when there are more.
    pub bytes_max: Option<u64>,
}

/// Whether a collection is a database's profile.
pub(crate) fn is_profile(collection: &str) -> bool {
    collection == PROFILE
}

fn is_configuration(database: &str, collection: &str) -> bool {
    database == LOCAL && collection == CONFIGURATION
}

/// What one of them holds; `None` for all other collections, and for a profile that is not there.
pub(crate) fn size(
    server: &Server,
    database: &str,
    collection: &str,
) -> Option<MemberCollectionSize> {
    if is_profile(collection) {
        let profile = server.profiler.size(database)?;
        return Some(MemberCollectionSize {
            documents: Some(profile.operations),
            bytes: profile.bytes,
            bytes_max: Some(profile.bytes_max),
        });
    }
    if is_configuration(database, collection) {
        return Some(MemberCollectionSize {
            documents: Some(1),
            bytes: replica_set_config(server).as_bytes().len() as u64,
            bytes_max: None,
        });
    }
    if oplog::is_name(database, collection) {
        let history = server.node.change_history();
        return Some(MemberCollectionSize {
            documents: None,
            bytes: history.bytes,
            bytes_max: Some(history.bytes_max),
        });
    }
    None
}

/// The state that a read of one of them sees: `below`, and that collection.
pub(crate) fn extend(
    server: &Server,
    database: &str,
    collection: &str,
    below: &Snapshot,
) -> Result<Option<ExtendedSnapshot>, Failure> {
    let documents = match collection {
        PROFILE => server.profiler.operations(database),
        _ if is_configuration(database, collection) => {
            vec![replica_set_config(server)]
        }
        _ => return Ok(None),
    };
    let namespace = Namespace::new(database, collection);
    Ok(Some(below.clone().with_collection(namespace, documents)))
}

/// The state that a command sees which reads one of them.
pub(crate) fn extend_for(
    server: &Server,
    request: &Request<'_>,
    below: &Snapshot,
) -> Result<Option<ExtendedSnapshot>, Failure> {
    match request.target.as_str() {
        Some(collection) => extend(server, request.database, collection, below),
        None => Ok(None),
    }
}

/// Those of a database that are there, as `listCollections` shows them.
pub(crate) fn rows(
    server: &Server,
    database: &str,
    name_only: bool,
) -> Result<Vec<(&'static str, RawDocumentBuf)>, Failure> {
    let mut rows = Vec::new();
    for name in [oplog::COLLECTION, PROFILE, CONFIGURATION] {
        let Some(size) = size(server, database, name) else {
            continue;
        };
        let mut row = DocumentWriter::new();
        row.string("name", name);
        row.string("type", "collection");
        if !name_only {
            row.open_document("options");
            if let Some(bytes_max) = size.bytes_max {
                row.bool("capped", true);
                row.i64("size", i64::try_from(bytes_max).unwrap_or(i64::MAX));
            }
            row.close();
            row.document("info", &rawdoc! { "readOnly": false });
        }
        rows.push((name, row.finish()));
    }
    Ok(rows)
}

/// Refuses a command that would change one of them, or that reads one in a transaction. A profile can
/// be dropped, and created with another size.
pub(crate) fn check(command: &Command, request: &Request<'_>) -> Result<(), Failure> {
    let Some(collection) = request.target.as_str() else {
        return Ok(());
    };
    let shows = match collection {
        PROFILE => "the profiler's records",
        _ if is_configuration(request.database, collection) => "the members",
        _ if oplog::is_name(request.database, collection) => "the replicated log",
        _ => return Ok(()),
    };
    let name = format!("{}.{collection}", request.database);
    if request.options.is_in_transaction() {
        return Err(Failure::new(
            Code::OperationNotSupportedInTransaction,
            format!("Cannot run command against the '{name}' collection in a transaction."),
        ));
    }
    match command.name {
        "drop" | "create" if is_profile(collection) => Ok(()),
        "drop" => Err(Failure::new(
            Code::IllegalOperation,
            format!("cannot drop system collection {name}"),
        )),
        _ if command.access == Access::Write => Err(Failure::new(
            Code::InvalidNamespace,
            format!("cannot write to {name}: it is a read-only view of {shows}"),
        )),
        _ => Ok(()),
    }
}
