//! The conditions by which a scan of a time series rules out column blocks, and rows in them,
//! before it builds documents. They are index bounds, so they may let a mismatch pass, but never
//! rule out a match.

use std::ops::Bound;

use bson::{RawBson, RawBsonRef, RawDocument, RawDocumentBuf};
use document::collation::holds_strings;
use document::order::{self, TypeClass, type_class};
use document::path::split_first;
use document::raw;
use query_language::filter::{Interval, KeyPattern, PathBounds};
use state_machine::ColumnBlock;

use super::bounds;
use super::conjunction::Conjunction;

/// Further conditions are ignored, because each costs a pass over a column.
const CONDITIONS_MAX: usize = 32;
/// A column is not tested further if most of its first values, this many, pass.
const TRIED_VALUES: usize = 32;

/// A match satisfies all `conditions`, and all conditions of one branch of each disjunction.
#[derive(Debug, Clone, Default)]
pub(super) struct BlockFilter {
    conditions: Vec<Condition>,
    disjunctions: Vec<Vec<Vec<Condition>>>,
}

/// Bounds on one path.
#[derive(Debug, Clone)]
struct Condition {
    path: String,
    intervals: Vec<Interval>,
    pattern: Option<KeyPattern>,
    /// Whether the intervals hold collation keys in place of strings.
    is_collated: bool,
    /// Whether the path is a top-level field, and the intervals hold only numbers and dates.
    is_numeric: bool,
}

impl BlockFilter {
    /// The filter for `conjunction`, without its conditions on the paths that are `in_key`.
    pub fn new(conjunction: &Conjunction<'_>, in_key: impl Fn(&str) -> bool) -> BlockFilter {
        let condition = |bounds: &PathBounds<'_>| Condition {
            path: bounds.path.to_string(),
            intervals: bounds.intervals.clone(),
            pattern: bounds.pattern.clone(),
            is_collated: bounds.collated && conjunction.collation.is_some(),
            is_numeric: !bounds.path.contains('.')
                && bounds.intervals.iter().all(is_of_numbers_or_dates),
        };
        let own = conjunction.bounds.iter().filter(|it| !in_key(&it.path));
        let mut filter = BlockFilter {
            conditions: own.take(CONDITIONS_MAX).map(condition).collect(),
            disjunctions: Vec::new(),
        };
        let mut count = filter.conditions.len();
        for branches in conjunction.disjunctions(CONDITIONS_MAX) {
            let own = branches.iter().map(|it| &it.bounds[..it.own_count]);
            count += own.clone().map(<[_]>::len).sum::<usize>();
            if count > CONDITIONS_MAX {
                break;
            }
            if own.clone().all(|it| !it.is_empty()) {
                let branches = own.map(|it| it.iter().map(condition).collect());
                filter.disjunctions.push(branches.collect());
            }
        }
        filter
    }

    pub fn is_empty(&self) -> bool {
        self.conditions.is_empty() && self.disjunctions.is_empty()
    }

    /// Whether a condition can be tested on a whole column at once, which costs little per row.
    pub fn has_numeric_condition(&self) -> bool {
        self.conditions.iter().any(|it| it.is_numeric)
    }

    /// False if the block's header shows that none of its rows can match.
    pub fn may_match(&self, block: &ColumnBlock) -> bool {
        let may_hold = |all: &Vec<Condition>| all.iter().all(|it| it.may_hold(block));
        may_hold(&self.conditions) && self.disjunctions.iter().all(|it| it.iter().any(may_hold))
    }

    /// One flag per row of the block: false if its columns show that the row cannot match.
    pub fn rows(&self, block: &ColumnBlock) -> Vec<bool> {
        let mut rows = rows_of_all(&self.conditions, block);
        for branches in &self.disjunctions {
            let mut any = vec![false; block.rows()];
            for branch in branches
                .iter()
                .filter(|it| it.iter().all(|it| it.may_hold(block)))
            {
                let of_branch = rows_of_all(branch, block);
                any.iter_mut()
                    .zip(of_branch)
                    .for_each(|(row, it)| *row |= it);
            }
            rows.iter_mut().zip(any).for_each(|(row, it)| *row &= it);
        }
        rows
    }
}

fn rows_of_all(conditions: &[Condition], block: &ColumnBlock) -> Vec<bool> {
    let mut rows = vec![true; block.rows()];
    for condition in conditions.iter().filter(|it| it.is_numeric) {
        condition.exclude_by_hull(block, &mut rows);
    }
    for condition in conditions.iter().filter(|it| !it.is_numeric) {
        // Building a few rows costs less than testing another column.
        if rows.iter().filter(|it| **it).count() * 4 < rows.len() {
            break;
        }
        condition.exclude_by_values(block, &mut rows);
    }
    rows
}

impl Condition {
    fn field(&self) -> &str {
        split_first(&self.path).0
    }

    /// False if the extremes or the only value of the field rule out all rows of `block`.
    fn may_hold(&self, block: &ColumnBlock) -> bool {
        let Some(extremes) = block
            .extremes(&self.path)
            .filter(|_| !self.path.contains('.'))
        else {
            return constants_of(block, [self.field()]).is_none_or(|it| self.accepts(&it));
        };
        let overlaps = |[least, greatest]: &[RawBsonRef<'_>; 2]| {
            let values = Interval {
                lower: Bound::Included((*least).into()),
                upper: Bound::Included((*greatest).into()),
            };
            !bounds::intersect(&self.intervals, &[values]).is_empty()
        };
        extremes.iter().any(overlaps)
            || block.is_missing_in_a_row(&self.path) && self.contains(RawBsonRef::Null)
    }

