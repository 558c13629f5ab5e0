//! Plans for a filter with a disjunction: an index scan for each branch, which also uses the bounds
//! of the enclosing conditions. A branch with a disjunction of its own may get several scans. The
//! scans are merged if each provides the requested order.

use query_language::filter::Disjunct;
use query_language::interruption;
use state_machine::ReadableState;
use state_machine::catalog::CollectionEntry;

use super::candidate::{Candidate, mark_dominated};
use super::requirements::Requirements;
use super::union_plan::{plan_of, without_contained_branches};
use super::{probe, trial_runs};
use crate::error::QueryError;
use crate::plan::conjunction::Conjunction;
use crate::plan::{Access, Plan, bounds};

/// The steps charged to [`interruption`] for planning one branch of a disjunction.
const STEPS_PER_BRANCH: usize = 100;
/// The maximum number of disjunctions in one filter for which unions are planned.
const DISJUNCTIONS_MAX: usize = 3;
/// The maximum number of branches for which indexes are probed. With more branches, indexes are
/// chosen by rank alone, except in as many branches with a disjunction of their own.
const PROBED_BRANCHES_MAX: usize = 8;
/// The maximum number of branches that are planned for the disjunctions nested in one disjunction.
const NESTED_BRANCHES_MAX: usize = 64;

/// The union plans of a filter.
#[derive(Default)]
pub(super) struct Unions {
    pub narrow: Vec<Plan>,
    /// Those that may read most of an index, and are used only if they win a trial run.
    pub wide: Vec<Plan>,
}

/// The union plans for the disjunctions in which an index narrows every branch. For each
/// disjunction, a plan that merges ordered scans precedes a plan that needs a blocking sort.
pub(super) fn plans(
    state: &dyn ReadableState,
    collection: &CollectionEntry,
    wanted: &Requirements<'_>,
) -> Result<Unions, QueryError> {
    let mut unions = Unions::default();
    for disjuncts in wanted.filter.disjunctions().take(DISJUNCTIONS_MAX) {
        let mut planner = UnionPlanner {
            state,
            collection,
            wanted,
            nested_left: NESTED_BRANCHES_MAX,
            may_stop_early: wanted.rows_max.is_some(),
            has_skipped_trials: false,
            has_member_branch: false,
            short_indexes: Vec::new(),
        };
        for plan in planner.plans(disjuncts)? {
            if planner.has_member_branch
                || has_exclusion(&plan, &planner.short_indexes)
                || repeats_one_scan(&plan)
            {
                unions.wide.push(without_contained_branches(plan));
            } else {
                unions.narrow.push(without_contained_branches(plan));
            }
        }
    }
    Ok(unions)
}

/// Whether a branch of the union only excludes some values, as for `$ne`, and so may read most of
/// its index.
fn has_exclusion(plan: &Plan, short_indexes: &[u32]) -> bool {
    let Access::Union(union) = &plan.access else {
        return false;
    };
    let mut ordered = union
        .branches
        .iter()
        .filter(|it| it.index.kind.is_ordered() && !short_indexes.contains(&it.index.id));
    ordered.any(|scan| !bounds::is_selective(&scan.bounds[0]))
}

/// Whether all branches read the same entries, as when only a shared condition uses a sparse index.
fn repeats_one_scan(plan: &Plan) -> bool {
    matches!(&plan.access, Access::Union(union) if union.branches.len() > 1
        && union.branches.windows(2).all(|it| it[0].index.id == it[1].index.id && it[0].index.kind.is_ordered() && it[0].bounds == it[1].bounds))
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
    /// Whether the union may stop at a limit. Trial runs of whole branches could then cost more than
    /// the query.
    may_stop_early: bool,
    has_skipped_trials: bool,
    /// Whether an `$or` inside `$elemMatch` has been split.
    has_member_branch: bool,
    /// The ids of the sparse indexes whose wide scans have ended within a probe.
    short_indexes: Vec<u32>,
}

