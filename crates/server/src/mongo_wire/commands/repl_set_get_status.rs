//! `replSetGetStatus`: the members and their replication progress, in MongoDB's format.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bson::Timestamp;
use database::topology::Kind;
use database::wall_ms;
use document::raw::DocumentWriter;
use node::NodeId;
use server_messages::status::MemberStatus;

use super::count::write_count;
use super::{Command, CommandFuture};
use crate::diagnostics::cluster_status;
use crate::diagnostics::elections::ElectionTimes;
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

const WALL_TIMES: [&str; 3] = [
    "lastAppliedWallTime",
    "lastDurableWallTime",
    "lastWrittenWallTime",
];

/// The number and name of the MongoDB member state that corresponds to `report`.
fn state(report: &MemberStatus) -> (i32, &'static str) {
    if !report.reachable {
        return (8, "(not reachable/healthy)");
    }
    match (report.role.as_str(), report.voter || report.non_voting) {
        ("leader", _) => (1, "PRIMARY"),
        (_, true) if report.witness => (7, "ARBITER"),
        (_, true) if report.recovering => (3, "RECOVERING"),
        (_, true) => (2, "SECONDARY"),
        (_, false) => (5, "STARTUP2"),
    }
}

/// Writes `electionCandidateMetrics`, for the last election that this member won.
fn write_election(fields: &mut DocumentWriter, won: &ElectionTimes, timeout_ms: u64) {
    let reason = if won.by_hand_over {
        "stepUpRequestSkipDryRun"
    } else {
        "electionTimeout"
    };
    let micros = |time: Duration| i64::try_from(time.as_micros()).unwrap_or(i64::MAX);
    fields.open_document("electionCandidateMetrics");
    fields.string("lastElectionReason", reason);
    write_count(fields, "numVotesNeeded", won.votes_needed as u64);
    fields.date("lastElectionDate", won.began_ms);
    fields.i64("electionTerm", i64::try_from(won.term).unwrap_or(i64::MAX));
    fields.i64(
        "electionTimeoutMillis",
        i64::try_from(timeout_ms).unwrap_or(i64::MAX),
    );
    fields.date("newTermStartDate", won.after(won.elected));
    fields.date("wMajorityWriteAvailabilityDate", won.after(won.writable));
    // Also report the durations in microseconds: dates have only millisecond resolution, which is
    // too coarse for an election.
    fields.i64("electedMicros", micros(won.elected));
    fields.i64("writableMicros", micros(won.writable));
    fields.close();
}

