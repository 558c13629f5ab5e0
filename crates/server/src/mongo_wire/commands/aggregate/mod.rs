//! `aggregate`.

mod cluster_catalog;
mod index_stats;
mod local_sessions;
mod plan_cache_stats;
mod query_stats;
mod sources;

use bson::raw::{RawBsonRef, RawDocument};
use bson::{RawArray, RawArrayBuf};
use database::change_streams::{self, ChangeStream, Scope, StreamOptions};
use database::cursors::{Rows, Tail, admit};
use database::pipeline_output::{self, Output};
use database::values;
use document::raw::DocumentWriter;
use query::{AggregateRequest, ExplainedCommand, Interrupt, Verbosity};
use query_language::Context;
use query_language::aggregation::syntax::Stage;
use query_language::aggregation::{foreign_reads, reads_only_input};
use state_machine::{Namespace, Snapshot};

use self::sources::SourcePipeline;
use super::{Command, Prepared, explain_reply};
use crate::command_entry::{Access, Class, InTransaction, Threads};
use crate::failure::{Code, Failure};
use crate::mongo_wire::batches::{self, Shape};
use crate::mongo_wire::invocation::{Answer, Invocation};
use crate::mongo_wire::member_collections::is_oplog;
use crate::mongo_wire::query_options::{context, hint, spilling, write_context};
use crate::mongo_wire::server::Server;
use crate::mongo_wire::{forwarded_output, read_point, reads};
use crate::request::{Fields, Request, Type};
use crate::security::Need;
use crate::security::actions;
use crate::security::actions::Actions;

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &[
            "pipeline",
            "cursor",
            "hint",
            "allowDiskUse",
            "collation",
            "explain",
            "let",
            "bypassDocumentValidation",
        ],
        refused: &["fromMongos", "needsMerge", "exchange", "isMapReduceCommand"],
    }),
    access: Access::Read,
    in_api_1: true,
    class: Class::DocumentRead,
    in_transaction: InTransaction::Statement,
    threads: Threads::QueryOfCollection,
    writes_if: Some(writes),
    reads_snapshots: true,
    names_collection: true,
    types: &[
        ("allowDiskUse", Type::Bool),
        ("explain", Type::Bool),
        ("bypassDocumentValidation", Type::Flag),
    ],
    ..Command::parsed("aggregate", "run an aggregation pipeline", prepare)
};

/// The placeholder collection name for `{aggregate: 1}`. No real collection can have this name.
const NO_COLLECTION: &str = "$cmd.aggregate";

fn prepare<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let request = &invocation.request;
    check_target(request)?;
    if request.boolean("explain")? {
        check_explain(request)?;
        let (explained, need) = explained(invocation.server, request)?;
        let work =
            explain_reply::answer(invocation, request.body, explained, Verbosity::QueryPlanner);
        return Ok(Prepared::new(need, work));
    }
    let pipeline = pipeline(request)?;
    if let Some(options) = change_streams::options(&pipeline)? {
        let collection = request
            .target
            .as_str()
            .map(|_| request.collection())
            .transpose()?;
        let options = StreamOptions::parse(request.database, collection, options)?;
        return Ok(Prepared::new(stream_need(&options.scope), async move {
            let evaluation = context(request)?;
            let stream =
                ChangeStream::open(&invocation.context, options, &pipeline[1..], &evaluation)
                    .await?;
            let _admitted = admit(stream.limiter()).await?;
            batches::first_changes(invocation, stream)
        }));
    }
    let output = parse_output(request, &pipeline)?;
    if output.is_some() {
        Output::check_allowed(&invocation.context)?;
    }
    let write_need = output.as_ref().map_or(Need::LOGIN, output_need);
    let stages = &pipeline[..pipeline.len() - usize::from(output.is_some())];
    if let Some(source) = SourcePipeline::parse(invocation, stages)? {
        let need = source.need(invocation)?.and(write_need);
        return Ok(Prepared::new(need, run_source(invocation, source, output)));
    }
    let aggregate = parse(invocation.server, request, stages)?;
    let need = read_need(invocation.server, &aggregate)?.and(write_need);
    Ok(Prepared::new(need, run(invocation, aggregate, output)))
}

/// Checks that the value of `aggregate` is a collection name or the number 1.
fn check_target(request: &Request<'_>) -> Result<(), Failure> {
    if request.target.as_str().is_some()
        || values::number("aggregate", request.target)?.as_whole() == Some(1)
    {
        return Ok(());
    }
    Err(Failure::bad_value(
        "the value of 'aggregate' must be a collection name or 1",
    ))
}

/// Checks the options that accompany `explain: true`.
fn check_explain(request: &Request<'_>) -> Result<(), Failure> {
    batches::batch_size(request)?;
    if request.options.names_write_concern {
        let message = "Aggregation explain does not support the 'writeConcern' option";
        return Err(Failure::new(Code::FailedToParse, message));
    }
    if request.options.api_strict {
        let message = "'aggregate.explain' is not allowed with 'apiStrict: true' in API Version 1";
        return Err(Failure::new(Code::APIStrictError, message));
    }
    Ok(())
}

