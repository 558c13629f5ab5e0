//! Intervals of index values.
//!
//! Comparison operators match only within one type class, so their intervals are bounded by the
//! class: from its least value up to, but excluding, the least value of the next class.

use std::cmp::Ordering;
use std::ops::Bound;

use bson::oid::ObjectId;
use bson::raw::{RawArrayBuf, RawBson, RawBsonRef, RawDocumentBuf};
use bson::spec::{BinarySubtype, ElementType};
use bson::{Binary, DateTime, Timestamp};
use document::order::{self, Number, TypeClass, type_class};

/// A contiguous range of values in `order::compare`.
#[derive(Debug, Clone, PartialEq)]
pub struct Interval {
    /// The lower bound.
    pub lower: Bound<RawBson>,
    /// The upper bound.
    pub upper: Bound<RawBson>,
}

/// The index intervals that contain the values satisfying a predicate.
#[derive(Debug, Clone, PartialEq)]
pub struct IndexBounds {
    /// Ascending and disjoint.
    pub intervals: Vec<Interval>,
    /// In the absence of arrays, every value in the intervals satisfies the predicate.
    pub exact: bool,
}

impl Interval {
    /// The interval that contains only `value`.
    pub fn point(value: RawBson) -> Interval {
        Interval {
            lower: Bound::Included(value.clone()),
            upper: Bound::Included(value),
        }
    }

    /// Whether `value` lies inside.
    pub fn contains(&self, value: RawBsonRef<'_>) -> bool {
        let above = match &self.lower {
            Bound::Unbounded => true,
            Bound::Included(lower) => order::compare(value, lower.as_raw_bson_ref()).is_ge(),
            Bound::Excluded(lower) => order::compare(value, lower.as_raw_bson_ref()).is_gt(),
        };
        above
            && match &self.upper {
                Bound::Unbounded => true,
                Bound::Included(upper) => order::compare(value, upper.as_raw_bson_ref()).is_le(),
                Bound::Excluded(upper) => order::compare(value, upper.as_raw_bson_ref()).is_lt(),
            }
    }

    /// The value, if the interval contains exactly one.
    pub fn as_point(&self) -> Option<RawBsonRef<'_>> {
        match (&self.lower, &self.upper) {
            (Bound::Included(lower), Bound::Included(upper)) => {
                let (lower, upper) = (lower.as_raw_bson_ref(), upper.as_raw_bson_ref());
                order::compare(lower, upper).is_eq().then_some(lower)
            }
            _ => None,
        }
    }
}

/// The bounds for equality with `value`. An array gets two points: its first member (undefined if
/// it is empty), because an index stores members, and the whole array, because it may itself be a
/// member of another array.
pub(crate) fn equal_to(value: RawBsonRef<'_>) -> IndexBounds {
    match value {
        RawBsonRef::Null => IndexBounds {
            intervals: vec![
                Interval::point(RawBson::Undefined),
                Interval::point(RawBson::Null),
            ],
            exact: true,
        },
        RawBsonRef::Array(array) => {
            let first = array.into_iter().next().and_then(Result::ok);
            let first = Interval::point(first.unwrap_or(RawBsonRef::Undefined).into());
            union(vec![first, Interval::point(value.into())], false)
        }
        _ => IndexBounds {
            intervals: vec![Interval::point(value.into())],
            exact: true,
        },
    }
}

/// Sorts the intervals and merges those that overlap or touch.
pub(crate) fn union(mut intervals: Vec<Interval>, exact: bool) -> IndexBounds {
    intervals.sort_by(|l, r| compare_lower(&l.lower, &r.lower));
    let mut merged: Vec<Interval> = Vec::with_capacity(intervals.len());
    for next in intervals {
        match merged.last_mut() {
            Some(last) if touches(&last.upper, &next.lower) => {
                if compare_upper(&last.upper, &next.upper).is_lt() {
                    last.upper = next.upper;
                }
            }
            _ => merged.push(next),
        }
    }
    IndexBounds {
        intervals: merged,
        exact,
    }
}

/// The bounds for the negation of a predicate that has `bounds`. They may be a superset; `None` if
/// none can be derived. `below_arrays` means that the path may traverse arrays. This matters for
/// null: an index stores null for members in which the path ends early, but a filter ignores those
/// members.
pub(crate) fn outside(bounds: IndexBounds, below_arrays: bool) -> Option<IndexBounds> {
    let holds_null = |interval: &Interval| interval.contains(RawBsonRef::Null);
    if !bounds.exact {
        return None;
    }
    let has_null = bounds.intervals.iter().any(holds_null);
    if has_null && below_arrays {
        return None;
    }
    let mut intervals = complement(bounds.intervals);
    if has_null {
        // An empty array is indexed as undefined, and does not equal null.
        intervals.push(Interval::point(RawBson::Undefined));
    }
    Some(union(intervals, !has_null))
}

