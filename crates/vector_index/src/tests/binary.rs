//! One-bit codes, in graphs and as sketches, against brute force.

use super::*;
use crate::score::dot;
use crate::{SketchQuery, Wanted, append_sketch, score, signs};
use Similarity::{Cosine, DotProduct, Euclidean};
use std::cell::Cell;

const DIMENSIONS: usize = 136;
const COUNT: usize = 2000;
const QUERIES: usize = 30;

/// Named sets of `QUERIES` queries, followed by `COUNT` vectors.
fn cases() -> Vec<(&'static str, Similarity, Vec<Vector>)> {
    let random = &mut Random::new(1);
    let plain = embeddings(3, QUERIES + COUNT, DIMENSIONS);
    let noise: Vec<_> = plain.iter().map(|_| normals(random, DIMENSIONS)).collect();
    let table = |element: &dyn Fn(usize, usize) -> f32| -> Vec<Vector> {
        let vector = |row| Vector::Float32((0..DIMENSIONS).map(|i| element(row, i)).collect());
        (0..plain.len()).map(vector).collect()
    };
    let clusters = |count: usize, spread: f32| {
        table(&|row, i| noise[99 + row % count][i] + spread * noise[row][i])
    };
    let stretched = table(&|row, i| plain[row][i] * (2.0 * noise[row][0]).exp());
    let shifted = |offset: f32| table(&|row, i| plain[row][i] + offset);
    let period = |row| if row < QUERIES { row % 5 } else { row / 410 };
    let drifting = table(&|row, i| plain[row][i] + 50.0 * noise[period(row)][i]);
    let plane = table(&|row, i| noise[row][0] * noise[0][i] + noise[row][1] * noise[1][i]);
    let outlier = table(&|row, i| if row == 40 { 1e30 } else { plain[row][i] });
    let copies = table(&|row, i| plain[if row % 2 == 0 { row % 8 } else { row }][i]);
    vec![
        ("plain", Cosine, floats(&plain)),
        ("plain", DotProduct, floats(&plain)),
        ("int8", Euclidean, bytes(&plain)),
        ("int8", DotProduct, bytes(&plain)),
        ("far away", Euclidean, shifted(1e4)),
        ("far away", DotProduct, shifted(100.0)),
        ("narrow cone", Cosine, shifted(100.0)),
        ("loose clusters", Cosine, clusters(5, 0.7)),
        ("tight clusters", Euclidean, clusters(5, 0.001)),
        ("small clusters", Cosine, clusters(30, 0.02)),
        ("drifting", Euclidean, drifting),
        ("plane", Euclidean, plane),
        ("outlier", Euclidean, outlier),
        ("copies", Cosine, copies),
        ("different norms", Euclidean, stretched.clone()),
        ("different norms", DotProduct, stretched),
    ]
}

/// Converts the graph after `converted` vectors, and inserts the rest into a stored copy.
fn build_binary(similarity: Similarity, vectors: &[Vector], converted: usize) -> Graph {
    let mut graph = build(similarity, &vectors[..converted]);
    let bytes = graph.memory_bytes();
    assert!(graph.shrink(&|| false) && graph.memory_bytes() < bytes);
    let mut graph = Graph::read(graph.options, &mut &serialized(&graph)[..]).unwrap();
    assert!(graph.is_binary() && !graph.shrink(&|| false));
    for vector in &vectors[converted..] {
        graph.insert(graph.prepare(vector));
    }
    graph
}

/// Recall@10 in percent, and the mean number of nodes to rescore.
fn recall(graph: &Graph, vectors: &[Vector], queries: &[Vector], scans: bool) -> (usize, usize) {
    let (all, mut hits, mut rescored) = ((0..vectors.len()).collect(), 0, 0);
    for query in queries {
        let score = |vector| score(graph.options.similarity, query, vector);
        let mut exact: Vec<f32> = vectors.iter().map(score).collect();
        exact.sort_by(|a, b| b.total_cmp(a));
        // An overstated count rules out the scan, which would hide a bad graph.
        let count = if scans { 0 } else { usize::MAX };
        let found = graph.search(query, Wanted::for_best(10), 50, &all, count);
        let is_hit = |node: &&u32| score(&vectors[**node as usize]) >= exact[9];
        hits += found.iter().filter(is_hit).take(10).count();
        rescored += found.len();
    }
    (10 * hits / queries.len(), rescored / queries.len())
}

