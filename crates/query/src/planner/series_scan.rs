//! The part of a time series collection that a filter can match, in terms of its key order.

use std::ops::{Bound, RangeInclusive};

use bson::{DateTime, RawArrayBuf, RawBson, RawBsonRef, RawDocument};
use document::Collation;
use document::key_encoding::{self, Direction};
use document::path::{Path, index_keys_in};
use query_language::filter::{Interval, OnArrays, PathBounds};
use state_machine::catalog::time_series::{SERIES_BYTES_MAX, TimeSeries};
use state_machine::keyspace;

use super::bounds::{self, KeyRange};
use super::conjunction::Conjunction;
use crate::request::ScanDirection;
use crate::scan::key_check::KeyCheck;

/// A scan of one time range in each of some series.
#[derive(Debug, Clone)]
pub(crate) struct SeriesScan {
    /// The keys of the series to look at: ascending, disjoint, without their upper ends.
    pub spans: Vec<(Vec<u8>, Vec<u8>)>,
    /// Whether `spans` come from a list of meta values.
    pub names_series: bool,
    /// Milliseconds since the epoch.
    pub times: RangeInclusive<i64>,
    pub direction: ScanDirection,
    conditions: Vec<MetaCondition>,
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
            conditions: Vec::new(),
        };
        let mut times = bounds::everything();
        for conjunct in &conjunction.bounds {
            if conjunct.path == series.time_field {
                times = bounds::intersect(&times, &conjunct.intervals);
            } else if series.is_meta_path(&conjunct.path)
                && !matches!(conjunct.on_arrays, OnArrays::Invalid)
            {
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

    /// False if no measurement of this one's series can match. Equal meta values have equal index
    /// keys, so one measurement answers for all.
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

/// The keys that start with `prefix`, itself a prefix of documents' keys.
pub(crate) fn span_of(prefix: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let end = bounds::end_of(prefix).expect("the first byte of a key is below 0xff");
    (prefix.to_vec(), end)
}

/// The keys of the series whose meta value lies in `intervals`, or is an array, of which a member
/// may. `None` if a bound is longer than a stored series.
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
