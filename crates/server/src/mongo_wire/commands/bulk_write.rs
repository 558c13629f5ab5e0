//! `bulkWrite`: inserts, updates and deletes on several collections in one command.
//!
//! A log entry writes one collection, so the operations are divided into [`Run`]s, which execute one
//! after another. An ordered command cannot overlap them: only apply knows whether a statement
//! fails, and an entry cannot depend on the success of an earlier one.
//!
//! A statement's id is its index in `ops`, so a retry finds each statement's recorded outcome even
//! on a leader that divides the operations differently.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;

use bson::RawDocumentBuf;
use bson::raw::RawDocument;
use cold_sort::ColdSort;
use database::{values, write_path};
use document::raw::DocumentWriter;
use query::Hint;
use requests::definitions::collation::normalized_collation;
use state_machine::Namespace;
use writes::{
    BulkStatement, DeleteStatement, StatementOutcome, UpdateStatement, WriteOptions, WritePlanner,
};

use super::count::write_count;
use super::{Command, Prepared, insert, update};
use crate::command_entry::{Access, Class, InTransaction};
use crate::diagnostics::Counters;
use crate::failure::{Code, Failure};
use crate::mongo_wire::batches;
use crate::mongo_wire::invocation::{Answer, Invocation};
use crate::mongo_wire::member_collections::refuse_oplog_write;
use crate::mongo_wire::query_options::resolve_statement_collation;
use crate::request::{Fields, Request, Type, unknown_field};
use crate::security::Need;
use crate::security::actions::Actions;

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &[
            "ops",
            "nsInfo",
            "ordered",
            "errorsOnly",
            "bypassDocumentValidation",
            "bypassEmptyTsReplacement",
            "let",
            "cursor",
            "stmtIds",
        ],
        refused: &[],
    }),
    access: Access::Write,
    admin_only: true,
    in_api_1: true,
    class: Class::BulkWrite,
    in_transaction: InTransaction::Statement,
    types: &[
        ("ordered", Type::Bool),
        ("errorsOnly", Type::Bool),
        ("bypassEmptyTsReplacement", Type::Bool),
    ],
    ..Command::parsed("bulkWrite", "write to several collections", prepare)
};

/// An operation joins an earlier run only within this many positions of the run's start. A session
/// stores a result for each id that is out of sequence, and every entry reads those whose range
/// overlaps its own. Without a limit, the work would grow with operations times collections.
const REORDER_DISTANCE_MAX: usize = 2_000;

/// Operations on the same collection that are executed together.
struct Run {
    namespace: Namespace,
    /// The index in `ops` of each statement, ascending.
    positions: Vec<usize>,
    statements: Vec<(Kind, BulkStatement)>,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Insert,
    Update,
    Delete,
}

impl Kind {
    fn counter(self, counters: &Counters) -> &AtomicU64 {
        match self {
            Kind::Insert => &counters.inserts,
            Kind::Update => &counters.updates,
            Kind::Delete => &counters.deletes,
        }
    }
}

fn prepare<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let request = &invocation.request;
    let operations = request.required_documents("ops")?;
    let mut options = insert::options_on(
        invocation,
        Namespace::new("admin", "$cmd.bulkWrite"),
        operations.len(),
    )?;
    // The options are cloned for each run, which needs only its own ids.
    let given_ids = std::mem::take(&mut options.statement_ids);
    let errors_only = request.boolean("errorsOnly")?;
    // Validate the whole command before any write.
    let batch_size = batches::batch_size(request)?;
    let namespaces = namespaces(request)?;
    let may_reorder = !options.ordered && !keeps_sequence(invocation, &namespaces);
    let mut runs = runs(&operations, &namespaces, may_reorder)?;
    for run in &mut runs {
        for (_, statement) in &mut run.statements {
            resolve_statement_collation(request, &run.namespace, statement)?;
        }
    }
    let need = need(&runs, options.terms.bypass_validation);
    Ok(Prepared::new(need, async move {
        runs.iter()
            .try_for_each(|run| refuse_oplog_write(&run.namespace))?;
        let mut totals = Totals::default();
        for (number, run) in runs.into_iter().enumerate() {
            let (kinds, statements): (Vec<Kind>, Vec<BulkStatement>) =
                run.statements.into_iter().unzip();
            let options = WriteOptions {
                namespace: run.namespace,
                statement_ids: ids(&given_ids, &run.positions),
                ..options.clone()
            };
            let planner = WritePlanner::bulk(options.clone(), statements);
            let outcome = write_path::run_after(&invocation.context, planner, number > 0).await?;
            invocation.session.operation.count_writes(&outcome);
            for (place, (kind, outcome)) in kinds.iter().zip(outcome.statements).enumerate() {
                Counters::add(kind.counter(&invocation.server.diagnostics.counters), 1);
                totals.add(run.positions[place], *kind, outcome, errors_only)?;
            }
            if options.ordered && totals.errors > 0 {
                break;
            }
        }
        answer(invocation, totals, batch_size)
    }))
}

