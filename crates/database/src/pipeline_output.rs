//! Pipelines that end in `$merge` or `$out`. Their results are written through the log in bounded
//! commands.
//!
//! `$out` fills a temporary collection, which then atomically replaces the target: readers see
//! either all of the old or all of the new. The replacement fails if the target's options or
//! indexes have changed since they were copied. It also moves the target's search indexes to the
//! new collection. A failed `$out` drops its temporary collection; after a failover, the next leader
//! does.
//!
//! As in MongoDB, each statement of `$merge` resolves the target by name.

mod merge;

use std::collections::VecDeque;

use bson::raw::{RawDocument, RawDocumentBuf, cstr};
use bson::rawdoc;
use query::Row;
use query_language::Context;
use state_machine::{
    CollectionDefinition, Command as Replicated, CommandError, Namespace, Snapshot, WriteTerms,
};
use writes::{BulkStatement, StatementOutcome, WriteOptions, WritePlanner};

use self::merge::Merge;
use crate::cursors::Rows;
use crate::temporary::TemporaryCollection;
use crate::{
    Error, ErrorKind, OperationContext, ReadLevel, catalog, proposals, read_point, time_series,
    values, write_path,
};

/// The maximum number of documents in one write command.
const BATCH_DOCUMENTS_MAX: usize = 1_000;
/// A write command is full once its documents reach this many bytes.
const BATCH_BYTES_MAX: usize = 4 << 20;
/// `$merge` continues after a failure, and reports it only at the end of a window of this many
/// documents or bytes.
const LOOK_BACK_DOCUMENTS: usize = 100_000;
const LOOK_BACK_BYTES: usize = 16 << 20;

/// A parsed `$out` or `$merge` stage.
pub struct Output {
    target: Target,
    /// Whether the target's validator is ignored.
    pub bypass_validation: bool,
}

/// The kinds of writes that a stage may perform on its target.
#[derive(Debug, Clone, Copy)]
pub struct Effects {
    /// Whether the stage inserts documents.
    pub inserts: bool,
    /// Whether the stage updates documents.
    pub updates: bool,
    /// Whether the stage removes documents.
    pub removes: bool,
}

impl Output {
    /// Parses the last stage of a pipeline on the database `name`. Returns `None` if that stage is
    /// neither `$out` nor `$merge`.
    pub fn parse(
        name: &str,
        pipeline: &[&RawDocument],
        evaluation: &Context,
    ) -> Result<Option<Output>, Error> {
        let target = target(name, pipeline, evaluation)?;
        Ok(target.map(|target| Output {
            target,
            bypass_validation: false,
        }))
    }

    /// The target collection, and the kinds of writes that the stage may perform on it.
    pub fn target(&self) -> (&Namespace, Effects) {
        match &self.target {
            Target::Out(namespace, _) => (
                namespace,
                Effects {
                    inserts: true,
                    updates: false,
                    removes: true,
                },
            ),
            Target::Merge(merge) => (&merge.into, merge.effects()),
        }
    }

    /// Fails if the operation is in a transaction, or has a read concern that excludes writing.
    pub fn check_allowed(context: &OperationContext<'_>) -> Result<(), Error> {
        if context.transaction.is_some() {
            let message = "$out and $merge cannot be used in a transaction".to_owned();
            return Err(ErrorKind::NotInTransaction(message).into());
        }
        if context.read_concern.level == Some(ReadLevel::Linearizable) {
            return Err(Error::invalid_options(
                "$out and $merge cannot be used with a 'linearizable' read concern level",
            ));
        }
        Ok(())
    }
}

/// The destination of the results.
enum Target {
    /// The target of `$out`, and its `timeseries` option if one is given.
    Out(Namespace, Option<RawDocumentBuf>),
    Merge(Box<Merge>),
}

/// Parses the last stage if it writes. Rejects such a stage in any other position.
fn target(
    database: &str,
    pipeline: &[&RawDocument],
    context: &Context,
) -> Result<Option<Target>, Error> {
    let Some((last, before)) = pipeline.split_last() else {
        return Ok(None);
    };
    for stage in before {
        if let Some((name @ ("$out" | "$merge"), _)) = first_field(stage)? {
            return Err(Error::numbered(
                40601,
                format!("{name} can only be the final stage in the pipeline"),
            ));
        }
    }
    match first_field(last)? {
        Some(("$out", value)) => parse_out(database, value).map(Some),
        Some(("$merge", value)) => {
            let merge = Merge::parse(database, value, context)?;
            Ok(Some(Target::Merge(Box::new(merge))))
        }
        _ => Ok(None),
    }
}

