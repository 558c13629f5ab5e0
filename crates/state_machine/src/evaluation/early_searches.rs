//! Keeps the statements of an ordered write sequential.
//!
//! The planner searches for the documents of many statements in one snapshot, so all but the first
//! search are *early*: they precede the effects of the statements before them. The planner allows
//! for those statements, but not for other clients. If another client has written a match since the
//! snapshot, and the statement would miss it, the statement is stale and is searched again.
//!
//! Every document in the [`Watch`] is tested against the filters of the early searches. Filters are
//! looked up by the values that they require, so the cost is linear in documents and filters.

use std::collections::BTreeMap;

use bson::RawDocument;
use document::Collation;
use document::key_encoding::{self, Direction};
use document::path::{Path, index_keys_in};
use query_language::filter::Filter;

use super::pending::{NewVersion, Watch};
use super::view::sequence_id;
use crate::catalog::IdKey;

/// Up to this many filters are tested on every document, without an index.
const UNINDEXED_MAX: usize = 4;
/// The number of tests that each document may cause on average. If the filters need more, only this
/// many of them stay in the entry.
const TESTS_PER_DOCUMENT_MAX: usize = 16;
/// The number of further tests that each filter pays for, because its own search costs more.
const TESTS_PER_FILTER_MAX: usize = 64;
/// The number of paths by which filters are indexed.
const PATHS_MAX: usize = 8;

/// The search of a statement whose result depends on the absence of other matches.
pub(super) struct EarlySearch {
    /// The statement's position in its command.
    pub position: usize,
    pub filter: Filter,
    pub collation: Option<Collation>,
    /// The documents that the statement cannot miss, because it has read their latest versions.
    pub candidates: Vec<IdKey>,
}

/// Compares the early searches of one entry with the writes of other clients.
pub(super) struct SearchGuard<'a> {
    searches: &'a [EarlySearch],
    /// The versions that the entry itself writes.
    own: &'a [NewVersion],
    /// Built for the first document, so that a write without competitors does not pay for it.
    lookup: Option<Lookup<'a>>,
    tests_left: usize,
    /// The number of the watch's entries that have been tested.
    pub considered: usize,
}

struct Lookup<'a> {
    paths: Vec<PathIndex>,
    /// The searches that are in no `PathIndex`.
    unindexed: Vec<&'a EarlySearch>,
    own: BTreeMap<&'a IdKey, Vec<&'a [u8]>>,
}

/// The searches whose filter requires one of a few values at a path.
struct PathIndex {
    path: [(Path, Direction); 1],
    collation: Option<Collation>,
    /// Positions in `SearchGuard::searches`, by index key.
    by_key: BTreeMap<Vec<u8>, Vec<usize>>,
}

impl<'a> SearchGuard<'a> {
    /// `None` if there is nothing to guard.
    pub(super) fn new(searches: &'a [EarlySearch], own: &'a [NewVersion]) -> Option<Self> {
        (!searches.is_empty()).then_some(SearchGuard {
            searches,
            own,
            lookup: None,
            tests_left: TESTS_PER_FILTER_MAX * searches.len(),
            considered: 0,
        })
    }

    /// Tests the entries that the watch has gained since the last call. Returns the position of the
    /// first statement that must be searched again, if any.
    pub(super) fn catch_up(&mut self, watch: &Watch) -> Option<usize> {
        let Some(entries) = watch.entries(self.considered) else {
            return Some(self.searches[0].position);
        };
        if self.considered == 0 && !watch.begin_pass() {
            return Some(self.searches[0].position);
        }
        self.considered += entries.len();
        let entries = entries.iter().filter(|entry| !entry.is_rejected());
        let mut stale = None;
        for writes in entries.flat_map(|entry| entry.writes_to(watch.target)) {
            let versions = writes.versions.iter().filter(|it| it.id != sequence_id());
            let versions = versions.filter_map(|it| it.document.as_deref());
            for document in versions.chain(writes.inserted.iter().map(|it| it.as_bytes())) {
                stale = earlier(stale, self.first_to_miss(document));
                if self.tests_left == 0 {
                    // The remaining documents are tested after the next evaluation.
                    let beyond = self.searches.get(TESTS_PER_DOCUMENT_MAX);
                    return earlier(stale, Some(beyond.unwrap_or(&self.searches[0]).position));
                }
            }
        }
        stale
    }

