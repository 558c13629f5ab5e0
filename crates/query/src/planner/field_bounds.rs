//! Assigns the bounds of a conjunction to the fields of one index.
//!
//! Bounds of several conjuncts on one field are intersected only where no document ever had an
//! array along a field of the index; with arrays each conjunct may be satisfied by another element.
//! For the same reason two fields of such an index that share the beginning of their paths are
//! bounded together only by one `$elemMatch`.

use std::cmp::Reverse;

use document::path::{Path, split_first};
use query_language::filter::{Interval, KeyPattern, OnArrays, PathBounds};
use state_machine::catalog::IndexEntry;

use super::conjunction::Conjunction;
use super::{bounds, index_kind};

/// Bounds that are searched for the narrowest of several `$elemMatch`.
const SIBLINGS_MAX: usize = 32;

/// What a scan requires of each entry.
#[derive(Clone)]
pub(super) struct FieldBounds {
    /// For every field of the index; everything where the filter says nothing usable.
    pub intervals: Vec<Vec<Interval>>,
    /// Regular expressions, each with the position of the field that it is tested on.
    pub patterns: Vec<(usize, KeyPattern)>,
    /// Whether every entry that passes belongs to a match.
    pub is_exact: bool,
}

impl FieldBounds {
    pub fn new(index: &IndexEntry, conjunction: &Conjunction<'_>) -> FieldBounds {
        let is_suitable = |bounds: &&PathBounds<'_>| {
            conjunction.suits(bounds, index) && index_kind::holds(index, bounds)
        };
        let mut all = Vec::with_capacity(index.fields.len());
        let mut patterns = Vec::new();
        let mut on_arrays: Vec<&PathBounds<'_>> = Vec::new();
        let mut enforced = 0;
        for (position, (field, _)) in index.fields.iter().enumerate() {
            let on_field = conjunction.bounds.iter();
            let on_field = on_field.filter(|bounds| bounds.path == field.as_str());
            let mut used: Vec<&PathBounds<'_>> = on_field.filter(is_suitable).collect();
            if index_kind::is_multikey(index, position) {
                used.retain(|next| on_arrays.iter().all(|known| share_an_entry(known, next)));
                used = narrowest(&used, &conjunction.bounds).into_iter().collect();
                on_arrays.extend(&used);
            }
            let intervals = intersection(&used);
            if !index_kind::is_derived(index, position) {
                for bounds in used.into_iter().filter(|bounds| !bounds.is_redundant) {
                    // Entries with whole keys are looked up and not checked.
                    let pattern = bounds.pattern.as_ref();
                    let pattern = pattern.filter(|_| !bounds::are_points(&intervals));
                    patterns.extend(pattern.map(|pattern| (position, pattern.clone())));
                    enforced += usize::from(match index.multikey {
                        true => matches!(bounds.on_arrays, OnArrays::Exact),
                        false => bounds.exact || pattern.is_some(),
                    });
                }
            }
            all.push(intervals);
        }
        let required = conjunction.bounds.iter().filter(|it| !it.is_redundant);
        FieldBounds {
            intervals: all,
            patterns,
            is_exact: conjunction.is_complete && enforced == required.count(),
        }
    }
}

fn intersection(conjuncts: &[&PathBounds<'_>]) -> Vec<Interval> {
    let Some((first, others)) = conjuncts.split_first() else {
        return bounds::everything();
    };
    others.iter().fold(first.intervals.clone(), |common, next| {
        bounds::intersect(&common, &next.intervals)
    })
}

fn narrowest<'c, 'a>(
    conjuncts: &[&'c PathBounds<'a>],
    all: &[PathBounds<'a>],
) -> Option<&'c PathBounds<'a>> {
    conjuncts.iter().copied().min_by_key(|conjunct| {
        let siblings = all.iter().take(SIBLINGS_MAX);
        let siblings = siblings.filter(|other| common_array(conjunct, other).is_some());
        let sibling_points = siblings.filter(|it| bounds::is_single_point(&it.intervals));
        let intervals = &conjunct.intervals;
        (
            !bounds::is_single_point(intervals),
            !bounds::are_points(intervals),
            !bounds::is_selective(intervals),
            Reverse(sibling_points.count()),
            !matches!(conjunct.on_arrays, OnArrays::Member(_)),
        )
    })
}

/// The path of the array, if both come from one `$elemMatch`.
fn common_array<'a>(left: &PathBounds<'a>, right: &PathBounds<'_>) -> Option<&'a Path> {
    match (left.on_arrays, right.on_arrays) {
        (OnArrays::Member(one), OnArrays::Member(other)) if std::ptr::eq(one, other) => Some(one),
        _ => None,
    }
}

/// Whether a document that satisfies both is sure to have one entry that lies in both.
fn share_an_entry(left: &PathBounds<'_>, right: &PathBounds<'_>) -> bool {
    let common_bytes = common_array(left, right).map_or(0, |path| path.as_str().len() + ".".len());
    match (
        left.path.get(common_bytes..),
        right.path.get(common_bytes..),
    ) {
        (Some(left), Some(right)) => split_first(left).0 != split_first(right).0,
        _ => false,
    }
}
