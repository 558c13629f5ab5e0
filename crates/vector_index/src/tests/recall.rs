//! Search results against brute force.

use super::*;
use crate::{DIMENSIONS_MAX, Wanted, rescored, score};
use fixedbitset::FixedBitSet;
use std::cell::Cell;

const COUNT: usize = 1500;
const QUERIES: usize = 30;
const CANDIDATES: usize = 50;

struct Model {
    graph: Graph,
    vectors: Vec<Vector>,
    queries: Vec<Vector>,
}

impl Model {
    /// Uses the last `QUERIES` vectors as queries, and builds a graph from the rest.
    fn new(similarity: Similarity, mut vectors: Vec<Vector>) -> Model {
        let queries = vectors.split_off(vectors.len() - QUERIES);
        Model {
            graph: build(similarity, &vectors),
            vectors,
            queries,
        }
    }

    fn all(&self) -> FixedBitSet {
        (0..self.vectors.len()).collect()
    }

    fn compacted(&self, live: &FixedBitSet) -> Model {
        let graph = self.graph.compacted(live, &|| false).expect("not stopped");
        let vectors = live.ones().map(|node| self.vectors[node].clone()).collect();
        // Reading checks the consistency of the edges.
        let graph =
            Graph::read(graph.options, &mut &serialized(&graph)[..]).expect("a valid graph");
        Model {
            graph,
            vectors,
            queries: self.queries.clone(),
        }
    }

    /// Checks recall@10 of the public search, and also of the graph search alone, because at this
    /// size the fallback to a scan would hide a bad graph.
    #[track_caller]
    fn assert_recall(&self, allowed: &FixedBitSet, case: &str) {
        let (graph, wanted, count) = (&self.graph, rescored(10), allowed.count_ones(..));
        let mut hits = [0, 0];
        for query in &self.queries {
            let score = |node: usize| score(graph.options.similarity, query, &self.vectors[node]);
            let mut exact: Vec<f32> = allowed.ones().map(score).collect();
            exact.sort_by(|a, b| b.total_cmp(a));
            exact.truncate(10);
            let public = graph.search(query, wanted, CANDIDATES, allowed, count);
            assert_eq!(public.len(), wanted.min(count), "{case}");
            let probe = &mut graph.vectors.query_probe(query);
            let unaided = graph.search_graph(probe, wanted.into(), CANDIDATES, allowed, usize::MAX);
            for (hits, found) in hits.iter_mut().zip([public, unaided.expect("no limit")]) {
                let set: FixedBitSet = found.iter().map(|&node| node as usize).collect();
                assert!(
                    set.count_ones(..) == found.len() && set.is_subset(allowed),
                    "{case}"
                );
                *hits += set
                    .ones()
                    .filter(|&node| Some(&score(node)) >= exact.last())
                    .take(10)
                    .count();
            }
        }
        let total = QUERIES * count.min(10);
        assert!(
            hits.iter().all(|hits| 100 * hits >= 95 * total),
            "{case}: {hits:?} of {total}"
        );
    }
}

fn sample(seed: u64, count: usize, per_thousand: u64) -> FixedBitSet {
    let mut random = Random::new(seed);
    (0..count)
        .filter(|_| random.chance(per_thousand, 1000))
        .collect()
}

#[test]
fn every_type_and_similarity() {
    let data = embeddings(1, COUNT, 72);
    for similarity in SIMILARITIES {
        for (name, vectors) in [("float32", floats(&data)), ("int8", bytes(&data))] {
            let model = Model::new(similarity, vectors);
            model.assert_recall(&model.all(), &format!("{name} {similarity:?}"));
        }
    }
    let model = Model::new(Similarity::Euclidean, bits(&data));
    model.assert_recall(&model.all(), "bits");
}

