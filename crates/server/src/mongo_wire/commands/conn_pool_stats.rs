//! `connPoolStats`: this member's connections to the other members.

use document::raw::DocumentWriter;

use super::count::write_count;
use super::{Command, CommandFuture};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::server::Server;
use crate::security::{Needs, actions};

pub(super) static COMMAND: Command = Command::lenient(
    "connPoolStats",
    "report peer connection statistics",
    Needs::Cluster(actions!("connPoolStats")),
    run,
);

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let mut fields = DocumentWriter::new();
        write(invocation.server, &mut fields);
        Ok(fields.into())
    })
}

/// Writes the statistics. Peer connections are persistent, so every open connection counts as in
/// use.
pub(super) fn write(server: &Server, fields: &mut DocumentWriter) {
    let peers = server.database.node().peer_health();
    let connected = peers.values().filter(|peer| peer.connected).count() as u64;
    write_count(fields, "numClientConnections", connected);
    write_count(fields, "numAScopedConnections", 0);
    write_count(fields, "totalInUse", connected);
    write_count(fields, "totalAvailable", 0);
    write_count(fields, "totalRefreshing", peers.len() as u64 - connected);
    fields.open_document("hosts");
    for peer in peers.values() {
        fields.open_document(&peer.address.0);
        write_count(fields, "inUse", peer.connected.into());
        write_count(fields, "available", 0);
        write_count(fields, "refreshing", (!peer.connected).into());
        fields.close();
    }
    fields.close();
    let status = server.database.status();
    fields.open_document("replicaSets");
    fields.open_document(&server.settings.replica_set);
    fields.open_array("hosts");
    for (id, peer) in &peers {
        let Some(member) = status.member(*id) else {
            continue;
        };
        let leads = status.leader == Some(*id);
        fields.push_open_document();
        fields.string("addr", &member.addresses.client);
        fields.bool("ok", peer.connected);
        fields.bool("ismaster", leads);
        fields.bool("hidden", member.hidden);
        fields.bool("secondary", !leads);
        if let Some(time) = peer.round_trip {
            let millis = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
            write_count(fields, "pingTimeMillis", millis);
        }
        fields.close();
    }
    fields.close();
    fields.close();
    fields.close();
}
