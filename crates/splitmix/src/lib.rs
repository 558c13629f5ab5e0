//! SplitMix64 (Steele, Lea, Flood 2014), a seeded pseudorandom number generator. It is not
//! cryptographically secure.
//!
//! The output must never change: `$rand` makes it part of the log format, and tests record seeds.
#![forbid(unsafe_code)]

use std::ops::Range;

const GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;

/// Advances `state`, which starts as the seed, and returns the next number.
pub fn splitmix64(state: &mut u64) -> u64 {
    *state = state.wrapping_add(GAMMA);
    mix64(*state)
}

/// The number at a zero-based position of a seed's sequence, in constant time.
pub fn number_at(seed: u64, position: u64) -> u64 {
    splitmix64(&mut seed.wrapping_add(position.wrapping_mul(GAMMA)))
}

/// The finalizer: a bijection in which every output bit depends on every input bit.
pub fn mix64(mut number: u64) -> u64 {
    number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

/// A stream of random numbers, the same for the same seed.
#[derive(Clone, Debug)]
pub struct Random {
    state: u64,
}

impl Random {
    /// Creates the stream for `seed`.
    pub fn new(seed: u64) -> Random {
        Random { state: seed }
    }

    /// The current state. Used as a seed, it continues this stream.
    pub fn state(&self) -> u64 {
        self.state
    }

    /// An independent stream, seeded with the next number.
    pub fn fork(&mut self) -> Random {
        Random::new(self.next())
    }

    /// An independent stream, seeded with the next number and a name.
    pub fn split(&mut self, name: &str) -> Random {
        let mut state = self.next();
        for byte in name.bytes() {
            state = mix64(state ^ u64::from(byte));
        }
        Random { state }
    }

    /// The next 64 random bits.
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
        // Modulo bias is acceptable here.
        self.next() % bound
    }

    /// A number below `bound`, by multiplication, which is cheaper than [`Random::below`].
    pub fn scaled(&mut self, bound: u64) -> u64 {
        ((u128::from(self.next()) * u128::from(bound)) >> 64) as u64
    }

    /// A number from `min` to `max`, inclusive.
    pub fn between(&mut self, min: u32, max: u32) -> u32 {
        assert!(min <= max, "an empty range: {min}..={max}");
        min + self.below(u64::from(max - min) + 1) as u32
    }

    /// A number in the range.
    pub fn within(&mut self, range: Range<u64>) -> u64 {
        range.start + self.below(range.end - range.start)
    }

    /// An index into a list of this length.
    pub fn index(&mut self, len: usize) -> usize {
        self.below(len as u64) as usize
    }

    /// True with probability `numerator / denominator`.
    pub fn chance(&mut self, numerator: u64, denominator: u64) -> bool {
        self.below(denominator) < numerator
    }

    /// A random element; `None` if the list is empty.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sequences_are_the_published_ones() {
        let of_zero = [
            0xe220_a839_7b1d_cdaf,
            0x6e78_9e6a_a1b9_65f4,
            0x06c4_5d18_8009_454f,
        ];
        let of_other = [
            6_457_827_717_110_365_317,
            3_203_168_211_198_807_973,
            9_817_491_932_198_370_423,
        ];
        for (seed, published) in [(0, of_zero), (1_234_567, of_other)] {
            let mut random = Random::new(seed);
            assert_eq!([(); 3].map(|()| random.next()), published);
            assert_eq!([0, 1, 2].map(|at| number_at(seed, at)), published);
        }
    }

    #[test]
    fn bounded_numbers_cover_exactly_their_range() {
        let draws: [fn(&mut Random) -> u64; 3] = [
            |it| it.below(5),
            |it| it.scaled(5),
            |it| it.between(0, 4).into(),
        ];
        for draw in draws {
            let (mut random, mut seen) = (Random::new(1), [false; 5]);
            (0..200).for_each(|_| seen[draw(&mut random) as usize] = true);
            assert_eq!(seen, [true; 5]);
        }
    }
}
