//! Searches and highlights with custom analyzers.

use bson::{rawbson, rawdoc};
use document::raw;

use crate::fixture::Fixture;

#[test]
fn highlights_mark_the_original_text_although_tokens_overlap() {
    let text = "<p>Le <b>caf&eacute;</b> Wi-Fi</p>";
    for (filter, query, expected) in [
        (rawbson!({ "type": "icuFolding" }), "CAFE", "caf&eacute;"),
        (
            rawbson!({ "type": "nGram", "minGram": 2, "maxGram": 3 }),
            "afé",
            "caf&eacute;",
        ),
        (rawbson!({ "type": "wordDelimiterGraph" }), "Fi", "Fi"),
        (
            rawbson!({ "type": "shingle", "minShingleSize": 2, "maxShingleSize": 2 }),
            "café Wi-Fi",
            "caf&eacute;</b> Wi-Fi",
        ),
        // Both words become the empty term.
        (
            rawbson!({ "type": "regex", "pattern": "L.", "replacement": "", "matches": "all" }),
            "La",
            "Le",
        ),
    ] {
        let definition = rawdoc! { "analyzer": "a", "mappings": { "dynamic": true }, "analyzers": [{
            "name": "a",
            "charFilters": [{ "type": "htmlStrip" }],
            "tokenizer": { "type": "whitespace" },
            "tokenFilters": [filter],
        }] };
        let document = rawdoc! { "_id": 0, "f": text };
        let fixture = Fixture::new(
            &definition,
            [document.clone(), rawdoc! { "_id": 1, "f": "x" }],
        );
        let search =
            rawdoc! { "text": { "path": "f", "query": query }, "highlight": { "path": "f" } };
        assert_eq!(fixture.ids(&search), [0], "{query}");
        let passages = fixture
            .search(&search)
            .unwrap()
            .presenter
            .highlights(&document)
            .unwrap();
        let parts = raw::members(
            passages
                .get_document(0)
                .unwrap()
                .get_array("texts")
                .unwrap(),
        );
        let marked = parts.filter_map(|it| it.as_document()).map(|part| {
            let mark = if part.get_str("type").unwrap() == "hit" {
                "*"
            } else {
                ""
            };
            [mark, part.get_str("value").unwrap(), mark].concat()
        });
        assert_eq!(
            marked.collect::<String>(),
            text.replace(expected, &format!("*{expected}*"))
        );
    }
}
