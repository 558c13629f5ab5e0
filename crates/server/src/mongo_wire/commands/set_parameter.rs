//! `setParameter`: changes runtime parameters of this member, until it restarts.

use std::time::Duration;

use database::values;
use document::raw::DocumentWriter;

use super::log_verbosity::{self, Changes};
use super::{Command, CommandFuture};
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::request::Request;
use crate::security::{Needs, actions};

pub(super) static COMMAND: Command = Command {
    admin_only: true,
    ..Command::lenient(
        "setParameter",
        "set server parameters",
        Needs::Cluster(actions!("setParameter")),
        run,
    )
};

const TTL_PERIOD: &str = "ttlMonitorSleepSecs";
const TTL_ENABLED: &str = "ttlMonitorEnabled";
const TRANSACTION_LIFETIME: &str = "transactionLifetimeLimitSeconds";
pub(super) const CURSOR_TIMEOUT: &str = "cursorTimeoutMillis";
pub(super) const LOCK_TIMEOUT: &str = "maxTransactionLockRequestTimeoutMillis";
pub(super) const PARAMETERS: [&str; 7] = [
    CURSOR_TIMEOUT,
    LOCK_TIMEOUT,
    TTL_PERIOD,
    TTL_ENABLED,
    TRANSACTION_LIFETIME,
    log_verbosity::LEVEL,
    log_verbosity::VERBOSITY,
];

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        // An unrecognized parameter is `InvalidOptions`, not an unknown field error.
        if let Some(other) = request.own_fields().find(|name| !PARAMETERS.contains(name)) {
            return Err(Failure::new(
                Code::InvalidOptions,
                format!("attempted to set unrecognized parameter [{other}]"),
            ));
        }
        let (monitor, transactions) = (
            invocation.server.database.ttl(),
            invocation.server.database.transactions(),
        );
        let before = monitor.pace();
        // Validate all parameters before changing any.
        let period = period_of(request, TTL_PERIOD)?;
        let lifetime = period_of(request, TRANSACTION_LIFETIME)?;
        let cursors = invocation.server.database.cursors();
        let cursor_timeout = milliseconds(request, CURSOR_TIMEOUT)?;
        let lock_timeout = milliseconds(request, LOCK_TIMEOUT)?;
        let enabled = request.field(TTL_ENABLED)?;
        let enabled = enabled.map(|value| values::boolean(TTL_ENABLED, value));
        let enabled = enabled.transpose()?;
        let level = request.field(log_verbosity::LEVEL)?;
        let level = level.map(Changes::of_level).transpose()?;
        let verbosity = request.field(log_verbosity::VERBOSITY)?;
        let verbosity = verbosity.map(Changes::of_verbosity).transpose()?;
        let levels = invocation.server.diagnostics.log.levels();
        let mut fields = DocumentWriter::new();
        if period.is_some() {
            fields.i32("was", seconds(before.period));
        } else if enabled.is_some() {
            fields.bool("was", before.enabled);
        } else if lifetime.is_some() {
            fields.i32("was", seconds(transactions.lifetime()));
        } else if cursor_timeout.is_some() {
            fields.i64("was", cursors.timeout_ms());
        } else if lock_timeout.is_some() {
            fields.i32("was", transactions.lock_timeout_ms());
        } else if level.is_some() {
            fields.i32("was", levels.all().verbosity());
        } else if verbosity.is_some() {
            log_verbosity::write("was", levels, &mut fields);
        } else {
            return Err(Failure::new(Code::InvalidOptions, "no option found to set"));
        }
        for changes in level.iter().chain(&verbosity) {
            changes.apply(levels);
        }
        monitor.set_pace(|pace| {
            pace.period = period.unwrap_or(pace.period);
            pace.enabled = enabled.unwrap_or(pace.enabled);
        });
        if let Some(lifetime) = lifetime {
            transactions.set_lifetime(lifetime);
        }
        if let Some(timeout_ms) = cursor_timeout {
            cursors.set_timeout_ms(timeout_ms);
        }
        if let Some(timeout_ms) = lock_timeout {
            transactions.set_lock_timeout_ms(timeout_ms);
        }
        Ok(fields.into())
    })
}

/// Parses a parameter in milliseconds, dropping any fraction.
fn milliseconds<T: TryFrom<i64>>(request: &Request<'_>, name: &str) -> Result<Option<T>, Failure> {
    let Some(value) = request.field(name)? else {
        return Ok(None);
    };
    let invalid = |reason| Failure::bad_value(format!("Failed validating {name}: {reason}"));
    let number = values::coerced(name, value).map_err(|_| invalid("expected a number"))?;
    let number = T::try_from(number).map_err(|_| invalid("the value is out of range"))?;
    Ok(Some(number))
}

/// Parses a parameter in whole seconds, which must be at least 1.
fn period_of(request: &Request<'_>, name: &str) -> Result<Option<Duration>, Failure> {
    let Some(value) = request.field(name)? else {
        return Ok(None);
    };
    let seconds = values::integer(name, value)?;
    match u32::try_from(seconds) {
        Ok(seconds @ 1..) => Ok(Some(Duration::from_secs(seconds.into()))),
        _ => Err(Failure::bad_value(format!(
            "Invalid value for parameter {name}: {seconds} is not greater than or equal to 1"
        ))),
    }
}

/// A period in whole seconds.
pub(super) fn seconds(period: Duration) -> i32 {
    i32::try_from(period.as_secs()).unwrap_or(i32::MAX)
}
