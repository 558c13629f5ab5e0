//! `$vectorSearch`. The graph only proposes candidates. The candidates, and the documents that may
//! be out of date in the index, are filtered and scored from their versions in the snapshot. If the
//! index is not usable, the whole collection is scanned and scored.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use document::DocumentError;
use query::{QueryError, SearchOutput, SearchRequest, SearchRow};
use state_machine::Slice;
use vector_search::{BoundQuery, Query};

use super::{Pinned, Search, no_results};
use crate::documents::{Key, key_of, parsed};

/// A scan reads about this many documents in the time of one lookup.
const SCANNED_PER_LOOKUP: u64 = 3;
/// The best documents stay in memory up to this size; others are fetched again for the reply.
const KEPT_BYTES_MAX: usize = 4 << 20;

pub(super) fn run(
    request: &SearchRequest,
    open: impl Fn(&str) -> Result<Option<Search>, QueryError>,
) -> Result<SearchOutput, QueryError> {
    let query = Query::parse(&request.specification)?;
    let Some(search) = open(query.index_name())? else {
        return Ok(no_results(None));
    };
    let Some(definition) = &search.definition.vector else {
        let message = format!(
            "search index '{}' has no field indexed as vector",
            search.name
        );
        return Err(DocumentError::location(8, message).into());
    };
    let bound = query.bind(definition)?;
    let mut best = Best::new(query.limit());
    let keys = search.with_index(|pinned| Ok(candidates(&search, &bound, pinned)))?;
    // An interrupted graph search returns no candidates, which must not pass for an empty result.
    search.check_interrupt()?;
    match keys.flatten() {
        Some(keys) => {
            for key in keys {
                if let Some(document) = search.fetch(&key)? {
                    best.offer(&bound, &document)?;
                }
            }
        }
        None => search.scan(|document| best.offer(&bound, document))?,
    }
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
        statistics: None,
    })
}

/// Returns the keys of the documents to score; `None` if a collection scan is cheaper.
fn candidates(search: &Search, query: &BoundQuery, pinned: Pinned<'_>) -> Option<Vec<Key>> {
    let Pinned { contents, changed } = pinned;
    let index = contents.vector.as_ref().expect("its definition has one");
    let masked = changed.iter().filter_map(|key| contents.find(key));
    let mut masked: Vec<u32> = masked.map(|(number, _)| number).collect();
    masked.sort_unstable();
    let numbers = query.candidates_until(index, &masked, &|| search.is_stopped());
    search.interrupt.examined(numbers.len() as u64, 0);
    let lookups = (numbers.len() + changed.len()) as u64;
    // Small collections use their index too, so that they behave as large ones do.
    if lookups > 1_000 && lookups * SCANNED_PER_LOOKUP > search.documents.count() {
        return None;
    }
    let found = numbers.iter().filter_map(|it| contents.key(*it)).cloned();
    Some(found.chain(changed).collect())
}

/// The top `limit` documents so far, in a heap with the lowest-ranked one at its root.
struct Best {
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
    fn new(limit: usize) -> Best {
        Best {
            heap: BinaryHeap::new(),
            limit,
            kept_bytes: 0,
        }
    }

    fn offer(&mut self, query: &BoundQuery, document: &Slice) -> Result<(), QueryError> {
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