/// Whether even an unordered command executes its operations in sequence.
fn keeps_sequence(invocation: &Invocation<'_>, namespaces: &[Namespace]) -> bool {
    // A transaction replicates only its commit, so reordering would save it no round.
    if invocation.request.options.is_in_transaction() {
        return true;
    }
    // A write of users or roles fails the whole command, as one of a view can below feature level
    // 9. That reply has no results, so only the sequence shows which operations were applied.
    let catalog = invocation.server.database.catalog();
    namespaces
        .iter()
        .any(|namespace| namespace.is_about_access() || catalog.is_view(namespace))
}

fn need(runs: &[Run], bypass_validation: bool) -> Need {
    let mut needed: BTreeMap<&Namespace, Actions> = BTreeMap::new();
    for run in runs {
        let statements = run.statements.iter().map(|(_, statement)| statement);
        let actions = needed.entry(&run.namespace).or_default();
        *actions = actions.and(insert::actions_of(statements));
    }
    Need::all(needed.into_iter().map(|(namespace, actions)| {
        Need::collection(namespace, actions.bypassing(bypass_validation))
    }))
}

/// The statement ids of the operations at `positions`. `given` is the client's `stmtIds`, if any.
fn ids(given: &[i32], positions: &[usize]) -> Vec<i32> {
    let id = |position: usize| match given.get(position) {
        Some(id) => *id,
        None => i32::try_from(position).unwrap_or(i32::MAX),
    };
    positions.iter().copied().map(id).collect()
}

fn namespaces(request: &Request<'_>) -> Result<Vec<Namespace>, Failure> {
    let mut found = Vec::new();
    for (position, entry) in request.required_documents("nsInfo")?.iter().enumerate() {
        let mut namespace = None;
        for element in values::given(entry, &["ns", "collectionUUID", "encryptionInformation"]) {
            let (name, value) = element?;
            match (name, value) {
                ("ns", value) => namespace = Some(values::string("nsInfo.ns", value)?),
                ("collectionUUID" | "encryptionInformation", _) => {
                    return Err(Failure::not_supported(format!(
                        "option '{name}' of 'bulkWrite.nsInfo'"
                    )));
                }
                (other, _) => return Err(unknown_field("bulkWrite.nsInfo", other)),
            }
        }
        let namespace = namespace.ok_or_else(|| missing("bulkWrite.nsInfo", "ns"))?;
        match namespace.split_once('.') {
            Some((database, collection)) if !database.is_empty() && !collection.is_empty() => {
                found.push(Namespace::new(database, collection));
            }
            _ => {
                return Err(Failure::new(
                    Code::InvalidNamespace,
                    format!(
                        "Invalid namespace specified for bulkWrite: '{namespace}' (nsInfo.{position})"
                    ),
                ));
            }
        }
    }
    Ok(found)
}

