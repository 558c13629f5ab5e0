//! Builds a reply from an answer or a failure, with its labels and the cluster time.

use database::cluster_time;
use document::raw::DocumentWriter;

use super::{Context, NextStep, Part, Reply};
use crate::failure::{
    Code, Failure, NO_WRITES_PERFORMED, NON_RESUMABLE_CHANGE_STREAM, RESUMABLE_CHANGE_STREAM,
    RETRYABLE_WRITE, TRANSIENT_TRANSACTION, WriteConcernError,
};
use crate::mongo_wire::invocation::Answer;
use crate::mongo_wire::server::Server;
use crate::mongo_wire::shared_rows::SharedRows;
use crate::mongo_wire::transactions;

pub(super) fn succeeded(server: &Server, mut answer: Answer, context: &Context) -> Reply {
    let then = match (answer.stream, answer.repeat) {
        _ if answer.closes => NextStep::Close,
        (Some(watch), _) => NextStep::Stream(watch),
        (None, Some(cursor)) => NextStep::Repeat(cursor),
        (None, None) => NextStep::Continue,
    };
    answer.fields.double("ok", 1.0);
    Reply {
        then,
        reservation: answer.reservation,
        shared_rows: answer.shared_rows,
        ..finish(server, answer.fields, context)
    }
}

pub(super) fn failed(server: &Server, failure: &Failure, context: &Context) -> Reply {
    failed_with(server, failure, None, context)
}

pub(super) fn failed_with(
    server: &Server,
    failure: &Failure,
    concern: Option<&WriteConcernError>,
    context: &Context,
) -> Reply {
    server.diagnostics.counters.count_failure(failure.code);
    let mut fields = DocumentWriter::new();
    fields.double("ok", 0.0);
    failure.write_to(&mut fields);
    if let Some(concern) = concern {
        concern.write_to(&mut fields);
    }
    match &failure.injected {
        Some(Some(labels)) => write_labels(&mut fields, labels),
        _ => write_labels(&mut fields, &computed_labels(failure, context)),
    }
    if failure.code.is_state_change() && failure.injected.is_none() {
        let view = server.database.view();
        server.write_topology_version(&mut fields, &view);
    }
    let reply = finish(server, fields, context);
    // An unacknowledged write has no reply, so only a disconnect can signal the state change.
    match context.is_silent && failure.code.is_state_change() {
        true => Reply {
            then: NextStep::Close,
            ..reply
        },
        false => reply,
    }
}

/// Closes the connection without a reply.
pub(super) fn closing(server: &Server, context: &Context) -> Reply {
    Reply {
        then: NextStep::Close,
        ..finish(server, DocumentWriter::new(), context)
    }
}

/// Adds the `writeConcernError` and its labels. The write itself has been applied.
pub(super) fn write_concern_error(
    fields: &mut DocumentWriter,
    error: &WriteConcernError,
    context: &Context,
) {
    error.write_to(fields);
    match &error.labels {
        Some(labels) => write_labels(fields, labels),
        None if context.retryable && error.code.is_retryable_write() => {
            write_labels(fields, &[RETRYABLE_WRITE]);
        }
        None => {}
    }
}

fn computed_labels(failure: &Failure, context: &Context) -> Vec<&'static str> {
    let mut labels = failure.labels.clone();
    if context.part != Part::None && transactions::is_transient(failure, context.part == Part::End)
    {
        // No other label applies, because only the whole transaction can be retried.
        return vec![TRANSIENT_TRANSACTION];
    }
    let is_resumable =
        failure.code.is_resumable() || failure.code == Code::IngressRequestRateLimitExceeded;
    // An error injected by `failCommand` gets this label only if the test specifies it.
    if context.reads_changes && is_resumable && failure.injected.is_none() {
        labels.push(RESUMABLE_CHANGE_STREAM);
    }
    if matches!(
        failure.code,
        Code::ChangeStreamFatalError | Code::ChangeStreamHistoryLost
    ) {
        labels.push(NON_RESUMABLE_CHANGE_STREAM);
    }
    if context.retryable && failure.code.is_retryable_write() {
        labels.push(RETRYABLE_WRITE);
        if failure.nothing_written {
            labels.push(NO_WRITES_PERFORMED);
        }
    }
    labels
}

fn write_labels(fields: &mut DocumentWriter, labels: &[impl AsRef<str>]) {
    if labels.is_empty() {
        return;
    }
    fields.open_array("errorLabels");
    for label in labels {
        fields.push_string(label.as_ref());
    }
    fields.close();
}

/// Adds the cluster time and closes the document.
fn finish(server: &Server, mut fields: DocumentWriter, context: &Context) -> Reply {
    let written = (context.written).map(|index| cluster_time::at_or_after(&server.database, index));
    let time = cluster_time::now(&server.database);
    fields.open_document("$clusterTime");
    fields.timestamp("clusterTime", time);
    fields.open_document("signature");
    fields.binary("hash", &[0; 20]);
    fields.i64("keyId", 0);
    fields.close();
    fields.close();
    fields.timestamp("operationTime", written.unwrap_or(time));
    Reply {
        body: fields.finish().into_bytes(),
        shared_rows: SharedRows::default(),
        then: NextStep::Continue,
        may_compress: context.may_compress,
        reservation: None,
    }
}