#[test]
fn recall_is_high_on_data_that_is_hard_to_quantize() {
    let random = &mut Random::new(2);
    let mut check = |case, similarity, dimensions, change: &dyn Fn(&mut [f32], &mut Random)| {
        let mut data = embeddings(3, COUNT, dimensions);
        data.iter_mut().for_each(|values| change(values, random));
        data[0].fill(0.0);
        let model = Model::new(similarity, floats(&data));
        model.assert_recall(&model.all(), case);
        let half = model.compacted(&sample(4, model.vectors.len(), 500));
        half.assert_recall(&half.all(), case);
    };
    let shift =
        |values: &mut [f32], offset: f32| values.iter_mut().for_each(|value| *value += offset);
    let stretch = |values: &mut [f32], random: &mut Random| {
        let factor = (2.0 * normal(random)).exp();
        values.iter_mut().for_each(|value| *value *= factor);
    };
    check("far away", Similarity::Euclidean, 40, &|values, _| {
        shift(values, 1e4)
    });
    check("narrow cone", Similarity::Cosine, 40, &|values, _| {
        shift(values, 100.0)
    });
    check(
        "one large element",
        Similarity::Euclidean,
        40,
        &|values, _| values[0] = 1e6,
    );
    check(
        "distant clusters",
        Similarity::Euclidean,
        40,
        &|values, random| values[random.index(8)] += 1e4,
    );
    check("coordinates", Similarity::Euclidean, 2, &|values, _| {
        shift(values, 50.0)
    });
    check("different norms", Similarity::Euclidean, 40, &stretch);
    check(
        "different norms, dot product",
        Similarity::DotProduct,
        40,
        &stretch,
    );
}

#[test]
fn filters_and_deletions() {
    let data = embeddings(5, 3 * COUNT, 40);
    let model = Model::new(Similarity::Cosine, floats(&data));
    let count = model.vectors.len();
    let mut cases = Vec::from([900, 500, 100, 10, 1, 0].map(|share| sample(share, count, share)));
    // A filter that correlates with position: half of the queries are far from all allowed nodes.
    cases.push((0..count).filter(|&node| data[node][0] > 0.3).collect());
    cases.push(
        (0..count)
            .filter(|&node| data[node][0].abs() > 0.5)
            .collect(),
    );
    for (i, allowed) in cases.iter().enumerate() {
        model.assert_recall(allowed, &format!("filter {i}"));
        let compacted = model.compacted(allowed);
        compacted.assert_recall(&compacted.all(), &format!("compaction {i}"));
    }
}

#[test]
fn repeated_compaction_and_insertion() {
    let data = floats(&embeddings(6, 4 * COUNT, 40));
    let mut model = Model::new(Similarity::Euclidean, data[..COUNT].to_vec());
    for (more, round) in data[COUNT..].chunks(COUNT / 3).zip(0..) {
        model = model.compacted(&sample(round, model.vectors.len(), 650));
        for vector in more {
            model.graph.insert(model.graph.prepare(vector));
            model.vectors.push(vector.clone());
        }
    }
    model.assert_recall(&model.all(), "after churn");
}

#[test]
fn thousands_of_duplicates() {
    let distinct = embeddings(7, 600, 40);
    let mut data = vec![distinct[0].clone(); 2000];
    for (i, vector) in distinct.iter().enumerate() {
        data.extend([&distinct[i % 3], &distinct[i / 2], vector].map(Vec::clone));
    }
    for vectors in [floats(&data), bytes(&data), bits(&data)] {
        let mut model = Model::new(Similarity::Euclidean, vectors);
        model.queries[0] = model.vectors[0].clone();
        model.assert_recall(&model.all(), "all");
        // Most original nodes are removed, while some of their duplicates remain.
        let live = sample(8, model.vectors.len(), 300);
        model.assert_recall(&live, "filtered");
        let compacted = model.compacted(&live);
        compacted.assert_recall(&compacted.all(), "compacted");
    }
}

#[test]
fn insertions_prepared_in_advance_give_the_same_graph() {
    let vectors = floats(&embeddings(9, 200, 20));
    let mut graph = Graph::new(options(Similarity::Cosine, &vectors[0]));
    for batch in vectors.chunks(50) {
        let insertions: Vec<_> = batch.iter().map(|vector| graph.prepare(vector)).collect();
        for insertion in insertions {
            graph.insert(insertion);
        }
    }
    assert!(serialized(&graph) == serialized(&build(Similarity::Cosine, &vectors)));
}

