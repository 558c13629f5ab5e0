//! `explain`: the plan of a read, or of the read by which a write finds its documents. Nothing is
//! written.

use std::time::{Duration, Instant};

use bson::oid::ObjectId;
use bson::raw::RawDocument;
use bson::{Bson, Document, RawDocumentBuf, Timestamp};
use database::{values, wall_ms};
use document::Collation;
use document::raw::DocumentWriter;
use query::write::{
    BulkStatement, Environment, FindAndModifyOperation, StatementOutcome, Step, WriteOptions,
    WritePlanner,
};
use query::{
    ExplainRequest, ExplainedCommand, ExplainedWrite, FindRequest, ReturnedDocument, Verbosity,
    WriteEffect,
};
use state_machine::{Namespace, ReadableState};

use super::{
    Command, Prepared, aggregate, bulk_write, count, delete, distinct, find, find_and_modify,
    update,
};
use crate::command_entry::{Access, Threads};
use crate::failure::{Code, Failure};
use crate::mongo_wire::batches::long;
use crate::mongo_wire::invocation::{Answer, Invocation};
use crate::mongo_wire::server::Server;
use crate::mongo_wire::{member_collections, read_point};
use crate::request::{Fields, Request};
use crate::security::Need;

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &["verbosity"],
        refused: &[],
    }),
    access: Access::Read,
    in_api_1: true,
    threads: Threads::Query,
    wraps_command: true,
    ..Command::parsed("explain", "show a command's execution plan", prepare)
};

fn prepare<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let request = &invocation.request;
    let verbosity = match request.string("verbosity")? {
        None | Some("allPlansExecution") => Verbosity::AllPlansExecution,
        Some("executionStats") => Verbosity::ExecutionStats,
        Some("queryPlanner") => Verbosity::QueryPlanner,
        Some(other) => {
            return Err(Failure::bad_value(format!(
                "Enumeration value '{other}' for field 'explain.verbosity' is not a valid value: it is one of \
                     'queryPlanner', 'executionStats' and 'allPlansExecution'"
            )));
        }
    };
    let command = values::document("explain", request.target)?;
    let inner = Request::parse(command, &[], Some(request.database), false)?;
    let (explained, need) = explained(invocation.server, inner)?;
    Ok(Prepared::new(need, async move {
        answer(invocation, command, explained, verbosity).await
    }))
}

/// `aggregate` with `explain: true`.
pub(super) fn of_aggregate<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let (explained, need) = aggregate::explained(invocation.server, &invocation.request)?;
    let command = invocation.request.body;
    let work = answer(invocation, command, explained, Verbosity::QueryPlanner);
    Ok(Prepared::new(need, work))
}

async fn answer(
    invocation: &Invocation<'_>,
    command: &RawDocument,
    explained: ExplainedCommand,
    verbosity: Verbosity,
) -> Result<Answer, Failure> {
    let snapshot = read_point::snapshot(invocation).await?;
    let Namespace {
        database,
        collection,
    } = namespace_of(&explained);
    let is_find_and_modify =
        matches!(&explained, ExplainedCommand::Write(write) if write.returned_document.is_some());
    if is_find_and_modify && !snapshot.catalog().databases().contains(&database.as_str()) {
        return Err(Failure::new(
            Code::NamespaceNotFound,
            format!("database {database} does not exist."),
        ));
    }
    let extended = member_collections::extend(invocation.server, database, collection, &snapshot)?;
    let state: &dyn ReadableState = match &extended {
        Some(extended) => extended,
        None => &snapshot,
    };
    let request = ExplainRequest {
        explained,
        verbosity,
    };
    let started = Instant::now();
    let mut plan = long(true, || query::explain(state, request))?;
    add_time(&mut plan, started.elapsed());
    let mut fields = DocumentWriter::new();
    for (key, value) in &plan {
        values::write_bson(&mut fields, key, value)?;
    }
    fields.document("command", command);
    fields.open_document("serverInfo");
    fields.string("host", &invocation.server.settings.advertise);
    fields.string("version", "8.0.0");
    fields.string("gitVersion", env!("CARGO_PKG_VERSION"));
    fields.close();
    Ok(fields.into())
}

fn namespace_of(explained: &ExplainedCommand) -> &Namespace {
    match explained {
        ExplainedCommand::Find(find) => &find.namespace,
        ExplainedCommand::Aggregate(aggregate, _) => &aggregate.namespace,
        ExplainedCommand::Count(count) => &count.namespace,
        ExplainedCommand::Distinct(distinct) => &distinct.namespace,
        ExplainedCommand::Write(write) => &write.find.namespace,
    }
}

/// How long it took, where the statistics of a run have their place for it.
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

