//! Skips documents that cannot be among the best hits of a disjunction of terms (Turtle and Flood's
//! MaxScore).
//!
//! A term adds at most its weight to a score. The documents with the heaviest (*essential*) terms
//! are scored first. If enough of those documents score above the total weight of the remaining
//! terms, documents that contain only the remaining terms can be skipped. The heaviest terms are
//! the rarest, so the long postings lists of common words are only probed with seeks, not scanned.

use super::corpus::{Corpus, PerPart};
use super::plan::{Boolean, Match, Plan, Slot};
use super::union::Union;
use crate::syntax::Result;

/// A safety factor for the rounding error of sums in float32.
const MARGIN: f64 = 1.0001;

/// Returns a superset of the `limit` best matches and their ties, with complete scores.
pub(super) fn leading_matches(
    corpus: &Corpus<'_>,
    plan: &Plan<'_>,
    limit: usize,
) -> Result<PerPart<Vec<Match>>> {
    let mut terms = Vec::new();
    if limit == 0 || !collect_terms(plan, &mut terms) {
        return corpus.matches(plan);
    }
    terms.sort_by(|a, b| b.1.total_cmp(&a.1));
    let postings = |slot: &Slot<'_>| {
        slot.postings
            .iter()
            .flatten()
            .map(|it| it.len() as usize)
            .sum::<usize>()
    };
    let postings_of_first = |count: usize| {
        terms[..count]
            .iter()
            .map(|it| postings(it.0))
            .sum::<usize>()
    };
    let mut essential = 1;
    // Scoring a candidate takes a seek for each term, so pruning only pays off while the essential
    // terms yield few candidates.
    while essential < terms.len()
        && postings_of_first(essential) * terms.len().max(4) <= postings_of_first(terms.len())
    {
        let mut matches = Vec::new();
        for part in 0..corpus.parts.len() {
            let evaluator = corpus.evaluator(part);
            let mut candidates = Union::new(evaluator.documents());
            for postings in terms[..essential]
                .iter()
                .filter_map(|it| it.0.postings[part])
            {
                candidates.add(&evaluator.postings(postings, None, |_| 0.0)?);
            }
            matches.push(corpus.matches_in(part, plan, Some(&candidates.finish(1)))?);
        }
        let mut scores: Vec<f32> = matches.iter().flatten().map(|it| it.score).collect();
        if scores.len() < limit {
            essential += essential.div_ceil(2);
            continue;
        }
        let threshold = f64::from(
            *scores
                .select_nth_unstable_by(limit - 1, |a, b| b.total_cmp(a))
                .1,
        );
        let mut weight = 0.0;
        let negligible = terms.iter().rev().take_while(|it| {
            weight += f64::from(it.1);
            weight * MARGIN < threshold
        });
        let needed = terms.len() - negligible.count();
        if needed <= essential {
            return Ok(matches);
        }
        essential = needed;
    }
    corpus.matches(plan)
}

/// Adds each term with its weight. False unless the plan is a disjunction of terms.
fn collect_terms<'p>(plan: &'p Plan<'p>, terms: &mut Vec<(&'p Slot<'p>, f32)>) -> bool {
    match plan {
        Plan::Term(slot, scorer) => {
            terms.push((slot, scorer.weight()));
            true
        }
        Plan::Boolean(Boolean {
            must,
            filter,
            should,
            ..
        }) if must.is_empty() && filter.is_empty() => {
            should.iter().all(|clause| collect_terms(clause, terms))
        }
        _ => false,
    }
}
