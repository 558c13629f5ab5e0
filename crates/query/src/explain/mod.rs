//! `explain`, in the format of MongoDB's `queryPlanner`, `executionStats` and `allPlansExecution`.
//! The caller adds the command, the server information and the execution time.

mod aggregate;
mod execution;
mod filter;
mod projection;
mod search;
mod shortcut;
mod stages;
mod trial;
mod write;

use std::sync::Arc;

use bson::{Bson, Document, doc};
use document::path::Path;
use query_language::aggregation::Stopwatch;
use state_machine::ReadableState;

use crate::count::count_matches;
use crate::cursor::SharedRows;
use crate::distinct::{DistinctScan, distinct_values};
use crate::error::QueryError;
use crate::find::{ParsedFind, PlannedFind, parse_find};
use crate::plan::Access;
use crate::planner::index_filters::IndexFilters;
use crate::planner::query_shape;
use crate::request::{CountRequest, ExplainRequest, ExplainedCommand, Verbosity};
use crate::scan::step::ScanCounts;
use execution::{LaterStages, drain};
use filter::shown_filter;
use stages::{ParentStage, count, index_stage, rejected_plans, root, winning_plan};
use trial::{try_all, try_winner};
use write::explain_write;

/// Like [`explain_timed`], but the times of a pipeline's stages are 0.
pub fn explain(state: &dyn ReadableState, request: ExplainRequest) -> Result<Document, QueryError> {
    explain_timed(state, request, Arc::new(|| 0))
}

/// The plan of a read and, if requested, its execution statistics.
pub fn explain_timed(
    state: &dyn ReadableState,
    request: ExplainRequest,
    stopwatch: Stopwatch,
) -> Result<Document, QueryError> {
    let verbosity = request.verbosity;
    match view_read_to_aggregate(state, request.explained)? {
        ExplainedCommand::Find(find) => explain_find(
            state,
            parse_find(state, find)?,
            ParentStage::Nothing,
            verbosity,
        ),
        ExplainedCommand::Count(count) => {
            if count.filter.is_empty() && count.hint.is_none() {
                return explain_fast_count(state, count, verbosity);
            }
            explain_find(
                state,
                parse_find(state, count.into_find())?,
                ParentStage::Count,
                verbosity,
            )
        }
        ExplainedCommand::Distinct(distinct) => {
            let path = Path::parse(distinct.key.as_str());
            let find = parse_find(state, distinct.into_find())?;
            explain_distinct(state, find, &path, verbosity)
        }
        ExplainedCommand::Write(write) => explain_write(state, &write, verbosity),
        ExplainedCommand::Aggregate(aggregate, writing) => {
            aggregate::explain(state, aggregate, writing, verbosity, stopwatch)
        }
    }
}

/// Converts a find, count or distinct on a view to the aggregation that executes it.
fn view_read_to_aggregate(
    state: &dyn ReadableState,
    explained: ExplainedCommand,
) -> Result<ExplainedCommand, QueryError> {
    Ok(match explained {
        ExplainedCommand::Find(find) if state.catalog().is_view(&find.namespace) => {
            find.check_on_view()?;
            ExplainedCommand::Aggregate(find.into_aggregate(), None)
        }
        ExplainedCommand::Count(count) if state.catalog().is_view(&count.namespace) => {
            ExplainedCommand::Aggregate(crate::find_entry::count_pipeline(state, count)?.0, None)
        }
        ExplainedCommand::Distinct(distinct) if state.catalog().is_view(&distinct.namespace) => {
            ExplainedCommand::Aggregate(distinct.into_find().into_aggregate(), None)
        }
        other => other,
    })
}

fn explain_find(
    state: &dyn ReadableState,
    find: ParsedFind,
    above: ParentStage,
    verbosity: Verbosity,
) -> Result<Document, QueryError> {
    let find = match above {
        ParentStage::Count => find.needing([]),
        ParentStage::Nothing => find,
    };
    explain_planned(state, find.plan_afresh(state)?, above, verbosity, None)
}

