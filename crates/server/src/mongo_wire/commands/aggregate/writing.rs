//! Pipelines that end in `$merge` or `$out`: what the other stages give is written, in bounded
//! commands, through the log.
//!
//! `$out` fills a collection of another name, which then takes the place of the old one in one
//! step: readers see either all of the old or all of the new. What a failed `$out` leaves is
//! dropped; after a fail-over in its middle a collection `tmp.agg_out.…` stays, which may be
//! dropped.

use bson::oid::ObjectId;
use bson::raw::RawDocument;
use query::Row;
use query::write::{BulkStatement, StatementOutcome, WriteOptions, WritePlanner};
use query_language::Context;
use state_machine::{Command as Replicated, CommandError, Namespace, Reply, Snapshot, WriteTerms};

use super::merge::Merge;
use crate::mongo_wire::batches::long;
use crate::mongo_wire::cursors::Rows;
use crate::mongo_wire::dispatch::{Answer, Invocation};
use crate::mongo_wire::failure::{Code, Failure};
use crate::mongo_wire::request::{ReadLevel, Request, unknown_field};
use crate::mongo_wire::security::{Need, actions};
use crate::mongo_wire::server::Server;
use crate::mongo_wire::{read_point, values, write_path};
use document::raw::DocumentWriter;

/// Documents in one command.
const BATCH_DOCUMENTS_MAX: usize = 1_000;
/// Bytes of documents after which a command is full.
const BATCH_BYTES_MAX: usize = 4 << 20;
/// `$merge` goes on after a failure until so many documents, or bytes of them, are written since it
/// last looked back.
const LOOK_BACK_DOCUMENTS: usize = 100_000;
const LOOK_BACK_BYTES: usize = 16 << 20;

/// A parsed `$out` or `$merge` stage.
pub(super) struct Output {
    target: Target,
    bypass_validation: bool,
}

impl Output {
    /// `None` if the pipeline does not write.
    pub(super) fn parse(
        request: &Request<'_>,
        pipeline: &[&RawDocument],
    ) -> Result<Option<Output>, Failure> {
        let Some(target) = target(request.database, pipeline, &super::context(request)?)? else {
            return Ok(None);
        };
        Ok(Some(Output {
            target,
            bypass_validation: request.boolean("bypassDocumentValidation")?,
        }))
    }

    pub(super) fn need(&self) -> Need {
        let (namespace, actions) = match &self.target {
            Target::Out(namespace) => (namespace, actions!("insert", "remove")),
            Target::Merge(merge) => (&merge.into, merge.actions()),
        };
        Need::collection(namespace, actions.bypassing(self.bypass_validation))
    }
}

/// Where the results go.
enum Target {
    Out(Namespace),
    Merge(Box<Merge>),
}

/// The last stage, if it writes. Such a stage anywhere else is refused.
fn target(
    database: &str,
    pipeline: &[&RawDocument],
    context: &Context,
) -> Result<Option<Target>, Failure> {
    let Some((last, before)) = pipeline.split_last() else {
        return Ok(None);
    };
    for stage in before {
        if let Some((name @ ("$out" | "$merge"), _)) = first_field(stage)? {
            return Err(Failure::new(
                Code::Location(40601),
                format!("{name} can only be the final stage in the pipeline"),
            ));
        }
    }
    match first_field(last)? {
        Some(("$out", value)) => Ok(Some(Target::Out(parse_out(database, value)?))),
        Some(("$merge", value)) => {
            let merge = Merge::parse(database, value, context)?;
            Ok(Some(Target::Merge(Box::new(merge))))
        }
        _ => Ok(None),
    }
}

fn first_field<'a>(
    stage: &'a RawDocument,
) -> Result<Option<(&'a str, bson::raw::RawBsonRef<'a>)>, Failure> {
    match stage.iter().next() {
        Some(field) => {
            let (name, value) = field?;
            Ok(Some((name.as_str(), value)))
        }
        None => Ok(None),
    }
}

