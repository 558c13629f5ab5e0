//! Compares index searches with brute-force scoring, over random sequences of operations.

use bson::raw::RawArrayBuf;
use bson::{DateTime, Decimal128, rawbson};
use splitmix::Random;

use super::*;

const VECTOR_PATHS: [&str; 3] = ["v", "o.w", "n.v"];
const FILTER_PATHS: [&str; 4] = ["a", "o.b", "n.a", "n.b"];

fn definition() -> Arc<Definition> {
    define(rawdoc! {
        "nestedRoot": "n",
        "fields": [
            vector_field("v", 8, "euclidean"),
            vector_field("o.w", 8, "cosine"),
            vector_field("n.v", 8, "euclidean"),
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
    let elements: Vec<i8> = (0..8).map(|_| random.next() as i8).collect();
    let floats: Vec<f32> = elements.iter().map(|it| f32::from(*it) / 100.0).collect();
    match random.below(6) {
        0 => int8(&elements),
        1 if allows_bits => bits(&[elements[0] as u8]),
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
            ("v", _) if is_uniform => array(8, || (random.below(200) as f64 / 100.0).into()),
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

/// Checks one random query, and returns whether it matched any document.
fn check(
    random: &mut Random,
    definition: &Arc<Definition>,
    index: &Index,
    documents: &[Option<RawDocumentBuf>],
) -> bool {
    let path = pick(random, &VECTOR_PATHS);
    let options = rawdoc! {
        "path": path,
        "queryVector": usable_vector(random, path != "o.w"),
        "filter": filter(random, 0),
        "parentFilter": if random.chance(1, 3) { filter(random, 0) } else { RawBson::Null },
    };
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
            "path": pick(random, &VECTOR_PATHS), "queryVector": float32(&[1.0; 8]),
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
