//! Searches and highlights with custom analyzers.

use std::cell::Cell;

use bson::{RawArrayBuf, RawDocumentBuf, rawbson, rawdoc};
use document::raw;

use crate::fixture::{EVERYTHING, Fixture, search_all};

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

fn keywords(filters: Vec<RawDocumentBuf>, text: &str) -> Fixture {
    let filters = RawArrayBuf::from_iter(filters);
    let analyzer =
        rawdoc! { "name": "a", "tokenizer": { "type": "keyword" }, "tokenFilters": filters };
    let definition =
        rawdoc! { "analyzer": "a", "mappings": { "dynamic": true }, "analyzers": [analyzer] };
    Fixture::new(&definition, [rawdoc! { "_id": 0, "f": text }])
}

fn removing(pattern: &str) -> Vec<RawDocumentBuf> {
    vec![rawdoc! { "type": "regex", "pattern": pattern, "replacement": "", "matches": "all" }]
}

#[test]
fn a_quadratic_pattern_indexes_a_long_value() {
    let text = "a".repeat(2_500);
    let search = rawdoc! { "term": { "path": "f", "query": &*text } };
    assert_eq!(keywords(removing(".*@"), &text).ids(&search), [0]);
}

#[test]
fn a_query_that_exceeds_its_analyzer_fails_and_can_be_stopped() {
    let (fixtures, text) = ([keywords(removing("(a|aa)+b"), "x")], "a".repeat(60));
    for search in [
        rawdoc! { "text": { "path": "f", "query": &*text } },
        rawdoc! { "moreLikeThis": { "like": { "f": &*text } } },
    ] {
        for (polls_max, message) in [(9, "limits of a custom analyzer"), (1, "interrupted")] {
            let polls = Cell::new(0);
            let stop = || polls.replace(polls.get() + 1) >= polls_max;
            let error = search_all(&fixtures, &search, EVERYTHING, &stop)
                .err()
                .unwrap();
            assert!(error.message.contains(message), "{error}");
        }
    }
}

#[test]
fn highlighting_repeated_long_terms_takes_bounded_memory() {
    let fixture = keywords(vec![rawdoc! { "type": "keywordRepeat" }; 13], "a");
    let search =
        rawdoc! { "wildcard": { "path": "f", "query": "a*" }, "highlight": { "path": "f" } };
    let presenter = fixture.search(&search).unwrap().presenter;
    let document = rawdoc! { "f": RawArrayBuf::from_iter(vec!["a".repeat(30_000); 16]) };
    let memory = allocation_counter::measure(|| drop(presenter.highlights(&document)));
    assert!(memory.bytes_max < 64 << 20, "{memory:?}");
}

#[test]
fn patterns_and_ranges_are_normalized_like_their_field() {
    for (language, text, prefix) in [
        ("turkish", "IRMAK", "IR"),
        ("german", "Müller", "Mül"),
        ("greek", "θάλασσα", "Θάλ"),
        ("persian", "کتاب", "کت"),
        ("french", "télévision", "télé"),
        ("standard", "Kettle", "KET"),
    ] {
        let definition =
            rawdoc! { "analyzer": format!("lucene.{language}"), "mappings": { "dynamic": true } };
        let fixture = Fixture::new(
            &definition,
            [
                rawdoc! { "_id": 0, "f": text },
                rawdoc! { "_id": 1, "f": "other" },
            ],
        );
        for query in [
            format!("{prefix}*"),
            format!("/{prefix}\\S+/"),
            format!("[{prefix} TO {text}]"),
        ] {
            let search = rawdoc! { "queryString": { "defaultPath": "f", "query": &*query } };
            assert_eq!(fixture.ids(&search), [0], "{query}");
        }
    }
}

#[test]
fn a_query_matches_either_the_parts_of_a_word_or_their_concatenation() {
    let filter =
        rawdoc! { "type": "wordDelimiterGraph", "delimiterOptions": { "concatenateWords": true } };
    let analyzer = rawdoc! { "name": "a", "tokenizer": { "type": "whitespace" }, "tokenFilters": [{ "type": "asciiFolding" }, filter, { "type": "length", "min": 2 }] };
    let definition =
        rawdoc! { "analyzer": "a", "analyzers": [analyzer], "mappings": { "dynamic": true } };
    let long = "ab-cd ".repeat(12);
    let texts = [
        "free wifi here",
        "free wi-fi here",
        "free wi fi here",
        "wifi here free",
        "free wi here",
        "e-mail address",
        "cafebar",
        &long,
    ];
    let fixture = Fixture::new(
        &definition,
        (0..)
            .zip(texts)
            .map(|(id, t)| rawdoc! { "_id": id, "t": t }),
    );
    let found = |mut search: bson::RawDocumentBuf| {
        search.append(bson::cstr!("sort"), rawdoc! { "_id": 1 });
        fixture.ids(&search)
    };
    let phrase = |query| found(rawdoc! { "phrase": { "path": "t", "query": query } });
    let all =
        |query| found(rawdoc! { "text": { "path": "t", "query": query, "matchCriteria": "all" } });
    assert_eq!(phrase("free wi-fi here"), [0, 1, 2]);
    assert_eq!(all("free wi-fi here"), [0, 1, 2, 3]);
    assert_eq!(
        ["e-mail address", "café-bar", &long].map(phrase),
        [[5], [6], [7]]
    );
    assert!(phrase("-").is_empty() && all("-").is_empty());
}

#[test]
fn a_long_phrase_matches_any_mix_of_spellings_and_synonyms_are_rejected() {
    let filter =
        rawdoc! { "type": "wordDelimiterGraph", "delimiterOptions": { "concatenateWords": true } };
    let analyzer = rawdoc! { "name": "a", "tokenizer": { "type": "whitespace" }, "tokenFilters": [filter, { "type": "length", "min": 2 }] };
    let with_synonyms = |name: &str| {
        let mapping = rawdoc! { "name": "s", "analyzer": name, "source": { "collection": "c" } };
        rawdoc! { "analyzer": "a", "analyzers": [analyzer.clone()], "mappings": { "dynamic": true }, "synonyms": [mapping] }
    };
    let mixed = "abcd ab-cd ab cd ".repeat(4);
    let texts = [
        format!("email {} to end", "abcd ".repeat(12)),
        format!("my mail {mixed} to end"),
        format!("e-mail {mixed} x end"),
        format!("email {mixed} end"),
        format!("email abcd {mixed} to end"),
        format!("{mixed} to end"),
    ];
    let documents = (0..)
        .zip(texts)
        .map(|(id, it)| rawdoc! { "_id": id, "t": it });
    let mut fixture = Fixture::new(&with_synonyms("lucene.standard"), documents);
    fixture.synonyms.push(("s", std::sync::Arc::default()));
    let query = format!("e-mail {} x end", "ab-cd ".repeat(12));
    let phrase = |slop: i32| rawdoc! { "phrase": { "path": "t", "query": &*query, "slop": slop }, "sort": { "_id": 1 }, "scoreDetails": true };
    assert_eq!(fixture.ids(&phrase(0)), [0, 1, 2]);
    let message = |search: RawDocumentBuf| fixture.search(&search).err().expect("an error").message;
    assert!(message(phrase(1)).contains("1024"));
    let text = rawdoc! { "text": { "path": "t", "query": "wi-fi", "synonyms": "s" } };
    assert!(message(text).contains("wordDelimiterGraph"));
    assert!(text_search::Definition::parse(&with_synonyms("a")).is_err());
}