/// `later` runs on the rows, if the plan is executed.
fn explain_planned(
    state: &dyn ReadableState,
    mut planned: PlannedFind,
    above: ParentStage,
    verbosity: Verbosity,
    later: Option<&mut LaterStages<'_>>,
) -> Result<Document, QueryError> {
    let counts_entries = above == ParentStage::Count && planned.plan.covers_filter;
    let express = stages::express_stage(&planned).filter(|_| above == ParentStage::Nothing);
    if express.is_some() {
        // The express path considers no other plans.
        planned.plan.rejected.clear();
    }
    let winning_plan = match express {
        Some(stage) => stage,
        None => above.stage(winning_plan(&planned, counts_entries)?),
    };
    let mut explained = query_planner(&planned, &winning_plan, above)?;
    if verbosity >= Verbosity::ExecutionStats {
        let trials = match verbosity {
            Verbosity::AllPlansExecution => {
                let trial = || try_winner(state, &planned, &winning_plan, above);
                Some(try_all(state, &planned, above, trial)?)
            }
            _ => None,
        };
        let executed = if above == ParentStage::Count {
            execute_count(state, planned)?
        } else {
            execute_find(state, planned, later)?
        };
        explained.insert("executionStats", executed.describe(winning_plan, trials));
    }
    Ok(explained)
}

fn explain_distinct(
    state: &dyn ReadableState,
    find: ParsedFind,
    path: &Path,
    verbosity: Verbosity,
) -> Result<Document, QueryError> {
    let planned = find.for_distinct(path).plan_afresh(state)?;
    let scan = DistinctScan::of(&planned, path);
    let winning_plan = match &scan {
        Some(scan) => doc! {
            "stage": "PROJECTION_COVERED",
            "transformBy": { "_id": 0, path.as_str(): 1 },
            "inputStage": index_stage(&scan.0, "DISTINCT_SCAN")?,
        },
        None => winning_plan(&planned, false)?,
    };
    let mut explained = query_planner(&planned, &winning_plan, ParentStage::Nothing)?;
    if verbosity >= Verbosity::ExecutionStats {
        let trials = match (verbosity, &scan) {
            (Verbosity::AllPlansExecution, None) => {
                let trial = || try_winner(state, &planned, &winning_plan, ParentStage::Nothing);
                Some(try_all(state, &planned, ParentStage::Nothing, trial)?)
            }
            // A distinct scan returns fewer rows than the find's plans, so they are not comparable.
            (Verbosity::AllPlansExecution, Some(_)) => Some(Vec::new()),
            _ => None,
        };
        let (values, counts) = distinct_values(state, planned, scan, path)?;
        let executed = ExecutionStats {
            returned: values.count() as u64,
            counted: None,
            counts,
            used_disk: false,
        };
        explained.insert("executionStats", executed.describe(winning_plan, trials));
    }
    Ok(explained)
}

fn execute_find(
    state: &dyn ReadableState,
    planned: PlannedFind,
    later: Option<&mut LaterStages<'_>>,
) -> Result<ExecutionStats, QueryError> {
    let rows = planned.rows(state);
    let (rows, returned) = match later {
        Some(later) => later.run_on(rows)?,
        None => drain(SharedRows::new(rows), |it| it.next_input(), None)?,
    };
    let (counts, used_disk) = rows.with(|it| (it.counts(), it.has_used_disk()));
    Ok(ExecutionStats {
        returned,
        counted: None,
        counts,
        used_disk,
    })
}

fn execute_count(
    state: &dyn ReadableState,
    planned: PlannedFind,
) -> Result<ExecutionStats, QueryError> {
    let (counted, counts) = count_matches(planned, state)?;
    Ok(ExecutionStats {
        returned: 0,
        counted: Some(counted),
        counts,
        used_disk: false,
    })
}

