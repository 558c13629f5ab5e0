//! The *extent* of a flushed table: one key range per *kind* of key, which is tighter than the
//! table's first and last key. A kind is the keys with the same 5-byte prefix, such as those of one
//! collection or index.
//!
//! A memtable holds keys of every kind, so each level 0 table spans the whole key space, and a
//! lookup would have to probe every table's Bloom filter. But new keys of one kind mostly sort
//! after the older ones (identifiers begin with a timestamp), so the first and last key *per kind*
//! exclude most tables without touching their filters.
//!
//! Extents are not persisted: a flush records them, and a restart rebuilds them by seeking.

use std::io;

use crate::Slice;
use crate::lsm::order::{KeyRange, Target, compare, prefix_end, successor};
use crate::lsm::table::{Allowance, Table};

/// The length of the key prefix that defines a kind.
pub(crate) const KIND_BYTES: usize = 5;
/// The maximum number of ranges in an extent. Further kinds are merged into the last range.
const KINDS_MAX: usize = 64;

/// The first and last key of each kind, in ascending order.
#[derive(Debug, Default)]
pub(crate) struct Extent {
    kinds: Vec<(Slice, Slice)>,
}

impl Extent {
    /// Finds the extent of a table with two seeks for each kind.
    pub fn read(table: &Table) -> io::Result<Self> {
        let (mut cursor, allowance) = (table.cursor()?, &mut Allowance::bypass());
        let (mut extent, mut key) = (Self::default(), Vec::new());
        let mut next = Some(table.first().clone());
        while let Some(start) = next
            && cursor.seek(table, Target::start_of(&start), allowance)?
        {
            cursor.entry.copy_key(&mut key);
            extent.push(&Slice::from(&key));
            next = end_of_kind(&key).filter(|_| extent.kinds.len() < KINDS_MAX);
            cursor.seek_before(table, next.as_deref(), allowance)?;
            cursor.entry.copy_key(&mut key);
            extent.push(&Slice::from(&key));
        }
        Ok(extent)
    }

    /// An extent that has the keys of all of `extents`, with one range for each kind.
    pub fn enclosing<'e>(extents: impl Iterator<Item = &'e Extent>) -> Self {
        let mut ranges = Vec::from_iter(extents.flat_map(|it| &it.kinds));
        ranges.sort_unstable_by(|left, right| compare(&left.0, &right.0));
        let mut kinds: Vec<(Slice, Slice)> = Vec::new();
        for (first, last) in ranges {
            match kinds.last_mut() {
                Some((_, end)) if kind(end) == kind(first) || compare(first, end).is_le() => {
                    *end = last.max(end).clone();
                }
                _ => kinds.push((first.clone(), last.clone())),
            }
        }
        Self { kinds }
    }

    /// Adds a key. Keys must be added in ascending order.
    pub fn push(&mut self, key: &Slice) {
        let is_full = self.kinds.len() >= KINDS_MAX;
        match self.kinds.last_mut() {
            Some((_, last)) if is_full || kind(last) == kind(key) => *last = key.clone(),
            _ => self.kinds.push((key.clone(), key.clone())),
        }
    }

    /// False only if the key was not among those that were added.
    pub fn may_contain(&self, key: &[u8]) -> bool {
        let kinds = &self.kinds;
        let after = kinds.partition_point(|(first, _)| compare(first, key).is_le());
        after > 0 && compare(key, &kinds[after - 1].1).is_le()
    }

    /// The position of the only range that can contain keys of this kind.
    pub fn position(&self, kind: &[u8; KIND_BYTES]) -> usize {
        self.kinds
            .partition_point(|(_, last)| compare(last, kind).is_lt())
    }

    /// [`Extent::may_contain`] without a search, given the position of the key's kind.
    #[inline]
    pub fn may_contain_at(&self, position: usize, key: &[u8]) -> bool {
        self.kinds
            .get(position)
            .is_some_and(|(first, last)| compare(first, key).is_le() && compare(key, last).is_le())
    }

    /// False only if no key from `first` to `last` was added.
    pub fn overlaps(&self, first: &[u8], last: &[u8]) -> bool {
        let reaching = self.kinds.iter().find(|it| *it.1 >= *first);
        reaching.is_some_and(|it| *it.0 <= *last)
    }

    /// First and last keys of each kind.
    pub fn kinds(&self) -> &[(Slice, Slice)] {
        &self.kinds
    }

    /// Bounds on the table's keys within `range`; `None` if it has none there.
    pub fn within(&self, range: &KeyRange) -> Option<(&[u8], &[u8])> {
        let start = self
            .kinds
            .partition_point(|(_, last)| compare(last, &range.low).is_lt());
        let rest = &self.kinds[start..];
        let met = &rest[..rest.partition_point(|(first, _)| range.ends_after(first))];
        Some((&met.first()?.0, &met.last()?.1))
    }
}

