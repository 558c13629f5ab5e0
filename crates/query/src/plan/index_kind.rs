//! Planning rules for each index kind: its scannable *forms*, how value bounds map to its keys, and
//! which of its fields store derived values. A form is the index itself or, for a wildcard index, a
//! view of it for one path.

use std::ops::Bound;
use std::sync::Arc;

use bson::RawBson;
use document::order::{TypeClass, type_class};
use document::{DocumentError, ErrorKind, hashing};
use query_language::filter::{Interval, PathBounds};
use state_machine::catalog::{CollectionEntry, IndexEntry, IndexKind};

use super::bounds;
use super::conjunction::Conjunction;
use crate::error::QueryError;

/// Maximum paths considered per wildcard index. Conditions on further paths are tested on the
/// documents.
const WILDCARD_PATHS_MAX: usize = 64;

/// The indexes that a conjunction could use.
pub(crate) fn usable(
    collection: &CollectionEntry,
    conjunction: &Conjunction<'_>,
) -> Vec<Arc<IndexEntry>> {
    let indexes = collection
        .ready_indexes()
        .filter(|index| !index.hidden && !index.is_series_order());
    indexes
        .flat_map(|index| forms(index, conjunction))
        .collect()
}

/// The scannable forms of `index`. An ordinary index is its only form, and a text index has none. A
/// wildcard index has one form for each usable path, followed by one for its leading regular
/// fields.
pub(crate) fn forms(
    index: &Arc<IndexEntry>,
    conjunction: &Conjunction<'_>,
) -> Vec<Arc<IndexEntry>> {
    match index.kind {
        IndexKind::Wildcard(_) => {}
        // Used only for `$text`: see `text_search`.
        IndexKind::Text(_) => return Vec::new(),
        _ => return vec![Arc::clone(index)],
    }
    let mut forms: Vec<Arc<IndexEntry>> = Vec::new();
    let suitable = conjunction
        .bounds
        .iter()
        .filter(|bounds| conjunction.suits(bounds, index));
    let prefix = index.over_prefix();
    let first = index.fields[0].0.as_str();
    if prefix.is_some() && !suitable.clone().any(|bounds| bounds.path == first) {
        return forms;
    }
    for bounds in suitable.filter(|bounds| bounds.intervals.iter().all(is_of_one_class)) {
        if forms.len() == WILDCARD_PATHS_MAX {
            break;
        }
        let is_there = |form: &Arc<IndexEntry>| wildcard_path(form) == Some(&*bounds.path);
        if !forms.iter().any(is_there) {
            forms.extend(index.over_path(&bounds.path));
        }
    }
    for wanted in conjunction.present.iter().take(WILDCARD_PATHS_MAX) {
        let is_there = |form: &Arc<IndexEntry>| wildcard_path(form) == Some(wanted.path);
        if !forms.iter().any(is_there)
            && (wanted.holds_below_arrays || index.has_no_arrays_above(wanted.path))
        {
            forms.extend(index.over_subtree(wanted.path));
        }
    }
    forms.extend(prefix);
    forms
}

fn wildcard_path(index: &IndexEntry) -> Option<&str> {
    match &index.kind {
        IndexKind::WildcardPath { path, .. } => Some(path),
        _ => None,
    }
}

/// MongoDB's error for a hint that allows no plan.
pub(crate) fn no_plan() -> QueryError {
    DocumentError::new(
        ErrorKind::NoQueryExecutionPlans,
        "error processing query: planner returned error :: caused by :: hinted index can not be \
         used: it supports no predicate of the filter",
    )
    .into()
}

/// Whether `bounds` can be used on `index`, which may be a form of a wildcard index.
pub(crate) fn supports_bounds(index: &IndexEntry, bounds: &PathBounds<'_>) -> bool {
    match &index.kind {
        IndexKind::WildcardPath {
            path,
            with_subpaths,
            ..
        } if *path == bounds.path => !with_subpaths && bounds.intervals.iter().all(is_of_one_class),
        IndexKind::WildcardPrefix { position } => {
            let mut prefix = index.fields[..*position].iter();
            prefix.any(|(path, _)| path.as_str() == bounds.path)
        }
        IndexKind::Geo(geo) => geo
            .positions()
            .iter()
            .all(|position| index.fields[*position].0.as_str() != bounds.path),
        _ => true,
    }
}

/// For a wildcard form, the constant path name that every entry stores at position `field`; `None`
/// for other fields and indexes.
pub(crate) fn constant_path(index: &IndexEntry, field: usize) -> Option<&str> {
    match &index.kind {
        IndexKind::WildcardPath { path, position, .. } if *position == field => Some(path),
        _ => None,
    }
}

/// How many of the first `fields` fields have the same value in every entry of this form.
pub(crate) fn constant_fields(index: &IndexEntry, fields: usize) -> usize {
    usize::from(matches!(index.kind, IndexKind::WildcardPath { position, .. } if position < fields))
}

/// Whether this is a per-path form of a wildcard index with leading regular fields. It skips the
/// entries of other paths, which the form for the leading fields alone has to read.
pub(crate) fn narrows_prefix(index: &IndexEntry) -> bool {
    matches!(index.kind, IndexKind::WildcardPath { position, .. } if position > 0)
}