fn stream_need(scope: &Scope) -> Need {
    let actions = actions!("changeStream", "find");
    match scope {
        Scope::Collection(namespace) => Need::collection(namespace, actions),
        Scope::Database(database) => Need::database(database, actions),
        Scope::Cluster => Need::any_database(actions),
    }
}

/// The final `$out` or `$merge`, if there is one.
fn parse_output(
    request: &Request<'_>,
    pipeline: &[&RawDocument],
) -> Result<Option<Output>, Failure> {
    let mut output = Output::parse(request.database, pipeline, &context(request)?)?;
    if let Some(output) = &mut output {
        output.bypass_validation = request.boolean("bypassDocumentValidation")?;
    }
    Ok(output)
}

fn output_need(output: &Output) -> Need {
    let (namespace, effects) = output.target();
    let actions = Actions::default()
        .and_if(effects.inserts, actions!("insert"))
        .and_if(effects.updates, actions!("update"))
        .and_if(effects.removes, actions!("remove"));
    Need::collection(namespace, actions.bypassing(output.bypass_validation))
}

/// Writes the rows of a pipeline over `source`; the reply is an empty cursor.
async fn write_output(
    invocation: &Invocation<'_>,
    output: Output,
    source: Namespace,
    rows: impl FnOnce(&Snapshot) -> Result<Rows, Failure> + Send,
) -> Result<Answer, Failure> {
    let request = &invocation.request;
    let evaluation = write_context(request)?.map_or_else(|| context(request), Ok)?;
    let is_forwarded = forwarded_output::is_forwarded(invocation);
    let mut fields = if is_forwarded {
        let stage = pipeline(request)?.pop().expect("it has an output stage");
        let rows = rows(&database::read_point::snapshot(&invocation.context).await?)?;
        forwarded_output::forward(invocation, stage, &source, &evaluation, rows).await?
    } else {
        pipeline_output::run(&invocation.context, output, &source, &evaluation, rows).await?;
        DocumentWriter::new()
    };
    fields.open_document("cursor");
    fields.open_array("firstBatch");
    fields.close();
    fields.i64("id", 0);
    fields.string("ns", &source.to_string());
    fields.close();
    Ok(Answer {
        // For a forwarded stage, the leader has already waited for the write concern.
        wrote: !is_forwarded,
        ..Answer::from(fields)
    })
}

/// The privileges to read the input of a pipeline and every collection that its stages name.
fn read_need(server: &Server, aggregate: &AggregateRequest) -> Result<Need, Failure> {
    let AggregateRequest {
        namespace,
        pipeline,
        context,
        ..
    } = aggregate;
    let foreign = foreign_need(server, &namespace.database, pipeline, context)?;
    if namespace.collection == NO_COLLECTION {
        return Ok(foreign);
    }
    Ok(Need::read(namespace).and(foreign))
}

fn foreign_need(
    server: &Server,
    database: &str,
    stages: &RawArray,
    context: &Context,
) -> Result<Need, Failure> {
    // The stages are parsed only to check privileges and to reject joins with the oplog, so the
    // parse is skipped if neither applies.
    let may_name_oplog = is_oplog(database, "oplog.rs");
    if !(server.settings.auth || may_name_oplog) || reads_only_input(stages) {
        return Ok(Need::LOGIN);
    }
    let names = batches::long(true, || foreign_reads(stages, context))?;
    if names.iter().any(|name| is_oplog(database, name)) {
        let message = "joining local.oplog.rs is not supported";
        return Err(Failure::new(Code::CommandNotSupported, message));
    }
    let need = |name| Need::read(&Namespace::new(database, name));
    Ok(Need::all(names.into_iter().map(need)))
}

async fn run_source(
    invocation: &Invocation<'_>,
    source: SourcePipeline<'_>,
    output: Option<Output>,
) -> Result<Answer, Failure> {
    let request = &invocation.request;
    let rows = source.open(invocation).await?;
    let name = request.target.as_str().unwrap_or(NO_COLLECTION);
    let namespace = Namespace::new(request.database, name);
    match output {
        Some(output) => write_output(invocation, output, namespace, |_| Ok(rows)).await,
        None => batches::first(invocation, shape(request)?, namespace, |_| Ok(rows)),
    }
}

async fn run(
    invocation: &Invocation<'_>,
    aggregate: AggregateRequest,
    output: Option<Output>,
) -> Result<Answer, Failure> {
    let shape = shape(&invocation.request)?;
    let _admitted = database::search::admit(&invocation.context, &aggregate).await;
    let Some(output) = output else {
        return reads::aggregate(invocation, aggregate, shape).await;
    };
    let namespace = aggregate.namespace.clone();
    let rows = reads::output_rows(invocation, aggregate).await?;
    write_output(invocation, output, namespace, rows).await
}

