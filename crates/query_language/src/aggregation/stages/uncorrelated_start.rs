//! Runs the start of a `$lookup`'s sub-pipeline only once, if it uses no variable of `let`.
//!
//! The sub-pipeline is optimized first, so a condition that can reach an index does so, and leaves
//! no start. Like the join cache, the rows take only memory that the pool can spare.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bson::raw::{RawArray, RawBsonRef};
use bson::{RawArrayBuf, RawDocumentBuf};
use document::{DocumentError, raw};

use super::join_cache;
use super::mentions::{mentions, mentions_variable};
use super::other_collections::ForeignCollection;
use super::prepared_pipeline::STAGES_WITH_PARAMETERS;
use crate::aggregation::batch_stage::BatchStage;
use crate::aggregation::consumption::{Consumption, has_limit};
use crate::aggregation::dependencies;
use crate::aggregation::stage::{Stage, name_of};
use crate::context::{Context, DocumentStream, Parameters};
use crate::resources::MemoryShare;
use crate::wanted::Wanted;

const ROWS_BYTES_MAX: usize = 32 << 20;

/// Parses and reorders a pipeline. Returns its stages and their specifications, of which an internal
/// stage has none.
pub(super) type Planner = fn(&RawArray, &Context) -> Option<Plan>;
pub(super) type Plan = (Vec<Arc<Stage>>, Vec<Option<RawDocumentBuf>>);

/// The start of one sub-pipeline, which is looked for at the second input document, because the first
/// may be the only one.
#[derive(Debug, Default)]
pub(super) struct UncorrelatedStart {
    has_run: AtomicBool,
    /// `None` if there is no start, if its rows are too large or random, or if it has failed.
    result: OnceLock<Option<StartResult>>,
}

#[derive(Debug)]
struct StartResult {
    rows: Arc<RawArrayBuf>,
    _share: MemoryShare,
    rest: RawArrayBuf,
}

struct Division {
    start: RawArrayBuf,
    rest: RawArrayBuf,
    /// The part of the start's rows that the rest reads.
    read: Wanted,
}

impl UncorrelatedStart {
    /// The output of the start, and the stages to run on it. `None` if the caller must run the whole
    /// sub-pipeline. `definition` gives that and the names of its variables, and `wanted` is the
    /// part of its output that is read.
    pub fn rows(
        &self,
        definition: impl FnOnce() -> (RawArrayBuf, Vec<String>),
        (plan, wanted): (Planner, &Wanted),
        from: &ForeignCollection,
        context: &Context,
    ) -> Option<(DocumentStream, &RawArray)> {
        if self.has_run.swap(true, Ordering::Relaxed) && self.result.get().is_none() {
            let (pipeline, variables) = definition();
            let result =
                divide(&pipeline, variables, (plan, wanted), context).and_then(|division| {
                    // The start alone may fail on a document that the whole sub-pipeline never reaches.
                    // Any other error recurs there.
                    let (rows, _share) = collect(&division, from, context).ok()??;
                    Some(StartResult {
                        rows,
                        _share,
                        rest: division.rest,
                    })
                });
            self.result.get_or_init(|| result);
        }
        let result = self.result.get()?.as_ref()?;
        Some((join_cache::replay(Arc::clone(&result.rows)), &result.rest))
    }
}

