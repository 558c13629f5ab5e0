//! `count`.

use state_machine::ReadableState;

use crate::PlanSummary;
use crate::column_rows::ColumnPlan;
use crate::find::{PlannedFind, parse_find};
use crate::find_entry::find;
use crate::request::{CountRequest, FindRequest, QueryError};
use crate::scan::parallel::Preparation;
use crate::scan::step::ScanCounts;

/// How many documents match. Without a filter this is the collection's counter, which includes
/// every write that this state shows and possibly later ones; with a filter, or in a transaction,
/// it is exact.
pub fn count(state: &dyn ReadableState, request: CountRequest) -> Result<u64, QueryError> {
    if state.catalog().is_view(&request.namespace) {
        return count_view(state, request);
    }
    let (skip, limit) = (request.skip, request.limit);
    if request.filter.is_empty() && request.hint.is_none() && state.allows_estimated_counts() {
        request.interrupt.planned(&|| PlanSummary::Counter);
        let counts = state.counts(&request.namespace);
        let documents = counts.map_or(0, |counts| counts.documents);
        let left = documents.saturating_sub(skip);
        return Ok(limit.map_or(left, |limit| left.min(limit)));
    }
    let planned = parse_find(state, request.into_find())?
        .needing([])
        .plan(state)?;
    let planned = planned.announced_for_count();
    Ok(count_matches(planned, state)?.0)
}

fn count_view(state: &dyn ReadableState, request: CountRequest) -> Result<u64, QueryError> {
    let mut count = 0;
    for row in find(state, request.into_find())? {
        row?;
        count += 1;
    }
    Ok(count)
}

impl CountRequest {
    /// The find whose rows are counted.
    pub(crate) fn into_find(self) -> FindRequest {
        FindRequest {
            skip: self.skip,
            limit: self.limit,
            hint: self.hint,
            context: self.context,
            interrupt: self.interrupt,
            ..FindRequest::new(self.namespace, self.filter)
        }
    }
}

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
    scan.is_count = true;
    let matches = if covered {
        scan.count_entries(wanted)?
    } else {
        scan.allow_workers(|| Preparation::for_fields([]), &resources);
        let mut matches = 0;
        while matches < wanted && scan.next().transpose()?.is_some() {
            matches += 1;
        }
        matches
    };
    Ok((matches.saturating_sub(skip), scan.counts))
}
