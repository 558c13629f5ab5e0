//! Tests of graph serialization.

use super::*;
use std::io::ErrorKind;

#[test]
fn inserts_into_a_deserialized_graph_give_the_same_graph() {
    let mut data = embeddings(1, 300, 70);
    data.extend_from_within(100..200);
    data.extend_from_within(50..150);
    for vectors in [floats(&data), bytes(&data), bits(&data)] {
        let graph = build(Similarity::Euclidean, &vectors[..400]);
        let bytes = [serialized(&graph), b"rest".to_vec()].concat();
        let mut input = &bytes[..];
        let mut copy = Graph::read(graph.options, &mut input).expect("a valid graph");
        assert_eq!(input, b"rest");
        assert_eq!(copy.memory_bytes(), graph.memory_bytes());
        for vector in &vectors[400..] {
            copy.insert(copy.prepare(vector));
        }
        assert!(serialized(&copy) == serialized(&build(Similarity::Euclidean, &vectors)));
    }
}

#[test]
fn other_options_are_rejected() {
    let options = options(Similarity::Cosine, &Vector::Int8(vec![0; 3]));
    let bytes = serialized(&Graph::new(options));
    let error = |options| {
        Graph::read(options, &mut &bytes[..])
            .err()
            .map(|error| error.kind())
    };
    assert_eq!(error(options), None);
    for other in [
        Options {
            dimensions: 4,
            ..options
        },
        Options {
            max_edges: 5,
            ..options
        },
        Options {
            similarity: Similarity::Euclidean,
            ..options
        },
    ] {
        assert_eq!(error(other), Some(ErrorKind::InvalidData));
    }
}

#[test]
fn corrupt_input_gives_an_error_or_a_usable_graph() {
    let mut vectors = floats(&embeddings(2, 40, 20));
    vectors.extend_from_within(20..24);
    corrupt_words(&build(Similarity::Euclidean, &vectors), &vectors);

    let vectors = floats(&embeddings(2, 256, 128));
    let mut graph = build(Similarity::DotProduct, &vectors);
    assert!(graph.shrink(&|| false));
    let graph = graph.compacted(&(0..44).collect(), &|| false).unwrap();
    corrupt_words(&graph, &vectors);
}

fn corrupt_words(graph: &Graph, vectors: &[Vector]) {
    let bytes = serialized(graph);
    let mut rejected = 0;
    // Corrupt every word of the header, and a sample of the remaining words.
    for offset in (0..24).step_by(4).chain((24..bytes.len()).step_by(20)) {
        let error = Graph::read(graph.options, &mut &bytes[..offset]).err();
        assert_eq!(
            error.map(|error| error.kind()),
            Some(ErrorKind::UnexpectedEof)
        );
        for word in [0, 2, 41, u32::MAX] {
            let mut corrupt = bytes.clone();
            corrupt[offset..][..4].copy_from_slice(&word.to_le_bytes());
            let Ok(mut graph) = Graph::read(graph.options, &mut &corrupt[..]) else {
                rejected += 1;
                continue;
            };
            let node = graph.insert(graph.prepare(&vectors[30])) as usize;
            let live = (0..=node).step_by(2).collect();
            graph.search(&vectors[0], 1, 1, &live, 1000);
            let compacted = graph.compacted(&live, &|| false).expect("not stopped");
            assert_eq!(compacted.len() as usize, node / 2 + 1);
        }
    }
    assert!(rejected > 100, "only {rejected} rejected");
}
