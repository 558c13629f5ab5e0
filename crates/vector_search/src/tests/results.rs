//! What filters match, which vectors are usable, and what scores and documents are returned.

use bson::raw::RawArrayBuf;
use bson::{Decimal128, rawbson};

use super::*;

/// The numbers of the matching documents. Asserts that the index and exact scoring agree on them.
fn matches(
    definition: &Arc<Definition>,
    documents: &[RawDocumentBuf],
    options: RawDocumentBuf,
) -> Vec<u32> {
    let query = bind(definition, options).unwrap();
    let found = query.candidates(&index_of(definition, documents), &[]);
    let scored = (0..)
        .zip(documents)
        .filter(|it| query.score(it.1).is_some());
    assert_eq!(found, scored.map(|it| it.0).collect::<Vec<u32>>());
    found
}

#[test]
fn filters_compare_values_of_one_type() {
    let fields = rawdoc! { "fields": [vector_field("v", 2, "cosine"), filter_field("a.b")] };
    let definition = define(fields);
    let documents = [
        rawbson!({ "b": 1 }),
        rawbson!({ "b": 2.5 }),
        rawbson!({ "b": "1" }),
        rawbson!({ "b": null }),
        rawbson!({}),
        rawbson!([{ "b": [0, 5i64] }, { "b": true }]),
        rawbson!({ "b": f64::NAN }),
        rawbson!({ "b": [] }),
    ];
    let documents = documents.map(|a| rawdoc! { "v": [1, 1], "a": a });
    let cases: [(RawBson, &[u32]); 14] = [
        (rawbson!(1.0), &[0]),
        (rawbson!(true), &[5]),
        (rawbson!(null), &[3]),
        (rawbson!(f64::NAN), &[6]),
        (rawbson!({ "$ne": 1 }), &[1, 2, 3, 4, 5, 6, 7]),
        (rawbson!({ "$gt": 1 }), &[1, 5]),
        (rawbson!({ "$lte": 1 }), &[0, 5]),
        (rawbson!({ "$lt": 1 }), &[5]),
        (rawbson!({ "$gte": "" }), &[2]),
        (rawbson!({ "$gte": 2.5, "$lt": 3 }), &[1, 5]),
        (rawbson!({ "$in": [5, 2.5] }), &[1, 5]),
        (rawbson!({ "$nin": [0, 1] }), &[1, 2, 3, 4, 6, 7]),
        (rawbson!({ "$exists": false }), &[4]),
        (rawbson!({ "$not": { "$gt": 0 } }), &[2, 3, 4, 6, 7]),
    ];
    let found = |filter| matches(&definition, &documents, rawdoc! { "filter": filter });
    for (condition, expected) in cases {
        let filter = rawbson!({ "a.b": condition.clone() });
        assert_eq!(found(filter), expected, "{condition:?}");
    }
    let clauses = || rawbson!([{ "a.b": { "$gt": 0 } }, { "a.b": true }]);
    assert_eq!(found(rawbson!({ "$and": clauses() })), [5]);
    assert_eq!(found(rawbson!({ "$or": clauses() })), [0, 1, 5]);
    assert_eq!(found(rawbson!({ "$nor": clauses() })), [2, 3, 4, 6, 7]);
}

#[test]
fn malformed_vectors_are_skipped() {
    let definition = define(rawdoc! { "fields": [vector_field("v", 2, "cosine")] });
    let decimal = "3".parse::<Decimal128>().unwrap();
    let usable = [
        rawbson!([3.0, 4.0]),
        rawbson!([3, 4i64]),
        rawbson!([decimal, 4.0]),
        float32(&[3.0, 4.0]),
    ];
    let unusable = [
        rawbson!([3.0]),
        rawbson!([3.0, 4.0, 5.0]),
        rawbson!([3.0, "4"]),
        rawbson!([[3.0, 4.0]]),
        rawbson!([3.0, f64::NAN]),
        rawbson!([3.0, 1e39]),
        rawbson!([-0.0, 1e-60]),
        rawbson!(null),
        float32(&[3.0, f32::INFINITY]),
        float32(&[3.0]),
        binary_vector(0x27, &[1; 9]),
        binary_vector(0x28, &[1; 8]),
        binary(BinarySubtype::Vector, &[]),
        binary(BinarySubtype::Generic, &[0x27, 0, 1, 1, 1, 1, 1, 1, 1, 1]),
    ];
    let vectors = usable.into_iter().chain(unusable);
    let documents: Vec<_> = vectors.map(|v| rawdoc! { "v": v }).collect();
    assert_eq!(matches(&definition, &documents, rawdoc! {}), [0, 1, 2, 3]);
    let query = bind(&definition, rawdoc! {}).unwrap();
    assert!(documents[..4].iter().all(|it| query.score(it) == Some(0.8)));
}

