//! `explain` for the access paths that replace the leading find of a pipeline (`Shortcut`).

use bson::{Document, doc};
use state_machine::ReadableState;

use super::execution::{LaterStages, drain};
use super::filter::shown_filter;
use super::stages::{ParentStage, index_stage};
use super::{ExecutionStats, explain_planned, query_planner};
use crate::error::QueryError;
use crate::find::PlannedFind;
use crate::group_scan::GroupRows;
use crate::pipeline_input::Shortcut;
use crate::request::Verbosity;
use crate::sample_scan::SampleRows;
use crate::scan::step::ScanCounts;

/// The `$cursor` stage of a pipeline that takes `shortcut` instead of `planned`.
pub(super) fn explain(
    state: &dyn ReadableState,
    planned: PlannedFind,
    shortcut: Shortcut,
    verbosity: Verbosity,
    later: Option<&mut LaterStages<'_>>,
) -> Result<Document, QueryError> {
    let winning_plan = match &shortcut {
        // A column scan examines the same measurements as the find that it replaces.
        Shortcut::Columns(_) => {
            return explain_planned(state, planned, ParentStage::Nothing, verbosity, later);
        }
        Shortcut::Sample(_) => doc! { "stage": "MULTI_ITERATOR" },
        Shortcut::Groups(groups) => {
            let mut stage = match planned.plan.covering {
                Some(_) => doc! { "stage": "PROJECTION_COVERED" },
                None => doc! { "stage": "FETCH" },
            };
            if !planned.plan.covers_filter {
                stage.insert("filter", shown_filter(&planned.find)?);
            }
            stage.insert("inputStage", index_stage(&groups.scan, "DISTINCT_SCAN")?);
            stage
        }
    };
    let mut explained = query_planner(&planned, &winning_plan, ParentStage::Nothing)?;
    if verbosity >= Verbosity::ExecutionStats {
        let counts = execute(state, planned, shortcut, later)?;
        let executed = ExecutionStats {
            returned: counts.matched,
            counted: None,
            counts,
            used_disk: false,
        };
        // The rejected plans return all rows and the shortcut does not, so trial runs would not be
        // comparable.
        let trials = (verbosity == Verbosity::AllPlansExecution).then(Vec::new);
        explained.insert("executionStats", executed.describe(winning_plan, trials));
    }
    Ok(explained)
}

fn execute(
    state: &dyn ReadableState,
    planned: PlannedFind,
    shortcut: Shortcut,
    later: Option<&mut LaterStages<'_>>,
) -> Result<ScanCounts, QueryError> {
    Ok(match shortcut {
        Shortcut::Groups(groups) => drain(groups.rows(planned, state), GroupRows::next_row, later)?
            .0
            .counts(),
        Shortcut::Columns(plan) => plan.rows(planned, state).count()?.1,
        Shortcut::Sample(rows) => drain(*rows, SampleRows::next_row, later)?.0.counts(),
    })
}
