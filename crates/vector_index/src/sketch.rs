//! Sketches: short codes that bound a vector's score, for searches that scan instead of using a
//! graph. A sketch depends on its vector alone, so it can be copied between files.
//!
//! ```text
//! sketch = norm:f64 scale:f32 signs     the one-bit code of the direction; little-endian
//! ```

use crate::kernels::{self, BLOCK, Kernels};
use crate::score::dot;
use crate::signs::{self, Code, Estimator};
use crate::vectors::padded_floats;
use crate::{DIMENSIONS_MAX, Similarity, Vector};

/// The distance of the bound from the estimate, in standard deviations.
const DEVIATIONS: f32 = 3.0;
/// Shorter vectors are scored about as quickly as a sketch.
const DIMENSIONS_MIN: usize = 33;

/// Appends the sketch of `vector` to `out`. Returns false for bit vectors and short vectors, which
/// have none.
pub fn append_sketch(vector: &Vector, out: &mut Vec<u8>) -> bool {
    let Some((norm, direction)) = polar(vector) else {
        return false;
    };
    let mut signs = vec![[0; 8]; direction.len() / BLOCK];
    let code = signs::encode(&direction, &mut signs);
    out.extend(norm.to_le_bytes());
    out.extend(code.scale.to_le_bytes());
    out.extend(code.signs.as_flattened());
    true
}

/// A query, prepared for the sketches of vectors of its type and length.
pub struct SketchQuery {
    similarity: Similarity,
    norm: f64,
    /// The reciprocal of the dot product that scores 1.
    dot_factor: f64,
    direction: Estimator,
    kernels: Box<dyn Kernels>,
}

impl SketchQuery {
    /// `None` if such vectors have no sketch.
    pub fn new(similarity: Similarity, query: &Vector) -> Option<SketchQuery> {
        let (norm, direction) = polar(query)?;
        Some(SketchQuery {
            similarity,
            norm,
            dot_factor: match query {
                Vector::Int8(values) => (16384.0 * values.len() as f64).recip(),
                _ => 1.0,
            },
            direction: Estimator::new(direction),
            kernels: kernels::for_level(fearless_simd::Level::new()),
        })
    }

    /// A value that the vector's [`score`](crate::score) exceeds with a probability below 1%. It is
    /// neither negative nor NaN, even for a corrupt sketch.
    #[inline]
    pub fn score_bound(&self, sketch: &[u8]) -> f32 {
        let Some((norm, rest)) = sketch.split_first_chunk() else {
            return 0.0;
        };
        let Some((scale, signs)) = rest.split_first_chunk() else {
            return 0.0;
        };
        let norm = f64::from_le_bytes(*norm);
        let code = Code {
            signs: signs.as_chunks().0,
            scale: f32::from_le_bytes(*scale),
            norm: 1.0,
        };
        let estimate = self.direction.estimate(&*self.kernels, code);
        let squared_chord = f64::from(code.bound(estimate, -DEVIATIONS));
        let (cosine, norms) = (1.0 - squared_chord / 2.0, norm * self.norm);
        let score = match self.similarity {
            Similarity::Cosine => (1.0 + cosine) / 2.0,
            Similarity::DotProduct => (1.0 + cosine * norms * self.dot_factor) / 2.0,
            Similarity::Euclidean => {
                let radial = norm - self.norm;
                1.0 / (1.0 + radial * radial + norms * squared_chord)
            }
        };
        if score > 0.0 { score as f32 } else { 0.0 }
    }
}

/// The norm and the rotated direction of a vector that has a sketch.
fn polar(vector: &Vector) -> Option<(f64, Vec<f32>)> {
    let (length, squares) = match vector {
        Vector::Float32(values) => (values.len(), dot(values, values)),
        Vector::Int8(values) => (values.len(), dot(values, values)),
        Vector::Bits(_) => return None,
    };
    (DIMENSIONS_MIN..=DIMENSIONS_MAX)
        .contains(&length)
        .then(|| {
            let mut direction = padded_floats(vector, length.next_multiple_of(BLOCK), true);
            signs::rotate(&mut direction);
            (squares.sqrt(), direction)
        })
}