/// Writes a member's sync source, which is always the leader. An arbiter has none.
fn write_source(
    fields: &mut DocumentWriter,
    report: &MemberStatus,
    leader: Option<&(i32, &MemberStatus)>,
) {
    let source =
        leader.filter(|(_, leader)| leader.id != report.id && report.reachable && !report.witness);
    let (id, host) = source.map_or((-1, ""), |(id, source)| (*id, &source.listen));
    fields.string("syncSourceHost", host);
    fields.i32("syncSourceId", id);
}

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        require_config(invocation.server)?;
        if invocation.server.database.view().kind == Kind::Removed {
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
    let status = server.database.status();
    let term = i64::try_from(status.term.0).unwrap_or(i64::MAX);
    fields.string("set", &server.settings.replica_set);
    fields.date("date", wall_ms());
    let peers = server.database.node().peer_health();
    let mine = reports.iter().find(|report| report.id == status.id.0);
    fields.i32("myState", mine.map_or(0, |report| state(report).0));
    fields.i64("term", term);
    fields.i64(
        "heartbeatIntervalMillis",
        server.settings.heartbeat_ms as i64,
    );
    // Unlike an arbiter, a witness counts towards the majority of a write.
    let voters = status.membership.voters.len() as u64;
    write_count(fields, "majorityVoteCount", voters / 2 + 1);
    write_count(fields, "writeMajorityCount", voters / 2 + 1);
    write_count(fields, "votingMembersCount", voters);
    write_count(
        fields,
        "writableVotingMembersCount",
        status.membership.data_voters().len() as u64,
    );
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
    if let Some(mine) = mine {
        write_source(fields, mine, leader);
        write_optimes(fields, mine, term);
    }
    let version = server.database.view().set_version;
    fields.open_array("members");
    for (id, report) in &members {
        let (state, name) = state(report);
        fields.push_open_document();
        fields.i32("_id", *id);
        fields.string("name", &report.listen);
        fields.double("health", f64::from(u8::from(report.reachable)));
        fields.i32("state", state);
        fields.string("stateStr", name);
        write_count(fields, "uptime", report.uptime_s);
        if !report.witness {
            write_progress(fields, report, term);
        }
        if report.id == status.id.0 {
            fields.bool("self", true);
        } else {
            let peer = peers.get(&NodeId(report.id));
            let heard = peer.and_then(|peer| peer.last_heard);
            write_heartbeats(fields, heard, peer.and_then(|peer| peer.round_trip));
        }
        fields.string(
            "lastHeartbeatMessage",
            report.error.as_deref().unwrap_or(""),
        );
        write_source(fields, report, leader);
        fields.string("infoMessage", report.disk_full.as_deref().unwrap_or(""));
        if let Some(elected_ms) = report.elected_ms {
            let time = u32::try_from(elected_ms / 1_000).unwrap_or(u32::MAX);
            fields.timestamp("electionTime", Timestamp { time, increment: 0 });
            fields.date("electionDate", elected_ms);
        }
        fields.i32("configVersion", version);
        write_count(fields, "configTerm", status.term.0);
        fields.close();
    }
    fields.close();
}

/// Writes this member's `optimes`. All of them are the applied time, because an entry gets its
/// cluster time only when it is applied, after it is committed and on this member's disk.
fn write_optimes(fields: &mut DocumentWriter, report: &MemberStatus, term: i64) {
    fields.open_document("optimes");
    for name in [
        "lastCommittedOpTime",
        "readConcernMajorityOpTime",
        "appliedOpTime",
        "durableOpTime",
        "writtenOpTime",
    ] {
        write_optime(fields, name, report, term);
    }
    for name in ["lastCommittedWallTime"].iter().chain(&WALL_TIMES) {
        fields.date(name, written_ms(report));
    }
    fields.close();
}

/// Writes a member's optimes in `members`. They are all equal, as in [`write_optimes`].
fn write_progress(fields: &mut DocumentWriter, report: &MemberStatus, term: i64) {
    let date = written_ms(report);
    for (time, day) in [
        ("optime", "optimeDate"),
        ("optimeDurable", "optimeDurableDate"),
        ("optimeWritten", "optimeWrittenDate"),
    ] {
        write_optime(fields, time, report, term);
        fields.date(day, date);
    }
    for name in WALL_TIMES {
        fields.date(name, date);
    }
}

fn write_optime(fields: &mut DocumentWriter, name: &str, report: &MemberStatus, term: i64) {
    fields.open_document(name);
    let applied = match report.applied_time {
        Some((time, increment)) => bson::Timestamp { time, increment },
        None => state_machine::timestamp_of(report.applied_index),
    };
    fields.timestamp("ts", applied);
    fields.i64("t", term);
    fields.close();
}

/// The date of a member's last write. As in MongoDB, an unknown date is the epoch.
fn written_ms(report: &MemberStatus) -> i64 {
    // A primary without any writes is not stale.
    let unknown = || if state(report).0 == 1 { wall_ms() } else { 0 };
    report.written_ms.unwrap_or_else(unknown)
}

/// Writes the heartbeat fields. The status request that was just sent to the member counts as the
/// last heartbeat.
fn write_heartbeats(
    fields: &mut DocumentWriter,
    heard: Option<Instant>,
    round_trip: Option<Duration>,
) {
    let millis = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
    let now = wall_ms();
    fields.date("lastHeartbeat", now);
    fields.date(
        "lastHeartbeatRecv",
        heard.map_or(0, |heard| now - millis(heard.elapsed())),
    );
    fields.i64("pingMs", round_trip.map_or(0, millis));
}
