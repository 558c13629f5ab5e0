//! Lets a statement see the earlier statements of its entry, although its search reads a state
//! without them.
//!
//! A candidate is evaluated on the entry's version of it, so a search can only be wrong about a
//! document that matches in one of those versions: it may lack the document, or have it in another
//! place. Every version counts, not just the last, because apply may reject a write and continue.

use std::collections::{BTreeMap, BTreeSet};

use bson::{RawBson, RawDocument};
use query_language::filter::may_read_any;
use state_machine::catalog::ChangedFields;
use state_machine::{CollectionEntry, IdKey, IndexEntry, IndexKind, id_of};

use super::request::{ParsedChange, Targets};
use crate::contents::Contents;
use crate::key_hashes::{KeyPath, conditions};

/// The tests of a filter that each statement pays for, because its own search costs more. The entry
/// ends if its statements need more, which keeps the cost linear.
const TESTS_PER_STATEMENT: usize = 32;
/// The tests that each entry pays for, because its replication costs more.
const TESTS_FREE: usize = 2_048;

/// The documents that an entry writes.
#[derive(Default)]
pub(super) struct OwnWrites {
    documents: Vec<OwnDocument>,
    /// The position of each in `documents`.
    positions: BTreeMap<IdKey, usize>,
    /// The positions of those that do not derive from the applied state.
    unapplied: Vec<usize>,
    /// Every version, with the position of its document.
    versions: Vec<(usize, Contents)>,
    /// The top-level fields that updates have changed, unless `has_changed_any_field`.
    changed_fields: BTreeSet<String>,
    has_changed_any_field: bool,
    /// The ids of the indexes in which updates have changed a key.
    changed_indexes: BTreeSet<u32>,
    /// The paths that filters fix to values, and the documents by their keys there.
    paths: Vec<KeyPath>,
    by_key: Vec<ByKey>,
    /// The highest log index at which one of the documents was read.
    pub last_read_at: Option<u64>,
    statements: usize,
    tests: usize,
}

struct OwnDocument {
    /// Its positions in `OwnWrites::versions`.
    versions: Vec<usize>,
    origin: Origin,
}

/// What the entry's versions of a document derive from.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    /// The version that searches see.
    Applied,
    /// Another write in flight.
    Pending,
    /// An insert, which also gives the document a new place in the natural order.
    Insert,
}

#[derive(Default)]
struct ByKey {
    /// The number of versions that have been added.
    versions: usize,
    documents: BTreeMap<u64, Vec<usize>>,
    /// The documents that have no valid keys at the path.
    others: Vec<usize>,
}

impl OwnWrites {
    pub(super) fn add(&mut self, id: &IdKey, version: Contents, origin: Origin) {
        let position = *(self.positions.entry(id.clone())).or_insert(self.documents.len());
        if position == self.documents.len() {
            let (versions, origin) = (Vec::new(), Origin::Applied);
            self.documents.push(OwnDocument { versions, origin });
        }
        let document = &mut self.documents[position];
        // A later update continues from the entry's own version, so only an insert is news.
        if document.versions.is_empty() || origin == Origin::Insert {
            if document.origin == Origin::Applied && origin != Origin::Applied {
                self.unapplied.push(position);
            }
            document.origin = origin;
        }
        document.versions.push(self.versions.len());
        self.versions.push((position, version));
    }

    pub(super) fn note_update(
        &mut self,
        collection: Option<&CollectionEntry>,
        before: &RawDocument,
        after: &RawDocument,
    ) {
        let changed = ChangedFields::between(before, after);
        self.has_changed_any_field |= changed.top_level().is_none();
        for name in changed.top_level().into_iter().flatten() {
            if !self.changed_fields.contains(name) {
                self.changed_fields.insert(name.to_owned());
            }
        }
        let indexes = collection.iter().flat_map(|it| it.ready_indexes());
        let indexes = indexes.filter(|it| !it.is_primary_key() && changed.affect(it));
        self.changed_indexes.extend(indexes.map(|it| it.id));
    }

    /// Whether an update of the entry may fail in apply, because it changes a unique key.
    pub(super) fn has_changed_unique_key(&self, collection: Option<&CollectionEntry>) -> bool {
        let mut ids = self.changed_indexes.iter();
        let index = |id: &u32| collection?.index_by_id(*id);
        ids.any(|id| index(id).is_some_and(|it| it.rejects_duplicates()))
    }

