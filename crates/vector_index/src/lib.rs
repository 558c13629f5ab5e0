//! Nearest neighbor search: distance kernels, quantization and an HNSW graph.
//!
//! A [`Graph`] finds approximate neighbors among compressed vectors. The caller asks it for
//! [`Wanted::for_best`] and orders the results by the exact [`score`] of the original vectors.
//! Without a graph, a [`SketchQuery`] shows which vectors are worth scoring.
//!
//! The crate is deterministic: the same insertions give the same graph, bytes and results on every
//! CPU. Nodes cannot be deleted in place: a search takes the set of allowed nodes, and
//! [`Graph::compacted`] makes a copy with only the live ones.
#![forbid(unsafe_code)]

mod binary;
mod compaction;
mod format;
mod graph;
mod kernels;
mod links;
mod rows;
mod scalar;
mod score;
mod search;
mod signs;
mod sketch;
#[cfg(test)]
mod tests;
mod vectors;

pub use graph::{Graph, Insertion};
pub use score::score;
pub use search::Wanted;
pub use sketch::{SketchQuery, append_sketch};

/// The largest supported number of dimensions.
pub const DIMENSIONS_MAX: usize = 8192;

/// How two vectors are compared. Bit vectors always use the Hamming distance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Similarity {
    /// The cosine of the angle.
    Cosine,
    /// The inner product.
    DotProduct,
    /// The Euclidean distance.
    Euclidean,
}

/// A vector of one of the element types of BSON's binary vectors.
#[derive(Clone, Debug, PartialEq)]
pub enum Vector {
    /// Finite numbers.
    Float32(Vec<f32>),
    /// Signed bytes.
    Int8(Vec<i8>),
    /// Eight dimensions per byte. Padding bits must be zero.
    Bits(Vec<u8>),
}

/// The parameters of a [`Graph`]. Values out of range are clamped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// The number of dimensions, from 1 to [`DIMENSIONS_MAX`]; for bit vectors, the number of bits.
    pub dimensions: usize,
    /// The similarity measure by which search results are ranked.
    pub similarity: Similarity,
    /// HNSW's `M`, from 2 to 512: the maximum number of edges per node and level. Level 0 allows
    /// twice as many.
    pub max_edges: usize,
    /// HNSW's `efConstruction`: the number of candidates for the edges of a new node.
    pub edge_candidates: usize,
}

/// How many results to request from [`Graph::search`] so that, despite int8 quantization, they
/// contain the best `limit` by exact score. Only float32 vectors are quantized.
pub fn rescored(limit: usize) -> usize {
    limit.saturating_add(limit / 4).saturating_add(8)
}
