//! The documents that a scan has returned, where several index entries can point to one document.

use std::collections::{BTreeMap, BTreeSet};

/// A set of the id parts of document keys.
#[derive(Default)]
pub(super) struct SeenIds {
    /// Ids of eight bytes, as bitmaps of 64 each. Record ids are dense, so they take under a byte.
    bitmaps: BTreeMap<u64, u64>,
    others: BTreeSet<Vec<u8>>,
    other_bytes: usize,
}

impl SeenIds {
    /// Returns whether the id is new.
    pub fn insert(&mut self, id: &[u8]) -> bool {
        let Some((number, bit)) = place_of(id) else {
            let is_new = self.others.insert(id.to_vec());
            self.other_bytes += if is_new { id.len() } else { 0 };
            return is_new;
        };
        let bitmap = self.bitmaps.entry(number).or_default();
        std::mem::replace(bitmap, *bitmap | bit) & bit == 0
    }

    pub fn contains(&self, id: &[u8]) -> bool {
        match place_of(id) {
            Some((number, bit)) => self.bitmaps.get(&number).is_some_and(|it| it & bit != 0),
            None => self.others.contains(id),
        }
    }

    /// The estimated memory. B-tree nodes are about half full.
    pub fn bytes(&self) -> usize {
        let nodes =
            self.bitmaps.len() * size_of::<[u64; 2]>() + self.others.len() * size_of::<Vec<u8>>();
        2 * nodes + self.other_bytes
    }
}

fn place_of(id: &[u8]) -> Option<(u64, u64)> {
    let id = u64::from_be_bytes(id.try_into().ok()?);
    Some((id / 64, 1 << (id % 64)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_a_set_in_which_dense_record_ids_take_under_a_byte() {
        for skipped in [0, 1] {
            let (mut seen, mut model) = (SeenIds::default(), BTreeSet::new());
            for number in 0..15_000_u64 {
                let id = &(number * 7_919 % 10_000).to_be_bytes()[skipped..];
                assert_eq!(seen.contains(id), model.contains(id));
                assert_eq!(seen.insert(id), model.insert(id.to_vec()));
            }
            assert_eq!(seen.bytes() < model.len(), skipped == 0);
        }
    }
}
