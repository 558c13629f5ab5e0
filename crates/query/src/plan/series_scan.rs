//! The part of a time series collection that a filter can match, in terms of its key order.

use std::collections::BTreeSet;
use std::ops::{Bound, Range, RangeInclusive};

use bson::{DateTime, RawArrayBuf, RawBson, RawBsonRef, RawDocument, RawDocumentBuf};
use document::Collation;
use document::key_encoding::{self, Direction};
use document::order::{TypeClass, type_class};
use document::path::{Path, index_keys_in};
use query_language::filter::{Interval, OnArrays, PathBounds};
use state_machine::catalog::time_series::{SERIES_BYTES_MAX, TimeSeries};
use state_machine::{ColumnBlock, Piece, ReadableState, keyspace};

use super::bounds::{self, KeyRange};
use super::conjunction::Conjunction;
use super::key_check::KeyCheck;
use crate::error::QueryError;
use crate::request::ScanDirection;

/// Pieces among which planning looks for a column block.
const PROBED_PIECES_MAX: usize = 8;

/// A scan of one time range in each of some series.
#[derive(Debug, Clone)]
pub(crate) struct SeriesScan {
    /// The key ranges of the series to scan: ascending, disjoint and half-open.
    pub spans: Vec<(Vec<u8>, Vec<u8>)>,
    /// Whether `spans` come from a list of meta values.
    pub names_series: bool,
    /// Milliseconds since the epoch.
    pub times: RangeInclusive<i64>,
    pub direction: ScanDirection,
    /// Set if it may leave out the middle of each series.
    pub ends: Option<SeriesEnds>,
    /// Whether the measurements of one meta value within `times` either all match or all do not.
    pub decides_by_series: bool,
    /// Whether its reader can take column blocks.
    pub offers_columns: bool,
    /// The top-level fields that the filter and the reader need; `None` for all.
    pub fields: Option<BTreeSet<String>>,
    meta_field: Option<String>,
    conditions: Vec<MetaCondition>,
    /// Other top-level fields that a match has, with a value in these intervals.
    value_bounds: Vec<(String, Vec<Interval>)>,
}

/// How many matches a scan must return from each end of a series, with all others of the same time.
/// It may return more.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SeriesEnds {
    pub earliest: u64,
    pub latest: u64,
}

/// Bounds on a path inside the meta value.
#[derive(Debug, Clone)]
struct MetaCondition {
    field: [(Path, Direction); 1],
    collation: Option<Collation>,
    check: KeyCheck,
}

impl SeriesScan {
    pub fn new(collection_id: u32, series: &TimeSeries, conjunction: &Conjunction<'_>) -> Self {
        let prefix = keyspace::documents_prefix(collection_id);
        let mut scan = SeriesScan {
            spans: vec![span_of(&prefix)],
            names_series: false,
            times: i64::MIN..=i64::MAX,
            direction: ScanDirection::Forward,
            ends: None,
            decides_by_series: conjunction.is_complete,
            offers_columns: false,
            fields: None,
            meta_field: series.meta_field.clone(),
            conditions: Vec::new(),
            value_bounds: Vec::new(),
        };
        let mut times = bounds::everything();
        for conjunct in &conjunction.bounds {
            if conjunct.path == series.time_field {
                times = bounds::intersect(&times, &conjunct.intervals);
                scan.decides_by_series &= conjunct.exact;
            } else if !series.is_meta_path(&conjunct.path) {
                scan.decides_by_series = false;
                if conjunct.intervals.iter().all(is_of_numbers_or_dates)
                    && !conjunct.path.contains('.')
                {
                    scan.value_bounds
                        .push((conjunct.path.to_string(), conjunct.intervals.clone()));
                }
            } else if !matches!(conjunct.on_arrays, OnArrays::Invalid) {
                let collation = conjunction.collation.filter(|_| conjunct.collated);
                scan.add_condition(conjunct, collation);
                if !scan.names_series
                    && collation.is_none()
                    && !conjunct.path.contains('.')
                    && let Some(spans) = meta_spans(&prefix, &conjunct.intervals)
                {
                    scan.spans = spans;
                    scan.names_series = bounds::are_points(&conjunct.intervals);
                }
            }
        }
        scan.decides_by_series &= times.len() <= 1;
        match hull(&times) {
            Some(times) => scan.times = times,
            None => scan.spans.clear(),
        }
        scan
    }

    /// Whether it can skip anything.
    pub fn is_bounded(&self) -> bool {
        !self.conditions.is_empty() || self.times != (i64::MIN..=i64::MAX) || self.spans.is_empty()
    }

