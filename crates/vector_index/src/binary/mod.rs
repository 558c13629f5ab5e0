//! The vectors of a graph with one bit per dimension, and distances to them.
//!
//! A vector is centered, scaled and rotated (see [`Space`]), and its offset from an *anchor* is
//! stored as a one-bit code (see `signs.rs`). The error grows with that offset. Most vectors use the
//! [`CENTER`], where a distance takes only population counts; clusters get anchors of their own.
//!
//! A query orders nodes by a lower bound of their distance, so that a coarse code costs rescoring
//! rather than recall.

mod anchors;
mod conversion;

use crate::kernels::{self, BLOCK, Kernels, Word};
use crate::rows::Rows;
use crate::scalar::{NORM_MIN, fingerprint};
use crate::score::dot;
use crate::signs::{self, Code, Estimator};
use crate::vectors::{Kind, Measure, padded_floats};
use crate::{Similarity, Vector};

/// The first anchor, which is the origin of the [`Space`].
pub(crate) const CENTER: u32 = 0;
/// The distance of each bound from an estimate, in standard deviations.
const DEVIATIONS: f32 = 1.25;
/// Scaled values are clamped to this, so that sums of their squares stay finite.
const VALUE_MAX: f32 = 1e15;

/// The coordinates of anchors and codes.
#[derive(Clone)]
pub(crate) struct Space {
    pub center: Vec<f32>,
    /// The typical norm of a vector, which becomes 1.
    pub unit: f32,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Header {
    pub scale: f32,
    /// The distance from the anchor.
    pub radius: f32,
    /// The norm of the vector before it was centered.
    pub norm: f32,
    pub anchor: u32,
    /// A hash of the vector, which identifies duplicates.
    pub fingerprint: u32,
}

/// A vector in its stored form.
pub(crate) struct Encoded {
    pub header: Header,
    pub signs: Vec<Word>,
    /// An anchor to add, whose id is already in `header`.
    pub new_anchor: Option<Vec<f32>>,
}

/// A query or stored vector, prepared for computing its distances to stored vectors.
#[derive(Default)]
pub(crate) struct Probe {
    measure: Measure,
    norm: f32,
    fingerprint: u32,
    estimator: Estimator,
    /// Set for a stored vector, which has no estimator.
    node: Option<u32>,
    /// The lazily decoded vector of `node`, or a rescaled query.
    scratch: Vec<f32>,
}

pub(crate) struct Binary {
    pub kind: Kind,
    pub space: Space,
    pub headers: Rows<Header>,
    pub signs: Rows<Word>,
    pub anchors: Rows<f32>,
    pub kernels: Box<dyn Kernels>,
    pub similarity: Similarity,
    /// The zero vector in the coordinates of `space`.
    zero: Vec<f32>,
}

impl Space {
    fn transform(&self, mut values: Vec<f32>) -> Vec<f32> {
        for (value, center) in values.iter_mut().zip(&self.center) {
            *value = ((*value - center) / self.unit).clamp(-VALUE_MAX, VALUE_MAX);
        }
        signs::rotate(&mut values);
        values
    }

    fn norm(&self, values: &[f32]) -> f32 {
        ((dot(values, values).sqrt() / f64::from(self.unit)) as f32).min(VALUE_MAX)
    }
}

impl Binary {
    pub fn new(kind: Kind, similarity: Similarity, space: Space) -> Binary {
        let width = space.center.len();
        let mut anchors = Rows::new(width);
        anchors.push(0.0);
        Binary {
            kind,
            headers: Rows::new(1),
            signs: Rows::new(width / BLOCK),
            anchors,
            kernels: kernels::for_level(fearless_simd::Level::new()),
            similarity,
            zero: space.transform(vec![0.0; width]),
            space,
        }
    }

    pub fn memory_bytes(&self) -> usize {
        let space = 2 * size_of_val(&self.zero[..]);
        self.headers.memory_bytes()
            + self.signs.memory_bytes()
            + self.anchors.memory_bytes()
            + space
    }

    #[inline]
    pub fn header(&self, node: u32) -> &Header {
        &self.headers.get(node)[0]
    }

    pub fn push(&mut self, encoded: &Encoded) {
        if let Some(anchor) = &encoded.new_anchor {
            self.anchors.push(0.0).copy_from_slice(anchor);
        }
        self.headers.push(encoded.header);
        self.signs.push([0; 8]).copy_from_slice(&encoded.signs);
    }

    /// A copy with only `nodes` and their anchors.
    pub fn subset(&self, nodes: impl Iterator<Item = u32>) -> Binary {
        let mut new = Binary::new(self.kind, self.similarity, self.space.clone());
        let mut anchors = vec![None; self.anchors.len() as usize];
        anchors[CENTER as usize] = Some(CENTER);
        for node in nodes {
            let mut copy = self.copy_of(node);
            let old = copy.header.anchor;
            copy.header.anchor = *anchors[old as usize].get_or_insert_with(|| {
                copy.new_anchor = Some(self.anchors.get(old).to_vec());
                new.anchors.len()
            });
            new.push(&copy);
        }
        new
    }

    pub fn probe(&self, vector: &Vector, measure: Measure) -> Probe {
        let is_dot = measure == Measure::NegatedDotProduct;
        let normalizes = is_dot || self.similarity == Similarity::Cosine;
        let mut floats = if Kind::of(vector) == self.kind {
            padded_floats(vector, self.zero.len(), normalizes)
        } else {
            vec![0.0; self.zero.len()]
        };
        if is_dot {
            // The query's norm does not affect the order, and errors are least near the data.
            floats.iter_mut().for_each(|it| *it *= self.space.unit);
        }
        Probe {
            measure,
            norm: self.space.norm(&floats),
            fingerprint: fingerprint(&floats),
            estimator: Estimator::new(self.space.transform(floats)),
            ..Probe::default()
        }
    }

