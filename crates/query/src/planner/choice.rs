//! Chooses among the plans that could serve a filter. Each step costs more than the previous one,
//! and runs only if the choice is still open.
//!
//! 1. Indexes are ranked by their guaranteed savings: the whole key of a unique index, then more
//!    leading fields fixed to points, then a range, then an order that avoids a sort (which ranks
//!    above a range if there is a limit). The top-ranked index wins immediately if it reads only
//!    the keys of matching rows. Dominated indexes are discarded.
//! 2. If several indexes narrow the search, the first keys of each are counted, and a scan that
//!    ends within them wins (`probe`). The plan cache can shorten this step (`cached_choice`).
//! 3. The remaining indexes, unions and exclusion scans (as for `$ne`) compete in `trial_runs`.

use query_language::filter::Filter;
use state_machine::ReadableState;
use state_machine::catalog::CollectionEntry;

use super::candidate::{Candidate, dominates, is_sound, mark_dominated};
use super::requirements::{Requirements, collection_scan};
use super::trial_runs::CONTENDERS_MAX;
use super::union::Unions;
use super::{cached_choice, intersection, probe, trial_runs, union, vector_cost};
use crate::error::QueryError;
use crate::plan::conjunction::Conjunction;
use crate::plan::{Access, Plan};
use crate::request::ScanDirection;

/// The maximum branches of a union that can dominate a single index scan. With more, the union may
/// reread the same keys so often that the wider single scan is cheaper.
const DOMINATING_BRANCHES_MAX: usize = 8;

pub(super) fn best_plan(
    state: &dyn ReadableState,
    collection: &CollectionEntry,
    conjunction: &Conjunction<'_>,
    wanted: &Requirements<'_>,
) -> Result<Plan, QueryError> {
    let mut candidates = super::candidates(collection, conjunction, wanted);
    let exclusions: Vec<Candidate> = candidates.extract_if(.., |it| !it.is_eligible()).collect();
    if candidates
        .first()
        .is_some_and(|it| is_unbeatable(it, wanted))
    {
        return Ok(first_of(candidates, wanted));
    }
    mark_dominated(&mut candidates);
    let is_probed = probe::can_change_choice(&candidates);
    if is_probed && cached_choice::prefer_best(state, collection, wanted, &mut candidates)? {
        return Ok(first_of(candidates, wanted));
    }
    // `time_series` compares the chosen plan with a scan in the collection's key order, and can do
    // that only for a single index scan.
    let is_series = collection.time_series().is_some();
    let mut unions = Unions::default();
    if conjunction.has_disjunction && !is_series || !candidates.iter().any(Candidate::is_bounded) {
        unions = union::plans(state, collection, wanted)?;
    }
    let mut others = unions.narrow;
    let rivals: Vec<usize> = (0..candidates.len())
        .filter(|at| !candidates[*at].is_dominated)
        .filter(|at| {
            !others
                .iter()
                .any(|it| union_dominates(it, &candidates[*at]))
        })
        .take(CONTENDERS_MAX)
        .collect();
    let is_narrowed = rivals.iter().any(|at| candidates[*at].is_bounded());
    let favorite = match is_narrowed || others.is_empty() {
        true => 0,
        false => rivals.len(),
    };
    if rivals.is_empty() && others.is_empty() {
        if wanted.interrupt.requires_indexes()
            && unions.wide.is_empty()
            && !has_indexed_condition(collection, conjunction, wanted.filter)
        {
            super::check_scan_is_allowed(collection, wanted)?;
        }
        others.push(collection_scan(wanted, ScanDirection::Forward));
    }
    others.extend(unions.wide);
    let exclusions = exclusions.into_iter().take(CONTENDERS_MAX);
    others.extend(exclusions.map(|exclusion| exclusion.into_plan(wanted)));

    let mut winner = favorite;
    if rivals.len() + others.len() > 1 && !is_series {
        let plans = rivals
            .iter()
            .map(|at| candidates[*at].clone().into_plan(wanted));
        let plans: Vec<Plan> = plans.chain(others.iter().cloned()).collect();
        if vector_cost::beats_all(state, collection, wanted, &plans)? {
            let beaten = plans
                .into_iter()
                .filter(|it| !matches!(it.access, Access::Collection(_)));
            return Ok(Plan {
                rejected: beaten.map(|it| (it.access, it.must_sort)).collect(),
                ..collection_scan(wanted, ScanDirection::Forward)
            });
        }
        winner = trial_runs::winner(state, collection, wanted, &plans, favorite)?;
    }
    let Some(&position) = rivals.get(winner) else {
        return Ok(Plan {
            rejected: rejected(candidates, wanted),
            ..others.swap_remove(winner - rivals.len())
        });
    };
    candidates[..=position].rotate_right(1);
    if is_probed && let Some(scan) = intersection::worthwhile(state, &candidates)? {
        return Ok(Plan {
            access: Access::Intersection(scan),
            must_sort: wanted.wants_order(),
            covers_filter: false,
            covering: None,
            rejected: rejected(candidates, wanted),
        });
    }
    Ok(first_of(candidates, wanted))
}

/// Whether an index begins with a path that has a condition, even one for which the index is never
/// worth reading, such as `$exists`.
fn has_indexed_condition(
    collection: &CollectionEntry,
    conjunction: &Conjunction<'_>,
    filter: &Filter,
) -> bool {
    let is_indexed = |path: &str| {
        collection.ready_indexes().any(|index| {
            !index.hidden
                && index.kind.is_ordered()
                && is_sound(index, conjunction)
                && index.fields.first().is_some_and(|it| it.0.as_str() == path)
        })
    };
    conjunction.bounds.iter().any(|it| is_indexed(&it.path)) || filter.tests_any(&is_indexed)
}

fn is_unbeatable(candidate: &Candidate, wanted: &Requirements<'_>) -> bool {
    candidate.unique_key
        || candidate.covers_filter
            && candidate.scan.check.is_none()
            && (candidate.gives_order || !wanted.wants_order())
}

fn union_dominates(plan: &Plan, other: &Candidate) -> bool {
    let Access::Union(union) = &plan.access else {
        return false;
    };
    union.branches.len() <= DOMINATING_BRANCHES_MAX
        && (union.merge || !other.gives_order)
        && union.branches.iter().all(|it| dominates(it, &other.scan))
}

/// The plan of the first candidate. `candidates` must not be empty.
fn first_of(mut candidates: Vec<Candidate>, wanted: &Requirements<'_>) -> Plan {
    let plan = candidates.remove(0).into_plan(wanted);
    Plan {
        rejected: rejected(candidates, wanted),
        ..plan
    }
}

/// The rejected plans, each with whether it needs a sort.
fn rejected(candidates: Vec<Candidate>, wanted: &Requirements<'_>) -> Vec<(Access, bool)> {
    let others = candidates.into_iter().map(|other| {
        let sorts = wanted.wants_order() && !other.gives_order;
        (other.into_access(), sorts)
    });
    others.collect()
}
