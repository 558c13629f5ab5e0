//! An array that grows while other threads read it, because its elements never move.

use std::sync::OnceLock;

/// Chunk sizes double every `1 << STEP_BITS` chunks, so that at most an eighth of the allocated
/// elements is unused.
const STEP_BITS: u32 = 3;
/// The first chunks have `1 << FIRST_BITS` elements.
const FIRST_BITS: u32 = 5;
const CHUNKS: usize = ((u32::BITS + 1 - FIRST_BITS - STEP_BITS) as usize) << STEP_BITS;

/// An indexed array whose chunks are allocated, filled with default values, on first use.
pub(crate) struct Arena<T> {
    chunks: Box<[OnceLock<Box<[T]>>; CHUNKS]>,
}

impl<T: Default> Arena<T> {
    pub fn new() -> Self {
        Self {
            chunks: Box::new(std::array::from_fn(|_| OnceLock::new())),
        }
    }

    #[inline]
    pub fn get(&self, number: u32) -> &T {
        let shifted = u64::from(number) + (1 << (FIRST_BITS + STEP_BITS));
        let size_bits = shifted.ilog2() - STEP_BITS;
        let step = (shifted >> size_bits) as usize - (1 << STEP_BITS);
        let chunk = &self.chunks[(((size_bits - FIRST_BITS) as usize) << STEP_BITS) + step];
        let size = 1_usize << size_bits;
        let chunk = chunk.get_or_init(|| (0..size).map(|_| T::default()).collect());
        &chunk[shifted as usize & (size - 1)]
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[test]
    fn each_index_has_its_own_element_and_at_most_an_eighth_is_unused() {
        const COUNT: u32 = 70_000;
        let arena = Arena::<AtomicU32>::new();
        (0..COUNT).for_each(|number| arena.get(number).store(number, Ordering::Relaxed));
        assert!((0..COUNT).all(|number| arena.get(number).load(Ordering::Relaxed) == number));
        let chunks = arena.chunks.iter().filter_map(OnceLock::get);
        assert!(chunks.map(|chunk| chunk.len()).sum::<usize>() <= COUNT as usize * 9 / 8);
    }
}