/// The `queryPlanner` section: the winning plan and the rejected plans.
fn query_planner(
    planned: &PlannedFind,
    winning_plan: &Document,
    above: ParentStage,
) -> Result<Document, QueryError> {
    let collection = planned.collection.as_ref();
    let allowed = collection.and_then(|it| IndexFilters::allowed(it, planned.find.shape()));
    let mut planner = doc! {
        "namespace": planned.find.namespace.to_string(),
        "indexFilterSet": allowed.is_some(),
        "parsedQuery": shown_filter(&planned.find)?,
    };
    // There is no plan selection for a missing collection or an `_id` lookup.
    if planned.collection.is_some() && !matches!(planned.plan.access, Access::Id(_)) {
        let shape = planned.find.shape().encode();
        let shape_hash = query_shape::hash(&shape);
        let key = query_shape::cache_key(shape, planned.plan.index_ids());
        planner.insert("queryHash", shape_hash.as_str());
        planner.insert("planCacheShapeHash", shape_hash);
        planner.insert("planCacheKey", query_shape::hash(&key));
    }
    planner.insert("winningPlan", root(winning_plan.clone()));
    planner.insert("rejectedPlans", rejected_plans(planned, above)?);
    Ok(doc! { "explainVersion": "1", "queryPlanner": planner })
}

/// The statistics of one execution of a plan.
struct ExecutionStats {
    pub returned: u64,
    pub counted: Option<u64>,
    pub counts: ScanCounts,
    pub used_disk: bool,
}

impl ExecutionStats {
    fn describe(&self, winning_plan: Document, trials: Option<Vec<Bson>>) -> Document {
        let mut stages = winning_plan;
        self.fill(&mut stages);
        stages.insert("nReturned", count(self.returned));
        if let Some(counted) = self.counted {
            stages.insert("nCounted", count(counted));
        }
        let mut statistics = self.totals(self.returned);
        statistics.insert("executionStages", root(stages));
        if let Some(trials) = trials {
            statistics.insert("allPlansExecution", trials);
        }
        statistics
    }

    /// The top-level fields of `executionStats`.
    pub fn totals(&self, returned: u64) -> Document {
        doc! {
            "executionSuccess": true,
            "nReturned": count(returned),
            "totalKeysExamined": count(self.counts.keys),
            "totalDocsExamined": count(self.counts.documents),
        }
    }

    /// Adds the available execution statistics to each stage.
    pub fn fill(&self, stage: &mut Document) {
        let (keys, documents) = (self.counts.keys, self.counts.documents);
        let name = stage.get_str("stage").unwrap_or_default().to_owned();
        let returned = match name.as_str() {
            "IXSCAN" | "COUNT_SCAN" | "DISTINCT_SCAN" => {
                stage.insert("keysExamined", count(keys));
                keys
            }
            "IDHACK" | "EXPRESS_IXSCAN" => {
                stage.insert("keysExamined", count(keys));
                self.counts.matched
            }
            "FETCH" | "COLLSCAN" | "TEXT_MATCH" => self.counts.matched,
            _ => self.returned,
        };
        if matches!(
            name.as_str(),
            "FETCH" | "COLLSCAN" | "IDHACK" | "EXPRESS_IXSCAN"
        ) {
            stage.insert("docsExamined", count(documents));
        }
        stage.insert("nReturned", count(returned));
        if name == "SORT" {
            stage.insert("usedDisk", self.used_disk);
        }
        if let Ok(input) = stage.get_document_mut("inputStage") {
            self.fill(input);
        }
    }
}

fn explain_fast_count(
    state: &dyn ReadableState,
    request: CountRequest,
    verbosity: Verbosity,
) -> Result<Document, QueryError> {
    let winning_plan = doc! { "stage": "RECORD_STORE_FAST_COUNT" };
    let mut explained = doc! {
        "explainVersion": "1",
        "queryPlanner": {
            "namespace": request.namespace.to_string(),
            "indexFilterSet": false,
            "winningPlan": root(winning_plan.clone()),
            "rejectedPlans": [],
        },
    };
    if verbosity >= Verbosity::ExecutionStats {
        let executed = ExecutionStats {
            returned: 0,
            counted: Some(crate::count(state, request)?),
            counts: ScanCounts::default(),
            used_disk: false,
        };
        let trials = (verbosity == Verbosity::AllPlansExecution).then(Vec::new);
        explained.insert("executionStats", executed.describe(winning_plan, trials));
    }
    Ok(explained)
}
