//! Plans for a filter with a disjunction: an index scan for each branch, which also uses the bounds
//! of the enclosing conditions. A branch with a disjunction of its own may get several scans. The
//! scans are merged if each provides the requested order.

use query_language::filter::Disjunct;
use query_language::interruption;
use state_machine::ReadableState;
use state_machine::catalog::CollectionEntry;

use super::candidate::{Candidate, mark_dominated};
use super::requirements::Requirements;
use super::{probe, trial_runs};
use crate::error::QueryError;
use crate::plan::conjunction::Conjunction;
use crate::plan::{Access, Plan, UnionScan, bounds};

/// The steps charged to [`interruption`] for planning one branch of a disjunction.
const STEPS_PER_BRANCH: usize = 100;
/// The maximum number of disjunctions in one filter for which unions are planned.
const DISJUNCTIONS_MAX: usize = 3;
/// The maximum number of branches for which indexes are probed. With more branches, each branch's
/// indexes are chosen by rank alone.
const PROBED_BRANCHES_MAX: usize = 8;
/// The maximum number of branches that are planned for the disjunctions nested in one disjunction.
const NESTED_BRANCHES_MAX: usize = 64;

/// The union plans for the disjunctions in which an index narrows every branch. For each
/// disjunction, a plan that merges ordered scans precedes a plan that needs a blocking sort.
pub(super) fn plans(
    state: &dyn ReadableState,
    collection: &CollectionEntry,
    wanted: &Requirements<'_>,
) -> Result<Vec<Plan>, QueryError> {
    let mut plans = Vec::new();
    for disjuncts in wanted.filter.disjunctions().take(DISJUNCTIONS_MAX) {
        let mut planner = UnionPlanner {
            state,
            collection,
            wanted,
            nested_left: NESTED_BRANCHES_MAX,
        };
        plans.extend(planner.plans(disjuncts)?);
    }
    Ok(plans)
}

/// Whether a branch of the union only excludes some values, as for `$ne`, and so may read most of
/// its index.
pub(super) fn has_exclusion(plan: &Plan) -> bool {
    let Access::Union(union) = &plan.access else {
        return false;
    };
    let mut ordered = union
        .branches
        .iter()
        .filter(|it| it.index.kind.is_ordered());
    ordered.any(|scan| !bounds::is_selective(&scan.bounds[0]))
}

/// Index scans that together find all matches of some branches.
struct Scans {
    narrowest: Vec<Candidate>,
    /// An alternative in which each scan provides the requested order.
    ordered: Option<Vec<Candidate>>,
}

/// Plans one disjunction, and those nested in its branches.
struct UnionPlanner<'a> {
    state: &'a dyn ReadableState,
    collection: &'a CollectionEntry,
    wanted: &'a Requirements<'a>,
    /// How many more branches of nested disjunctions may be planned. It also bounds the recursion.
    nested_left: usize,
}

impl<'a> UnionPlanner<'a> {
    fn plans(&mut self, disjuncts: Vec<Disjunct<'a>>) -> Result<Vec<Plan>, QueryError> {
        let Some(Scans { narrowest, ordered }) = self.of_branches(disjuncts)? else {
            return Ok(Vec::new());
        };
        if ordered.is_some() && narrowest.iter().all(|best| best.gives_order) {
            return Ok(vec![plan_of(narrowest, true, self.wanted)]);
        }
        let merged = ordered.map(|ordered| plan_of(ordered, true, self.wanted));
        let sorted = plan_of(narrowest, false, self.wanted);
        Ok(merged.into_iter().chain([sorted]).collect())
    }

    /// `None` if no index narrows one of the branches.
    fn of_branches(&mut self, disjuncts: Vec<Disjunct<'a>>) -> Result<Option<Scans>, QueryError> {
        let is_probed = disjuncts.len() <= PROBED_BRANCHES_MAX;
        let mut all = Scans {
            narrowest: Vec::new(),
            ordered: self.wanted.wants_order().then(Vec::new),
        };
        for disjunct in disjuncts {
            interruption::count(STEPS_PER_BRANCH)?;
            let conjunction = Conjunction::of_disjunct(disjunct, self.wanted.collation);
            if conjunction.is_unsatisfiable() {
                continue;
            }
            let mut scans = self.of_branch(&conjunction, is_probed)?;
            if conjunction.has_disjunction && (is_probed || scans.is_none()) {
                scans = self.with_nested(&conjunction, scans)?;
            }
            let Some(scans) = scans else {
                return Ok(None);
            };
            all.narrowest.extend(scans.narrowest);
            match (&mut all.ordered, scans.ordered) {
                (Some(ordered), Some(more)) => ordered.extend(more),
                _ => all.ordered = None,
            }
        }
        Ok(Some(all))
    }