/// All values outside of ascending, disjoint intervals.
pub(crate) fn complement(inside: Vec<Interval>) -> Vec<Interval> {
    let mut intervals = Vec::with_capacity(inside.len() + 1);
    let mut lower = Bound::Unbounded;
    for interval in inside {
        let upper = flip(interval.lower);
        if !is_void(&lower, &upper) {
            intervals.push(Interval { lower, upper });
        }
        lower = flip(interval.upper);
        if lower == Bound::Unbounded {
            return intervals;
        }
    }
    intervals.push(Interval {
        lower,
        upper: Bound::Unbounded,
    });
    intervals
}

/// The values that lie in every one of the lists, each ascending and disjoint.
pub(crate) fn intersection(lists: impl IntoIterator<Item = Vec<Interval>>) -> Vec<Interval> {
    let outside = lists.into_iter().flat_map(complement).collect();
    complement(union(outside, true).intervals)
}

fn flip(end: Bound<RawBson>) -> Bound<RawBson> {
    match end {
        Bound::Included(value) => Bound::Excluded(value),
        Bound::Excluded(value) => Bound::Included(value),
        Bound::Unbounded => Bound::Unbounded,
    }
}

fn is_void(lower: &Bound<RawBson>, upper: &Bound<RawBson>) -> bool {
    match (value_of(lower), value_of(upper)) {
        (Some(from), Some(to)) => match order::compare(from, to) {
            Ordering::Less => false,
            Ordering::Equal => !matches!((lower, upper), (Bound::Included(_), Bound::Included(_))),
            Ordering::Greater => true,
        },
        // The gap below a first interval that has no lower bound is empty.
        (None, None) => true,
        _ => false,
    }
}

/// Whether every value of `inner` lies in `outer`. Both lists must be ascending and disjoint.
pub(crate) fn lie_in(inner: &[Interval], outer: &[Interval]) -> bool {
    inner.iter().all(|inner| {
        // The only candidate is the last outer interval that starts at or before `inner`.
        let begun =
            outer.partition_point(|outer| compare_lower(&outer.lower, &inner.lower).is_le());
        begun > 0 && compare_upper(&inner.upper, &outer[begun - 1].upper).is_le()
    })
}

pub(crate) fn compare_lower(left: &Bound<RawBson>, right: &Bound<RawBson>) -> Ordering {
    compare_bounds(left, right, Ordering::Less)
}

pub(crate) fn compare_upper(left: &Bound<RawBson>, right: &Bound<RawBson>) -> Ordering {
    compare_bounds(left, right, Ordering::Greater)
}

/// Compares two lower bounds or two upper bounds. `unbounded` is the ordering of `Unbounded`
/// against any value. At equal values, `Excluded` is the tighter bound, so it sorts farther from
/// `Unbounded` than `Included` does.
fn compare_bounds(left: &Bound<RawBson>, right: &Bound<RawBson>, unbounded: Ordering) -> Ordering {
    match (value_of(left), value_of(right)) {
        (None, None) => Ordering::Equal,
        (None, Some(_)) => unbounded,
        (Some(_), None) => unbounded.reverse(),
        (Some(l), Some(r)) => order::compare(l, r).then_with(|| {
            match (
                matches!(left, Bound::Excluded(_)),
                matches!(right, Bound::Excluded(_)),
            ) {
                (true, false) => unbounded.reverse(),
                (false, true) => unbounded,
                _ => Ordering::Equal,
            }
        }),
    }
}

/// Whether an interval that starts at `lower` overlaps or continues one that starts before it and
/// ends at `upper`.
fn touches(upper: &Bound<RawBson>, lower: &Bound<RawBson>) -> bool {
    match (value_of(upper), value_of(lower)) {
        (Some(end), Some(start)) => match order::compare(end, start) {
            Ordering::Less => false,
            Ordering::Greater => true,
            Ordering::Equal => {
                matches!(upper, Bound::Included(_)) || matches!(lower, Bound::Included(_))
            }
        },
        _ => true,
    }
}

fn value_of(bound: &Bound<RawBson>) -> Option<RawBsonRef<'_>> {
    match bound {
        Bound::Unbounded => None,
        Bound::Included(value) | Bound::Excluded(value) => Some(value.as_raw_bson_ref()),
    }
}

/// The interval from the start of the type class of `value` up to `value`.
pub(crate) fn below(value: RawBsonRef<'_>, inclusive: bool) -> Option<IndexBounds> {
    let (start, _) = class_range(value)?;
    Some(IndexBounds {
        intervals: vec![Interval {
            lower: start,
            upper: end_at(value, inclusive),
        }],
        exact: true,
    })
}

/// The interval from `value` to the end of its type class.
pub(crate) fn above(value: RawBsonRef<'_>, inclusive: bool) -> Option<IndexBounds> {
    let (_, end) = class_range(value)?;
    Some(IndexBounds {
        intervals: vec![Interval {
            lower: end_at(value, inclusive),
            upper: end,
        }],
        exact: true,
    })
}

