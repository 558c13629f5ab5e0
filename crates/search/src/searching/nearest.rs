//! Finds the documents of `knnBeta` in the vector index of a text index's definition.
//!
//! The filter is evaluated in the text index. If it selects few documents, all of them are scored.
//! Otherwise the vector search is widened until `k` of its results pass, or scoring all is cheaper.

use bson::rawdoc;
use document::DocumentError;
use query::QueryError;
use text_search::{Nearest, Selection, Source};
use vector_search::{BoundQuery, Query};

use super::Search;
use super::vector::{Best, best_of};
use crate::definition::Mapping;
use crate::documents::Key;

/// The operator has no `numCandidates`, so it explores this many for each result.
const CANDIDATES_PER_RESULT: usize = 10;
const CANDIDATES_MIN: usize = 100;
/// One result of a vector search costs about as much as scoring this many documents.
const SCORED_PER_RESULT: usize = 4;

pub(super) fn find(
    vectors: &Search,
    nearest: &Nearest,
    text: &Source<'_>,
) -> Result<Vec<(Key, f32)>, QueryError> {
    let query = bind(vectors, nearest, nearest.k)?;
    let Some(selection) = nearest.select(text)? else {
        return Ok(best_of(vectors, &query, nearest.k)?.0.into_scores());
    };
    let documents = text.parts.iter().map(|it| it.documents() as usize).sum();
    if let Some(found) = widen(vectors, nearest, &selection, documents)? {
        return Ok(found);
    }
    let mut best = Best::new(nearest.k);
    for key in selection.keys() {
        best.offer(&query, &vectors.fetch_result(&key)?)?;
    }
    Ok(best.into_scores())
}

/// `None` if too few of the nearest documents are selected.
fn widen(
    vectors: &Search,
    nearest: &Nearest,
    selection: &Selection<'_>,
    documents: usize,
) -> Result<Option<Vec<(Key, f32)>>, QueryError> {
    let selected = selection.count();
    let mut limit = (2 * nearest.k * documents / selected.max(1)).max(nearest.k);
    while limit <= Nearest::K_MAX.min(selected / SCORED_PER_RESULT) {
        let (best, _) = best_of(vectors, &bind(vectors, nearest, limit)?, limit)?;
        let passing = best
            .into_scores()
            .into_iter()
            .filter(|it| selection.contains(&it.0));
        let found = Vec::from_iter(passing.take(nearest.k));
        if found.len() == nearest.k {
            return Ok(Some(found));
        }
        limit *= 4;
    }
    Ok(None)
}

fn bind(vectors: &Search, nearest: &Nearest, limit: usize) -> Result<BoundQuery, DocumentError> {
    let Mapping::Vector(definition) = &vectors.definition.mapping else {
        let message = format!("knnBeta: \"{}\" is not indexed as vector", nearest.path);
        return Err(DocumentError::location(8, message));
    };
    let candidates = (limit * CANDIDATES_PER_RESULT).clamp(CANDIDATES_MIN, Nearest::K_MAX);
    let specification = rawdoc! {
        "index": &*vectors.name,
        "path": &*nearest.path,
        "queryVector": nearest.vector.clone(),
        "limit": limit as i32,
        "numCandidates": candidates as i32,
    };
    let bound = Query::parse(&specification).and_then(|it| it.bind(definition));
    bound.map_err(|error| {
        let message = error.message.replacen("$vectorSearch", "knnBeta", 1);
        DocumentError::new(error.kind, message.replacen("queryVector", "vector", 1))
    })
}
