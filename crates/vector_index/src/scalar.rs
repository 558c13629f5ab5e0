//! The vectors of a graph with one byte per dimension (or bit vectors), and distances to them.
//!
//! A numeric vector is stored as `anchor + scale * codes`, with one signed byte per dimension. Int8
//! vectors need no quantization. Cosine similarity is computed as the Euclidean distance between
//! normalized vectors.
//!
//! The anchor is normally the origin, and a distance then takes one integer dot product. Where
//! neighbors are too close for 8-bit quantization to distinguish them (data far from the origin,
//! tight clusters, few dimensions), a vector is stored relative to the anchor of a neighbor, or
//! becomes an anchor itself. An anchor is a float32 vector; distances that involve one use a slower
//! float kernel.

use crate::kernels::{self, Anchored, BLOCK, Block, Kernels, WideBlock};
use crate::rows::Rows;
use crate::score::dot;
use crate::vectors::{Kind, Measure, padded_floats};
use crate::{Options, Similarity, Vector};

/// The anchor id that stands for the origin (the zero vector), which is not stored.
pub(crate) const ORIGIN: u32 = u32::MAX;
/// The number of initial vectors that become anchors, because the typical distance between
/// neighbors is not known yet.
const FIRST_ANCHORS: u32 = 16;
/// Beyond an initial allowance, at most one anchor is created per this many vectors. This limits
/// the anchors' memory to a quarter of the codes' memory.
const VECTORS_PER_ANCHOR_MIN: u32 = 16;

/// Keeps relative distances from a zero vector finite.
pub(crate) const NORM_MIN: f64 = 1e-18;

#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Header {
    pub scale: f32,
    /// The Euclidean norm of the vector that the anchor, scale and codes describe.
    pub norm: f32,
    pub anchor: u32,
    /// A hash of the float32 vector. It distinguishes true duplicates from different vectors that
    /// quantize to the same codes.
    pub fingerprint: u32,
}

impl Header {
    const ZERO: Header = Header {
        scale: 0.0,
        norm: 0.0,
        anchor: ORIGIN,
        fingerprint: 0,
    };

    #[inline]
    fn decode(&self, anchor: f32, code: u8) -> f32 {
        (anchor + self.scale * f32::from(code as i8)).clamp(f32::MIN, f32::MAX)
    }
}

/// A vector in its stored form.
pub(crate) struct Encoded {
    pub header: Header,
    pub codes: Vec<Block>,
    /// Set if the vector itself becomes a new anchor, whose id is already in `header`.
    pub new_anchor: Option<Vec<f32>>,
}

/// A query or stored vector, prepared for computing its distances to stored vectors.
#[derive(Default)]
pub(crate) struct Probe {
    measure: Measure,
    scale: f64,
    norm: f64,
    wide: Vec<WideBlock>,
    bits: Vec<Block>,
    /// The float32 form, for distances to anchored vectors. If `scale * wide` is exact, it is
    /// filled lazily.
    floats: Vec<f32>,
}

pub(crate) struct Scalar {
    pub kind: Kind,
    pub headers: Rows<Header>,
    pub codes: Rows<Block>,
    pub anchors: Rows<f32>,
    pub kernels: Box<dyn Kernels>,
    dimensions: usize,
    pub similarity: Similarity,
}

impl Scalar {
    pub fn new(options: &Options, kind: Kind) -> Scalar {
        let dimensions = options.dimensions;
        let bytes = if kind == Kind::Bits {
            dimensions.div_ceil(8)
        } else {
            dimensions
        };
        Scalar {
            kind,
            headers: Rows::new(1),
            codes: Rows::new(bytes.div_ceil(BLOCK)),
            anchors: Rows::new(bytes.next_multiple_of(BLOCK)),
            kernels: kernels::for_level(fearless_simd::Level::new()),
            dimensions,
            similarity: options.similarity,
        }
    }

    pub fn memory_bytes(&self) -> usize {
        self.headers.memory_bytes() + self.codes.memory_bytes() + self.anchors.memory_bytes()
    }

    #[inline]
    pub fn header(&self, node: u32) -> &Header {
        &self.headers.get(node)[0]
    }

    pub fn push(&mut self, header: Header, codes: &[Block]) {
        self.headers.push(header);
        self.codes.push(Block::ZERO).copy_from_slice(codes);
    }