fn first_field<'a>(
    stage: &'a RawDocument,
) -> Result<Option<(&'a str, bson::raw::RawBsonRef<'a>)>, Error> {
    match stage.iter().next() {
        Some(field) => {
            let (name, value) = field?;
            Ok(Some((name.as_str(), value)))
        }
        None => Ok(None),
    }
}

fn parse_out(database: &str, value: bson::raw::RawBsonRef<'_>) -> Result<Target, Error> {
    use bson::raw::RawBsonRef;
    let RawBsonRef::Document(given) = value else {
        return match value {
            RawBsonRef::String(name) => Ok(Target::Out(
                checked(Namespace::new(database, name), OUT)?,
                None,
            )),
            other => Err(Error::numbered(
                16990,
                format!(
                    "$out only supports a string or object argument, but found {}",
                    values::type_name(other)
                ),
            )),
        };
    };
    let (mut into, mut collection, mut series) = (database, None, None);
    for element in values::given(given, &["timeseries"]) {
        match element? {
            (name @ ("db" | "coll"), value) if values::is_absent(value) => {
                return Err(values::missing_field("$out", name).into());
            }
            ("db", value) => into = values::string("$out.db", value)?,
            ("coll", value) => collection = Some(values::string("$out.coll", value)?),
            ("timeseries", value) => {
                let given = values::document("$out.timeseries", value)?;
                series = Some(time_series::options("$out.timeseries", given)?);
            }
            (other, _) => return Err(values::unknown_field("$out", other).into()),
        }
    }
    let collection = collection.ok_or_else(|| values::missing_field("$out", "coll"))?;
    Ok(Target::Out(
        checked(Namespace::new(into, collection), OUT)?,
        series,
    ))
}

/// The error codes that a stage rejects its target with.
#[derive(Clone, Copy)]
struct TargetErrors {
    /// The code for a collection name that contains `$`.
    reserved_character: i32,
    system_collection: i32,
    /// The code for `local.oplog.rs`, where the server's oplog would hide the results.
    oplog: i32,
}

const OUT: TargetErrors = TargetErrors {
    reserved_character: 20,
    system_collection: 17385,
    oplog: 31321,
};

/// Checks that `namespace` is a valid target.
fn checked(namespace: Namespace, errors: TargetErrors) -> Result<Namespace, Error> {
    let code = match namespace.collection.as_str() {
        "" => {
            let reason = "the collection name is empty";
            return Err(CommandError::InvalidNamespace { namespace, reason }.into());
        }
        name if name.starts_with("system.") => errors.system_collection,
        "oplog.rs" if namespace.database == "local" => errors.oplog,
        name if name.contains('$') => errors.reserved_character,
        _ => return Ok(namespace),
    };
    let message = format!("Can't write the results of a pipeline to '{namespace}'");
    Err(Error::numbered(code, message))
}

/// Writes the results of a pipeline over `source`. `rows` runs the preceding stages on the snapshot
/// that it is given.
pub async fn run<E: From<Error>>(
    context: &OperationContext<'_>,
    output: Output,
    source: &Namespace,
    evaluation: &Context,
    rows: impl FnOnce(&Snapshot) -> Result<Rows, E> + Send,
) -> Result<(), E> {
    Output::check_allowed(context)?;
    let snapshot = read_point::leader_snapshot(context.database).await?;
    let rows = rows(&snapshot)?;
    let terms = WriteTerms {
        bypass_validation: output.bypass_validation,
        ..WriteTerms::default()
    };
    match output.target {
        Target::Out(target, series) => {
            let options = options_of_target(&snapshot, &target, series)?;
            replace(context, &snapshot, target, options, terms, rows).await?;
            context.write.note_proposed();
        }
        Target::Merge(mut merge) => {
            let into = merge.into.clone();
            let collation = match evaluation.is_collation_given() {
                true => evaluation.collation().cloned(),
                false => snapshot
                    .collection(source)
                    .and_then(|source| source.collation.clone()),
            };
            merge.check_target(&snapshot, collation.as_ref())?;
            let mut make = |row: Row| {
                merge.statement(
                    &row,
                    evaluation,
                    collation.as_ref(),
                    &context.database.runtime,
                )
            };
            let terms = WriteTerms {
                variables: evaluation.constants(context.database.edition()),
                supplied: true,
                request_ms: evaluation.now().map(|it| it.timestamp_millis()),
                empty_timestamps: merge.empty_timestamps(),
                keeps_id_type: merge.keeps_id_type(),
                ..terms
            };
            let check = |outcome: &StatementOutcome| merge.check(outcome);
            let mode = Mode {
                goes_on: true,
                check: &check,
            };
            write(context, &into, terms, rows, &mut make, mode).await?;
        }
    }
    Ok(())
}

