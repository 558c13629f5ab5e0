//! Measures the build time, recall@10 and search time of a graph, in CPU time of one thread.
//!
//! ```text
//! recall BASE QUERIES DIMENSIONS [cosine|dotProduct|euclidean [CANDIDATES,...]]
//! ```
//!
//! The files hold little-endian float32 vectors without a header. The output has one JSON line for
//! the build and one per candidate count. Search times include rescoring, from vectors in memory.

use fixedbitset::FixedBitSet;
use rustix::time::{ClockId, clock_gettime};
use std::error::Error;
use vector_index::{Graph, Options, Similarity, Vector, rescored, score};

const USAGE: &str = "usage: recall BASE QUERIES DIMENSIONS [SIMILARITY [CANDIDATES,...]]";
const LIMIT: usize = 10;

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [base, queries, dimensions, rest @ ..] = &arguments[..] else {
        return Err(USAGE.into());
    };
    let dimensions = dimensions.parse()?;
    let similarity = match rest.first().map(String::as_str) {
        None | Some("cosine") => Similarity::Cosine,
        Some("dotProduct") => Similarity::DotProduct,
        Some("euclidean") => Similarity::Euclidean,
        Some(_) => return Err(USAGE.into()),
    };
    let counts = rest
        .get(1)
        .map_or("20,50,100,200,400", String::as_str)
        .split(',');
    let counts = counts.map(str::parse).collect::<Result<Vec<usize>, _>>()?;
    let (base, queries) = (read(base, dimensions)?, read(queries, dimensions)?);

    let mut graph = Graph::new(Options {
        dimensions,
        similarity,
        max_edges: 16,
        edge_candidates: 100,
    });
    let start = cpu_seconds();
    for vector in &base {
        graph.insert(graph.prepare(vector));
    }
    let (seconds, vectors, bytes) = (cpu_seconds() - start, base.len(), graph.memory_bytes());
    println!(
        r#"{{"vectors": {vectors}, "build_cpu_seconds": {seconds:.3}, "memory_bytes": {bytes}}}"#
    );

    let best_scores = |query: &Vector, nodes: &[u32]| {
        let mut scores: Vec<f32> = nodes
            .iter()
            .map(|&node| score(similarity, query, &base[node as usize]))
            .collect();
        scores.sort_unstable_by(|a, b| b.total_cmp(a));
        scores[..LIMIT.min(scores.len())].to_vec()
    };
    let nodes: Vec<u32> = (0..graph.len()).collect();
    let exact: Vec<_> = queries
        .iter()
        .map(|query| best_scores(query, &nodes))
        .collect();
    let allowed: FixedBitSet = (0..vectors).collect();
    for candidates in counts {
        let start = cpu_seconds();
        let search = |query| {
            best_scores(
                query,
                &graph.search(query, rescored(LIMIT), candidates, &allowed, vectors),
            )
        };
        let found: Vec<_> = queries.iter().map(search).collect();
        let microseconds = (cpu_seconds() - start) * 1e6 / queries.len() as f64;
        // Compare scores rather than nodes, so that any of several tied nodes counts as a hit.
        let hits = found.iter().zip(&exact).map(|(found, exact)| {
            found
                .iter()
                .filter(|&score| Some(score) >= exact.last())
                .count()
        });
        let recall = hits.sum::<usize>() as f64 / exact.iter().map(Vec::len).sum::<usize>() as f64;
        println!(
            r#"{{"candidates": {candidates}, "recall_at_10": {recall:.4}, "query_cpu_microseconds": {microseconds:.1}}}"#
        );
    }
    Ok(())
}

fn read(path: &str, dimensions: usize) -> Result<Vec<Vector>, Box<dyn Error>> {
    let bytes = std::fs::read(path).map_err(|error| format!("{path}: {error}"))?;
    if bytes.is_empty() || !bytes.len().is_multiple_of(4 * dimensions) {
        return Err(format!("{path} does not hold vectors of {dimensions} dimensions").into());
    }
    let vector = |bytes: &[u8]| {
        Vector::Float32(
            bytes
                .as_chunks()
                .0
                .iter()
                .map(|&bytes| f32::from_le_bytes(bytes))
                .collect(),
        )
    };
    Ok(bytes.chunks(4 * dimensions).map(vector).collect())
}

fn cpu_seconds() -> f64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}