#[test]
fn compaction_stops_at_any_point() {
    let graph = build(Similarity::Cosine, &floats(&embeddings(10, 60, 20)));
    for live in [sample(1, 60, 700), sample(1, 60, 200)] {
        for stop_at in 1.. {
            let polls = Cell::new(0);
            let result = graph.compacted(&live, &|| polls.replace(polls.get() + 1) + 1 == stop_at);
            assert_eq!(result.is_none(), polls.get() == stop_at);
            if result.is_some() {
                assert!(stop_at > live.count_ones(..));
                break;
            }
        }
    }
}

#[test]
fn the_largest_codes_do_not_overflow() {
    let constant = |value| Vector::Float32(vec![value; DIMENSIONS_MAX]);
    let floats: Vec<_> = (-20..20).map(|value| constant(value as f32)).collect();
    let bytes: Vec<_> = (-128..-88)
        .map(|value| Vector::Int8(vec![value; DIMENSIONS_MAX]))
        .collect();
    for vectors in [floats, bytes] {
        let graph = build(Similarity::Euclidean, &vectors);
        for (vector, node) in vectors.iter().zip(0..) {
            assert_eq!(graph.search(vector, 1, 1, &(0..40).collect(), 40), [node]);
        }
    }
}

#[test]
fn unusable_vectors_and_arguments_do_not_panic() {
    let random = &mut Random::new(11);
    let extremes = [
        0.0,
        -0.0,
        1.0,
        1e-44,
        1e-30,
        1e20,
        f32::MAX,
        f32::MIN,
        f32::NAN,
        f32::INFINITY,
    ];
    let mut element = || extremes[random.index(extremes.len())];
    let mut vectors: Vec<_> = (0..400)
        .map(|_| Vector::Float32(vec![element(), element(), element()]))
        .collect();
    vectors.extend([
        Vector::Float32(vec![]),
        Vector::Float32(vec![1.0; 99]),
        Vector::Int8(vec![1; 3]),
    ]);
    let beyond: FixedBitSet = (0..1000).collect();
    for similarity in SIMILARITIES {
        let empty = Graph::new(options(similarity, &vectors[0]));
        assert_eq!(empty.search(&vectors[0], 5, 5, &beyond, 1000), []);
        let graph = build(similarity, &vectors)
            .compacted(&beyond, &|| false)
            .expect("not stopped");
        let graph =
            Graph::read(graph.options, &mut &serialized(&graph)[..]).expect("a valid graph");
        for query in &vectors[300..402] {
            assert_eq!(graph.search(query, 5, 0, &beyond, 1000).len(), 5);
            assert_eq!(
                graph
                    .search(query, usize::MAX, usize::MAX, &beyond, 0)
                    .len(),
                403
            );
        }
        assert_eq!(graph.search(&vectors[402], 5, 5, &beyond, 1000), []);
    }
}

#[test]
fn copies_of_one_vector_leave_room_for_the_vectors_behind_it() {
    let mut vectors = embeddings(1, 300, 16);
    vectors.extend(vec![vectors[0].clone(); 40]);
    let vectors = floats(&vectors);
    let (graph, query) = (build(Similarity::Euclidean, &vectors), &vectors[0]);
    let (all, wanted) = (FixedBitSet::from_iter(0..340), Wanted::for_best(5));
    let scanned = graph.search(query, wanted, 340, &all, 340);
    let probe = &mut graph.vectors.query_probe(query);
    let searched = graph.search_graph(probe, wanted, CANDIDATES, &all, usize::MAX);
    for found in [scanned, searched.expect("no limit")] {
        let copies = found.iter().filter(|it| **it == 0 || **it >= 300);
        // The original is an anchor, so it is stored in another form than its copies.
        assert!((5..=6).contains(&copies.count()), "{found:?}");
        let oldest = [0, 300, 301, 302, 303];
        assert!(oldest.iter().all(|it| found.contains(it)), "{found:?}");
        assert_eq!(found.len(), rescored(5));
    }
}