/// The start and the rest, if running the start to its end costs no more than one whole run.
fn divide(
    pipeline: &RawArray,
    variables: Vec<String>,
    (plan, wanted): (Planner, &Wanted),
    context: &Context,
) -> Option<Division> {
    let parameters = Arc::new(Parameters::new(variables));
    let names = Vec::from_iter(parameters.names.iter().map(String::as_str));
    let is_correlated = |stage: RawBsonRef<'_>| mentions_variable(stage, &names);
    // A stage that needs the values of the variables to be parsed ends the analysis.
    let is_parsable = |stage: &RawBsonRef<'_>| {
        !is_correlated(*stage)
            || STAGES_WITH_PARAMETERS.contains(&stage.as_document().map_or("", name_of))
    };
    let analyzed = raw::array_of(raw::members(pipeline).take_while(is_parsable));
    let unanalyzed = Vec::from_iter(raw::members(pipeline).skip_while(is_parsable));
    let context = context
        .clone()
        .with_parameters(Some(Arc::clone(&parameters)));
    let (stages, specifications) = plan(&analyzed, &context)?;
    let is_first_of_rest =
        |it: &Option<RawDocumentBuf>| it.as_deref().is_some_and(|it| is_correlated(it.into()));
    let position = specifications.iter().position(is_first_of_rest);
    let position = position.or((!unanalyzed.is_empty()).then_some(stages.len()))?;

    let (start, rest) = stages.split_at(position);
    let is_one_find = |stage: &Arc<Stage>| matches!(**stage, Stage::Match { .. } | Stage::Sort(_));
    let is_filtered_next = rest
        .first()
        .is_some_and(|it| matches!(**it, Stage::Match { .. }));
    if start.iter().all(|it| it.matches_all()) || is_filtered_next && start.iter().all(is_one_find)
    {
        return None;
    }
    if has_faster_input(start, rest) {
        return None;
    }
    // An index may provide the order of a leading sort, which then reads only as far as it is asked.
    let after_find = start.iter().take_while(|it| is_one_find(it)).count();
    let may_end_early = Consumption::of(&start[after_find..]) == Consumption::Streamed
        && (!unanalyzed.is_empty() || has_limit(rest));
    let read = dependencies::of_stages(rest, wanted.clone(), &context);
    let read = read.or_whole(unanalyzed.is_empty());
    let [start, rest] = [&specifications[..position], &specifications[position..]]
        .map(|part| part.iter().flatten().map(|it| RawBsonRef::Document(it)));
    let rest = raw::array_of(rest.chain(unanalyzed));
    let is_metadata = |text: &str| text == "$meta" || text.starts_with("$$SEARCH_META");
    (!may_end_early && !mentions(RawBsonRef::Array(&rest), &is_metadata)).then(|| Division {
        start: raw::array_of(start),
        rest,
        read,
    })
}

/// Whether `rest` groups rows that it could take from column vectors or from the ends of index runs,
/// which beats cached documents. That is not so if it compares a field that `start` computes.
fn has_faster_input(start: &[Arc<Stage>], rest: &[Arc<Stage>]) -> bool {
    fn batch_stage(stage: &Stage) -> Option<BatchStage<'_>> {
        stage.as_other()?.batch_stage()
    }
    let groups = |stage: &Stage| matches!(batch_stage(stage), Some(BatchStage::Consume(_)));
    let feeds = |stage: &Stage| {
        matches!(stage, Stage::Match { .. } | Stage::Sort(_))
            || batch_stage(stage).is_some() && !groups(stage)
    };
    let computes = |stage: &Arc<Stage>| matches!(batch_stage(stage), Some(BatchStage::Reshape(..)));
    let compares_computed = start.last().is_some_and(computes)
        && rest
            .first()
            .is_some_and(|it| matches!(**it, Stage::Match { .. }));
    !compares_computed
        && start.iter().all(|it| feeds(it))
        && rest
            .iter()
            .find(|it| !feeds(it))
            .is_some_and(|it| groups(it))
}

fn collect(
    division: &Division,
    from: &ForeignCollection,
    context: &Context,
) -> Result<Option<(Arc<RawArrayBuf>, MemoryShare)>, DocumentError> {
    let drawn = || context.random_numbers().map(|it| it.drawn());
    let (before, mut rows) = (drawn(), RawArrayBuf::new());
    let mut share = context.resources().optional_share(ROWS_BYTES_MAX);
    for row in from.aggregate(&division.start, context)? {
        let row = division.read.narrow(row?);
        if !share.hold(rows.as_bytes().len() + row.as_bytes().len()) {
            return Ok(None);
        }
        rows.push(row);
    }
    Ok((drawn() == before).then(|| (Arc::new(rows), share)))
}
