//! Tests that the errors for invalid definitions and queries name their cause.

use bson::{RawBson, RawDocumentBuf, cstr, rawbson, rawdoc};
use text_search::{Definition, Query, Stage};

use crate::tables::animals;

fn with(name: &bson::raw::CStr, value: RawBson) -> RawDocumentBuf {
    let mut specification = rawdoc! { "exists": { "path": "f" } };
    specification.append(name, value);
    specification
}

#[test]
fn invalid_definitions_name_the_cause() {
    let with = |mapping: RawBson| rawdoc! { "mappings": { "fields": { "f": mapping } } };
    for (definition, message) in [
        (rawdoc! {}, r#""definition" requires "mappings""#),
        (
            rawdoc! { "mappings": {}, "analyzer": "lucene.klingon" },
            r#"unsupported analyzer: "lucene.klingon""#,
        ),
        (
            rawdoc! { "mappings": {}, "synonyms": [{}] },
            r#""definition.synonyms.0" requires "name""#,
        ),
        (
            with(rawbson!({ "type": "text" })),
            r#""definition.mappings.fields.f" has an unsupported type: "text""#,
        ),
        (
            with(rawbson!({ "type": "embeddedDocuments", "fields": { "g": { "type": "text" } } })),
            r#""definition.mappings.fields.f.fields.g" has an unsupported type"#,
        ),
        (
            with(rawbson!([{ "type": "date" }, { "type": "date" }])),
            r#"has the type "date" twice"#,
        ),
        (
            with(rawbson!({ "type": "token", "analyzer": "x" })),
            r#"unrecognized field "analyzer""#,
        ),
        (
            with(rawbson!({ "type": "autocomplete", "minGrams": 16 })),
            r#""minGrams" greater than "maxGrams""#,
        ),
    ] {
        let error = Definition::parse(&definition).unwrap_err();
        assert!(error.message.contains(message), "{error}");
    }
}

#[test]
fn invalid_queries_name_the_cause() {
    let fixture = animals();
    let other_token = fixture
        .search(&with(
            cstr!("sort"),
            rawbson!({ "s": { "$meta": "searchScore", "order": 1 } }),
        ))
        .unwrap()
        .hits
        .remove(0)
        .sequence_token;
    for (specification, message) in [
        (
            rawdoc! { "txet": {} },
            r#"unrecognized field "txet"; expected one of"#,
        ),
        (
            rawdoc! { "compound": { "must": { "knnBeta": {} } } },
            r#""$search.compound.must.knnBeta" is allowed only at the top level"#,
        ),
        (
            rawdoc! { "compound": { "must": [{ "text": { "path": "f" } }] } },
            r#""$search.compound.must.0.text" requires "query""#,
        ),
        (
            rawdoc! { "text": { "path": { "value": "f", "multi": "x" }, "query": "a" } },
            "no multi named 'x'",
        ),
        (
            rawdoc! { "equals": { "path": "f", "value": "a" } },
            "needs to be indexed as token",
        ),
        (
            rawdoc! { "autocomplete": { "path": "f", "query": "a" } },
            "needs to be indexed as autocomplete",
        ),
        (
            rawdoc! { "wildcard": { "path": "f", "query": "a*" } },
            "allowAnalyzedField",
        ),
        (
            rawdoc! { "regex": { "path": "f", "query": "a~b" } },
            "'~' is not supported",
        ),
        (
            rawdoc! { "queryString": { "defaultPath": "f", "query": "cat~0.8" } },
            "expected 0, 1 or 2 edits",
        ),
        (
            rawdoc! { "range": { "path": "f", "gt": 1, "lt": 1 } },
            "no value can lie between",
        ),
        (
            with(cstr!("sort"), rawbson!({ "f": 1 })),
            "f is not indexed as sortable",
        ),
        (
            with(cstr!("searchAfter"), other_token.unwrap().into()),
            "is not a sequence token",
        ),
        (
            with(cstr!("highlight"), rawbson!({ "path": "g" })),
            "to be highlighted",
        ),
        (
            with(cstr!("returnStoredSource"), rawbson!(true)),
            "storedSource",
        ),
    ] {
        let error = fixture.search(&specification).err().unwrap();
        assert!(
            error.kind.code() == 8 && error.message.contains(message),
            "{error}"
        );
    }
}

#[test]
fn an_invalid_flag_has_different_error_codes_in_search_and_search_meta() {
    let code = |stage| {
        Query::parse(stage, &with(cstr!("scoreDetails"), rawbson!(1)))
            .unwrap_err()
            .kind
            .code()
    };
    assert_eq!([Stage::Search, Stage::SearchMeta].map(code), [13111, 8]);
}
