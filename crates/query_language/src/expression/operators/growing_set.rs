//! The set that `$reduce` accumulates with `{$setUnion: ["$$value", …]}`.

use std::collections::BTreeMap;

use bson::RawArrayBuf;
use bson::raw::{RawArray, RawBson};
use document::raw;
use document::value_order::ValueOrder;

/// Distinct values in sorted order.
#[derive(Debug, Default)]
pub(super) struct GrowingSet {
    members: BTreeMap<Vec<u8>, RawBson>,
    /// The total size of the values in bytes.
    bytes: usize,
}

impl GrowingSet {
    /// Adds members, keeping the first of equal values.
    pub fn add(&mut self, array: &RawArray, order: &ValueOrder) {
        for element in raw::elements(raw::array_as_document(array)) {
            let member = element.value();
            let bytes = &mut self.bytes;
            self.members.entry(order.key(member)).or_insert_with(|| {
                *bytes += element.value_bytes().len();
                raw::owned(member)
            });
        }
    }

    /// The size of the set as a BSON array, in bytes.
    pub fn array_bytes(&self) -> usize {
        const EMPTY: usize = 5;
        let count = self.members.len();
        // Each member has a type byte and its index as a NUL-terminated string.
        let mut bytes = EMPTY + self.bytes + 3 * count;
        // Add a byte for each index from 10 on, another for each from 100 on, and so forth.
        let mut longer = 10;
        while longer < count {
            bytes += count - longer;
            longer *= 10;
        }
        bytes
    }

    pub fn into_array(self) -> RawArrayBuf {
        raw::array_of(self.members.values().map(RawBson::as_raw_bson_ref))
    }
}

#[cfg(test)]
mod tests {
    use bson::raw::RawBsonRef;

    use super::*;

    #[test]
    fn array_bytes_equals_the_size_of_the_bson_array() {
        let order = ValueOrder::default();
        let mut set = GrowingSet::default();
        for member in 0..1100 {
            let text = "a".repeat(member % 7) + &member.to_string();
            set.add(&raw::array_of([RawBsonRef::String(&text)]), &order);
            if [1, 9, 10, 11, 100, 101, 1000, 1001].contains(&(member + 1)) {
                let array = raw::array_of(set.members.values().map(RawBson::as_raw_bson_ref));
                assert_eq!(set.array_bytes(), array.as_bytes().len());
            }
        }
    }
}