/// The write for one result document of the pipeline.
struct RowWrite {
    statement: BulkStatement,
    /// Runs instead if `statement` is an invalid update, or cannot be applied to its document.
    fallback: Option<BulkStatement>,
}

impl From<BulkStatement> for RowWrite {
    fn from(statement: BulkStatement) -> RowWrite {
        RowWrite {
            statement,
            fallback: None,
        }
    }
}

/// The error handling of an output stage.
#[derive(Clone, Copy)]
struct Mode<'a> {
    /// Whether writing continues after a statement has failed.
    goes_on: bool,
    check: &'a (dyn Fn(&StatementOutcome) -> Result<(), Error> + Sync),
}

/// Writes every row as one statement. Returns the error of the first statement that failed.
async fn write(
    context: &OperationContext<'_>,
    into: &Namespace,
    terms: WriteTerms,
    mut rows: Rows,
    make: &mut (dyn FnMut(Row) -> Result<RowWrite, Error> + Send),
    mode: Mode<'_>,
) -> Result<(), Error> {
    let mut anything_applied = false;
    let mut failure = None;
    let (mut documents, mut bytes) = (0, 0);
    loop {
        let (mut batch, batch_bytes) = context
            .database
            .runtime
            .blocking(true, || next_batch(&mut rows, make))?;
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
        // The number of statements to plan at once. It is set to twice the number that the last
        // attempt finished, because the planning of statements after a failure is wasted.
        let mut window = batch.len();
        while !batch.is_empty() {
            // If a statement fails, its fallback must run before the later statements. So a batch
            // with fallbacks runs as an ordered write, and keeps its statements for another
            // attempt.
            let may_fall_back = batch.iter().any(|it| it.fallback.is_some());
            let statements = if may_fall_back {
                batch
                    .iter()
                    .take(window)
                    .map(|it| it.statement.clone())
                    .collect()
            } else {
                batch.drain(..).map(|it| it.statement).collect()
            };
            let mut options = WriteOptions::new(into.clone());
            options.terms = terms.clone();
            options.ordered = !mode.goes_on || may_fall_back;
            options.interrupt = context.interrupt();
            let planner = WritePlanner::bulk(options, statements);
            let outcome = write_path::run_after(context, planner, anything_applied).await?;
            assert!(!outcome.statements.is_empty(), "the first statement ran");
            anything_applied = true;
            window = 2 * outcome.statements.len();
            let has_ended = proposals::ended_before(context).is_some();
            for result in &outcome.statements {
                match (result, batch.pop_front().and_then(|it| it.fallback)) {
                    (StatementOutcome::Failed(CommandError::Document(_)), Some(fallback))
                        if !has_ended =>
                    {
                        batch.push_front(fallback.into());
                    }
                    _ => failure = failure.or_else(|| (mode.check)(result).err()),
                }
            }
            failure.take_if(|_| has_ended).map_or(Ok(()), Err)?;
        }
    }
}

/// The next statements, and the bytes of their documents.
fn next_batch(
    rows: &mut Rows,
    make: &mut dyn FnMut(Row) -> Result<RowWrite, Error>,
) -> Result<(VecDeque<RowWrite>, usize), Error> {
    let mut batch = VecDeque::new();
    let mut bytes = 0;
    while batch.len() < BATCH_DOCUMENTS_MAX && bytes < BATCH_BYTES_MAX {
        let Some(row) = rows.next() else { break };
        let row = row?;
        bytes += row.as_bytes().len();
        batch.push_back(make(row)?);
    }
    Ok((batch, bytes))
}

