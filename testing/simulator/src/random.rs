//! Seeded random numbers: the only source of chance in a simulation. Streams split off by name do not
//! disturb each other.

use std::ops::Range;

use platform::{mix64, splitmix64};

/// A stream of random numbers, the same for the same seed.
#[derive(Clone, Debug)]
pub struct Random {
    state: u64,
}

impl Random {
    /// The stream of this seed.
    pub fn new(seed: u64) -> Random {
        Random { state: seed }
    }

    /// A stream of its own for one part of the simulation: what that part draws changes nothing for the others.
    pub fn split(&mut self, name: &str) -> Random {
        let mut state = self.next();
        for byte in name.bytes() {
            state = mix64(state ^ u64::from(byte));
        }
        Random { state }
    }

    /// Any number.
    #[allow(
        clippy::should_implement_trait,
        reason = "the usual name; not an iterator"
    )]
    pub fn next(&mut self) -> u64 {
        splitmix64(&mut self.state)
    }

    /// A number below `bound`.
    ///
    /// # Panics
    /// If `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        assert!(bound > 0, "no number is below 0");
        // The bias of the remainder is of no interest here.
        self.next() % bound
    }

    /// A number of the range.
    pub fn within(&mut self, range: Range<u64>) -> u64 {
        range.start + self.below(range.end - range.start)
    }

    /// An index of a list of this length.
    pub fn index(&mut self, len: usize) -> usize {
        self.below(len as u64) as usize
    }

    /// True in `numerator` of `denominator` cases.
    pub fn chance(&mut self, numerator: u64, denominator: u64) -> bool {
        self.below(denominator) < numerator
    }

    /// One of the list; `None` if it is empty.
    pub fn choose<'a, T>(&mut self, list: &'a [T]) -> Option<&'a T> {
        if list.is_empty() {
            return None;
        }
        let index = self.index(list.len());
        Some(&list[index])
    }

    /// Puts the list into a random order.
    pub fn shuffle<T>(&mut self, list: &mut [T]) {
        for last in (1..list.len()).rev() {
            let other = self.index(last + 1);
            list.swap(last, other);
        }
    }

    /// Fills with random bytes.
    pub fn fill(&mut self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            let number = self.next().to_le_bytes();
            chunk.copy_from_slice(&number[..chunk.len()]);
        }
    }
}
