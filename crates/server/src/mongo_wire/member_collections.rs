//! Read-only virtual collections, which each member generates when they are read. The small ones
//! are overlaid on a snapshot; the oplog is too large for that, so [`super::reads`] streams it from
//! [`super::oplog`].

use bson::{RawDocumentBuf, rawdoc};
use document::raw::DocumentWriter;
use state_machine::{ExtendedSnapshot, Namespace, Snapshot};

use super::replica_set::{self, config};
use super::server::Server;
use super::system_version;
use crate::command_entry::{Access, Entry};
use crate::failure::{Code, Failure};
use crate::request::Request;
use crate::security::{CONFIGURATION, PROFILE};

const OPLOG: &str = "oplog.rs";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Every database's `system.profile`.
    Profile,
    /// `local.system.replset`.
    Configuration,
    /// `admin.system.version`.
    Version,
    /// `local.oplog.rs`.
    Oplog,
}

fn kind(database: &str, collection: &str) -> Option<Kind> {
    match (database, collection) {
        (_, PROFILE) => Some(Kind::Profile),
        ("local", CONFIGURATION) => Some(Kind::Configuration),
        ("local", OPLOG) => Some(Kind::Oplog),
        _ => system_version::matches_namespace(database, collection).then_some(Kind::Version),
    }
}

/// The size of a virtual collection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MemberCollectionSize {
    /// `None` if the count is unknown.
    pub documents: Option<u64>,
    pub bytes: u64,
    /// The cap, above which the oldest documents are evicted.
    pub bytes_max: Option<u64>,
}

/// Whether `collection` is a database's `system.profile`.
pub(crate) fn is_profile(collection: &str) -> bool {
    collection == PROFILE
}

pub(crate) fn is_virtual(database: &str, collection: &str) -> bool {
    kind(database, collection).is_some()
}

pub(crate) fn is_oplog(database: &str, collection: &str) -> bool {
    kind(database, collection) == Some(Kind::Oplog)
}

fn configuration(server: &Server) -> Option<RawDocumentBuf> {
    let exists = replica_set::require_config(server).is_ok();
    exists.then(|| config::document(server))
}

/// The size of a virtual collection; `None` for other collections and for a missing profile.
pub(crate) fn size(
    server: &Server,
    database: &str,
    collection: &str,
) -> Option<MemberCollectionSize> {
    let documents = match kind(database, collection)? {
        Kind::Profile => {
            let profile = server.diagnostics.profiler.size(database)?;
            return Some(MemberCollectionSize {
                documents: Some(profile.operations),
                bytes: profile.bytes,
                bytes_max: Some(profile.bytes_max),
            });
        }
        Kind::Oplog => {
            let history = server.database.change_history();
            return Some(MemberCollectionSize {
                documents: None,
                bytes: history.bytes,
                bytes_max: Some(history.bytes_max),
            });
        }
        Kind::Configuration => Vec::from_iter(configuration(server)),
        Kind::Version => system_version::documents(&server.database.local_snapshot()).ok()?,
    };
    Some(MemberCollectionSize {
        documents: Some(documents.len() as u64),
        bytes: documents.iter().map(|it| it.as_bytes().len() as u64).sum(),
        bytes_max: None,
    })
}

/// Overlays the named virtual collection on the snapshot `below`. `None` for a stored collection,
/// and for the oplog.
pub(crate) fn extend(
    server: &Server,
    database: &str,
    collection: &str,
    below: &Snapshot,
) -> Result<Option<ExtendedSnapshot>, Failure> {
    let documents = match kind(database, collection) {
        Some(Kind::Profile) => server.diagnostics.profiler.operations(database),
        Some(Kind::Configuration) => Vec::from_iter(configuration(server)),
        Some(Kind::Version) => system_version::documents(below)?,
        Some(Kind::Oplog) | None => return Ok(None),
    };
    let namespace = Namespace::new(database, collection);
    Ok(Some(below.clone().with_collection(namespace, documents)))
}

/// The `listCollections` entries of a database's virtual collections.
pub(crate) fn rows(
    server: &Server,
    database: &str,
    name_only: bool,
) -> Result<Vec<(&'static str, RawDocumentBuf)>, Failure> {
    let mut rows = Vec::new();
    for name in [OPLOG, PROFILE, CONFIGURATION] {
        let Some(size) = size(server, database, name) else {
            continue;
        };
        // Scripts take this collection as the sign of a replica set.
        if name == CONFIGURATION && replica_set::is_standalone(server) {
            continue;
        }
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

/// Rejects a command that would modify a virtual collection, or that reads one in a transaction. A
/// profile may be dropped, and recreated with another size.
pub(crate) fn check(command: &Entry, request: &Request<'_>) -> Result<(), Failure> {
    let Some(collection) = request.target.as_str() else {
        return Ok(());
    };
    let Some(kind) = kind(request.database, collection) else {
        return Ok(());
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
        _ if command.access == Access::Write => Err(read_only(kind, &name)),
        _ => Ok(()),
    }
}

/// Rejects the oplog as a destination that [`check`] does not see: one in an argument, or in a
/// command that `applyOps` runs. The oplog would hide a stored collection of its name. The other
/// virtual collections have reserved names, which the catalog rejects.
pub(crate) fn refuse_oplog_write(namespace: &Namespace) -> Result<(), Failure> {
    if is_oplog(&namespace.database, &namespace.collection) {
        return Err(read_only(Kind::Oplog, "local.oplog.rs"));
    }
    Ok(())
}

fn read_only(kind: Kind, name: &str) -> Failure {
    let shows = match kind {
        Kind::Profile => "the profiler's records",
        Kind::Configuration => "the members",
        Kind::Oplog => "the replicated log",
        Kind::Version => "the cluster's versions",
    };
    let message = format!("cannot write to {name}: it is a read-only view of {shows}");
    Failure::new(Code::InvalidNamespace, message)
}
