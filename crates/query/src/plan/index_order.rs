//! Determines whether an index scan provides the order of a sort.

use std::ops::Bound;

use document::key_encoding::Direction;
use query_language::filter::Interval;
use query_language::sort::SortSpec;
use state_machine::catalog::{CollectionEntry, IndexEntry, path_prefixes};

use super::{IndexScan, bounds, index_kind};
use crate::request::ScanDirection;

/// How an index must be scanned to provide a sort order.
#[derive(Debug, Clone, Copy)]
pub(crate) struct IndexOrder {
    pub direction: ScanDirection,
    /// The number of leading fields to explode into one scan per combination of values; 0 if each
    /// already has a single value.
    pub exploded_fields: usize,
}

/// How the index must be scanned to provide `sort`; `None` if it cannot. The first `fixed` index
/// fields are bounded to one value each, and the first `points` to a list of values. A multikey
/// index must also be scanned within [`multikey_bounds`].
pub(crate) fn index_order(
    scan: &IndexScan,
    fixed: usize,
    points: usize,
    sort: &SortSpec,
) -> Option<IndexOrder> {
    let index = &scan.index;
    let mut direction = None;
    let mut exploded_fields = 0;
    let mut next = 0;
    for wanted in sort.fields() {
        // A field after a range can have a single value too.
        let later = (next.max(points) + 1..index.fields.len()).filter(|&position| {
            fixed > 0
                && index.kind.is_ordered()
                && index.per_series.is_none()
                && bounds::is_single_point(&scan.bounds[position])
        });
        let fixed_field = (0..fixed).chain(later).find(|&position| {
            index.fields[position].0.as_str() == wanted.path
                && !index_kind::is_multikey(index, position)
        });
        if fixed_field.is_some() {
            continue;
        }
        if index.is_primary_key() && next == index.fields.len() {
            break; // the order by `_id` has no ties
        }
        while next < points && index.fields[next].0.as_str() != wanted.path {
            if next >= fixed {
                exploded_fields = next + 1;
            }
            next += 1;
        }
        let (field, direction_of_field) = index.fields.get(next)?;
        let is_derived = index_kind::is_derived(index, next);
        if field.as_str() != wanted.path || is_derived {
            return None;
        }
        let needed = if *direction_of_field == wanted.direction {
            ScanDirection::Forward
        } else {
            ScanDirection::Backward
        };
        if *direction.get_or_insert(needed) != needed {
            return None;
        }
        next += 1;
    }
    Some(IndexOrder {
        direction: direction.unwrap_or(ScanDirection::Forward),
        exploded_fields,
    })
}

/// Whether the entries of one document may differ in a field of `sort`.
pub(crate) fn sorts_by_arrays(index: &IndexEntry, sort: &SortSpec) -> bool {
    sort.fields()
        .iter()
        .any(|it| index.may_hold_arrays(&it.path))
}

/// Widens the bounds `narrow` as needed for a multikey index to provide `sort`; `None` if the index
/// cannot provide it.
///
/// A document sorts by the first of all its keys, even if it matches because of a later key. The
/// scan must therefore begin at the very first value of the sort fields that hold arrays.
pub(crate) fn multikey_bounds(
    collection: &CollectionEntry,
    index: &IndexEntry,
    narrow: &[Vec<Interval>],
    sort: &SortSpec,
) -> Option<Vec<Vec<Interval>>> {
    if !sorts_by_arrays(index, sort) {
        return Some(narrow.to_vec());
    }
    // Only a time series stores arrays in `_id`, although an index that has not recorded its array
    // paths assumes them in every field.
    if sort.compares_whole_arrays() && collection.time_series().is_some() {
        return None;
    }
    // A sparse index has no null key for an array element that lacks the field, so it could return
    // that document out of order.
    let has_positions = index.fields.iter().any(|(path, _)| path.has_positions());
    if !index.kind.is_ordered() || index.sparse || has_positions {
        return None;
    }
    let sorted = sort.fields();
    let widened = index
        .fields
        .iter()
        .zip(narrow)
        .map(|((path, _), intervals)| {
            let path = path.as_str();
            match sorted.iter().position(|field| field.path == path) {
                // Bounds on a field without arrays keep all or none of a document's entries, so
                // they need no widening.
                _ if !index.may_hold_arrays(path) => Some(intervals.clone()),
                Some(0) => {
                    let (lower, upper) = match sorted[0].direction {
                        Direction::Ascending => (Bound::Unbounded, intervals.last()?.upper.clone()),
                        Direction::Descending => {
                            (intervals.first()?.lower.clone(), Bound::Unbounded)
                        }
                    };
                    Some(vec![Interval { lower, upper }])
                }
                Some(_) => Some(bounds::everything()),
                None => {
                    // Bounds on another field of a sorted array would skip some of its elements,
                    // possibly the element that determines the sort key.
                    let is_sorted = |array: &str| {
                        sorted
                            .iter()
                            .any(|field| path_prefixes(&field.path).any(|it| it == array))
                    };
                    let selects = !bounds::is_everything(intervals)
                        && path_prefixes(path).any(|it| index.may_be_array(it) && is_sorted(it));
                    (!selects).then(|| intervals.clone())
                }
            }
        });
    widened.collect()
}