/// Whether a document may have several values in this field.
pub(crate) fn is_multikey(index: &IndexEntry, field: usize) -> bool {
    let is_regular =
        matches!(index.kind, IndexKind::WildcardPath { position, .. } if field != position + 1);
    !is_regular && index.may_hold_arrays(index.fields[field].0.as_str())
}

/// Whether different paths can have the same entry. A wildcard index has the same entry for
/// `{"a.b": 1}` as for `{a: {b: 1}}`, and for `{"": {a: 1}}` as for `{a: 1}`. So even a
/// document without arrays can have several entries for one path.
pub(crate) fn has_ambiguous_paths(index: &IndexEntry) -> bool {
    matches!(
        index.kind,
        IndexKind::WildcardPrefix { .. } | IndexKind::WildcardPath { .. }
    )
}

/// Whether an entry of this wildcard form proves that its document has that value at the form's
/// path, or in an array there. Ambiguous names inside arrays are not recorded, so no parent may be one.
pub(crate) fn proves_path(index: &IndexEntry) -> bool {
    matches!(&index.kind, IndexKind::WildcardPath { path, with_subpaths: false, .. }
        if !index.may_have_ambiguous_names()
            && !path.rsplit_once('.').is_some_and(|(parent, _)| index.may_hold_arrays(parent)))
}

/// Whether the keys at `field` are the documents' values at that field's path. In a wildcard form,
/// only the wildcard path counts.
pub(crate) fn has_values(index: &IndexEntry, field: usize) -> bool {
    match index.kind {
        IndexKind::WildcardPath { position, .. } => field == position + 1 && proves_path(index),
        _ => index.kind.is_ordered(),
    }
}

/// Converts value intervals to intervals of the values that the index stores.
pub(crate) fn adapt(index: &IndexEntry, bounds: &mut [Vec<Interval>]) {
    match &index.kind {
        IndexKind::Ordered | IndexKind::Wildcard(_) | IndexKind::Text(_) | IndexKind::Geo(_) => {}
        IndexKind::Hashed { field } => bounds[*field] = hashes(&bounds[*field]),
        IndexKind::WildcardPrefix { .. } => {}
        IndexKind::WildcardPath {
            path,
            position,
            with_subpaths,
        } => {
            bounds[*position] = vec![Interval::point(RawBson::String(path.clone()))];
            bounds[*position].extend(with_subpaths.then(|| Interval {
                lower: Bound::Included(RawBson::String(format!("{path}."))),
                upper: Bound::Excluded(RawBson::String(format!("{path}/"))),
            }));
        }
    }
}

/// The hashes of the values if all intervals are points; otherwise unbounded.
fn hashes(intervals: &[Interval]) -> Vec<Interval> {
    let hashed = intervals
        .iter()
        .map(|interval| interval.as_point().map(hashing::hash));
    let Some(mut hashed) = hashed.collect::<Option<Vec<i64>>>() else {
        return bounds::everything();
    };
    hashed.sort_unstable();
    hashed.dedup();
    let point = |hash| Interval::point(RawBson::Int64(hash));
    hashed.into_iter().map(point).collect()
}

/// Whether this field stores text terms.
pub(crate) fn is_terms(index: &IndexEntry, position: usize) -> bool {
    matches!(&index.kind, IndexKind::Text(text) if text.terms_at() == position)
}

/// Whether this field stores hashes.
pub(crate) fn is_hashed(index: &IndexEntry, position: usize) -> bool {
    index.kind == IndexKind::Hashed { field: position }
}

/// Whether this field stores hashes or cells, which preserve neither values nor their order.
pub(crate) fn is_derived(index: &IndexEntry, position: usize) -> bool {
    is_hashed(index, position) || is_cells(index, position)
}

/// Whether this field stores geospatial cells.
pub(crate) fn is_cells(index: &IndexEntry, position: usize) -> bool {
    matches!(&index.kind, IndexKind::Geo(geo) if geo.positions().contains(&position))
}

/// Whether the interval stays within one BSON type class that a wildcard index can look up. That
/// excludes missing fields and embedded documents, which the index does not store.
fn is_of_one_class(interval: &Interval) -> bool {
    let (Bound::Included(lower) | Bound::Excluded(lower)) = &interval.lower else {
        return false;
    };
    let class = type_class(lower.as_raw_bson_ref());
    let left_out = matches!(
        class,
        TypeClass::Null
            | TypeClass::Undefined
            | TypeClass::MinKey
            | TypeClass::Object
            | TypeClass::Array
    );
    let ends_within = match &interval.upper {
        Bound::Unbounded => false,
        Bound::Included(upper) => type_class(upper.as_raw_bson_ref()) == class,
        // An exclusive upper bound may be the minimum of the next class. Any later value comes from
        // a disjunction that joined the ranges of two classes.
        Bound::Excluded(RawBson::Document(upper)) => class == TypeClass::String && upper.is_empty(),
        Bound::Excluded(upper) => {
            let next = type_class(upper.as_raw_bson_ref());
            next == class || (class == TypeClass::Binary && next == TypeClass::ObjectId)
        }
    };
    !left_out && ends_within
}
