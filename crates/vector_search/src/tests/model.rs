//! Compares index searches with brute-force scoring, over random sequences of operations.

use bson::raw::RawArrayBuf;
use bson::{DateTime, Decimal128, rawbson};
use splitmix::Random;

use super::*;

/// Enough for sketches.
const DIMENSIONS: i32 = 40;
const VECTOR_PATHS: [&str; 3] = ["v", "o.w", "n.v"];
const FILTER_PATHS: [&str; 4] = ["a", "o.b", "n.a", "n.b"];

fn definition() -> Arc<Definition> {
    define(rawdoc! {
        "nestedRoot": "n",
        "fields": [
            vector_field("v", DIMENSIONS, "euclidean"),
            vector_field("o.w", DIMENSIONS, "cosine"),
            vector_field("n.v", DIMENSIONS, "euclidean"),
            filter_field("a"), filter_field("o.b"), filter_field("n.a"), filter_field("n.b"),
        ],
    })
}

fn pick<T: Copy>(random: &mut Random, choices: &[T]) -> T {
    *random.choose(choices).unwrap()
}

fn array(count: u64, mut member: impl FnMut() -> RawBson) -> RawBson {
    RawBson::Array((0..count).map(|_| member()).collect::<RawArrayBuf>())
}

fn operand(random: &mut Random, kind: u64) -> RawBson {
    let small = random.below(5) as i32 - 2;
    match (kind, random.below(5)) {
        (0..=2, 0) => RawBson::Int32(small),
        (0..=2, 1) => RawBson::Int64((1 << 53) + i64::from(small)),
        (0..=2, 2) => RawBson::Double(pick(random, &[f64::NAN, f64::INFINITY, -0.0, 9e15])),
        (0..=2, 3) => RawBson::Double(f64::from(small) / 2.0),
        (0..=2, _) => RawBson::Int32(random.below(1000) as i32),
        (3, _) => pick(random, &["", "a", "a\0", "ab", "é"]).into(),
        (4, _) => RawBson::Boolean(small > 0),
        (5, _) => RawBson::DateTime(DateTime::from_millis(small.into())),
        (6, _) => binary(BinarySubtype::Uuid, &[small as u8; 16]),
        _ => RawBson::Null,
    }
}

fn value(random: &mut Random) -> RawBson {
    match random.below(12) {
        8 | 9 => array(random.below(3), || value(random)),
        10 => rawbson!({ "b": value(random) }),
        11 => RawBson::Decimal128("1.0".parse::<Decimal128>().unwrap()),
        kind => operand(random, kind),
    }
}

fn usable_vector(random: &mut Random, allows_bits: bool) -> RawBson {
    let elements: Vec<i8> = (0..DIMENSIONS).map(|_| random.next() as i8).collect();
    let floats: Vec<f32> = elements.iter().map(|it| f32::from(*it) / 100.0).collect();
    match random.below(6) {
        0 => int8(&elements),
        1 if allows_bits => bits(&Vec::from_iter(elements.chunks(8).map(|it| it[0] as u8))),
        2 => float32(&floats),
        _ => RawBson::Array(floats.into_iter().map(f64::from).collect()),
    }
}

/// A random document with some of the fields `a`, `b`, `v` and `w`. If `is_uniform`, `v` is always
/// a float32 vector.
fn row(random: &mut Random, is_uniform: bool) -> RawDocumentBuf {
    let mut writer = DocumentWriter::new();
    for name in ["a", "b", "v", "w"] {
        let value = match (name, random.below(8)) {
            ("v", _) if is_uniform => array(DIMENSIONS as u64, || {
                (random.below(200) as f64 / 100.0).into()
            }),
            (_, 0) => continue,
            ("a" | "b", _) | (_, 1) => value(random),
            _ => usable_vector(random, true),
        };
        writer.append(name, value.as_raw_bson_ref());
    }
    writer.finish()
}

fn document(random: &mut Random, is_uniform: bool) -> RawDocumentBuf {
    let children = array(random.below(5), || row(random, is_uniform).into());
    let rest = rawdoc! { "o": row(random, false), "n": children };
    with(&row(random, is_uniform), &rest)
}

fn single(name: &str, value: RawBson) -> RawBson {
    let mut writer = DocumentWriter::new();
    writer.append(name, value.as_raw_bson_ref());
    writer.finish().into()
}

fn operator(random: &mut Random) -> RawBson {
    let names = [
        "$eq", "$ne", "$gt", "$gte", "$lt", "$lte", "$in", "$nin", "$exists", "$not",
    ];
    let (name, kind) = (pick(random, &names), random.below(8));
    let argument = match name {
        "$in" | "$nin" => array(1 + random.below(4), || operand(random, kind % 7)),
        "$exists" => random.chance(1, 2).into(),
        "$not" => operator(random),
        _ => operand(random, kind),
    };
    single(name, argument)
}

