//! The compressed vectors of a graph, in either of their two forms.

use crate::binary::{self, Binary};
use crate::scalar::{self, Scalar};
use crate::score::dot;
use crate::search::Near;
use crate::{Options, Similarity, Vector};

/// The number of nearest neighbors examined to choose the anchor of an int8 code, or to detect that
/// it is a duplicate.
const NEAREST_EXAMINED: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Kind {
    Float32,
    Int8,
    Bits,
}

impl Kind {
    pub fn of(vector: &Vector) -> Kind {
        match vector {
            Vector::Float32(_) => Kind::Float32,
            Vector::Int8(_) => Kind::Int8,
            Vector::Bits(_) => Kind::Bits,
        }
    }
}

/// The distance function of a probe. Lower is nearer.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum Measure {
    SquaredDistance,
    NegatedDotProduct,
    /// The squared distance divided by both norms, used to choose edges. With the plain distance,
    /// short vectors would become the neighbors of all others (with the dot product, long ones),
    /// leaving the rest unreachable. Vectors of similar norm are ordered as by the plain distance.
    #[default]
    RelativeDistance,
}

pub(crate) enum Vectors {
    Scalar(Scalar),
    Binary(Binary),
}

/// A vector in its stored form.
pub(crate) enum Encoded {
    Scalar(scalar::Encoded),
    Binary(binary::Encoded),
}

/// A query or stored vector, prepared for computing distances. Each form uses only its own part.
#[derive(Default)]
pub(crate) struct Probe {
    pub scalar: scalar::Probe,
    pub binary: binary::Probe,
}

impl Vectors {
    pub fn new(options: &Options, kind: Kind) -> Vectors {
        Vectors::Scalar(Scalar::new(options, kind))
    }

    pub fn kind(&self) -> Kind {
        match self {
            Vectors::Scalar(it) => it.kind,
            Vectors::Binary(it) => it.kind,
        }
    }

    pub fn memory_bytes(&self) -> usize {
        match self {
            Vectors::Scalar(it) => it.memory_bytes(),
            Vectors::Binary(it) => it.memory_bytes(),
        }
    }

    pub fn fingerprint(&self, node: u32) -> u32 {
        match self {
            Vectors::Scalar(it) => it.header(node).fingerprint,
            Vectors::Binary(it) => it.header(node).fingerprint,
        }
    }

    /// A probe that orders nodes by the graph's similarity.
    pub fn query_probe(&self, vector: &Vector) -> Probe {
        let (Vectors::Scalar(Scalar { similarity, .. })
        | Vectors::Binary(Binary { similarity, .. })) = self;
        let measure = match similarity {
            Similarity::DotProduct => Measure::NegatedDotProduct,
            Similarity::Cosine | Similarity::Euclidean => Measure::SquaredDistance,
        };
        self.probe(vector, measure)
    }

    pub fn probe(&self, vector: &Vector, measure: Measure) -> Probe {
        let mut probe = Probe::default();
        match self {
            Vectors::Scalar(it) => probe.scalar = it.probe(vector, measure),
            Vectors::Binary(it) => probe.binary = it.probe(vector, measure),
        }
        probe
    }

    /// Loads the stored vector of `node` into `probe`.
    pub fn load(&self, node: u32, probe: &mut Probe) {
        match self {
            Vectors::Scalar(it) => it.load(node, &mut probe.scalar),
            Vectors::Binary(it) => it.load(node, &mut probe.binary),
        }
    }

    /// The distance from `probe` to `node`. Lower is nearer, and it is never NaN.
    #[inline(always)]
    pub fn distance(&self, probe: &mut Probe, node: u32) -> f32 {
        match self {
            Vectors::Scalar(it) => it.distance(&mut probe.scalar, node),
            Vectors::Binary(it) => it.distance(&mut probe.binary, node),
        }
    }

    /// Encodes `vector`, given its probe and its nearest nodes in order. Also returns the node that
    /// it is a duplicate of.
    pub fn encode(
        &self,
        vector: &Vector,
        probe: &mut Probe,
        nearest: &[Near],
    ) -> (Encoded, Option<u32>) {
        let nearest = nearest.iter().map(|near| near.node());
        match self {
            Vectors::Scalar(it) => {
                let nearest: Vec<u32> = nearest.take(NEAREST_EXAMINED).collect();
                let encoded = it.encode(vector, &mut probe.scalar, &nearest);
                let is_original =
                    |&node: &u32| it.is_stored_as(node, &encoded.header, &encoded.codes);
                let original = nearest.into_iter().find(is_original);
                (Encoded::Scalar(encoded), original)
            }
            Vectors::Binary(it) => {
                let (encoded, original) = it.encode(&probe.binary, &Vec::from_iter(nearest));
                (Encoded::Binary(encoded), original)
            }
        }
    }

    /// Stores the next vector. Returns false if it was encoded in the other form.
    pub fn push(&mut self, encoded: &Encoded) -> bool {
        match (self, encoded) {
            (Vectors::Scalar(it), Encoded::Scalar(encoded)) => {
                if let Some(anchor) = &encoded.new_anchor {
                    it.anchors.push(0.0).copy_from_slice(anchor);
                }
                it.push(encoded.header, &encoded.codes);
            }
            (Vectors::Binary(it), Encoded::Binary(encoded)) => it.push(encoded),
            _ => return false,
        }
        true
    }

    /// A copy with only `nodes`, whose encoding stays the same.
    pub fn subset(&self, options: &Options, nodes: impl Iterator<Item = u32>) -> Vectors {
        match self {
            Vectors::Scalar(it) => Vectors::Scalar(it.subset(options, nodes)),
            Vectors::Binary(it) => Vectors::Binary(it.subset(nodes)),
        }
    }
}

/// The first `width` elements of a numeric vector. Those that are missing or not finite become 0.
pub(crate) fn padded_floats(vector: &Vector, width: usize, normalizes: bool) -> Vec<f32> {
    let mut floats = Vec::with_capacity(width);
    // Adding 0 turns -0 into 0, so that equal vectors have equal fingerprints.
    let finite = |&value: &f32| if value.is_finite() { value + 0.0 } else { 0.0 };
    match vector {
        Vector::Float32(values) => floats.extend(values.iter().map(finite)),
        Vector::Int8(values) => floats.extend(values.iter().map(|&value| f32::from(value))),
        Vector::Bits(_) => {}
    }
    floats.resize(width, 0.0);
    if normalizes {
        let norm = dot(&floats, &floats).sqrt();
        let factor = if norm > 0.0 { norm.recip() } else { 0.0 };
        for value in &mut floats {
            *value = (f64::from(*value) * factor) as f32;
        }
    }
    floats
}
