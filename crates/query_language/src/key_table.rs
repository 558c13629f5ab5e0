//! A hash table that numbers byte strings in the order of their insertion.
//!
//! The hash function is fixed, for determinism. Keys that collide too often go to an ordered map
//! instead, which keeps every operation logarithmic whatever the keys are.

use std::collections::BTreeMap;

/// The number of slots probed before a key goes to the ordered map.
const PROBES_MAX: usize = 24;
/// The initial number of slots; must be a power of two.
const SLOTS_MIN: usize = 32;
/// Keys are sorted by comparing them whole if they are this few, or agree in this many bytes.
const COMPARED_KEYS_MAX: usize = 8;
const RADIX_BYTES_MAX: usize = 64;
/// The fractional bits of π and e.
const SEEDS: [u64; 2] = [0x243f_6a88_85a3_08d3, 0xb7e1_5162_8aed_2a6a];

/// Maps distinct byte strings to their insertion numbers.
#[derive(Debug, Clone, Default)]
pub struct KeyTable {
    /// All keys, concatenated.
    bytes: Vec<u8>,
    /// Where each key ends in `bytes`.
    ends: Vec<usize>,
    /// The hash table: open addressing with linear probing, at most half full.
    slots: Vec<Slot>,
    overflow: BTreeMap<Vec<u8>, usize>,
}

#[derive(Debug, Clone, Copy)]
struct Slot {
    hash: u32,
    number: u32,
}

const VACANT: Slot = Slot {
    hash: 0,
    number: u32::MAX,
};

impl KeyTable {
    /// The number of `key`, if it was inserted.
    #[inline]
    pub fn find(&self, key: &[u8]) -> Option<usize> {
        let hash = hash(key);
        let mask = self.slots.len().checked_sub(1)?;
        for probe in 0..PROBES_MAX {
            let slot = self.slots[(hash as usize).wrapping_add(probe) & mask];
            if slot.number == VACANT.number {
                return None;
            }
            if slot.hash == hash && self.key(slot.number as usize) == key {
                return Some(slot.number as usize);
            }
        }
        self.overflow.get(key).copied()
    }

    /// Adds a key that is not in the table, and returns its number.
    pub fn insert(&mut self, key: &[u8]) -> usize {
        let number = self.ends.len();
        if 2 * number >= self.slots.len() {
            self.grow();
        }
        self.bytes.extend_from_slice(key);
        self.ends.push(self.bytes.len());
        self.place(hash(key), number);
        number
    }

    /// The key with this number.
    #[inline]
    pub fn key(&self, number: usize) -> &[u8] {
        let start = number.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.bytes[start..self.ends[number]]
    }

    /// The numbers of all keys, in the byte order of the keys.
    pub fn in_key_order(&self) -> Vec<usize> {
        // Sort by a copy of 8 bytes of each key, and each run of ties by the next 8. Comparing whole
        // keys would miss the cache, and reread their common prefix, in every comparison.
        let mut heads: Vec<(u64, usize)> = (0..self.ends.len()).map(|it| (0, it)).collect();
        let mut runs = vec![(0..heads.len(), 0)];
        while let Some((run, offset)) = runs.pop() {
            let (mut start, run) = (run.start, &mut heads[run]);
            for (head, number) in run.iter_mut() {
                let rest = self.key(*number).get(offset..).unwrap_or_default();
                let padded = || std::array::from_fn(|at| rest.get(at).copied().unwrap_or(0));
                *head = u64::from_be_bytes(rest.first_chunk().copied().unwrap_or_else(padded));
            }
            run.sort_unstable_by_key(|it| it.0);
            for ties in run.chunk_by_mut(|left, right| left.0 == right.0) {
                if ties.len() > COMPARED_KEYS_MAX && offset < RADIX_BYTES_MAX {
                    runs.push((start..start + ties.len(), offset + 8));
                } else {
                    ties.sort_unstable_by_key(|it| self.key(it.1));
                }
                start += ties.len();
            }
        }
        heads.into_iter().map(|(_, number)| number).collect()
    }

    /// An estimate of the memory in use.
    pub fn bytes(&self) -> usize {
        let average_key = self.bytes.len() / self.ends.len().max(1);
        self.bytes.capacity()
            + self.ends.capacity() * size_of::<usize>()
            + self.slots.len() * size_of::<Slot>()
            + self.overflow.len() * (64 + average_key)
    }

    fn place(&mut self, hash: u32, number: usize) {
        let mask = self.slots.len() - 1;
        let mut places = (0..PROBES_MAX).map(|probe| (hash as usize).wrapping_add(probe) & mask);
        match places.find(|place| self.slots[*place].number == VACANT.number) {
            Some(place) => {
                let number = u32::try_from(number).expect("memory limits allow far fewer keys");
                self.slots[place] = Slot { hash, number };
            }
            None => {
                self.overflow.insert(self.key(number).to_vec(), number);
            }
        }
    }

    fn grow(&mut self) {
        let larger = vec![VACANT; (2 * self.slots.len()).max(SLOTS_MIN)];
        let slots = std::mem::replace(&mut self.slots, larger);
        let overflow = std::mem::take(&mut self.overflow);
        for slot in slots.iter().filter(|slot| slot.number != VACANT.number) {
            self.place(slot.hash, slot.number as usize);
        }
        for (key, number) in overflow {
            self.place(hash(&key), number);
        }
    }
}

#[inline]
fn hash(key: &[u8]) -> u32 {
    // Each step folds a 128-bit product of two words, and the last block overlaps the others.
    let fold = |left: u64, right: u64| {
        let product = u128::from(left ^ SEEDS[0]) * u128::from(right ^ SEEDS[1]);
        (product >> 64) as u64 ^ product as u64
    };
    let word = |bytes: Option<&[u8; 8]>| bytes.map_or(0, |it| u64::from_le_bytes(*it));
    let mut hash = key.len() as u64;
    for block in key[..key.len().saturating_sub(1)].as_chunks::<16>().0 {
        hash = fold(word(block.first_chunk()), word(block.last_chunk()) ^ hash);
    }
    let last = &key[key.len().saturating_sub(16)..];
    let first = match last.first_chunk() {
        None => last
            .iter()
            .fold(0, |word, byte| word << 8 | u64::from(*byte)),
        bytes => word(bytes),
    };
    splitmix::mix64(fold(first, word(last.last_chunk()) ^ hash)) as u32
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn check(keys: impl IntoIterator<Item = Vec<u8>>) -> KeyTable {
        let (mut table, mut model) = (KeyTable::default(), BTreeMap::new());
        for key in keys {
            assert_eq!(table.find(&key), model.get(&key).copied());
            model.entry(key).or_insert_with_key(|key| table.insert(key));
        }
        for (key, number) in &model {
            assert_eq!(
                (table.find(key), table.key(*number)),
                (Some(*number), &key[..])
            );
        }
        assert_eq!(table.in_key_order(), Vec::from_iter(model.into_values()));
        table
    }

    proptest! {
        #[test]
        fn it_behaves_like_an_ordered_map(
            keys in prop::collection::vec(prop::collection::vec(0..2u8, 0..12), 0..300),
            common in 0..80usize,
        ) {
            check(keys.iter().map(|it| [&vec![0; common * (it.len() % 3)][..], it].concat()));
        }
    }

    #[test]
    fn colliding_keys_are_found() {
        let keys = (0u32..).map(|number| number.to_be_bytes().to_vec());
        let table = check(keys.filter(|key| hash(key).is_multiple_of(512)).take(200));
        assert_eq!(table.overflow.len(), 200 - PROBES_MAX);
    }
}