#[test]
fn a_query_finds_only_vectors_of_its_element_type() {
    let definition = define(rawdoc! { "fields": [vector_field("v", 8192, "euclidean")] });
    let vectors = [float32(&[1.0; 8192]), int8(&[-1; 8192]), bits(&[5; 1024])];
    let documents = vectors.clone().map(|v| rawdoc! { "v": v });
    for (number, vector) in (0..).zip(vectors) {
        let options = rawdoc! { "queryVector": vector };
        assert_eq!(matches(&definition, &documents, options), [number]);
    }
}

fn nested_definition() -> Arc<Definition> {
    define(rawdoc! {
        "nestedRoot": "n",
        "fields": [vector_field("n.v", 2, "dotProduct"), filter_field("n.a"), filter_field("a")],
    })
}

#[test]
fn only_the_first_ten_thousand_children_are_searched() {
    let query = bind(&nested_definition(), rawdoc! { "path": "n.v" }).unwrap();
    for (before, expected) in [(9_999, Some(1.0)), (10_000, None)] {
        let mut children: bson::RawArrayBuf = (0..before).map(|_| rawdoc! {}).collect();
        children.push(rawdoc! { "v": [1, 0] });
        assert_eq!(query.score(&rawdoc! { "n": children }), expected);
    }
}

#[test]
fn nested_scores_combine_the_matching_children() {
    let children = rawbson!([{ "v": [1, 0], "a": 1 }, { "v": [0, 1], "a": 2 }, { "a": 3 }]);
    let document = rawdoc! { "a": 7, "n": children };
    let cases = [
        (rawdoc! {}, Some(1.0)),
        (
            rawdoc! { "nestedOptions": { "scoreMode": "avg" } },
            Some(0.75),
        ),
        (
            rawdoc! { "filter": { "n.a": 2 }, "parentFilter": { "a": 7 } },
            Some(0.5),
        ),
        (rawdoc! { "filter": { "n.a": 3 } }, None),
        (rawdoc! { "filter": { "a": 7 } }, None),
        (rawdoc! { "parentFilter": { "a": 1 } }, None),
    ];
    for (options, expected) in cases {
        let query = bind(
            &nested_definition(),
            with(&options, &rawdoc! { "path": "n.v" }),
        );
        assert_eq!(query.unwrap().score(&document), expected, "{options:?}");
    }
}

#[test]
fn a_document_with_many_near_children_does_not_displace_the_others() {
    let child = |angle: f64| rawbson!({ "v": [1.0 - angle, angle] });
    let near: RawArrayBuf = (0..300).map(|it| child(f64::from(it) / 3000.0)).collect();
    let documents = [rawdoc! { "n": near }, rawdoc! { "n": child(0.5) }];
    let options = rawdoc! { "path": "n.v", "exact": false, "numCandidates": 2, "limit": 2 };
    assert_eq!(matches(&nested_definition(), &documents, options), [0, 1]);
}

#[test]
fn stored_source_projects_and_keeps_the_id() {
    let document = rawdoc! { "_id": 1, "a": [1, { "b": 2, "c": 3 }], "ab": 4, "v": [1, 0] };
    let present = |stored_source: RawBson, is_requested: bool| {
        let field = vector_field("v", 2, "cosine");
        let definition = define(rawdoc! { "fields": [field], "storedSource": stored_source });
        let query = bind(&definition, rawdoc! { "returnStoredSource": is_requested });
        query.unwrap().present(&document)
    };
    assert_eq!(present(rawbson!({ "include": ["ab"] }), false), document);
    assert_eq!(
        present(rawbson!({ "include": ["a.b", "v"] }), true),
        rawdoc! { "_id": 1, "a": [{ "b": 2 }], "v": [1, 0] }
    );
    assert_eq!(
        present(rawbson!({ "exclude": ["_id", "a.b", "v"] }), true),
        rawdoc! { "_id": 1, "a": [1, { "c": 3 }], "ab": 4 }
    );
}

#[test]
fn mappings_provide_vector_and_filter_fields() {
    let text_only = rawdoc! { "mappings": { "fields": { "t": { "type": "token" } } } };
    assert!(Definition::of_mappings(&text_only).unwrap().is_none());
    let mappings = rawdoc! { "mappings": { "dynamic": true, "fields": {
        "v": { "type": "knnVector", "dimensions": 2, "similarity": "cosine" },
        "text": { "type": "string" },
        "m": { "type": "document", "fields": {
            "t": [{ "type": "string" }, { "type": "token", "normalizer": "lowercase" }],
        } },
    } } };
    let definition = Arc::new(Definition::of_mappings(&mappings).unwrap().unwrap());
    assert!(definition.top_level_fields().unwrap().iter().eq(["m", "v"]));
    let documents = ["Red", "blue"].map(|t| rawdoc! { "v": [1, 1], "m": { "t": t } });
    let options = rawdoc! { "filter": { "m.t": "rED" } };
    assert_eq!(matches(&definition, &documents, options), [0]);
}