    /// Loads the stored vector of `node` into a probe for choosing edges.
    pub fn load(&self, node: u32, probe: &mut Probe) {
        (probe.node, probe.norm) = (Some(node), self.header(node).norm);
        probe.scratch.clear();
    }

    #[inline(always)]
    pub fn prefetch(&self, node: u32) {
        let signs = self.signs.get(node);
        kernels::prefetch(signs);
        // Codes are not aligned to cache lines.
        kernels::prefetch(&signs[signs.len() - 1..]);
        kernels::prefetch(self.headers.get(node));
    }

    /// The distance from `probe` to `node`; for a query, its lower bound. It is never NaN.
    pub fn distance(&self, probe: &mut Probe, node: u32) -> f32 {
        if probe.measure != Measure::RelativeDistance {
            return self.bound(probe, node, -DEVIATIONS);
        }
        let (header, code) = self.code(node);
        let estimate = match probe.node {
            Some(from) => self.estimate_between(from, &mut probe.scratch, header.anchor, code),
            None => self.estimate(&probe.estimator, header.anchor, code),
        };
        // Lower estimates are mere noise, and would make a coarse code the neighbor of all nodes.
        let distance = estimate.max(code.scale * code.scale);
        if self.similarity == Similarity::Cosine {
            return distance;
        }
        let [a, b] = [probe.norm, header.norm].map(|norm| f64::from(norm).max(NORM_MIN));
        (f64::from(distance) / (a * b)) as f32
    }

    /// How many of the first of `nodes`, which are ordered by their distance from a query, may be
    /// among the nearest `limit` by exact distance. Few `candidates` ask for speed, and get a narrower
    /// margin.
    pub fn contenders(
        &self,
        probe: &mut Probe,
        nodes: &[u32],
        limit: usize,
        candidates: usize,
    ) -> usize {
        if !(1..nodes.len()).contains(&limit) {
            return limit.min(nodes.len());
        }
        let deviations = (candidates as f32 / limit as f32 / 4.0).min(DEVIATIONS);
        let upper = nodes.iter().map(|it| self.bound(probe, *it, deviations));
        let mut upper: Vec<f32> = upper.collect();
        let threshold = *upper.select_nth_unstable_by(limit - 1, f32::total_cmp).1;
        let contends = |node: &&u32| self.distance(probe, **node) <= threshold;
        nodes.iter().take_while(contends).count()
    }

    #[inline(always)]
    fn bound(&self, probe: &mut Probe, node: u32, deviations: f32) -> f32 {
        let (header, code) = self.code(node);
        let mut estimate = self.estimate(&probe.estimator, header.anchor, code);
        if probe.measure != Measure::NegatedDotProduct {
            return code.bound(estimate, deviations).min(f32::MAX);
        }
        // The dot product follows from the distance and both norms, but precisely only if the norms
        // are similar. For an unusual norm, the query is scaled to match it.
        let mut length = 1.0;
        if !(0.25..2.0).contains(&header.norm) {
            length = header.norm.max(0.25);
            let pairs = probe.estimator.floats.iter().zip(&self.zero);
            probe.scratch.clear();
            (probe.scratch).extend(pairs.map(|(it, zero)| zero + length * (it - zero)));
            estimate = self.estimate_from(&probe.scratch, header.anchor, code);
        }
        let squares = length * length + header.norm * header.norm;
        ((code.bound(estimate, deviations) - squares) / length).min(f32::MAX)
    }

    #[inline(always)]
    fn code(&self, node: u32) -> (&Header, Code<'_>) {
        let header = self.header(node);
        let code = Code {
            signs: self.signs.get(node),
            scale: header.scale,
            norm: header.radius,
        };
        (header, code)
    }

    fn copy_of(&self, node: u32) -> Encoded {
        Encoded {
            header: *self.header(node),
            signs: self.signs.get(node).to_vec(),
            new_anchor: None,
        }
    }

    /// Estimates the squared distance to a stored vector.
    #[inline(always)]
    fn estimate(&self, from: &Estimator, anchor: u32, code: Code<'_>) -> f32 {
        if anchor == CENTER {
            from.estimate(&*self.kernels, code)
        } else {
            self.estimate_from(&from.floats, anchor, code)
        }
    }

    fn estimate_from(&self, floats: &[f32], anchor: u32, code: Code<'_>) -> f32 {
        let anchor = self.anchors.get(anchor);
        self.kernels.signed_squared_distance(floats, anchor, code) - code.squared_error()
    }

    #[inline(always)]
    fn estimate_between(
        &self,
        from: u32,
        decoded: &mut Vec<f32>,
        anchor: u32,
        to: Code<'_>,
    ) -> f32 {
        let (header, from) = self.code(from);
        if header.anchor == anchor {
            // Similar offsets have similar errors, which would bias the estimate below. Instead,
            // the share of different signs estimates their angle.
            let different = self.kernels.different_signs(from.signs, to.signs);
            let chord = chord(different as f32 / self.zero.len() as f32);
            let radial = from.norm - to.norm;
            return radial * radial + from.norm * to.norm * chord * chord;
        }
        if decoded.is_empty() {
            decoded.extend(self.anchors.get(header.anchor));
            from.add_to(decoded);
        }
        self.estimate_from(decoded, anchor, to) - from.squared_error()
    }
}

/// The distance between unit vectors at an angle of `share * π`. This is a Taylor polynomial,
/// because the standard sine differs between platforms.
#[inline]
fn chord(share: f32) -> f32 {
    let angle = share * std::f32::consts::PI;
    let square = angle * angle;
    angle * (1.0 - square * (1.0 / 24.0 - square * (1.0 / 1920.0)))
}