#[test]
fn recall_is_high_after_conversion_insertion_and_compaction() {
    let mut failed = Vec::new();
    for (name, similarity, vectors) in cases() {
        let (queries, vectors) = vectors.split_at(QUERIES);
        let converted = build_binary(similarity, vectors, COUNT);
        let grown = build_binary(similarity, vectors, 256);
        let compacted = grown.compacted(&(800..COUNT).collect(), &|| false).unwrap();
        // Here the best vectors are outliers of different clusters. A graph finds about nine in ten
        // of them with int8 codes as well, so this case checks only the codes.
        let scans = (name, similarity) == ("far away", DotProduct);
        let results = [
            recall(&converted, vectors, queries, scans),
            recall(&grown, vectors, queries, scans),
            recall(&compacted, &vectors[800..], queries, scans),
        ];
        println!("{name} {similarity:?}: {results:?}");
        if results.iter().any(|it| it.0 < 95 || it.1 > COUNT / 5) {
            failed.push(name);
        }
    }
    assert!(failed.is_empty(), "{failed:?}");
}

#[test]
fn sketches_bound_the_scores() {
    for (name, similarity, vectors) in cases() {
        let (queries, vectors) = vectors.split_at(QUERIES);
        let (mut sketches, mut exceeded) = (Vec::new(), 0);
        assert!(vectors.iter().all(|it| append_sketch(it, &mut sketches)));
        for query in queries {
            let bounds = SketchQuery::new(similarity, query).unwrap();
            for (vector, sketch) in vectors.iter().zip(sketches.chunks(sketches.len() / COUNT)) {
                exceeded +=
                    usize::from(score(similarity, query, vector) > bounds.score_bound(sketch));
            }
        }
        assert!(100 * exceeded < QUERIES * COUNT, "{name}: {exceeded}");
    }
}

#[test]
fn the_rotation_keeps_the_norm_and_spreads_a_single_element() {
    for length in [64, 192, 384, 960, 1088, 8192] {
        for position in [0, length / 2, length - 1] {
            let mut values = vec![0.0; length];
            values[position] = 1.0;
            signs::rotate(&mut values);
            assert!((dot(&values, &values) - 1.0).abs() < 1e-5);
            // Normally distributed elements give π / 2 - 1.
            let error = signs::encode(&values, &mut vec![[0; 8]; length / 64]).squared_error();
            assert!(error < 0.85, "{position} of {length}: {error}");
        }
    }
}

#[test]
fn a_stopped_or_useless_conversion_changes_nothing() {
    let data = embeddings(1, 300, DIMENSIONS);
    for vectors in [
        bits(&data),
        floats(&data[..99]),
        floats(&embeddings(1, 300, 64)),
    ] {
        assert!(!build(Euclidean, &vectors).shrink(&|| false));
    }
    let vectors = floats(&data);
    let mut graph = build(Euclidean, &vectors[1..]);
    let (before, insertion) = (serialized(&graph), graph.prepare(&vectors[0]));
    for stop_at in [0, 1, 20] {
        let polls = Cell::new(0);
        assert!(!graph.shrink(&|| polls.replace(polls.get() + 1) == stop_at));
        assert!(serialized(&graph) == before);
    }
    // An insertion may be prepared before a conversion.
    assert!(graph.shrink(&|| false));
    let node = graph.insert(insertion);
    assert_eq!(
        graph.search(&vectors[0], 1, 9, &(0..300).collect(), 300),
        [node]
    );
}

#[test]
fn extreme_values_give_a_graph_that_can_be_stored() {
    let random = &mut Random::new(1);
    let sizes = [0.0, 1e-44, 1e-30, 1.0, 1e20, f32::MAX, f32::NAN];
    for (similarity, usual) in SIMILARITIES.into_iter().cycle().zip(sizes) {
        let vector = |row: usize| {
            let size = *sizes.get(row % 40).unwrap_or(&usual);
            Vector::Float32((0..128).map(|_| size * normal(random)).collect())
        };
        let vectors: Vec<_> = (0..400).map(vector).collect();
        let graph = build_binary(similarity, &vectors, 300);
        let graph = Graph::read(graph.options, &mut &serialized(&graph)[..]).unwrap();
        for query in &vectors[..10] {
            let found = graph.search(query, Wanted::for_best(5), 5, &(0..400).collect(), 400);
            assert!(found.len() >= 5);
        }
    }
}