fn parse_out(database: &str, value: bson::raw::RawBsonRef<'_>) -> Result<Namespace, Failure> {
    use bson::raw::RawBsonRef;
    let RawBsonRef::Document(given) = value else {
        return match value {
            RawBsonRef::String(name) => checked(Namespace::new(database, name)),
            other => Err(Failure::new(
                Code::Location(16990),
                format!(
                    "$out only supports a string or object argument, but found {}",
                    values::type_name(other)
                ),
            )),
        };
    };
    let (mut into, mut collection) = (database, None);
    for element in given {
        let (name, value) = element?;
        match name.as_str() {
            "db" => into = values::string("$out.db", value)?,
            "coll" => collection = Some(values::string("$out.coll", value)?),
            "timeseries" => return Err(Failure::not_supported("option 'timeseries' of $out")),
            other => return Err(unknown_field("$out", other)),
        }
    }
    let collection = collection.ok_or_else(|| {
        Failure::new(
            Code::IDLFailedToParse,
            "BSON field '$out.coll' is missing but a required field",
        )
    })?;
    checked(Namespace::new(into, collection))
}

/// A name that can be written to.
pub(super) fn checked(namespace: Namespace) -> Result<Namespace, Failure> {
    if namespace.collection.is_empty() {
        return Err(CommandError::InvalidNamespace {
            namespace,
            reason: "the collection name is empty",
        }
        .into());
    }
    if namespace.collection.starts_with("system.") {
        return Err(Failure::new(
            Code::Location(17385),
            format!("Can't write the results of a pipeline to '{namespace}'"),
        ));
    }
    Ok(namespace)
}

/// Writes what the other stages of a pipeline over `source` give, as of the snapshot that is handed
/// to `rows`; the reply is an empty cursor.
pub(super) async fn run(
    invocation: &Invocation<'_>,
    output: Output,
    source: Namespace,
    rows: impl FnOnce(&Snapshot) -> Result<Rows, Failure> + Send,
) -> Result<Answer, Failure> {
    if invocation.request.options.read_level == Some(ReadLevel::Linearizable) {
        return Err(Failure::new(
            Code::InvalidOptions,
            "$out and $merge cannot be used with a 'linearizable' read concern level",
        ));
    }
    let snapshot = read_point::leader_snapshot(invocation.server).await?;
    let rows = rows(&snapshot)?;
    let terms = WriteTerms {
        bypass_validation: output.bypass_validation,
        ..WriteTerms::default()
    };
    match output.target {
        Target::Out(target) => replace(invocation, &snapshot, target, terms, rows).await?,
        Target::Merge(merge) => {
            let into = merge.into.clone();
            let context = super::context(&invocation.request)?;
            let collation = match context.is_collation_given() {
                true => context.collation().cloned(),
                false => snapshot
                    .collection(&source)
                    .and_then(|source| source.collation.clone()),
            };
            merge.check_target(&snapshot, collation.as_ref())?;
            let mut make = |row: Row| merge.statement(&row, &context, collation.as_ref());
            let terms = WriteTerms {
                variables: context.constants(),
                supplied: true,
                ..terms
            };
            let check = |outcome: &StatementOutcome| merge.check(outcome);
            let mode = Mode {
                goes_on: true,
                check: &check,
            };
            write(invocation, &into, terms, rows, &mut make, mode).await?;
        }
    }
    let mut fields = DocumentWriter::new();
    fields.open_document("cursor");
    fields.open_array("firstBatch");
    fields.close();
    fields.i64("id", 0);
    fields.string("ns", &source.to_string());
    fields.close();
    Ok(Answer {
        wrote: true,
        ..Answer::from(fields)
    })
}

/// What becomes of failures.
#[derive(Clone, Copy)]
struct Mode<'a> {
    /// What follows a statement that failed is written all the same.
    goes_on: bool,
    check: &'a (dyn Fn(&StatementOutcome) -> Result<(), Failure> + Sync),
}

