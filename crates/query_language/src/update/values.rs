//! A set of values in which array elements are looked up by binary search, to avoid quadratic work.

use bson::raw::{RawBson, RawBsonRef};
use document::value_order::ValueOrder;

/// Distinct values in the order they were given.
#[derive(Debug)]
pub(super) struct DistinctValues {
    values: Vec<RawBson>,
    /// Ascending keys, each with the index of its value.
    keys: Vec<(Vec<u8>, usize)>,
    order: ValueOrder,
}

impl DistinctValues {
    /// Builds the set. If several values are equal, the first is kept.
    pub fn new(values: Vec<RawBson>, order: ValueOrder) -> DistinctValues {
        let keys = values
            .iter()
            .map(|value| order.key(value.as_raw_bson_ref()));
        let mut keys: Vec<_> = keys.zip(0..).collect();
        keys.sort_unstable();
        keys.dedup_by(|later, first| later.0 == first.0);
        DistinctValues {
            values,
            keys,
            order,
        }
    }

    /// Whether the set contains `value`.
    pub fn contain(&self, value: RawBsonRef<'_>) -> bool {
        self.position(&self.order.key(value)).is_some()
    }

    /// The index in `values` of the value with this key.
    fn position(&self, key: &[u8]) -> Option<usize> {
        let found = self
            .keys
            .binary_search_by(|(known, _)| known.as_slice().cmp(key));
        found.ok().map(|found| self.keys[found].1)
    }

    /// The values that equal none of `members`.
    pub fn missing_from<'a>(
        &'a self,
        members: impl Iterator<Item = RawBsonRef<'a>>,
    ) -> Vec<RawBsonRef<'a>> {
        let mut is_missing = vec![false; self.values.len()];
        for (_, place) in &self.keys {
            is_missing[*place] = true;
        }
        let mut key = Vec::new();
        for member in members {
            key.clear();
            self.order.encode(member, &mut key);
            if let Some(place) = self.position(&key) {
                is_missing[place] = false;
            }
        }
        let values = self.values.iter().zip(is_missing);
        values
            .filter(|(_, is_missing)| *is_missing)
            .map(|(value, _)| value.as_raw_bson_ref())
            .collect()
    }
}