    /// A copy with only `nodes` and their anchors.
    pub fn subset(&self, options: &Options, nodes: impl Iterator<Item = u32>) -> Scalar {
        let mut new = Scalar::new(options, self.kind);
        let mut anchors = vec![None; self.anchors.len() as usize];
        for node in nodes {
            let mut header = *self.header(node);
            if header.anchor != ORIGIN {
                header.anchor = *anchors[header.anchor as usize].get_or_insert_with(|| {
                    (new.anchors.push(0.0)).copy_from_slice(self.anchors.get(header.anchor));
                    new.anchors.len() - 1
                });
            }
            new.push(header, self.codes.get(node));
        }
        new
    }

    /// The numeric vector that `node` is stored as, with its padding.
    pub fn decode(&self, node: u32) -> Vec<f32> {
        let header = self.header(node);
        let mut floats = match header.anchor {
            ORIGIN => vec![0.0; self.anchors.width()],
            anchor => self.anchors.get(anchor).to_vec(),
        };
        for (floats, codes) in floats.chunks_mut(BLOCK).zip(self.codes.get(node)) {
            for (value, &code) in floats.iter_mut().zip(&codes.0) {
                *value = header.decode(*value, code);
            }
        }
        floats
    }

    /// One element of [`Scalar::decode`].
    pub fn element(&self, node: u32, i: usize) -> f32 {
        let header = self.header(node);
        let anchor = match header.anchor {
            ORIGIN => 0.0,
            anchor => self.anchors.get(anchor)[i],
        };
        header.decode(anchor, self.codes.get(node)[i / BLOCK].0[i % BLOCK])
    }

    pub fn probe(&self, vector: &Vector, measure: Measure) -> Probe {
        let mut probe = Probe {
            measure,
            ..Probe::default()
        };
        match vector {
            Vector::Float32(_) if self.kind == Kind::Float32 => {
                self.load_floats(vector, &mut probe)
            }
            _ => {
                let Encoded { header, codes, .. } = self.encode_exactly(vector);
                self.load_codes(&header, &codes, &mut probe);
            }
        }
        probe
    }

    /// Loads the stored vector of `node` into `probe`.
    pub fn load(&self, node: u32, probe: &mut Probe) {
        self.load_codes(self.header(node), self.codes.get(node), probe);
    }

    #[inline(always)]
    pub fn prefetch(&self, node: u32) {
        kernels::prefetch(self.codes.get(node));
        kernels::prefetch(self.headers.get(node));
    }

    /// The distance from `probe` to `node`. Lower is nearer, and it is never NaN.
    #[inline(always)]
    pub fn distance(&self, probe: &mut Probe, node: u32) -> f32 {
        let codes = self.codes.get(node);
        if self.kind == Kind::Bits {
            return self.kernels.hamming(&probe.bits, codes) as f32;
        }
        let header = self.header(node);
        let norm = f64::from(header.norm);
        let distance = if header.anchor == ORIGIN {
            let dot = probe.scale
                * f64::from(header.scale)
                * f64::from(self.kernels.dot(&probe.wide, codes));
            match probe.measure {
                Measure::NegatedDotProduct => -dot,
                _ => probe.norm * probe.norm + norm * norm - 2.0 * dot,
            }
        } else {
            f64::from(self.anchored_distance(probe, header, codes))
        };
        match probe.measure {
            Measure::RelativeDistance if self.similarity != Similarity::Cosine => {
                (distance / (probe.norm.max(NORM_MIN) * norm.max(NORM_MIN))) as f32
            }
            _ => distance as f32,
        }
    }

