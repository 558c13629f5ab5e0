//! `currentOp` and the `$currentOp` stage: this member's running commands, its idle
//! transactions and cursors, and the index builds and cleanups that continue without a command.

use std::collections::HashMap;
use std::time::Duration;

use bson::RawDocumentBuf;
use bson::raw::{CString, RawBsonRef, RawDocument};
use database::cursors::IdleCursor;
use database::index_build::{self, UnattendedBuild};
use database::transactions::SessionTransaction;
use database::{Leftover, values, wall_ms};
use document::raw::DocumentWriter;
use query_language::filter::Filter;

use super::{Command, CommandFuture};
use crate::command_entry::{Class, Threads};
use crate::diagnostics::excerpt;
use crate::diagnostics::operation::{CommandReport, Report, TransactionName};
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::query_options::context;
use crate::mongo_wire::server::Server;
use crate::request::unknown_field;
use crate::security::actions::Actions;
use crate::security::privileges::Target;
use crate::security::{Login, Needs, Ownership, unauthorized};

pub(super) static COMMAND: Command = Command {
    admin_only: true,
    class: Class::Status,
    threads: Threads::Exempt,
    ..Command::lenient("currentOp", "list running operations", Needs::Login, run)
};

/// Fields of the command that are not part of its filter.
const OPTIONS: &[&str] = &[
    "$all",
    "$ownOps",
    "$db",
    "$clusterTime",
    "$readPreference",
    "$client",
    "lsid",
    "comment",
    "maxTimeMS",
    "readConcern",
    "apiVersion",
    "apiStrict",
    "apiDeprecationErrors",
];

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let mut conditions = RawDocumentBuf::new();
        for (position, element) in request.body.into_iter().enumerate() {
            let (name, value) = element?;
            if position > 0 && !OPTIONS.contains(&name.as_str()) {
                conditions.append(CString::from(name), value);
            }
        }
        let filter = Filter::parse_in(&conditions, &context(request)?)?;
        filter.check_no_near()?;
        let mut fields = DocumentWriter::new();
        fields.open_array("inprog");
        let wanted = Wanted {
            connections: request.boolean("$all")?,
            others: !request.boolean("$ownOps")?,
            ..Wanted::default()
        };
        for row in all(invocation, wanted)? {
            if filter.try_matches(&row)? {
                fields.push_document(&row);
            }
        }
        fields.close();
        if invocation.server.database.fsync_lock().count() > 0 {
            fields.bool("fsyncLock", true);
            fields.string("info", "writes are blocked until db.fsyncUnlock()");
        }
        Ok(fields.into())
    })
}

/// The rows to report besides the user's own running commands.
struct Wanted {
    /// Idle connections.
    connections: bool,
    /// Idle sessions with an open transaction.
    sessions: bool,
    /// Cursors between two batches.
    cursors: bool,
    /// Other users' operations.
    others: bool,
}

impl Default for Wanted {
    fn default() -> Self {
        Wanted {
            connections: false,
            sessions: true,
            cursors: false,
            others: true,
        }
    }
}

/// The rows of the `$currentOp` stage.
pub(super) fn rows(
    invocation: &Invocation<'_>,
    options: RawBsonRef<'_>,
) -> Result<Vec<RawDocumentBuf>, Failure> {
    let request = &invocation.request;
    if request.database != "admin" || matches!(request.target, RawBsonRef::String(_)) {
        return Err(Failure::new(
            Code::InvalidNamespace,
            "$currentOp must be run against the 'admin' database with {aggregate: 1}",
        ));
    }
    let mut wanted = Wanted {
        others: !invocation.server.settings.auth,
        ..Wanted::default()
    };
    for element in values::document("$currentOp", options)? {
        let (name, value) = element?;
        let given = || values::strict_boolean(name.as_str(), value);
        match name.as_str() {
            "idleConnections" => wanted.connections = given()?,
            "idleSessions" => wanted.sessions = given()?,
            "idleCursors" => wanted.cursors = given()?,
            "allUsers" => wanted.others |= given()?,
            // These options have no effect: every row is local, and long commands are always
            // truncated.
            "localOps" | "truncateOps" => _ = given()?,
            "backtrace" | "targetAllNodes" if !given()? => {}
            "targetAllNodes" => {
                return Err(Failure::new(
                    Code::FailedToParse,
                    "$currentOp supports targetAllNodes parameter only for sharded clusters",
                ));
            }
            "backtrace" => return Err(Failure::not_supported("option 'backtrace' of $currentOp")),
            other => return Err(unknown_field("$currentOp", other)),
        }
    }
    all(invocation, wanted)
}

