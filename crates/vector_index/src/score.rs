//! Exact scores, as MongoDB reports them.
//!
//! Members of a cluster must agree on every bit, so sums have a fixed order and no fused
//! multiply-add. Sums are computed in float64, where no finite float32 input overflows or
//! underflows.

use crate::{Similarity, Vector};
use fearless_simd::{Level, dispatch};

/// The score of two vectors: higher is nearer, and it is always finite and not negative.
///
/// | similarity | float32 | int8 |
/// |---|---|---|
/// | cosine | `(1 + cosine) / 2` | the same |
/// | dot product | `(1 + dot) / 2` | `0.5 + dot / (32768 * dimensions)` |
/// | Euclidean | `1 / (1 + distance²)` | the same |
///
/// Bit vectors score the fraction of equal bits. The cosine with a zero vector counts as 0. Vectors
/// of different types or lengths score 0.
pub fn score(similarity: Similarity, a: &Vector, b: &Vector) -> f32 {
    score_at(Level::new(), similarity, a, b)
}

pub(crate) fn score_at(level: Level, similarity: Similarity, a: &Vector, b: &Vector) -> f32 {
    dispatch!(level, _simd => inlined_score(similarity, a, b))
}

/// Always inlined, like the functions below, so that it is compiled separately for each instruction
/// set.
#[inline(always)]
fn inlined_score(similarity: Similarity, a: &Vector, b: &Vector) -> f32 {
    let score = match (a, b) {
        (Vector::Float32(a), Vector::Float32(b)) if a.len() == b.len() => {
            numeric_score(similarity, a, b, 1.0)
        }
        (Vector::Int8(a), Vector::Int8(b)) if a.len() == b.len() => {
            numeric_score(similarity, a, b, 16384.0 * a.len() as f64)
        }
        (Vector::Bits(a), Vector::Bits(b)) if a.len() == b.len() => {
            let different: u32 = a.iter().zip(b).map(|(a, b)| (a ^ b).count_ones()).sum();
            1.0 - f64::from(different) / (8 * a.len()) as f64
        }
        _ => 0.0,
    };
    // The comparison also maps NaN to 0.
    if score > 0.0 {
        (score as f32).min(f32::MAX)
    } else {
        0.0
    }
}

/// The score of two float32 or int8 vectors. `dot_unit` is the dot product that scores 1.
#[inline(always)]
fn numeric_score<T: Copy + Into<f64>>(
    similarity: Similarity,
    a: &[T],
    b: &[T],
    dot_unit: f64,
) -> f64 {
    match similarity {
        Similarity::Cosine => {
            let norms = (dot(a, a) * dot(b, b)).sqrt();
            let cosine = if norms == 0.0 { 0.0 } else { dot(a, b) / norms };
            (1.0 + cosine) / 2.0
        }
        Similarity::DotProduct => (1.0 + dot(a, b) / dot_unit) / 2.0,
        Similarity::Euclidean => 1.0 / (1.0 + sum(a, b, |a, b| (a - b) * (a - b))),
    }
}

#[inline(always)]
pub(crate) fn dot<T: Copy + Into<f64>>(a: &[T], b: &[T]) -> f64 {
    sum(a, b, |a, b| a * b)
}

/// Sums `term` over pairs of elements, in independent lanes that the compiler can vectorize.
#[inline(always)]
pub(crate) fn sum<T: Copy + Into<f64>>(a: &[T], b: &[T], term: impl Fn(f64, f64) -> f64) -> f64 {
    const LANES: usize = 16;
    let mut lanes = [0.0; LANES];
    let ((a_chunks, a_rest), (b_chunks, b_rest)) = (a.as_chunks::<LANES>(), b.as_chunks::<LANES>());
    for (a, b) in a_chunks.iter().zip(b_chunks) {
        for lane in 0..LANES {
            lanes[lane] += term(a[lane].into(), b[lane].into());
        }
    }
    let rest = a_rest
        .iter()
        .zip(b_rest)
        .map(|(&a, &b)| term(a.into(), b.into()));
    lanes.into_iter().chain(rest).sum()
}
