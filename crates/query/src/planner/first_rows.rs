//! Prefers an index that provides the order to a blocking sort, if the first rows are wanted early
//! although the query has no limit of its own.

use query_language::aggregation::Consumption;
use state_machine::ReadableState;
use state_machine::catalog::CollectionEntry;

use super::key_count::KeyCount;
use super::requirements::Requirements;
use super::{choice, selectivity};
use crate::error::QueryError;
use crate::plan::conjunction::Conjunction;
use crate::plan::{Access, Plan};

/// The default size of a cursor's first batch.
const FIRST_BATCH_ROWS: u64 = 101;
/// Sorting fewer rows costs little more than a second choice of the plan.
const SORTED_KEYS_MIN: u64 = 500;
/// Sorting a document costs about as much as fetching it. So an ordered scan is no slower, even if it
/// is read to its end, unless it fetches more than this many times the documents.
const FETCHED_FACTOR_MAX: f64 = 2.0;

/// Returns `plan`, or one that streams its rows in order.
pub(super) fn reconsider(
    state: &dyn ReadableState,
    collection: &CollectionEntry,
    conjunction: &Conjunction<'_>,
    wanted: &Requirements<'_>,
    plan: Plan,
) -> Result<Plan, QueryError> {
    let rows = match wanted.consumption {
        _ if !plan.must_sort || wanted.rows_max.is_some() => return Ok(plan),
        Consumption::Whole => return Ok(plan),
        Consumption::Streamed => FIRST_BATCH_ROWS,
        Consumption::About(rows) => rows,
    };
    let mut ordered = Vec::from_iter(plan.rejected.iter().filter(|it| !it.1).map(|it| &it.0));
    if ordered.is_empty()
        || wanted.filter_may_fail()
        || !KeyCount::sampled(state, &plan.access, wanted.interrupt).reaches(SORTED_KEYS_MIN)?
    {
        return Ok(plan);
    }
    if wanted.consumption == Consumption::Streamed {
        ordered = affordable(state, collection, wanted, &plan, ordered)?;
    }
    if ordered.is_empty() {
        return Ok(plan);
    }
    let limited = Requirements {
        rows_max: Some(wanted.skip.saturating_add(rows)),
        cached_by: None,
        ..wanted.clone()
    };
    let streaming = choice::best_plan(state, collection, conjunction, &limited)?;
    let index_ids = |it: &Access| Vec::from_iter(it.index_scans().iter().map(|it| it.index.id));
    let is_chosen = |it: &&Access| index_ids(it) == index_ids(&streaming.access);
    Ok(if !streaming.must_sort && ordered.iter().any(is_chosen) {
        streaming
    } else {
        plan
    })
}

/// Those of the `ordered` scans that may be read to their end in place of `sorted`.
fn affordable<'a>(
    state: &dyn ReadableState,
    collection: &CollectionEntry,
    wanted: &Requirements<'_>,
    sorted: &'a Plan,
    mut ordered: Vec<&'a Access>,
) -> Result<Vec<&'a Access>, QueryError> {
    if !wanted.fetches_for(sorted) {
        return Ok(Vec::new());
    }
    // Any scan is better than a sort that may fail for lack of memory.
    let fitting = wanted.resources.bytes_max() / collection.average_document_bytes().max(1);
    let (counts, keys_min) = (state.counts(&collection.namespace), fitting as u64 / 2);
    if !wanted.resources.may_spill()
        && counts.is_some_and(|it| it.documents > keys_min)
        && KeyCount::sampled(state, &sorted.access, wanted.interrupt).reaches(keys_min)?
    {
        return Ok(ordered);
    }
    // A sample does not show the keys that a scan passes over.
    let fetches_every_key = |it: &Access| it.index_scans().iter().all(|it| it.check.is_none());
    ordered.retain(|it| selectivity::is_supported(it) && fetches_every_key(it));
    if ordered.is_empty() || !selectivity::is_supported(&sorted.access) {
        return Ok(Vec::new());
    }
    let accesses = Vec::from_iter(ordered.iter().copied().chain([&sorted.access]));
    let shares = selectivity::shares(state, collection, &accesses)?.unwrap_or_default();
    let share_max = shares.last().map_or(0.0, |it| FETCHED_FACTOR_MAX * it);
    let is_cheap = |(_, share): &(&Access, f64)| share_max > 0.0 && *share <= share_max;
    Ok(ordered
        .into_iter()
        .zip(shares)
        .filter(is_cheap)
        .map(|it| it.0)
        .collect())
}
