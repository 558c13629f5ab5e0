//! Adds up the matches of several clauses. Each row's scores are summed in the order in which they
//! are added, in float64 as in Lucene.

use std::ops::Range;

use super::plan::Match;

/// An array over all rows is used when more than `1 / DENSE_RATIO` of them match.
const DENSE_RATIO: usize = 8;

/// Collects matches in a list, and switches to an array over all rows once the list is long enough
/// to pay for it. The cost is thus proportional to the matches.
pub(super) struct Union {
    list: Vec<Match>,
    /// The number of clauses that had matches.
    clauses: usize,
    sums: Vec<f64>,
    counts: Vec<u32>,
    rows: Range<u32>,
}

impl Union {
    pub fn new(rows: Range<u32>) -> Union {
        Union {
            list: Vec::new(),
            clauses: 0,
            sums: Vec::new(),
            counts: Vec::new(),
            rows,
        }
    }

    pub fn add(&mut self, matches: Vec<Match>) {
        if matches.is_empty() {
            return;
        }
        self.clauses += 1;
        if self.clauses == 1 {
            self.list = matches;
            return;
        }
        if self.sums.is_empty() {
            if self.list.len() + matches.len() <= self.rows.len() / DENSE_RATIO {
                return self.list.extend(matches);
            }
            (self.sums, self.counts) = (vec![0.0; self.rows.len()], vec![0; self.rows.len()]);
        }
        for matches in [std::mem::take(&mut self.list), matches] {
            for found in matches {
                let offset = (found.number - self.rows.start) as usize;
                self.sums[offset] += f64::from(found.score);
                self.counts[offset] += 1;
            }
        }
    }

    /// Returns the rows that were added at least `count_min` times, which must be at least 1.
    pub fn finish(mut self, count_min: usize) -> Vec<Match> {
        if self.clauses <= 1 && count_min == 1 {
            return self.list;
        }
        if self.sums.is_empty() {
            self.list.sort_by_key(|it| it.number);
            let groups = self.list.chunk_by(|a, b| a.number == b.number);
            let sum = |group: &[Match]| group.iter().map(|it| f64::from(it.score)).sum();
            let groups = groups.filter(|group| group.len() >= count_min);
            return groups
                .map(|group| Match::summed(group[0].number, sum(group)))
                .collect();
        }
        // Writing every row and advancing conditionally avoids a mispredicted branch.
        let (mut matches, mut end) = (vec![Match::summed(0, 0.0); self.rows.len()], 0);
        for (number, (sum, count)) in self.rows.zip(self.sums.iter().zip(&self.counts)) {
            matches[end] = Match::summed(number, *sum);
            end += usize::from(*count as usize >= count_min);
        }
        matches.truncate(end);
        matches
    }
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
