//! The inner loops of distance computations, for each instruction set.
//!
//! All implementations return the same bits: integer sums are exact, and float sums have a fixed
//! order and no fused multiply-add. Operands are padded with zeros to whole blocks. x86 has explicit
//! intrinsics for the dot product and the weighted Hamming distance; the other loops, and all loops
//! for NEON, are portable code that the compiler vectorizes.

use crate::signs::Code;
use fearless_simd::{Level, Simd, SimdBase, f32x8};

/// The number of dimensions in a block (bytes, for bit vectors).
pub(crate) const BLOCK: usize = 64;

/// One cache line of a stored vector: signed bytes in two's complement, or bits.
#[derive(Clone, Copy, PartialEq)]
#[repr(align(64))]
pub(crate) struct Block(pub [u8; BLOCK]);

impl Block {
    pub const ZERO: Block = Block([0; BLOCK]);
}

/// One block of a query-side vector, widened to 16 bits for multiplication with stored blocks.
#[derive(Clone, Copy)]
#[repr(align(64))]
pub(crate) struct WideBlock(pub [i16; BLOCK]);

/// The signs of one block, from the lowest bit of the first byte on. A set bit is positive.
pub(crate) type Word = [u8; 8];

/// The number of bits per dimension of a query that is compared with signs.
pub(crate) const PLANES: usize = 4;

/// The eight signs in each byte.
pub(crate) static SIGNS: [[f32; 8]; 256] = {
    let (mut table, mut i) = ([[-1.0; 8]; 256], 0);
    while i < 8 * 256 {
        if (i / 8) >> (i % 8) & 1 == 1 {
            table[i / 8][i % 8] = 1.0;
        }
        i += 1;
    }
    table
};

/// A vector stored as `anchor + scale * codes`.
#[derive(Clone, Copy)]
pub(crate) struct Anchored<'a> {
    pub anchor: &'a [f32],
    pub scale: f32,
    pub codes: &'a [Block],
}