    /// The best single scan for a branch.
    fn of_branch(
        &self,
        conjunction: &Conjunction<'_>,
        is_probed: bool,
    ) -> Result<Option<Scans>, QueryError> {
        let mut candidates = super::candidates(self.collection, conjunction, self.wanted);
        candidates.retain(|it| it.is_eligible() && it.is_bounded() || it.is_exclusion());
        candidates.retain(|it| serves_branch(it, conjunction));
        candidates.sort_by_key(|it| !it.is_bounded());
        let ordered = candidates.iter().find(|it| it.gives_order).cloned();
        candidates.retain(|candidate| !candidate.is_widened);
        if is_probed {
            mark_dominated(&mut candidates);
            if probe::can_change_choice(&candidates) {
                prefer_cheapest(self.state, self.collection, self.wanted, &mut candidates)?;
            }
        }
        Ok(candidates.into_iter().next().map(|best| Scans {
            narrowest: vec![best],
            ordered: ordered.map(|it| vec![it]),
        }))
    }

    /// The cheaper of `best` and the unions for the disjunctions within a branch.
    fn with_nested(
        &mut self,
        conjunction: &Conjunction<'a>,
        mut best: Option<Scans>,
    ) -> Result<Option<Scans>, QueryError> {
        // Each part repeats the conditions of the branch.
        let disjunct = conjunction
            .disjunct()
            .filter(|it| it.condition_count() <= NESTED_BRANCHES_MAX);
        let is_short =
            |scans: &Scans| probe::ends_within(self.state, &scans.narrowest[0], u64::MAX);
        if best.as_ref().map_or(Ok(false), is_short)? {
            return Ok(best);
        }
        let disjunctions = disjunct.into_iter().flat_map(Disjunct::disjunctions);
        for parts in disjunctions.take(DISJUNCTIONS_MAX) {
            let Some(left) = self.nested_left.checked_sub(parts.len().max(1)) else {
                break;
            };
            self.nested_left = left;
            best = match (best, self.of_branches(parts)?) {
                (Some(best), Some(nested)) => Some(self.cheaper(best, nested)?),
                (best, nested) => best.or(nested),
            };
        }
        Ok(best)
    }

    fn cheaper(&self, first: Scans, second: Scans) -> Result<Scans, QueryError> {
        let wanted = self.wanted;
        // Trials of whole branches could cost more than a query that stops at its limit.
        if wanted.rows_max.is_some() && !wanted.wants_order() {
            return Ok(first);
        }
        let plans = [&first, &second].map(|it| plan_of(it.narrowest.clone(), false, wanted));
        let (mut winner, loser) =
            match trial_runs::winner(self.state, self.collection, wanted, &plans, 0)? {
                0 => (first, second),
                _ => (second, first),
            };
        winner.ordered = winner.ordered.or(loser.ordered);
        Ok(winner)
    }
}

/// Moves the best scan for a branch to the front.
fn prefer_cheapest(
    state: &dyn ReadableState,
    collection: &CollectionEntry,
    wanted: &Requirements<'_>,
    candidates: &mut [Candidate],
) -> Result<(), QueryError> {
    // Trial runs are used only if the branch is read to its end; they could cost more than a query
    // that stops at its limit.
    let is_read_whole = wanted.rows_max.is_none()
        || wanted.wants_order() && !candidates.iter().any(|it| it.gives_order);
    if probe::prefer_shortest(state, candidates)?.is_some() || !is_read_whole {
        return Ok(());
    }
    let rivals = (0..candidates.len()).filter(|at| !candidates[*at].is_dominated);
    let rivals: Vec<usize> = rivals.take(trial_runs::CONTENDERS_MAX).collect();
    let plans = rivals
        .iter()
        .map(|at| candidates[*at].clone().into_plan(wanted));
    let winner = trial_runs::winner(state, collection, wanted, &Vec::from_iter(plans), 0)?;
    candidates[..=rivals[winner]].rotate_right(1);
    Ok(())
}

/// Whether the scan uses the branch's own conditions. A scan that uses only the enclosing
/// conditions would be the same in every branch.
fn serves_branch(candidate: &Candidate, conjunction: &Conjunction<'_>) -> bool {
    let (index, own) = (
        &candidate.scan.index,
        &conjunction.bounds[..conjunction.own_count],
    );
    let mut fields = index.fields.iter().zip(&candidate.scan.bounds);
    index.partial.is_some()
        || index.sparse
        || !index.kind.is_ordered()
        || fields.any(|((path, _), intervals)| {
            !bounds::is_everything(intervals) && own.iter().any(|it| it.path == path.as_str())
        })
}

fn plan_of(candidates: Vec<Candidate>, merge: bool, wanted: &Requirements<'_>) -> Plan {
    let covers_filter = candidates.iter().all(|it| it.covers_filter);
    let (mut branches, mut are_exact) = (Vec::new(), Vec::new());
    for candidate in candidates {
        if candidate.scan.bounds.iter().any(Vec::is_empty) {
            continue;
        }
        let is_exact = candidate.covers_filter;
        if merge {
            match candidate.into_access() {
                Access::Index(scan) => branches.push(scan),
                Access::Union(exploded) => branches.extend(exploded.branches),
                other => unreachable!("a candidate with keys scans an index: {other:?}"),
            }
        } else {
            branches.push(candidate.scan);
        }
        are_exact.resize(branches.len(), is_exact);
    }
    if branches.is_empty() {
        return Plan::nothing();
    }
    Plan {
        access: Access::Union(UnionScan {
            branches,
            are_exact,
            merge,
        }),
        must_sort: wanted.wants_order() && !merge,
        covers_filter,
        covering: None,
        rejected: Vec::new(),
    }
}
