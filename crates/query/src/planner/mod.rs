//! Chooses how the documents of a find are reached.
//!
//! Candidates are the exact `_id`, every ready index, a union of index scans for the branches of a
//! disjunction, and the scan of the collection. They are ranked by what they are sure to save: the
//! whole key of a unique index, then more leading fields fixed to points, then a range, then an
//! order that makes sorting unnecessary (which goes before a range when the number of rows is
//! limited), then the scan. Where several indexes narrow the search, a few keys of each are counted
//! first, and one that is sure to be short wins: see `probe`, and `cached_choice` for when not all
//! are.

mod announcement;
pub(crate) mod bounds;
mod cached_choice;
pub(crate) mod candidate;
mod conjunction;
pub(crate) mod covering;
pub(crate) mod geo_bounds;
pub(crate) mod index_filters;
pub(crate) mod index_kind;
mod intersection;
pub(crate) mod key_limits;
pub(crate) mod near_search;
pub(crate) mod plan;
pub(crate) mod plan_cache;
mod plan_summary;
mod point_read;
mod probe;
pub(crate) mod query_shape;
pub(crate) mod requirements;
pub(crate) mod series_scan;
pub(crate) mod text_search;
pub(crate) mod time_series;

pub use index_filters::AllowedIndexes;
pub use plan_cache::{PLAN_CACHE_BYTES_MAX, PLAN_CACHE_ENTRIES_MAX};
pub use plan_summary::PlanSummary;

use std::cmp::Ordering;
use std::sync::Arc;

use document::key_encoding::Direction;
use document::{DocumentError, order};
use query_language::interruption;
use query_language::sort::SortSpec;
use state_machine::catalog::{CollectionEntry, IndexEntry};
use state_machine::{CommandError, ReadableState};

use crate::request::{Hint, QueryError, ScanDirection};
use candidate::{self as one_index, Candidate};
use conjunction::Conjunction;
use key_limits::KeyLimits;
use plan::{Access, IndexScan, IntersectionScan, Plan, UnionScan};
use requirements::Requirements;

/// What it takes to plan one branch of a disjunction, in [`interruption`]'s sense.
const STEPS_PER_BRANCH: usize = 100;

/// The plan for `wanted`. Fails for a hint that names no usable index.
pub(crate) fn choose(
    state: &dyn ReadableState,
    collection: &CollectionEntry,
    wanted: &Requirements<'_>,
) -> Result<Plan, QueryError> {
    if let Some(near) = wanted.filter.near() {
        return near_search::plan(collection, near, wanted);
    }
    if let Some(text) = wanted.filter.text() {
        return text_search::plan(collection, text, wanted);
    }
    if let Some(limits) = &wanted.limits {
        return plan_between(collection, limits, wanted);
    }
    // One that a member has in memory has no index at all.
    if let Some(plan) = plan_by_id(wanted)
        && !collection.indexes.is_empty()
        && collection.time_series().is_none()
    {
        return Ok(plan);
    }
    let conjunction = Conjunction::of_filter(wanted.filter, wanted.collation);
    match wanted.hint {
        Some(Hint::Natural(direction)) => return Ok(collection_scan(wanted, *direction)),
        // An index filter overrides the hint.
        Some(hint) if wanted.allowed_indexes.is_none() => {
            let forms = index_kind::forms(hinted_index(collection, hint)?, &conjunction);
            let index = forms.first().ok_or_else(index_kind::no_plan)?;
            let candidate = candidate(collection, index, &conjunction, wanted);
            return Ok(plan_of(candidate, &conjunction, wanted));
        }
        _ if conjunction.is_void() => return Ok(Plan::nothing()),
        _ => {}
    }
    if let Some(direction) = wanted.sort.and_then(SortSpec::natural) {
        let direction = match direction {
            Direction::Ascending => ScanDirection::Forward,
            Direction::Descending => ScanDirection::Backward,
        };
        return Ok(collection_scan(wanted, direction));
    }
    let mut candidates = candidates(collection, &conjunction, wanted);
    // A stable sort: equal ones keep the order of creation.
    candidates.sort_by(|left, right| right.compare(left, wanted.limited));
    if probe::is_a_choice(&candidates) && !candidates[0].unique_key {
        let is_short = cached_choice::prefer_best(state, collection, wanted, &mut candidates)?;
        if !is_short && let Some(scan) = intersection::worthwhile(state, &candidates)? {
            return Ok(Plan {
                rejected: rejected(candidates, wanted),
                ..plan_of_intersection(scan, wanted)
            });
        }
    }
    if !candidates.iter().any(Candidate::is_bounded)
        && let Some(plan) = union(collection, wanted)
    {
        return Ok(plan);
    }
    let mut candidates = candidates.into_iter();
    let Some(best) = candidates.next() else {
        return Ok(collection_scan(wanted, ScanDirection::Forward));
    };
    let mut plan = plan_of(best, &conjunction, wanted);
    plan.rejected = rejected(candidates, wanted);
    Ok(plan)
}

