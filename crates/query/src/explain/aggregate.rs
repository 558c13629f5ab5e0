//! `explain` for a pipeline: its leading find as the stage `$cursor`, and then the other stages.

use bson::{Bson, Document, RawDocumentBuf, doc};
use query_language::aggregation::Stopwatch;
use state_machine::ReadableState;

use super::execution::LaterStages;
use super::search::SearchRecorder;
use super::stages::{ParentStage, to_document};
use super::{explain_planned, projection, shortcut};
use crate::aggregate::{counted, expand_view, with_collections};
use crate::error::QueryError;
use crate::find::PlanCacheUse;
use crate::pipeline_plan::{Input, ParsedPipeline, PipelinePlan};
use crate::pipeline_rows::InputFailure;
use crate::request::{AggregateRequest, Verbosity};

/// `writing` is a final `$out` or `$merge` stage, which is shown but not run.
pub(super) fn explain(
    state: &dyn ReadableState,
    request: AggregateRequest,
    writing: Option<RawDocumentBuf>,
    verbosity: Verbosity,
    stopwatch: Stopwatch,
) -> Result<Document, QueryError> {
    let mut request = expand_view(state, request)?;
    request.context = request.context.for_analysis();
    let recorder = SearchRecorder::install(&mut request);
    let (interrupt, input_failure) = (request.interrupt.clone(), InputFailure::default());
    let parsed = ParsedPipeline::parse(with_collections(state, request, &input_failure))?;
    let PipelinePlan {
        input,
        rest,
        needed,
    } = parsed.plan(state, PlanCacheUse::Bypassed)?;
    let mut behind = rest.shown();
    behind.extend(writing);
    let mut later = LaterStages {
        stages: &rest,
        is_split: matches!(input, Input::Blocking(..)),
        needed,
        stopwatch,
        interrupt,
        input_failure,
        outcome: None,
    };
    let projected = match (&input, &behind[..]) {
        (Input::Count(..), _) => None,
        (_, [last]) => projection::of_stage(last)?,
        _ => None,
    };
    let is_one_query = behind.is_empty() || projected.is_some();
    let reader = Some(&mut later).filter(|_| !is_one_query);
    let mut count = None;
    let mut cursor = match input {
        Input::None => return explain_generated(behind, later, recorder.as_deref(), verbosity),
        Input::Count(planned, shape) => {
            count = Some(shape);
            explain_planned(state, planned, ParentStage::Count, verbosity, None)?
        }
        Input::Shortcut(planned, shortcut) => {
            shortcut::explain(state, planned, shortcut, verbosity, reader)?
        }
        Input::Blocking(planned, _) | Input::Rows(planned) => {
            explain_planned(state, planned, ParentStage::Nothing, verbosity, reader)?
        }
    };
    if let Some(fields) = &projected {
        projection::add(&mut cursor, fields);
    }
    if is_one_query {
        if let Ok(planner) = cursor.get_document_mut("queryPlanner") {
            planner.insert("optimizedPipeline", true);
        }
        return Ok(cursor);
    }
    if let Some(shape) = count.filter(|_| verbosity >= Verbosity::ExecutionStats) {
        let row = rows_counted(&cursor).map(|rows| Ok(counted(&shape, rows)));
        later.run(Box::new(row.into_iter()))?;
    }
    explain_stages(Some(cursor), &behind, &later)
}

/// A pipeline whose first stage takes no input, and so has no `$cursor`.
fn explain_generated(
    mut stages: Vec<RawDocumentBuf>,
    mut later: LaterStages<'_>,
    recorder: Option<&SearchRecorder>,
    verbosity: Verbosity,
) -> Result<Document, QueryError> {
    if let Some((kind, specification)) = later.stages.search() {
        crate::search::check(kind, specification, &later.interrupt)?;
    }
    if verbosity >= Verbosity::ExecutionStats {
        later.run(Box::new(std::iter::empty()))?;
    }
    if let Some(statistics) = recorder.and_then(SearchRecorder::statistics) {
        stages[0].append(bson::cstr!("explain"), statistics);
    }
    explain_stages(None, &stages, &later)
}

/// The result of a count that has been executed, unless it is 0.
fn rows_counted(cursor: &Document) -> Option<u64> {
    let stages = cursor
        .get_document("executionStats")
        .ok()?
        .get_document("executionStages")
        .ok()?;
    let counted = stages.get("nCounted")?;
    let counted = counted.as_i64().or(counted.as_i32().map(i64::from))?;
    u64::try_from(counted).ok().filter(|it| *it > 0)
}

/// The `explain` output for a list of pipeline stages. `cursor` describes the leading find, if the
/// pipeline has one.
fn explain_stages(
    cursor: Option<Document>,
    behind: &[RawDocumentBuf],
    later: &LaterStages<'_>,
) -> Result<Document, QueryError> {
    // The first statistics are those of the input, which only `$cursor` shows.
    let skipped = usize::from(cursor.is_none());
    let mut stages = Vec::from_iter(cursor.map(|it| doc! { "$cursor": it }));
    for stage in behind {
        stages.push(to_document(stage)?);
    }
    let mut explained = doc! { "explainVersion": "1" };
    let Some((statistics, error)) = &later.outcome else {
        explained.insert("stages", stages);
        return Ok(explained);
    };
    let long = |number: u64| Bson::Int64(i64::try_from(number).unwrap_or(i64::MAX));
    let mut statistics = statistics.iter().skip(skipped).peekable();
    let mut before = None;
    for stage in &mut stages {
        // A stage that writes returns nothing.
        let returned = statistics.peek().map_or(0, |it| it.returned);
        before = statistics.next().or(before);
        let Some(measured) = before else { continue };
        stage.insert("nReturned", long(returned));
        stage.insert(
            "executionTimeMillisEstimate",
            long(measured.time_ns / 1_000_000),
        );
        stage.insert(
            "executor",
            if measured.has_batches {
                "batch"
            } else {
                "interpreter"
            },
        );
    }
    explained.insert("stages", stages);
    if let Some(error) = error {
        explained.insert("executionSuccess", false);
        explained.insert("errorMessage", error.to_string());
    }
    Ok(explained)
}
