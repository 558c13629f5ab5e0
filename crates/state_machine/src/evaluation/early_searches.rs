//! Keeps the statements of an ordered write sequential.
//!
//! The planner searches for the documents of many statements in one snapshot, so all but the first
//! search are *early*: they precede the effects of the statements before them. The planner allows
//! for those statements, but not for other clients. If another client has written a match since the
//! snapshot, and the statement would miss it, the statement is stale and is searched again.
//!
//! The documents in the [`Watch`] are tested against the filters of the early searches. Filters are
//! looked up by the values that they require, so the cost is linear in documents and filters. An
//! entry that has none of those values is skipped.

use bson::RawDocument;
use document::Collation;
use document::key_encoding::{self, Direction};
use query_language::filter::Filter;

use super::key_hashes::{KeyPath, hash, sorted};
use super::pending::{CollectionWrites, NewVersion, Watch};
use super::view::sequence_id;
use crate::catalog::IdKey;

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
    /// Built for the first entry, so that a write without competitors does not pay for it.
    lookup: Option<Lookup<'a>>,
    tests_left: usize,
    /// The number of the watch's entries that have been tested.
    pub considered: usize,
}

struct Lookup<'a> {
    paths: Vec<(KeyPath, ByHash<&'a EarlySearch>)>,
    /// The searches that require no value at any of `paths`.
    unindexed: Vec<&'a EarlySearch>,
    /// The entry's own changes to existing documents, by `_id`.
    own: ByHash<&'a [u8]>,
}

/// A multimap whose keys are sorted hashes.
struct ByHash<T> {
    hashes: Vec<u64>,
    values: Vec<T>,
}

/// An equality or `$in` condition.
struct Condition {
    /// The position of its path in `Lookup::paths`.
    path: usize,
    hashes: Vec<u64>,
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
        let (searches, own, mut stale) = (self.searches, self.own, None);
        for writes in entries.flat_map(|entry| entry.writes_to(watch.target)) {
            let lookup = self.lookup.get_or_insert_with(|| Lookup::of(searches, own));
            if !lookup.may_match(writes) {
                continue;
            }
            for document in documents(writes) {
                let (first, tests) = lookup.first_to_miss(document);
                stale = earlier(stale, first);
                self.tests_left = (self.tests_left + TESTS_PER_DOCUMENT_MAX).saturating_sub(tests);
                if self.tests_left == 0 {
                    // The remaining documents are tested after the next evaluation.
                    let beyond = searches.get(TESTS_PER_DOCUMENT_MAX);
                    return earlier(stale, Some(beyond.unwrap_or(&searches[0]).position));
                }
            }
        }
        stale
    }
}

impl<'a> Lookup<'a> {
    /// Indexes each search by the condition that it shares with the fewest others.
    fn of(searches: &'a [EarlySearch], own: &'a [NewVersion]) -> Self {
        let mut paths = Vec::new();
        let conditions = Vec::from_iter(searches.iter().map(|it| conditions(it, &mut paths)));
        let is_choice = conditions.iter().any(|it| it.len() > 1);
        let all = conditions.iter().flatten().filter(|_| is_choice);
        let all = sorted(all.flat_map(Condition::salted).collect());
        let sharing = |it: &&Condition| it.salted().map(|it| range(&all, it).len()).sum::<usize>();
        let (mut indexed, mut unindexed) = (vec![Vec::new(); paths.len()], Vec::new());
        for (search, conditions) in searches.iter().zip(&conditions) {
            match conditions.iter().min_by_key(sharing) {
                Some(best) => indexed[best.path].extend(best.hashes.iter().map(|it| (*it, search))),
                None => unindexed.push(search),
            }
        }
        let paths = paths.into_iter().zip(indexed.into_iter().map(ByHash::new));
        // An inserted version does not derive from another client's.
        let own = own
            .iter()
            .filter(|it| !it.is_insert && it.id != sequence_id());
        let own = own.filter_map(|it| Some((hash(it.id.as_bytes()), it.document.as_deref()?)));
        Lookup {
            paths: paths.filter(|(_, it)| !it.hashes.is_empty()).collect(),
            unindexed,
            own: ByHash::new(own.collect()),
        }
    }

