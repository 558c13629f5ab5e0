//! Assigns the bounds of a conjunction to the fields of one index.
//!
//! If a path has an array, each conjunct may be satisfied by a different array element. Bounds
//! whose paths share an array are therefore combined only if they come from one `$elemMatch` on
//! that array. Otherwise the index yields an alternative scan for each choice of bounds.

use std::cmp::Reverse;
use std::ptr;

use bson::RawBsonRef;
use document::path::Path;
use query_language::filter::{Interval, KeyPattern, OnArrays, PathBounds};
use state_machine::catalog::{IndexEntry, path_prefixes};

use crate::plan::conjunction::Conjunction;
use crate::plan::{bounds, index_kind};

/// The maximum number of bounds examined to estimate which of several `$elemMatch` is narrowest.
const SIBLINGS_MAX: usize = 32;
/// The maximum number of bounds on array paths that one scan combines. They are compared pairwise,
/// so the cost is quadratic.
const COMBINED_MAX: usize = 64;
/// The maximum number of alternative scans of one index, each for different conjuncts.
const CHOICES_MAX: usize = 8;

/// The conditions that a scan applies to each entry.
#[derive(Clone)]
pub(super) struct FieldBounds {
    /// The intervals of each index field; unbounded if the filter has no usable condition on the
    /// field.
    pub intervals: Vec<Vec<Interval>>,
    /// Regular expressions, each with the position of the field that it is tested on.
    pub patterns: Vec<(usize, KeyPattern)>,
    /// Whether every entry that passes belongs to a match.
    pub is_exact: bool,
}

impl FieldBounds {
    /// Chooses the bounds that a heuristic estimates to be the narrowest.
    pub fn new(index: &IndexEntry, conjunction: &Conjunction<'_>) -> FieldBounds {
        FieldBounds::including(index, conjunction, &mut Vec::new())
    }

    /// Alternative bounds that use the conjuncts which [`FieldBounds::new`] has to omit. The
    /// planner must count keys to determine which alternative is narrowest.
    pub fn alternatives(index: &IndexEntry, conjunction: &Conjunction<'_>) -> Vec<FieldBounds> {
        if !index.multikey || conjunction.bounds.len() < 2 {
            return Vec::new();
        }
        let mut tried = Vec::new();
        let mut all = vec![FieldBounds::including(index, conjunction, &mut tried)];
        let positions = (0..index.fields.len()).filter(|it| index_kind::is_multikey(index, *it));
        let untried = positions.flat_map(|position| usable(index, conjunction, position));
        let untried = untried.filter(|it| bounds::is_selective(&it.intervals));
        for next in untried.take(COMBINED_MAX) {
            if all.len() == CHOICES_MAX || tried.iter().any(|it| ptr::eq(*it, next)) {
                continue;
            }
            let mut on_arrays = vec![next];
            let choice = FieldBounds::including(index, conjunction, &mut on_arrays);
            tried.extend(on_arrays);
            if all.iter().all(|it| it.intervals != choice.intervals) {
                all.push(choice);
            }
        }
        all.split_off(1)
    }

    /// Builds bounds that include the conjuncts in `on_arrays`. Any further conjunct on an array
    /// path that is used is appended to `on_arrays`.
    fn including<'c, 'a>(
        index: &IndexEntry,
        conjunction: &'c Conjunction<'a>,
        on_arrays: &mut Vec<&'c PathBounds<'a>>,
    ) -> FieldBounds {
        let mut all = Vec::with_capacity(index.fields.len());
        let mut patterns = Vec::new();
        let mut enforced = 0;
        for position in 0..index.fields.len() {
            let mut used = usable(index, conjunction, position);
            let is_multikey = index_kind::is_multikey(index, position);
            if is_multikey {
                used.retain(|next| combine(index, on_arrays, next));
            }
            let intervals = intersection(&used);
            if !index_kind::is_derived(index, position) {
                for bounds in used.into_iter().filter(|bounds| !bounds.is_redundant) {
                    // Point bounds may be looked up directly, without a key check, so a pattern
                    // would not be tested.
                    let pattern = bounds.pattern.as_ref();
                    let pattern = pattern.filter(|_| !bounds::are_points(&intervals));
                    patterns.extend(pattern.map(|pattern| (position, pattern.clone())));
                    enforced += usize::from(match is_multikey {
                        true => matches!(bounds.on_arrays, OnArrays::Exact),
                        false => bounds.exact || pattern.is_some(),
                    });
                }
            }
            all.push(intervals);
        }
        let required = conjunction.bounds.iter().filter(|it| !it.is_redundant);
        // The filter of a partial index can enforce a condition on a field that the index lacks.
        let required = required.filter(|bounds| {
            !index.partial.as_ref().is_some_and(|partial| {
                index.fields.iter().all(|it| it.0.as_str() != bounds.path)
                    && partial.implies_condition(bounds)
            })
        });
        FieldBounds {
            intervals: all,
            patterns,
            is_exact: conjunction.is_complete && enforced == required.count(),
        }
    }
}

