//! Chooses how to read much or all of a large collection.
//!
//! A collection scan replaces an index that would fetch a large share of the documents, or a small
//! share if its vectors are cached (`vector_cost`). An index that covers the query replaces a
//! collection scan. Both change the order of the rows.
//! Applications rely on the order that MongoDB's plan gives, even without a sort, so a plan is
//! replaced only if the consumer ignores the order, or if MongoDB's order is arbitrary too. The
//! exception is a partial index that would be read whole.

use state_machine::ReadableState;
use state_machine::catalog::{CollectionEntry, IndexEntry};

use super::candidate::Candidate;
use super::key_count::KeyCount;
use super::requirements::{Requirements, collection_scan};
use super::selectivity;
use super::vector_cost::{self, DOCUMENTS_MIN};
use crate::error::QueryError;
use crate::plan::bounds;
use crate::plan::conjunction::Conjunction;
use crate::plan::{Access, IndexScan, Plan};
use crate::request::ScanDirection;
use crate::scan::entries::Entries;
use crate::scan::step::ScanStep;

/// Fetching a larger share of the documents costs more than scanning all of them.
const FETCHED_SHARE_MAX: f64 = 0.4;
/// A scan is sampled only if it has this many keys, or a quarter as many as there are documents.
const LONG_SCAN_KEYS: u64 = 4_000;
/// The number of entries from which the rows of a covering index are judged.
const PROBED_ENTRIES: usize = 16;
/// Building a row from an index entry costs about as much as scanning a document of this many
/// times the entry's size.
const DOCUMENT_BYTES_PER_ENTRY_BYTE: usize = 8;

/// Returns `plan`, or a cheaper one that reads the whole collection or a whole index.
pub(super) fn reconsider(
    state: &dyn ReadableState,
    collection: &CollectionEntry,
    conjunction: &Conjunction<'_>,
    wanted: &Requirements<'_>,
    mut plan: Plan,
) -> Result<Plan, QueryError> {
    if is_scan_cheaper(state, collection, conjunction, wanted, &plan)? {
        plan.rejected.insert(0, (plan.access, plan.must_sort));
        plan = Plan {
            rejected: plan.rejected,
            ..collection_scan(wanted, ScanDirection::Forward)
        };
    }
    if matches!(plan.access, Access::Collection(_))
        && wanted.ignores_order
        && wanted.needed.is_some()
        && is_large(state, collection)
        // A scan on vectors that has beaten part of an index must not give way to a whole one.
        && (plan.rejected.is_empty() || !vector_cost::fits_cache(state, collection))
        && let Some(covered) = covering_scan(state, collection, conjunction, wanted)?
    {
        let rejected = plan.rejected;
        return Ok(Plan {
            rejected,
            ..covered
        });
    }
    Ok(plan)
}

/// Whether a collection scan, of documents or of vectors, should replace `plan`.
fn is_scan_cheaper(
    state: &dyn ReadableState,
    collection: &CollectionEntry,
    conjunction: &Conjunction<'_>,
    wanted: &Requirements<'_>,
    plan: &Plan,
) -> Result<bool, QueryError> {
    let by_documents = may_be_replaced(plan, conjunction, wanted);
    let by_vectors = vector_cost::applies(state, collection, wanted, plan);
    if !(by_documents || by_vectors) || !is_large(state, collection) {
        return Ok(false);
    }
    let mut count = KeyCount::sampled(state, &plan.access, wanted.interrupt);
    if by_vectors
        && count.reaches(vector_cost::KEYS_MIN)?
        && vector_cost::beats(state, collection, wanted, plan)?
    {
        return Ok(true);
    }
    Ok(by_documents
        && count.reaches(LONG_SCAN_KEYS.min(documents(state, collection) / 4))?
        && selectivity::shares(state, collection, &[&plan.access])?
            .is_some_and(|it| it[0] > FETCHED_SHARE_MAX))
}

fn documents(state: &dyn ReadableState, collection: &CollectionEntry) -> u64 {
    state
        .counts(&collection.namespace)
        .map_or(0, |it| it.documents)
}

fn is_large(state: &dyn ReadableState, collection: &CollectionEntry) -> bool {
    collection.time_series().is_none() && documents(state, collection) >= DOCUMENTS_MIN
}

