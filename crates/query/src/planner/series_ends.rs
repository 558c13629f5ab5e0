//! Finds out whether a query needs only the earliest and the latest measurements of each series.

use document::key_encoding::Direction;
use state_machine::catalog::time_series::TimeSeries;

use super::requirements::Requirements;

/// How many matches a scan must return from each end of a series, with all others of the same time.
/// It may return more.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SeriesEnds {
    pub earliest: u64,
    pub latest: u64,
}

impl SeriesEnds {
    /// For a limit, a `$group` by the meta value that takes first or last documents, and `distinct`,
    /// if nothing but the time orders the measurements of one series.
    pub fn of(series: &TimeSeries, wanted: &Requirements<'_>) -> Option<SeriesEnds> {
        let is_in_key = |path: &str| path == series.time_field || series.is_meta_path(path);
        let sort = wanted.sort.map_or(&[][..], |sort| sort.fields());
        if !sort.iter().all(|it| !it.by_score && is_in_key(&it.path)) {
            return None;
        }
        if let Some(rows) = wanted.rows_max {
            let by_time = sort.iter().find(|it| it.path == series.time_field);
            let is_latest_first = by_time.is_some_and(|it| it.direction == Direction::Descending);
            let (earliest, latest) = if is_latest_first {
                (0, rows)
            } else {
                (rows, 0)
            };
            return wanted
                .wants_order()
                .then_some(SeriesEnds { earliest, latest });
        }
        let group = wanted.group_ends?;
        let mut orders = group
            .ends
            .iter()
            .flat_map(|end| end.sort_by.iter().flatten());
        let is_possible = group.keys.iter().all(|key| series.is_meta_path(key))
            && orders.all(|(path, _)| is_in_key(path));
        is_possible.then_some(SeriesEnds {
            earliest: 1,
            latest: u64::from(!group.ends.is_empty() || wanted.wants_order()),
        })
    }
}