fn end_at(value: RawBsonRef<'_>, inclusive: bool) -> Bound<RawBson> {
    if inclusive {
        Bound::Included(value.into())
    } else {
        Bound::Excluded(value.into())
    }
}

/// Bounds that contain all values of these types, and possibly others; `None` if the values of a
/// type are not contiguous in an index.
pub(crate) fn of_types(types: &[ElementType]) -> Option<IndexBounds> {
    use ElementType as T;
    let of_type = |kind: &ElementType| {
        let example: RawBson = match kind {
            T::Null => return Some(Interval::point(RawBson::Null)),
            T::Double | T::Int32 | T::Int64 | T::Decimal128 => {
                return Some(Interval {
                    lower: Bound::Included(f64::NAN.into()),
                    upper: Bound::Included(f64::INFINITY.into()),
                });
            }
            T::String | T::Symbol => String::new().into(),
            T::EmbeddedDocument => RawDocumentBuf::new().into(),
            T::Binary => RawBson::Binary(Binary {
                subtype: BinarySubtype::Generic,
                bytes: Vec::new(),
            }),
            T::ObjectId => ObjectId::from_bytes([0; 12]).into(),
            T::Boolean => false.into(),
            T::DateTime => DateTime::MIN.into(),
            T::Timestamp => RawBson::Timestamp(Timestamp {
                time: 0,
                increment: 0,
            }),
            _ => return None,
        };
        let (lower, upper) = class_range(example.as_raw_bson_ref())?;
        Some(Interval { lower, upper })
    };
    let numbers = [T::Double, T::Int32, T::Int64, T::Decimal128];
    let is_whole_class = |kind: &ElementType| {
        matches!(kind, T::ObjectId | T::Boolean | T::DateTime | T::Timestamp)
            || numbers.contains(kind) && numbers.iter().all(|it| types.contains(it))
    };
    let intervals = types.iter().map(of_type).collect::<Option<_>>()?;
    Some(union(intervals, types.iter().all(is_whole_class)))
}

/// Strings that start with `prefix`.
pub(crate) fn strings_with_prefix(prefix: &str) -> Interval {
    Interval {
        lower: Bound::Included(RawBson::String(prefix.to_owned())),
        upper: match prefix_end(prefix) {
            Some(end) => Bound::Excluded(RawBson::String(end)),
            None => Bound::Excluded(RawBson::Document(RawDocumentBuf::new())),
        },
    }
}

/// The least string above all that start with `prefix`.
fn prefix_end(prefix: &str) -> Option<String> {
    let mut end = prefix.to_owned();
    while let Some(last) = end.pop() {
        let next = (u32::from(last) + 1..=u32::from(char::MAX)).find_map(char::from_u32);
        if let Some(next) = next {
            end.push(next);
            return Some(end);
        }
    }
    None
}

/// The bounds of the type class of `value`. The range of numbers excludes NaN, which satisfies no
/// inequality. `None` for classes that are not worth supporting, or whose bounds arrays would make
/// neither a superset nor a subset of the matches.
fn class_range(value: RawBsonRef<'_>) -> Option<(Bound<RawBson>, Bound<RawBson>)> {
    use Bound::{Excluded, Included};
    let (least, end) = match type_class(value) {
        TypeClass::Number if Number::of(value)?.is_nan() => {
            (f64::NAN.into(), Included(f64::NAN.into()))
        }
        TypeClass::Number => (f64::NEG_INFINITY.into(), Included(f64::INFINITY.into())),
        TypeClass::String => (String::new().into(), Excluded(RawDocumentBuf::new().into())),
        TypeClass::Object => (
            RawDocumentBuf::new().into(),
            Excluded(RawArrayBuf::new().into()),
        ),
        TypeClass::Binary => (
            RawBson::Binary(Binary {
                subtype: BinarySubtype::Generic,
                bytes: Vec::new(),
            }),
            Excluded(ObjectId::from_bytes([0; 12]).into()),
        ),
        TypeClass::ObjectId => (
            ObjectId::from_bytes([0; 12]).into(),
            Included(ObjectId::from_bytes([0xff; 12]).into()),
        ),
        TypeClass::Boolean => (false.into(), Included(true.into())),
        TypeClass::DateTime => (
            DateTime::from_millis(i64::MIN).into(),
            Included(DateTime::from_millis(i64::MAX).into()),
        ),
        TypeClass::Timestamp => (
            RawBson::Timestamp(Timestamp {
                time: 0,
                increment: 0,
            }),
            Included(RawBson::Timestamp(Timestamp {
                time: u32::MAX,
                increment: u32::MAX,
            })),
        ),
        _ => return None,
    };
    Some((Included(least), end))
}
