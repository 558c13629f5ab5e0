//! The paths of a multikey index at which a document has had an array.
//!
//! A field with no array along its path has one value in each document, so the planner can treat it
//! as if the index were not multikey. The set of paths only grows. It is recorded from feature
//! level 9 on, for ordered and wildcard indexes; for an index that became multikey earlier, a
//! collection scan fills it in (`apply/array_paths.rs`).

use std::collections::BTreeSet;
use std::sync::Arc;

use bson::{RawBsonRef, RawDocument};
use document::path::split_first;
use document::{Edition, raw};

use super::{CollectionEntry, IndexEntry, IndexKind, ambiguous_names};

/// The limits on the recorded paths of one index. They are needed because each new path rewrites
/// the catalog record, and a wildcard index can have any number of paths.
const PATHS_MAX: usize = 256;
const PATH_BYTES_MAX: usize = 16 << 10;

/// The array paths recorded for an index.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum ArrayPaths {
    #[default]
    Unrecorded,
    /// A scan is in progress. `paths` covers the documents up to the key `last`, and all documents
    /// written since the scan began.
    Scanning {
        paths: Arc<BTreeSet<String>>,
        last: Vec<u8>,
    },
    Complete(Arc<BTreeSet<String>>),
    /// The limits were exceeded; this state is permanent.
    TooMany,
}

/// The array paths found in a set of documents that one index has not recorded yet.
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
    /// Collects the array paths of `document`, which must be one that makes `index` multikey.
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
            IndexKind::Wildcard(wildcard) => {
                wildcard.visit_arrays(document, &mut visit);
                if index.finds_ambiguous_names(wildcard, document) {
                    visit(ambiguous_names::MARKER_PATH);
                }
            }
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

/// Visits each prefix of `path` whose value is an array. `document` is the embedded document that
/// the first `start` bytes of `path` lead to. Numeric components are not followed into array
/// elements, because the array itself is visited. Recursion is bounded by the nesting of the
/// document.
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

/// The prefixes of a dotted path: `a.b.c` yields `a`, `a.b` and `a.b.c`.
pub fn path_prefixes(path: &str) -> impl Iterator<Item = &str> {
    let parents = path.match_indices('.').map(|(end, _)| &path[..end]);
    parents.chain([path])
}

impl IndexEntry {
    /// Returns false only if no indexed document has an array at exactly `path`, which must be an
    /// indexed path or a prefix of one.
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

    /// Whether [`IndexEntry::may_be_array`] answers from complete information, rather than assuming
    /// arrays at every path of a multikey index.
    pub fn knows_array_paths(&self) -> bool {
        !self.multikey || matches!(self.array_paths, ArrayPaths::Complete(_))
    }

    /// Whether `document`, which makes the index multikey, has an array at a path where query plans
    /// assume there is none.
    pub(crate) fn misses_arrays_of(&self, document: &RawDocument) -> bool {
        let mut new = NewArrays::default();
        new.add(self, document);
        self.knows_array_paths() && !new.is_empty()
    }

    /// A copy of this index that is multikey and includes the paths in `new`. `edition` is that of
    /// the log entry that wrote the arrays.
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

    /// The document key after which this index's scan for arrays resumes; `None` if no scan is
    /// needed.
    pub(crate) fn array_scan_position(&self) -> Option<&[u8]> {
        match &self.array_paths {
            ArrayPaths::Unrecorded if self.multikey && self.records_array_paths() => Some(&[]),
            ArrayPaths::Scanning { last, .. } => Some(last),
            _ => None,
        }
    }

    /// A copy of this index with its scan for arrays advanced to the key `last`, or completed if
    /// `last` is `None`.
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
