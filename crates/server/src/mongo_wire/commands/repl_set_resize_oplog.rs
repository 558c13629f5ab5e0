//! `replSetResizeOplog`: changes the retention of this member's change history, which backs the
//! oplog and change streams.

use std::ops::RangeInclusive;
use std::time::Duration;

use database::containment::blocking;
use database::values;
use document::raw::DocumentWriter;
use node::RetentionChange;

use super::{Command, CommandFuture};
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::request::{Fields, Request};
use crate::security::{Needs, actions};

const MIB: f64 = (1 << 20) as f64;
/// MongoDB's limits, from 990 MiB to 1 PiB.
const SIZES_MIB: RangeInclusive<f64> = 990.0..=(1 << 30) as f64;

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &["size", "minRetentionHours"],
        refused: &[],
    }),
    admin_only: true,
    is_audited: true,
    ..Command::new(
        "replSetResizeOplog",
        "change the retention of this member's change history",
        Needs::Cluster(actions!("replSetResizeOplog")),
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let (server, request) = (invocation.server, &invocation.request);
        let size_mib = number(request, "size", SIZES_MIB)?;
        let hours = number(request, "minRetentionHours", 0.0..=f64::INFINITY)?;
        let age = |hours| Duration::try_from_secs_f64(hours * 3_600.0).unwrap_or(Duration::MAX);
        let change = RetentionChange {
            bytes: size_mib.map(|mib| (mib * MIB) as u64),
            age_min: hours.map(age),
        };
        let node = server.database.node().clone();
        let resize = move || node.resize_change_history(change);
        let resized = blocking(&server.database, "resizing the change history", resize).await?;
        resized.map_err(|error| Failure::new(Code::OperationFailed, error.to_string()))?;
        Ok(DocumentWriter::new().into())
    })
}

fn number(
    request: &Request<'_>,
    name: &str,
    valid: RangeInclusive<f64>,
) -> Result<Option<f64>, Failure> {
    let Some(value) = request.field(name)? else {
        return Ok(None);
    };
    let number = values::number(&format!("replSetResizeOplog.{name}"), value)?.as_double();
    let limit = match number {
        _ if valid.contains(&number) => return Ok(Some(number)),
        _ if number > *valid.end() => format!("<= {}", valid.end()),
        _ => format!(">= {}", valid.start()),
    };
    Err(Failure::bad_value(format!(
        "BSON field '{name}' value must be {limit}, actual value '{number}'"
    )))
}