/// The kind of a key: its first `KIND_BYTES` bytes.
pub(crate) fn kind(key: &[u8]) -> &[u8] {
    &key[..key.len().min(KIND_BYTES)]
}

/// The smallest key above all keys of the same kind as `key`.
fn end_of_kind(key: &[u8]) -> Option<Slice> {
    if key.len() < KIND_BYTES {
        return Some(successor(key));
    }
    prefix_end(kind(key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn of(keys: &[&[u8]]) -> Extent {
        let mut extent = Extent::default();
        for key in keys {
            extent.push(&Slice::from(*key));
        }
        extent
    }

    #[test]
    fn keys_outside_the_range_of_every_kind_are_ruled_out() {
        let extent = of(&[b"kind1b", b"kind1d", b"kind2b", b"kind4"]);
        for inside in [&b"kind1b"[..], b"kind1c", b"kind1d", b"kind2b", b"kind4"] {
            assert!(extent.may_contain(inside));
        }
        for outside in [
            &b""[..],
            b"k",
            b"kind1a",
            b"kind1e",
            b"kind2c",
            b"kind3",
            b"kind5",
        ] {
            assert!(!extent.may_contain(outside));
        }
        assert!(!Extent::default().may_contain(b""));
    }

    fn any_key() -> impl Strategy<Value = Slice> {
        prop::collection::vec(0u8..4, 0..8).prop_map(Slice::from)
    }

    proptest! {
        #[test]
        fn an_enclosing_extent_has_the_keys_of_each(
            tables in prop::collection::vec(prop::collection::btree_set(any_key(), 0..200), 0..5),
        ) {
            let extents = tables.iter().map(|it| of(&Vec::from_iter(it.iter().map(|key| &key[..]))));
            let all = Extent::enclosing(Vec::from_iter(extents).iter());
            prop_assert!(tables.iter().flatten().all(|key| all.may_contain(key)));
        }

        #[test]
        fn no_key_that_was_added_is_ruled_out(
            keys in prop::collection::btree_set(prop::collection::vec(0u8..4, 0..8), 0..400),
        ) {
            let mut extent = Extent::default();
            for key in &keys {
                extent.push(&Slice::from(&key[..]));
            }
            prop_assert!(extent.kinds.len() <= KINDS_MAX);
            prop_assert!(keys.iter().all(|key| extent.may_contain(key)));
        }

        #[test]
        fn the_position_of_a_kind_replaces_the_search(
            keys in prop::collection::btree_set(prop::collection::vec(0u8..3, 0..8), 0..400),
            sought in prop::collection::vec(prop::collection::vec(0u8..3, 5..8), 50),
        ) {
            let extent = of(&Vec::from_iter(keys.iter().map(|key| &key[..])));
            for key in sought {
                let position = extent.position(key.first_chunk().expect("long enough"));
                prop_assert_eq!(extent.may_contain_at(position, &key), extent.may_contain(&key));
            }
        }

        #[test]
        fn within_returns_bounds_that_cover_every_key_in_the_range(
            keys in prop::collection::btree_set(prop::collection::vec(0u8..4, 0..8), 0..400),
            low in any_key(), high in prop::option::of(any_key()),
        ) {
            let mut extent = Extent::default();
            for key in &keys {
                extent.push(&Slice::from(&key[..]));
            }
            let range = KeyRange { low, high };
            let within = extent.within(&range);
            for key in keys.iter().filter(|key| key[..] >= range.low[..] && range.ends_after(key)) {
                let (first, last) = within.expect("a key is within the bounds");
                prop_assert!(first <= &key[..] && &key[..] <= last);
            }
        }
    }
}
