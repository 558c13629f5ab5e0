//! Rules out documents as matches of filters that bound a path without fixing its value, in
//! logarithmic time per filter. `key_hashes` does the same for equality conditions.

use std::ops::Bound;

use bson::RawBson;
use document::Collation;
use document::key_encoding::{self, Direction};
use query_language::filter::{Filter, PathBounds};

use crate::key_hashes::KeyPath;

/// The number of paths at which the filters of one entry are bounded.
pub(super) const RANGE_PATHS_MAX: usize = 16;

/// A match has a key of at least `low`, and a key of at most `high`. They may be different elements
/// of an array, so `low` may exceed `high`.
#[derive(Debug, Default)]
pub(super) struct KeyRange {
    low: Vec<u8>,
    high: Option<Vec<u8>>,
}

/// The least and the greatest key of one document at a path.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeySpan(Vec<u8>, Vec<u8>);

/// The spans of some documents. None contains another, so both of their ends ascend.
pub(super) struct KeySpans(Vec<KeySpan>);

/// Ranges of which a match satisfies at least one.
pub(super) type RangeCondition = Vec<(KeyPath, KeyRange)>;

/// A condition for each path that the filter bounds, and one for its first `$or`.
pub(super) fn range_conditions(
    filter: &Filter,
    collation: Option<&Collation>,
) -> impl Iterator<Item = RangeCondition> {
    let first_range = |bounds: &Vec<PathBounds<'_>>| ranges(bounds, collation).into_iter().next();
    let branches = filter
        .branch_bounds()
        .filter(|it| it.len() <= RANGE_PATHS_MAX);
    let of_branches = branches.and_then(|it| it.iter().map(first_range).collect());
    let of_paths = ranges(&filter.conjunct_bounds(), collation).into_iter();
    of_paths.map(|it| vec![it]).chain(of_branches)
}

fn ranges(conjuncts: &[PathBounds<'_>], collation: Option<&Collation>) -> Vec<(KeyPath, KeyRange)> {
    let mut ranges: Vec<(KeyPath, KeyRange)> = Vec::new();
    for bounds in conjuncts.iter().take(RANGE_PATHS_MAX) {
        let collation = collation.filter(|_| bounds.collated);
        let known = ranges
            .iter()
            .position(|it| it.0.is(&bounds.path, collation));
        let place = known.unwrap_or_else(|| {
            ranges.push((KeyPath::new(&bounds.path, collation), KeyRange::default()));
            ranges.len() - 1
        });
        let KeyRange { low, high } = &mut ranges[place].1;
        let lower = bounds.intervals.first().and_then(|it| key_of(&it.lower));
        let upper = bounds.intervals.last().and_then(|it| key_of(&it.upper));
        *low = lower.unwrap_or_default().max(std::mem::take(low));
        *high = upper.into_iter().chain(high.take()).min();
    }
    ranges
}

impl KeySpan {
    /// `None` without keys.
    pub(super) fn of(keys: &[Vec<u8>]) -> Option<KeySpan> {
        Some(KeySpan(
            keys.iter().min()?.clone(),
            keys.iter().max()?.clone(),
        ))
    }
}

impl KeySpans {
    pub(super) fn new(mut spans: Vec<KeySpan>) -> KeySpans {
        spans.sort_unstable();
        spans.dedup_by(|next, kept| next.1 <= kept.1);
        KeySpans(spans)
    }

    /// Whether one of the documents may satisfy the range.
    pub(super) fn overlap(&self, range: &KeyRange) -> bool {
        let first = self.0.get(self.0.partition_point(|it| it.1 < range.low));
        first.is_some_and(|it| range.high.as_ref().is_none_or(|high| it.0 <= *high))
    }
}

fn key_of(bound: &Bound<RawBson>) -> Option<Vec<u8>> {
    let (Bound::Included(value) | Bound::Excluded(value)) = bound else {
        return None;
    };
    let mut key = Vec::new();
    key_encoding::encode(value.as_raw_bson_ref(), Direction::Ascending, &mut key);
    Some(key)
}

#[cfg(test)]
mod tests {
    use bson::{Bson, RawDocumentBuf, bson, doc};
    use proptest::prelude::*;
    use proptest::{collection::vec, sample::select};

    use super::*;

    fn value() -> impl Strategy<Value = Bson> {
        let others = bson!([null, "a", "b", 2.5, f64::NAN, true, {}, { "g": 1 }, [], [1, 7]]);
        let others = select(others.as_array().expect("valid").clone());
        let one = prop_oneof![(0..9).prop_map(Bson::Int32), others];
        prop_oneof![3 => one.clone(), 1 => vec(one, 0..3).prop_map(Bson::Array)]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2_000))]
        #[test]
        fn no_match_is_ruled_out(
            path in select(&["f", "f.g", "f.0"][..]),
            tests in vec((select(&["$gt", "$gte", "$lt", "$lte", "$ne", "$eq"][..]), value()), 1..3),
            other in proptest::option::of(value()),
            values in vec(value(), 1..4),
        ) {
            let tests = bson::Document::from_iter(tests.into_iter().map(|it| (it.0.into(), it.1)));
            let raw = |it: bson::Document| RawDocumentBuf::try_from(&it).expect("valid");
            let filter = match other {
                Some(other) => doc! { "$or": [{ path: tests }, { "f": other }] },
                None => doc! { path: tests },
            };
            let filter = Filter::parse(&raw(filter)).expect("valid");
            let documents = Vec::from_iter(values.into_iter().map(|it| raw(doc! { "f": it })));
            let has_match = documents.iter().any(|it| filter.try_matches(it).expect("valid"));
            let is_entered = |(path, range): &(KeyPath, KeyRange)| {
                let spans = documents.iter().map(|it| KeySpan::of(&path.keys(it.as_bytes())?));
                let spans = spans.collect::<Option<_>>().map(KeySpans::new);
                spans.is_none_or(|it| it.overlap(range))
            };
            let mut conditions = range_conditions(&filter, None);
            prop_assert!(!has_match || conditions.all(|it| it.iter().any(is_entered)));
        }
    }
}