    /// Encodes `vector`, given its probe and its nearest nodes in order.
    pub fn encode(&self, vector: &Vector, probe: &mut Probe, nearest: &[u32]) -> Encoded {
        if self.kind != Kind::Float32 || probe.scale == 0.0 {
            return self.encode_exactly(vector);
        }
        // A duplicate gets the anchor of its original, and thus the same codes.
        let fingerprint = fingerprint(&probe.floats);
        let headers = || nearest.iter().map(|&node| self.header(node));
        if let Some(original) = headers().find(|header| header.fingerprint == fingerprint) {
            return self.quantize(&probe.floats, original.anchor, fingerprint).0;
        }

        // The quantization error must be small relative to the distance to the second-nearest
        // neighbor; a single near-duplicate is left for exact rescoring to resolve. The bound is
        // tighter with few dimensions, where errors do not average out.
        probe.measure = Measure::SquaredDistance;
        let spacing = match nearest.get(1) {
            Some(&node) if self.headers.len() >= FIRST_ANCHORS => self.distance(probe, node),
            _ => 0.0,
        };
        let error_max = f64::from(spacing) / (32.0 + 4096.0 / self.dimensions as f64);
        let (mut best, mut error) = self.quantize(&probe.floats, ORIGIN, fingerprint);
        for header in headers().filter(|header| header.anchor != ORIGIN) {
            if error > error_max && header.anchor != best.header.anchor {
                let other = self.quantize(&probe.floats, header.anchor, fingerprint);
                if other.1 < error {
                    (best, error) = other;
                }
            }
        }
        let anchors_max = 8 * FIRST_ANCHORS + self.headers.len() / VECTORS_PER_ANCHOR_MIN;
        if error <= error_max || self.anchors.len() >= anchors_max {
            return best;
        }
        Encoded {
            header: Header {
                norm: saturate(probe.norm),
                anchor: self.anchors.len(),
                fingerprint,
                ..Header::ZERO
            },
            codes: vec![Block::ZERO; self.codes.width()],
            new_anchor: Some(probe.floats.clone()),
        }
    }

    /// Whether `node` is stored with exactly this header and these codes.
    pub fn is_stored_as(&self, node: u32, header: &Header, codes: &[Block]) -> bool {
        self.header(node) == header && self.codes.get(node) == codes
    }

    /// Encodes int8 and bit vectors. Any other vector becomes the zero vector.
    fn encode_exactly(&self, vector: &Vector) -> Encoded {
        let mut codes = vec![Block::ZERO; self.codes.width()];
        let bytes = codes.iter_mut().flat_map(|block| &mut block.0);
        let mut squares = 0;
        match (self.kind, vector) {
            (Kind::Bits, Vector::Bits(values)) => {
                bytes.zip(values).for_each(|(byte, &value)| *byte = value)
            }
            (Kind::Int8, Vector::Int8(values)) => {
                for (byte, &value) in bytes.zip(values) {
                    *byte = value as u8;
                    squares += i32::from(value).pow(2);
                }
            }
            _ => {}
        }
        let norm = f64::from(squares).sqrt() as f32;
        let (scale, norm) = match self.similarity {
            // A zero vector also gets the norm 1, which makes it orthogonal to all others.
            Similarity::Cosine => (norm.max(1.0).recip(), 1.0),
            _ => (1.0, norm),
        };
        let header = Header {
            scale,
            norm,
            ..Header::ZERO
        };
        Encoded {
            header,
            codes,
            new_anchor: None,
        }
    }

    /// Quantizes `floats` relative to `anchor`. Returns the encoding and its squared error.
    fn quantize(&self, floats: &[f32], anchor: u32, fingerprint: u32) -> (Encoded, f64) {
        let mut offsets = floats.to_vec();
        if anchor != ORIGIN {
            for (offset, anchor) in offsets.iter_mut().zip(self.anchors.get(anchor)) {
                *offset = (*offset - anchor).clamp(f32::MIN, f32::MAX);
            }
        }
        let (scale, wide, norm) = round(&offsets, 127);
        // With an anchor, the norm only scales relative distances, and need not match the codes.
        let norm = if anchor == ORIGIN {
            norm
        } else {
            dot(floats, floats).sqrt()
        };
        let rounded = wide.iter().flat_map(|block| &block.0);
        for (offset, &code) in offsets.iter_mut().zip(rounded) {
            *offset -= scale * f32::from(code);
        }
        let header = Header {
            scale,
            norm: saturate(norm),
            anchor,
            fingerprint,
        };
        let codes = wide
            .iter()
            .map(|block| Block(block.0.map(|code| code as u8)))
            .collect();
        (
            Encoded {
                header,
                codes,
                new_anchor: None,
            },
            dot(&offsets, &offsets),
        )
    }

