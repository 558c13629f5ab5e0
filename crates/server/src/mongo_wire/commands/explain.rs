//! `explain`: the plan of a read, or of the query with which a write finds its documents. Writes
//! nothing.

use bson::RawDocumentBuf;
use bson::oid::ObjectId;
use bson::raw::RawDocument;
use database::{values, wall_ms};
use document::Collation;
use query::{
    ExplainedCommand, ExplainedWrite, FindRequest, ReturnedDocument, Verbosity, WriteEffect,
};
use state_machine::Namespace;
use writes::{
    BulkStatement, Environment, FindAndModifyOperation, StatementOutcome, Step, WriteOptions,
    WritePlanner,
};

use super::{
    Command, Prepared, aggregate, bulk_write, count, delete, distinct, explain_reply, find,
    find_and_modify, insert, update,
};
use crate::command_entry::{Access, Threads};
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::query_options;
use crate::mongo_wire::server::Server;
use crate::request::{Fields, Request, Type};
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
    types: &[("explain", Type::Object)],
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
    let mut inner = Request::parse(command, &[], Some(request.database), false)?;
    inner.member = request.member;
    inner.user_roles = request.user_roles.clone();
    let (explained, need) = explained(invocation.server, inner)?;
    Ok(Prepared::new(need, async move {
        explain_reply::answer(invocation, command, explained, verbosity).await
    }))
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
    command.check_fields(&mut request)?;
    let read = |explained| {
        let need = Need::read(explain_reply::namespace_of(&explained));
        Ok((explained, need))
    };
    match command.name {
        "find" => {
            let mut find = find::parse(&request)?.0;
            find.context = query_options::spilling(server, &request, find.context)?;
            if crate::mongo_wire::tailable::is_requested(&request)? {
                find.make_tailable(&server.database.local_snapshot())?;
            }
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

/// Fails if the write planner rejects the statement. Nothing is proposed.
fn check(mut planner: WritePlanner) -> Result<(), Failure> {
    let mut environment = Environment {
        now_ms: wall_ms(),
        generate_id: &mut ObjectId::new,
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
        insert::actions_of([&statement]).bypassing(bypass),
    );
    let has_variables = query_options::write_context(request)?.is_some();
    if !has_variables {
        let options = WriteOptions::new(namespace.clone());
        check(WritePlanner::bulk(options, vec![statement.clone()]))?;
    }
    let mut find = FindRequest::new(namespace, RawDocumentBuf::new());
    let (effect, multi, mut collation) = match statement {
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
    find.context = query_options::context(request)?;
    request.resolve_collation(&find.namespace, &mut collation)?;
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
    if query_options::write_context(request)?.is_none() {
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
        context: query_options::context(request)?,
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
