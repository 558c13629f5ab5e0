//! Skips rows that cannot reach the least score of the hits so far (the *floor*), by upper bounds of
//! each clause's scores in the window. This is Turtle and Flood's MaxScore, with Ding and Suel's block maxima.

use std::cell::Cell;

use search_segments::{PACK, Postings};

use super::corpus::Corpus;
use super::evaluate::{Evaluator, Within, ascending_lookup};
use super::plan::{Match, Plan, Scorer, Slot};
use super::union::Union;
use crate::syntax::Result;

/// A safety factor for the rounding error of sums in float32.
pub(super) const MARGIN: f64 = 1.0001;
/// A disjunction that is pruned keeps the matches of all its clauses.
const CLAUSES_MAX: usize = 256;
/// The longest list that is read beforehand for a first floor.
const SAMPLED_POSTINGS_MAX: u64 = 2048;

/// A score that at least `limit` matches reach: that of a rare term which suffices for a match.
/// Without it, common terms would be scanned until enough rare matches have been met.
pub(super) fn first_floor(corpus: &Corpus<'_>, plan: &Plan<'_>, limit: usize) -> Result<f64> {
    let mut terms = Vec::new();
    sufficient_terms(plan, 1.0, &mut terms);
    let count = |slot: &Slot<'_>| {
        slot.postings
            .iter()
            .flatten()
            .map(|it| u64::from(it.count()))
            .sum::<u64>()
    };
    let total: u64 = terms.iter().map(|it| count(it.0)).sum();
    let useful = limit as u64..=SAMPLED_POSTINGS_MAX.min(total / 8);
    terms.retain(|it| limit > 0 && useful.contains(&count(it.0)));
    let Some((slot, scorer, factor)) = terms.into_iter().min_by_key(|it| count(it.0)) else {
        return Ok(0.0);
    };
    let mut scores = Vec::new();
    for (at, part) in corpus.parts.iter().enumerate() {
        if let Some(postings) = &slot.postings[at] {
            let evaluator = Evaluator::new(corpus, at, 0..part.segment().rows());
            let matches = evaluator.term(postings, scorer, None, 0.0)?.into_iter();
            scores.extend(
                matches
                    .filter(|it| !part.is_removed(it.number))
                    .map(|it| it.score),
            );
        }
    }
    Ok(scores.len().checked_sub(limit).map_or(0.0, |worse| {
        f64::from(*scores.select_nth_unstable_by(worse, f32::total_cmp).1) * factor / MARGIN
    }))
}

fn sufficient_terms<'p>(
    plan: &'p Plan<'p>,
    factor: f64,
    terms: &mut Vec<(&'p Slot<'p>, &'p Scorer, f64)>,
) {
    match plan {
        // Nested boosts could overflow or underflow a score.
        _ if !(1e-9..=1e9).contains(&factor) => {}
        Plan::Term(slot, scorer) => terms.push((slot, scorer, factor)),
        Plan::Rescored {
            inner, function, ..
        } => {
            sufficient_terms(inner, factor * function.factor().unwrap_or(0.0), terms);
        }
        Plan::Boolean(it) if it.filter.is_empty() && it.must_not.is_empty() => {
            let sufficient = match (it.must.len(), it.should_min) {
                (0, 0 | 1) => &it.should,
                (1, 0) => &it.must,
                _ => return,
            };
            sufficient
                .iter()
                .for_each(|it| sufficient_terms(it, factor, terms));
        }
        _ => {}
    }
}

/// The score that a clause needs, if the others add at most `others`.
pub(super) fn floor_of(floor: f64, others: f64) -> f64 {
    floor / MARGIN - others * MARGIN
}