/// Whether `plan` fetches all documents within its bounds, in an order that nothing relies on.
fn may_be_replaced(plan: &Plan, conjunction: &Conjunction<'_>, wanted: &Requirements<'_>) -> bool {
    let is_inferred = |scan: &IndexScan| {
        let on_index = |path: &str| scan.index.fields.iter().any(|it| it.0.as_str() == path);
        let mut used = conjunction.bounds.iter().filter(|it| on_index(&it.path));
        used.clone().next().is_some() && used.all(|it| it.is_inferred)
    };
    // A branch that is sorted by its keys fetches few documents, however long it is.
    let fetches_range = || {
        let sort = wanted.sort.zip(wanted.rows_max).filter(|_| plan.must_sort);
        let are_keyed = sort.and_then(|(sort, keep)| {
            crate::scan::key_sort::keyed_branches(plan, sort, keep, wanted.collation)
        });
        let mut scans = plan.access.index_scans().iter().enumerate();
        scans.any(|(at, scan)| {
            are_keyed.as_ref().is_none_or(|it| !it[at]) && !bounds::are_points(&scan.bounds[0])
        })
    };
    let is_order_free = match &plan.access {
        // A partial index that is read whole saves nothing unless it omits most documents.
        Access::Index(scan)
            if scan.index.partial.is_some() && !bounds::is_selective(&scan.bounds[0]) =>
        {
            true
        }
        Access::Index(scan) => !scan.index.is_id() && (wanted.ignores_order || is_inferred(scan)),
        // A union of lookups is common and rarely long, so it is not worth a probe.
        Access::Union(union) => {
            wanted.ignores_order || fetches_range() || union.branches.iter().all(is_inferred)
        }
        _ => false,
    };
    // With a limit, the scan may stop early, or fetch only the documents that sort first.
    let fetches_all = match wanted.rows_max {
        Some(_) => plan.must_sort && !plan.covers_filter,
        None => plan.must_sort || !wanted.wants_order(),
    };
    is_order_free
        && fetches_all
        && wanted.fetches_for(plan)
        && wanted.group_ends.is_none()
        && !wanted.filter_may_fail()
        && selectivity::is_supported(&plan.access)
}

/// The scan of the covering index with the fewest fields, if that is cheaper than the collection.
fn covering_scan(
    state: &dyn ReadableState,
    collection: &CollectionEntry,
    conjunction: &Conjunction<'_>,
    wanted: &Requirements<'_>,
) -> Result<Option<Plan>, QueryError> {
    let indexes = collection.ready_indexes();
    let indexes: Vec<_> = indexes
        .filter(|it| !it.hidden && wanted.allows(it))
        .collect();
    // An index that begins with a group key can replace the collection scan by a `DISTINCT_SCAN`,
    // which no other index may displace.
    let keys = wanted.group_ends.map_or(&[][..], |it| &it.keys);
    let has_runs = |index: &IndexEntry| keys.iter().any(|it| it == index.fields[0].0.as_str());
    let needs_runs = indexes.iter().any(|it| has_runs(it));
    // Documents that fit the cache are scanned in parallel, and from then on as vectors.
    if !needs_runs && vector_cost::fits_cache(state, collection) {
        return Ok(None);
    }
    let best = indexes
        .into_iter()
        .filter(|it| it.has_types() && !it.multikey && (!needs_runs || has_runs(it)))
        .map(|it| {
            Candidate::new(collection, it, conjunction, None).covering(collection.layout, wanted)
        })
        .filter(|it| it.is_sound() && it.covering.is_some())
        .min_by_key(|it| it.scan.index.fields.len());
    let Some((best, covering)) = best
        .as_ref()
        .and_then(|it| Some((it, it.covering.as_ref()?)))
    else {
        return Ok(None);
    };
    let (mut entries, mut bytes) = (Entries::new(best.scan.clone(), None), 0);
    for _ in 0..PROBED_ENTRIES {
        if let ScanStep::Item((key, value)) = entries.next(state)? {
            if covering.untested_row(&key, &value).is_none() {
                return Ok(None);
            }
            bytes += key.len();
        }
    }
    let is_smaller = bytes * DOCUMENT_BYTES_PER_ENTRY_BYTE
        <= PROBED_ENTRIES * collection.average_document_bytes();
    Ok(is_smaller.then(|| best.clone().into_plan(wanted)))
}