/// Parses the inner command. Explaining it needs the same privileges as running it.
fn explained(
    server: &Server,
    mut request: Request<'_>,
) -> Result<(ExplainedCommand, Need), Failure> {
    let command = super::find(request.name).ok_or_else(|| {
        Failure::new(
            Code::CommandNotFound,
            format!("Explain failed due to unknown command: {}", request.name),
        )
    })?;
    request.check_fields(command.name, command.fields.as_ref())?;
    let read = |explained| {
        let need = Need::read(namespace_of(&explained));
        Ok((explained, need))
    };
    match command.name {
        "find" => {
            let mut find = find::parse(&request)?.0;
            find.context =
                crate::mongo_wire::query_options::spilling(server, &request, find.context)?;
            read(ExplainedCommand::Find(find))
        }
        "aggregate" => aggregate::explained(server, &request),
        "count" => read(ExplainedCommand::Count(count::parse(&request)?)),
        "distinct" => read(ExplainedCommand::Distinct(distinct::parse(&request)?)),
        "update" => {
            let statement = one(request.required_documents("updates")?, "write batches")?;
            let statement = update::parse(statement)?;
            of_statement(&request, namespace(&request)?, statement)
        }
        "delete" => {
            let statement = one(request.required_documents("deletes")?, "write batches")?;
            let statement = BulkStatement::Delete(delete::parse(statement)?);
            of_statement(&request, namespace(&request)?, statement)
        }
        "bulkWrite" => {
            one(request.required_documents("ops")?, "bulkWrite ops")?;
            let (namespace, statement) = bulk_write::only_statement(&request)?;
            of_statement(&request, namespace, statement)
        }
        "findAndModify" => of_find_and_modify(&request),
        other => Err(Failure::new(
            Code::IllegalOperation,
            format!("Cannot explain cmd: {other}"),
        )),
    }
}

fn namespace(request: &Request<'_>) -> Result<Namespace, Failure> {
    Ok(Namespace::new(request.database, request.collection()?))
}

fn one<'a>(statements: Vec<&'a RawDocument>, what: &str) -> Result<&'a RawDocument, Failure> {
    match statements[..] {
        [statement] => Ok(statement),
        _ => Err(Failure::new(
            Code::InvalidLength,
            format!("explained {what} must be of size 1"),
        )),
    }
}

/// What planning refuses of a write is refused here, too. Nothing is proposed.
fn check(mut planner: WritePlanner) -> Result<(), Failure> {
    let mut environment = Environment {
        now_ms: wall_ms(),
        generate_id: &mut ObjectId::new,
        next_timestamp: &mut || Timestamp {
            time: 1,
            increment: 1,
        },
    };
    if let Step::Finished = planner.next(&mut environment)? {
        let first = planner.outcome().statements.into_iter().next();
        if let Some(StatementOutcome::Failed(error)) = first {
            return Err(error.into());
        }
    }
    Ok(())
}

fn of_statement(
    request: &Request<'_>,
    namespace: Namespace,
    statement: BulkStatement,
) -> Result<(ExplainedCommand, Need), Failure> {
    let bypass = request.boolean("bypassDocumentValidation")?;
    let need = Need::collection(
        &namespace,
        bulk_write::actions_of([&statement]).bypassing(bypass),
    );
    let has_variables = request.document("let")?.is_some();
    if !has_variables {
        let options = WriteOptions::new(namespace.clone());
        check(WritePlanner::bulk(options, vec![statement.clone()]))?;
    }
    let mut find = FindRequest::new(namespace, RawDocumentBuf::new());
    let (effect, multi, collation) = match statement {
        BulkStatement::Insert(_) => {
            return Err(Failure::new(
                Code::IllegalOperation,
                "Cannot explain insert cmd for bulkWrite",
            ));
        }
        BulkStatement::Update(update, _) => {
            (find.filter, find.sort, find.hint) = (update.filter, update.sort, update.hint);
            let effect = WriteEffect::Update {
                upsert: update.upsert,
            };
            (effect, update.multi, update.collation)
        }
        BulkStatement::Delete(delete) => {
            (find.filter, find.hint) = (delete.filter, delete.hint);
            (WriteEffect::Delete, delete.multi, delete.collation)
        }
    };
    find.limit = (!multi).then_some(1);
    find.context = crate::mongo_wire::query_options::context(request)?;
    if let Some(collation) = collation {
        find.context = find.context.with_collation(Collation::parse(&collation)?);
    }
    let write = ExplainedWrite {
        find,
        effect,
        returned_document: None,
    };
    Ok((ExplainedCommand::Write(write), need))
}

fn of_find_and_modify(request: &Request<'_>) -> Result<(ExplainedCommand, Need), Failure> {
    let namespace = namespace(request)?;
    let modify = find_and_modify::parse(request)?;
    let bypass = request.boolean("bypassDocumentValidation")?;
    let need = Need::collection(
        &namespace,
        find_and_modify::actions_of(&modify).bypassing(bypass),
    );
    if request.document("let")?.is_none() {
        let options = WriteOptions::new(namespace.clone());
        check(WritePlanner::find_and_modify(options, modify.clone()))?;
    }
    let (effect, is_new) = match modify.operation {
        FindAndModifyOperation::Remove => (WriteEffect::Delete, false),
        FindAndModifyOperation::Update {
            upsert, return_new, ..
        } => (WriteEffect::Update { upsert }, return_new),
    };
    let find = FindRequest {
        sort: modify.sort,
        limit: Some(1),
        hint: modify.hint,
        context: crate::mongo_wire::query_options::context(request)?,
        ..FindRequest::new(namespace, modify.filter)
    };
    let write = ExplainedWrite {
        find,
        effect,
        returned_document: Some(ReturnedDocument {
            is_new,
            projection: modify.projection.unwrap_or_default(),
        }),
    };
    Ok((ExplainedCommand::Write(write), need))
}