impl Evaluator<'_> {
    /// The floor of each of the clauses whose sum must reach `floor`.
    pub fn floors(&self, clauses: &[Plan<'_>], floor: f64) -> Result<Vec<f64>> {
        if floor <= 0.0 || clauses.len() < 2 {
            return Ok(vec![floor; clauses.len()]);
        }
        Ok(floors_by_bounds(&self.bounds(clauses)?, floor))
    }

    /// Evaluates a disjunction; `None` if nothing can be skipped.
    ///
    /// The clauses with the lowest bounds cannot reach the floor together, so only the others are
    /// scanned. The low clauses are usually common words, and are probed for the candidates that remain.
    pub fn leading_of_sum(
        &self,
        clauses: &[Plan<'_>],
        count_min: usize,
        within: Within<'_>,
        floor: f64,
    ) -> Result<Option<Vec<Match>>> {
        if floor <= 0.0 || clauses.len() > CLAUSES_MAX {
            return Ok(None);
        }
        let bounds = self.bounds(clauses)?;
        let mut order = Vec::from_iter(0..clauses.len());
        order.sort_by(|a, b| bounds[*a].total_cmp(&bounds[*b]));
        // For each low clause, the score that a row needs from the higher clauses.
        let needed = order.iter().scan(0.0, |sum, at| {
            *sum += bounds[*at];
            Some(floor_of(floor, *sum)).filter(|it| *it > 0.0)
        });
        let needed = Vec::from_iter(needed);
        if needed.is_empty() {
            return Ok(None);
        }
        let (floors, mut union) = (
            floors_by_bounds(&bounds, floor),
            Union::new(self.rows.clone()),
        );
        let mut lists = vec![Vec::new(); clauses.len()];
        for at in &order[needed.len()..] {
            lists[*at] = self.leading(&clauses[*at], within, floors[*at])?;
            union.add(lists[*at].clone());
        }
        let mut candidates = union.finish(1);
        for (at, needed) in order.iter().zip(needed).rev() {
            candidates.retain(|it| f64::from(it.score) >= needed);
            lists[*at] = self.leading(&clauses[*at], Some(&candidates), floors[*at])?;
            let mut lookup = ascending_lookup(&lists[*at]);
            (candidates.iter_mut()).for_each(|it| it.score += lookup(it.number).unwrap_or(0.0));
        }
        // The sums so far are rounded, and not in query order.
        candidates.retain(|it| f64::from(it.score) >= floor_of(floor, 0.0));
        let lists = lists.iter().filter(|it| !it.is_empty());
        let mut lookups = Vec::from_iter(lists.map(|it| ascending_lookup(it)));
        candidates.retain_mut(|found| {
            let scores = lookups.iter_mut().filter_map(|it| it(found.number));
            let (sum, count) = scores.fold((0.0, 0), |all, it| (all.0 + f64::from(it), all.1 + 1));
            *found = Match::summed(found.number, sum);
            count >= count_min
        });
        Ok(Some(candidates))
    }

    pub fn bound_of_sum(&self, clauses: &[Plan<'_>]) -> Result<f64> {
        Ok(self.bounds(clauses)?.iter().sum())
    }

    fn bounds(&self, clauses: &[Plan<'_>]) -> Result<Vec<f64>> {
        clauses.iter().map(|it| self.bound(it)).collect()
    }

    /// No match in the window has a higher score, apart from rounding.
    pub fn bound(&self, plan: &Plan<'_>) -> Result<f64> {
        self.corpus.poll(64)?;
        Ok(match plan {
            Plan::All | Plan::Rows(_) | Plan::Values { .. } => 1.0,
            Plan::Term(slot, scorer) => {
                let postings = slot.postings[self.part].as_ref();
                postings
                    .map_or(0.0, |it| self.bound_of_term(it, scorer))
                    .into()
            }
            Plan::Phrase { scorer, .. }
            | Plan::Span { scorer, .. }
            | Plan::SpelledPhrase { scorer, .. } => scorer.weight().into(),
            Plan::Join(join) => self.bound_of_join(join)?,
            Plan::Nearest(_) => f32::MAX.into(),
            Plan::Boolean(it) => self.bound_of_sum(&it.must)? + self.bound_of_sum(&it.should)?,
            Plan::Rescored {
                inner, function, ..
            } => match function.factor() {
                Some(factor) => (self.bound(inner)? * factor).min(f32::MAX.into()),
                None => function.constant().unwrap_or(f32::MAX).into(),
            },
        })
    }

    fn bound_of_term(&self, postings: &Postings<'_>, scorer: &Scorer) -> f32 {
        let (mut cursor, bound) = (postings.cursor(), Cell::new(0.0_f32));
        let raise = |score: f32| bound.set(bound.get().max(score));
        let skip = |impacts| {
            raise(scorer.best(impacts));
            false
        };
        // Only tails, which have no impacts, are decoded.
        while cursor.next_pack(self.rows.clone(), skip) {
            (self.score_pack(&mut cursor, scorer, &mut [0.0; PACK])).for_each(|it| raise(it.score));
        }
        bound.get()
    }
}

fn floors_by_bounds(bounds: &[f64], floor: f64) -> Vec<f64> {
    // The margin keeps the others from being rounded away beside a huge bound.
    let total = bounds.iter().sum::<f64>() * MARGIN;
    bounds
        .iter()
        .map(|own| floor_of(floor, total - own))
        .collect()
}
