//! Finds the cheapest of several plans by interleaved trial runs, without statistics.
//!
//! The plan with the lowest cost so far always runs next, so the first plan to finish is the
//! cheapest, and no other plan has run much beyond that cost. Most trials read only keys, and add
//! the cost of the documents that they would fetch. That keeps the trials at a fraction of the
//! query's cost. Documents are fetched only by a plan that stops at a limit and needs them for its
//! filter, and only until it has enough matches to extrapolate.

use std::collections::BTreeSet;

use state_machine::ReadableState;
use state_machine::catalog::CollectionEntry;

use super::requirements::Requirements;
use crate::error::QueryError;
use crate::plan::{Access, Plan};
use crate::scan::Scan;
use crate::scan::step::ScanStep;

/// Maximum indexes in a trial, taken in rank order. The same limit applies separately to exclusion
/// scans (as for `$ne`).
pub(super) const CONTENDERS_MAX: usize = 8;
/// Estimated costs. The unit is one step from an index key to the next.
const SEEK_COST: u64 = 10;
const FETCH_COST: u64 = 10;
const SCANNED_DOCUMENT_COST: u64 = 3;

/// The number of matches after which the cost of reaching a limit is extrapolated.
const SAMPLE_MATCHES: u64 = 16;
/// The number of scan steps that a plan runs before the costs are compared again.
const TURN_STEPS: usize = 4;
/// The minimum cost budget of the trials; the budget is the collection's document count if that is
/// larger. Once all plans exceed it, the plan that the caller of `winner` prefers (`favorite`)
/// wins. There is no budget if a plan stops at a limit.
const COST_MAX_MIN: u64 = 100_000;

/// The position of the cheapest plan in `plans`. The plan at `favorite` wins unless another is
/// clearly cheaper.
pub(super) fn winner(
    state: &dyn ReadableState,
    collection: &CollectionEntry,
    wanted: &Requirements<'_>,
    plans: Vec<Plan>,
    favorite: usize,
) -> Result<usize, QueryError> {
    let counts = state.counts(&collection.namespace);
    let documents = counts.map_or(0, |counts| counts.documents);
    let trial = |plan| Trial::new(state, collection, wanted, plan, documents);
    let mut trials: Vec<Trial> = plans.into_iter().map(trial).collect();
    let cost_max = match trials.iter().any(|trial| trial.rows_max.is_some()) {
        true => u64::MAX,
        false => documents.max(COST_MAX_MIN),
    };
    loop {
        let weighed = |(position, trial): &(usize, &mut Trial)| {
            let is_rival = *position != favorite;
            (trial.cost.saturating_mul(4 + u64::from(is_rival)), is_rival)
        };
        let cheapest = trials.iter_mut().enumerate().min_by_key(weighed);
        let (position, trial) = cheapest.expect("a contest has plans");
        if trial.cost == u64::MAX || !trial.is_finished && trial.cost > cost_max {
            return Ok(favorite);
        }
        if trial.is_finished {
            return Ok(position);
        }
        match trial.take_turn() {
            // Disqualify only this plan: another plan may never read the document on which the
            // expression failed.
            Err(QueryError::Command(_)) => trial.cost = u64::MAX,
            outcome => outcome?,
        }
    }
}

/// The trial run of one plan.
struct Trial {
    scan: Scan,
    /// The number of matches after which the plan stops; `None` without a limit or with a blocking
    /// sort.
    rows_max: Option<u64>,
    reads_documents: bool,
    /// The cost of fetching the document of an entry within the bounds.
    document_cost: u64,
    collection_documents: u64,
    /// The part of `cost` that does not grow with the rows.
    initial_cost: u64,
    matches: u64,
    cost: u64,
    is_finished: bool,
}

impl Trial {
    fn new(
        state: &dyn ReadableState,
        collection: &CollectionEntry,
        wanted: &Requirements<'_>,
        plan: Plan,
        documents: u64,
    ) -> Trial {
        let rows_max = wanted.rows_max.filter(|_| !plan.must_sort);
        let is_counted = wanted.needed.as_ref().is_some_and(BTreeSet::is_empty);
        let fetch_cost = match plan.covering.is_some() || plan.covers_filter && is_counted {
            true => 0,
            // A plan that covers the filter skips rows without fetching them.
            false => rows_max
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
        Trial {
            rows_max,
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
            ),
        }
    }

    fn take_turn(&mut self) -> Result<(), QueryError> {
        for _ in 0..TURN_STEPS {
            let before = self.scan.counts;
            let step = match self.reads_documents {
                true => self.scan.advance()?.map(drop),
                false => self.scan.pass_entry()?,
            };
            let is_item = u64::from(matches!(step, ScanStep::Item(())));
            let documents = is_item.max(self.scan.counts.documents - before.documents);
            self.cost += self.scan.counts.keys - before.keys + documents * self.document_cost;
            self.matches += is_item;
            self.is_finished = matches!(step, ScanStep::End);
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
