//! `insert`.

use database::{values, write_path};
use document::raw::DocumentWriter;
use state_machine::Namespace;
use writes::{BulkStatement, InsertRequest, WriteOptions, WriteOutcome, WritePlanner};

use super::count::write_count;
use super::{Command, Prepared, insert_buckets};
use crate::command_entry::{Access, Class, InTransaction};
use crate::diagnostics::Counters;
use crate::failure::{Code, Failure};
use crate::limits::WRITE_BATCH_MAX;
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::member_collections;
use crate::mongo_wire::query_options::write_context;
use crate::request::{Fields, Type};
use crate::security::actions::Actions;
use crate::security::{Need, actions};

/// The number of write errors at the start of a reply that keep their message, however long.
const ERROR_TEXTS_MIN: usize = 2;
/// Once the write errors of a reply reach this size, further errors omit their message.
const ERROR_BYTES_MAX: usize = 1 << 20;

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &[
            "documents",
            "ordered",
            "stmtIds",
            "bypassDocumentValidation",
            "bypassEmptyTsReplacement",
        ],
        refused: &["encryptionInformation"],
    }),
    access: Access::Write,
    in_api_1: true,
    class: Class::Insert,
    in_transaction: InTransaction::Statement,
    types: &[
        ("ordered", Type::Bool),
        ("bypassEmptyTsReplacement", Type::Bool),
    ],
    ..Command::parsed("insert", "insert documents", prepare)
};

fn prepare<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let documents = invocation.request.required_documents("documents")?;
    let mut options = options(invocation, documents.len())?;
    let series = insert_buckets::target(&options.namespace);
    let has_buckets = series.is_some();
    options.namespace = series.unwrap_or(options.namespace);
    let need = need(&options, actions!("insert"));
    Ok(Prepared::new(need, async move {
        if has_buckets {
            insert_buckets::run(invocation, options, &documents).await?;
            let mut fields = DocumentWriter::new();
            write_count(&mut fields, "n", documents.len() as u64);
            return Ok(fields.into());
        }
        let documents = documents.into_iter().map(ToOwned::to_owned).collect();
        let planner = WritePlanner::insert(options, InsertRequest { documents });
        let outcome = write_path::run(&invocation.context, planner).await?;
        invocation.session.operation.count_writes(&outcome);
        let attempted = outcome.statements.len() as u64;
        Counters::add(&invocation.server.diagnostics.counters.inserts, attempted);
        let mut fields = DocumentWriter::new();
        write_count(&mut fields, "n", outcome.n());
        write_errors(&outcome, &mut fields);
        Ok(fields.into())
    }))
}

/// The actions that statements perform on their collection.
pub(super) fn actions_of<'s>(statements: impl IntoIterator<Item = &'s BulkStatement>) -> Actions {
    let each = statements.into_iter().map(|statement| match statement {
        BulkStatement::Insert(_) => actions!("insert"),
        BulkStatement::Update(update, _) => {
            actions!("update").and_if(update.upsert, actions!("insert"))
        }
        BulkStatement::Delete(_) => actions!("remove"),
    });
    each.fold(Actions::default(), Actions::and)
}

/// The privileges that a write with these options needs.
pub(super) fn need(options: &WriteOptions, actions: Actions) -> Need {
    let actions = actions.bypassing(options.terms.bypass_validation);
    Need::collection(&options.namespace, actions)
}

/// The options that apply to all statements of a write command.
pub(super) fn options(
    invocation: &Invocation<'_>,
    statements: usize,
) -> Result<WriteOptions, Failure> {
    let request = &invocation.request;
    let namespace = Namespace::new(request.database, request.collection()?);
    member_collections::refuse_oplog_write(&namespace)?;
    options_on(invocation, namespace, statements)
}

/// Like `options`, for statements on `namespace`.
pub(super) fn options_on(
    invocation: &Invocation<'_>,
    namespace: Namespace,
    statements: usize,
) -> Result<WriteOptions, Failure> {
    let request = &invocation.request;
    if statements == 0 || statements > WRITE_BATCH_MAX {
        return Err(Failure::new(
            Code::InvalidLength,
            format!(
                "Write batch sizes must be between 1 and {WRITE_BATCH_MAX}. Got {statements} operations."
            ),
        ));
    }
    let mut options = WriteOptions::new(namespace);
    options.session = request.options.stamp();
    options.statement_ids = statement_ids(invocation, statements)?;
    options.ordered = match request.field("ordered")? {
        Some(ordered) => values::boolean("ordered", ordered)?,
        None => true,
    };
    if request.boolean("bypassEmptyTsReplacement")? {
        options.terms.empty_timestamps = state_machine::EmptyTimestamps::Keep;
    }
    options.terms.bypass_validation = request.boolean("bypassDocumentValidation")?;
    if let Some(context) = write_context(request)? {
        options.terms.variables = context.constants(invocation.server.database.edition());
        options.terms.request_ms = context.now().map(|it| it.timestamp_millis());
    }
    options.interrupt = invocation.context.interrupt();
    Ok(options)
}

fn statement_ids(invocation: &Invocation<'_>, statements: usize) -> Result<Vec<i32>, Failure> {
    let request = &invocation.request;
    let number = |value| {
        i32::try_from(values::integer("stmtIds", value)?)
            .map_err(|_| Failure::bad_value("a stmtId must be an int"))
    };
    if let Some(first) = request.field("stmtId")? {
        let first = number(first)?;
        let count = i32::try_from(statements).expect("batches are bounded");
        return Ok((first..first.saturating_add(count)).collect());
    }
    let Some(listed) = request.field("stmtIds")? else {
        return Ok(Vec::new());
    };
    let mut ids = Vec::new();
    for id in values::array("stmtIds", listed)? {
        ids.push(number(id?)?);
    }
    if ids.len() != statements {
        return Err(Failure::new(
            Code::InvalidLength,
            format!(
                "Number of statement ids must match the number of batch entries. Got {} statement ids but {statements} operations.",
                ids.len()
            ),
        ));
    }
    Ok(ids)
}

/// Writes `writeErrors`, if there are any. The reply must fit in one wire message, so errors after
/// the first MiB have no text.
pub(super) fn write_errors(outcome: &WriteOutcome, fields: &mut DocumentWriter) {
    let mut errors = outcome.errors().enumerate().peekable();
    if errors.peek().is_none() {
        return;
    }
    fields.open_array("writeErrors");
    let start = fields.len();
    for (position, (index, error)) in errors {
        let with_text = position < ERROR_TEXTS_MIN || fields.len() - start < ERROR_BYTES_MAX;
        Failure::from(error.clone()).write_as_write_error(fields, index, with_text);
    }
    fields.close();
}
