//! The entry points of `find` and `count`, which run as pipelines on a view.

use bson::rawdoc;
use document::number::Numeric;
use document::raw;
use query_language::aggregation::STAGES_MAX;
use state_machine::ReadableState;

use crate::aggregate::aggregate;
use crate::count::count_matches;
use crate::cursor::FindCursor;
use crate::error::QueryError;
use crate::find::{by_id, parse_find};
use crate::plan_summary::PlanSummary;
use crate::request::{AggregateRequest, CountRequest, FindRequest};

const COUNT_FIELD: &str = "count";

/// Starts a find. A missing collection reads as empty. An invalid request fails immediately; errors
/// that depend on the data are returned by the cursor.
pub fn find(state: &dyn ReadableState, request: FindRequest) -> Result<FindCursor, QueryError> {
    if let Some(collection) = state.catalog().collection(&request.namespace) {
        if collection.is_view() {
            request.check_on_view()?;
            return aggregate(state, request.into_aggregate());
        }
        if let Some(cursor) = by_id::read(state, collection, &request) {
            return Ok(cursor);
        }
    }
    let planned = parse_find(state, request)?.plan(state)?.announced();
    Ok(FindCursor::of_find(planned.rows(state)))
}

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
    let (request, is_counted) = count_pipeline(state, request)?;
    let mut count = 0;
    for row in aggregate(state, request)? {
        let row = row?;
        let counted = raw::field(&row, COUNT_FIELD).filter(|_| is_counted);
        let counted = counted.and_then(Numeric::of).and_then(Numeric::as_whole);
        count += counted.map_or(1, i64::unsigned_abs);
    }
    Ok(count)
}

/// The pipeline for the count of a view, and whether it had room for a final `$count`.
pub(crate) fn count_pipeline(
    state: &dyn ReadableState,
    request: CountRequest,
) -> Result<(AggregateRequest, bool), QueryError> {
    let mut request = request.into_find().into_aggregate();
    let view = state.catalog().resolve_view(&request.namespace)?;
    let stages = view.iter().map(|it| &it.1).chain([&request.pipeline]);
    let has_room = stages.flat_map(|it| raw::members(it)).count() < STAGES_MAX;
    if has_room {
        request.pipeline.push(rawdoc! { "$count": COUNT_FIELD });
    }
    Ok((request, has_room))
}
