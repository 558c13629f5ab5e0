//! `profile`: configures a database's profiler and the slow operation log. The settings apply only
//! to this member, until it restarts.

use std::sync::Arc;

use bson::raw::RawBsonRef;
use database::values;
use document::raw::DocumentWriter;
use query_language::filter::Filter;
use state_machine::Namespace;

use super::{Command, Prepared};
use crate::diagnostics::profiler::{Level, OperationFilter, Rules};
use crate::failure::Failure;
use crate::mongo_wire::invocation::Invocation;
use crate::request::{Fields, Request, Type};
use crate::security::PROFILE;
use crate::security::{Need, actions};

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &["slowms", "sampleRate", "filter"],
        refused: &[],
    }),
    types: &[("profile", Type::Number)],
    ..Command::parsed(
        "profile",
        "configure the profiler and the slow operation log",
        prepare,
    )
};

const FILTER_NOTE: &str = "When a filter expression is set, slowms and sampleRate are not used for profiling and slow-query log \
                           lines.";

/// The change that `filter` requests.
enum FilterChange {
    None,
    Unset,
    Set(OperationFilter),
}

fn prepare<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let request = &invocation.request;
    let server = invocation.server;
    let level = Level::of(values::coerced("profile", request.target)?);
    let slow_ms = request.field("slowms")?;
    let slow_ms = slow_ms.map(|value| slow_ms_of(values::integer("slowms", value)?));
    let slow_ms = slow_ms.transpose()?;
    let rate = request.field("sampleRate")?;
    let rate = rate.map(rate_of);
    let rate = rate.transpose()?;
    let change = filter_change(request)?;

    let is_query = matches!(
        (level, slow_ms, rate, &change),
        (None, None, None, FilterChange::None)
    );
    let need = need(request.database, is_query);
    Ok(Prepared::new(need, async move {
        let before = server.diagnostics.profiler.rules(request.database);
        let mut after = before.clone();
        after.level = level.unwrap_or(before.level);
        match change {
            FilterChange::None => {}
            FilterChange::Unset => after.filter = None,
            FilterChange::Set(filter) => after.filter = Some(Arc::new(filter)),
        }
        let mut fields = DocumentWriter::new();
        fields.i32("was", before.level.number());
        fields.i32("slowms", server.diagnostics.slow_log.slow_ms());
        fields.double("sampleRate", server.diagnostics.slow_log.sample_rate());
        if let Some(filter) = &before.filter {
            fields.document("filter", &filter.given);
        }
        if before.filter.is_some() || after.filter.is_some() {
            fields.string("note", FILTER_NOTE);
        }
        // A command that only reads the settings must not write them back, which could undo a
        // concurrent change.
        if !is_query {
            set(invocation, after)?;
        }
        if let Some(slow_ms) = slow_ms {
            server.diagnostics.slow_log.set_slow_ms(slow_ms);
        }
        if let Some(rate) = rate {
            server.diagnostics.slow_log.set_sample_rate(rate);
        }
        Ok(fields.into())
    }))
}

/// The privileges that the command needs. To only read the settings (`is_query`), read access to
/// `system.profile` suffices.
fn need(database: &str, is_query: bool) -> Need {
    let enable = Need::database(database, actions!("enableProfiler"));
    if is_query {
        enable.or(Need::read(&Namespace::new(database, PROFILE)))
    } else {
        enable
    }
}

fn set(invocation: &Invocation<'_>, rules: Rules) -> Result<(), Failure> {
    let profiler = &invocation.server.diagnostics.profiler;
    profiler.set_rules(invocation.request.database, rules)
}

fn filter_change(request: &Request<'_>) -> Result<FilterChange, Failure> {
    match request.field("filter")? {
        None => Ok(FilterChange::None),
        Some(RawBsonRef::String("unset")) => Ok(FilterChange::Unset),
        Some(RawBsonRef::Document(given)) => Ok(FilterChange::Set(OperationFilter {
            parsed: Filter::parse(given)?,
            given: given.to_owned(),
        })),
        Some(_) => Err(Failure::bad_value(
            "'filter' of 'profile': Expected an object, or the string 'unset'.",
        )),
    }
}

fn slow_ms_of(value: i64) -> Result<i32, Failure> {
    i32::try_from(value)
        .map_err(|_| Failure::bad_value(format!("slowms {value} is out of range for an int")))
}

fn rate_of(value: RawBsonRef<'_>) -> Result<f64, Failure> {
    let rate = values::number("sampleRate", value)?.as_double();
    match (0.0..=1.0).contains(&rate) {
        true => Ok(rate),
        false => Err(Failure::bad_value(
            "'sampleRate' must be between 0.0 and 1.0 inclusive",
        )),
    }
}
