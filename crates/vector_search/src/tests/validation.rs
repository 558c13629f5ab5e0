//! Invalid definitions and queries get MongoDB's error codes, and messages that name the cause.

use bson::raw::RawArrayBuf;
use bson::rawbson;

use super::*;

#[track_caller]
fn assert_error<T>(result: Result<T, DocumentError>, code: i32, cause: &str) {
    let Err(error) = result else {
        panic!("accepted, but expected an error about {cause}");
    };
    assert_eq!(error.kind.code(), code, "{error}");
    assert!(error.message.contains(cause), "{error}");
}

fn definition() -> Arc<Definition> {
    define(rawdoc! { "fields": [vector_field("v", 2, "cosine"), filter_field("a")] })
}

#[test]
fn invalid_definitions() {
    let field = vector_field("v", 2, "cosine");
    let changed = |changes: RawDocumentBuf| rawdoc! { "fields": [with(&field, &changes)] };
    let many: RawArrayBuf = (0..1001)
        .map(|it| filter_field(&format!("f{it}")))
        .collect();
    #[rustfmt::skip]
    let cases = [
        (rawdoc! { "fields": null }, 8, "requires \"fields\""),
        (rawdoc! { "fields": [filter_field("a")] }, 8, "a field of type vector"),
        (rawdoc! { "fields": [field.clone(), field.clone()] }, 8, "defined twice"),
        (rawdoc! { "fields": many }, 8, "at most 1000"),
        (rawdoc! { "mappings": {} }, 8, "unrecognized field \"mappings\""),
        (rawdoc! { "storedSource": true }, 8, "cannot be true"),
        (rawdoc! { "storedSource": { "include": [] } }, 8, "cannot be empty"),
        (rawdoc! { "nestedRoot": "v" }, 125, "nestedRoot"),
        (changed(rawdoc! { "numDimensions": 8193 }), 8, "from 1 to 8192, not 8193"),
        (changed(rawdoc! { "similarity": "l2" }), 8, "cosine, dotProduct, euclidean"),
        (changed(rawdoc! { "quantization": "binary" }), 8, "multiple of 8"),
        (changed(rawdoc! { "hnswOptions": { "maxEdges": 65 } }), 8, "hnswOptions.maxEdges"),
        (changed(rawdoc! { "indexingMethod": "flat", "hnswOptions": {} }), 8, "method hnsw"),
        (changed(rawdoc! { "path": "a..b" }), 8, "empty field name"),
        (changed(rawdoc! { "type": "autoEmbed" }), 115, "automated embedding"),
    ];
    for (changes, code, cause) in cases {
        let definition = with(&changed(rawdoc! {}), &changes);
        assert_error(Definition::parse(&definition), code, cause);
    }
    let embedded = rawdoc! { "mappings": { "fields": {
        "e": { "type": "embeddedDocuments", "fields": { "v": { "type": "knnVector" } } },
    } } };
    assert_error(Definition::of_mappings(&embedded), 115, "below \"e\"");
}

#[test]
fn invalid_queries() {
    #[rustfmt::skip]
    let cases = [
        (rawdoc! { "index": 1 }, 8, ".index\" must be a string, not int"),
        (rawdoc! { "path": "a" }, 8, "\"a\" is not indexed as vector"),
        (rawdoc! { "limit": null }, 8_575_100, "must be a number"),
        (rawdoc! { "limit": 0.5 }, 7_912_700, "at least 1"),
        (rawdoc! { "limit": 1.5 }, 8, "must be an integer"),
        (rawdoc! { "numCandidates": 10 }, 8, "must be omitted"),
        (rawdoc! { "exact": false }, 8, "requires \"numCandidates\""),
        (rawdoc! { "exact": false, "numCandidates": 4 }, 8, "less than \"limit\""),
        (rawdoc! { "exact": false, "numCandidates": 10_001 }, 8, "from 1 to 10000"),
        (rawdoc! { "queryVector": [1, 2, 3] }, 8, "2 dimensions but queried with 3"),
        (rawdoc! { "queryVector": [1, "2"] }, 8, "not string"),
        (rawdoc! { "queryVector": [1, 1e39] }, 8, "finite"),
        (rawdoc! { "queryVector": int8(&[0, 0]) }, 8, "zero vector"),
        (rawdoc! { "queryVector": int8(&[1; 8193]) }, 8, "at most 8192"),
        (rawdoc! { "queryVector": null, "query": "text" }, 115, "automated embedding"),
        (rawdoc! { "returnStoredSource": true }, 8, "storedSource"),
        (rawdoc! { "nestedOptions": {} }, 8, "nestedRoot"),
        (rawdoc! { "explainOptions": { "traceDocumentIds": [1] } }, 8, "only in explain"),
        (rawdoc! { "filter": null }, 10_065, "must be a document"),
        (rawdoc! { "filter": { "b": 1 } }, 8, "Path 'b' needs to be indexed"),
        (rawdoc! { "filter": { "a": [1] } }, 8, "not array"),
        (rawdoc! { "filter": { "a": { "$regex": "x" } } }, 8, "$regex is not allowed"),
        (rawdoc! { "filter": { "a": { "$near": [0, 0] } } }, 5_626_500, "$near"),
        (rawdoc! { "filter": { "a": { "$in": [1, "x"] } } }, 8, "single type"),
        (rawdoc! { "filter": { "a": { "$above": 1 } } }, 2, "unknown operator: $above"),
        (rawdoc! { "filter": { "$or": [] } }, 2, "nonempty array"),
        (rawdoc! { "parentFilter": { "$or": [] } }, 8, "nonempty array"),
    ];
    for (options, code, cause) in cases {
        assert_error(bind(&definition(), options), code, cause);
    }
}

#[test]
fn explain_options_are_validated_without_an_index() {
    let base = rawdoc! { "index": "i", "path": "v", "queryVector": [1], "exact": true, "limit": 1 };
    let parse = |options| Query::parse(&with(&base, &rawdoc! { "explainOptions": options }));
    assert!(parse(rawbson!({ "traceDocumentIds": [1] })).is_ok());
    assert_error(parse(rawbson!({})), 8, "requires \"traceDocumentIds\"");
    assert_error(
        parse(rawbson!({ "traceDocumentIds": [null] })),
        8,
        "must not contain null",
    );
}

#[test]
fn the_size_of_a_filter_is_limited() {
    let bind = |filter: RawBson| bind(&definition(), rawdoc! { "filter": filter });
    let wide = |count: i32| {
        let clauses: RawArrayBuf = (0..count).map(|it| rawdoc! { "a": it }).collect();
        rawbson!({ "$or": clauses })
    };
    assert!(bind(wide(1023)).is_ok());
    assert_error(bind(wide(1024)), 8, "at most 1024 operators");
    let deep = |depth| (0..depth).fold(rawbson!({ "a": 1 }), |it, _| rawbson!({ "$nor": [it] }));
    assert!(bind(deep(50)).is_ok());
    assert_error(bind(deep(51)), 8, "nest at most 50");
    let list: RawArrayBuf = (0..10_000).collect();
    assert!(bind(rawbson!({ "a": { "$in": list } })).is_ok());
}
