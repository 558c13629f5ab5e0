//! The order of entries, and positions in it: keys ascend, and the versions of one key descend.

use std::cmp::Ordering;

use crate::Slice;
use crate::engine::Version;

/// One version of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Versioned {
    pub version: Version,
    /// `None` is a tombstone.
    pub value: Option<Slice>,
}

/// The direction of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Forward,
    Backward,
}

impl Direction {
    /// `Less` if a scan reaches `key` before `other`.
    #[inline]
    pub fn compare(self, key: &[u8], other: &[u8]) -> Ordering {
        match self {
            Direction::Forward => compare(key, other),
            Direction::Backward => compare(other, key),
        }
    }

    /// The position at which a scan of `count` items starts; `count` must not be 0.
    pub fn first(self, count: usize) -> usize {
        match self {
            Direction::Forward => 0,
            Direction::Backward => count - 1,
        }
    }

    /// The next position in scan order among `count` items; `None` at the end.
    pub fn step(self, position: usize, count: usize) -> Option<usize> {
        match self {
            Direction::Forward => Some(position + 1).filter(|next| *next < count),
            Direction::Backward => position.checked_sub(1),
        }
    }
}

/// The keys from `low` (inclusive) to `high` (exclusive).
#[derive(Clone, Debug)]
pub(crate) struct KeyRange {
    pub low: Slice,
    pub high: Option<Slice>,
}

impl KeyRange {
    /// Whether `key` is below the upper bound.
    #[inline]
    pub fn ends_after(&self, key: &[u8]) -> bool {
        self.high
            .as_ref()
            .is_none_or(|high| compare(key, high).is_lt())
    }
}

/// The smallest key above `key`.
pub(crate) fn successor(key: &[u8]) -> Slice {
    [key, &[0]].concat().into()
}

/// The smallest key above all keys with this prefix, if there is one.
pub(crate) fn prefix_end(prefix: &[u8]) -> Option<Slice> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    Some([&prefix[..last], &[prefix[last] + 1]].concat().into())
}

/// The target of a seek: the first entry of `key` with a version under `below`, or else the first
/// entry of a greater key.
#[derive(Clone, Copy)]
pub(crate) struct Target<'a> {
    pub key: &'a [u8],
    below: Version,
}

impl<'a> Target<'a> {
    /// The newest version of `key`.
    pub fn start_of(key: &'a [u8]) -> Self {
        Self::visible(key, Version::MAX)
    }

    /// The newest version of `key` at or below `as_of`.
    pub fn visible(key: &'a [u8], as_of: Version) -> Self {
        let below = as_of.saturating_add(1);
        Self { key, below }
    }

    /// The entry after the oldest version of `key`.
    pub fn after(key: &'a [u8]) -> Self {
        Self { key, below: 0 }
    }

    /// Whether an entry precedes the target, given how its key compares with the target's.
    #[inline]
    pub fn follows(self, key_order: Ordering, version: Version) -> bool {
        key_order.is_lt() || (key_order.is_eq() && version >= self.below)
    }
}

/// Compares keys bytewise. Keys are short, so a call to `memcmp` would cost more than this inline
/// comparison.
#[inline]
pub(crate) fn compare(left: &[u8], right: &[u8]) -> Ordering {
    let common = left.len().min(right.len());
    let (own, other) = (&left[..common], &right[..common]);
    let by_length = left.len().cmp(&right.len());
    let (Some(own_end), Some(other_end)) = (own.last_chunk(), other.last_chunk()) else {
        let differing = own.iter().zip(other).find(|(own, other)| own != other);
        return differing.map_or(by_length, |(own, other)| own.cmp(other));
    };
    for (own, other) in own.as_chunks().0.iter().zip(other.as_chunks().0) {
        if own != other {
            return u64::from_be_bytes(*own).cmp(&u64::from_be_bytes(*other));
        }
    }
    // The last word overlaps equal bytes, which saves a branch for each remaining one.
    (u64::from_be_bytes(*own_end).cmp(&u64::from_be_bytes(*other_end))).then(by_length)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn keys_compare_as_byte_strings(
            shared in prop::collection::vec(any::<u8>(), 0..20),
            left in prop::collection::vec(0..3_u8, 0..12),
            right in prop::collection::vec(0..3_u8, 0..12),
        ) {
            let (left, right) = ([&shared[..], &left].concat(), [&shared[..], &right].concat());
            prop_assert_eq!(compare(&left, &right), left.cmp(&right));
        }
    }
}