/// What would have done, too.
fn rejected(
    candidates: impl IntoIterator<Item = Candidate>,
    wanted: &Requirements<'_>,
) -> Vec<(Access, bool)> {
    let others = candidates.into_iter().map(|other| {
        let sorts = wants_order(wanted.sort) && !other.gives_order;
        (other.into_access(), sorts)
    });
    others.collect()
}

fn plan_of_intersection(scan: IntersectionScan, wanted: &Requirements<'_>) -> Plan {
    Plan {
        access: Access::Intersection(scan),
        must_sort: wants_order(wanted.sort),
        covers_filter: false,
        covering: None,
        rejected: Vec::new(),
    }
}

/// The keys between `min` and `max` of the hinted index.
fn plan_between(
    collection: &CollectionEntry,
    limits: &KeyLimits<'_>,
    wanted: &Requirements<'_>,
) -> Result<Plan, QueryError> {
    let hint = wanted.hint.ok_or_else(key_limits::without_hint)?;
    if let Hint::Natural(_) = hint {
        return Err(key_limits::of_no_index().into());
    }
    limits.check_fields()?;
    let index = hinted_index(collection, hint)?;
    let mut scan = limits.scan(collection, index)?;

    let sort = wanted
        .sort
        .filter(|sort| index.collation.as_ref() == wanted.collation && !sort.is_by_score());
    let order = sort.and_then(|sort| one_index::order_of(&scan, sort));

    if let Some(direction) = order {
        scan.direction = direction;
    }
    Ok(Plan {
        access: Access::Index(scan),
        must_sort: wants_order(wanted.sort) && order.is_none(),
        covers_filter: false,
        covering: None,
        rejected: Vec::new(),
    })
}

fn candidates(
    collection: &CollectionEntry,
    conjunction: &Conjunction<'_>,
    wanted: &Requirements<'_>,
) -> Vec<Candidate> {
    let mut candidates = Vec::new();
    for index in index_kind::usable(collection, conjunction) {
        if !wanted.allows(&index) {
            continue;
        }
        if one_index::may_be_eligible(&index, conjunction, wanted.sort) {
            candidates.push(candidate(collection, &index, conjunction, wanted));
        } else {
            let made = || candidate(collection, &index, conjunction, wanted);
            debug_assert!(!made().is_eligible(), "an index was left out");
        }
    }
    candidates.retain(Candidate::is_eligible);
    candidates
}

fn candidate(
    collection: &CollectionEntry,
    index: &Arc<IndexEntry>,
    conjunction: &Conjunction<'_>,
    wanted: &Requirements<'_>,
) -> Candidate {
    let candidate = Candidate::new(collection, index, conjunction, wanted.sort);
    match &wanted.needed {
        Some(needed) if tests_all(conjunction, wanted) => {
            candidate.covering(collection.layout, needed, wanted.sort)
        }
        _ => candidate,
    }
}

/// Whether every condition of the filter has bounds.
fn tests_all(conjunction: &Conjunction<'_>, wanted: &Requirements<'_>) -> bool {
    wanted.filter.conjunct_count() == conjunction.bounds.len()
}

