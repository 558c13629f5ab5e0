//! Counts the rows of a planned find, for `count` and for pipelines that only count.

use query_language::aggregation::Program;
use state_machine::ReadableState;

use crate::column_rows::ColumnPlan;
use crate::error::QueryError;
use crate::find::PlannedFind;
use crate::scan::parallel::Preparation;
use crate::scan::segments::ScanItem;
use crate::scan::step::ScanCounts;

/// Counts the rows of the find, fetching documents only if the plan requires it. Also returns the
/// scan statistics.
pub(crate) fn count_matches(
    planned: PlannedFind,
    state: &dyn ReadableState,
) -> Result<(u64, ScanCounts), QueryError> {
    let (skip, limit) = (planned.find.skip, planned.find.limit);
    let wanted = limit.map_or(u64::MAX, |limit| skip.saturating_add(limit));
    let covered = planned.plan.covers_filter;
    if let Some(plan) = ColumnPlan::of(&planned, Default::default(), state)? {
        return plan.rows(planned, state).count();
    }
    let resources = planned.find.resources.clone();
    let mut scan = planned.scan(state);
    if !covered {
        scan.allow_workers(|| Preparation::for_fields([]), &resources);
    }
    let compile = |filter: Option<&_>| Program::selecting(filter, None);
    let is_in_batches = limit.is_none() && scan.begin_batches(compile, &resources);
    let matches = if covered && !is_in_batches {
        scan.count_entries(wanted)?
    } else {
        let mut matches = 0;
        while matches < wanted {
            matches += match scan.next_item()? {
                Some(ScanItem::Row(_)) => 1,
                Some(ScanItem::Batch(batch)) => batch.rows as u64,
                None => break,
            };
        }
        matches
    };
    Ok((matches.saturating_sub(skip), scan.counts))
}
