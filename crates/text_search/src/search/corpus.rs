//! The corpus of a search: the documents of all its parts (indexes), except removed and masked
//! ones. Every statistic here excludes those, which makes scores independent of an index's history.

use std::cell::Cell;

use document::{DocumentError, ErrorKind};

use super::Part;
use super::evaluate::{Evaluator, Within};
use super::plan::{Match, Plan};
use crate::definition::Definition;
use crate::index::{Column, Index, Postings, TextId, Totals};
use crate::syntax::Result;

/// The work between two calls of `stop`, in units of about one posting.
const POLL_INTERVAL: usize = 1 << 15;

/// A vector with one entry for each part (index) of the search.
pub(super) type PerPart<T> = Vec<T>;

pub(super) struct Corpus<'a> {
    pub definition: &'a Definition,
    pub parts: PerPart<Searched<'a>>,
    stop: &'a dyn Fn() -> bool,
    work_until_poll: Cell<usize>,
}

pub(super) struct Searched<'a> {
    pub index: &'a Index,
    /// The document numbers excluded from this search: ascending, distinct, and none of them
    /// removed.
    masked: Vec<u32>,
}

/// A text field's id in each part, and its statistics summed over all parts.
pub(super) struct FieldStatistics {
    pub ids: PerPart<Option<TextId>>,
    pub totals: Totals,
}

/// A term's postings in each part, and its document frequency over all parts.
pub(super) struct TermStatistics<'a> {
    pub postings: PerPart<Option<&'a Postings>>,
    pub documents: u64,
}

impl<'a> Corpus<'a> {
    pub fn new<'p: 'a>(
        definition: &'a Definition,
        parts: &[Part<'p>],
        stop: &'a dyn Fn() -> bool,
    ) -> Corpus<'a> {
        let searched = |&Part { index, masked, .. }: &Part<'p>| {
            let mut masked = masked.to_vec();
            masked.retain(|number| *number < index.count && !index.is_removed(*number));
            masked.sort_unstable();
            masked.dedup();
            Searched { index, masked }
        };
        Corpus {
            definition,
            parts: parts.iter().map(searched).collect(),
            stop,
            work_until_poll: Cell::new(0),
        }
    }

    /// Records `work` units of work and periodically calls `stop`. Fails if that returns true.
    #[inline]
    pub fn poll(&self, work: usize) -> Result<()> {
        let left = self.work_until_poll.get().checked_sub(work);
        self.work_until_poll.set(left.unwrap_or(POLL_INTERVAL));
        if left.is_none() && (self.stop)() {
            return Err(DocumentError::new(
                ErrorKind::Interrupted,
                "the search was interrupted",
            ));
        }
        Ok(())
    }

    pub fn evaluator(&self, part: usize) -> Evaluator<'_> {
        Evaluator { corpus: self, part }
    }

    /// The searched documents that match.
    pub fn matches(&self, plan: &Plan<'_>) -> Result<PerPart<Vec<Match>>> {
        (0..self.parts.len())
            .map(|part| self.matches_in(part, plan, None))
            .collect()
    }

    pub fn matches_in(
        &self,
        part: usize,
        plan: &Plan<'_>,
        within: Within<'_>,
    ) -> Result<Vec<Match>> {
        let Searched { index, masked } = &self.parts[part];
        let mut matches = self.evaluator(part).matches(plan, within)?;
        if index.removed_count > 0 || !masked.is_empty() {
            let mut masked = masked.iter().peekable();
            matches.retain(|it| {
                while masked.next_if(|number| **number < it.number).is_some() {}
                masked.peek() != Some(&&it.number) && !index.is_removed(it.number)
            });
        }
        Ok(matches)
    }

    pub fn columns(&self, name: &str) -> PerPart<Option<&'a Column>> {
        self.parts
            .iter()
            .map(|part| part.index.column(name))
            .collect()
    }

    pub fn field(&self, name: &str) -> Result<FieldStatistics> {
        let mut field = FieldStatistics {
            ids: Vec::new(),
            totals: Totals::default(),
        };
        for part in &self.parts {
            self.poll(16 + part.masked.len())?;
            let id = part.index.text_id(name);
            let totals = id
                .map(|id| part.index.totals(id, &part.masked))
                .unwrap_or_default();
            field.ids.push(id);
            field.totals.documents += totals.documents;
            field.totals.terms += totals.terms;
        }
        Ok(field)
    }

    pub fn term(&self, field: &FieldStatistics, term: &str) -> Result<TermStatistics<'a>> {
        let mut statistics = TermStatistics {
            postings: Vec::new(),
            documents: 0,
        };
        for (part, id) in self.parts.iter().zip(&field.ids) {
            let postings = id.and_then(|id| part.index.dictionary.get(id, term.as_bytes()));
            self.poll(64 + postings.map_or(0, Postings::len) as usize)?;
            statistics.postings.push(postings);
            statistics.documents += u64::from(postings.map_or(0, |it| part.count(it)));
        }
        Ok(statistics)
    }
}

impl Searched<'_> {
    pub fn contains(&self, number: u32) -> bool {
        !self.index.is_removed(number) && self.masked.binary_search(&number).is_err()
    }

    /// Counts the documents in `postings` that are neither removed nor masked.
    fn count(&self, postings: &Postings) -> u32 {
        let index = self.index;
        let mut cursor = postings.cursor();
        // Either seek to each excluded document or decode the whole list, whichever is cheaper. A
        // seek costs about as much as decoding 32 postings, and iterating over the removed
        // documents takes one step per 64 documents.
        let listing = if index.removed_count > 0 {
            index.count as usize / 64
        } else {
            0
        };
        if (index.removed_count as usize + self.masked.len()) * 32 + listing
            <= postings.len() as usize
        {
            let masked = self
                .masked
                .iter()
                .filter(|number| cursor.seek(**number))
                .count();
            let mut cursor = postings.cursor();
            let removed = index
                .removed
                .ones()
                .filter(|number| cursor.seek(*number as u32))
                .count();
            return postings.len() - (masked + removed) as u32;
        }
        let (mut count, mut masked) = (0, &self.masked[..]);
        while cursor.advance() {
            if masked.first().is_some_and(|first| *first < cursor.number) {
                masked = &masked[masked.partition_point(|it| *it < cursor.number)..];
            }
            count += u32::from(
                !index.is_removed(cursor.number) & (masked.first() != Some(&cursor.number)),
            );
        }
        count
    }
}