/// The options of the collection that `$out` creates: those of its target, if that exists.
fn options_of_target(
    snapshot: &Snapshot,
    target: &Namespace,
    series: Option<RawDocumentBuf>,
) -> Result<RawDocumentBuf, Error> {
    let Some(existing) = snapshot.collection(target) else {
        return Ok(series.map_or_else(RawDocumentBuf::new, |it| rawdoc! { "timeseries": it }));
    };
    match (series, existing.options.get_document("timeseries")) {
        (Some(_), Err(_)) => Err(Error::numbered(
            7268700,
            "Cannot create a time-series collection from a non time-series collection or view.",
        )),
        (Some(given), Ok(found)) if *given != *found => Err(Error::numbered(
            7406103,
            "Time-series options inputted must match the existing time-series collection.",
        )),
        _ => Ok(existing.options.clone()),
    }
}

/// Runs `$out`: fills a temporary collection with `rows`, and replaces `target` with it.
async fn replace(
    context: &OperationContext<'_>,
    snapshot: &Snapshot,
    target: Namespace,
    options: RawDocumentBuf,
    terms: WriteTerms,
    rows: Rows,
) -> Result<(), Error> {
    if snapshot.catalog().is_view(&target) {
        return Err(CommandError::NotOnView { namespace: target }.into());
    }
    let existing = snapshot.collection(&target);
    if existing.is_some_and(|collection| collection.cap().is_some()) {
        let message = format!("namespace '{target}' is capped so it can't be used for $out");
        return Err(Error::numbered(17152, message));
    }
    let replaced = CollectionDefinition::of(snapshot.catalog(), &target);
    let mut temporary = TemporaryCollection::new(context.database, &target.database, "agg_out");
    let filled = fill(
        context,
        &mut temporary,
        &target,
        replaced,
        options,
        terms,
        rows,
    )
    .await;
    let Err(failure) = filled else {
        return Ok(());
    };
    let failure = match failure.kind() {
        ErrorKind::Command(CommandError::CollectionGone { namespace, .. }) => {
            ErrorKind::TemporaryCollectionGone(namespace.clone()).into()
        }
        _ => failure,
    };
    temporary.discard().await;
    Err(failure)
}

async fn fill(
    context: &OperationContext<'_>,
    temporary: &mut TemporaryCollection,
    target: &Namespace,
    replaced: CollectionDefinition,
    options: RawDocumentBuf,
    terms: WriteTerms,
    rows: Rows,
) -> Result<(), Error> {
    let created = temporary.create(context, options).await?;
    if !replaced.indexes.is_empty() {
        let mut specs = replaced.indexes.clone();
        for spec in &mut specs {
            // A stored index specification omits the simple collation, but in a request an omitted
            // collation means the collection's default. So make the simple collation explicit.
            if created.collation.is_some() && spec.get_document("collation").is_err() {
                spec.append(cstr!("collation"), rawdoc! { "locale": "simple" });
            }
        }
        let create = Replicated::CreateIndexes {
            namespace: created.namespace.clone(),
            specs,
        };
        catalog::change(context, &create).await?;
    }
    let mut insert = |row: Row| Ok(BulkStatement::Insert(row.into_document()).into());
    let check = |outcome: &StatementOutcome| match outcome {
        StatementOutcome::Failed(error) => Err(with_target_namespace(error.clone(), target).into()),
        _ => Ok(()),
    };
    let mode = Mode {
        goes_on: false,
        check: &check,
    };
    let terms = WriteTerms {
        collection_id: Some(created.id),
        ..terms
    };
    write(context, &created.namespace, terms, rows, &mut insert, mode).await?;
    let publish = Replicated::PublishCollection {
        from: created.namespace.clone(),
        from_id: created.id,
        to: target.clone(),
        replaces: Some(replaced),
    };
    catalog::change(context, &publish).await?;
    temporary.keep();
    Ok(())
}

/// Rewrites an error to name the target instead of the temporary collection.
fn with_target_namespace(error: CommandError, target: &Namespace) -> CommandError {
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
