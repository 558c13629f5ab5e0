//! Combines clauses, which are evaluated one at a time.
//!
//! A conjunction starts with its rarest clause and looks up only the remaining candidates in the
//! others, so its cost is proportional to the rarest clause. Scores are still summed in query order,
//! because the rarest clause can differ between members and floating-point sums depend on the order.

use super::evaluate::{Evaluator, Within, ascending_lookup};
use super::plan::{Boolean, Match, Plan, Slot};
use super::pruning::floor_of;
use super::union::Union;
use crate::syntax::Result;

/// A clause that has a floor is assumed to skip all but one in this many of its matches.
const PRUNED_RATIO: usize = 16;

impl Evaluator<'_> {
    pub fn boolean(
        &self,
        boolean: &Boolean<'_>,
        within: Within<'_>,
        floor: f64,
    ) -> Result<Vec<Match>> {
        let mut matches = if boolean.must.is_empty() && boolean.filter.is_empty() {
            self.disjunction(boolean, within, floor)?
        } else if boolean.should.is_empty() {
            self.conjunction(boolean, within, floor)?
        } else {
            self.required_and_optional(boolean, within, floor)?
        };
        for clause in &boolean.must_not {
            self.corpus.poll(matches.len())?;
            let excluded = self.matches(clause, Some(&matches))?;
            let mut lookup = ascending_lookup(&excluded);
            matches.retain(|found| lookup(found.number).is_none());
        }
        Ok(matches)
    }

    fn required_and_optional(
        &self,
        boolean: &Boolean<'_>,
        within: Within<'_>,
        floor: f64,
    ) -> Result<Vec<Match>> {
        let (mut required_floor, mut optional_floor) = (0.0, 0.0);
        if floor > 0.0 {
            required_floor = floor_of(floor, self.bound_of_sum(&boolean.should)?);
            optional_floor = floor_of(floor, self.bound_of_sum(&boolean.must)?);
        }
        let needs_optional = boolean.should_min > 0 || optional_floor > 0.0;
        let (mut required, optional);
        if needs_optional
            && within.is_none()
            && pruned(self.estimate_any(&boolean.should)?, optional_floor)
                < pruned(self.estimate_required(boolean)?, required_floor)
        {
            optional = self.disjunction(boolean, None, optional_floor)?;
            required = self.conjunction(boolean, Some(&optional), required_floor)?;
        } else {
            required = self.conjunction(boolean, within, required_floor)?;
            optional = self.disjunction(boolean, Some(&required), optional_floor)?;
        }
        let mut lookup = ascending_lookup(&optional);
        required.retain_mut(|found| {
            let extra = lookup(found.number);
            found.score = (found.score + extra.unwrap_or(0.0)).min(f32::MAX);
            extra.is_some() || !needs_optional
        });
        Ok(required)
    }

    fn disjunction(
        &self,
        boolean: &Boolean<'_>,
        within: Within<'_>,
        floor: f64,
    ) -> Result<Vec<Match>> {
        let (clauses, count_min) = (&boolean.should[..], boolean.should_min.max(1));
        if let [only] = clauses {
            return self.leading(only, within, floor);
        }
        if let Some(matches) = self.leading_of_sum(clauses, count_min, within, floor)? {
            return Ok(matches);
        }
        let mut union = Union::new(self.rows.clone());
        for clause in clauses {
            union.add(self.matches(clause, within)?);
        }
        Ok(union.finish(count_min))
    }

    fn conjunction(
        &self,
        boolean: &Boolean<'_>,
        within: Within<'_>,
        floor: f64,
    ) -> Result<Vec<Match>> {
        // Filters come first, to leave fewer documents to score.
        let filters = boolean.filter.iter().map(|it| (it, 0.0));
        let scored = boolean.must.iter().zip(self.floors(&boolean.must, floor)?);
        let clauses = Vec::from_iter(filters.chain(scored));
        let mut order = Vec::from_iter((0..clauses.len()).map(|at| (0, at)));
        if clauses.len() > 1 && within.is_none() {
            for ((estimate, _), (clause, floor)) in order.iter_mut().zip(&clauses) {
                *estimate = pruned(self.estimate(clause)?, *floor);
            }
            order.sort_unstable();
        }
        // The matches of each clause are a subset of those of the one before.
        let mut lists: Vec<(usize, Vec<Match>)> = Vec::with_capacity(clauses.len());
        for (_, at) in order {
            let candidates = lists.last().map(|it| &it.1[..]).or(within);
            let matches = self.leading(clauses[at].0, candidates, clauses[at].1)?;
            if matches.is_empty() {
                return Ok(matches);
            }
            lists.pop_if(|it| it.0 < boolean.filter.len());
            lists.push((at, matches));
        }
        let mut matches = lists.last().map(|it| it.1.clone()).unwrap_or_default();
        lists.retain(|it| it.0 >= boolean.filter.len());
        lists.sort_unstable_by_key(|it| it.0);
        let mut lookups = Vec::from_iter(lists.iter().map(|it| ascending_lookup(&it.1)));
        for found in &mut matches {
            let scores = lookups.iter_mut().filter_map(|it| it(found.number));
            *found = Match::summed(
                found.number,
                scores.fold(0.0, |sum, it| sum + f64::from(it)),
            );
        }
        Ok(matches)
    }

    /// The expected number of matches.
    fn estimate(&self, plan: &Plan<'_>) -> Result<usize> {
        let length = |slot: &Slot<'_>| self.share_of(slot.count(self.part));
        self.corpus.poll(64)?;
        Ok(match plan {
            Plan::All => self.rows.len(),
            Plan::Term(slot, _) => length(slot),
            Plan::Phrase { slots, .. } => slots.iter().map(length).min().unwrap_or(0),
            Plan::Span { slots, .. } | Plan::SpelledPhrase { slots, .. } => {
                slots.iter().map(length).sum()
            }
            Plan::Rows(sets) => sets[self.part].counts().map(|it| self.share_of(it)).sum(),
            Plan::Values {
                columns, ranges, ..
            } => {
                self.corpus.poll(1024)?;
                columns[self.part].map_or(0, |it| it.column().estimate(self.rows.clone(), ranges))
            }
            Plan::Join(join) => self.estimate(&join.children)?,
            Plan::Nearest(matches) => self.share_of(matches[self.part].len() as u32),
            Plan::Rescored { inner, .. } => self.estimate(inner)?,
            Plan::Boolean(it) if it.must.is_empty() && it.filter.is_empty() => {
                self.estimate_any(&it.should)?
            }
            Plan::Boolean(boolean) => self.estimate_required(boolean)?,
        })
    }

    fn estimate_any(&self, clauses: &[Plan<'_>]) -> Result<usize> {
        clauses.iter().map(|it| self.estimate(it)).sum()
    }

    fn estimate_required(&self, boolean: &Boolean<'_>) -> Result<usize> {
        let mut required = boolean.must.iter().chain(&boolean.filter);
        required.try_fold(usize::MAX, |least, it| Ok(self.estimate(it)?.min(least)))
    }
}

fn pruned(estimate: usize, floor: f64) -> usize {
    if floor > 0.0 {
        estimate / PRUNED_RATIO
    } else {
        estimate
    }
}