    /// Whether the header of a column block can show that it has no match.
    pub fn skips_blocks(&self) -> bool {
        self.is_bounded() || !self.value_bounds.is_empty()
    }

    /// Whether it needs only some of the rows or columns in its time range.
    pub fn is_selective(&self) -> bool {
        self.fields.is_some() || !self.value_bounds.is_empty()
    }

    /// Declares that only these top-level fields are read.
    pub fn read_only(&mut self, mut fields: BTreeSet<String>) {
        fields.extend(
            self.meta_field
                .clone()
                .filter(|_| !self.conditions.is_empty()),
        );
        self.fields = Some(fields);
    }

    /// Whether its first column block has minima and maxima that the bounds on values can exclude.
    pub fn skips_by_values(&self, state: &dyn ReadableState) -> Result<bool, QueryError> {
        if self.value_bounds.is_empty() {
            return Ok(false);
        }
        let mut names = self.value_bounds.iter().map(|(name, _)| name);
        let block = self.first_block(state)?;
        Ok(block.is_some_and(|block| names.any(|it| block.extremes(it).is_some())))
    }

    /// The same scan for every measurement of its series and times.
    pub fn without_value_bounds(&self) -> SeriesScan {
        SeriesScan {
            value_bounds: Vec::new(),
            ..self.clone()
        }
    }

    /// A column block near its start. Without one, a collection scan may be better: it can use workers.
    pub fn first_block(
        &self,
        state: &dyn ReadableState,
    ) -> Result<Option<ColumnBlock>, QueryError> {
        let (Some(mut pieces), Some((from, to))) = (state.column_scan(), self.spans.first()) else {
            return Ok(None);
        };
        let mut from = from.clone();
        for _ in 0..PROBED_PIECES_MAX {
            match pieces.piece_at(&from, to)? {
                Piece::Columns(block) => return Ok(Some(block)),
                Piece::RowsUntil(until) if until < *to => from = until,
                Piece::RowsUntil(_) => break,
            }
        }
        Ok(None)
    }

    /// The rows of a block, with these `times`, that are in the time range and not before the key `from`.
    pub fn rows_in_time(
        &self,
        block: &ColumnBlock,
        times: &[i64],
        from: &[u8],
    ) -> Option<Range<usize>> {
        let start = times.partition_point(|time| time < self.times.start());
        let start = start.max(block.rows_before(from)?);
        let end = times.partition_point(|time| time <= self.times.end());
        Some(start..end.max(start))
    }

    /// For each row of a block, false if the bounds on values show that it does not match.
    pub fn rows_with_values(&self, block: &ColumnBlock) -> Vec<bool> {
        let mut rows = vec![true; block.rows()];
        for (name, intervals) in &self.value_bounds {
            let Some((least, greatest)) = approximate_hull(intervals) else {
                continue;
            };
            // Without branches, so that the loops use vector instructions. NaN is never outside.
            let test =
                |(row, value): (&mut bool, f64)| *row &= !((value < least) | (value > greatest));
            let rows = rows.iter_mut();
            if let Some(values) = block.doubles(name) {
                rows.zip(values).for_each(test);
            } else if let Some(values) = block.integers(name) {
                rows.zip(values.into_iter().map(f64::from)).for_each(test);
            } else if let Some(values) = block.numbers(name) {
                let values = values.into_iter().map(|it| it.and_then(approximate));
                rows.zip(values.map(|it| it.unwrap_or(f64::NAN)))
                    .for_each(test);
            }
        }
        rows
    }

    /// False if the meta value of a block shows that its series has no match.
    pub fn includes_series_of_block(&self, block: &ColumnBlock) -> bool {
        self.conditions.is_empty()
            || constants_of(block, &self.meta_field)
                .is_none_or(|meta| self.includes_series_of(&meta))
    }

    /// False if the minima and maxima of a block show that it has no match.
    pub fn includes_values_of(&self, block: &ColumnBlock) -> bool {
        self.value_bounds.iter().all(|(name, intervals)| {
            let overlaps = |[least, greatest]: &[RawBsonRef<'_>; 2]| {
                let values = Interval {
                    lower: Bound::Included((*least).into()),
                    upper: Bound::Included((*greatest).into()),
                };
                !bounds::intersect(intervals, &[values]).is_empty()
            };
            block
                .extremes(name)
                .is_none_or(|all| all.iter().any(overlaps))
        })
    }