fn filter(random: &mut Random, depth: u64) -> RawBson {
    match random.below(5 + depth) {
        0 | 1 => rawbson!({}),
        2 | 3 => {
            let name = pick(random, &["$and", "$or", "$nor"]);
            single(
                name,
                array(1 + random.below(3), || filter(random, depth + 4)),
            )
        }
        _ => single(pick(random, &FILTER_PATHS), operator(random)),
    }
}

fn query_options(random: &mut Random) -> RawDocumentBuf {
    let path = pick(random, &VECTOR_PATHS);
    rawdoc! {
        "path": path,
        "queryVector": usable_vector(random, path != "o.w"),
        "filter": filter(random, 0),
        "parentFilter": if random.chance(1, 3) { filter(random, 0) } else { RawBson::Null },
    }
}

/// Checks one random query, and returns whether it matched any document.
fn check(
    random: &mut Random,
    definition: &Arc<Definition>,
    index: &Index,
    documents: &[Option<RawDocumentBuf>],
) -> bool {
    let options = query_options(random);
    // Masks may repeat, and may name removed or unknown documents.
    let masked: Vec<u32> = (0..pick(random, &[0, 0, 10]))
        .map(|_| random.index(documents.len() + 2) as u32)
        .collect();
    let exact = bind(definition, options.clone()).unwrap();
    let mut scored: Vec<(u32, f32)> = (0..)
        .zip(documents)
        .filter(|(number, _)| !masked.contains(number))
        .filter_map(|(number, document)| Some((number, exact.score(document.as_ref()?)?)))
        .collect();
    let matching: Vec<u32> = scored.iter().map(|(number, _)| *number).collect();
    assert_eq!(exact.candidates(index, &masked), matching, "{options:?}");

    let approximate = rawdoc! { "exact": false, "numCandidates": 500, "limit": 3 };
    let approximate = bind(definition, with(&options, &approximate)).unwrap();
    let found = approximate.candidates(index, &masked);
    scored.sort_by(|a, b| b.1.total_cmp(&a.1));
    let found_scored: Vec<_> = scored.iter().filter(|it| found.contains(&it.0)).collect();
    assert_eq!(
        found.len(),
        found_scored.len(),
        "distinct, matching: {options:?}"
    );
    assert_eq!(found.len(), matching.len().min(vector_index::rescored(3)));
    let best: Vec<f32> = scored.iter().take(3).map(|it| it.1).collect();
    let best_found: Vec<f32> = found_scored.iter().take(3).map(|it| it.1).collect();
    assert_eq!(best_found, best, "{options:?}");
    !matching.is_empty()
}

#[test]
fn candidates_agree_with_scoring_every_document() {
    let definition = definition();
    let (mut queries, mut nonempty) = (0, 0);
    for seed in 0..6 {
        println!("seed {seed}");
        let random = &mut Random::new(seed);
        let mut index = Index::new(Arc::clone(&definition));
        let mut documents: Vec<Option<RawDocumentBuf>> = Vec::new();
        for _ in 0..400 {
            match random.below(100) {
                0..45 => {
                    let document = document(random, seed % 3 == 0);
                    index.insert(index.prepare(&document));
                    documents.push(Some(document));
                }
                45..60 => {
                    let number = random.index(documents.len() + 1);
                    index.remove(number as u32);
                    documents.get_mut(number).map(Option::take);
                }
                60 | 61 => {
                    index = index.compacted(&|| false).unwrap();
                    documents.retain(Option::is_some);
                }
                62 | 63 => {
                    let bytes = stored(&index);
                    let mut input = &bytes[..];
                    index = Index::read(Arc::clone(&definition), &mut input).unwrap();
                    assert!(input.is_empty());
                    assert_eq!(stored(&index), bytes);
                }
                _ => {
                    queries += 1;
                    nonempty += usize::from(check(random, &definition, &index, &documents));
                }
            }
        }
    }
    assert!(nonempty > queries / 3, "{nonempty} of {queries}");
}

