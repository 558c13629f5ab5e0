//! One-bit codes, after Gao and Long, "RaBitQ: quantizing high-dimensional vectors with a
//! theoretical error bound for approximate nearest neighbor search".
//!
//! A rotated vector is approximated by `scale * signs`, with the scale that makes the error
//! orthogonal to the vector. Estimates of squared distances are then unbiased, and their standard
//! deviation is at most about `1.2 * scale * distance`. All lengths are multiples of [`BLOCK`].

use crate::kernels::{BLOCK, Kernels, PLANES, SIGNS, Word};
use crate::score::dot;

/// A vector as `scale * signs`, with its true norm.
#[derive(Clone, Copy)]
pub(crate) struct Code<'a> {
    pub signs: &'a [Word],
    pub scale: f32,
    pub norm: f32,
}

/// A rotated vector, prepared for estimating its distances to codes.
#[derive(Default)]
pub(crate) struct Estimator {
    pub floats: Vec<f32>,
    squared_norm: f32,
    /// The elements as `step * (level - LEVEL_MAX / 2)`, with each bit of the levels in its own word.
    planes: Vec<[u64; PLANES]>,
    step: f32,
}

const LEVEL_MAX: u8 = (1 << PLANES) - 1;

impl Code<'_> {
    /// The squared distance between the vector and its approximation.
    #[inline]
    pub fn squared_error(self) -> f32 {
        self.scale * self.scale * (self.signs.len() * BLOCK) as f32 - self.norm * self.norm
    }

    /// The squared distance that would give `estimate` if that were too low by this many standard
    /// deviations: an upper bound, or a lower bound if they are negative.
    #[inline]
    pub fn bound(self, estimate: f32, deviations: f32) -> f32 {
        let rounding = 2e-6 * deviations * self.norm * self.norm;
        let half = 0.6 * deviations * self.scale;
        let distance = (half * half + (estimate + rounding).max(0.0)).sqrt() + half;
        distance * distance
    }

    /// Adds the approximation to `sums`.
    pub fn add_to(self, sums: &mut [f32]) {
        let groups = sums.as_chunks_mut::<8>().0.iter_mut();
        for (sums, &byte) in groups.zip(self.signs.as_flattened()) {
            for (sum, sign) in sums.iter_mut().zip(SIGNS[usize::from(byte)]) {
                *sum += self.scale * sign;
            }
        }
    }
}

impl Estimator {
    pub fn new(floats: Vec<f32>) -> Estimator {
        let largest = floats.iter().fold(1e-30, |max, it| it.abs().max(max));
        let step = 2.0 * largest / f32::from(LEVEL_MAX);
        let planes = floats.as_chunks::<BLOCK>().0.iter().map(|block| {
            let levels = block.map(|value| ((value + largest) / step + 0.5) as u8);
            let plane = |bit| pack(&levels, |level| level >> bit & 1 == 1);
            std::array::from_fn(plane).map(u64::from_le_bytes)
        });
        Estimator {
            planes: planes.collect(),
            squared_norm: dot(&floats, &floats) as f32,
            step,
            floats,
        }
    }

    /// Estimates the squared distance to the vector of `code`. The result can be negative.
    #[inline]
    pub fn estimate(&self, kernels: &dyn Kernels, code: Code<'_>) -> f32 {
        static ORIGIN: [f32; crate::DIMENSIONS_MAX] = [0.0; crate::DIMENSIONS_MAX];
        let total = i32::from(LEVEL_MAX) * (self.floats.len() as i32);
        let agreement = total - 2 * kernels.weighted_hamming(&self.planes, code.signs) as i32;
        let twice_dot = self.step * code.scale * agreement as f32;
        let estimate = self.squared_norm + code.norm * code.norm - twice_dot;
        if 4.0 * estimate > self.squared_norm {
            return estimate;
        }
        // At a short distance, rounding to levels would add more error than the code has.
        kernels.signed_squared_distance(&self.floats, &ORIGIN, code) - code.squared_error()
    }
}

/// Encodes a rotated vector, using `signs` as storage.
pub(crate) fn encode<'a>(values: &[f32], signs: &'a mut [Word]) -> Code<'a> {
    for (word, block) in signs.iter_mut().zip(values.as_chunks().0) {
        *word = pack(block, |value| value > 0.0);
    }
    let squares = dot(values, values);
    let magnitudes = crate::score::sum(values, values, |value, _| value.abs());
    Code {
        signs,
        scale: (squares / magnitudes.max(f64::MIN_POSITIVE)) as f32,
        norm: squares.sqrt() as f32,
    }
}

/// Applies a fixed pseudorandom rotation, which spreads any vector evenly over the dimensions. It
/// is part of the stored formats.
pub(crate) fn rotate(values: &mut [f32]) {
    // A Hadamard transform needs a power of two, so it alternates between both ends.
    let (length, window) = (values.len(), 1 << values.len().ilog2());
    let mut scratch = vec![0.0; window];
    let mut random = splitmix::Random::new(0);
    for start in [0, length - window, 0, length - window] {
        flip_signs(values, &mut random);
        hadamard(&mut values[start..][..window], &mut scratch);
        if window < length {
            // The two windows may hardly overlap, so mix the halves as well.
            flip_signs(values, &mut random);
            let (low, high) = values.split_at_mut(length / 2);
            for (a, b) in low.iter_mut().zip(high) {
                [*a, *b] = [*a + *b, *a - *b].map(|it| it * std::f32::consts::FRAC_1_SQRT_2);
            }
        }
    }
}

fn flip_signs(values: &mut [f32], random: &mut splitmix::Random) {
    for block in values.as_chunks_mut::<BLOCK>().0 {
        let groups = block.as_chunks_mut::<8>().0.iter_mut();
        for (group, byte) in groups.zip(random.next().to_le_bytes()) {
            let signs = SIGNS[usize::from(byte)];
            for i in 0..8 {
                group[i] *= signs[i];
            }
        }
    }
}

/// The orthonormal Walsh-Hadamard transform, in the form whose passes are all alike and vectorize.
fn hadamard(values: &mut [f32], scratch: &mut [f32]) {
    for _ in 0..values.len().ilog2() {
        let (sums, differences) = scratch.split_at_mut(values.len() / 2);
        let results = sums.iter_mut().zip(differences);
        for ((sum, difference), [a, b]) in results.zip(values.as_chunks().0) {
            (*sum, *difference) = (a + b, a - b);
        }
        values.copy_from_slice(scratch);
    }
    let factor = (values.len() as f32).sqrt().recip();
    values.iter_mut().for_each(|value| *value *= factor);
}

#[inline]
fn pack<T: Copy>(block: &[T; BLOCK], is_set: impl Fn(T) -> bool) -> Word {
    let byte =
        |at: usize| (0..8).fold(0, |byte, i| byte | u8::from(is_set(block[8 * at + i])) << i);
    std::array::from_fn(byte)
}
