//! The spellings of a query whose analyzer emits both a word's parts and their concatenation, such as
//! `wi fi` and `wifi`. Positions are flat, so a concatenation is recognized by its source range.

use std::ops::Range;

use crate::query::CLAUSES_MAX;
use crate::synonyms::Word;

/// Each word, with the position of the last part that it stands for.
pub(super) struct Spellings(Vec<(Word, u32)>);

impl Spellings {
    pub fn new(words: &[Word], sources: &[Range<usize>]) -> Spellings {
        let tokens = || words.iter().zip(sources);
        let spanned = tokens().map(|(word, source)| {
            // After a filter that changes a word's length, all its parts have the same range.
            let extends = |it: &Word| it.0.len() < word.0.len();
            let is_joined =
                (words.iter()).any(|it| it.1 == word.1 && extends(it) && word.0.starts_with(&it.0));
            let parts = tokens().filter(|(part, range)| {
                source.start <= range.start
                    && range.end <= source.end
                    && (*range != source || is_joined && extends(part) && word.0.ends_with(&part.0))
            });
            (
                word.clone(),
                parts.fold(word.1, |last, it| last.max(it.0.1)),
            )
        });
        Spellings(spanned.collect())
    }

    /// The words, and the last position of each.
    pub fn unzip(&self) -> (Vec<Word>, Vec<u32>) {
        self.0.iter().cloned().unzip()
    }

    /// Each way to read the query as consecutive words; `None` if they have too many words in all.
    pub fn all(&self) -> Option<Vec<Vec<Word>>> {
        // A partial spelling, its next position, and how many positions its concatenations saved.
        let (mut open, mut complete, mut count) = (vec![(Vec::new(), 0, 0)], Vec::new(), 0);
        while let Some((spelling, next, saved)) = open.pop() {
            let rest = &self.0[self.0.partition_point(|it| it.0.1 < next)..];
            let Some(mut here) = rest
                .chunk_by(|a, b| a.0.1 == b.0.1)
                .next()
                .map(Vec::from_iter)
            else {
                count += spelling.len();
                if count > CLAUSES_MAX {
                    return None;
                }
                complete.push(spelling);
                continue;
            };
            here.sort_by_key(|it| it.1);
            // A later filter has removed the first part, so continue with the others too.
            if here[0].1 > here[0].0.1 {
                open.push((spelling.clone(), here[0].0.1 + 1, saved));
            }
            for alternatives in here.chunk_by(|a, b| a.1 == b.1) {
                let ((_, first), last) = alternatives[0];
                let mut longer = spelling.clone();
                longer.extend(
                    alternatives
                        .iter()
                        .map(|it| (it.0.0.clone(), first - saved)),
                );
                open.push((longer, last + 1, saved + last - first));
            }
        }
        Some(complete)
    }

    /// Splits the query where no word spans two positions.
    pub fn pieces(&self) -> impl Iterator<Item = Spellings> {
        let mut last = 0;
        let pieces = self.0.chunk_by(move |before, after| {
            last = before.1.max(last);
            after.0.1 <= last
        });
        pieces.map(|it| Spellings(it.to_vec()))
    }
}
