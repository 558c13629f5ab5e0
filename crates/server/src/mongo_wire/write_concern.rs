//! Write concerns beyond what every acknowledged write has: on disk on a majority and applied here.
//!
//! `w: n` beyond the majority is met once n members have applied the write, so that reads there see
//! it. A number that no membership can meet, or an unknown tag, is a `writeConcernError`: the write
//! itself stands. So does one that took effect only after `wtimeout` or `maxTimeMS`.

use std::sync::Arc;
use std::time::Duration;

use bson::RawDocumentBuf;
use database::{Acknowledgement, WriteConcern};
use document::raw::DocumentWriter;
use tokio::time::{Instant, sleep_until};

use super::invocation::Invocation;
use super::server::Server;
use crate::diagnostics::cluster_status;
use crate::failure::{Code, WriteConcernError};

/// How often the members' progress is looked at while waiting for more than a majority.
const PROGRESS_PERIOD: Duration = Duration::from_millis(20);

/// What the client asked for, as MongoDB repeats it.
fn info(concern: &WriteConcern, code: Code) -> Option<RawDocumentBuf> {
    let mut info = DocumentWriter::new();
    if code == Code::WriteConcernTimeout {
        info.bool("wtimeout", true);
    }
    info.open_document("writeConcern");
    match &concern.w {
        Acknowledgement::Majority => info.string("w", "majority"),
        Acknowledgement::Tagged(name) => info.string("w", name),
        Acknowledgement::Members(members) => match i32::try_from(*members) {
            Ok(members) => info.i32("w", members),
            Err(_) => info.i64("w", *members),
        },
    }
    let timeout_ms = concern.timeout_ms.unwrap_or(0);
    info.i64("wtimeout", i64::try_from(timeout_ms).unwrap_or(i64::MAX));
    info.close();
    Some(info.finish())
}

/// Waits until the request's write concern is met; the error if it cannot be or its time is up.
pub(crate) async fn unmet(invocation: &Invocation<'_>) -> Option<WriteConcernError> {
    let error = find_unmet(invocation).await?;
    let concern = &invocation.request.options.write_concern;
    let info = info(concern, error.code);
    Some(WriteConcernError { info, ..error })
}

fn timed_out() -> WriteConcernError {
    WriteConcernError::new(
        Code::WriteConcernTimeout,
        "waiting for replication timed out",
    )
}

async fn find_unmet(invocation: &Invocation<'_>) -> Option<WriteConcernError> {
    let concern = &invocation.request.options.write_concern;
    if invocation.context.write.is_late() {
        return Some(timed_out());
    }
    let wanted = match &concern.w {
        Acknowledgement::Majority | Acknowledgement::Members(0 | 1) => return None,
        Acknowledgement::Tagged(name) => {
            return Some(WriteConcernError::new(
                Code::UnknownReplWriteConcern,
                format!("No write concern mode named '{name}' found in replica set configuration"),
            ));
        }
        Acknowledgement::Members(members) => usize::try_from(*members).unwrap_or(usize::MAX),
    };
    let members = invocation.server.node.status().membership.members.len();
    if wanted > members {
        return Some(WriteConcernError::new(
            Code::UnsatisfiableWriteConcern,
            "Not enough data-bearing nodes",
        ));
    }
    let deadline = concern
        .timeout_ms
        .map(|ms| Instant::now() + Duration::from_millis(ms));
    let deadline = deadline
        .into_iter()
        .chain(invocation.context.deadline.map(Instant::from))
        .min();
    missed_by(invocation.server, wanted, deadline).await
}

/// Waits until so many members have applied what is applied here; the error if they have not by
/// then.
pub(crate) async fn missed_by(
    server: &Arc<Server>,
    wanted: usize,
    deadline: Option<Instant>,
) -> Option<WriteConcernError> {
    let index = server.node.reader().applied_index();
    while replicated(server, index).await < wanted {
        let now = Instant::now();
        if deadline.is_some_and(|deadline| now >= deadline) {
            return Some(timed_out());
        }
        if !server.database.topology.view().is_primary() {
            return Some(WriteConcernError::new(
                Code::PrimarySteppedDown,
                "this member lost its leadership while waiting for replication",
            ));
        }
        sleep_until(now + PROGRESS_PERIOD).await;
    }
    None
}

/// How many members have applied `index`. On disk alone would not do: who waits for all members
/// means to read any of them next.
async fn replicated(server: &Arc<Server>, index: u64) -> usize {
    let reports = cluster_status::collect(&server.diagnostics).await;
    reports
        .iter()
        .filter(|report| report.reachable && report.applied_index >= index)
        .count()
}
