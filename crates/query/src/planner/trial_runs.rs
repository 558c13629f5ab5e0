//! Finds the cheapest of several plans by interleaved trial runs, without statistics.
//!
//! The plan with the lowest cost so far always runs next, so the first plan to finish is the
//! cheapest, and no other plan has run much beyond that cost. Most trials read only keys, and add
//! the cost of the documents that they would fetch. That keeps the trials at a fraction of the
//! query's cost. Documents are fetched only by a plan that stops at a limit and needs them for its
//! filter, and only until it has enough matches to extrapolate. Such a trial costs as much as the
//! plan itself, so it is abandoned early if it finds few matches. Before it loses, its remaining
//! keys are counted, because its scan may end long before the limit.

use state_machine::ReadableState;
use state_machine::catalog::CollectionEntry;

use super::requirements::Requirements;
use super::selectivity;
use crate::error::QueryError;
use crate::plan::{Access, Plan};
use crate::scan::step::ScanStep;
use crate::scan::{Scan, key_sort};

/// Maximum indexes in a trial, taken in rank order. The same limit applies separately to exclusion
/// scans (as for `$ne`).
pub(super) const CONTENDERS_MAX: usize = 8;
/// Estimated costs. The unit is one step from an index key to the next.
const SEEK_COST: u64 = 10;
const FETCH_COST: u64 = 10;
const SORTED_ENTRY_COST: u64 = 3;
pub(super) const SCANNED_DOCUMENT_COST: u64 = 3;

/// Up to this limit, the fetches after a sort of index entries are neglected.
const SORTED_ENTRIES_MAX: u64 = 100;
/// The number of matches after which the cost of reaching a limit is extrapolated.
const SAMPLE_MATCHES: u64 = 16;
/// A trial that fetches documents may always spend this fraction of the cheapest plan's cost,
/// because its matches may be clustered.
const FETCHING_FRACTION: u64 = 4;
/// The number of scan steps that a plan runs before the costs are compared again.
const TURN_STEPS: usize = 4;
/// The minimum cost budget of the trials; the budget is the collection's document count if that is
/// larger. Once all plans exceed it, a sample of the documents decides. There is no budget if a
/// plan stops at a limit.
const COST_MAX_MIN: u64 = 100_000;

/// The position of the cheapest plan in `plans`. The plan at `favorite` wins unless another is
/// clearly cheaper.
pub(super) fn winner(
    state: &dyn ReadableState,
    collection: &CollectionEntry,
    wanted: &Requirements<'_>,
    plans: &[Plan],
    favorite: usize,
) -> Result<usize, QueryError> {
    let counts = state.counts(&collection.namespace);
    let documents = counts.map_or(0, |counts| counts.documents);
    let trial = |plan: &Plan| Trial::new(state, collection, wanted, plan.clone(), documents);
    let mut trials: Vec<Trial> = plans.iter().map(trial).collect();
    let cost_max = match trials.iter().any(|trial| trial.rows_max.is_some()) {
        true => u64::MAX,
        false => documents.max(COST_MAX_MIN),
    };
    loop {
        let keys = trials
            .iter()
            .map(|it| it.scan.counts.keys)
            .max()
            .unwrap_or(0);
        let weighed = |(position, trial): &(usize, &mut Trial)| {
            let is_rival = *position != favorite;
            (weighted(trial.expected_cost(keys), is_rival), is_rival)
        };
        let cheapest = trials.iter_mut().enumerate().min_by_key(weighed);
        let (position, trial) = cheapest.expect("a contest has plans");
        if trial.cost == u64::MAX {
            return Ok(favorite);
        }
        if !trial.is_finished && trial.cost > cost_max {
            return by_sample(state, collection, (plans, &trials), favorite);
        }
        if trial.is_finished {
            return recount(&mut trials, position, favorite);
        }
        trial.take_turn()?;
    }
}

fn weighted(cost: u64, is_rival: bool) -> u64 {
    cost.saturating_mul(4 + u64::from(is_rival))
}

