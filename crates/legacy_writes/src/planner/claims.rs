//! The candidates of a *claim*: a statement that changes the first match in a sort order.
//!
//! Apply checks a claim against only a limited number of later writes, and a
//! long search under heavy write load would exceed that limit on every attempt. A retry therefore
//! does not repeat the search. It updates the previous result from the collection's write journal,
//! which lists the documents written since.

use std::collections::BTreeMap;

use bson::RawDocument;
use document::DocumentError;
use query::{FindRequest, QueryError, Row, parse_search};
use state_machine::{IdKey, JournalPosition, Namespace, ReadableState, claim_sort_key};
use writes::bulk::{CANDIDATES_MAX, SearchResult, collect};

use super::LegacyPlanner;

/// A search that examines no more index entries and documents than this is simply repeated.
const CHEAP_SEARCH_EXAMINED_MAX: u64 = 4 * CANDIDATES_MAX as u64;

impl LegacyPlanner {
    /// The first matches of the claim at `place`, in order.
    pub(super) fn search_claim(
        &mut self,
        place: usize,
        state: &dyn ReadableState,
        mut request: FindRequest,
        now_ms: i64,
    ) -> Result<SearchResult, QueryError> {
        let limit = self.bulk.candidate_limit(state);
        request.limit = Some(limit as u64);
        let is_reusable = request.hint.is_none();
        let refreshed = match self.previous_search.take().filter(|it| it.place == place) {
            Some(previous) => match previous.refresh(state, request.clone(), limit) {
                // Fall back to a full search: through an index, it might never evaluate the
                // document that caused the error.
                Err(QueryError::Command(_)) => None,
                found => found?.map(|found| (found, previous.examined)),
            },
            None => None,
        };
        let (mut found, examined) = match refreshed {
            Some(refreshed) => refreshed,
            None => {
                let before = self.bulk.examined();
                let found = self.bulk.first_matches(place, state, request, limit)?;
                (found, self.bulk.examined() - before)
            }
        };
        found.is_cut |= found.ids.len() == limit;
        if is_reusable && examined > CHEAP_SEARCH_EXAMINED_MAX {
            let keys = found.ids.iter().map(|id| IdKey::of(id.as_raw_bson_ref()));
            self.previous_search =
                journal_position(state, self.bulk.namespace())?.map(|position| PreviousSearch {
                    place,
                    position,
                    candidates: keys.collect(),
                    is_cut: found.is_cut,
                    examined,
                    now_ms,
                });
        }
        Ok(found)
    }
}

/// The end of the collection's write journal; `None` if it is not recording.
pub(super) fn journal_position(
    state: &dyn ReadableState,
    namespace: &Namespace,
) -> Result<Option<JournalPosition>, QueryError> {
    match state.catalog().collection(namespace) {
        Some(collection) => Ok(JournalPosition::of(state, collection)?),
        None => Ok(None),
    }
}

/// The result of a claim's previous attempt.
#[derive(Debug)]
pub(super) struct PreviousSearch {
    /// The claim's position in its write.
    pub place: usize,
    position: JournalPosition,
    /// The first matches, in order.
    candidates: Vec<IdKey>,
    /// Whether there may have been more matches.
    is_cut: bool,
    /// Index entries and documents that the full search examined.
    examined: u64,
    /// The value of `$$NOW` for which the candidates matched.
    pub now_ms: i64,
}

impl PreviousSearch {
    /// Computes the first `limit` matches in `state` from the previous candidates and the write
    /// journal. `None` if a full search is required, or cheaper.
    fn refresh(
        &self,
        state: &dyn ReadableState,
        request: FindRequest,
        limit: usize,
    ) -> Result<Option<SearchResult>, QueryError> {
        let collection = state.catalog().collection(&request.namespace);
        let find = parse_search(state, request)?;
        let (Some(collection), Some(sort)) = (collection, &find.sort) else {
            return Ok(None);
        };
        let Some(written) = self
            .position
            .later_writes(state, collection, self.examined)?
        else {
            return Ok(None);
        };
        let mut unchanged = Vec::new();
        for id in &self.candidates {
            let key = collection.locate(id, |key| state.get_key(key))?;
            unchanged.extend(key.filter(|key| !written.contains(key)));
        }
        let mut first = BTreeMap::new();
        // Matches that the previous search cut off all rank after its last unchanged candidate, so
        // the result is known to be complete only up to that rank.
        let mut bound = None;
        for (place, key) in unchanged.iter().chain(&written).enumerate() {
            let Some(stored) = state.get_key(key)? else {
                continue;
            };
            let document = RawDocument::from_bytes(&stored).map_err(DocumentError::from)?;
            if !find.filter.try_matches(document)? {
                continue;
            }
            let rank = (claim_sort_key(sort, document)?, place);
            if place < unchanged.len() {
                bound = Some(rank.clone());
            } else if self.is_cut && bound.as_ref().is_none_or(|bound| rank > *bound) {
                continue;
            }
            first.insert(rank, document.to_owned());
            if first.len() > limit {
                first.pop_last();
            }
        }
        if first.is_empty() && self.is_cut {
            return Ok(None);
        }
        let rows = first.into_values().map(|document| Ok(Row::from(document)));
        let mut found = collect(rows, limit)?;
        found.is_cut |= self.is_cut;
        Ok(Some(found))
    }
}
