//! Index selection through the plan cache. The index cached for a query shape is probed first (see
//! `probe`), and the other candidates are not probed as long as it performs about as well as
//! before. Only plans that won a probe are cached, so validating a hit costs a few keys. `explain`
//! neither reads nor updates the cache.

use bson::RawDocumentBuf;
use bson::raw::cstr;
use document::key_encoding::Direction;
use state_machine::ReadableState;
use state_machine::catalog::CollectionEntry;

use super::candidate::Candidate;
use super::plan_cache::{CachedPlan, PlanCache};
use super::probe;
use super::query_shape::{self, QueryShape};
use super::requirements::Requirements;
use crate::error::QueryError;

/// A cached plan is evicted when its key count grows by more than this factor.
const GROWTH_MAX: u64 = 10;

/// Moves the best candidate to the front. Returns whether it is known to have few keys.
pub(crate) fn prefer_best(
    state: &dyn ReadableState,
    collection: &CollectionEntry,
    wanted: &Requirements<'_>,
    candidates: &mut [Candidate],
) -> Result<bool, QueryError> {
    let Some(shape) = &wanted.cached_by else {
        let shortest = probe::prefer_shortest(state, candidates)?;
        return Ok(shortest.is_some());
    };
    let cache = PlanCache::of(collection);
    let shape_key = shape.encode();
    let shape_bytes = shape_key.len();
    let indexes = candidates.iter().map(|candidate| candidate.scan.index.id);
    let key = query_shape::cache_key(shape_key, indexes.collect());
    if let Some((index_id, keys)) = cache.best(&key) {
        let most = keys.max(1).saturating_mul(GROWTH_MAX);
        let is_it = |one: &Candidate| one.scan.index.id == index_id && one.is_bounded();
        // A multikey index may have several candidates, one per conjunct, so try each.
        for position in 0..candidates.len() {
            if is_it(&candidates[position])
                && probe::ends_within(state, &candidates[position], most)?
            {
                candidates[..=position].rotate_right(1);
                return Ok(true);
            }
        }
        cache.forget(&key);
    }
    let shortest = probe::prefer_shortest(state, candidates)?;
    if let Some(keys) = shortest {
        let plan = CachedPlan {
            index_id: candidates[0].scan.index.id,
            keys,
            shape_hash: query_shape::hash(&key[..shape_bytes]),
            key_hash: query_shape::hash(&key),
            created_from: created_from(shape),
        };
        cache.remember(key, shape_bytes, plan);
    }
    Ok(shortest.is_some())
}

fn created_from(shape: &QueryShape<'_>) -> RawDocumentBuf {
    let mut sort = RawDocumentBuf::new();
    for field in shape.sort.iter().flat_map(|sort| sort.fields()) {
        let sign = match field.direction {
            Direction::Ascending => 1i32,
            Direction::Descending => -1,
        };
        if let Ok(path) = bson::raw::CString::try_from(field.path.as_str()) {
            sort.append(path, sign);
        }
    }
    let mut query = RawDocumentBuf::new();
    query.append(cstr!("query"), shape.filter);
    query.append(cstr!("sort"), sort);
    query.append(cstr!("projection"), shape.projection);
    if let Some(collation) = shape.collation {
        query.append(cstr!("collation"), collation.document());
    }
    query
}
