//! Trial runs for `explain` with `allPlansExecution`: each plan runs until it has returned its
//! first rows, or has taken a bounded number of steps (MongoDB's `works`). The results are only
//! reported and do not affect plan selection.

use bson::{Bson, Document, doc};
use state_machine::ReadableState;

use super::ExecutionStats;
use super::stages::{ParentStage, count, rejected_plans, root};
use crate::error::QueryError;
use crate::find::PlannedFind;
use crate::plan::Access;
use crate::plan::covering::Covering;
use crate::scan::Scan;
use crate::scan::step::{ScanCounts, ScanStep};

/// Maximum keys and documents that one plan examines.
const WORKS_MAX: u64 = 10_000;
/// A trial ends after this many rows.
const RESULTS_MAX: u64 = 101;

/// The result of a trial run.
#[derive(Debug, Clone, Copy, Default)]
struct Trial {
    counts: ScanCounts,
    returned: u64,
    works: u64,
    /// Whether the plan reached EOF.
    ended: bool,
}

impl Trial {
    /// Runs the find over `access`. A blocking sort returns rows only after the scan has finished.
    fn run(
        state: &dyn ReadableState,
        planned: &PlannedFind,
        access: &Access,
        must_sort: bool,
        covering: Option<Covering>,
    ) -> Result<Trial, QueryError> {
        let find = &planned.find;
        let mut scan = Scan::new(
            state,
            planned.collection.as_ref().map_or(0, |found| found.id),
            access.clone(),
            find.sort.as_ref(),
            &find.resources,
            find.filter.clone(),
            find.interrupt.clone(),
        )
        .covered_by(covering);
        let wanted = find
            .limit
            .map_or(RESULTS_MAX, |limit| limit.min(RESULTS_MAX));
        let given = |matched: u64| matched.saturating_sub(find.skip).min(wanted);
        let mut trial = Trial::default();
        while trial.works < WORKS_MAX {
            if !must_sort && given(scan.counts.matched) == wanted {
                // Reaching the find's limit counts as EOF; reaching `RESULTS_MAX` does not.
                trial.ended = find.limit == Some(wanted);
                break;
            }
            trial.works += 1;
            if let ScanStep::End = scan.advance()? {
                trial.ended = true;
                break;
            }
        }
        trial.counts = scan.counts;
        if trial.ended || !must_sort {
            trial.returned = given(trial.counts.matched);
        }
        if must_sort && trial.ended {
            trial.works += trial.returned;
            let all = trial.counts.matched.saturating_sub(find.skip);
            trial.ended = all <= trial.returned || find.limit == Some(trial.returned);
        }
        Ok(trial)
    }

    /// Adjusts the result for a parent count stage, which returns no rows.
    fn below(self, above: ParentStage) -> Trial {
        match above {
            ParentStage::Count => Trial {
                returned: 0,
                ..self
            },
            _ => self,
        }
    }

    /// Runs a count over the winning plan, which covers the filter, so no documents are fetched.
    fn count(state: &dyn ReadableState, planned: &PlannedFind) -> Result<Trial, QueryError> {
        let find = &planned.find;
        let mut scan = Scan::new(
            state,
            planned.collection.as_ref().map_or(0, |found| found.id),
            planned.plan.access.clone(),
            None,
            &find.resources,
            find.filter.clone(),
            find.interrupt.clone(),
        );
        let counted = scan.count_entries(WORKS_MAX)?;
        Ok(Trial {
            counts: scan.counts,
            returned: 0,
            works: scan.counts.keys,
            ended: counted < WORKS_MAX,
        })
    }
}

/// The trial results of all plans, the winner first; empty if there was only one plan.
pub(crate) fn try_all(
    state: &dyn ReadableState,
    planned: &PlannedFind,
    above: ParentStage,
    winner: impl FnOnce() -> Result<Document, QueryError>,
) -> Result<Vec<Bson>, QueryError> {
    let rejected = &planned.plan.rejected;
    if rejected.is_empty() {
        return Ok(Vec::new());
    }
    let mut trials = vec![Bson::Document(winner()?)];
    for ((access, must_sort), tree) in rejected.iter().zip(rejected_plans(planned, above)?) {
        let trial = Trial::run(state, planned, access, *must_sort, None)?.below(above);
        trials.push(Bson::Document(describe(trial, tree)));
    }
    Ok(trials)
}

pub(crate) fn try_winner(
    state: &dyn ReadableState,
    planned: &PlannedFind,
    winning_plan: &Document,
    above: ParentStage,
) -> Result<Document, QueryError> {
    let plan = &planned.plan;
    let trial = match above == ParentStage::Count && plan.covers_filter {
        true => Trial::count(state, planned)?,
        false => {
            let covering = plan.covering.clone();
            Trial::run(state, planned, &plan.access, plan.must_sort, covering)?.below(above)
        }
    };
    Ok(describe(trial, winning_plan.clone()))
}

/// One element of `allPlansExecution`.
fn describe(trial: Trial, mut stages: Document) -> Document {
    let executed = ExecutionStats {
        returned: trial.returned,
        counted: None,
        counts: trial.counts,
        used_disk: false,
    };
    executed.fill(&mut stages);
    stages.insert("works", count(trial.works));
    stages.insert("advanced", count(trial.returned));
    let needed = trial
        .works
        .saturating_sub(trial.returned + u64::from(trial.ended));
    stages.insert("needTime", count(needed));
    stages.insert("isEOF", i32::from(trial.ended));
    doc! {
        "nReturned": count(trial.returned),
        "totalKeysExamined": count(trial.counts.keys),
        "totalDocsExamined": count(trial.counts.documents),
        "executionStages": root(stages),
    }
}
