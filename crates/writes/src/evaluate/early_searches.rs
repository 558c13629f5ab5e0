//! Keeps the statements of an ordered write sequential.
//!
//! All searches of an entry but the first are *early*: they precede the effects of the statements
//! before them. `own_writes` allows for those statements, but not for other clients. If another
//! client has written a match that the statement would miss, the entry ends before the statement.
//!
//! The documents in the [`Watch`] are tested against the filters of the early searches. Filters are
//! looked up by the values or ranges that they require, so the cost is linear in documents and
//! filters. An entry that has none of those values is skipped.

use bson::RawDocument;
use document::Collation;
use query_language::filter::Filter;
use state_machine::IdKey;

use super::key_ranges::{KeyRange, KeySpan, KeySpans, RANGE_PATHS_MAX, range_conditions};
use super::view::sequence_id;
use crate::key_hashes::{Condition, KeyPath, conditions, sorted};
use crate::locks::{CollectionWrites, Watch};

/// The number of tests that each document may cause on average. If the filters need more, only this
/// many of them stay in the entry.
const TESTS_PER_DOCUMENT_MAX: usize = 16;
/// The number of further tests that each filter pays for, because its own search costs more.
const TESTS_PER_FILTER_MAX: usize = 64;
/// A test of a large document counts once for each part of this size.
const TEST_BYTES: usize = 4 << 10;

/// The search of a statement whose result depends on the absence of other matches.
pub(super) struct EarlySearch {
    /// The statement's position in its entry.
    pub position: usize,
    pub filter: Filter,
    pub collation: Option<Collation>,
    /// The documents that the statement cannot miss, because it has read their latest versions.
    pub candidates: Vec<IdKey>,
}

/// Compares the early searches of one entry with the writes of other clients.
pub(super) struct SearchGuard<'a> {
    searches: &'a [EarlySearch],
    /// Built for the first entry, so that a write without competitors does not pay for it.
    lookup: Option<Lookup<'a>>,
    tests_left: usize,
    /// The number of the watch's entries that have been tested.
    pub considered: usize,
}

struct Lookup<'a> {
    paths: Vec<(KeyPath, ByHash<&'a EarlySearch>)>,
    /// The searches that require a range, in which no document has been so far.
    ranged: Vec<(KeyPath, Vec<(KeyRange, &'a EarlySearch)>)>,
    /// The searches that every document is tested against.
    unindexed: Vec<&'a EarlySearch>,
}

/// A multimap whose keys are sorted hashes.
struct ByHash<T> {
    hashes: Vec<u64>,
    values: Vec<T>,
}

impl<'a> SearchGuard<'a> {
    /// `None` if there is nothing to guard.
    pub(super) fn new(searches: &'a [EarlySearch]) -> Option<Self> {
        (!searches.is_empty()).then_some(SearchGuard {
            searches,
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
        self.considered += entries.len();
        let entries = entries.iter().filter(|entry| !entry.is_rejected());
        let (searches, mut stale) = (self.searches, None);
        let all = Vec::from_iter(entries.flat_map(|entry| entry.writes_to(watch.target)));
        if all.is_empty() {
            return None;
        }
        let lookup = self.lookup.get_or_insert_with(|| Lookup::of(searches));
        lookup.enter_ranges(&all);
        for writes in all {
            if !lookup.may_match(writes) {
                continue;
            }
            for document in documents(writes) {
                let weight = 1 + document.len() / TEST_BYTES;
                let (first, tests) = lookup.first_to_miss(document);
                stale = earlier(stale, first);
                self.tests_left = (self.tests_left + TESTS_PER_DOCUMENT_MAX * weight)
                    .saturating_sub(tests * weight);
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
    fn of(searches: &'a [EarlySearch]) -> Self {
        let mut paths = Vec::new();
        let of = |it: &EarlySearch| conditions(&it.filter, it.collation.as_ref(), &mut paths);
        let conditions = Vec::from_iter(searches.iter().map(of));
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
        let mut lookup = Lookup {
            paths: paths.filter(|(_, it)| !it.hashes.is_empty()).collect(),
            ranged: Vec::new(),
            unindexed: Vec::new(),
        };
        if unindexed.len() > TESTS_PER_DOCUMENT_MAX {
            unindexed.retain(|search| lookup.add_range(search).is_none());
        }
        Lookup {
            unindexed,
            ..lookup
        }
    }

    /// Indexes the search by its first range condition, if it has one.
    fn add_range(&mut self, search: &'a EarlySearch) -> Option<()> {
        let condition = range_conditions(&search.filter, search.collation.as_ref()).next();
        for (path, range) in condition.filter(|_| self.ranged.len() < RANGE_PATHS_MAX)? {
            match self.ranged.iter_mut().find(|it| it.0 == path) {
                Some((_, searches)) => searches.push((range, search)),
                None => self.ranged.push((path, vec![(range, search)])),
            }
        }
        Some(())
    }

    /// Has the searches tested in whose ranges these writes store a document.
    fn enter_ranges(&mut self, writes: &[&CollectionWrites]) {
        for (path, searches) in self.ranged.iter_mut().filter(|it| !it.1.is_empty()) {
            let documents = writes.iter().flat_map(|it| documents(it));
            let spans: Option<_> = documents.map(|it| KeySpan::of(&path.keys(it)?)).collect();
            let spans = spans.map(KeySpans::new);
            let is_entered = |range: &KeyRange| spans.as_ref().is_none_or(|it| it.overlap(range));
            let entered = searches.extract_if(.., |(range, _)| is_entered(range));
            self.unindexed.extend(entered.map(|(_, search)| search));
        }
    }

    /// Whether [`Lookup::first_to_miss`] may find anything in these writes.
    fn may_match(&self, writes: &CollectionWrites) -> bool {
        let known = &writes.key_hashes;
        !self.unindexed.is_empty()
            || (self.paths.iter())
                .any(|(path, it)| known.may_have_key(documents(writes), path, &it.hashes))
    }

    /// The position of the first statement that may miss the document, and the number of filters
    /// that were tested.
    fn first_to_miss(&self, document: &[u8]) -> (Option<usize>, usize) {
        let id = IdKey::of_document(document);
        let (mut first, mut tests) = (None, 0);
        let mut test = |search: &&EarlySearch| {
            tests += 1;
            // An error counts as a match: the new search reports it, if it meets the document.
            let matches = |it| search.filter.try_matches(it).unwrap_or(true);
            if RawDocument::from_bytes(document).map_or(true, matches)
                && !id.as_ref().is_some_and(|id| search.candidates.contains(id))
            {
                first = earlier(first, Some(search.position));
            }
        };
        self.unindexed.iter().for_each(&mut test);
        for (path, searches) in &self.paths {
            match path.hashes(document) {
                Some(hashes) => hashes.flat_map(|it| searches.get(it)).for_each(&mut test),
                None => searches.values.iter().for_each(&mut test),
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
