//! Compares values under an optional collation. Expressions, accumulators and stages compare, sort,
//! group and look up only through a [`ValueOrder`]. Filter conditions get the same order by
//! applying [`collated`] to their operands once.

use std::cmp::Ordering;

use bson::raw::{RawArray, RawBsonRef};

use crate::collation::{CollatedValue, Collation, collated};
use crate::key_encoding::{self, Direction};
use crate::{order, raw};

/// The total order of values, with strings compared under a collation or else bytewise. Cheap to
/// clone.
#[derive(Debug, Clone, Default)]
pub struct ValueOrder {
    collation: Option<Collation>,
}

impl ValueOrder {
    /// The order under a collation.
    pub fn new(collation: Option<&Collation>) -> ValueOrder {
        ValueOrder {
            collation: collation.cloned(),
        }
    }

    /// Whether strings are compared bytewise.
    #[inline]
    pub fn is_of_bytes(&self) -> bool {
        self.collation.is_none()
    }

    fn collate<'v>(&self, value: RawBsonRef<'v>) -> CollatedValue<'v> {
        collated(self.collation.as_ref(), value)
    }

    /// Compares two values.
    #[inline]
    pub fn compare(&self, left: RawBsonRef<'_>, right: RawBsonRef<'_>) -> Ordering {
        match &self.collation {
            None => order::compare(left, right),
            Some(collation) => collation.compare(left, right),
        }
    }

    /// Appends an order-preserving key; equal values have equal keys.
    #[inline]
    pub fn encode(&self, value: RawBsonRef<'_>, key: &mut Vec<u8>) {
        // A group calls this for each row, where the detour through `collate` costs a tenth.
        if self.is_of_bytes() {
            return key_encoding::encode(value, Direction::Ascending, key);
        }
        key_encoding::encode(self.collate(value).as_ref(), Direction::Ascending, key);
    }

    /// Like `encode`, but returns the key in a new buffer.
    pub fn key(&self, value: RawBsonRef<'_>) -> Vec<u8> {
        let mut key = Vec::new();
        self.encode(value, &mut key);
        key
    }

    /// The position of the first of `values` that equals `sought`.
    pub fn position<'v>(
        &self,
        mut values: impl Iterator<Item = RawBsonRef<'v>>,
        sought: RawBsonRef<'_>,
    ) -> Option<usize> {
        let sought = self.collate(sought);
        values.position(|value| match &self.collation {
            None => order::compare(value, sought.as_ref()).is_eq(),
            Some(collation) => collation
                .compare_with_collated(value, sought.as_ref())
                .is_eq(),
        })
    }

    /// Sorts values; the sort is stable.
    pub fn sort(&self, values: &mut [RawBsonRef<'_>], direction: Direction) {
        let key = |value: &RawBsonRef<'_>| {
            let mut key = Vec::new();
            key_encoding::encode(self.collate(*value).as_ref(), direction, &mut key);
            key
        };
        match (&self.collation, direction) {
            // Collation keys are expensive, so compute each only once.
            (Some(_), _) => values.sort_by_cached_key(key),
            (None, Direction::Ascending) => values.sort_by(|l, r| order::compare(*l, *r)),
            (None, Direction::Descending) => values.sort_by(|l, r| order::compare(*r, *l)),
        }
    }

    /// The collation of strings; `None` compares their bytes.
    pub fn collation(&self) -> Option<&Collation> {
        self.collation.as_ref()
    }
}

/// A lookup set of the distinct elements of an array.
#[derive(Debug, Clone)]
pub struct ValueSet {
    /// Ascending keys, each with the array index of its first occurrence.
    members: Vec<(Vec<u8>, usize)>,
}

impl ValueSet {
    /// Builds the set of the elements of `array`. Elements that are equal under `order` count once.
    pub fn new(array: &RawArray, order: &ValueOrder) -> ValueSet {
        let members = raw::members(array).map(|member| order.key(member));
        let mut members: Vec<_> = members.zip(0..).collect();
        members.sort_unstable();
        members.dedup_by(|later, first| later.0 == first.0);
        ValueSet { members }
    }

    /// The number of distinct elements.
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// The keys, ascending.
    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.members.iter().map(|(key, _)| key.as_slice())
    }

    /// The array index of the first element with this key.
    pub fn position(&self, key: &[u8]) -> Option<usize> {
        let found = self
            .members
            .binary_search_by(|(known, _)| known.as_slice().cmp(key));
        found.ok().map(|found| self.members[found].1)
    }

    /// Whether a member has this key.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.position(key).is_some()
    }
}

#[cfg(test)]
mod tests {
    use bson::rawdoc;
    use proptest::prelude::*;

    use super::*;
    use crate::testing::any_value;

    fn orders() -> [ValueOrder; 2] {
        let collation = rawdoc! { "locale": "en", "strength": 2 };
        let collation = Collation::parse(&collation).expect("valid");
        [ValueOrder::default(), ValueOrder::new(collation.as_ref())]
    }

    proptest! {
        #[test]
        fn set_lookup_agrees_with_a_linear_search(
            members in prop::collection::vec(any_value(), 0..12), sought in any_value(),
        ) {
            for order in orders() {
                let members = members.iter().map(|member| member.as_raw_bson_ref());
                let array = raw::array_of(members.clone());
                let sought = sought.as_raw_bson_ref();
                let simple = members.clone().position(|member| order.compare(member, sought).is_eq());
                let set = ValueSet::new(&array, &order);
                prop_assert_eq!(set.position(&order.key(sought)), simple);
                prop_assert_eq!(order.position(members.clone(), sought), simple);
                let mut sorted: Vec<_> = members.collect();
                order.sort(&mut sorted, Direction::Descending);
                prop_assert!(sorted.windows(2).all(|pair| order.compare(pair[0], pair[1]).is_ge()));
            }
        }
    }
}