    /// Implements `Evaluator::reconcile`. `has_written` tells whether the entry changes a document.
    pub(super) fn reconcile(
        &mut self,
        collection: Option<&CollectionEntry>,
        has_written: bool,
        change: &ParsedChange,
        query: &RawDocument,
        targets: &mut Targets,
    ) -> bool {
        let is_ranked = change.sort.is_some() || change.filter.near().is_some();
        // Such a search needs an index, and fails once the entry has created the collection.
        let needs_index =
            targets.is_hinted || change.filter.text().is_some() || change.filter.near().is_some();
        let indexes = self.changed_indexes.iter();
        let mut indexes = indexes.filter_map(|id| collection?.index_by_id(*id));
        let is_reordered = indexes.any(|it| targets.is_hinted || may_scan(it, query));
        let has_changed = |name: &str| self.changed_fields.contains(name);
        // A complete search has found every match, even one that has moved in its index. One that
        // was made in advance has not seen the versions from which the entry continues.
        let among_all = (is_reordered && (targets.is_cut || targets.is_hinted))
            || targets.read_at < self.last_read_at
            || self.has_changed_any_field
            || (!self.changed_fields.is_empty()
                && (is_ranked || may_read_any(query, &has_changed)));
        let Some(mut matches) = self.matches(change, among_all) else {
            return false;
        };
        let found = |own: &OwnWrites| {
            let ids = targets.ids.iter().map(|id| IdKey::of(id.as_raw_bson_ref()));
            BTreeSet::from_iter(ids.filter_map(|id| own.positions.get(&id).copied()))
        };
        if is_reordered && !among_all {
            matches.extend(found(self));
        }
        if matches.is_empty() {
            return collection.is_some() || !needs_index || !has_written;
        }
        if is_ranked {
            return false;
        }
        if let ([], [only]) = (&targets.ids[..], &matches[..]) {
            targets.ids.extend(self.id(*only));
            return !needs_index && !targets.is_cut && !targets.ids.is_empty();
        }
        let (found, has_order) = (found(self), targets.ids.len() > 1 || targets.is_cut);
        targets.has_old_order = has_order && is_reordered;
        matches.iter().all(|position| {
            let is_inserted = self.documents[*position].origin == Origin::Insert;
            let is_moved = is_inserted || (is_reordered && !change.multi);
            found.contains(position) && !(has_order && is_moved)
        })
    }

    /// The positions of the documents that match in any version, and that a search may lack or
    /// misplace. `None` if that is too costly to tell, or if the filter fails on one.
    fn matches(&mut self, change: &ParsedChange, among_all: bool) -> Option<Vec<usize>> {
        self.statements += 1;
        let is_suspect = |it: &OwnDocument| among_all || it.origin != Origin::Applied;
        if self.documents.is_empty() || (!among_all && self.unapplied.is_empty()) {
            return Some(Vec::new());
        }
        let mut suspects = self
            .with_required_key(change)
            .unwrap_or_else(|| match among_all {
                true => (0..self.documents.len()).collect(),
                false => self.unapplied.clone(),
            });
        self.tests += suspects.len();
        suspects.retain(|it| is_suspect(&self.documents[*it]));
        suspects.sort_unstable();
        suspects.dedup();
        let mut matches = Vec::new();
        for position in suspects {
            for version in self.documents[position].versions.iter().rev() {
                let document = self.versions[*version].1.as_document()?;
                if change.filter.try_matches(document).ok()? {
                    matches.push(position);
                    break;
                }
                self.tests += 1;
            }
        }
        (self.tests <= TESTS_FREE + TESTS_PER_STATEMENT * self.statements).then_some(matches)
    }

    /// The documents that may satisfy the filter's most selective equality or `$in` condition; `None`
    /// if it has none.
    fn with_required_key(&mut self, change: &ParsedChange) -> Option<Vec<usize>> {
        let conditions = conditions(&change.filter, change.collation.as_ref(), &mut self.paths);
        self.by_key.resize_with(self.paths.len(), ByKey::default);
        let mut best = None;
        for condition in &conditions {
            let by_key = &mut self.by_key[condition.path];
            by_key.catch_up(&self.paths[condition.path], &self.versions);
            let count: usize = by_key.lists(&condition.hashes).map(Vec::len).sum();
            if best.is_none_or(|(fewest, _)| count < fewest) {
                best = Some((count, condition));
            }
            if count <= 1 {
                break;
            }
        }
        let lists = best.map(|(_, it)| self.by_key[it.path].lists(&it.hashes))?;
        Some(lists.flatten().copied().collect())
    }

    fn id(&self, position: usize) -> Option<RawBson> {
        let (_, version) = &self.versions[self.documents[position].versions[0]];
        Some(id_of(version.as_document()?).ok()?.into())
    }
}

impl ByKey {
    fn catch_up(&mut self, path: &KeyPath, versions: &[(usize, Contents)]) {
        for (position, version) in &versions[self.versions..] {
            let Some(hashes) = path.hashes(version) else {
                self.others.push(*position);
                continue;
            };
            for hash in hashes {
                let list = self.documents.entry(hash).or_default();
                // Repeated updates of a few documents must not lengthen their lists.
                if !list
                    .iter()
                    .rev()
                    .take(TESTS_PER_STATEMENT)
                    .any(|it| it == position)
                {
                    list.push(*position);
                }
            }
        }
        self.versions = versions.len();
    }

    fn lists(&self, hashes: &[u64]) -> impl Iterator<Item = &Vec<usize>> {
        let lists = hashes.iter().filter_map(|hash| self.documents.get(hash));
        lists.chain([&self.others])
    }
}

/// Whether a search without a hint may scan the index.
fn may_scan(index: &IndexEntry, query: &RawDocument) -> bool {
    let is_key = |name: &str| {
        let mut paths = index.fields.iter();
        paths.any(|(path, _)| path.components().next() == Some(name))
    };
    index.kind != IndexKind::Ordered || index.partial.is_some() || may_read_any(query, &is_key)
}
