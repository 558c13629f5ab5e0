//! `hello` and its legacy form `isMaster`: the handshake, and the monitoring with which drivers
//! detect failovers.
//!
//! A request with `topologyVersion` and `maxAwaitTimeMS` waits until the topology changes; with
//! exhaustAllowed, further replies are streamed. Follows the drivers' "Server Discovery and
//! Monitoring" and "Server Monitoring" specifications.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bson::oid::ObjectId;
use bson::raw::{RawBsonRef, RawDocument};
use database::topology::{Kind, Listing, View};
use database::{values, wall_ms};
use document::raw::DocumentWriter;
use tokio::time::Instant;
use wire_protocol::compression::Compressor;

use super::{Command, CommandFuture, sasl};
use crate::command_entry::{Class, Threads};
use crate::failure::{Code, Failure};
use crate::limits;
use crate::mongo_wire::invocation::{Answer, Invocation, Watch};
use crate::mongo_wire::read_point;
use crate::mongo_wire::replica_set::config::write_tags;
use crate::mongo_wire::replica_set::discovery::PEER_FIELD;
use crate::mongo_wire::replica_set::is_standalone;
use crate::mongo_wire::server::Server;
use crate::mongo_wire::session::Session;
use crate::request::{Request, bounded_name};
use crate::security::users::{Mechanism, UserName};
use crate::security::{Needs, login};

pub(super) static HELLO: Command = Command {
    in_api_1: true,
    class: Class::Handshake,
    threads: Threads::Exempt,
    ..Command::lenient(
        "hello",
        "report this member's role and topology",
        Needs::Nothing,
        run,
    )
};

pub(super) static IS_MASTER: Command = Command {
    aliases: &["ismaster"],
    class: Class::Handshake,
    threads: Threads::Exempt,
    ..Command::lenient("isMaster", "legacy form of hello", Needs::Nothing, run)
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let server = invocation.server;
        let legacy = request.name != "hello";
        let known = request.document("topologyVersion")?;
        let await_ms = request.count("maxAwaitTimeMS")?;
        let (known, await_ms) = match (known, await_ms) {
            (None, None) => (None, 0),
            (Some(known), Some(await_ms)) => (Some(parse_version(known)?), await_ms),
            (None, Some(_)) => {
                return Err(Failure::new(
                    Code::Location(31368),
                    "A request with 'maxAwaitTimeMS' must include a 'topologyVersion'",
                ));
            }
            (Some(_), None) => {
                return Err(Failure::new(
                    Code::Location(31368),
                    "A request with a 'topologyVersion' must include 'maxAwaitTimeMS'",
                ));
            }
        };
        let requested = Duration::from_millis(await_ms);
        let await_time = invocation.session.await_time(requested);
        if let Some((process, counter)) = known
            && process == server.process_id
        {
            if counter > server.database.view().counter {
                return Err(Failure::new(
                    Code::Location(31382),
                    "Received a topology version with a counter greater than the server's",
                ));
            }
            wait_for_change(server, counter, await_time).await;
        }
        if known.is_none() {
            if invocation.session.looks_once.load(Ordering::Relaxed) {
                read_point::await_live_leader(&server.database).await;
            }
            server.database.topology().await_leader().await;
        }
        let has = |field| request.body.get(field).is_ok_and(|value| value.is_some());
        let has_users = !server.database.is_witness();
        if has_users && (has("speculativeAuthenticate") || has("saslSupportedMechs")) {
            login::know_latest_users(&server.database).await;
        }
        let view = view_for(server, invocation.session);
        let mut fields = DocumentWriter::new();
        write(server, &view, legacy, invocation.session.id, &mut fields);
        if has(PEER_FIELD) {
            fields.string(PEER_FIELD, &server.settings.peer_advertise);
        }
        write_compression(request.body, &mut fields)?;
        if has_users {
            write_mechanisms(invocation, &mut fields)?;
            write_speculative_authentication(invocation, &mut fields).await;
        }
        let stream = (known.is_some() && request.exhaust_allowed).then_some(Watch {
            legacy,
            seen: view.counter,
            await_time,
        });
        Ok(Answer {
            stream,
            ..Answer::from(fields)
        })
    })
}

/// The next reply of a stream, after a topology change or when the interval expires.
pub(crate) async fn next(server: &Arc<Server>, session: &Session, watch: &mut Watch) -> Answer {
    wait_for_change(server, watch.seen, watch.await_time).await;
    let view = view_for(server, session);
    watch.seen = view.counter;
    let mut fields = DocumentWriter::new();
    write(server, &view, watch.legacy, session.id, &mut fields);
    Answer {
        stream: Some(*watch),
        ..Answer::from(fields)
    }
}