    /// The position of the first statement that may miss the document, either in this version or
    /// after the entry's own changes to it.
    fn first_to_miss(&mut self, document: &[u8]) -> Option<usize> {
        let (searches, own) = (self.searches, self.own);
        let lookup = self.lookup.get_or_insert_with(|| Lookup::of(searches, own));
        let id = IdKey::of_document(document);
        let own = id.as_ref().and_then(|id| lookup.own.get(id));
        let (mut first, mut tests) = (None, 0);
        for version in own.into_iter().flatten().copied().chain([document]) {
            let Ok(version) = RawDocument::from_bytes(version) else {
                return Some(searches[0].position);
            };
            let mut test = |search: &EarlySearch| {
                tests += 1;
                // An error counts as a match: the new search reports it, if it meets the document.
                if search.filter.try_matches(version).unwrap_or(true)
                    && !id.as_ref().is_some_and(|id| search.candidates.contains(id))
                {
                    first = earlier(first, Some(search.position));
                }
            };
            lookup.unindexed.iter().copied().for_each(&mut test);
            for index in &lookup.paths {
                match index_keys_in(version, &index.path, false, index.collation.as_ref()) {
                    Ok((keys, _)) => {
                        let places = keys.iter().filter_map(|key| index.by_key.get(key));
                        places.flatten().for_each(|place| test(&searches[*place]));
                    }
                    Err(_) => searches.iter().for_each(&mut test),
                }
            }
        }
        self.tests_left = (self.tests_left + TESTS_PER_DOCUMENT_MAX).saturating_sub(tests);
        first
    }
}

impl<'a> Lookup<'a> {
    fn of(searches: &'a [EarlySearch], own: &'a [NewVersion]) -> Self {
        let mut lookup = Lookup {
            paths: Vec::new(),
            unindexed: Vec::new(),
            own: BTreeMap::new(),
        };
        for version in own {
            let versions = lookup.own.entry(&version.id).or_default();
            versions.extend(version.document.as_deref());
        }
        for (place, search) in searches.iter().enumerate() {
            let is_indexed = searches.len() > UNINDEXED_MAX && lookup.index(place, search);
            lookup.unindexed.extend((!is_indexed).then_some(search));
        }
        lookup
    }

    /// Indexes a search by the equality or `$in` condition that it shares with the fewest others.
    /// Returns false if it has no such condition.
    fn index(&mut self, place: usize, search: &EarlySearch) -> bool {
        let mut best: Option<(usize, usize, Vec<Vec<u8>>)> = None;
        for bounds in search.filter.conjunct_bounds() {
            let keys = bounds.intervals.iter().map(|interval| {
                let mut key = Vec::new();
                key_encoding::encode(interval.as_point()?, Direction::Ascending, &mut key);
                Some(key)
            });
            let collation = search.collation.as_ref().filter(|_| bounds.collated);
            if let Some(keys) = keys.collect::<Option<Vec<_>>>()
                && let Some(path) = self.path(&bounds.path, collation)
            {
                let sharing = keys.iter().filter_map(|it| self.paths[path].by_key.get(it));
                let sharing = sharing.map(Vec::len).sum();
                if best.as_ref().is_none_or(|(fewest, ..)| sharing < *fewest) {
                    best = Some((sharing, path, keys));
                }
                if sharing == 0 {
                    break;
                }
            }
        }
        let Some((_, path, keys)) = best else {
            return false;
        };
        for key in keys {
            self.paths[path].by_key.entry(key).or_default().push(place);
        }
        true
    }

    /// The position of a path's index, which is added if there is room for it.
    fn path(&mut self, path: &str, collation: Option<&Collation>) -> Option<usize> {
        let is_same =
            |it: &PathIndex| it.path[0].0.as_str() == path && it.collation.as_ref() == collation;
        let known = self.paths.iter().position(is_same);
        if known.is_some() || self.paths.len() == PATHS_MAX {
            return known;
        }
        self.paths.push(PathIndex {
            path: [(Path::parse(path), Direction::Ascending)],
            collation: collation.cloned(),
            by_key: BTreeMap::new(),
        });
        Some(self.paths.len() - 1)
    }
}

fn earlier(one: Option<usize>, other: Option<usize>) -> Option<usize> {
    one.into_iter().chain(other).min()
}
