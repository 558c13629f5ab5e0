//! Derives from a filter the range of `ts` that it can match. The range only narrows the scan; the
//! filter is still applied to each entry.

use std::ops::Bound::{Excluded, Included};

use bson::{RawBson, Timestamp};
use query_language::filter::Filter;

/// A range of `ts` values. Both ends are inclusive; `None` is unbounded.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct TimeBounds {
    pub first: Option<Timestamp>,
    pub last: Option<Timestamp>,
}

impl TimeBounds {
    pub(super) fn of(filter: &Filter) -> TimeBounds {
        let mut bounds = TimeBounds::default();
        for tested in filter.conjunct_bounds().iter().filter(|it| it.path == "ts") {
            let first = tested.intervals.first().and_then(|it| match it.lower {
                Included(RawBson::Timestamp(time)) => Some(time),
                Excluded(RawBson::Timestamp(time)) => Some(Timestamp {
                    increment: time.increment.saturating_add(1),
                    ..time
                }),
                _ => None,
            });
            let last = tested.intervals.last().and_then(|it| match it.upper {
                Included(RawBson::Timestamp(time)) | Excluded(RawBson::Timestamp(time)) => {
                    Some(time)
                }
                _ => None,
            });
            // The open end of a comparison is the end of the type's range. A request for the least
            // time is kept, because it makes the member backfill its history.
            let last = last.filter(|it| (it.time, it.increment) != (u32::MAX, u32::MAX));
            let first = first.filter(|it| (it.time, it.increment) != (0, 0) || last.is_none());
            bounds.first = bounds.first.max(first);
            bounds.last = bounds.last.into_iter().chain(last).min();
        }
        bounds
    }
}

#[cfg(test)]
mod tests {
    use bson::rawdoc;

    use super::*;

    #[test]
    #[rustfmt::skip]
    fn comparisons_with_timestamps_bound_the_scan() {
        let at = |increment| Timestamp { time: 0, increment };
        for (filter, first, last) in [
            (rawdoc! { "ts": at(5) }, Some(5), Some(5)),
            (rawdoc! { "ts": { "$gt": at(5) } }, Some(6), None),
            (rawdoc! { "ts": { "$gte": at(0) } }, Some(0), None),
            (rawdoc! { "ts": { "$lt": at(5) } }, None, Some(5)),
            (rawdoc! { "$and": [{ "ts": { "$gte": at(2), "$lte": at(9) } }, { "ts": { "$lte": at(7) } }] }, Some(2), Some(7)),
            (rawdoc! { "ts": { "$in": [at(7), at(3)] } }, Some(3), Some(7)),
            (rawdoc! { "ts": { "$ne": at(5) } }, None, None),
            (rawdoc! { "ts": { "$gt": 5 }, "other": at(5) }, None, None),
            (rawdoc! { "$or": [{ "ts": at(5) }, { "op": "i" }] }, None, None),
        ] {
            let bounds = TimeBounds::of(&Filter::parse(&filter).expect("valid"));
            assert_eq!(bounds, TimeBounds { first: first.map(at), last: last.map(at) }, "{filter:?}");
        }
    }
}
