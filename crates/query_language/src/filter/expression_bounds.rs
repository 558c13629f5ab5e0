//! Index bounds for the comparisons of a path with constants in `$expr`.
//!
//! Unlike query operators, these comparisons work across types, treat an array as one value, and
//! sort a missing field as undefined, below null. The satisfying values are first computed under
//! those rules, and only then mapped to index keys, where a missing field is null.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included, Unbounded};

use bson::raw::{RawBson, RawBsonRef, RawDocumentBuf};
use document::collation::{collated, holds_strings};
use document::path::Path;
use document::{Collation, raw};

use super::bounds::FilterBounds;
use super::path_bounds::{OnArrays, PathBounds};
use crate::expression::{Expression, Value};
use crate::intervals::{self, Interval};

/// The values at one path for which an expression is true.
struct Satisfying<'a> {
    path: &'a [String],
    intervals: Vec<Interval>,
    collated: bool,
}

/// Adds the bounds of `expression`, one entry for each path.
pub(super) fn add<'a>(
    expression: &'a Expression,
    collation: Option<&Collation>,
    all: &mut FilterBounds<'a>,
) {
    let mut by_path: BTreeMap<&[String], Vec<Satisfying<'a>>> = BTreeMap::new();
    for conjunct in operands_of("$and", expression) {
        match satisfying(conjunct, collation) {
            Some(values) => by_path.entry(values.path).or_default().push(values),
            None => {
                all.is_complete = false;
                all.has_disjunction |= is_disjunction(conjunct);
            }
        }
    }
    for parts in by_path.into_values() {
        let bounds = combined("$and", parts).and_then(index_bounds);
        all.is_complete &= bounds.is_some();
        all.paths.extend(bounds);
    }
}

/// The branches of each `$or` that must hold for `expression` to be true.
pub(super) fn disjunctions(expression: &Expression) -> impl Iterator<Item = Vec<&Expression>> {
    let conjuncts = operands_of("$and", expression).into_iter();
    conjuncts
        .filter(|conjunct| is_disjunction(conjunct))
        .map(|disjunction| operands_of("$or", disjunction))
}

fn is_disjunction(expression: &Expression) -> bool {
    matches!(expression.as_operator(), Some(("$or", [_, _, ..])))
}

/// Flattens nested uses of `operator` into a list of operands; any other expression is its own only
/// operand. The parser limits the depth of the recursion.
fn operands_of<'a>(operator: &str, expression: &'a Expression) -> Vec<&'a Expression> {
    match expression.as_operator() {
        Some(("$and" | "$or", [only])) => operands_of(operator, only),
        Some((name, operands)) if name == operator => operands
            .iter()
            .flat_map(|operand| operands_of(operator, operand))
            .collect(),
        _ => vec![expression],
    }
}

fn satisfying<'a>(
    expression: &'a Expression,
    collation: Option<&Collation>,
) -> Option<Satisfying<'a>> {
    match expression.as_operator()? {
        (operator @ ("$and" | "$or"), operands) => {
            let parts = operands.iter().map(|it| satisfying(it, collation));
            combined(operator, parts.collect::<Option<_>>()?)
        }
        ("$not", [negated]) => satisfying(negated, collation).map(|inside| Satisfying {
            intervals: intervals::complement(inside.intervals),
            ..inside
        }),
        ("$in", [sought, list]) => {
            let (path, list) = (sought.as_path()?, constant(list)?);
            let members = raw::members(list.as_array()?);
            let points = members.map(|it| Interval::point(collated(collation, it).into_owned()));
            Some(Satisfying {
                path,
                intervals: intervals::union(points.collect(), true).intervals,
                collated: collation.is_some() && holds_strings(list.as_raw_bson_ref()),
            })
        }
        (operator @ ("$eq" | "$ne" | "$lt" | "$lte" | "$gt" | "$gte"), [left, right]) => {
            comparison(operator, left, right, collation)
        }
        _ => None,
    }
}

fn comparison<'a>(
    operator: &str,
    left: &'a Expression,
    right: &'a Expression,
    collation: Option<&Collation>,
) -> Option<Satisfying<'a>> {
    let (path, value, is_mirrored) = match left.as_path() {
        Some(path) => (path, constant(right)?, false),
        None => (right.as_path()?, constant(left)?, true),
    };
    let is_collated = collation.is_some() && holds_strings(value.as_raw_bson_ref());
    let value = collated(collation, value.as_raw_bson_ref()).into_owned();
    let between = |lower, upper| vec![Interval { lower, upper }];
    let intervals = match (operator, is_mirrored) {
        ("$lt", false) | ("$gt", true) => between(Unbounded, Excluded(value)),
        ("$lte", false) | ("$gte", true) => between(Unbounded, Included(value)),
        ("$gt", false) | ("$lt", true) => between(Excluded(value), Unbounded),
        ("$gte", false) | ("$lte", true) => between(Included(value), Unbounded),
        ("$ne", _) => intervals::complement(vec![Interval::point(value)]),
        _ => vec![Interval::point(value)],
    };
    Some(Satisfying {
        path,
        intervals,
        collated: is_collated,
    })
}

/// The value of an expression that reads no field; a missing value becomes undefined. If the
/// evaluation fails, there are no bounds, and the query reports the error at its first document.
fn constant(expression: &Expression) -> Option<RawBson> {
    let mut fields = BTreeSet::new();
    if !expression.add_needs(&mut fields) || !fields.is_empty() {
        return None;
    }
    let nothing = RawDocumentBuf::new();
    let value = expression.evaluate(&nothing).ok()?;
    Some(value.map_or(RawBson::Undefined, Value::into_owned))
}

/// Intersects (`$and`) or unites (`$or`) the parts; `None` unless they all refer to the same path.
fn combined<'a>(operator: &str, parts: Vec<Satisfying<'a>>) -> Option<Satisfying<'a>> {
    let path = parts.first()?.path;
    if parts.iter().any(|part| part.path != path) {
        return None;
    }
    let collated = parts.iter().any(|part| part.collated);
    let lists = parts.into_iter().map(|part| part.intervals);
    let intervals = match operator {
        "$and" => intervals::intersection(lists),
        _ => intervals::union(lists.flatten().collect(), true).intervals,
    };
    Some(Satisfying {
        path,
        intervals,
        collated,
    })
}

fn index_bounds(values: Satisfying<'_>) -> Option<PathBounds<'_>> {
    let path = values.path.join(".");
    if Path::parse(path.as_str()).has_positions() {
        return None;
    }
    let mut keys = values.intervals;
    let holds = |value| keys.iter().any(|interval| interval.contains(value));
    let (holds_missing, holds_null) = (holds(RawBsonRef::Undefined), holds(RawBsonRef::Null));
    // An array anywhere on the path makes the value an array, which never equals a scalar. So
    // bounds that consist of scalar points miss no match on a multikey index.
    let is_scalar = |interval: &Interval| {
        let value = interval.as_point();
        value.is_some_and(|value| !matches!(value, RawBsonRef::Array(_)))
    };
    let on_arrays = match keys.iter().all(is_scalar) {
        true => OnArrays::Superset,
        false => OnArrays::Invalid,
    };
    if holds_missing && !holds_null {
        keys.push(Interval::point(RawBson::Null));
        keys = intervals::union(keys, false).intervals;
    }
    Some(PathBounds {
        exact: holds_missing == holds_null,
        collated: values.collated,
        is_inferred: true,
        ..PathBounds::new(path, keys, on_arrays)
    })
}