    fn load_floats(&self, vector: &Vector, probe: &mut Probe) {
        let normalizes = self.similarity == Similarity::Cosine;
        probe.floats = padded_floats(vector, self.anchors.width(), normalizes);
        self.round_floats(probe);
        if self.similarity == Similarity::Cosine && probe.scale == 0.0 {
            probe.norm = 1.0;
        }
    }

    fn load_codes(&self, header: &Header, codes: &[Block], probe: &mut Probe) {
        probe.floats.clear();
        if self.kind == Kind::Bits {
            codes.clone_into(&mut probe.bits);
        } else if header.anchor == ORIGIN {
            probe.wide.resize(codes.len(), WideBlock([0; BLOCK]));
            self.kernels.widen(codes, &mut probe.wide);
            (probe.scale, probe.norm) = (f64::from(header.scale), f64::from(header.norm));
        } else {
            for (anchor, codes) in self.anchors.get(header.anchor).chunks(BLOCK).zip(codes) {
                let values = anchor
                    .iter()
                    .zip(&codes.0)
                    .map(|(&anchor, &code)| header.decode(anchor, code));
                probe.floats.extend(values);
            }
            self.round_floats(probe);
        }
    }

    /// Quantizes the probe's floats as finely as possible without overflowing an `i32` dot product,
    /// which leaves at least 12 bits.
    fn round_floats(&self, probe: &mut Probe) {
        let code_max = (i32::MAX as usize / (128 * probe.floats.len())).min(i16::MAX as usize);
        let (scale, wide, norm) = round(&probe.floats, code_max as i16);
        (probe.scale, probe.wide, probe.norm) = (f64::from(scale), wide, norm);
    }

    #[inline(never)]
    fn anchored_distance(&self, probe: &mut Probe, header: &Header, codes: &[Block]) -> f32 {
        if probe.floats.is_empty() {
            let scale = probe.scale as f32;
            for block in &probe.wide {
                probe
                    .floats
                    .extend(block.0.iter().map(|&code| scale * f32::from(code)));
            }
        }
        let stored = Anchored {
            anchor: self.anchors.get(header.anchor),
            scale: header.scale,
            codes,
        };
        let distance = if probe.measure == Measure::NegatedDotProduct {
            -self.kernels.anchored_dot(&probe.floats, stored)
        } else {
            self.kernels
                .anchored_squared_distance(&probe.floats, stored)
        };
        // Overflow can produce a NaN, whose sign depends on the CPU and would make the order
        // nondeterministic.
        if distance.is_nan() {
            f32::INFINITY
        } else {
            distance
        }
    }
}

/// Rounds finite `values` to multiples of a scale. Returns the scale, the multipliers (at most
/// `code_max` in magnitude) and the norm of the rounded vector.
fn round(values: &[f32], code_max: i16) -> (f32, Vec<WideBlock>, f64) {
    // Adding this constant leaves the nearest integer in the float's low bits. Unlike `f32::round`,
    // the addition can be vectorized.
    const ROUNDER: f32 = (3 << 22) as f32;
    // Non-negative floats sort like their bit patterns, so an integer maximum suffices.
    let largest = values
        .iter()
        .map(|value| value.abs().to_bits() as i32)
        .fold(0, i32::max);
    let scale = f32::from_bits(largest as u32) / f32::from(code_max);
    let (scale, factor) = if scale.is_normal() {
        (scale, scale.recip())
    } else {
        (0.0, 0.0)
    };
    let mut wide = vec![WideBlock([0; BLOCK]); values.len() / BLOCK];
    let mut squares = 0;
    for (block, values) in wide.iter_mut().zip(values.as_chunks::<BLOCK>().0) {
        for (code, value) in block.0.iter_mut().zip(values) {
            *code = (value * factor + ROUNDER).to_bits() as i16;
        }
        squares += block
            .0
            .iter()
            .map(|&code| u64::from((i32::from(code) * i32::from(code)) as u32))
            .sum::<u64>();
    }
    (scale, wide, f64::from(scale) * (squares as f64).sqrt())
}

fn saturate(norm: f64) -> f32 {
    (norm as f32).min(f32::MAX)
}

pub(crate) fn fingerprint(values: &[f32]) -> u32 {
    let terms = values
        .iter()
        .zip(0u64..)
        .map(|(value, i)| splitmix::mix64(i << 32 | u64::from(value.to_bits())));
    terms.fold(0, u64::wrapping_add) as u32
}
