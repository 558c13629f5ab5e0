//! The paths of a multikey index at which a document has had an array.
//!
//! A field with no array along its path has one value in each document, so the planner treats it as
//! it does in any other index. The set only grows. It is recorded from feature level 9 on, for
//! ordered and wildcard indexes; an index that became multikey earlier learns it from a scan
//! (`apply/array_paths.rs`).

use std::collections::BTreeSet;
use std::sync::Arc;

use bson::{RawBsonRef, RawDocument};
use document::path::split_first;
use document::{Edition, raw};

use super::{CollectionEntry, IndexEntry, IndexKind};

/// Each new path rewrites the catalog record, and a wildcard index can have any number of them.
const PATHS_MAX: usize = 256;
const PATH_BYTES_MAX: usize = 16 << 10;

/// The array paths recorded for an index.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum ArrayPaths {
    #[default]
    Unrecorded,
    /// Those of the documents up to the key `last`, and of all that were written since the scan began.
    Scanning {
        paths: Arc<BTreeSet<String>>,
        last: Vec<u8>,
    },
    Complete(Arc<BTreeSet<String>>),
    /// The limits were exceeded; this state is permanent.
    TooMany,
}

/// The array paths that a set of documents adds to one index's record.
#[derive(Default)]
pub(crate) struct NewArrays {
    sets_multikey: bool,
    paths: BTreeSet<String>,
    bytes: usize,
}

impl ArrayPaths {
    fn recorded(&self) -> Option<&BTreeSet<String>> {
        match self {
            ArrayPaths::Scanning { paths, .. } | ArrayPaths::Complete(paths) => Some(paths),
            ArrayPaths::Unrecorded | ArrayPaths::TooMany => None,
        }
    }
}

impl NewArrays {
    /// Adds a document that makes `index` multikey.
    pub(crate) fn add(&mut self, index: &IndexEntry, document: &RawDocument) {
        self.sets_multikey |= !index.multikey;
        let recorded = index.array_paths.recorded();
        if index.multikey && recorded.is_none() {
            return;
        }
        let mut visit = |path: &str| {
            let is_known = recorded.is_some_and(|it| it.contains(path));
            if !is_known && fits(self.paths.len(), self.bytes) && !self.paths.contains(path) {
                self.bytes += path.len();
                self.paths.insert(path.to_owned());
            }
        };
        match &index.kind {
            IndexKind::Ordered => {
                for (path, _) in &index.fields {
                    visit_along(document, path.as_str(), 0, &mut visit);
                }
            }
            IndexKind::Wildcard(wildcard) => wildcard.visit_arrays(document, &mut visit),
            _ => {}
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.sets_multikey && self.paths.is_empty()
    }
}

fn fits(paths: usize, bytes: usize) -> bool {
    paths <= PATHS_MAX && bytes <= PATH_BYTES_MAX
}

/// Visits the prefixes of `path` that are arrays; `document` lies at the first `start` bytes of it.
/// Members that are named by position are left out: their array is visited. Recursion is bounded by
/// the nesting of the document.
fn visit_along(document: &RawDocument, path: &str, start: usize, visit: &mut impl FnMut(&str)) {
    let (name, rest) = split_first(&path[start..]);
    let end = start + name.len();
    match raw::field(document, name) {
        Some(RawBsonRef::Array(array)) => {
            visit(&path[..end]);
            if rest.is_some() {
                for member in raw::members(array).filter_map(RawBsonRef::as_document) {
                    visit_along(member, path, end + 1, visit);
                }
            }
        }
        Some(RawBsonRef::Document(inner)) if rest.is_some() => {
            visit_along(inner, path, end + 1, visit);
        }
        _ => {}
    }
}

/// `a`, `a.b` and `a.b.c` for `a.b.c`.
pub fn path_prefixes(path: &str) -> impl Iterator<Item = &str> {
    let parents = path.match_indices('.').map(|(end, _)| &path[..end]);
    parents.chain([path])
}

impl IndexEntry {
    /// False only if no document in the index has an array at exactly this path, which is one of the
    /// index's or a prefix of one.
    pub fn may_be_array(&self, path: &str) -> bool {
        match &self.array_paths {
            ArrayPaths::Complete(paths) => paths.contains(path),
            _ => self.multikey,
        }
    }

    /// Whether the path or any of its prefixes may be an array.
    pub fn may_hold_arrays(&self, path: &str) -> bool {
        self.multikey && path_prefixes(path).any(|prefix| self.may_be_array(prefix))
    }

    /// Whether [`IndexEntry::may_be_array`] is known to be as precise as in a new index.
    pub fn knows_array_paths(&self) -> bool {
        !self.multikey || matches!(self.array_paths, ArrayPaths::Complete(_))
    }

    /// Whether `document`, which makes the index multikey, has arrays that plans assume are absent.
    pub(crate) fn misses_arrays_of(&self, document: &RawDocument) -> bool {
        let mut new = NewArrays::default();
        new.add(self, document);
        self.knows_array_paths() && !new.is_empty()
    }

    /// This index after an entry of `edition` has written documents with these arrays.
    pub(crate) fn with_arrays(&self, new: NewArrays, edition: Edition) -> IndexEntry {
        let mut changed = IndexEntry {
            multikey: true,
            ..self.clone()
        };
        if !self.multikey && self.records_array_paths() && edition >= Edition::Fourth {
            changed.array_paths = ArrayPaths::Complete(Arc::default());
        }
        if let ArrayPaths::Scanning { paths, .. } | ArrayPaths::Complete(paths) =
            &mut changed.array_paths
        {
            Arc::make_mut(paths).extend(new.paths);
            if !fits(paths.len(), paths.iter().map(String::len).sum()) {
                changed.array_paths = ArrayPaths::TooMany;
            }
        }
        changed
    }

    /// The document key after which its scan for arrays continues; `None` if it needs no scan.
    pub(crate) fn array_scan_position(&self) -> Option<&[u8]> {
        match &self.array_paths {
            ArrayPaths::Unrecorded if self.multikey && self.records_array_paths() => Some(&[]),
            ArrayPaths::Scanning { last, .. } => Some(last),
            _ => None,
        }
    }

    /// This index after its scan has reached `last`, or with `None` its end.
    pub(crate) fn scanned_for_arrays(&self, last: Option<Vec<u8>>) -> IndexEntry {
        let paths = match &self.array_paths {
            ArrayPaths::Unrecorded => Arc::default(),
            ArrayPaths::Scanning { paths, .. } => Arc::clone(paths),
            ArrayPaths::Complete(_) | ArrayPaths::TooMany => return self.clone(),
        };
        IndexEntry {
            array_paths: match last {
                Some(last) => ArrayPaths::Scanning { paths, last },
                None => ArrayPaths::Complete(paths),
            },
            ..self.clone()
        }
    }

    fn records_array_paths(&self) -> bool {
        matches!(self.kind, IndexKind::Ordered | IndexKind::Wildcard(_))
    }
}

impl CollectionEntry {
    /// The position of the scan for arrays that is furthest behind; `None` if no index needs one.
    pub(crate) fn array_scan_position(&self) -> Option<&[u8]> {
        let indexes = self.indexes.iter();
        indexes.filter_map(|it| it.array_scan_position()).min()
    }
}