pub(crate) trait Kernels: Send + Sync {
    /// The integer dot product. The caller must ensure that the sum of the products' magnitudes
    /// fits in an `i32`.
    fn dot(&self, a: &[WideBlock], b: &[Block]) -> i32;
    fn hamming(&self, a: &[Block], b: &[Block]) -> u32;
    fn different_signs(&self, a: &[Word], b: &[Word]) -> u32;
    /// The sum of the Hamming distances to each plane, where plane `i` counts `2^i` times.
    fn weighted_hamming(&self, planes: &[[u64; PLANES]], signs: &[Word]) -> u32;
    /// The squared distance between `a` and `anchor + scale * signs`.
    fn signed_squared_distance(&self, a: &[f32], anchor: &[f32], code: Code<'_>) -> f32;
    fn widen(&self, codes: &[Block], wide: &mut [WideBlock]);
    fn anchored_dot(&self, a: &[f32], b: Anchored<'_>) -> f32;
    fn anchored_squared_distance(&self, a: &[f32], b: Anchored<'_>) -> f32;
}

/// The fastest kernels that `level` allows.
pub(crate) fn for_level(level: Level) -> Box<dyn Kernels> {
    #[cfg(target_arch = "x86_64")]
    if let Some(kernels) = x86::for_level(level) {
        return kernels;
    }
    fearless_simd::dispatch!(level, simd => Box::new(Compiled(simd, portable_dot)) as Box<dyn Kernels>)
}

/// Prefetches `values` into the CPU cache. A no-op except on x86, the only target where safe code
/// can prefetch.
#[inline]
pub(crate) fn prefetch<T>(values: &[T]) {
    #[cfg(target_arch = "x86_64")]
    if let Some(sse2) = Level::baseline().as_sse2() {
        // Beyond the first 512 bytes, the hardware prefetcher takes over.
        for offset in (0..size_of_val(values).min(512)).step_by(64) {
            x86::prefetch(sse2, values.as_ptr().cast::<i8>().wrapping_add(offset));
        }
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = values;
}

/// The kernels for one instruction set: `S` selects how the portable loops are compiled, and `Dot`
/// is the dot product implementation.
struct Compiled<S, Dot>(S, Dot);

impl<S: Simd, Dot: Fn(S, &[WideBlock], &[Block]) -> i32 + Send + Sync> Kernels
    for Compiled<S, Dot>
{
    fn dot(&self, a: &[WideBlock], b: &[Block]) -> i32 {
        self.1(self.0, a, b)
    }

    fn hamming(&self, a: &[Block], b: &[Block]) -> u32 {
        self.0.vectorize(
            #[inline(always)]
            || {
                let mut sum = 0;
                for (a, b) in a.iter().zip(b) {
                    for (a, b) in a.0.as_chunks::<8>().0.iter().zip(b.0.as_chunks::<8>().0) {
                        sum += (u64::from_ne_bytes(*a) ^ u64::from_ne_bytes(*b)).count_ones();
                    }
                }
                sum
            },
        )
    }

    fn different_signs(&self, a: &[Word], b: &[Word]) -> u32 {
        self.0.vectorize(
            #[inline(always)]
            || {
                let mut sum = 0;
                for (a, b) in a.iter().zip(b) {
                    sum += (u64::from_ne_bytes(*a) ^ u64::from_ne_bytes(*b)).count_ones();
                }
                sum
            },
        )
    }

    fn weighted_hamming(&self, planes: &[[u64; PLANES]], signs: &[Word]) -> u32 {
        #[cfg(target_arch = "x86_64")]
        if let Some(avx2) = self.0.level().as_avx2() {
            return x86::weighted_hamming(avx2, planes, signs);
        }
        self.0.vectorize(
            #[inline(always)]
            || {
                let mut sums = [0; PLANES];
                for (planes, signs) in planes.iter().zip(signs) {
                    for (sum, plane) in sums.iter_mut().zip(planes) {
                        *sum += u64::from((plane ^ u64::from_le_bytes(*signs)).count_ones());
                    }
                }
                (0..PLANES).map(|i| sums[i] << i).sum::<u64>() as u32
            },
        )
    }

    fn signed_squared_distance(&self, a: &[f32], anchor: &[f32], code: Code<'_>) -> f32 {
        self.0.vectorize(
            #[inline(always)]
            || signed_sum(self.0, a, anchor, code),
        )
    }

    fn widen(&self, codes: &[Block], wide: &mut [WideBlock]) {
        self.0.vectorize(
            #[inline(always)]
            || {
                for (wide, &codes) in wide.iter_mut().zip(codes) {
                    for (wide, code) in wide.0.iter_mut().zip(codes.0) {
                        *wide = i16::from(code as i8);
                    }
                }
            },
        )
    }

    fn anchored_dot(&self, a: &[f32], b: Anchored<'_>) -> f32 {
        self.0.vectorize(
            #[inline(always)]
            || anchored_sum(a, b, |a, anchor, offset| a * (anchor + offset)),
        )
    }

    fn anchored_squared_distance(&self, a: &[f32], b: Anchored<'_>) -> f32 {
        // Subtracting the anchor first keeps the precision of small offsets.
        let term = |a: f32, anchor: f32, offset: f32| (a - anchor - offset) * (a - anchor - offset);
        self.0.vectorize(
            #[inline(always)]
            || anchored_sum(a, b, term),
        )
    }
}

fn portable_dot<S: Simd>(simd: S, a: &[WideBlock], b: &[Block]) -> i32 {
    simd.vectorize(
        #[inline(always)]
        || {
            let mut sum = 0;
            for (a, b) in a.iter().zip(b) {
                for (&a, &b) in a.0.iter().zip(&b.0) {
                    sum += i32::from(a) * i32::from(b as i8);
                }
            }
            sum
        },
    )
}

#[inline(always)]
fn signed_sum<S: Simd>(simd: S, a: &[f32], anchor: &[f32], code: Code<'_>) -> f32 {
    let mut sums = [f32x8::splat(simd, 0.0); 4];
    let floats = a.as_chunks::<32>().0.iter().zip(anchor.as_chunks::<32>().0);
    for ((a, anchor), bytes) in floats.zip(code.signs.as_flattened().as_chunks::<4>().0) {
        for (i, sum) in sums.iter_mut().enumerate() {
            let difference = f32x8::from_slice(simd, &a[8 * i..][..8])
                - f32x8::from_slice(simd, &anchor[8 * i..][..8])
                - f32x8::from_slice(simd, &SIGNS[usize::from(bytes[i])]) * code.scale;
            *sum += difference * difference;
        }
    }
    let lanes: [f32; 8] = ((sums[0] + sums[1]) + (sums[2] + sums[3])).into();
    (0..4).map(|i| lanes[i] + lanes[i + 4]).sum()
}

#[inline(always)]
fn anchored_sum(a: &[f32], b: Anchored<'_>, term: impl Fn(f32, f32, f32) -> f32) -> f32 {
    const LANES: usize = 16;
    let mut lanes = [0.0; LANES];
    let floats = a
        .as_chunks::<BLOCK>()
        .0
        .iter()
        .zip(b.anchor.as_chunks::<BLOCK>().0);
    for ((a, anchor), codes) in floats.zip(b.codes) {
        for part in 0..BLOCK / LANES {
            for (lane, sum) in lanes.iter_mut().enumerate() {
                let i = part * LANES + lane;
                *sum += term(a[i], anchor[i], b.scale * f32::from(codes.0[i] as i8));
            }
        }
    }
    lanes.iter().sum()
}

#[cfg(target_arch = "x86_64")]
mod x86 {
    use super::{Block, Compiled, Kernels, PLANES, WideBlock, Word};
    use fearless_simd::prelude::*;
    use fearless_simd::{Level, i16x16, i16x32, i32x8, kernel, u8x16, u8x32};
    use std::arch::x86_64::*;

    /// `fearless_simd` reports AVX-512 from Ice Lake and Zen 4 on; older CPUs with it use AVX2.
    pub fn for_level(level: Level) -> Option<Box<dyn Kernels>> {
        match level.as_avx512() {
            Some(avx512) => Some(Box::new(Compiled(avx512, dot_avx512))),
            None => Some(Box::new(Compiled(level.as_avx2()?, dot_avx2))),
        }
    }

    kernel!(
        #[inline]
        pub fn prefetch(_sse2: Sse2, address: *const i8) {
            _mm_prefetch::<_MM_HINT_T0>(address);
        }
    );

    kernel!(
        fn dot_avx2(avx2: Avx2, a: &[WideBlock], b: &[Block]) -> i32 {
            let mut sums = _mm256_setzero_si256();
            for (a, b) in a.iter().zip(b) {
                for (a, b) in a.0.chunks_exact(16).zip(b.0.chunks_exact(16)) {
                    let a = i16x16::from_slice(avx2, a).into();
                    let b = _mm256_cvtepi8_epi16(u8x16::from_slice(avx2, b).into());
                    sums = _mm256_add_epi32(sums, _mm256_madd_epi16(a, b));
                }
            }
            i32x8::simd_from(avx2, sums).reduce_sum()
        }
    );

    kernel!(
        pub fn weighted_hamming(avx2: Avx2, planes: &[[u64; PLANES]], signs: &[Word]) -> u32 {
            // One register holds a word of each plane, and a table has the bit count of each nibble.
            let counts = _mm_setr_epi8(0, 1, 1, 2, 1, 2, 2, 3, 1, 2, 2, 3, 2, 3, 3, 4);
            let (counts, nibble) = (_mm256_broadcastsi128_si256(counts), _mm256_set1_epi8(15));
            let count = |bits| _mm256_shuffle_epi8(counts, _mm256_and_si256(bits, nibble));
            let mut sums = _mm256_setzero_si256();
            for (&[a, b, c, d], signs) in planes.iter().zip(signs) {
                let planes = _mm256_setr_epi64x(a as i64, b as i64, c as i64, d as i64);
                let bits = _mm256_xor_si256(planes, _mm256_set1_epi64x(i64::from_le_bytes(*signs)));
                let bytes = _mm256_add_epi8(count(bits), count(_mm256_srli_epi16::<4>(bits)));
                sums = _mm256_add_epi64(sums, _mm256_sad_epu8(bytes, _mm256_setzero_si256()));
            }
            let weighted = _mm256_sllv_epi64(sums, _mm256_setr_epi64x(0, 1, 2, 3));
            i32x8::simd_from(avx2, weighted).reduce_sum() as u32
        }
    );

    kernel!(
        fn dot_avx512(avx512: Avx512, a: &[WideBlock], b: &[Block]) -> i32 {
            let mut sums = _mm512_setzero_si512();
            for (a, b) in a.iter().zip(b) {
                for (a, b) in a.0.chunks_exact(32).zip(b.0.chunks_exact(32)) {
                    let a = i16x32::from_slice(avx512, a).into();
                    let b = _mm512_cvtepi8_epi16(u8x32::from_slice(avx512, b).into());
                    sums = _mm512_add_epi32(sums, _mm512_madd_epi16(a, b));
                }
            }
            _mm512_reduce_add_epi32(sums)
        }
    );
}
