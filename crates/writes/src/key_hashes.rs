//! Hashes of the keys that documents have, and that filters require, by which the documents that may
//! match a filter are looked up. Those of a pending entry are computed once for all the ordered
//! writes that watch it, which can then rule it out without reading its documents.

use std::sync::OnceLock;

use bson::RawDocument;
use document::Collation;
use document::key_encoding::{self, Direction};
use document::path::{Path, index_keys_in};
use parking_lot::Mutex;
use query_language::filter::Filter;
use xxhash_rust::xxh3::xxh3_64;

/// The number of paths whose hashes an entry keeps, besides the first.
const PATHS_MAX: usize = 16;
/// The number of paths by which the filters of one entry are looked up.
const CONDITION_PATHS_MAX: usize = 8;

/// A path, and the collation by which its strings are compared.
#[derive(Clone, Debug)]
pub(crate) struct KeyPath {
    fields: [(Path, Direction); 1],
    collation: Option<Collation>,
}

/// The sorted hashes of one set of documents. Every call must pass the same documents.
#[derive(Default)]
pub(crate) struct KeyHashes {
    /// Most watchers use one path, and read it without a lock.
    first_path: OnceLock<PathHashes>,
    other_paths: Mutex<Vec<PathHashes>>,
}

/// The hashes at a path; `None` if a document has no valid keys there.
type PathHashes = (KeyPath, Option<Vec<u64>>);

/// An equality or `$in` condition.
pub(crate) struct Condition {
    /// The position of its path among those given to [`conditions`].
    pub path: usize,
    pub hashes: Vec<u64>,
}

/// The equality and `$in` conditions of a filter. Adds their paths to `paths`, while there is room.
pub(crate) fn conditions(
    filter: &Filter,
    collation: Option<&Collation>,
    paths: &mut Vec<KeyPath>,
) -> Vec<Condition> {
    let (mut conditions, mut key) = (Vec::new(), Vec::new());
    for bounds in filter.conjunct_bounds() {
        let hashes = bounds.intervals.iter().map(|interval| {
            key.clear();
            key_encoding::encode(interval.as_point()?, Direction::Ascending, &mut key);
            Some(xxh3_64(&key))
        });
        let collation = collation.filter(|_| bounds.collated);
        let known = paths.iter().position(|it| it.is(&bounds.path, collation));
        let path = known.unwrap_or(paths.len());
        if let Some(hashes) = hashes
            .collect::<Option<_>>()
            .filter(|_| path < CONDITION_PATHS_MAX)
        {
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

impl KeyPath {
    pub(crate) fn new(path: &str, collation: Option<&Collation>) -> KeyPath {
        KeyPath {
            fields: [(Path::parse(path), Direction::Ascending)],
            collation: collation.cloned(),
        }
    }

    pub(crate) fn as_str(&self) -> &str {
        self.fields[0].0.as_str()
    }

    pub(crate) fn is(&self, path: &str, collation: Option<&Collation>) -> bool {
        self.as_str() == path && self.collation.as_ref() == collation
    }

    /// The hashes of [`KeyPath::keys`].
    pub(crate) fn hashes(&self, document: &[u8]) -> Option<impl Iterator<Item = u64> + use<>> {
        Some(self.keys(document)?.into_iter().map(|key| xxh3_64(&key)))
    }

    /// The keys that an index on the path would have for the document, if it can.
    pub(crate) fn keys(&self, document: &[u8]) -> Option<Vec<Vec<u8>>> {
        let document = RawDocument::from_bytes(document).ok()?;
        let keys = index_keys_in(document, &self.fields, false, self.collation.as_ref());
        Some(keys.ok()?.0)
    }
}

impl PartialEq for KeyPath {
    fn eq(&self, other: &KeyPath) -> bool {
        self.is(other.as_str(), other.collation.as_ref())
    }
}

impl KeyHashes {
    /// Whether one of `documents` may have a key at `path` whose hash is among the sorted `wanted`.
    pub(crate) fn may_have_key<'d>(
        &self,
        documents: impl Iterator<Item = &'d [u8]>,
        path: &KeyPath,
        wanted: &[u64],
    ) -> bool {
        let (name, collation) = (path.fields[0].0.as_str(), path.collation.as_ref());
        let mut documents = documents;
        let mut compute = || {
            let hashes = documents.try_fold(Vec::new(), |mut all, document| {
                all.extend(path.hashes(document)?);
                Some(all)
            });
            (path.clone(), hashes.map(sorted))
        };
        let has_key =
            |(_, hashes): &PathHashes| hashes.as_ref().is_none_or(|it| intersect(it, wanted));
        let first = self.first_path.get_or_init(&mut compute);
        if first.0.is(name, collation) {
            return has_key(first);
        }
        let mut paths = self.other_paths.lock();
        let known = paths.iter().position(|(it, _)| it.is(name, collation));
        let place = known.unwrap_or(paths.len());
        if place == PATHS_MAX {
            return true;
        }
        if known.is_none() {
            paths.push(compute());
        }
        has_key(&paths[place])
    }
}

pub(crate) fn sorted(mut hashes: Vec<u64>) -> Vec<u64> {
    hashes.sort_unstable();
    hashes
}

fn intersect(one: &[u64], other: &[u64]) -> bool {
    let (few, many) = if one.len() < other.len() {
        (one, other)
    } else {
        (other, one)
    };
    // A merge reads each list once; binary searches pay only if one list is much longer.
    if few.len() * 16 < many.len() {
        return few.iter().any(|it| many.binary_search(it).is_ok());
    }
    let (mut left, mut right) = (0, 0);
    while let (Some(one), Some(other)) = (few.get(left), many.get(right)) {
        if one == other {
            return true;
        }
        left += usize::from(one < other);
        right += usize::from(one > other);
    }
    false
}
