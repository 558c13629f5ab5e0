//! Recall, memory and reads of binary graphs and of segments, with vectors of a realistic length.

use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use allocation_counter::measure;
use bson::RawArrayBuf;
use search_segments::{Cache, ReadAt};
use splitmix::Random;

use super::*;

/// Makes points of a subspace of 16 dimensions, around `offset`.
fn points(dimensions: usize, offset: f32) -> impl FnMut() -> RawBson {
    let mut random = Random::new(1);
    move || {
        let point =
            [(); 16].map(|()| (offset + random.below(2001) as f32 / 1e3 - 1.0).to_le_bytes());
        binary_vector(0x27, &point.as_flattened().repeat(dimensions / 16))
    }
}

fn quantized(path: &str, dimensions: i32, quantization: &str) -> RawDocumentBuf {
    with(
        &vector_field(path, dimensions, "euclidean"),
        &rawdoc! { "quantization": quantization },
    )
}

fn approximate(definition: &Arc<Definition>, options: RawDocumentBuf) -> BoundQuery {
    let base = rawdoc! { "exact": false, "numCandidates": 20, "limit": 10 };
    bind(definition, with(&base, &options)).unwrap()
}

/// How many of the best ten documents each of `results` has.
fn hits<const N: usize>(
    query: &BoundQuery,
    documents: &[RawDocumentBuf],
    results: [Vec<u32>; N],
) -> [usize; N] {
    let scores = (0..)
        .zip(documents)
        .map(|(number, it)| (number, query.score(it).unwrap()));
    let mut scores = Vec::from_iter(scores);
    scores.sort_by(|a, b| b.1.total_cmp(&a.1));
    results.map(|found| {
        scores[..10]
            .iter()
            .filter(|it| found.contains(&it.0))
            .count()
    })
}

#[test]
fn a_binary_vector_of_384_dimensions_takes_215_bytes() {
    const COUNT: usize = 4096;
    let mut point = points(384, 1.0);
    let documents = Vec::from_iter((0..COUNT).map(|_| rawdoc! { "v": point() }));
    let build = |name| {
        index_of(
            &define(rawdoc! { "fields": [quantized("v", 384, name)] }),
            &documents,
        )
    };
    let mut shrunk = build("scalar");
    assert!(!shrunk.shrink(&|| true));
    let before = shrunk.memory_bytes();
    let allocated = measure(|| assert!(shrunk.shrink(&|| false)));
    assert!(
        (allocated.bytes_max as usize) < before / 25,
        "{allocated:?}"
    );
    let mut requested = build("binary");
    assert!(requested.requests_shrinking() && requested.shrink(&|| false));
    for mut index in [requested, shrunk] {
        assert!(!index.shrink(&|| false));
        let bytes = index.memory_bytes() / COUNT;
        assert!(bytes <= 215, "{bytes}");
    }
}

#[test]
fn nested_vectors_keep_their_recall() {
    let definition =
        define(rawdoc! { "nestedRoot": "n", "fields": [quantized("n.v", 128, "none")] });
    for offset in [0.0, 1e4] {
        let mut point = points(128, offset);
        let mut children =
            |count| RawArrayBuf::from_iter((0..count).map(|_| rawdoc! { "v": point() }));
        let documents = Vec::from_iter((0..500).map(|it| rawdoc! { "n": children(1 + it % 4) }));
        let mut index = index_of(&definition, &documents);
        assert!(index.shrink(&|| false));
        let index = Index::read(definition.clone(), &mut &stored(&index)[..]).unwrap();
        let parts = [part_of(segment_of(&definition, 0, &documents))];
        for mode in ["max", "avg"] {
            let mut totals = [0; 2];
            for _ in 0..10 {
                let options = rawdoc! {
                    "path": "n.v", "queryVector": point(), "nestedOptions": { "scoreMode": mode },
                    "numCandidates": if mode == "avg" { 150 } else { 20 },
                };
                let query = approximate(&definition, options);
                let hits = hits(
                    &query,
                    &documents,
                    [query.candidates(&index, &[]), keys_found(&query, &parts)],
                );
                totals = [0, 1].map(|i| totals[i] + hits[i]);
            }
            assert!(
                totals.iter().all(|it| *it >= 95),
                "{offset} {mode}: {totals:?}"
            );
        }
    }
}

struct CountedFile {
    bytes: Vec<u8>,
    read: AtomicUsize,
}

impl ReadAt for CountedFile {
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> std::io::Result<()> {
        self.read.fetch_add(buffer.len(), Relaxed);
        buffer.copy_from_slice(&self.bytes[offset as usize..][..buffer.len()]);
        Ok(())
    }
}

#[test]
fn a_search_reads_a_small_share_of_a_segment() {
    let definition =
        define(rawdoc! { "fields": [vector_field("v", 384, "cosine"), filter_field("a")] });
    let mut point = points(384, 0.0);
    let documents = Vec::from_iter((0..4000).map(|it| rawdoc! { "v": point(), "a": it }));
    let (bytes, read) = (segment_of(&definition, 0, &documents), AtomicUsize::new(0));
    let (length, file) = (bytes.len(), Arc::new(CountedFile { bytes, read }));
    for (filter, percent_max) in [(rawdoc! {}, 10), (rawdoc! { "a": { "$gte": 3980 } }, 2)] {
        let segment = Segment::on_disk(file.clone(), length as u64, &Cache::new(1 << 20));
        let query = approximate(
            &definition,
            rawdoc! { "queryVector": point(), "filter": filter },
        );
        assert_eq!(
            query
                .candidates_in(&[Part::new(segment.unwrap())], &|| false)
                .len(),
            10
        );
        let read = file.read.swap(0, Relaxed);
        assert!(100 * read < percent_max * length, "{read} of {length}");
    }
}

#[test]
fn a_search_in_segments_has_bounded_memory_and_can_be_stopped() {
    let definition = define(rawdoc! { "fields": [vector_field("v", 48, "euclidean")] });
    // So far from the origin, sketches rule out next to nothing.
    let mut point = points(48, 1e4);
    let documents = Vec::from_iter((0..5000).map(|_| rawdoc! { "v": point() }));
    let parts = vec![part_of(segment_of(&definition, 0, &documents)); 10];
    let query = approximate(&definition, rawdoc! { "queryVector": points(48, 1e4)() });
    let allocated = measure(|| assert_eq!(keys_found(&query, &parts), [0; 10]));
    assert!(allocated.bytes_max < 700_000, "{allocated:?}");
    for stop_at in [0, 9, 10, 500] {
        let polls = Cell::new(0);
        assert_eq!(
            query.candidates_in(&parts, &|| polls.replace(polls.get() + 1) >= stop_at),
            []
        );
        assert_eq!(polls.get(), stop_at + 1);
    }
}