/// A row for every running command, and the other `wanted` rows.
fn all(invocation: &Invocation<'_>, wanted: Wanted) -> Result<Vec<RawDocumentBuf>, Failure> {
    let server = invocation.server;
    if wanted.others
        && !invocation
            .subject()
            .may(Target::Cluster, Actions::of(&["inprog"]))?
    {
        return Err(unauthorized("currentOp", &invocation.request));
    }
    let mut reports = server.diagnostics.operations.reports();
    let mut open = server.database.transactions().open();
    if !wanted.others {
        let own = invocation.session.login();
        reports.retain(|report| report.owner == own);
        open.retain(|transaction| Login::of(transaction.owner.as_ref()) == own.as_deref());
    }
    let mut waiting: HashMap<TransactionName, _> =
        open.into_iter().map(|it| (it.name(), it)).collect();
    let mut rows = Vec::new();
    for report in &reports {
        let command = report.command.as_ref();
        let name = command.and_then(|it| Some((it.session.clone(), it.transaction?)));
        let transaction = name.and_then(|name| waiting.remove(&name));
        if wanted.connections || command.is_some() {
            rows.push(operation(report, transaction.as_deref(), server)?);
        }
    }
    if wanted.others {
        let builds = index_build::unattended(&server.database);
        rows.extend(builds.iter().map(|it| unattended_build(it, server)));
        let leftovers = database::leftovers(&server.database);
        rows.extend(leftovers.iter().map(|it| cleanup(it, server)));
    }
    if wanted.sessions {
        let mut waiting: Vec<_> = waiting.into_values().collect();
        waiting.sort_by_key(|transaction| transaction.id);
        for transaction in &waiting {
            rows.push(idle_session(transaction, server)?);
        }
    }
    if wanted.cursors {
        let own = invocation.session.login();
        let cursors = server.database.cursors();
        for cursor in
            cursors.idle(|owner| wanted.others || Ownership::user(owner) == own.as_deref())
        {
            rows.push(idle_cursor(&cursor, server)?);
        }
    }
    Ok(rows)
}

/// The ids of commands are positive, so these cannot collide with them.
pub(super) fn opid_of(build: &UnattendedBuild) -> i32 {
    build.id.cast_signed().wrapping_neg()
}

/// The first fields of a row for work that has no client.
fn background_row(description: &str, server: &Server) -> DocumentWriter {
    let mut row = DocumentWriter::new();
    row.string("type", "op");
    row.string("host", &server.settings.advertise);
    row.string("desc", description);
    row.bool("active", true);
    row.string("currentOpTime", &iso(wall_ms()));
    row
}

/// It has no `opid`, because there is nothing left to kill.
fn cleanup(leftover: &Leftover, server: &Server) -> RawDocumentBuf {
    let (description, namespace) = match leftover {
        Leftover::TemporaryCollection(name) => ("temporary collection cleanup", name.to_string()),
        Leftover::CommitParts => ("commit parts cleanup", String::new()),
    };
    let mut row = background_row(description, server);
    row.string("op", "none");
    row.string("ns", &namespace);
    row.finish()
}

fn unattended_build(build: &UnattendedBuild, server: &Server) -> RawDocumentBuf {
    let (namespace, first) = (&build.namespace, &build.indexes[0]);
    let mut row = background_row("index build", server);
    row.i32("opid", opid_of(build));
    row.i64("secs_running", whole(build.running.as_secs().into()));
    row.i64("microsecs_running", whole(build.running.as_micros()));
    row.string("op", "command");
    row.string("ns", &namespace.to_string());
    row.open_document("command");
    if first.is_ready() {
        row.string("collMod", &namespace.collection);
        row.open_document("index");
        row.string("name", &first.name);
        row.bool(
            if first.unique {
                "forceNonUnique"
            } else {
                "prepareUnique"
            },
            true,
        );
    } else {
        row.string("createIndexes", &namespace.collection);
        row.open_array("indexes");
        for index in &build.indexes {
            row.push_open_document();
            row.document("key", &index.key);
            row.string("name", &index.name);
            row.close();
        }
    }
    row.close();
    row.close();
    if !first.is_ready()
        && let Some(counts) = server.database.local_snapshot().counts(namespace)
    {
        row.open_document("progress");
        row.i64("done", whole(first.documents_indexed.into()));
        row.i64(
            "total",
            whole(counts.documents.max(first.documents_indexed).into()),
        );
        row.close();
    }
    if build.is_killed {
        row.bool("killPending", true);
    }
    row.finish()
}

fn idle_cursor(cursor: &IdleCursor, server: &Server) -> Result<RawDocumentBuf, Failure> {
    let now_ms = wall_ms();
    let mut row = DocumentWriter::new();
    row.string("type", "idleCursor");
    row.string("host", &server.settings.advertise);
    row.string("ns", &cursor.opened.namespace);
    write_session(cursor.session.as_deref().unwrap_or_default(), &mut row);
    if let Some(plan) = &cursor.plan {
        row.string("planSummary", &plan.to_string());
    }
    row.open_document("cursor");
    row.i64("cursorId", cursor.opened.id);
    row.date("createdDate", now_ms - whole(cursor.opened.age.as_millis()));
    row.date("lastAccessDate", now_ms - whole(cursor.idle.as_millis()));
    row.i64("nDocsReturned", whole(cursor.rows_returned.into()));
    row.i64("nBatchesReturned", whole(cursor.batches_returned.into()));
    row.bool("noCursorTimeout", cursor.no_timeout);
    row.bool("tailable", cursor.is_tailable);
    row.bool("awaitData", cursor.awaits_data);
    if let Some(prefix) = &cursor.command_prefix {
        let command = RawDocumentBuf::try_from(&excerpt::command_of(prefix))?;
        row.document("originatingCommand", &command);
    }
    row.close();
    Ok(row.finish())
}

