//! `$vectorSearch`. The index only proposes candidates. The candidates, and the documents that may
//! be out of date in the index, are filtered and scored from their versions in the snapshot. If the
//! index is not usable, the whole collection is scanned and scored.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::sync::Arc;

use bson::rawdoc;
use document::DocumentError;
use query::{QueryError, SearchOutput, SearchRequest, SearchRow};
use state_machine::{SearchIndexKind, Slice};
use vector_search::{BoundQuery, Query};

use super::{Pinned, Search, no_results};
use crate::definition::Mapping;
use crate::documents::{Key, key_of, parsed};

/// A scan reads about this many documents in the time of one lookup.
const SCANNED_PER_LOOKUP: u64 = 3;
/// The best documents stay in memory up to this size; others are fetched again for the reply.
const KEPT_BYTES_MAX: usize = 4 << 20;

pub(super) fn run(
    request: &SearchRequest,
    open: impl Fn(&str, SearchIndexKind) -> Result<Option<Search>, QueryError>,
) -> Result<SearchOutput, QueryError> {
    let mut query = Query::parse(&request.specification)?;
    if request.wants_statistics {
        query.allow_explain_options();
    }
    let Some(search) = open(query.index_name(), SearchIndexKind::VectorSearch)? else {
        return Ok(no_results(None));
    };
    let Mapping::Vector(definition) = &search.definition.mapping else {
        let message = format!(
            "search index '{}' has no field indexed as vector",
            search.name
        );
        return Err(DocumentError::location(8, message).into());
    };
    let bound = query.bind(definition)?;
    let (best, (source, scored)) = best_of(&search, &bound, query.limit())?;
    let statistics = request.wants_statistics.then(|| {
        rawdoc! { "metadata": { "indexName": &*search.name }, "source": source, "scoredDocuments": scored as i64 }
    });
    let rows = best.heap.into_sorted_vec().into_iter().map(move |found| {
        let document = match found.document {
            Some(document) => document,
            None => search.fetch_result(&found.key)?,
        };
        Ok(SearchRow {
            document: bound.present(parsed(&document)?),
            score: found.score.into(),
            ..SearchRow::default()
        })
    });
    let rows = Box::new(rows);
    Ok(SearchOutput {
        rows,
        meta: None,
        statistics,
    })
}

/// Also returns what was searched, and the number of scored documents.
pub(super) fn best_of(
    search: &Search,
    query: &BoundQuery,
    limit: usize,
) -> Result<(Best, (&'static str, usize)), QueryError> {
    let mut best = Best::new(limit);
    let keys = match search.followed_index()? {
        Some(index) => search
            .with_index(&index, |pinned, changed| {
                Ok(candidates(search, query, pinned, changed))
            })?
            .flatten(),
        None => None,
    };
    // An interrupted graph search returns no candidates, which must not pass for an empty result.
    search.check_interrupt()?;
    let Some((source, keys)) = keys else {
        search.scan(|document| best.offer(query, document))?;
        return Ok((best, ("collection", search.documents.count() as usize)));
    };
    for key in &keys {
        if let Some(document) = search.fetch(key)? {
            best.offer(query, &document)?;
        }
    }
    Ok((best, (source, keys.len())))
}

/// Returns what was searched, and the keys of the documents to score; `None` if a collection scan is
/// cheaper, or a segment cannot be read.
fn candidates(
    search: &Search,
    query: &BoundQuery,
    pinned: Pinned<'_>,
    changed: Vec<Key>,
) -> Option<(&'static str, Vec<Key>)> {
    let stop = &|| search.is_stopped();
    let is_cheaper = |found: usize| {
        search.interrupt.examined(found as u64, 0);
        let lookups = (found + changed.len()) as u64;
        // Small collections use their index too, so that they behave as large ones do.
        lookups <= 1_000 || lookups * SCANNED_PER_LOOKUP <= search.documents.count()
    };
    match pinned {
        Pinned::Graph(graph) => {
            let mut masked =
                Vec::from_iter(changed.iter().filter_map(|key| Some(graph.find(key)?.0)));
            masked.sort_unstable();
            let numbers = query.candidates_until(&graph.vectors, &masked, stop);
            is_cheaper(numbers.len()).then_some(())?;
            let found = numbers
                .iter()
                .filter_map(|it| graph.key(*it))
                .map(Key::from);
            Some(("graph", found.chain(changed).collect()))
        }
        Pinned::Segments(mut segments) => {
            for key in &changed {
                segments
                    .find(key)
                    .inspect(|it| Arc::make_mut(&mut segments).remove(it));
            }
            let numbers = query.candidates_in(segments.parts(), stop);
            is_cheaper(numbers.len()).then_some(())?;
            let mut keys = Vec::from_iter(segments.parts().iter().map(|it| it.segment().keys()));
            let found = (numbers.into_iter())
                .filter_map(|(part, number)| keys[part].values_of(number).next().map(Key::from));
            let found = found.chain(changed).collect();
            segments.fault().is_none().then_some(("segments", found))
        }
    }
}

/// The top `limit` documents so far, in a heap with the lowest-ranked one at its root.
pub(super) struct Best {
    heap: BinaryHeap<Scored>,
    limit: usize,
    kept_bytes: usize,
}

struct Scored {
    score: f32,
    key: Key,
    document: Option<Slice>,
}

impl Best {
    pub fn new(limit: usize) -> Best {
        Best {
            heap: BinaryHeap::new(),
            limit,
            kept_bytes: 0,
        }
    }

    /// The keys and scores, the best first.
    pub fn into_scores(self) -> Vec<(Key, f32)> {
        let sorted = self.heap.into_sorted_vec().into_iter();
        sorted.map(|it| (it.key, it.score)).collect()
    }

    pub fn offer(&mut self, query: &BoundQuery, document: &Slice) -> Result<(), QueryError> {
        let Some(score) = query.score(parsed(document)?) else {
            return Ok(());
        };
        let is_full = self.heap.len() >= self.limit;
        if is_full && self.heap.peek().is_some_and(|worst| worst.score > score) {
            return Ok(());
        }
        // Copy the document, because a slice keeps its whole storage block in memory.
        let fits = self.kept_bytes + document.len() <= KEPT_BYTES_MAX;
        let kept = fits.then(|| Slice::from(&document[..]));
        self.kept_bytes += kept.as_ref().map_or(0, |it| it.len());
        self.heap.push(Scored {
            score,
            key: key_of(document)?,
            document: kept,
        });
        if is_full && let Some(worst) = self.heap.pop() {
            self.kept_bytes -= worst.document.map_or(0, |it| it.len());
        }
        Ok(())
    }
}

impl Ord for Scored {
    /// Orders by descending score, then by key.
    fn cmp(&self, other: &Self) -> Ordering {
        let by_score = other.score.total_cmp(&self.score);
        by_score.then_with(|| self.key.cmp(&other.key))
    }
}

impl PartialOrd for Scored {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Scored {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Scored {}
