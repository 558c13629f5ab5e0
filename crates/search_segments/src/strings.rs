//! Lists and sets of byte strings in one buffer.

use std::hash::{BuildHasher, Hasher};

use hashbrown::{DefaultHashBuilder, HashTable};

use crate::encoding::prefix;

/// Strings that are numbered in the order of insertion.
#[derive(Default)]
pub(crate) struct Strings {
    pub bytes: Vec<u8>,
    pub ends: Vec<u32>,
}

/// Distinct strings, numbered in the order of insertion. Together they must stay below 4 GiB.
#[derive(Default)]
pub struct StringSet {
    pub(crate) strings: Strings,
    /// The hash and number of each string. The hash's seed is random, so the order is never used.
    table: HashTable<(u32, u32)>,
    hasher: DefaultHashBuilder,
}

impl Strings {
    #[inline]
    pub fn len(&self) -> u32 {
        self.ends.len() as u32
    }

    #[inline]
    pub fn get(&self, at: u32) -> &[u8] {
        let start = at.checked_sub(1).map_or(0, |it| self.ends[it as usize]);
        &self.bytes[start as usize..self.ends[at as usize] as usize]
    }

    #[inline]
    pub fn push(&mut self, string: &[u8]) {
        self.bytes.extend_from_slice(string);
        let end = u32::try_from(self.bytes.len()).expect("callers limit their memory");
        self.ends.push(end);
    }

    pub fn clear(&mut self) {
        self.bytes.clear();
        self.ends.clear();
    }

    /// The numbers of the strings in ascending order of string.
    pub fn order(&self) -> Vec<u32> {
        // Twelve leading bytes and the number form one integer, so few strings are compared.
        let keyed = (0..self.len()).map(|at| {
            let string = self.get(at);
            let rest = prefix(string.get(8..).unwrap_or_default()) >> 32 << 32;
            u128::from(prefix(string)) << 64 | u128::from(rest | u64::from(at))
        });
        let mut keyed: Vec<u128> = keyed.collect();
        keyed.sort_unstable();
        for tied in keyed.chunk_by_mut(|a, b| a >> 32 == b >> 32) {
            tied.sort_unstable_by_key(|it| self.get(*it as u32));
        }
        keyed.iter().map(|it| *it as u32).collect()
    }
}

impl StringSet {
    /// The number of a string, and whether it is new.
    #[inline]
    pub fn insert(&mut self, string: &[u8]) -> (u32, bool) {
        let mut hasher = self.hasher.build_hasher();
        hasher.write(string);
        let hash = hasher.finish() as u32;
        let widened = |hash: u32| u64::from(hash) << 32 | u64::from(hash);
        let is_equal = |it: &(u32, u32)| it.0 == hash && self.strings.get(it.1) == string;
        if let Some((_, number)) = self.table.find(widened(hash), is_equal) {
            return (*number, false);
        }
        let number = self.strings.len();
        self.strings.push(string);
        (self.table).insert_unique(widened(hash), (hash, number), |it| widened(it.0));
        (number, true)
    }

    /// The string with this number.
    #[inline]
    pub fn get(&self, number: u32) -> &[u8] {
        self.strings.get(number)
    }
}