/// A scan for each branch of a disjunction, if every branch has an index that narrows it.
fn union(collection: &CollectionEntry, wanted: &Requirements<'_>) -> Option<Plan> {
    let conjunctions: Vec<Conjunction<'_>> = wanted
        .filter
        .disjuncts()?
        .into_iter()
        .map(|disjunct| Conjunction::of_disjunct(disjunct, wanted.collation))
        .filter(|conjunction| !conjunction.is_void())
        .collect();
    let best_of = |conjunction: &Conjunction<'_>, ordered: bool| {
        let bounded = candidates(collection, conjunction, wanted).into_iter();
        bounded
            .filter(|candidate| candidate.is_bounded() && (candidate.gives_order || !ordered))
            .reduce(|best, next| match next.compare(&best, wanted.limited) {
                Ordering::Greater => next,
                _ => best,
            })
    };
    let all = |ordered: bool| -> Option<Vec<IndexScan>> {
        let mut branches = Vec::new();
        for conjunction in &conjunctions {
            // Without a plan the search begins, which learns at once that nobody waits for it.
            interruption::count(STEPS_PER_BRANCH).ok()?;
            match best_of(conjunction, ordered)?.into_access() {
                Access::Index(scan) => branches.push(scan),
                Access::Union(scans) if ordered => branches.extend(scans.branches),
                Access::Union(_) => return None,
                _ => {}
            }
        }
        Some(branches)
    };
    let ordered = wants_order(wanted.sort).then(|| all(true)).flatten();
    let merge = ordered.is_some();
    let branches = match ordered {
        Some(branches) => branches,
        None => all(false)?,
    };
    Some(Plan {
        access: Access::Union(UnionScan { branches, merge }),
        must_sort: wants_order(wanted.sort) && !merge,
        covers_filter: false,
        covering: None,
        rejected: Vec::new(),
    })
}

fn plan_of(
    mut candidate: Candidate,
    conjunction: &Conjunction<'_>,
    wanted: &Requirements<'_>,
) -> Plan {
    let covers_filter = candidate.bounds_all && tests_all(conjunction, wanted);
    let covering = candidate.covering.take();
    let must_sort = wants_order(wanted.sort) && !candidate.gives_order;
    let access = candidate.into_access();
    if matches!(access, Access::Nothing) {
        return Plan::nothing();
    }
    Plan {
        must_sort,
        covers_filter,
        covering,
        access,
        rejected: Vec::new(),
    }
}

/// The most frequent find of all, so nothing else is worked out before it.
fn plan_by_id(wanted: &Requirements<'_>) -> Option<Plan> {
    if wanted.hint.is_some() {
        return None;
    }
    Some(Plan {
        access: Access::Id(wanted.filter.exact_id()?.into()),
        must_sort: false,
        covers_filter: wanted.filter.conjunct_count() == 1,
        covering: None,
        rejected: Vec::new(),
    })
}

fn collection_scan(wanted: &Requirements<'_>, direction: ScanDirection) -> Plan {
    Plan {
        access: Access::Collection(direction),
        must_sort: wants_order(wanted.sort),
        covers_filter: wanted.filter.is_always_true(),
        covering: None,
        rejected: Vec::new(),
    }
}

fn wants_order(sort: Option<&SortSpec>) -> bool {
    sort.is_some_and(|sort| !sort.is_empty())
}

/// What the order by `_id` is called in a collection that was created as a clustered one.
fn clustered_name(collection: &CollectionEntry) -> Option<&str> {
    let index = collection.options.get_document("clusteredIndex").ok()?;
    index.get_str("name").ok()
}

fn hinted_index<'a>(
    collection: &'a CollectionEntry,
    hint: &Hint,
) -> Result<&'a Arc<IndexEntry>, CommandError> {
    let is_meant = |index: &&Arc<IndexEntry>| match hint {
        Hint::Name(name) => {
            index.name == *name
                || index.is_primary_key() && clustered_name(collection) == Some(name)
        }
        Hint::KeyPattern(pattern) => {
            order::compare_documents(&index.key, pattern) == Ordering::Equal
        }
        Hint::Natural(_) => false,
    };
    let usable = collection.ready_indexes().filter(|index| !index.hidden);
    let mut found = usable.filter(is_meant);
    match (found.next(), found.next()) {
        (Some(index), None) => Ok(index),
        (None, _) => Err(DocumentError::bad_value(
            "hint provided does not correspond to an existing index",
        )
        .into()),
        (Some(_), Some(_)) => Err(DocumentError::bad_value(
            "hint matched several indexes, which differ in their options: hint by index name",
        )
        .into()),
    }
}