/// The conjuncts that can bound the field at `position`. For a multikey field they are sorted
/// narrowest first.
fn usable<'c, 'a>(
    index: &IndexEntry,
    conjunction: &'c Conjunction<'a>,
    position: usize,
) -> Vec<&'c PathBounds<'a>> {
    let path = index.fields[position].0.as_str();
    let on_field = conjunction.bounds.iter().filter(|it| it.path == path);
    let mut usable: Vec<_> = on_field
        .filter(|it| conjunction.suits(it, index) && index_kind::supports_bounds(index, it))
        .collect();
    if index_kind::is_multikey(index, position) {
        if index.sparse && path.contains('.') {
            // Bounds that contain null are unusable: a sparse index has no entry for an array
            // element that lacks all indexed fields, even if other elements have entries.
            usable.retain(|it| !it.intervals.iter().any(|it| it.contains(RawBsonRef::Null)));
        }
        usable.sort_by_cached_key(|it| apparent_width(it, &conjunction.bounds));
    }
    usable
}

/// Adds `next` to `chosen` if a single index entry is sure to satisfy it together with all chosen
/// bounds. Returns whether `chosen` now contains `next`.
fn combine<'c, 'a>(
    index: &IndexEntry,
    chosen: &mut Vec<&'c PathBounds<'a>>,
    next: &'c PathBounds<'a>,
) -> bool {
    if chosen.iter().any(|it| ptr::eq(*it, next)) {
        return true;
    }
    let fits =
        chosen.len() < COMBINED_MAX && chosen.iter().all(|it| share_an_entry(index, it, next));
    chosen.extend(fits.then_some(next));
    fits
}

/// Intersects the intervals of `conjuncts` by divide and conquer. A linear fold would be quadratic,
/// because each `$ne` adds an interval that every later step copies.
fn intersection(conjuncts: &[&PathBounds<'_>]) -> Vec<Interval> {
    match conjuncts {
        [] => bounds::everything(),
        [only] => only.intervals.clone(),
        _ => {
            let (left, right) = conjuncts.split_at(conjuncts.len() / 2);
            bounds::intersect(&intersection(left), &intersection(right))
        }
    }
}

fn apparent_width(conjunct: &PathBounds<'_>, all: &[PathBounds<'_>]) -> impl Ord + use<> {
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
}

/// The path of the array, if `left` and `right` come from the same `$elemMatch`.
fn common_array<'a>(left: &PathBounds<'a>, right: &PathBounds<'_>) -> Option<&'a Path> {
    match (left.on_arrays, right.on_arrays) {
        (OnArrays::Member(one), OnArrays::Member(other)) if ptr::eq(one, other) => Some(one),
        _ => None,
    }
}

/// Whether a document that satisfies `left` and `right` is sure to have a single index entry within
/// both bounds.
fn share_an_entry(index: &IndexEntry, left: &PathBounds<'_>, right: &PathBounds<'_>) -> bool {
    let member_bytes = common_array(left, right).map(|path| path.as_str().len());
    let pairs = path_prefixes(&left.path).zip(path_prefixes(&right.path));
    pairs
        .take_while(|(left, right)| left == right)
        .all(|(path, _)| Some(path.len()) <= member_bytes || !index.may_be_array(path))
}
