//! The part of a time series collection that a filter can match, in terms of its key order.

use std::collections::BTreeSet;
use std::ops::{Bound, Range, RangeInclusive};
use std::sync::Arc;

use bson::{DateTime, RawArrayBuf, RawBson, RawBsonRef, RawDocument};
use document::Collation;
use document::key_encoding::{self, Direction};
use document::path::{Path, index_keys_in};
use query_language::filter::{Interval, OnArrays, PathBounds};
use state_machine::catalog::time_series::{MeasurementKey, SERIES_BYTES_MAX, TimeSeries};
use state_machine::{ColumnBlock, ColumnScan, Piece, ReadableState, keyspace};

use super::Plan;
use super::block_filter::BlockFilter;
pub(crate) use super::block_filter::constants_of;
use super::bounds::{self, KeyRange};
use super::conjunction::Conjunction;
use super::key_check::KeyCheck;
use crate::error::QueryError;
use crate::request::ScanDirection;

/// The maximum number of pieces (column blocks or row ranges) that the planner examines to find a
/// column block.
const PROBED_PIECES_MAX: usize = 8;

/// A scan of the same time range in each of the selected series.
#[derive(Debug, Clone)]
pub(crate) struct SeriesScan {
    /// The key ranges of the series to scan: ascending, disjoint and half-open.
    pub spans: Arc<[(Vec<u8>, Vec<u8>)]>,
    /// Set if `spans` come from indexes.
    pub lookup: Option<Arc<IndexLookup>>,
    /// Whether `spans` come from a list of meta values.
    pub names_series: bool,
    /// The time range, in milliseconds since the epoch.
    pub times: RangeInclusive<i64>,
    pub direction: ScanDirection,
    /// Set if only the earliest and latest matches of each series are needed, so that the scan may
    /// skip the middle.
    pub ends: Option<SeriesEnds>,
    /// Whether the measurements of one meta value within `times` either all match or all do not.
    pub decides_by_series: bool,
    /// Whether the scan offers undecoded column blocks to its consumer.
    pub offers_columns: bool,
    /// The top-level fields that the filter and the consumer need; `None` for all.
    pub fields: Option<BTreeSet<String>>,
    meta_field: Option<String>,
    conditions: Vec<MetaCondition>,
    /// The conditions that the key order does not serve.
    values: BlockFilter,
}

/// The search for the series of a scan, which the planner has run.
#[derive(Debug)]
pub(crate) struct IndexLookup {
    pub plan: Plan,
    /// The number of index entries that it has examined.
    pub keys: u64,
}