/// Divides the operations into runs. With `may_reorder`, an operation can overtake those on other
/// collections, but never one on its own.
fn runs(
    operations: &[&RawDocument],
    namespaces: &[Namespace],
    may_reorder: bool,
) -> Result<Vec<Run>, Failure> {
    let mut runs: Vec<Run> = Vec::new();
    // Keyed by name, because `nsInfo` may list a collection twice.
    let mut latest_runs: BTreeMap<&Namespace, usize> = BTreeMap::new();
    for (position, operation) in operations.iter().enumerate() {
        let (index, kind, statement) = parse(operation)?;
        let namespace = namespaces.get(index).ok_or_else(|| {
            Failure::bad_value(format!(
                "BulkWrite ops entry {index} has an invalid nsInfo index."
            ))
        })?;
        let joined = latest_runs.get(namespace).copied().filter(|&number| {
            let is_near = position - runs[number].positions[0] < REORDER_DISTANCE_MAX;
            number + 1 == runs.len() || (may_reorder && is_near)
        });
        if let Some(number) = joined {
            runs[number].positions.push(position);
            runs[number].statements.push((kind, statement));
        } else {
            latest_runs.insert(namespace, runs.len());
            runs.push(Run {
                namespace: namespace.clone(),
                positions: vec![position],
                statements: vec![(kind, statement)],
            });
        }
    }
    Ok(runs)
}

/// The collection and the statement of a command with one operation, for `explain`.
pub(super) fn only_statement(request: &Request<'_>) -> Result<(Namespace, BulkStatement), Failure> {
    let operations = request.required_documents("ops")?;
    let runs = runs(&operations, &namespaces(request)?, false)?;
    let only = runs.into_iter().find_map(|run| {
        let (_, statement) = run.statements.into_iter().next()?;
        Some((run.namespace, statement))
    });
    only.ok_or_else(|| Failure::bad_value("'ops' is empty"))
}

/// Parses an operation into its `nsInfo` index, kind and statement.
fn parse(operation: &RawDocument) -> Result<(usize, Kind, BulkStatement), Failure> {
    let Some(first) = operation.iter().next() else {
        return Err(Failure::bad_value("an element of 'ops' is empty"));
    };
    let (name, target) = first?;
    if values::is_absent(target) {
        return Err(missing("bulkWrite.ops", name.as_str()));
    }
    let index = usize::try_from(values::integer("ops", target)?).unwrap_or(usize::MAX);
    Ok(match name.as_str() {
        "insert" => (index, Kind::Insert, insertion(operation)?),
        "update" => (index, Kind::Update, updating(operation)?),
        "delete" => (index, Kind::Delete, deletion(operation)?),
        other => {
            return Err(unknown_field("bulkWrite.ops", other));
        }
    })
}

fn missing(kind: &str, field: &str) -> Failure {
    Failure::new(
        Code::IDLFailedToParse,
        format!("BSON field '{kind}.{field}' is missing but a required field"),
    )
}

fn insertion(operation: &RawDocument) -> Result<BulkStatement, Failure> {
    let mut document = None;
    for element in values::given(operation, &["document"]).skip(1) {
        let (name, value) = element?;
        match name {
            "document" => document = Some(values::document("document", value)?.to_owned()),
            other => return Err(unknown_field("bulkWrite.insert", other)),
        }
    }
    let document = document.ok_or_else(|| missing("insert", "document"))?;
    Ok(BulkStatement::Insert(document))
}

fn updating(operation: &RawDocument) -> Result<BulkStatement, Failure> {
    let (mut filter, mut modification) = (None, None);
    let mut constants = RawDocumentBuf::new();
    let mut statement = UpdateStatement {
        filter: RawDocumentBuf::new(),
        update: bson::RawBson::Null,
        array_filters: Vec::new(),
        multi: false,
        upsert: false,
        hint: None,
        sort: None,
        collation: None,
    };
    for element in values::given(operation, update::OPTIONAL).skip(1) {
        let (name, value) = element?;
        match (name, value) {
            ("filter", value) => filter = Some(values::document("filter", value)?.to_owned()),
            ("updateMods", value) => modification = Some(update::modification(value)?),
            ("multi", value) => statement.multi = values::strict_boolean("multi", value)?,
            ("upsert", value) => statement.upsert = values::strict_boolean("upsert", value)?,
            ("arrayFilters", value) => statement.array_filters = update::array_filters(value)?,
            ("hint", value) => statement.hint = Hint::parse(value)?,
            ("sort", value) => {
                statement.sort = Some(values::document("sort", value)?.to_owned());
            }
            ("collation", value) => {
                statement.collation =
                    Some(normalized_collation(values::document("collation", value)?)?);
            }
            ("constants", value) => constants = values::document("constants", value)?.to_owned(),
            ("upsertSupplied", value) => update::check_upsert_supplied(value)?,
            ("sampleId", _) => {}
            (other, _) => return Err(unknown_field("bulkWrite.update", other)),
        }
    }
    statement.filter = filter.ok_or_else(|| missing("update", "filter"))?;
    statement.update = modification.ok_or_else(|| missing("update", "updateMods"))?;
    Ok(BulkStatement::Update(statement, constants))
}

