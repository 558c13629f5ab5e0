//! Synonyms in `text` and `phrase`.

use std::sync::Arc;

use bson::{RawArrayBuf, RawBson, RawDocumentBuf, rawdoc};
use document::DocumentError;

use crate::fixture::Fixture;

fn fixture(rules: &[RawDocumentBuf]) -> Result<Fixture, DocumentError> {
    let mapping =
        rawdoc! { "name": "s", "analyzer": "lucene.english", "source": { "collection": "words" } };
    let definition = rawdoc! { "analyzer": "lucene.english", "mappings": { "dynamic": true }, "synonyms": [mapping] };
    let texts = [
        "cheap sofas",
        "couch, very cheap",
        "cheap chest of drawers sale",
        "drawers in a chest",
        "cheap dresser sale",
        "seat",
        "trunk",
    ];
    let mut fixture = Fixture::new(
        &definition,
        (0..)
            .zip(texts)
            .map(|(id, it)| rawdoc! { "_id": id, "f": it }),
    );
    let mapping = fixture.definition.synonym_mapping("s").unwrap();
    let synonyms = mapping.analyze::<DocumentError>(rules.iter().map(|it| Ok(it.as_bytes())))?;
    fixture.synonyms.push(("s", Arc::new(synonyms)));
    Ok(fixture)
}

fn equivalent<S: AsRef<str>>(words: &[S]) -> RawDocumentBuf {
    let words = RawArrayBuf::from_iter(words.iter().map(S::as_ref));
    rawdoc! { "_id": 7, "mappingType": "equivalent", "synonyms": words }
}

fn text(query: &str, criteria: Option<&str>) -> RawDocumentBuf {
    let criteria = criteria.map_or(RawBson::Null, RawBson::from);
    rawdoc! { "text": { "path": "f", "query": query, "synonyms": "s", "matchCriteria": criteria } }
}

#[test]
fn rules_replace_words_and_phrases_in_any_order() {
    let mut rules = [
        equivalent(&["Sofa", "couches", "the"]),
        equivalent(&["dresser", "chest of drawers"]),
        equivalent(&["chest", "trunk"]),
        rawdoc! { "mappingType": "explicit", "input": ["seat"], "synonyms": ["sofa"] },
        rawdoc! { "mappingType": "explicit", "input": ["seat"], "synonyms": ["trunk", "sofa"] },
    ];
    let forward = fixture(&rules).unwrap();
    rules.reverse();
    let backward = fixture(&rules).unwrap();
    let phrase = |slop| rawdoc! { "phrase": { "path": "f", "query": "sofa cheap", "synonyms": "s", "slop": slop } };
    for (search, expected) in [
        (text("sofa", None), &[0, 1][..]),
        (text("seat", None), &[0, 6]),
        (text("cheap couch", None), &[0]),
        (text("cheap couch", Some("all")), &[0, 1]),
        (text("cheap couch", Some("any")), &[0, 1, 2, 4]),
        (text("red couch", Some("all")), &[]),
        (text("cheap dresser sale", None), &[2, 4]),
        (text("cheap chest of drawers sale", None), &[2, 4]),
        (text("chest of drawers", Some("any")), &[2, 4]),
        (text("chest of gold", Some("any")), &[2, 3, 6]),
        (text("drawers in a trunk", None), &[3]),
        (text("the", None), &[]),
        (text("the", Some("all")), &[]),
        (phrase(0), &[]),
        (phrase(1), &[1]),
    ] {
        let mut ids = forward.ids(&search);
        ids.sort();
        assert_eq!(ids, expected, "{}", document::display::document(&search));
        assert_eq!(
            forward.search(&search).unwrap().hits,
            backward.search(&search).unwrap().hits
        );
    }
}

#[test]
fn an_invalid_document_is_named() {
    for (rule, problem) in [
        (equivalent(&["a", " "]), "synonyms.1\" cannot be blank"),
        (equivalent(&[""; 0]), "cannot be empty"),
        (rawdoc! { "_id": 7 }, "requires \"mappingType\""),
        (
            rawdoc! { "_id": 7, "mappingType": "explicit", "synonyms": ["b"] },
            "requires \"input\"",
        ),
    ] {
        let message = fixture(&[rule]).err().unwrap().message;
        assert!(
            message.contains("'words' has an invalid document with _id 7")
                && message.contains(problem),
            "{message}"
        );
    }
}

#[test]
fn memory_is_linear_and_expansions_are_limited() {
    let many = Vec::from_iter((0..5_000).map(|it| format!("w{it}")));
    let fixture = fixture(&[
        equivalent(&many),
        equivalent(&["x", "y z"]),
        equivalent(&["p", "q"]),
    ])
    .unwrap();
    assert!(fixture.synonyms[0].1.memory_bytes() < 64 * many.len());
    assert!(fixture.search(&text(&"p ".repeat(100), None)).is_ok());
    let with = |name: RawBson, fuzzy: RawBson| rawdoc! { "text": { "path": "f", "query": "x", "synonyms": name, "fuzzy": fuzzy } };
    assert!(
        fixture
            .search(&with(RawArrayBuf::new().into(), RawBson::Null))
            .is_ok()
    );
    for (search, message) in [
        (text("w1", None), "too many clauses"),
        (text(&"x ".repeat(100), None), "too many clauses"),
        (
            with("t".into(), RawBson::Null),
            "no synonym mapping named 't'",
        ),
        (
            with("s".into(), rawdoc! {}.into()),
            "cannot be used with \"fuzzy\"",
        ),
    ] {
        let error = fixture.search(&search).err().unwrap();
        assert!(error.message.contains(message), "{error}");
    }
}

#[test]
fn one_word_does_not_fill_two_places_of_a_sloppy_phrase() {
    let rule = rawdoc! { "mappingType": "explicit", "input": ["chair"], "synonyms": ["cheap", "seat", "sofa"] };
    let fixture = fixture(&[rule]).unwrap();
    let phrase =
        |query| rawdoc! { "phrase": { "path": "f", "query": query, "synonyms": "s", "slop": 2 } };
    assert_eq!(fixture.ids(&phrase("chair cheap")), [0]);
    assert_eq!(fixture.ids(&phrase("chair seat")), [0; 0]);
    assert_eq!(fixture.ids(&phrase("chair sofa")), [0]);
}
