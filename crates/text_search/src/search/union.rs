//! Adds up the matches of several clauses. Each document's scores are summed in the order in which
//! they are added, in float64 as in Lucene.

use super::evaluate::Evaluator;
use super::plan::{Match, Plan};
use crate::syntax::Result;

/// A dense array over all documents is used when more than `1 / DENSE_RATIO` of them match.
const DENSE_RATIO: usize = 8;
/// The number of documents per window, chosen so that their sums fit in the L1 cache.
const WINDOW: usize = 2048;

/// Collects matches in a list, and switches to an array over all documents once the list is long
/// enough to pay for it. The cost is thus proportional to the matches.
pub(super) struct Union {
    list: Vec<Match>,
    sums: Vec<f64>,
    counts: Vec<u32>,
    documents: usize,
}

impl Union {
    /// Creates an empty union for a part with `documents` documents.
    pub fn new(documents: u32) -> Union {
        Union {
            list: Vec::new(),
            sums: Vec::new(),
            counts: Vec::new(),
            documents: documents as usize,
        }
    }

    pub fn add(&mut self, matches: &[Match]) {
        if self.sums.is_empty() {
            if self.list.len() + matches.len() <= self.documents / DENSE_RATIO {
                return self.list.extend_from_slice(matches);
            }
            (self.sums, self.counts) = (vec![0.0; self.documents], vec![0; self.documents]);
        }
        for matches in [&std::mem::take(&mut self.list), matches] {
            for found in matches {
                self.sums[found.number as usize] += f64::from(found.score);
                self.counts[found.number as usize] += 1;
            }
        }
    }

    /// Returns the documents that were added at least `count_min` times. `count_min` must be at
    /// least 1.
    pub fn finish(mut self, count_min: usize) -> Vec<Match> {
        if self.sums.is_empty() {
            self.list.sort_by_key(|it| it.number);
            let groups = self.list.chunk_by(|a, b| a.number == b.number);
            let sum = |group: &[Match]| group.iter().map(|it| f64::from(it.score)).sum();
            let groups = groups.filter(|group| group.len() >= count_min);
            return groups
                .map(|group| Match::summed(group[0].number, sum(group)))
                .collect();
        }
        let mut matches = Vec::new();
        append_counted(0, &self.sums, &self.counts, count_min, &mut matches);
        matches
    }
}

impl Evaluator<'_> {
    /// A fast path for a disjunction of frequent terms: sums scores directly from the postings, one
    /// window of documents at a time. Returns `None` if a clause is not a term, or the terms are
    /// too rare.
    pub fn union_of_frequent_terms(
        &self,
        clauses: &[Plan<'_>],
        count_min: usize,
    ) -> Result<Option<Vec<Match>>> {
        let (mut terms, mut total) = (Vec::new(), 0);
        for clause in clauses {
            let Plan::Term(slot, scorer) = clause else {
                return Ok(None);
            };
            if let Some(postings) = slot.postings[self.part] {
                let mut cursor = postings.cursor();
                total += postings.len() as usize;
                terms.extend(cursor.advance().then_some((cursor, scorer)));
            }
        }
        let documents = self.documents() as usize;
        if total <= documents / DENSE_RATIO {
            return Ok(None);
        }
        let mut matches = Vec::with_capacity(documents.min(total + WINDOW));
        let (mut sums, mut counts) = (vec![0.0; WINDOW], vec![0; WINDOW]);
        for first in (0..documents).step_by(WINDOW) {
            self.corpus.poll(WINDOW * terms.len())?;
            let length = WINDOW.min(documents - first);
            let (sums, counts) = (&mut sums[..length], &mut counts[..length]);
            sums.fill(0.0);
            counts.fill(0);
            terms.retain_mut(|(cursor, scorer)| {
                while (cursor.number as usize) < first + length {
                    let offset = cursor.number as usize - first;
                    sums[offset] += f64::from(scorer.score(cursor.frequency as f32, cursor.norm));
                    counts[offset] += 1;
                    if !cursor.advance() {
                        return false;
                    }
                }
                true
            });
            append_counted(first, sums, counts, count_min, &mut matches);
        }
        Ok(Some(matches))
    }
}

/// Appends the documents from `first` on whose count is at least `count_min`.
fn append_counted(
    first: usize,
    sums: &[f64],
    counts: &[u32],
    count_min: usize,
    matches: &mut Vec<Match>,
) {
    // Writing every document and advancing conditionally avoids a mispredicted branch.
    let mut end = matches.len();
    matches.resize(end + sums.len(), Match::summed(0, 0.0));
    for (offset, (sum, count)) in sums.iter().zip(counts).enumerate() {
        matches[end] = Match::summed((first + offset) as u32, *sum);
        end += usize::from(*count as usize >= count_min);
    }
    matches.truncate(end);
}

impl Match {
    #[inline]
    pub fn summed(number: u32, sum: f64) -> Match {
        Match {
            number,
            score: (sum as f32).min(f32::MAX),
        }
    }
}