/// How many matches a scan must return from each end of a series, in addition to any that tie with
/// them in time. The scan may return more.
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
            spans: [span_of(&prefix)].into(),
            lookup: None,
            names_series: false,
            times: i64::MIN..=i64::MAX,
            direction: ScanDirection::Forward,
            ends: None,
            decides_by_series: conjunction.is_complete,
            offers_columns: false,
            fields: None,
            meta_field: series.meta_field.clone(),
            conditions: Vec::new(),
            values: BlockFilter::new(conjunction, |path| {
                path == series.time_field || series.is_meta_path(path)
            }),
        };
        let mut times = bounds::everything();
        for conjunct in &conjunction.bounds {
            if conjunct.path == series.time_field {
                times = bounds::intersect(&times, &conjunct.intervals);
                scan.decides_by_series &= conjunct.exact;
            } else if !series.is_meta_path(&conjunct.path) {
                scan.decides_by_series = false;
            } else if !matches!(conjunct.on_arrays, OnArrays::Invalid) {
                let collation = conjunction.collation.filter(|_| conjunct.collated);
                scan.add_condition(conjunct, collation);
                if !scan.names_series
                    && collation.is_none()
                    && !conjunct.path.contains('.')
                    && let Some(spans) = meta_spans(&prefix, &conjunct.intervals)
                {
                    scan.spans = spans.into();
                    scan.names_series = bounds::are_points(&conjunct.intervals);
                }
            }
        }
        scan.decides_by_series &= times.len() <= 1;
        match hull(&times) {
            Some(times) => scan.times = times,
            None => scan.spans = [].into(),
        }
        scan
    }

    /// Whether the filter restricts the series or the time range to scan.
    pub fn is_bounded(&self) -> bool {
        !self.conditions.is_empty()
            || self.times != (i64::MIN..=i64::MAX)
            || self.spans.is_empty()
            || self.lookup.is_some()
    }

    /// The parts of the spans between `from` and `to`.
    pub fn spans_within<'a>(
        &'a self,
        from: &'a [u8],
        to: &'a [u8],
    ) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
        let later = &self.spans[self.spans.partition_point(|it| *it.1 <= *from)..];
        let spans = later.iter().take_while(move |it| *it.0 < *to);
        spans.map(move |it| (from.max(&it.0[..]).to_vec(), to.min(&it.1[..]).to_vec()))
    }

    /// Whether the scan may be able to skip column blocks by their headers.
    pub fn skips_blocks(&self) -> bool {
        self.is_bounded() || !self.values.is_empty()
    }

    /// Whether the scan needs only some of the rows or columns in its time range.
    pub fn is_selective(&self) -> bool {
        self.fields.is_some() || self.values.has_numeric_condition()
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

    /// Whether the scan has conditions on values, and column blocks to test them on.
    pub fn skips_by_values(&self, state: &dyn ReadableState) -> Result<bool, QueryError> {
        Ok(!self.values.is_empty() && self.first_block(state)?.is_some())
    }

    /// A copy of the scan that reads every measurement of its series and time range.
    pub fn without_value_bounds(&self) -> SeriesScan {
        SeriesScan {
            values: BlockFilter::default(),
            ..self.clone()
        }
    }

    /// A copy of the scan that offers each column block that its header does not rule out.
    pub fn by_headers(&self) -> SeriesScan {
        SeriesScan {
            direction: ScanDirection::Forward,
            offers_columns: true,
            ..self.clone()
        }
    }

    /// The engine's iterator over column blocks and rows, if it has one.
    pub fn pieces(&self, state: &dyn ReadableState) -> Option<Box<dyn ColumnScan>> {
        let mut pieces = state.column_scan()?;
        if self.offers_columns || self.values.has_numeric_condition() {
            pieces.include_memtable();
        }
        Some(pieces)
    }

    /// Looks for a column block near the start of the scan. If there is none, a collection scan may
    /// be faster, because it can run in parallel.
    pub fn first_block(
        &self,
        state: &dyn ReadableState,
    ) -> Result<Option<ColumnBlock>, QueryError> {
        let (Some(mut pieces), Some((from, to))) = (self.pieces(state), self.spans.first()) else {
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

    /// The positions of the block's rows that are in the time range and not before the key `from`.
    /// `times` is the block's decoded time column.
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

    /// One flag per row of the block: false if its values show that the row cannot match.
    pub fn rows_with_values(&self, block: &ColumnBlock) -> Vec<bool> {
        self.values.rows(block)
    }

    /// False if the meta value of a block shows that its series has no match.
    pub fn includes_series_of_block(&self, block: &ColumnBlock) -> bool {
        self.conditions.is_empty()
            || constants_of(block, &self.meta_field)
                .is_none_or(|meta| self.includes_series_of(&meta))
    }

    /// False if the block's header shows that none of its rows can match.
    pub fn includes_values_of(&self, block: &ColumnBlock) -> bool {
        self.values.may_match(block)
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

/// The key of a measurement in the series with this key prefix.
pub(crate) fn key_at(series: &[u8], time_ms: i64, record_id: u64) -> Vec<u8> {
    MeasurementKey {
        series,
        time_ms,
        record_id,
    }
    .encode()
}

/// The range of keys that start with `prefix`, which must be a prefix of document keys.
pub(crate) fn span_of(prefix: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let end = bounds::end_of(prefix).expect("the first byte of a key is below 0xff");
    (prefix.to_vec(), end)
}

/// The key ranges of the series whose meta value lies in `intervals`, or is an array and so may
/// have an element that does. `None` if a bound is longer than a stored series key.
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

/// The smallest range of milliseconds that contains all dates in `intervals`; `None` if they
/// contain no date.
pub(super) fn hull(intervals: &[Interval]) -> Option<RangeInclusive<i64>> {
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