fn deletion(operation: &RawDocument) -> Result<BulkStatement, Failure> {
    let (mut filter, mut multi) = (None, false);
    let (mut hint, mut collation) = (None, None);
    let optional = &["filter", "multi", "hint", "collation"];
    for element in values::given(operation, optional).skip(1) {
        let (name, value) = element?;
        match (name, value) {
            ("filter", value) => filter = Some(values::document("filter", value)?.to_owned()),
            ("multi", value) => multi = values::strict_boolean("multi", value)?,
            ("hint", value) => hint = Hint::parse(value)?,
            ("collation", value) => {
                collation = Some(normalized_collation(values::document("collation", value)?)?);
            }
            ("sampleId", _) => {}
            (other, _) => return Err(unknown_field("bulkWrite.delete", other)),
        }
    }
    Ok(BulkStatement::Delete(DeleteStatement {
        filter: filter.ok_or_else(|| missing("delete", "filter"))?,
        multi,
        hint,
        collation,
    }))
}

/// The result rows and counts of the reply.
#[derive(Default)]
struct Totals {
    /// Each row with its index in `ops`, in the order of execution.
    rows: Vec<(usize, RawDocumentBuf)>,
    errors: u64,
    error_details: state_machine::ErrorDetails,
    inserted: u64,
    matched: u64,
    modified: u64,
    upserted: u64,
    deleted: u64,
}

impl Totals {
    fn add(
        &mut self,
        index: usize,
        kind: Kind,
        outcome: StatementOutcome,
        errors_only: bool,
    ) -> Result<(), Failure> {
        let mut row = DocumentWriter::new();
        let ok = !matches!(outcome, StatementOutcome::Failed(_));
        row.double("ok", if ok { 1.0 } else { 0.0 });
        write_count(&mut row, "idx", index as u64);
        match outcome {
            StatementOutcome::Inserted => {
                self.inserted += 1;
                row.i32("n", 1);
            }
            StatementOutcome::Updated {
                matched,
                modified,
                upserted,
            } => {
                let n = if upserted.is_some() { 1 } else { matched };
                write_count(&mut row, "n", n);
                write_count(&mut row, "nModified", modified);
                self.matched += matched;
                self.modified += modified;
                if let Some(id) = upserted {
                    self.upserted += 1;
                    row.open_document("upserted");
                    row.i32("index", 0);
                    values::write_bson(&mut row, "_id", &id)?;
                    row.close();
                }
            }
            StatementOutcome::Deleted { count } => {
                self.deleted += count;
                write_count(&mut row, "n", count);
            }
            StatementOutcome::Failed(mut error) => {
                self.error_details.limit(&mut error);
                self.errors += 1;
                Failure::from(error).write_as_row(&mut row);
                row.i32("n", 0);
                if kind == Kind::Update {
                    row.i32("nModified", 0);
                }
            }
        }
        if !ok || !errors_only {
            self.rows.push((index, row.finish()));
        }
        Ok(())
    }
}

fn answer(
    invocation: &Invocation<'_>,
    mut totals: Totals,
    batch_size: Option<u64>,
) -> Result<Answer, Failure> {
    let counts = [
        ("nErrors", totals.errors),
        ("nInserted", totals.inserted),
        ("nMatched", totals.matched),
        ("nModified", totals.modified),
        ("nUpserted", totals.upserted),
        ("nDeleted", totals.deleted),
    ];
    totals.rows.cold_sort_by_key(|(index, _)| *index);
    let rows = Vec::from_iter(totals.rows.into_iter().map(|(_, row)| row));
    // Without a `batchSize`, the first batch has all rows that fit.
    let size = batch_size.unwrap_or(u64::MAX);
    let mut answer = batches::of_documents_by(invocation, "$cmd.bulkWrite", rows, Some(size))?;
    for (name, count) in counts {
        write_count(&mut answer.fields, name, count);
    }
    Ok(answer)
}
