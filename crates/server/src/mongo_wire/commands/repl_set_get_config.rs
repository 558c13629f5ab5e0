//! `replSetGetConfig`: the membership in the shape of a replica-set configuration.

use bson::RawDocumentBuf;
use bson::oid::ObjectId;
use node::NodeStatus;

use super::{Command, CommandFuture};
use crate::mongo_wire::dispatch::Invocation;
use crate::mongo_wire::server::Server;
use document::raw::DocumentWriter;

pub(super) static COMMAND: Command = Command {
    admin_only: true,
    ..Command::lenient(
        "replSetGetConfig",
        "show the replica set configuration",
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let config = config(invocation.server);
        let mut fields = DocumentWriter::new();
        fields.document("config", &config);
        Ok(fields.into())
    })
}

/// The configuration as a document.
pub(crate) fn config(server: &Server) -> RawDocumentBuf {
    let status = server.node.status();
    let mut fields = DocumentWriter::new();
    fields.string("_id", &server.settings.replica_set);
    fields.i32("version", server.topology.view().set_version);
    fields.i64("term", i64::try_from(status.term.0).unwrap_or(i64::MAX));
    fields.open_array("members");
    for id in status.membership.members.keys() {
        let Some(member) = status.member(*id) else {
            continue;
        };
        let voter = status.membership.voters.contains(id);
        fields.push_open_document();
        fields.i32("_id", i32::try_from(id.0).unwrap_or(i32::MAX));
        fields.string("host", &member.addresses.client);
        fields.bool("arbiterOnly", false);
        fields.bool("buildIndexes", true);
        fields.bool("hidden", !voter);
        let priority = status.membership.members[id].priority;
        fields.double("priority", if voter { f64::from(priority) } else { 0.0 });
        fields.open_document("tags");
        fields.close();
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
    fields.close();
    if let Some(id) = status.cluster_id.first_chunk::<12>() {
        fields.object_id("replicaSetId", ObjectId::from_bytes(*id));
    }
    fields.close();
}