    /// Whether [`Lookup::first_to_miss`] may find anything in these writes.
    fn may_match(&self, writes: &CollectionWrites) -> bool {
        let known = &writes.key_hashes;
        !self.unindexed.is_empty()
            || known.has_id(documents(writes), &self.own.hashes)
            || (self.paths.iter())
                .any(|(path, it)| known.may_have_key(documents(writes), path, &it.hashes))
    }

    /// The position of the first statement that may miss the document, either in this version or
    /// after the entry's own changes to it, and the number of filters that were tested.
    fn first_to_miss(&self, document: &[u8]) -> (Option<usize>, usize) {
        let id = IdKey::of_document(document);
        let own = id.iter().flat_map(|id| self.own.get(hash(id.as_bytes())));
        let (mut first, mut tests) = (None, 0);
        for version in own.copied().chain([document]) {
            let mut test = |search: &&EarlySearch| {
                tests += 1;
                // An error counts as a match: the new search reports it, if it meets the document.
                let matches = |it| search.filter.try_matches(it).unwrap_or(true);
                if RawDocument::from_bytes(version).map_or(true, matches)
                    && !id.as_ref().is_some_and(|id| search.candidates.contains(id))
                {
                    first = earlier(first, Some(search.position));
                }
            };
            self.unindexed.iter().for_each(&mut test);
            for (path, searches) in &self.paths {
                match path.hashes(version) {
                    Some(hashes) => hashes.flat_map(|it| searches.get(it)).for_each(&mut test),
                    None => searches.values.iter().for_each(&mut test),
                }
            }
        }
        (first, tests)
    }
}

impl<T> ByHash<T> {
    fn new(mut entries: Vec<(u64, T)>) -> Self {
        entries.sort_unstable_by_key(|(hash, _)| *hash);
        let (hashes, values) = entries.into_iter().unzip();
        ByHash { hashes, values }
    }

    fn get(&self, hash: u64) -> &[T] {
        &self.values[range(&self.hashes, hash)]
    }
}

impl Condition {
    /// The hashes, in a form that differs from those of the same values at other paths.
    fn salted(&self) -> impl Iterator<Item = u64> {
        self.hashes.iter().map(|it| it ^ self.path as u64)
    }
}

/// The equality and `$in` conditions of a search. Adds their paths to `paths`, while there is room.
fn conditions(search: &EarlySearch, paths: &mut Vec<KeyPath>) -> Vec<Condition> {
    let (mut conditions, mut key) = (Vec::new(), Vec::new());
    for bounds in search.filter.conjunct_bounds() {
        let hashes = bounds.intervals.iter().map(|interval| {
            key.clear();
            key_encoding::encode(interval.as_point()?, Direction::Ascending, &mut key);
            Some(hash(&key))
        });
        let collation = search.collation.as_ref().filter(|_| bounds.collated);
        let known = paths.iter().position(|it| it.is(&bounds.path, collation));
        let path = known.unwrap_or(paths.len());
        if let Some(hashes) = hashes.collect::<Option<_>>().filter(|_| path < PATHS_MAX) {
            paths.extend(
                known
                    .is_none()
                    .then(|| KeyPath::new(&bounds.path, collation)),
            );
            conditions.push(Condition { path, hashes });
        }
    }
    conditions
}

/// The documents that the writes store.
fn documents(writes: &CollectionWrites) -> impl Iterator<Item = &[u8]> {
    let versions = writes.versions.iter().filter(|it| it.id != sequence_id());
    let versions = versions.filter_map(|it| it.document.as_deref());
    versions.chain(writes.inserted.iter().map(|it| it.as_bytes()))
}

/// The positions of `hash` in a sorted list.
fn range(hashes: &[u64], hash: u64) -> std::ops::Range<usize> {
    hashes.partition_point(|it| *it < hash)..hashes.partition_point(|it| *it <= hash)
}

fn earlier(one: Option<usize>, other: Option<usize>) -> Option<usize> {
    one.into_iter().chain(other).min()
}