fn operation(
    report: &Report,
    transaction: Option<&SessionTransaction>,
    server: &Server,
) -> Result<RawDocumentBuf, Failure> {
    let mut row = DocumentWriter::new();
    row.string("type", "op");
    row.string("host", &server.settings.advertise);
    row.string("desc", &format!("conn{}", report.connection));
    row.i64("connectionId", report.connection);
    row.string("client", &report.peer.to_string());
    if let Some(owner) = &report.owner {
        row.open_array("effectiveUsers");
        row.push_open_document();
        row.string("user", &owner.name.user);
        row.string("db", &owner.name.database);
        row.close();
        row.close();
    }
    row.bool("active", report.command.is_some());
    row.string("currentOpTime", &iso(wall_ms()));
    if let Some(command) = &report.command {
        write_session(&command.session, &mut row);
        if let Some(transaction) = transaction {
            write_transaction(transaction, command.running, server, &mut row);
        }
        write_command(command, &mut row)?;
    }
    Ok(row.finish())
}

/// The row of an idle transaction, with its client and the amount that it has written.
fn idle_session(
    transaction: &SessionTransaction,
    server: &Server,
) -> Result<RawDocumentBuf, Failure> {
    let mut row = DocumentWriter::new();
    row.string("type", "idleSession");
    row.string("host", &server.settings.advertise);
    row.string("desc", "inactive transaction");
    if let Some(client) = transaction.progress.client() {
        row.i64("connectionId", client.connection);
        row.string("client", &client.peer.to_string());
        if let Some(app_name) = &client.app_name {
            row.string("appName", app_name);
        }
    }
    row.bool("active", false);
    row.string("currentOpTime", &iso(wall_ms()));
    write_session(&transaction.session, &mut row);
    write_transaction(transaction, Duration::ZERO, server, &mut row);
    Ok(row.finish())
}

fn write_session(id: &[u8], row: &mut DocumentWriter) {
    if let Ok(id) = id.try_into() {
        row.open_document("lsid");
        row.uuid("id", id);
        row.close();
    }
}

/// Writes the `transaction` field. `running` is the elapsed time of the transaction's current
/// statement.
fn write_transaction(
    transaction: &SessionTransaction,
    running: Duration,
    server: &Server,
    row: &mut DocumentWriter,
) {
    let progress = &transaction.progress;
    let times = progress.times(transaction.began.elapsed(), running);
    let lifetime = server.database.transactions().lifetime();
    let expiry_ms = transaction
        .began_ms
        .saturating_add(whole(lifetime.as_millis()));
    row.open_document("transaction");
    row.open_document("parameters");
    row.i64("txnNumber", transaction.number);
    row.bool("autocommit", false);
    row.close();
    row.timestamp("readTimestamp", progress.read_time());
    row.string("startWallClockTime", &iso(transaction.began_ms));
    row.i64(
        "timeOpenMicros",
        times.active_micros + times.inactive_micros,
    );
    row.i64("timeActiveMicros", times.active_micros);
    row.i64("timeInactiveMicros", times.inactive_micros);
    row.string("expiryTime", &iso(expiry_ms));
    row.i64("documentsWritten", whole(progress.documents().into()));
    row.i64("bytesWritten", whole(progress.bytes().into()));
    row.close();
}

fn iso(milliseconds: i64) -> String {
    let date = bson::DateTime::from_millis(milliseconds);
    date.try_to_rfc3339_string().unwrap_or_default()
}

fn whole(number: u128) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

fn write_command(report: &CommandReport, row: &mut DocumentWriter) -> Result<(), Failure> {
    row.i32("opid", report.id);
    row.i64("secs_running", whole(report.running.as_secs().into()));
    row.i64("microsecs_running", whole(report.running.as_micros()));
    row.string("op", report.class.op());
    row.string("ns", &report.namespace);
    let command = RawDocumentBuf::try_from(&report.command)?;
    let command: &RawDocument = &command;
    row.document("command", command);
    if let Some(plan) = &report.plan {
        row.string("planSummary", &plan.to_string());
    }
    if let Some(progress) = report.progress {
        row.open_document("progress");
        row.i64("done", whole(progress.done.into()));
        row.i64("total", whole(progress.total.into()));
        row.close();
        if let Some(seconds) = progress.seconds_remaining() {
            row.i64("secs_remaining", whole(seconds));
        }
    }
    if report.killed {
        row.bool("killPending", true);
    }
    Ok(())
}
