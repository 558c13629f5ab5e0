//! The writes of one command, as an ordered map that is optimized for mostly ascending keys.
//!
//! A bulk insert alternates between a collection and its indexes, and within each of them the keys
//! usually ascend. Each key prefix therefore has its own vector, and only keys that arrive out of
//! order go to a tree.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};

use crate::keyspace::PREFIX_BYTES;

/// A key and its new value; `None` deletes.
pub(super) type Edit = (Vec<u8>, Option<Vec<u8>>);

/// The latest write of each key.
#[derive(Default)]
pub(super) struct WriteBuffer {
    groups: BTreeMap<u64, Group>,
}

/// The writes with one key prefix. No key is in both fields, and the greatest key is in
/// `ascending`.
#[derive(Default)]
struct Group {
    ascending: Vec<Edit>,
    others: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
}

impl WriteBuffer {
    /// The buffered value of `key`: `None` if the key was not written, `Some(None)` if it was
    /// deleted.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        let group = self.groups.get(&prefix_of(key))?;
        let value = match group.search(key) {
            Ok(place) => &group.ascending[place].1,
            Err(place) if place == group.ascending.len() => return None,
            Err(_) => group.others.get(key)?,
        };
        Some(value.as_deref())
    }

    pub(super) fn insert(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) {
        let group = self.groups.entry(prefix_of(&key)).or_default();
        match group.search(&key) {
            Ok(place) => group.ascending[place].1 = value,
            Err(place) if place == group.ascending.len() => group.ascending.push((key, value)),
            Err(_) => {
                group.others.insert(key, value);
            }
        }
    }

    /// The keys and values between the bounds, in order and without deletions.
    pub(super) fn stored<'a>(
        &'a self,
        from: Bound<&'a [u8]>,
        to: Bound<&'a [u8]>,
    ) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        let prefixes = [from, to].map(|bound| match bound {
            Bound::Included(key) | Bound::Excluded(key) => Bound::Included(prefix_of(key)),
            Bound::Unbounded => Bound::Unbounded,
        });
        let groups = self.groups.range((prefixes[0], prefixes[1]));
        let writes = groups.flat_map(move |(_, group)| {
            let is_before =
                |key: &[u8]| !RangeBounds::<[u8]>::contains(&(from, Bound::Unbounded), key);
            let first = group.ascending.partition_point(|(key, _)| is_before(key));
            let ascending = group.ascending[first..].iter();
            let others = group.others.range::<[u8], _>((from, Bound::Unbounded));
            merge(ascending.map(|(key, value)| (key, value)), others)
        });
        writes
            .take_while(move |(key, _)| {
                RangeBounds::<[u8]>::contains(&(Bound::Unbounded, to), &key[..])
            })
            .filter_map(|(key, value)| Some((key.as_slice(), value.as_deref()?)))
    }

    /// All writes in key order.
    pub(super) fn into_batch(self) -> Vec<Edit> {
        let len = |group: &Group| group.ascending.len() + group.others.len();
        let mut batch = Vec::with_capacity(self.groups.values().map(len).sum());
        for mut group in self.groups.into_values() {
            if group.others.is_empty() {
                batch.append(&mut group.ascending);
            } else {
                batch.extend(merge(group.ascending.into_iter(), group.others.into_iter()));
            }
        }
        batch
    }
}

impl Group {
    /// A binary search in `ascending`, with a fast path for a key beyond its end.
    fn search(&self, key: &[u8]) -> Result<usize, usize> {
        match self.ascending.last() {
            Some((last, _)) if last.as_slice() >= key => self
                .ascending
                .binary_search_by(|(other, _)| other.as_slice().cmp(key)),
            _ => Err(self.ascending.len()),
        }
    }
}

/// The key's prefix (`PREFIX_BYTES`), padded with zeros, as a number that sorts like the bytes.
pub(super) fn prefix_of(key: &[u8]) -> u64 {
    let mut bytes = [0; 8];
    match key.first_chunk::<PREFIX_BYTES>() {
        Some(prefix) => bytes[..PREFIX_BYTES].copy_from_slice(prefix),
        None => bytes[..key.len()].copy_from_slice(key),
    }
    u64::from_be_bytes(bytes)
}

/// Merges two sequences with ascending, distinct keys.
fn merge<K: Ord, V>(
    left: impl Iterator<Item = (K, V)>,
    right: impl Iterator<Item = (K, V)>,
) -> impl Iterator<Item = (K, V)> {
    let (mut left, mut right) = (left.peekable(), right.peekable());
    std::iter::from_fn(move || match (left.peek(), right.peek()) {
        (Some((a, _)), Some((b, _))) if b < a => right.next(),
        (Some(_), _) => left.next(),
        (None, _) => right.next(),
    })
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn any_key() -> impl Strategy<Value = Vec<u8>> {
        prop_oneof![
            vec(0..2u8, 1..8),
            (0..2u8, 0..12u8).prop_map(|(id, last)| vec![1, 0, 0, 0, id, last]),
        ]
    }

    proptest! {
        #[test]
        fn it_behaves_like_one_ordered_map(
            edits in vec((any_key(), proptest::option::of(vec(any::<u8>(), 1))), 0..80),
            probes in vec((any_key(), any_key()), 8),
        ) {
            let (mut buffer, mut model) = (WriteBuffer::default(), BTreeMap::new());
            for (key, value) in edits {
                prop_assert_eq!(buffer.get(&key), model.get(&key).map(Option::as_deref));
                buffer.insert(key.clone(), value.clone());
                model.insert(key, value);
            }
            for (a, b) in &probes {
                let (low, high) = (a.min(b).as_slice(), a.max(b).as_slice());
                for bounds in [
                    (Bound::Included(low), Bound::Excluded(high)),
                    (Bound::Excluded(low), Bound::Included(high)),
                    (Bound::Excluded(low), Bound::Unbounded),
                ] {
                    let expected = model.range::<[u8], _>(bounds);
                    let expected =
                        expected.filter_map(|(key, value)| Some((&key[..], value.as_deref()?)));
                    prop_assert!(buffer.stored(bounds.0, bounds.1).eq(expected));
                }
            }
            prop_assert_eq!(buffer.into_batch(), Vec::from_iter(model));
        }
    }
}