fn view_for(server: &Server, session: &Session) -> Arc<View> {
    let view = server.database.view();
    crate::horizon::view_for(&server.settings.horizons, session.peer.ip(), view)
}

/// Name prefixes of the drivers that scan the topology only once: single-threaded drivers, and
/// those built on them, such as PHP's.
const SINGLE_SCAN_DRIVERS: [&str; 3] = ["mongoc", "MongoDB Perl Driver", "mongo-ruby-driver"];

/// Records the client's handshake metadata: its application name (which fail points match), whether
/// it supports `helloOk`, and whether it scans the topology only once.
pub(crate) fn remember_client(request: &Request<'_>, session: &Session) {
    if request.body.get_bool("helloOk").unwrap_or(false) {
        session.hello_ok.store(true, Ordering::Relaxed);
    }
    let name = |of: &str| {
        let client = request.body.get_document("client").ok()?;
        client.get_document(of).ok()?.get_str("name").ok()
    };
    // A client that sends neither metadata nor `helloOk` is treated as a legacy driver.
    if request
        .body
        .get("topologyVersion")
        .is_ok_and(|version| version.is_none())
    {
        let looks_once = match name("driver") {
            Some(driver) => SINGLE_SCAN_DRIVERS
                .iter()
                .any(|name| driver.starts_with(name)),
            None => !session.hello_ok.load(Ordering::Relaxed),
        };
        session.looks_once.fetch_or(looks_once, Ordering::Relaxed);
    }
    if let Some(name) = name("application") {
        *session.operation.app_name.lock() = Some(bounded_name(name).to_owned());
    }
}

/// The `electionId`, which drivers compare bytewise and which must increase with the term. It is
/// the big-endian term after a prefix that sorts above the ids of old MongoDB servers.
fn election_id(view: &View) -> ObjectId {
    let mut bytes = [0; 12];
    bytes[..4].copy_from_slice(&[0x7f, 0xff, 0xff, 0xff]);
    bytes[4..].copy_from_slice(&view.term.to_be_bytes());
    ObjectId::from_bytes(bytes)
}

fn parse_version(version: &RawDocument) -> Result<(ObjectId, i64), Failure> {
    match (version.get("processId")?, version.get("counter")?) {
        (Some(RawBsonRef::ObjectId(process)), Some(counter)) => {
            let counter = values::integer("topologyVersion.counter", counter)?;
            if counter < 0 {
                return Err(Failure::new(
                    Code::Location(31372),
                    "topologyVersion.counter must not be negative",
                ));
            }
            Ok((process, counter))
        }
        _ => Err(Failure::bad_value(
            "topologyVersion needs processId, an ObjectId, and counter, a long",
        )),
    }
}

async fn wait_for_change(server: &Server, seen: i64, await_time: Duration) {
    let mut views = server.database.topology().subscribe();
    let changed = views.wait_for(|view| view.counter > seen);
    // A timeout is not an error: the client gets a reply either way.
    let _ = tokio::time::timeout_at(Instant::now() + await_time, changed).await;
}

/// The mechanisms of the user that `saslSupportedMechs` names. An unknown user gets all enabled
/// mechanisms, to prevent user enumeration.
fn write_mechanisms(
    invocation: &Invocation<'_>,
    fields: &mut DocumentWriter,
) -> Result<(), Failure> {
    let Some(asked) = invocation.request.string("saslSupportedMechs")? else {
        return Ok(());
    };
    let Some((database, user)) = asked.split_once('.') else {
        return Err(Failure::bad_value(
            "UserName must contain a '.' separated database.user pair",
        ));
    };
    let snapshot = invocation.server.database.local_snapshot();
    let user = UserName::new(user, database).find(&snapshot)?;
    let is_offered = |mechanism: &Mechanism| match &user {
        Some(user) => user.credentials.iter().any(|it| it.mechanism == *mechanism),
        None => true,
    };
    fields.open_array("saslSupportedMechs");
    let enabled = invocation.server.settings.mechanisms.scram();
    let offered = enabled.iter().copied().filter(is_offered);
    offered.for_each(|mechanism| fields.push_string(mechanism.name()));
    fields.close();
    Ok(())
}

/// Answers `speculativeAuthenticate`, if present. On failure the field is omitted, so the client
/// authenticates normally and gets the error then.
async fn write_speculative_authentication(
    invocation: &Invocation<'_>,
    fields: &mut DocumentWriter,
) {
    let Ok(Some(first)) = invocation.request.document("speculativeAuthenticate") else {
        return;
    };
    if let Ok(Some(_)) = first.get("authenticate") {
        let mut answer = DocumentWriter::new();
        let outcome = sasl::by_certificate(invocation, first, &mut answer).await;
        if outcome.is_ok() {
            fields.document("speculativeAuthenticate", &answer.finish());
        }
        return;
    }
    let database = first.get_str("db").unwrap_or("admin");
    if let Ok(Some(step)) = sasl::begin_speculative(invocation, first, database) {
        fields.open_document("speculativeAuthenticate");
        sasl::write(&step, fields);
        fields.close();
    }
}