/// Writes every row as one statement; fails with the first failure.
async fn write(
    invocation: &Invocation<'_>,
    into: &Namespace,
    terms: WriteTerms,
    mut rows: Rows,
    make: &mut (dyn FnMut(Row) -> Result<BulkStatement, Failure> + Send),
    mode: Mode<'_>,
) -> Result<(), Failure> {
    let mut anything_applied = false;
    let mut failure = None;
    let (mut documents, mut bytes) = (0, 0);
    loop {
        let (batch, batch_bytes) = long(true, || next_batch(&mut rows, make))?;
        let is_full = documents >= LOOK_BACK_DOCUMENTS || bytes >= LOOK_BACK_BYTES;
        if is_full || !mode.goes_on || batch.is_empty() {
            (documents, bytes) = (0, 0);
            failure.take().map_or(Ok(()), Err)?;
        }
        if batch.is_empty() {
            return Ok(());
        }
        documents += batch.len();
        bytes += batch_bytes;
        let mut options = WriteOptions::new(into.clone());
        options.terms = terms.clone();
        options.ordered = !mode.goes_on;
        options.interrupt = write_path::interrupt(invocation);
        let planner = WritePlanner::bulk(options, batch);
        let outcome = write_path::run_after(invocation, planner, anything_applied).await?;
        anything_applied = true;
        let mut checked = outcome.statements.iter().map(mode.check);
        failure = failure.or_else(|| checked.find_map(Result::err));
    }
}

/// The next statements, and the bytes of their documents.
fn next_batch(
    rows: &mut Rows,
    make: &mut dyn FnMut(Row) -> Result<BulkStatement, Failure>,
) -> Result<(Vec<BulkStatement>, usize), Failure> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    while batch.len() < BATCH_DOCUMENTS_MAX && bytes < BATCH_BYTES_MAX {
        let Some(row) = rows.next() else { break };
        let row = row?;
        bytes += row.as_bytes().len();
        batch.push(make(row)?);
    }
    Ok((batch, bytes))
}

/// `$out`.
async fn replace(
    invocation: &Invocation<'_>,
    snapshot: &Snapshot,
    target: Namespace,
    terms: WriteTerms,
    rows: Rows,
) -> Result<(), Failure> {
    if snapshot.catalog().is_view(&target) {
        return Err(CommandError::NotOnView { namespace: target }.into());
    }
    let server = invocation.server;
    let name = format!("tmp.agg_out.{}", ObjectId::new());
    let temporary = Namespace::new(&*target.database, name);
    let filled = fill(invocation, snapshot, &target, &temporary, terms, rows).await;
    if let Err(failure) = filled {
        let drop = Replicated::DropCollection {
            namespace: temporary,
        };
        // The first failure is the one to tell.
        let _ = write_path::propose(server, &drop).await;
        return Err(failure);
    }
    Ok(())
}

async fn fill(
    invocation: &Invocation<'_>,
    snapshot: &Snapshot,
    target: &Namespace,
    temporary: &Namespace,
    terms: WriteTerms,
    rows: Rows,
) -> Result<(), Failure> {
    let server = invocation.server;
    let existing = snapshot.collection(target);
    let options = existing.map(|collection| collection.options.clone());
    let create = Replicated::CreateCollection {
        namespace: temporary.clone(),
        options: options.unwrap_or_default(),
    };
    catalog(server, &create).await?;
    let specs: Vec<_> = existing
        .iter()
        .flat_map(|collection| collection.ready_indexes())
        .filter(|index| !index.is_id())
        .map(|index| index.spec.clone())
        .collect();
    if !specs.is_empty() {
        let create = Replicated::CreateIndexes {
            namespace: temporary.clone(),
            specs,
        };
        catalog(server, &create).await?;
    }
    let mut insert = |row: Row| Ok(BulkStatement::Insert(row.into_document()));
    let check = |outcome: &StatementOutcome| match outcome {
        StatementOutcome::Failed(error) => Err(as_of_target(error.clone(), target).into()),
        _ => Ok(()),
    };
    let mode = Mode {
        goes_on: false,
        check: &check,
    };
    write(invocation, temporary, terms, rows, &mut insert, mode).await?;
    let rename = Replicated::RenameCollection {
        from: temporary.clone(),
        to: target.clone(),
        drop_target: true,
    };
    catalog(server, &rename).await
}

/// The client knows of one collection only.
fn as_of_target(error: CommandError, target: &Namespace) -> CommandError {
    match error {
        CommandError::DuplicateKey {
            index,
            key_pattern,
            key_value,
            ..
        } => CommandError::DuplicateKey {
            namespace: target.clone(),
            index,
            key_pattern,
            key_value,
        },
        other => other,
    }
}

async fn catalog(server: &Server, command: &Replicated) -> Result<(), Failure> {
    match write_path::propose(server, command).await? {
        Reply::Catalog(_) => Ok(()),
        Reply::Failed(error) => Err(error.into()),
        other => Err(write_path::unexpected(&other)),
    }
}