    /// False if a measurement with the top-level field in `row` cannot match.
    fn accepts(&self, row: &RawDocument) -> bool {
        let mut value = RawBsonRef::Document(row);
        for name in self.path.split('.') {
            let below = value.as_document().and_then(|it| raw::field(it, name));
            value = below.unwrap_or(RawBsonRef::Null);
            if matches!(value, RawBsonRef::Array(_)) {
                return true;
            }
        }
        if self.is_collated && holds_strings(value) {
            return true;
        }
        // If the pattern fails, the filter reports the error.
        let pattern = self.pattern.as_ref().filter(|_| value.as_str().is_some());
        self.contains(value) && pattern.is_none_or(|it| it.matches(value).unwrap_or(true))
    }

    fn contains(&self, value: RawBsonRef<'_>) -> bool {
        let before = self.intervals.partition_point(|it| match &it.upper {
            Bound::Unbounded => false,
            Bound::Included(upper) => order::compare(upper.as_raw_bson_ref(), value).is_lt(),
            Bound::Excluded(upper) => order::compare(upper.as_raw_bson_ref(), value).is_le(),
        });
        self.intervals
            .get(before)
            .is_some_and(|it| it.contains(value))
    }

    fn exclude_by_values(&self, block: &ColumnBlock, rows: &mut [bool]) {
        let (mut tested, mut passed) = (0, 0);
        let passing = block.test_rows(self.field(), |row| {
            let passes = self.accepts(row);
            (tested, passed) = (tested + 1, passed + usize::from(passes));
            (tested != TRIED_VALUES || 2 * passed < tested).then_some(passes)
        });
        let passing = passing.into_iter().flatten();
        rows.iter_mut()
            .zip(passing)
            .for_each(|(row, it)| *row &= it);
    }

    fn exclude_by_hull(&self, block: &ColumnBlock, rows: &mut [bool]) {
        let Some((least, greatest)) = approximate_hull(&self.intervals) else {
            return;
        };
        // Branchless, so that the loops are vectorized. A NaN never excludes its row.
        let test = |(row, value): (&mut bool, f64)| *row &= !((value < least) | (value > greatest));
        if let Some(values) = block.doubles(&self.path) {
            rows.iter_mut().zip(values).for_each(test);
        } else if let Some(values) = block.integers(&self.path) {
            rows.iter_mut()
                .zip(values.into_iter().map(f64::from))
                .for_each(test);
        } else if let Some(values) = block.numbers(&self.path) {
            let values = values.into_iter().map(|it| it.and_then(approximate));
            rows.iter_mut()
                .zip(values.map(|it| it.unwrap_or(f64::NAN)))
                .for_each(test);
        } else {
            self.exclude_by_values(block, rows);
        }
    }
}

fn is_of_numbers_or_dates(interval: &Interval) -> bool {
    let class = |end: &Bound<RawBson>| match end {
        Bound::Included(value) | Bound::Excluded(value) => {
            Some(type_class(value.as_raw_bson_ref()))
        }
        Bound::Unbounded => None,
    };
    [&interval.lower, &interval.upper]
        .iter()
        .all(|end| matches!(class(end), Some(TypeClass::Number | TypeClass::DateTime)))
}

/// Converts a non-decimal number or a date to the nearest double. Rounding never reverses the order
/// of two values.
fn approximate(value: RawBsonRef<'_>) -> Option<f64> {
    match value {
        RawBsonRef::Double(double) => Some(double),
        RawBsonRef::Int32(integer) => Some(integer.into()),
        RawBsonRef::Int64(integer) => Some(integer as f64),
        RawBsonRef::DateTime(date) => Some(date.timestamp_millis() as f64),
        _ => None,
    }
}

/// The inclusive minimum and maximum of the [`approximate`] values in `intervals`, ignoring NaN.
fn approximate_hull(intervals: &[Interval]) -> Option<(f64, f64)> {
    let end = |bound: &Bound<RawBson>| match bound {
        Bound::Included(value) | Bound::Excluded(value) => {
            let value = value.as_raw_bson_ref();
            // NaN sorts below all numbers in BSON, so `max` maps it to negative infinity.
            Some((
                type_class(value),
                approximate(value)?.max(f64::NEG_INFINITY),
            ))
        }
        Bound::Unbounded => None,
    };
    let empty = (f64::INFINITY, f64::NEG_INFINITY);
    intervals
        .iter()
        .try_fold(empty, |(least, greatest), interval| {
            let (lower, upper) = (end(&interval.lower)?, end(&interval.upper)?);
            (lower.0 == upper.0).then_some((least.min(lower.1), greatest.max(upper.1)))
        })
}

/// Builds a document from the fields `names`; `None` unless each is constant in `block`.
pub(crate) fn constants_of(
    block: &ColumnBlock,
    names: impl IntoIterator<Item = impl AsRef<str>>,
) -> Option<RawDocumentBuf> {
    let mut bytes = vec![0; 4];
    for name in names {
        block.append_constant(name.as_ref(), &mut bytes)?;
    }
    bytes.push(0);
    let length = u32::try_from(bytes.len()).ok()?;
    bytes[..4].copy_from_slice(&length.to_le_bytes());
    RawDocumentBuf::from_bytes(bytes).ok()
}
