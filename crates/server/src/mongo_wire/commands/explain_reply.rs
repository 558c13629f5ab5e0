//! The reply of `explain`, and of `aggregate` with `explain: true`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bson::raw::RawDocument;
use bson::{Bson, Document};
use database::read_point::ReadView;
use database::values;
use document::raw::DocumentWriter;
use query::{ExplainRequest, ExplainedCommand, Interrupt, Verbosity};
use state_machine::Namespace;

use crate::failure::{Code, Failure};
use crate::mongo_wire::batches::long;
use crate::mongo_wire::invocation::{Answer, Invocation};
use crate::mongo_wire::{indirect_reads, read_point};

pub(super) async fn answer(
    invocation: &Invocation<'_>,
    command: &RawDocument,
    mut explained: ExplainedCommand,
    verbosity: Verbosity,
) -> Result<Answer, Failure> {
    let snapshot = read_point::snapshot(invocation).await?;
    let namespace = namespace_of(&explained);
    let database = &namespace.database;
    let shape_hash = query_language::shape::command_digest(database, command);
    let is_find_and_modify =
        matches!(&explained, ExplainedCommand::Write(write) if write.returned_document.is_some());
    if is_find_and_modify && snapshot.catalog().collections_of(database).next().is_none() {
        return Err(Failure::new(
            Code::NamespaceNotFound,
            format!("database {database} does not exist."),
        ));
    }
    let pipeline = match &explained {
        ExplainedCommand::Aggregate(aggregate, _) => Some(&*aggregate.pipeline),
        _ => None,
    };
    let view = ReadView::Applied(snapshot);
    let view = indirect_reads::complete(invocation.server, view, namespace, pipeline)?;
    // Only the limits apply: the explained command's plan and counts are not this operation's.
    let operation = invocation.context.interrupt();
    *interrupt_of(&mut explained) = Interrupt::new(move || operation.reason())
        .with_search(invocation.server.database.search_provider());
    let request = ExplainRequest {
        explained,
        verbosity,
    };
    let started = Instant::now();
    let stopwatch = Arc::new(move || started.elapsed().as_nanos() as u64);
    let mut plan = long(true, || query::explain_timed(&*view, request, stopwatch))?;
    add_time(&mut plan, started.elapsed());
    let mut fields = DocumentWriter::new();
    for (key, value) in &plan {
        values::write_bson(&mut fields, key, value)?;
    }
    if let Some(hash) = shape_hash {
        fields.string("queryShapeHash", &hash);
    }
    fields.open_document("command");
    for element in command {
        let (name, value) = element?;
        fields.value(name.as_str(), value);
    }
    if command.get("$db")?.is_none() {
        fields.string("$db", invocation.request.database);
    }
    fields.close();
    fields.open_document("serverInfo");
    let address = &invocation.server.settings.advertise;
    fields.string("host", address);
    if let Some(port) = address.rsplit(':').next().and_then(|it| it.parse().ok()) {
        fields.i32("port", port);
    }
    fields.string("version", &crate::mongodb_version());
    fields.string("gitVersion", env!("CARGO_PKG_VERSION"));
    fields.close();
    Ok(fields.into())
}

pub(super) fn namespace_of(explained: &ExplainedCommand) -> &Namespace {
    match explained {
        ExplainedCommand::Find(find) => &find.namespace,
        ExplainedCommand::Aggregate(aggregate, _) => &aggregate.namespace,
        ExplainedCommand::Count(count) => &count.namespace,
        ExplainedCommand::Distinct(distinct) => &distinct.namespace,
        ExplainedCommand::Write(write) => &write.find.namespace,
    }
}

fn interrupt_of(explained: &mut ExplainedCommand) -> &mut Interrupt {
    match explained {
        ExplainedCommand::Find(find) => &mut find.interrupt,
        ExplainedCommand::Aggregate(aggregate, _) => &mut aggregate.interrupt,
        ExplainedCommand::Count(count) => &mut count.interrupt,
        ExplainedCommand::Distinct(distinct) => &mut distinct.interrupt,
        ExplainedCommand::Write(write) => &mut write.find.interrupt,
    }
}

/// Adds `executionTimeMillis` to the plan's `executionStats`, if it has any.
fn add_time(plan: &mut Document, elapsed: Duration) {
    let millis = i32::try_from(elapsed.as_millis()).unwrap_or(i32::MAX);
    if let Ok(statistics) = plan.get_document_mut("executionStats") {
        statistics.insert("executionTimeMillis", millis);
        return;
    }
    let Ok(stages) = plan.get_array_mut("stages") else {
        return;
    };
    let first = stages.first_mut().and_then(Bson::as_document_mut);
    if let Some(cursor) = first.and_then(|stage| stage.get_document_mut("$cursor").ok()) {
        add_time(cursor, elapsed);
    }
}