/// Like [`check`], for segments whose keys are positions in `documents`.
fn check_parts(
    random: &mut Random,
    definition: &Arc<Definition>,
    parts: &[Part],
    documents: &[Option<RawDocumentBuf>],
) -> bool {
    let mut options = query_options(random);
    if options.get_str("path").unwrap() == "n.v" && random.chance(1, 2) {
        options = with(
            &options,
            &rawdoc! { "nestedOptions": { "scoreMode": "avg" } },
        );
    }
    let exact = bind(definition, options.clone()).unwrap();
    let score = |key: &u32| exact.score(documents[*key as usize].as_ref()?);
    let matching = Vec::from_iter((0..documents.len() as u32).filter(|it| score(it).is_some()));
    assert_eq!(keys_found(&exact, parts), matching, "{options:?}");

    let approximate = rawdoc! { "exact": false, "numCandidates": 100, "limit": 3 };
    let found = keys_found(
        &bind(definition, with(&options, &approximate)).unwrap(),
        parts,
    );
    assert!(found.is_sorted_by(|a, b| a < b) && found.len() <= vector_index::rescored(3));
    let best = |keys: &[u32]| {
        let mut scores = Vec::from_iter(keys.iter().map(|it| score(it).unwrap()));
        scores.sort_by(|a, b| b.total_cmp(a));
        scores.truncate(3);
        scores
    };
    assert_eq!(best(&found), best(&matching), "{options:?}");
    !matching.is_empty()
}

#[test]
fn candidates_in_segments_agree_with_scoring_every_document() {
    let (definition, mut nonempty) = (definition(), 0);
    for seed in 0..6 {
        println!("seed {seed}");
        let random = &mut Random::new(seed);
        let (mut parts, mut documents) = (Vec::new(), Vec::new());
        for _ in 0..200 {
            match random.below(100) {
                0..10 => {
                    let new = Vec::from_iter(
                        (0..=random.below(20)).map(|_| document(random, seed % 3 == 0)),
                    );
                    parts.push(part_of(segment_of(
                        &definition,
                        documents.len() as u32,
                        &new,
                    )));
                    documents.extend(new.into_iter().map(Some));
                }
                10..40 => {
                    let key = random.index(documents.len() + 1);
                    documents.get_mut(key).map(Option::take);
                    for part in &mut parts {
                        if let Some(found) = part.find(&(key as u32).to_be_bytes()) {
                            part.remove(&found);
                        }
                    }
                }
                40..45 => {
                    let (merged, mut bytes) = (parts.split_off(parts.len() / 3), Vec::new());
                    search_segments::merge(&merged, &mut bytes, &mut || false).unwrap();
                    parts.push(part_of(bytes));
                }
                _ => nonempty += usize::from(check_parts(random, &definition, &parts, &documents)),
            }
        }
    }
    assert!(nonempty > 200, "{nonempty}");
}

#[test]
fn corrupt_segments_never_cause_a_panic() {
    let (definition, random) = (definition(), &mut Random::new(1));
    let documents: Vec<_> = (0..8).map(|_| document(random, false)).collect();
    let bytes = segment_of(&definition, 0, &documents);
    for _ in 0..2000 {
        let mut corrupt = bytes.clone();
        for _ in 0..20 {
            corrupt[random.index(bytes.len())] ^= 1 << random.below(8);
        }
        if let Ok(segment) = Segment::in_memory(corrupt) {
            let options = with(
                &query_options(random),
                &rawdoc! { "exact": false, "numCandidates": 5 },
            );
            bind(&definition, options)
                .unwrap()
                .candidates_in(&[Part::new(segment)], &|| false);
        }
    }
}

#[test]
fn corrupt_bytes_never_cause_a_panic() {
    let (definition, random) = (definition(), &mut Random::new(1));
    let documents: Vec<_> = (0..8).map(|_| document(random, false)).collect();
    let bytes = stored(&index_of(&definition, &documents));
    let mut rejected = 0;
    for _ in 0..500 {
        let mut corrupt = bytes.clone();
        let at = random.index(bytes.len());
        assert!(Index::read(Arc::clone(&definition), &mut &bytes[..at]).is_err());
        corrupt[at] ^= 1 << random.below(8);
        let Ok(mut index) = Index::read(Arc::clone(&definition), &mut &corrupt[..]) else {
            rejected += 1;
            continue;
        };
        index.remove(0);
        let options = rawdoc! {
            "path": pick(random, &VECTOR_PATHS), "queryVector": float32(&[1.0; DIMENSIONS as usize]),
            "filter": filter(random, 0), "exact": false, "numCandidates": 5,
        };
        bind(&definition, options).unwrap().candidates(&index, &[1]);
    }
    assert!(rejected > 50);
}

#[test]
fn a_compaction_can_be_stopped() {
    let random = &mut Random::new(1);
    let documents: Vec<_> = (0..8).map(|_| document(random, false)).collect();
    assert!(
        index_of(&definition(), &documents)
            .compacted(&|| true)
            .is_none()
    );
}
