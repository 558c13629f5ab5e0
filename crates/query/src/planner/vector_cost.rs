//! Costs index scans against a collection scan on cached vectors, which is cheaper once they select
//! a few percent of the documents.
//!
//! Only vectors that are in the cache count as cheap. Extracting the others would make the next
//! executions slower than the index, for a gain that only a frequent query gets.
//!
//! Costs are rough times in nanoseconds, with all blocks in memory.

use state_machine::catalog::CollectionEntry;
use state_machine::{Layout, ReadableState};

use super::key_count::KeyCount;
use super::requirements::Requirements;
use super::selectivity;
use crate::error::QueryError;
use crate::plan::{Access, IndexScan, Plan};
use crate::request::ScanDirection;
use crate::scan::segments::survey::Survey;

/// In a smaller collection, the choice would cost much of what it can save.
pub(super) const DOCUMENTS_MIN: u64 = 4_000;
/// The same for a shorter index scan.
pub(super) const KEYS_MIN: u64 = 256;
/// An index that selects fewer than one in this many documents is always kept. That bounds the loss
/// if the scan has to read documents after all.
const SELECTIVITY_MAX: u64 = 64;
/// A document whose filter runs in kernels.
const VECTOR_ROW_COST: u64 = 5;
/// A value that the filter tests singly.
const SINGLE_TEST_COST: u64 = 100;
/// A row that is built from an index entry.
const COVERED_ROW_COST: u64 = 250;
/// Finding the document of an index entry.
const FETCH_COST: u64 = 300;
/// Reading the fields of a document costs this, and one more for each `BYTES_PER_COST`.
const DOCUMENT_COST: u64 = 150;
const BYTES_PER_COST: u64 = 4;

/// Whether a scan on vectors may stand in for `plan`. Reads nothing.
pub(super) fn applies(
    state: &dyn ReadableState,
    collection: &CollectionEntry,
    wanted: &Requirements<'_>,
    plan: &Plan,
) -> bool {
    if wanted.batch_program.is_none() {
        return false;
    }
    // Equal keys are ordered by record id, as the collection is.
    let keeps_order = matches!(&plan.access, Access::Index(it)
        if it.ranges.len() == 1 && it.has_whole_keys() && it.direction == ScanDirection::Forward);
    // A `DISTINCT_SCAN` may skip most keys.
    let has_runs = |scan: &IndexScan| {
        let is_indexed = |key: &String| scan.index.fields.iter().any(|it| it.0.as_str() == key);
        wanted
            .group_ends
            .is_some_and(|it| it.keys.iter().all(is_indexed))
    };
    let scans = plan.access.index_scans();
    (wanted.ignores_order || keeps_order)
        && (wanted.skip, wanted.rows_max, wanted.wants_order()) == (0, None, false)
        && !scans.is_empty()
        && !scans.iter().any(has_runs)
        // Keys are counted about as fast as vectors are.
        && !(plan.covers_filter && wanted.is_count())
        && fits_cache(state, collection)
        && state.counts(&collection.namespace).is_some_and(|it| it.documents >= DOCUMENTS_MIN)
        && selectivity::is_supported(&plan.access)
        && !wanted.filter_may_fail()
}

/// Whether the collection can have vectors, and reading all its documents would not flush the cache.
pub(super) fn fits_cache(state: &dyn ReadableState, collection: &CollectionEntry) -> bool {
    let bytes = state.counts(&collection.namespace).map_or(0, |it| it.bytes);
    matches!(collection.layout, Layout::RecordId { .. })
        && state
            .derived_cache()
            .is_some_and(|it| bytes <= it.capacity_bytes())
}

/// Whether the scan is cheaper than each of `plans`, which makes their trial runs unnecessary.
pub(super) fn beats_all(
    state: &dyn ReadableState,
    collection: &CollectionEntry,
    wanted: &Requirements<'_>,
    plans: &[Plan],
) -> Result<bool, QueryError> {
    let plans = plans
        .iter()
        .filter(|it| !matches!(it.access, Access::Collection(_)));
    if !plans
        .clone()
        .all(|it| applies(state, collection, wanted, it))
    {
        return Ok(false);
    }
    for plan in plans.clone() {
        if !KeyCount::sampled(state, &plan.access, wanted.interrupt).reaches(KEYS_MIN)? {
            return Ok(false);
        }
    }
    let comparison = Comparison::of(state, collection, wanted, plans)?;
    comparison.map_or(Ok(false), |mut it| it.favors_scan())
}

/// Whether the scan is cheaper than the chosen `plan`, to which it [applies].
pub(super) fn beats(
    state: &dyn ReadableState,
    collection: &CollectionEntry,
    wanted: &Requirements<'_>,
    plan: &Plan,
) -> Result<bool, QueryError> {
    let comparison = Comparison::of(state, collection, wanted, [plan])?;
    comparison.map_or(Ok(false), |mut it| it.favors_scan())
}

struct Comparison<'a> {
    survey: Survey<'a>,
    /// The keys of each index plan, and its cost per key.
    rivals: Vec<(KeyCount<'a>, u64)>,
    document_cost: u64,
}

impl<'a> Comparison<'a> {
    /// `None` if a plan is selective, or the query cannot run on vectors.
    fn of(
        state: &'a dyn ReadableState,
        collection: &CollectionEntry,
        wanted: &Requirements<'a>,
        plans: impl IntoIterator<Item = &'a Plan>,
    ) -> Result<Option<Self>, QueryError> {
        let documents = state
            .counts(&collection.namespace)
            .map_or(0, |it| it.documents);
        let document_cost =
            DOCUMENT_COST + collection.average_document_bytes() as u64 / BYTES_PER_COST;
        let rival = |plan: &'a Plan| {
            let key_cost = if wanted.fetches_for(plan) {
                FETCH_COST + document_cost
            } else {
                COVERED_ROW_COST
            };
            (
                KeyCount::new(state, &plan.access, wanted.interrupt),
                key_cost,
            )
        };
        let mut rivals = Vec::from_iter(plans.into_iter().map(rival));
        // The counts advance together, so that none gets far beyond the shortest plan.
        let (mut keys, keys_min) = (0, documents / SELECTIVITY_MAX);
        while keys < keys_min {
            keys = keys_min.min(2 * keys + KEYS_MIN);
            for (count, _) in &mut rivals {
                if !count.reaches(keys)? {
                    return Ok(None);
                }
            }
        }
        let survey = wanted.compile().and_then(|program| {
            Survey::of(
                state,
                collection,
                program,
                wanted.resources,
                wanted.interrupt,
            )
        });
        Ok(survey.map(|survey| Comparison {
            survey,
            rivals,
            document_cost,
        }))
    }

    fn favors_scan(&mut self) -> Result<bool, QueryError> {
        let uncached = self.survey.uncached_documents();
        if 2 * uncached > self.survey.documents() {
            return Ok(false);
        }
        let cost = scan_cost(&self.survey, uncached, self.document_cost);
        for (count, key_cost) in &mut self.rivals {
            if !count.reaches(cost / *key_cost)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// The cost of a scan that has to read `read_documents`. The stages after the filter cost the same
/// in every plan.
fn scan_cost(survey: &Survey<'_>, read_documents: u64, document_cost: u64) -> u64 {
    survey.documents() * VECTOR_ROW_COST
        + survey.single_tests * SINGLE_TEST_COST
        + read_documents * document_cost
}
