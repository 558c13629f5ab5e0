//! Kernels and scores against scalar references, at every SIMD level of this machine.

use super::*;
use crate::kernels::{Anchored, BLOCK, Block, WideBlock, for_level};
use crate::score::{score, score_at};
use crate::vectors::Vectors;
use fearless_simd::Level;

fn levels() -> Vec<Level> {
    #[cfg(target_arch = "x86_64")]
    let lower = [
        Level::new().as_sse4_2().map(Level::Sse4_2),
        Level::new().as_avx2().map(Level::Avx2),
    ];
    #[cfg(not(target_arch = "x86_64"))]
    let lower = [None];
    [Level::baseline(), Level::new()]
        .into_iter()
        .chain(lower.into_iter().flatten())
        .collect()
}

fn set_level(graph: &mut Graph, level: Level) {
    match &mut graph.vectors {
        Vectors::Scalar(it) => it.kernels = for_level(level),
        Vectors::Binary(it) => it.kernels = for_level(level),
    }
}

#[test]
fn binary_graphs_are_the_same_at_every_simd_level() {
    let mut data = embeddings(2, 400, 136);
    data.iter_mut().step_by(3).for_each(|it| it[0] += 100.0);
    let (vectors, mut first) = (floats(&data), None);
    for level in levels() {
        let mut graph = build(Similarity::Euclidean, &vectors[..300]);
        assert!(graph.shrink(&|| false));
        set_level(&mut graph, level);
        for vector in &vectors[300..] {
            graph.insert(graph.prepare(vector));
        }
        let bytes = serialized(&graph);
        assert!(*first.get_or_insert(bytes.clone()) == bytes, "{level:?}");
    }
}

#[test]
fn kernels_match_scalar_code_and_each_other() {
    let random = &mut Random::new(1);
    for count in [1, 2, 3, 6, 25, 128] {
        let mut blocks = || -> Vec<Block> {
            (0..count)
                .map(|_| Block([0; BLOCK].map(|_| random.next() as u8)))
                .collect()
        };
        let (a, b) = (blocks(), blocks());
        let (floats, anchor) = (
            normals(random, count * BLOCK),
            normals(random, count * BLOCK),
        );
        let code = |blocks: &[Block], i: usize| blocks[i / BLOCK].0[i % BLOCK] as i8;
        let all = || 0..count * BLOCK;
        let dot: i32 = all()
            .map(|i| i32::from(code(&a, i)) * i32::from(code(&b, i)))
            .sum();
        let hamming: u32 = all()
            .map(|i| (code(&a, i) ^ code(&b, i)).count_ones())
            .sum();
        let decoded = |i: usize| anchor[i] + 0.01 * f32::from(code(&b, i));
        let float_dot: f32 = all().map(|i| floats[i] * decoded(i)).sum();
        let distance: f32 = all().map(|i| (floats[i] - decoded(i)).powi(2)).sum();

        let mut first = None;
        for kernels in levels().into_iter().map(for_level) {
            let mut wide = vec![WideBlock([0; BLOCK]); count];
            kernels.widen(&a, &mut wide);
            assert_eq!(kernels.dot(&wide, &b), dot);
            assert_eq!(kernels.hamming(&a, &b), hamming);
            let stored = Anchored {
                anchor: &anchor,
                scale: 0.01,
                codes: &b,
            };
            let sums = (
                kernels.anchored_dot(&floats, stored),
                kernels.anchored_squared_distance(&floats, stored),
            );
            assert!((sums.0 - float_dot).abs() < 0.01 && (sums.1 / distance - 1.0).abs() < 1e-4);
            assert_eq!(sums, *first.get_or_insert(sums));
        }
    }
}

#[test]
fn graphs_and_scores_are_the_same_at_every_simd_level() {
    let data = embeddings(2, 150, 72);
    for similarity in SIMILARITIES {
        for vectors in [floats(&data), bytes(&data), bits(&data)] {
            let expected = serialized(&build(similarity, &vectors));
            for level in levels() {
                let mut graph = build(similarity, &vectors[..1]);
                set_level(&mut graph, level);
                for vector in &vectors[1..] {
                    graph.insert(graph.prepare(vector));
                    assert_eq!(
                        score_at(level, similarity, vector, &vectors[0]),
                        score(similarity, vector, &vectors[0])
                    );
                }
                assert!(
                    serialized(&graph) == expected,
                    "{similarity:?} at {level:?}"
                );
            }
        }
    }
}

#[test]
fn scores_follow_their_formulas() {
    use Similarity::{Cosine, DotProduct, Euclidean};
    let float = |values: &[f32]| Vector::Float32(values.to_vec());
    let int8 = |values: &[i8]| Vector::Int8(values.to_vec());
    let ramp: Vec<f32> = (0..37).map(|i| i as f32).collect();
    for (similarity, a, b, expected) in [
        (Cosine, float(&[3.0, 4.0]), float(&[2.0, 0.0]), 0.8),
        (Cosine, float(&[3e30, 4e30]), float(&[1e-40, 0.0]), 0.8),
        (Cosine, float(&[0.0, 0.0]), float(&[2.0, 0.0]), 0.5),
        (Cosine, int8(&[-3, 4]), int8(&[2, 0]), 0.2),
        (DotProduct, float(&ramp), float(&[1.0; 37]), 333.5),
        (DotProduct, float(&[-2.0]), float(&[1.0]), 0.0),
        (DotProduct, float(&[f32::MAX]), float(&[f32::MAX]), f32::MAX),
        (DotProduct, int8(&[-128, 0]), int8(&[-128, 5]), 0.75),
        (
            Euclidean,
            float(&[1.0, 2.0, 3.0]),
            float(&[0.0, 1.0, 2.0]),
            0.25,
        ),
        (Euclidean, int8(&[127]), int8(&[-128]), 1.0 / 65026.0),
        (
            Euclidean,
            Vector::Bits(vec![0b1011, 0]),
            Vector::Bits(vec![0, 128]),
            0.75,
        ),
        (Euclidean, float(&[f32::NAN]), float(&[1.0]), 0.0),
        (Euclidean, float(&[1.0]), float(&[1.0, 0.0]), 0.0),
        (Euclidean, float(&[1.0]), int8(&[1]), 0.0),
    ] {
        assert_eq!(
            score(similarity, &a, &b),
            expected,
            "{similarity:?} {a:?} {b:?}"
        );
    }
}