/// The compressors that both sides support, in the client's order. Omitted if there are none.
fn write_compression(body: &RawDocument, fields: &mut DocumentWriter) -> Result<(), Failure> {
    let Some(asked) = body.get("compression")? else {
        return Ok(());
    };
    let mut is_open = false;
    for name in values::array("compression", asked)? {
        let name = values::string("compression", name?)?;
        if Compressor::ALL.iter().any(|known| known.name() == name) {
            if !std::mem::replace(&mut is_open, true) {
                fields.open_array("compression");
            }
            fields.push_string(name);
        }
    }
    if is_open {
        fields.close();
    }
    Ok(())
}

fn write(
    server: &Server,
    view: &View,
    legacy: bool,
    connection_id: i64,
    fields: &mut DocumentWriter,
) {
    fields.bool("helloOk", true);
    fields.bool(
        if legacy {
            "ismaster"
        } else {
            "isWritablePrimary"
        },
        view.is_primary(),
    );
    server.write_topology_version(fields, view);
    if !is_standalone(server) {
        write_membership(server, view, fields);
    }
    fields.i32("maxBsonObjectSize", limits::DOCUMENT_BYTES_MAX as i32);
    fields.i32("maxMessageSizeBytes", limits::MESSAGE_BYTES_MAX as i32);
    fields.i32("maxWriteBatchSize", limits::WRITE_BATCH_MAX as i32);
    fields.date("localTime", wall_ms());
    fields.i32(
        "logicalSessionTimeoutMinutes",
        limits::SESSION_TIMEOUT_MINUTES,
    );
    fields.i32(
        "connectionId",
        i32::try_from(connection_id % i64::from(i32::MAX)).unwrap_or(1),
    );
    fields.i32("minWireVersion", limits::WIRE_VERSION_MIN);
    fields.i32("maxWireVersion", limits::WIRE_VERSION_MAX);
    fields.bool("readOnly", false);
}

fn write_membership(server: &Server, view: &View, fields: &mut DocumentWriter) {
    fields.bool("secondary", view.kind == Kind::Secondary);
    if !view.is_member() {
        write_no_config(fields);
        return;
    }
    write_set(server, view, fields);
}

/// The replica set as this member sees it.
pub(super) fn write_set(server: &Server, view: &View, fields: &mut DocumentWriter) {
    fields.string("setName", &server.settings.replica_set);
    fields.i32("setVersion", view.set_version);
    write_listing(view, server.database.is_witness(), fields);
    if view.is_primary() {
        fields.object_id("electionId", election_id(view));
    }
    write_last_write(server, view, fields);
}

/// Writes the fields of a node that is in no replica set. Scripts match the `info` message.
pub(super) fn write_no_config(fields: &mut DocumentWriter) {
    fields.bool("isreplicaset", true);
    fields.string("info", "Does not have a valid replica set config");
}

/// Writes the members that drivers may use, and this member's own address, flags and tags.
fn write_listing(view: &View, is_witness: bool, fields: &mut DocumentWriter) {
    let mut list = |name, addresses: &[String]| {
        fields.open_array(name);
        addresses.iter().for_each(|it| fields.push_string(it));
        fields.close();
    };
    list("hosts", &view.hosts);
    if !view.passives.is_empty() {
        list("passives", &view.passives);
    }
    if !view.arbiters.is_empty() {
        list("arbiters", &view.arbiters);
    }
    if let Some(primary) = &view.primary {
        fields.string("primary", primary);
    }
    if is_witness {
        fields.bool("arbiterOnly", true);
    } else if view.listing != Listing::Host {
        fields.bool("passive", true);
    }
    if view.listing == Listing::Hidden {
        fields.bool("hidden", true);
    }
    if !view.tags.is_empty() {
        write_tags(&view.tags, fields);
    }
    fields.string("me", &view.me);
}

fn write_last_write(server: &Server, view: &View, fields: &mut DocumentWriter) {
    let applied = server.database.applied_time();
    // A primary is never stale. A secondary's staleness is unknown until it has applied a write.
    let unknown = if view.is_primary() { wall_ms() } else { 0 };
    let date = server.database.last_write_ms().unwrap_or(unknown);
    fields.open_document("lastWrite");
    for (time, day) in [
        ("opTime", "lastWriteDate"),
        ("majorityOpTime", "majorityWriteDate"),
    ] {
        fields.open_document(time);
        fields.timestamp("ts", applied);
        fields.i64("t", i64::try_from(view.term).unwrap_or(i64::MAX));
        fields.close();
        fields.date(day, date);
    }
    fields.close();
}
