//! Splits the bounds on an index that has entries per series: those of the meta fields select
//! entries, and those of the time field select measurements in each series.

use std::ops::RangeInclusive;

use document::key_encoding::Direction;
use query_language::filter::Interval;
use state_machine::keyspace;

use super::IndexScan;
use super::bounds::{self, KeyRange};
use super::series_scan::hull;
use crate::request::ScanDirection;

impl IndexScan {
    /// The key ranges of the entries per series, if the index has such entries, and whether each
    /// range fixes all meta fields.
    pub fn series_ranges(&self) -> Option<(Vec<KeyRange>, bool)> {
        let layout = self.index.per_series.as_ref()?;
        let meta = &self.bounds[..self.bounds.len() - usize::from(layout.has_time)];
        let fields = self.index.fields.iter().zip(meta);
        let fields = Vec::from_iter(fields.map(|(field, bounds)| (field.1, &bounds[..])));
        let (ranges, used) = bounds::key_ranges(&keyspace::index_prefix(layout.id), &fields, false);
        let are_whole = used == meta.len() && meta.iter().all(|it| bounds::are_points(it));
        Some((ranges, are_whole))
    }

    /// The direction and bounds of the time field, if the index has one that its entries lack.
    pub fn time_field(&self) -> Option<(Direction, &[Interval])> {
        self.index.per_series.as_ref().filter(|it| it.has_time)?;
        Some((self.index.fields.last()?.1, self.bounds.last()?))
    }

    /// The bounds of [`IndexScan::time_field`] in milliseconds: ascending, disjoint and not empty.
    pub fn times(&self) -> Vec<RangeInclusive<i64>> {
        let Some((_, intervals)) = self.time_field() else {
            return vec![i64::MIN..=i64::MAX];
        };
        let ranges = intervals.chunks(1).filter_map(hull);
        ranges.filter(|it| !it.is_empty()).collect()
    }

    /// The direction in which the scan visits the measurements of one series.
    pub fn direction_in_series(&self) -> ScanDirection {
        let is_descending = matches!(self.time_field(), Some((Direction::Descending, _)));
        if is_descending == (self.direction == ScanDirection::Backward) {
            ScanDirection::Forward
        } else {
            ScanDirection::Backward
        }
    }
}
