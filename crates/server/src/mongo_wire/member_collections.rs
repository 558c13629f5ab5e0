//! Collections that every member has for itself: the profile of each database, `system.profile`,
//! `local.system.replset` and `admin.system.version`. They are generated when they are read, and
//! support every query and pipeline. [`super::oplog`] reads `local.oplog.rs`.

use bson::oid::ObjectId;
use bson::{RawDocumentBuf, rawdoc};
use document::raw::DocumentWriter;
use node::{NodeStatus, Tags};
use state_machine::{ExtendedSnapshot, Namespace, Snapshot};

use super::server::Server;
use super::system_version;
use crate::command_entry::{Access, Entry};
use crate::failure::{Code, Failure};
use crate::request::Request;
use crate::request::write_tag_counts;
use crate::security::{CONFIGURATION, PROFILE};

const LOCAL: &str = "local";
pub(crate) const OPLOG: &str = "oplog.rs";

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

pub(crate) fn is_oplog(database: &str, collection: &str) -> bool {
    database == LOCAL && collection == OPLOG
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
        let profile = server.diagnostics.profiler.size(database)?;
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
    if system_version::is_meant(database, collection) {
        let documents = system_version::documents(&server.node.reader().snapshot()).ok()?;
        return Some(MemberCollectionSize {
            documents: Some(documents.len() as u64),
            bytes: documents.iter().map(|it| it.as_bytes().len() as u64).sum(),
            bytes_max: None,
        });
    }
    if is_oplog(database, collection) {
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
        PROFILE => server.diagnostics.profiler.operations(database),
        _ if is_configuration(database, collection) => {
            vec![replica_set_config(server)]
        }
        _ if system_version::is_meant(database, collection) => system_version::documents(below)?,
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
    for name in [OPLOG, PROFILE, CONFIGURATION] {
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
pub(crate) fn check(command: &Entry, request: &Request<'_>) -> Result<(), Failure> {
    let Some(collection) = request.target.as_str() else {
        return Ok(());
    };
    let shows = match collection {
        PROFILE => "the profiler's records",
        _ if is_configuration(request.database, collection) => "the members",
        _ if is_oplog(request.database, collection) => "the replicated log",
        _ if system_version::is_meant(request.database, collection) => "the cluster's versions",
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

/// The membership in the shape of a replica set configuration.
pub(crate) fn replica_set_config(server: &Server) -> RawDocumentBuf {
    let status = server.node.status();
    let mut fields = DocumentWriter::new();
    fields.string("_id", &server.settings.replica_set);
    fields.i32("version", server.database.topology.view().set_version);
    fields.i64("term", i64::try_from(status.term.0).unwrap_or(i64::MAX));
    fields.open_array("members");
    for (id, member) in status.members() {
        let voter = status.membership.voters.contains(&id);
        fields.push_open_document();
        fields.i32("_id", i32::try_from(id.0).unwrap_or(i32::MAX));
        fields.string("host", &member.addresses.client);
        fields.bool("arbiterOnly", false);
        fields.bool("buildIndexes", true);
        fields.bool("hidden", member.hidden || !voter && !member.non_voting);
        let priority = status.membership.priority(id);
        fields.double("priority", if voter { f64::from(priority) } else { 0.0 });
        write_tags(&member.tags, &mut fields);
        fields.i64("secondaryDelaySecs", 0);
        fields.i32("votes", i32::from(voter));
        fields.close();
    }
    fields.close();
    fields.i64("protocolVersion", 1);
    fields.bool("writeConcernMajorityJournalDefault", true);
    write_settings(server, &status, &mut fields);
    fields.finish()
}

/// Writes a member's `tags`.
pub(crate) fn write_tags(tags: &Tags, fields: &mut DocumentWriter) {
    fields.open_document("tags");
    for (name, value) in tags.iter() {
        fields.string(name, value);
    }
    fields.close();
}

fn write_settings(server: &Server, status: &NodeStatus, fields: &mut DocumentWriter) {
    fields.open_document("settings");
    fields.i64(
        "electionTimeoutMillis",
        server.settings.election_timeout_ms as i64,
    );
    fields.i64(
        "heartbeatIntervalMillis",
        server.settings.heartbeat_ms as i64,
    );
    fields.open_document("getLastErrorModes");
    for (name, counts) in status.write_concern_modes().iter() {
        write_tag_counts(name, counts, fields);
    }
    fields.close();
    if let Some(id) = status.cluster_id.first_chunk::<12>() {
        fields.object_id("replicaSetId", ObjectId::from_bytes(*id));
    }
    fields.close();
}
