//! The documents that pass the `filter` of `knnBeta`.

use std::cell::Cell;

use document::DocumentError;
use fixedbitset::FixedBitSet;
use search_segments::Part;

use super::Source;
use super::bind::Binder;
use super::corpus::{Corpus, PerPart};
use crate::query::Nearest;

/// A set of documents, which takes one bit for each row of the index.
pub struct Selection<'a>(PerPart<(&'a Part, FixedBitSet)>);

impl Nearest {
    /// Evaluates the filter, if there is one.
    pub fn select<'a>(&self, source: &Source<'a>) -> Result<Option<Selection<'a>>, DocumentError> {
        let Some(filter) = &self.filter else {
            return Ok(None);
        };
        let work_until_poll = Cell::new(0);
        let corpus = Corpus::new(source, &work_until_poll);
        let plan = Binder::new(corpus, None, None).bind(filter)?;
        let empty = |part: &Part| FixedBitSet::with_capacity(part.segment().rows() as usize);
        let mut sets = Vec::from_iter(source.parts.iter().map(|it| (it, empty(it))));
        corpus.each_window(&plan, None, |part, matches| {
            sets[part]
                .1
                .extend(matches.iter().map(|it| it.number as usize));
            Ok(0.0)
        })?;
        Ok(Some(Selection(sets)))
    }
}

impl Selection<'_> {
    /// The number of documents.
    pub fn count(&self) -> usize {
        self.0.iter().map(|it| it.1.count_ones(..)).sum()
    }

    /// Whether it has the document with this key.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.0
            .iter()
            .any(|(part, rows)| row_of(part, key).is_some_and(|it| rows.contains(it as usize)))
    }

    /// The keys of the documents.
    pub fn keys(&self) -> impl Iterator<Item = Box<[u8]>> {
        self.0.iter().flat_map(|(part, rows)| {
            let mut keys = part.segment().keys();
            rows.ones()
                .filter_map(move |it| keys.values_of(it as u32).next().map(Box::from))
        })
    }
}

pub(super) fn row_of(part: &Part, key: &[u8]) -> Option<u32> {
    part.find(key)?.rows.next_back()
}
