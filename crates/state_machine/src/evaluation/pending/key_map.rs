//! A hash table whose keys are already hashes.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

use super::LatchKey;

/// A table keeps this capacity, which suffices for the entries of a multi-document write.
const KEPT_CAPACITY: usize = 2_048;

pub(super) type KeyMap<V> = HashMap<LatchKey, V, BuildHasherDefault<Unchanged>>;

#[derive(Default)]
pub(super) struct Unchanged(u64);

impl Hasher for Unchanged {
    fn write(&mut self, _: &[u8]) {
        unreachable!("a key is one number");
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// Frees the memory that a large write has left.
pub(super) fn trim<V>(map: &mut KeyMap<V>) {
    if map.capacity() > 8 * map.len().max(KEPT_CAPACITY) {
        map.shrink_to(KEPT_CAPACITY);
    }
}
