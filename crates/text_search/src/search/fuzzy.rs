//! Finds the terms within two edits of a word. An edit inserts, deletes or replaces a character, or
//! swaps two adjacent ones.
//!
//! The sorted dictionary is walked like a trie: terms with a common prefix share the rows of the
//! distance matrix, and once a prefix is too distant to match, all terms that start with it are
//! skipped. A row holds only the five cells around the diagonal, so the cost is linear in the
//! length of a term.

use super::corpus::{Corpus, FieldStatistics};
use crate::analysis::first_chars;
use crate::query::operator::Fuzzy;
use crate::syntax::Result;

const REACH: usize = 2;
/// The value stored for every distance above `REACH`, the maximum edit distance.
const FAR: u8 = REACH as u8 + 1;

/// One row of the banded distance matrix. Cell `k` of row `i` is the distance between the first `i`
/// characters of the term and the first `i + k - REACH` characters of the word.
type Row = [u8; 2 * REACH + 1];

struct Matrix {
    word: Vec<char>,
    term: Vec<char>,
    rows: Vec<Row>,
    edits_max: u8,
}

enum Verdict {
    Distance(u8),
    /// No term that agrees with this one up to and including this offset and character can match.
    Hopeless(usize, char),
}

/// The terms of all parts that are similar to `word`, each with Lucene's boost. Sorted by
/// descending boost, then by term.
pub(super) fn similar_terms(
    corpus: &Corpus<'_>,
    field: &FieldStatistics<'_>,
    word: &str,
    fuzzy: Fuzzy,
) -> Result<Vec<(String, f32)>> {
    let prefix = first_chars(word, fuzzy.prefix_chars);
    let word_chars = word.chars().count();
    let mut matrix = Matrix::new(&word[prefix.len()..], fuzzy.edits_max);
    let mut found = Vec::new();
    let mut target = Vec::new();
    for field in field.fields.iter().flatten() {
        let mut terms = field.terms_from(prefix.as_bytes());
        while let Some(Ok(term)) = terms.term().map(str::from_utf8)
            && let Some(rest) = term.strip_prefix(prefix)
        {
            corpus.poll(64 + term.len())?;
            match matrix.compare(rest) {
                Verdict::Hopeless(offset, c) => {
                    matrix.next_hopeful(&term[..prefix.len() + offset], c, &mut target);
                    terms.seek(&target);
                    continue;
                }
                Verdict::Distance(edits) if edits <= fuzzy.edits_max => {
                    let shorter = word_chars.min(term.chars().count()).max(1);
                    found.push((term.to_owned(), 1.0 - f32::from(edits) / shorter as f32));
                }
                Verdict::Distance(_) => {}
            }
            terms.advance();
        }
    }
    found.sort_unstable_by(|a, b| b.1.total_cmp(&a.1).then_with(|| a.0.cmp(&b.0)));
    found.dedup();
    found
        .iter_mut()
        .for_each(|(_, boost)| *boost = boost.max(0.0));
    Ok(found)
}

impl Matrix {
    fn new(word: &str, edits_max: u8) -> Matrix {
        let word: Vec<char> = word.chars().collect();
        let first = std::array::from_fn(|k| match k.checked_sub(REACH) {
            Some(length) if length <= word.len() => length as u8,
            _ => FAR,
        });
        Matrix {
            word,
            term: Vec::new(),
            rows: vec![first],
            edits_max,
        }
    }

    fn compare(&mut self, term: &str) -> Verdict {
        let shared = self
            .term
            .iter()
            .zip(term.chars())
            .take_while(|(a, b)| *a == b)
            .count();
        self.term.truncate(shared);
        self.rows.truncate(shared + 1);
        for (offset, c) in term.char_indices().skip(shared) {
            let row = self.next_row(c);
            if row.iter().all(|distance| *distance > self.edits_max) {
                return Verdict::Hopeless(offset, c);
            }
            self.term.push(c);
            self.rows.push(row);
        }
        let cell = (self.word.len() + REACH).checked_sub(self.term.len());
        Verdict::Distance(
            *cell
                .and_then(|k| self.rows[self.term.len()].get(k))
                .unwrap_or(&FAR),
        )
    }

    /// Replaces `target` with the least string after a hopeless `c` that could begin a match.
    /// `shared` is the term before `c`.
    fn next_hopeful(&mut self, mut shared: &str, mut c: char, target: &mut Vec<u8>) {
        target.clear();
        loop {
            // A character that the word lacks nearby is the worst case, and that was hopeless.
            let nearby = self.word.iter().take(self.term.len() + REACH + 1);
            let nearby = nearby.skip(self.term.len().saturating_sub(REACH + 1));
            let is_hopeful = |it: char| self.next_row(it).iter().any(|it| *it <= self.edits_max);
            if let Some(next) = nearby.filter(|it| **it > c && is_hopeful(**it)).min() {
                target.extend_from_slice(shared.as_bytes());
                return target.extend(next.encode_utf8(&mut [0; 4]).bytes());
            }
            // The same holds one character earlier, unless an edit was left there.
            let earlier = self.term.len().checked_sub(1);
            match earlier.filter(|it| self.rows[*it].iter().all(|it| *it >= self.edits_max)) {
                Some(length) => {
                    c = self.term[length];
                    shared = &shared[..shared.len() - c.len_utf8()];
                    self.term.pop();
                    self.rows.pop();
                }
                None => return target.extend(shared.bytes().chain([0xff])),
            }
        }
    }

    fn next_row(&self, c: char) -> Row {
        let i = self.term.len() + 1;
        let above = self.rows[i - 1];
        let mut row = [FAR; _];
        for k in 0..row.len() {
            let Some(j) = (i + k).checked_sub(REACH).filter(|j| *j <= self.word.len()) else {
                continue;
            };
            let mut distance = above.get(k + 1).map_or(FAR, |cell| cell + 1);
            if k > 0 {
                distance = distance.min(row[k - 1] + 1);
            }
            if j > 0 {
                distance = distance.min(above[k] + u8::from(self.word[j - 1] != c));
            }
            if i > 1 && j > 1 && self.word[j - 2] == c && self.word[j - 1] == self.term[i - 2] {
                distance = distance.min(self.rows[i - 2][k] + 1);
            }
            row[k] = distance.min(FAR);
        }
        row
    }
}