/// Whether the pipeline ends in `$out` or `$merge`.
fn writes(request: &Request<'_>) -> bool {
    let stages = request.documents("pipeline").ok().flatten();
    let last = stages.and_then(|stages| Stage::of(stages.last()?));
    matches!(last, Some(Stage::Output))
}

fn pipeline<'a>(request: &Request<'a>) -> Result<Vec<&'a RawDocument>, Failure> {
    let listed = request
        .field("pipeline")?
        .ok_or_else(|| request.missing("pipeline"))?;
    match listed {
        RawBsonRef::Array(_) => values::documents("pipeline", listed).map_err(|error| {
            let rule = "Each element of the 'pipeline' array must be an object";
            Failure::type_mismatch(format!("{rule}: {}", error.message))
        }),
        _ => Err(Failure::type_mismatch(
            "A pipeline must be an array of objects",
        )),
    }
}

/// Parses the command for `explain`, which shows a final `$out` or `$merge` without running it.
pub(super) fn explained(
    server: &Server,
    request: &Request<'_>,
) -> Result<(ExplainedCommand, Need), Failure> {
    let mut stages = pipeline(request)?;
    let output = parse_output(request, &stages)?;
    let shown = stages.pop_if(|_| output.is_some()).map(ToOwned::to_owned);
    let aggregate = parse(server, request, &stages)?;
    let write_need = output.as_ref().map_or(Need::LOGIN, output_need);
    let need = read_need(server, &aggregate)?.and(write_need);
    Ok((ExplainedCommand::Aggregate(aggregate, shown), need))
}

/// The snapshot and the collection that a first stage such as `$indexStats` describes. Fails on a
/// view, whose own stages would precede that stage.
async fn described(
    invocation: &Invocation<'_>,
    stage: &str,
) -> Result<(Snapshot, Namespace), Failure> {
    let request = &invocation.request;
    if request.target.as_str().is_none() {
        return Err(Failure::new(
            Code::InvalidNamespace,
            format!("{{aggregate: 1}} is not valid for '{stage}'; a collection is required."),
        ));
    }
    let namespace = Namespace::new(request.database, request.collection()?);
    let snapshot = read_point::snapshot(invocation).await?;
    let is_time_series = snapshot.catalog().time_series(&namespace).is_some();
    if snapshot.catalog().is_view(&namespace) || (is_time_series && stage == "$planCacheStats") {
        return Err(not_first(stage));
    }
    Ok((snapshot, namespace))
}

/// The error for a stage that must be first in its pipeline.
fn not_first(stage: &str) -> Failure {
    Failure::new(
        Code::Location(40602),
        format!("{stage} is only valid as the first stage in a pipeline"),
    )
}

fn shape(request: &Request<'_>) -> Result<Shape, Failure> {
    if request.document("cursor")?.is_none() {
        return Err(Failure::new(
            Code::FailedToParse,
            "The 'cursor' option is required, except for aggregate with the explain argument",
        ));
    }
    Ok(Shape {
        batch_size: batches::batch_size(request)?,
        limit: None,
        single_batch: false,
        no_timeout: false,
        may_be_long: true,
        at_cluster_time: None,
        has_validated_input: false,
    })
}

/// Parses the reading part of the command; `stages` excludes a final `$out` or `$merge`.
fn parse(
    server: &Server,
    request: &Request<'_>,
    stages: &[&RawDocument],
) -> Result<AggregateRequest, Failure> {
    let first = stages.first().and_then(|stage| Stage::of(stage));
    let makes_documents = matches!(first, Some(Stage::Documents));
    let collection = match request.target {
        RawBsonRef::String(_) if makes_documents => {
            return Err(Failure::new(
                Code::InvalidNamespace,
                "$documents requires {aggregate: 1}, not a collection name",
            ));
        }
        RawBsonRef::String(NO_COLLECTION) => {
            return Err(Failure::new(
                Code::InvalidNamespace,
                format!("'{NO_COLLECTION}' is not a valid collection name"),
            ));
        }
        RawBsonRef::String(_) => request.collection()?,
        _ if makes_documents => NO_COLLECTION,
        // Without a collection, the first stage must generate documents. It is not `$documents`,
        // and `sources` has already handled the other such stages, so the pipeline is invalid.
        _ => {
            // Choose the error as MongoDB does: a malformed stage takes precedence over the missing
            // collection, but a misplaced stage (40602) does not.
            let stages: RawArrayBuf = stages.iter().copied().collect();
            let context = context(request)?;
            if let Err(error) = batches::long(true, || foreign_reads(&stages, &context))
                && error.kind.code() != 40602
            {
                return Err(error.into());
            }
            return Err(Failure::new(
                Code::InvalidNamespace,
                "{aggregate: 1} is not valid for this pipeline; name a collection",
            ));
        }
    };
    let context = context(request)?.with_strict_api(request.options.api_strict);
    Ok(AggregateRequest {
        namespace: Namespace::new(request.database, collection),
        pipeline: stages.iter().copied().collect::<RawArrayBuf>(),
        hint: hint(request)?,
        context: spilling(server, request, context)?,
        interrupt: Interrupt::never(),
    })
}