    /// False if no measurement in the series of `measurement` can match. Equal meta values have
    /// equal index keys, so testing one measurement is enough.
    pub fn includes_series_of(&self, measurement: &RawDocument) -> bool {
        self.conditions.iter().all(|it| {
            match index_keys_in(measurement, &it.field, false, it.collation.as_ref()) {
                Ok((keys, _)) => keys.iter().any(|key| it.check.accepts(key)),
                Err(_) => true,
            }
        })
    }

    fn add_condition(&mut self, conjunct: &PathBounds<'_>, collation: Option<&Collation>) {
        if let Some(check) = KeyCheck::new(&[(Direction::Ascending, &conjunct.intervals)], 0) {
            self.conditions.push(MetaCondition {
                field: [(Path::parse(&*conjunct.path), Direction::Ascending)],
                collation: collation.cloned(),
                check,
            });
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

/// A binary number or a date as the nearest double. Rounding never reverses the order of two values.
fn approximate(value: RawBsonRef<'_>) -> Option<f64> {
    match value {
        RawBsonRef::Double(double) => Some(double),
        RawBsonRef::Int32(integer) => Some(integer.into()),
        RawBsonRef::Int64(integer) => Some(integer as f64),
        RawBsonRef::DateTime(date) => Some(date.timestamp_millis() as f64),
        _ => None,
    }
}

/// Inclusive limits for the [`approximate`] values in `intervals`, other than NaN.
fn approximate_hull(intervals: &[Interval]) -> Option<(f64, f64)> {
    let end = |bound: &Bound<RawBson>| match bound {
        Bound::Included(value) | Bound::Excluded(value) => {
            let value = value.as_raw_bson_ref();
            // NaN is the least number.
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

/// A document of these fields, if each is the same in all rows of `block`.
pub(crate) fn constants_of<'n>(
    block: &ColumnBlock,
    names: impl IntoIterator<Item = &'n String>,
) -> Option<RawDocumentBuf> {
    let mut bytes = vec![0; 4];
    for name in names {
        block.append_constant(name, &mut bytes)?;
    }
    bytes.push(0);
    let length = u32::try_from(bytes.len()).ok()?;
    bytes[..4].copy_from_slice(&length.to_le_bytes());
    RawDocumentBuf::from_bytes(bytes).ok()
}

/// The keys that start with `prefix`, itself a prefix of documents' keys.
pub(crate) fn span_of(prefix: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let end = bounds::end_of(prefix).expect("the first byte of a key is below 0xff");
    (prefix.to_vec(), end)
}

/// The key ranges of the series whose meta value lies in `intervals` or is an array, whose elements
/// might. `None` if a bound is longer than a stored series key.
fn meta_spans(prefix: &[u8], intervals: &[Interval]) -> Option<Vec<(Vec<u8>, Vec<u8>)>> {
    let array_tag = key_encoding::id_key(RawBsonRef::Array(&RawArrayBuf::new()))[0];
    let mut spans = vec![span_of(&[prefix, &[array_tag]].concat())];
    for range in bounds::key_ranges(prefix, &[(Direction::Ascending, intervals)], false).0 {
        let KeyRange::Span(from, Some(to)) = range else {
            return None;
        };
        if from.len().max(to.len()) > prefix.len() + SERIES_BYTES_MAX {
            return None;
        }
        spans.push((from, to));
    }
    spans.sort();
    spans.dedup_by(|later, earlier| {
        let overlaps = later.0 <= earlier.1;
        if overlaps && later.1 > earlier.1 {
            earlier.1.clone_from(&later.1);
        }
        overlaps
    });
    Some(spans)
}

/// A range that holds all dates in `intervals`; `None` if there is none.
fn hull(intervals: &[Interval]) -> Option<RangeInclusive<i64>> {
    let date = |ms| RawBson::DateTime(DateTime::from_millis(ms));
    let dates = Interval {
        lower: Bound::Included(date(i64::MIN)),
        upper: Bound::Included(date(i64::MAX)),
    };
    let intervals = bounds::intersect(intervals, &[dates]);
    let millis = |end: &Bound<RawBson>, inward: i64| match end {
        Bound::Included(RawBson::DateTime(time)) => Some(time.timestamp_millis()),
        Bound::Excluded(RawBson::DateTime(time)) => time.timestamp_millis().checked_add(inward),
        _ => None,
    };
    Some(millis(&intervals.first()?.lower, 1)?..=millis(&intervals.last()?.upper, -1)?)
}
