//! The plan types: an access path and the work that remains after it, and the index bounds
//! that they are made of. `planner` chooses a plan and `scan` executes it.

mod block_filter;
pub(crate) mod bounds;
pub(crate) mod conjunction;
pub(crate) mod covering;
pub(crate) mod geo_bounds;
pub(crate) mod index_kind;
pub(crate) mod index_order;
pub(crate) mod key_check;
mod series_bounds;
pub(crate) mod series_scan;

use std::sync::Arc;

use bson::RawBson;
use query_language::filter::Interval;
use query_language::near::Near;
use state_machine::catalog::IndexEntry;

use crate::request::ScanDirection;
use bounds::KeyRange;
use covering::Covering;
use key_check::KeyCheck;
use series_scan::SeriesScan;

/// An access path and the work that remains after it.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    pub access: Access,
    /// Whether the rows need a blocking sort.
    pub must_sort: bool,
    /// Whether the access path returns only matching documents, so that a count need not fetch
    /// them.
    pub covers_filter: bool,
    /// Set if rows are built from index entries alone. Without `covers_filter`, they have the
    /// fields that the filter reads. A union has that of its first branch here.
    pub covering: Option<Covering>,
    /// The rejected plans: each access, and whether it would need a sort.
    pub rejected: Vec<(Access, bool)>,
}

impl Plan {
    /// The plan whose indexes this one uses: itself, or the plan that has found its series.
    pub fn on_indexes(&self) -> &Plan {
        match &self.access {
            Access::Series(SeriesScan {
                lookup: Some(it), ..
            }) => &it.plan,
            _ => self,
        }
    }

    /// The ids of the indexes in the winning and rejected plans.
    pub fn index_ids(&self) -> Vec<u32> {
        let rejected = self.rejected.iter().map(|(access, _)| access);
        let accesses = std::iter::once(&self.on_indexes().access).chain(rejected);
        accesses.flat_map(Access::index_ids).collect()
    }

    /// The plan for a filter that cannot match.
    pub fn nothing() -> Plan {
        Plan {
            access: Access::Nothing,
            must_sort: false,
            covers_filter: true,
            covering: None,
            rejected: Vec::new(),
        }
    }
}

/// An access path.
#[derive(Debug, Clone)]
pub(crate) enum Access {
    /// Nothing can match.
    Nothing,
    /// The document with this `_id`.
    Id(RawBson),
    /// All documents, in the order of their storage keys.
    Collection(ScanDirection),
    /// Measurements of a time series collection, read by key range.
    Series(SeriesScan),
    /// The documents found by one index scan.
    Index(IndexScan),
    /// The documents found by any of several index scans, deduplicated.
    Union(UnionScan),
    /// The documents found by both of two index scans, in the order of their storage keys.
    Intersection(IntersectionScan),
}

impl Access {
    /// The scans of an index access or a union; empty for any other access.
    pub fn index_scans(&self) -> &[IndexScan] {
        match self {
            Access::Index(scan) => std::slice::from_ref(scan),
            Access::Union(union) => &union.branches,
            _ => &[],
        }
    }

    /// Whether this is a union whose branch at `position` needs no documents.
    pub fn covers_branch(&self, position: usize) -> bool {
        matches!(self, Access::Union(it) if matches!(it.coverings.get(position), Some(Some(_))))
    }

    /// The ids of the indexes that this access path scans.
    fn index_ids(&self) -> Vec<u32> {
        match self {
            Access::Nothing | Access::Collection(_) | Access::Series(_) => Vec::new(),
            Access::Id(_) => vec![0],
            Access::Index(scan) => vec![scan.index.id],
            Access::Union(union) => union.branches.iter().map(|scan| scan.index.id).collect(),
            Access::Intersection(scan) => scan.sides.iter().map(|side| side.index.id).collect(),
        }
    }
}

/// A scan of parts of an index.
#[derive(Debug, Clone)]
pub(crate) struct IndexScan {
    pub collection_id: u32,
    pub index: Arc<IndexEntry>,
    /// The value intervals of each index field; unbounded for a field without a usable condition.
    pub bounds: Vec<Vec<Interval>>,
    /// The key ranges for `bounds`, ascending. Long keys are not yet truncated to their stored
    /// form.
    pub ranges: Vec<KeyRange>,
    /// Whether the ranges come from the find's `min` and `max`. The filter does not recheck those
    /// bounds, so the scan must enforce them exactly.
    pub has_key_limits: bool,
    /// The plan relies on the order of the entries.
    pub gives_order: bool,
    /// The plan relies on `check` even for the truncated keys of a multikey index.
    pub checks_long_keys: bool,
    pub direction: ScanDirection,
    /// The number of leading fields that the ranges constrain.
    pub seeking_fields: usize,
    /// Checks the bounds of the remaining fields.
    pub check: Option<KeyCheck>,
    /// Set if entries are visited nearest first instead of by `ranges`.
    pub near: Option<Arc<NearScan>>,
}

impl IndexScan {
    /// Whether each range fixes every index field to a single value.
    pub fn has_whole_keys(&self) -> bool {
        // Keys of a unique text index have a suffix after the term.
        (!self.index.unique || self.index.kind.is_ordered())
            && self.seeking_fields == self.bounds.len()
            && self.bounds.iter().all(|field| bounds::are_points(field))
    }

    /// Whether every document that the scan finds is known to contain a `$text` search term. That
    /// is not so if the keys are truncated, or if the ranges do not constrain the term field.
    pub fn proves_term(&self) -> bool {
        let is_sought = |position| index_kind::is_terms(&self.index, position);
        (0..self.seeking_fields).any(is_sought) && !self.ranges.iter().any(KeyRange::has_long_end)
    }

    /// Whether the scan may find a document more than once.
    pub fn may_repeat(&self) -> bool {
        // A document has at most one entry per key, so a scan of one key cannot repeat it.
        let is_one_key =
            || self.index.kind.is_ordered() && self.ranges.len() == 1 && self.has_whole_keys();
        self.index.multikey && !is_one_key() || index_kind::has_ambiguous_paths(&self.index)
    }
}

/// How a geospatial index is searched outward from a point.
#[derive(Debug)]
pub(crate) struct NearScan {
    pub near: Arc<Near>,
    /// The key prefixes that precede the location field: one for each combination of values of the
    /// earlier fields.
    pub prefixes: Vec<Vec<u8>>,
    /// Checks the bounds of the fields after the prefix.
    pub check: Option<KeyCheck>,
}

/// The union of several index scans.
#[derive(Debug, Clone)]
pub(crate) struct UnionScan {
    pub branches: Vec<IndexScan>,
    /// For each branch, whether all of its entries belong to matching documents.
    pub are_exact: Vec<bool>,
    /// For each branch, how rows are built from its entries; empty if no branch is covered. A covered
    /// branch is exact, and all have the same paths.
    pub coverings: Vec<Option<Covering>>,
    /// Whether each branch is in the requested order, so that they are merge-sorted.
    pub merge: bool,
}

/// The intersection of two index scans, each of which is in the order of the documents' storage
/// keys.
#[derive(Debug, Clone)]
pub(crate) struct IntersectionScan {
    pub sides: [IndexScan; 2],
}
