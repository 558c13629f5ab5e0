//! A set of key ranges.

use std::collections::BTreeMap;
use std::ops::Bound;

use crate::keyspace::PREFIX_BYTES;

/// Above this number of ranges, all ranges within one collection or index are merged into one. That
/// bounds the memory, but also covers the keys between them.
const RANGES_MAX: usize = 4_096;

/// Disjoint ranges, as inclusive start and exclusive end; `None` is unbounded.
#[derive(Debug, Default, PartialEq)]
pub(super) struct KeyRanges(BTreeMap<Vec<u8>, Option<Vec<u8>>>);

/// The smallest key greater than `key`.
fn successor(mut key: Vec<u8>) -> Vec<u8> {
    key.push(0);
    key
}

impl KeyRanges {
    pub fn add(&mut self, from: Bound<Vec<u8>>, to: Bound<Vec<u8>>) {
        let mut from = match from {
            Bound::Included(key) => key,
            Bound::Excluded(key) => successor(key),
            Bound::Unbounded => Vec::new(),
        };
        let mut to = match to {
            Bound::Included(key) => Some(successor(key)),
            Bound::Excluded(key) => Some(key),
            Bound::Unbounded => None,
        };
        if to.as_ref().is_some_and(|to| *to <= from) {
            return;
        }
        if let Some((start, end)) = self.0.range(..=from.clone()).next_back()
            && end.as_ref().is_none_or(|end| *end >= from)
        {
            from.clone_from(start);
        }
        // Merge all ranges that overlap or adjoin the new one.
        loop {
            let next = self.0.range(from.clone()..).next();
            let touches = |start: &Vec<u8>| to.as_ref().is_none_or(|to| start <= to);
            let Some(start) = next.map(|(start, _)| start.clone()).filter(touches) else {
                break;
            };
            let end = self.0.remove(&start).flatten();
            to = match (to, end) {
                (Some(to), Some(end)) => Some(to.max(end)),
                _ => None,
            };
        }
        self.0.insert(from, to);
        if self.0.len() > RANGES_MAX {
            self.join();
        }
    }

    fn join(&mut self) {
        let mut joined: BTreeMap<Vec<u8>, Option<Vec<u8>>> = BTreeMap::new();
        for (from, to) in std::mem::take(&mut self.0) {
            match joined.last_entry() {
                Some(mut last) if last.key().get(..PREFIX_BYTES) == from.get(..PREFIX_BYTES) => {
                    last.insert(to);
                }
                _ => drop(joined.insert(from, to)),
            }
        }
        self.0 = joined;
    }

    pub fn iter(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        self.0
            .iter()
            .map(|(from, to)| (from.as_slice(), to.as_deref()))
    }

    pub fn hold(&self, key: &[u8]) -> bool {
        let up_to = (Bound::Unbounded, Bound::Included(key));
        let last = self.0.range::<[u8], _>(up_to).next_back();
        last.is_some_and(|(_, end)| end.as_ref().is_none_or(|end| key < end.as_slice()))
    }

    /// Whether any range includes a key with this prefix.
    pub fn touch(&self, prefix: &[u8]) -> bool {
        let begins_there = self
            .0
            .range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded))
            .next()
            .is_some_and(|(from, _)| from.starts_with(prefix));
        begins_there || self.hold(prefix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_contain_exactly_the_added_keys() {
        let mut random = 7_u64;
        for _ in 0..200 {
            let (mut ranges, mut model) = (KeyRanges::default(), [false; 64]);
            for _ in 0..12 {
                let mut draw = |below: u64| {
                    random = random
                        .wrapping_mul(6_364_136_223_846_793_005)
                        .wrapping_add(1);
                    (random >> 33) % below
                };
                let (from, to) = (draw(64) as u8, draw(64) as u8);
                let bounds = match draw(4) {
                    0 => (Bound::Included(vec![from]), Bound::Excluded(vec![to])),
                    1 => (Bound::Excluded(vec![from]), Bound::Included(vec![to])),
                    2 => (Bound::Included(vec![from]), Bound::Included(vec![to])),
                    _ => (Bound::Included(vec![from]), Bound::Excluded(vec![from + 1])),
                };
                for (key, is_in) in model.iter_mut().enumerate() {
                    use std::ops::RangeBounds;
                    let bounds = (bounds.0.as_ref(), bounds.1.as_ref());
                    *is_in |= (bounds.0, bounds.1).contains(&vec![key as u8]);
                }
                ranges.add(bounds.0, bounds.1);
            }
            for (key, is_in) in model.iter().enumerate() {
                assert_eq!(ranges.hold(&[key as u8]), *is_in, "{key} in {ranges:?}");
            }
        }
    }

    #[test]
    fn too_many_ranges_within_one_index_are_merged() {
        let mut ranges = KeyRanges::default();
        for number in 0..5_000_u32 {
            let mut key = vec![4, 0, 0, 0, 1];
            key.extend_from_slice(&(2 * number).to_be_bytes());
            ranges.add(Bound::Included(key.clone()), Bound::Included(key));
        }
        assert!(ranges.0.len() <= RANGES_MAX);
        assert!(ranges.hold(&[4, 0, 0, 0, 1, 0, 0, 0, 1]) && !ranges.hold(&[4, 0, 0, 0, 2]));
        assert!(ranges.touch(&[4, 0, 0, 0, 1]) && !ranges.touch(&[4, 0, 0, 0, 2]));
    }
}
