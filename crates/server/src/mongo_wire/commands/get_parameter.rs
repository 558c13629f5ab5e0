//! `getParameter`: the few parameters that clients ask for.

use std::time::Duration;

use bson::raw::RawBsonRef;
use document::raw::DocumentWriter;

use super::{Command, CommandFuture, log_verbosity};
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::server::Server;
use crate::mongo_wire::system_version;
use crate::security::users::Mechanism;
use crate::security::{Needs, actions};

pub(super) static COMMAND: Command = Command {
    admin_only: true,
    ..Command::lenient(
        "getParameter",
        "get server parameters",
        Needs::Cluster(actions!("getParameter")),
        run,
    )
};

/// What can be asked for.
const NAMES: &[&str] = &[
    "authSchemaVersion",
    "enableTestCommands",
    "featureCompatibilityVersion",
    "authenticationMechanisms",
    "requireApiVersion",
    "transactionLifetimeLimitSeconds",
    "localLogicalSessionTimeoutMinutes",
    "ttlMonitorEnabled",
    "ttlMonitorSleepSecs",
    log_verbosity::LEVEL,
    log_verbosity::VERBOSITY,
];

/// A period as parameters show it.
pub(super) fn seconds(period: Duration) -> i32 {
    i32::try_from(period.as_secs()).unwrap_or(i32::MAX)
}

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let all = request.target == RawBsonRef::String("*")
            || request.body.get("allParameters")?.is_some();
        let mut fields = DocumentWriter::new();
        let mut found = false;
        for name in NAMES {
            if all || request.body.get(name)?.is_some() {
                write(invocation.server, name, &mut fields);
                found = true;
            }
        }
        if found {
            Ok(fields.into())
        } else {
            Err(Failure::new(Code::InvalidOptions, "no option found to get"))
        }
    })
}

fn write(server: &Server, name: &str, fields: &mut DocumentWriter) {
    match name {
        "authSchemaVersion" => fields.i32(name, system_version::SCHEMA),
        "enableTestCommands" => fields.bool(name, server.settings.enable_test_commands),
        "featureCompatibilityVersion" => {
            fields.open_document(name);
            fields.string("version", "8.0");
            fields.close();
        }
        "authenticationMechanisms" => {
            fields.open_array(name);
            let mechanisms = Mechanism::ALL.into_iter();
            mechanisms.for_each(|mechanism| fields.push_string(mechanism.name()));
            fields.close();
        }
        log_verbosity::LEVEL => fields.i32(name, server.diagnostics.log.levels().all().verbosity()),
        log_verbosity::VERBOSITY => {
            log_verbosity::write(name, server.diagnostics.log.levels(), fields)
        }
        "requireApiVersion" => fields.bool(name, false),
        "ttlMonitorEnabled" => fields.bool(name, server.database.ttl.pace().enabled),
        "ttlMonitorSleepSecs" => fields.i32(name, seconds(server.database.ttl.pace().period)),
        "transactionLifetimeLimitSeconds" => {
            fields.i32(name, seconds(server.database.transactions.lifetime()));
        }
        _ => fields.i32(name, crate::limits::SESSION_TIMEOUT_MINUTES),
    }
}
