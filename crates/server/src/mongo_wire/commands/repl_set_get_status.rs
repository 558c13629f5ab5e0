//! `replSetGetStatus`: the members and their replication progress, in MongoDB's format.

use std::sync::Arc;
use std::time::Duration;

use database::topology::Kind;
use database::wall_ms;
use document::raw::DocumentWriter;
use node::NodeId;

use super::{Command, CommandFuture};
use crate::diagnostics::cluster_status;
use crate::diagnostics::elections::ElectionTimes;
use crate::diagnostics::member_status::MemberStatus;
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::replica_set::parse::invalid;
use crate::mongo_wire::replica_set::{config, require_config};
use crate::mongo_wire::server::Server;
use crate::security::{Needs, actions};

pub(super) static COMMAND: Command = Command {
    admin_only: true,
    ..Command::lenient(
        "replSetGetStatus",
        "report each member's replication progress",
        Needs::ClusterOrNoUsers(actions!("replSetGetStatus")),
        run,
    )
};

/// MongoDB's member states.
fn state(report: &MemberStatus) -> (i32, &'static str) {
    if !report.reachable {
        return (8, "(not reachable/healthy)");
    }
    match (report.role.as_str(), report.voter || report.non_voting) {
        ("leader", _) => (1, "PRIMARY"),
        (_, true) if report.recovering => (3, "RECOVERING"),
        (_, true) => (2, "SECONDARY"),
        (_, false) => (5, "STARTUP2"),
    }
}

/// The last election that this member won.
fn write_election(fields: &mut DocumentWriter, won: &ElectionTimes, timeout_ms: u64) {
    let after = |time: Duration| {
        let ms = i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
        won.began_ms.saturating_add(ms)
    };
    let micros = |time: Duration| i64::try_from(time.as_micros()).unwrap_or(i64::MAX);
    fields.open_document("electionCandidateMetrics");
    fields.date("lastElectionDate", won.began_ms);
    fields.i64("electionTerm", i64::try_from(won.term).unwrap_or(i64::MAX));
    fields.i64(
        "electionTimeoutMillis",
        i64::try_from(timeout_ms).unwrap_or(i64::MAX),
    );
    fields.date("newTermStartDate", after(won.elected));
    fields.date("wMajorityWriteAvailabilityDate", after(won.writable));
    // Dates have only millisecond resolution, which is too coarse here.
    fields.i64("electedMicros", micros(won.elected));
    fields.i64("writableMicros", micros(won.writable));
    fields.close();
}

/// Writes a member's sync source, which is always the leader.
fn write_source(
    fields: &mut DocumentWriter,
    report: &MemberStatus,
    leader: Option<&(i32, &MemberStatus)>,
) {
    let source = leader.filter(|(_, leader)| leader.id != report.id && report.reachable);
    let (id, host) = source.map_or((-1, ""), |(id, source)| (*id, &source.listen));
    fields.string("syncSourceHost", host);
    fields.i32("syncSourceId", id);
}

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        require_config(invocation.server)?;
        if invocation.server.database.topology.view().kind == Kind::Removed {
            return Err(invalid("this member was removed from the replica set"));
        }
        let mut fields = DocumentWriter::new();
        write(invocation.server, &mut fields).await;
        Ok(fields.into())
    })
}

/// Polls the other members and writes the status.
pub(super) async fn write(server: &Arc<Server>, fields: &mut DocumentWriter) {
    let reports = cluster_status::collect(&server.diagnostics).await;
    let status = server.node.status();
    let term = i64::try_from(status.term.0).unwrap_or(i64::MAX);
    fields.string("set", &server.settings.replica_set);
    fields.date("date", wall_ms());
    let peers = server.node.peer_health();
    let mine = reports.iter().find(|report| report.id == status.id.0);
    fields.i32("myState", mine.map_or(0, |report| state(report).0));
    fields.i64("term", term);
    fields.i64(
        "heartbeatIntervalMillis",
        server.settings.heartbeat_ms as i64,
    );
    fields.i32(
        "majorityVoteCount",
        (status.membership.voters.len() / 2 + 1) as i32,
    );
    fields.i32("votingMembersCount", status.membership.voters.len() as i32);
    if let Some(won) = server.diagnostics.elections.last() {
        write_election(fields, &won, server.settings.election_timeout_ms);
    }
    let members = config::members(server, &status);
    let members = members.iter().filter_map(|(node, member)| {
        Some((
            member.id,
            reports.iter().find(|report| report.id == node.0)?,
        ))
    });
    let members: Vec<(i32, &MemberStatus)> = members.collect();
    let leader = members.iter().find(|(_, report)| state(report).0 == 1);
    let version = server.database.topology.view().set_version;
    fields.open_array("members");
    for (id, report) in &members {
        let (state, name) = state(report);
        fields.push_open_document();
        fields.i32("_id", *id);
        fields.string("name", &report.listen);
        fields.double("health", f64::from(u8::from(report.reachable)));
        fields.i32("state", state);
        fields.string("stateStr", name);
        fields.i64("uptime", i64::try_from(report.uptime_s).unwrap_or(i64::MAX));
        fields.open_document("optime");
        fields.timestamp("ts", report.optime());
        fields.i64("t", term);
        fields.close();
        if report.reachable {
            // A primary without any writes is not stale.
            let unknown = if state == 1 { wall_ms() } else { 0 };
            let date = report.written_ms.unwrap_or(unknown);
            fields.date("optimeDate", date);
            fields.date("lastAppliedWallTime", date);
        }
        if let Some(time) = peers.get(&NodeId(report.id)).and_then(|it| it.round_trip) {
            fields.i64(
                "pingMs",
                i64::try_from(time.as_millis()).unwrap_or(i64::MAX),
            );
        }
        write_source(fields, report, leader);
        fields.i32("configVersion", version);
        fields.i64("configTerm", term);
        if report.id == status.id.0 {
            fields.bool("self", true);
        }
        fields.close();
    }
    fields.close();
}