/// Returns `leader`, or a plan that was only estimated to cost more, but whose whole scan costs less.
fn recount(trials: &mut [Trial], leader: usize, favorite: usize) -> Result<usize, QueryError> {
    let (mut best, mut least) = (leader, weighted(trials[leader].cost, leader != favorite));
    // The leader's cost may be an estimate too, which matters once another plan has beaten it.
    for position in (0..trials.len()).filter(|it| *it != leader).chain([leader]) {
        let weight = weighted(1, position != favorite);
        if position != best
            && let Some(cost) = trials[position].whole_cost_below(least / weight)?
        {
            (best, least) = (position, cost * weight);
        }
    }
    Ok(best)
}

/// Decides between plans that are all too long for their trials. The favorite wins unless a sample
/// shows that it fetches far more of the collection than another.
fn by_sample(
    state: &dyn ReadableState,
    collection: &CollectionEntry,
    (plans, trials): (&[Plan], &[Trial]),
    favorite: usize,
) -> Result<usize, QueryError> {
    let accesses: Vec<&Access> = plans.iter().map(|it| &it.access).collect();
    let is_open = |at: &usize| !trials[*at].is_finished && trials[*at].cost < u64::MAX;
    let is_possible = is_open(&favorite) && accesses.iter().all(|it| selectivity::is_supported(it));
    let shares = is_possible.then(|| selectivity::shares(state, collection, &accesses));
    let Some(shares) = shares.transpose()?.flatten() else {
        return Ok(favorite);
    };
    // Every trial has already cost about one unit per document of the collection.
    let cost = |at: usize| (shares[at] * (1 + trials[at].document_cost) as f64).max(1.0);
    let open = (0..plans.len()).filter(is_open);
    let cheapest = open.min_by(|left, right| cost(*left).total_cmp(&cost(*right)));
    Ok(cheapest
        .filter(|it| 2.0 * cost(*it) < cost(favorite))
        .unwrap_or(favorite))
}

/// The trial run of one plan.
pub(super) struct Trial {
    scan: Scan,
    /// The number of matches after which the plan stops; `None` without a limit or with a blocking
    /// sort.
    rows_max: Option<u64>,
    reads_documents: bool,
    /// The cost of fetching the document of an entry within the bounds.
    document_cost: u64,
    /// Replaces `document_cost` for each branch of a union.
    branch_costs: Vec<u64>,
    /// The cost of the steps so far, without extrapolation; `None` unless an index scan is under way.
    counted_cost: Option<u64>,
    collection_documents: u64,
    /// The part of `cost` that does not grow with the rows.
    initial_cost: u64,
    matches: u64,
    pub cost: u64,
    pub is_finished: bool,
}

impl Trial {
    pub fn new(
        state: &dyn ReadableState,
        collection: &CollectionEntry,
        wanted: &Requirements<'_>,
        plan: Plan,
        documents: u64,
    ) -> Trial {
        let rows_max = wanted.rows_max.filter(|_| !plan.must_sort);
        // A sort of index entries fetches only the documents within the limit.
        let keep = wanted.rows_max.filter(|rows| {
            plan.must_sort
                && rows - wanted.skip <= SORTED_ENTRIES_MAX
                && collection.time_series().is_none()
        });
        let are_keyed = wanted
            .sort
            .zip(keep)
            .and_then(|(sort, keep)| key_sort::keyed_branches(&plan, sort, keep, wanted.collation));
        let sorts_entries = are_keyed.as_ref().is_some_and(|it| !it.contains(&false));
        let fetch_cost = match wanted.fetches_for(&plan) {
            false => 0,
            true if sorts_entries => SORTED_ENTRY_COST,
            // A plan that covers the filter skips rows without fetching them.
            true => rows_max
                .filter(|rows| plan.covers_filter && *rows > 0)
                .map_or(FETCH_COST, |rows| {
                    (rows - wanted.skip)
                        .saturating_mul(FETCH_COST)
                        .div_ceil(rows)
                }),
        };
        let seeks = |ranges: usize| ranges as u64 * SEEK_COST;
        let (cost, document_cost, is_finished) = match &plan.access {
            Access::Collection(_) if rows_max.is_some() => (0, SCANNED_DOCUMENT_COST, false),
            Access::Collection(_) => (documents.saturating_mul(SCANNED_DOCUMENT_COST), 0, true),
            Access::Index(scan) => (seeks(scan.ranges.len()), fetch_cost, false),
            Access::Union(union) => {
                let ranges = union.branches.iter().map(|scan| scan.ranges.len());
                (seeks(ranges.sum()), fetch_cost, false)
            }
            _ => (0, 0, true),
        };
        let branches = plan.access.index_scans().len();
        let branch_cost = |at: usize| match &are_keyed {
            _ if plan.access.covers_branch(at) => 0,
            Some(are_keyed) if are_keyed[at] => document_cost.min(SORTED_ENTRY_COST),
            _ => document_cost,
        };
        Trial {
            rows_max,
            branch_costs: (0..branches.max(1)).map(branch_cost).collect(),
            counted_cost: (branches > 0).then_some(cost),
            reads_documents: rows_max.is_some() && !plan.covers_filter,
            document_cost,
            collection_documents: documents,
            initial_cost: cost,
            matches: 0,
            cost,
            is_finished,
            scan: Scan::new(
                state,
                collection.id,
                plan.access,
                wanted.sort.filter(|_| !plan.must_sort),
                wanted.resources,
                wanted.filter.clone(),
                wanted.interrupt.clone(),
            )
            .covered_by(plan.covering),
        }
    }