impl<'a> UnionPlanner<'a> {
    fn plans(&mut self, disjuncts: Vec<Disjunct<'a>>) -> Result<Vec<Plan>, QueryError> {
        let (layout, wanted) = (self.collection.layout, self.wanted);
        let copy = (self.may_stop_early && wanted.wants_order()).then(|| disjuncts.clone());
        let mut scans = self.of_branches(disjuncts)?;
        // A blocking sort reads every branch to its end after all.
        if let Some(disjuncts) = copy
            && self.has_skipped_trials
            && scans.as_ref().is_some_and(|it| it.ordered.is_none())
        {
            (self.may_stop_early, self.nested_left) = (false, NESTED_BRANCHES_MAX);
            scans = self.of_branches(disjuncts)?.or(scans);
        }
        let Some(Scans { narrowest, ordered }) = scans else {
            return Ok(Vec::new());
        };
        if ordered.is_some() && narrowest.iter().all(|best| best.gives_order) {
            return Ok(vec![plan_of(narrowest, true, layout, wanted)]);
        }
        let merged = ordered.map(|ordered| plan_of(ordered, true, layout, wanted));
        let sorted = plan_of(narrowest, false, layout, wanted);
        Ok(merged.into_iter().chain([sorted]).collect())
    }

    /// `None` if no index narrows one of the branches.
    fn of_branches(&mut self, disjuncts: Vec<Disjunct<'a>>) -> Result<Option<Scans>, QueryError> {
        let are_few = disjuncts.len() <= PROBED_BRANCHES_MAX;
        let mut nesting = 0;
        let mut all = Scans {
            narrowest: Vec::new(),
            ordered: self.wanted.wants_order().then(Vec::new),
        };
        for disjunct in disjuncts {
            interruption::count(STEPS_PER_BRANCH)?;
            self.has_member_branch |= disjunct.is_in_member();
            let conjunction = Conjunction::of_disjunct(disjunct, self.wanted.collation);
            if conjunction.is_unsatisfiable() {
                continue;
            }
            nesting += usize::from(conjunction.has_disjunction);
            let is_probed =
                are_few || conjunction.has_disjunction && nesting <= PROBED_BRANCHES_MAX;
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
        &mut self,
        conjunction: &Conjunction<'_>,
        is_probed: bool,
    ) -> Result<Option<Scans>, QueryError> {
        let mut candidates = super::candidates(self.collection, conjunction, self.wanted);
        candidates.retain(|it| {
            it.is_eligible() && (it.is_bounded() || it.leaves_out) || it.is_exclusion()
        });
        candidates.retain(|it| serves_branch(it, conjunction));
        candidates.sort_by_key(|it| !it.is_bounded());
        let ordered = candidates.iter().find(|it| it.gives_order).cloned();
        candidates.retain(|candidate| !candidate.is_widened);
        if is_probed {
            mark_dominated(&mut candidates);
            if candidates.iter().skip(1).any(|it| !it.is_dominated) {
                self.prefer_cheapest(&mut candidates)?;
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
        let plans = [&first, &second]
            .map(|it| plan_of(it.narrowest.clone(), false, self.collection.layout, wanted));
        let (mut winner, loser) =
            match trial_runs::winner(self.state, self.collection, wanted, &plans, 0)? {
                0 => (first, second),
                _ => (second, first),
            };
        winner.ordered = winner.ordered.or(loser.ordered);
        Ok(winner)
    }

    /// Moves the best scan for a branch to the front.
    fn prefer_cheapest(&mut self, candidates: &mut [Candidate]) -> Result<(), QueryError> {
        let (state, collection, wanted) = (self.state, self.collection, self.wanted);
        if probe::prefer_shortest_or_sparse(state, candidates)?.is_some() {
            let scan = &candidates[0].scan;
            if scan.index.sparse && !bounds::is_selective(&scan.bounds[0]) {
                self.short_indexes.push(scan.index.id);
            }
            return Ok(());
        }
        if self.may_stop_early
            && (!wanted.wants_order() || candidates.iter().any(|it| it.gives_order))
        {
            self.has_skipped_trials = true;
            return Ok(());
        }
        let rivals = (0..candidates.len()).filter(|at| !candidates[*at].is_dominated);
        let rivals: Vec<usize> = rivals.take(trial_runs::CONTENDERS_MAX).collect();
        let plans = rivals.iter().map(|at| Plan {
            access: Access::Index(candidates[*at].scan.clone()),
            ..plan_of(
                vec![candidates[*at].clone()],
                false,
                collection.layout,
                wanted,
            )
        });
        let winner = trial_runs::winner(state, collection, wanted, &Vec::from_iter(plans), 0)?;
        candidates[..=rivals[winner]].rotate_right(1);
        Ok(())
    }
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
