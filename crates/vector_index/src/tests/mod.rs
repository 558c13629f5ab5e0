//! Seeded data for the tests.

mod binary;
mod format;
mod kernels;
mod recall;

use crate::{Graph, Options, Similarity, Vector};
use splitmix::Random;

const SIMILARITIES: [Similarity; 3] = [
    Similarity::Cosine,
    Similarity::DotProduct,
    Similarity::Euclidean,
];

/// A random number from a roughly normal distribution with mean 0 and variance 1.
fn normal(random: &mut Random) -> f32 {
    let bytes = random.next().to_le_bytes();
    (bytes.iter().map(|&byte| f32::from(byte)).sum::<f32>() - 1020.0) / 209.0
}

fn normals(random: &mut Random, count: usize) -> Vec<f32> {
    (0..count).map(|_| normal(random)).collect()
}

/// Clustered points of a 12-dimensional subspace, with a little noise.
fn embeddings(seed: u64, count: usize, dimensions: usize) -> Vec<Vec<f32>> {
    let random = &mut Random::new(seed);
    let axes: Vec<_> = (0..dimensions).map(|_| normals(random, 12)).collect();
    let centers: Vec<_> = (0..20).map(|_| normals(random, 12)).collect();
    let mut embedding = || {
        let center = &centers[random.index(centers.len())];
        let point: Vec<f32> = center.iter().map(|value| value + normal(random)).collect();
        let element =
            |axis: &Vec<f32>| crate::score::dot(axis, &point) as f32 / 5.0 + normal(random) / 10.0;
        axes.iter().map(element).collect()
    };
    (0..count).map(|_| embedding()).collect()
}

fn floats(vectors: &[Vec<f32>]) -> Vec<Vector> {
    vectors.iter().cloned().map(Vector::Float32).collect()
}

fn bytes(vectors: &[Vec<f32>]) -> Vec<Vector> {
    let convert = |values: &Vec<f32>| values.iter().map(|value| (value * 50.0) as i8).collect();
    vectors.iter().map(convert).map(Vector::Int8).collect()
}

fn bits(vectors: &[Vec<f32>]) -> Vec<Vector> {
    let pack = |values: &[f32]| {
        values
            .iter()
            .fold(0, |byte, &value| byte << 1 | u8::from(value > 0.0))
    };
    vectors
        .iter()
        .map(|values| Vector::Bits(values.chunks(8).map(pack).collect()))
        .collect()
}

fn options(similarity: Similarity, vector: &Vector) -> Options {
    let dimensions = match vector {
        Vector::Float32(values) => values.len(),
        Vector::Int8(values) => values.len(),
        Vector::Bits(values) => 8 * values.len(),
    };
    Options {
        dimensions,
        similarity,
        max_edges: 12,
        edge_candidates: 48,
    }
}

fn build(similarity: Similarity, vectors: &[Vector]) -> Graph {
    let mut graph = Graph::new(options(similarity, &vectors[0]));
    for (vector, number) in vectors.iter().zip(0..) {
        assert_eq!(graph.insert(graph.prepare(vector)), number);
    }
    graph
}

fn serialized(graph: &Graph) -> Vec<u8> {
    let mut bytes = Vec::new();
    graph.write(&mut bytes).expect("a Vec accepts all writes");
    bytes
}