    /// The cost so far or, while documents are being fetched, an optimistic guess at the cost of a
    /// full sample of matches: as if the next document matched. There is no guess until this trial has
    /// cost more than the `keys` that the longest trial has read.
    fn expected_cost(&self, keys: u64) -> u64 {
        let is_fetching =
            self.reads_documents && self.document_cost == FETCH_COST && self.cost > keys;
        let Some(rows_max) = self.rows_max.filter(|_| is_fetching && !self.is_finished) else {
            return self.cost;
        };
        let spent = self.cost - self.initial_cost;
        let guess = spent.saturating_mul(rows_max.min(SAMPLE_MATCHES) + 1) / (self.matches + 1);
        let guess = guess.clamp(spent, spent.saturating_mul(FETCHING_FRACTION));
        guess.saturating_add(self.initial_cost)
    }

    /// Runs the plan for a few steps.
    pub fn take_turn(&mut self) -> Result<(), QueryError> {
        match self.run_steps() {
            // Disqualify only this plan: another plan may never read the document on which the
            // expression failed.
            Err(QueryError::Command(_)) => (self.cost, self.counted_cost) = (u64::MAX, None),
            outcome => outcome?,
        }
        Ok(())
    }

    /// Ends the trial by counting the rest of its keys. Returns the cost of the whole scan, if that
    /// is below `cost_max`.
    fn whole_cost_below(&mut self, cost_max: u64) -> Result<Option<u64>, QueryError> {
        let Some(cost) = self.counted_cost.filter(|_| self.rows_max.is_some()) else {
            return Ok(None);
        };
        (self.cost, self.rows_max) = (cost, None);
        (self.reads_documents, self.is_finished) = (false, false);
        while !self.is_finished && self.cost < cost_max {
            self.take_turn()?;
        }
        Ok((self.cost < cost_max).then_some(self.cost))
    }

    fn run_steps(&mut self) -> Result<(), QueryError> {
        for _ in 0..TURN_STEPS {
            let before = self.scan.counts;
            let step = match self.reads_documents {
                true => self.scan.advance()?.map(drop),
                false => self.scan.pass_entry()?,
            };
            let is_item = u64::from(matches!(step, ScanStep::Item(())));
            let documents = is_item.max(self.scan.counts.documents - before.documents);
            self.cost += self.scan.counts.keys - before.keys
                + documents * self.branch_costs[self.scan.last_branch()];
            self.matches += is_item;
            self.is_finished = matches!(step, ScanStep::End);
            self.counted_cost = self
                .counted_cost
                .and((!self.is_finished).then_some(self.cost));
            if let Some(rows_max) = self.rows_max
                && self.matches >= rows_max.min(SAMPLE_MATCHES)
            {
                // No plan finds more rows than the collection has documents.
                let rows = rows_max.min(self.collection_documents).max(self.matches);
                let of_sample = self.cost - self.initial_cost;
                let of_all = of_sample.saturating_mul(rows) / self.matches.max(1);
                self.cost = of_all.saturating_add(self.initial_cost);
                self.is_finished = true;
            }
            if self.is_finished {
                break;
            }
        }
        Ok(())
    }
}
