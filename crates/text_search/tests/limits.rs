//! Memory, cost and the limits of queries.

use std::cell::Cell;

use bson::raw::CString;
use bson::{RawArrayBuf, RawDocumentBuf, rawdoc};
use document::raw::{self, DocumentWriter};
use search_segments::Builder;
use splitmix::Random;
use text_search::Wanted;

use crate::fixture::{EVERYTHING, Fixture, search_all};
use crate::model::Row;

fn dynamic(documents: impl IntoIterator<Item = RawDocumentBuf>) -> Fixture {
    Fixture::new(&rawdoc! { "mappings": { "dynamic": true } }, documents)
}

/// The size of a segment relative to that of its documents.
fn relative_size(documents: &[RawDocumentBuf]) -> f64 {
    let (definition, mut builder) = (dynamic([]).definition, Builder::default());
    for (document, key) in documents.iter().zip(0_u16..) {
        assert!(definition.add_fields(&mut builder, document, usize::MAX));
        builder.end_document(&key.to_be_bytes(), 0);
    }
    let mut segment = Vec::new();
    builder.finish(&mut segment).expect("it is in memory");
    let bytes: usize = documents.iter().map(|it| it.as_bytes().len()).sum();
    segment.len() as f64 / bytes as f64
}

#[test]
fn a_facet_is_exact_when_its_strings_exceed_their_memory() {
    let definition = rawdoc! { "mappings": { "fields": { "t": { "type": "token" } } } };
    let string = |id: i32| format!("{:04}{}", id % 2_397, "x".repeat(16_000));
    let fixture = Fixture::new(
        &definition,
        (0..2_400).map(|id| rawdoc! { "_id": id, "t": string(id) }),
    );
    let query = rawdoc! { "facet": { "facets": { "f": { "type": "string", "path": "t", "numBuckets": 5 } } } };
    let buckets = (0..5).map(|id| rawdoc! { "_id": string(id), "count": 1 + i64::from(id < 3) });
    let meta = fixture.search(&query).unwrap().meta.unwrap();
    let expected = rawdoc! { "f": { "buckets": RawArrayBuf::from_iter(buckets) } };
    assert!(meta.get_document("facet").unwrap() == &*expected);
}

#[test]
fn the_size_of_a_segment_is_proportional_to_the_data() {
    let random = &mut Random::new(1);
    let mixed: Vec<_> = (0..1000)
        .map(|id| Row::random(random, id).document())
        .collect();
    assert!(relative_size(&mixed) < 0.8);
    let mut embedding = || RawArrayBuf::from_iter((0..384).map(|_| random.next() as f64));
    let embeddings: Vec<_> = (0..100)
        .map(|_| rawdoc! { "embedding": embedding() })
        .collect();
    assert!(relative_size(&embeddings) < 1.0);
    let unique_words: Vec<_> = (0..2000)
        .map(|_| rawdoc! { "text": format!("{:x}", random.next()) })
        .collect();
    assert!(relative_size(&unique_words) < 1.5);
    // A field must have a constant overhead, not one proportional to the number of documents.
    let unique_fields = (0..2000).map(|id| {
        let mut document = DocumentWriter::new();
        document.string(&format!("text{id}"), "word");
        document.i32(&format!("number{id}"), id);
        document.finish()
    });
    assert!(relative_size(&unique_fields.collect::<Vec<_>>()) < 4.0);
}

#[test]
fn selective_queries_allocate_nothing_per_document() {
    let words = |id| format!("common w{id}");
    let mut fixture = dynamic((0..20_000).map(|id| rawdoc! { "_id": id, "t": words(id) }));
    fixture.remove(3);
    fixture.remove(4);
    let text = |query| rawdoc! { "text": { "path": "t", "query": query } };
    for specification in [
        text("w15000 missing w3 w4"),
        rawdoc! { "phrase": { "path": "t", "query": "common w15000" } },
        rawdoc! { "equals": { "path": "_id", "value": 15_000 } },
        rawdoc! { "in": { "path": "_id", "value": RawArrayBuf::from_iter((-300..0).chain([15_000])) } },
        rawdoc! { "compound": {
            "must": [text("common"), text("w15000")],
            "should": text("common w1"),
            "filter": [{ "range": { "path": "_id", "gte": 0 } }, { "exists": { "path": "t" } }],
        } },
    ] {
        let measured =
            allocation_counter::measure(|| assert_eq!(fixture.ids(&specification), [15_000]));
        assert!(measured.bytes_max < 60_000, "{} bytes", measured.bytes_max);
    }
    // Finding the best hit must skip the documents that contain only the common word.
    let (parts, best) = (
        [fixture],
        Wanted {
            hits: Some(1),
            meta: false,
            ..EVERYTHING
        },
    );
    let measured = allocation_counter::measure(|| {
        let results = search_all(&parts, &text("common w15000"), best, &|| false).unwrap();
        assert_eq!(results.hits[0].number, 15_000);
    });
    assert!(measured.bytes_max < 60_000, "{} bytes", measured.bytes_max);
}

#[test]
fn searches_can_be_interrupted() {
    let fixture = [dynamic(
        (0..300).map(|id| rawdoc! { "_id": id, "t": "a ".repeat(200) }),
    )];
    let polls = Cell::new(0);
    let stop = || polls.replace(polls.get() + 1) >= 3;
    let phrase = rawdoc! { "phrase": { "path": "t", "query": "a ".repeat(100), "slop": 50 } };
    assert!(
        search_all(
            &fixture,
            &phrase,
            Wanted {
                hits: Some(1),
                ..EVERYTHING
            },
            &stop
        )
        .is_err()
    );
    assert_eq!(polls.get(), 4);
}

#[test]
fn wildcard_paths_expand_within_a_limit() {
    let mut document = DocumentWriter::new();
    (0..2000).for_each(|field| document.string(&format!("f{field}"), "a"));
    document.i32("_id", 1);
    let fixture = dynamic([document.finish()]);
    let text =
        |words| rawdoc! { "text": { "path": { "wildcard": "*" }, "query": "a ".repeat(words) } };
    assert_eq!(fixture.ids(&text(2)), [1]);
    assert!(
        fixture
            .search(&text(40))
            .err()
            .unwrap()
            .message
            .contains("too many terms")
    );
}

#[test]
fn oversized_queries_are_rejected() {
    let fixture = dynamic([rawdoc! { "_id": 1, "t": "a" }]);
    let text = |query: String| rawdoc! { "text": { "path": "t", "query": query } };
    let nested = |depth| {
        (0..depth).fold(
            text("a".to_owned()),
            |inner, _| rawdoc! { "compound": { "must": inner } },
        )
    };
    let regex = |query: String| rawdoc! { "regex": { "path": "t", "query": query, "allowAnalyzedField": true } };
    let query_string =
        |query: String| rawdoc! { "queryString": { "defaultPath": "t", "query": query } };
    let deepest_regex = regex(format!("{}a{}", "(b|c?".repeat(32), ")+*?".repeat(32)));
    for specification in [text("a ".repeat(1024)), nested(49), deepest_regex] {
        assert_eq!(fixture.ids(&specification), [1]);
    }
    for (specification, message) in [
        (text("a ".repeat(1025)), "too many clauses"),
        (text("a".repeat(1 << 19)), "too many clauses"),
        (query_string("a ".repeat(100_000)), "too many clauses"),
        (query_string("(".repeat(100_000)), "nested"),
        (nested(90), "nested"),
        (regex("(".repeat(100_000)), "nesting"),
        (regex("a".repeat(200_000)), "longer"),
        (regex("(.{1000}){1000}".to_owned()), "too complex"),
    ] {
        let error = fixture.search(&specification).err().unwrap();
        assert!(error.message.contains(message), "{error}");
    }
}

#[track_caller]
fn assert_fails(fixture: &Fixture, specification: &RawDocumentBuf, message: &str) {
    let error = fixture.search(specification).err().expect("it fails");
    assert!(error.message.contains(message), "{error}");
}

#[test]
fn repeated_query_terms_use_bounded_memory_for_positions() {
    let mut fixture = dynamic([
        rawdoc! { "_id": 1, "t": format!("b {}", "a ".repeat(20_000)) },
        rawdoc! { "_id": 2, "t": "a" },
    ]);
    let phrase = rawdoc! { "phrase": { "path": "t", "query": format!("{}b", "a ".repeat(300)) } };
    let measured = allocation_counter::measure(|| assert!(fixture.ids(&phrase).is_empty()));
    assert!(measured.bytes_max < 1 << 20, "{} bytes", measured.bytes_max);
    let terms = RawArrayBuf::from_iter(["a"; 300]);
    let span = rawdoc! { "span": { "term": { "path": "t", "query": terms } } };
    assert_fails(&fixture, &span, "times in one document");
    fixture.remove(0);
    assert_eq!(fixture.ids(&span), [2]);
}

#[test]
fn copies_of_long_strings_are_limited() {
    let definition = rawdoc! { "analyzer": "lucene.keyword", "mappings": { "fields": {
        "t": [{ "type": "token" }, { "type": "string" }],
    } } };
    let long = "a".repeat(32_000);
    let documents = (0..8).map(|id| rawdoc! { "_id": id, "t": &*long });
    let fixture = Fixture::new(&definition, documents);
    let (paths, longer) = (
        |count| RawArrayBuf::from_iter(vec!["t"; count]),
        long.repeat(4),
    );
    let text = |count| rawdoc! { "path": paths(count), "query": &*long };
    for (specification, message) in [
        (
            rawdoc! { "in": { "path": paths(1000), "value": &*longer } },
            "too many values",
        ),
        (
            rawdoc! { "range": { "path": paths(1000), "gt": &*longer } },
            "too many values",
        ),
        (rawdoc! { "text": text(1000) }, "too many terms"),
        (
            rawdoc! { "text": text(400), "scoreDetails": true },
            "add a $limit",
        ),
    ] {
        assert_fails(&fixture, &specification, message);
    }
}

#[test]
fn a_search_can_be_interrupted_within_the_arrays_of_one_document() {
    let point = |x: f64| rawdoc! { "type": "Point", "coordinates": [x, 50.0] };
    let document = rawdoc! {
        "_id": 1,
        "n": RawArrayBuf::from_iter(0..4000),
        "g": RawArrayBuf::from_iter((0..1000).map(|it| point(f64::from(it) / 100.0))),
    };
    let fields = rawdoc! { "n": { "type": "number" }, "g": { "type": "geo" } };
    let fixture = [Fixture::new(
        &rawdoc! { "mappings": { "fields": fields } },
        [document],
    )];
    let triangle = rawdoc! { "type": "Polygon", "coordinates": [[[0, 0], [1, 0], [1, 1], [0, 0]]] };
    let paths = || RawArrayBuf::from_iter(["n"; 200]);
    for clause in [
        rawdoc! { "geoWithin": { "path": "g", "geometry": triangle } },
        rawdoc! { "near": { "path": paths(), "origin": 0, "pivot": 1 } },
        rawdoc! { "range": { "path": paths(), "lt": 0 } },
    ] {
        let polls = Cell::new(0);
        let stop = || polls.replace(polls.get() + 1) >= 10;
        let specification =
            rawdoc! { "compound": { "must": { "exists": { "path": "n" } }, "should": clause } };
        assert!(search_all(&fixture, &specification, EVERYTHING, &stop).is_err());
        assert_eq!(polls.get(), 11);
    }
}

#[test]
fn the_number_of_ngrams_per_document_is_limited() {
    let grams =
        rawdoc! { "type": "autocomplete", "tokenization": "nGram", "minGrams": 1, "maxGrams": 2 };
    let definition = rawdoc! {
        "mappings": { "dynamic": { "typeSet": "all" } },
        "typeSets": [{ "name": "all", "types": [grams] }],
    };
    let mut document = DocumentWriter::new();
    document.i32("_id", 1);
    (0..34).for_each(|field| document.string(&format!("f{field}"), &"a".repeat(32_000)));
    let fixture = Fixture::new(&definition, [document.finish()]);
    let finds = |path| fixture.ids(&rawdoc! { "autocomplete": { "path": path, "query": "aa" } });
    assert_eq!([finds("f31"), finds("f33")], [vec![1], vec![]]);
}

/// The texts of the highlights of the field `t`.
fn highlighted(text: &str, mut specification: RawDocumentBuf) -> Vec<String> {
    let options = rawdoc! { "path": "t", "maxCharsToExamine": i32::MAX };
    specification.append(bson::cstr!("highlight"), options);
    let results = dynamic([rawdoc! { "_id": 1, "t": "cat" }]).search(&specification);
    let passages = results
        .expect("the query is valid")
        .presenter
        .highlights(&rawdoc! { "t": text });
    let passages = passages.expect("they are requested");
    let texts = raw::members(&passages).filter_map(|it| it.as_document()?.get_array("texts").ok());
    let values = texts
        .flat_map(raw::members)
        .filter_map(|it| it.as_document()?.get_str("value").ok());
    values.map(str::to_owned).collect()
}

#[test]
fn highlighting_takes_bounded_work() {
    let cat = || rawdoc! { "text": { "path": "t", "query": "cat" } };
    // Long runs of these characters after a full stop must not make sentence splitting quadratic.
    for blank in [" ", "\t\u{345}", ")"] {
        let texts = highlighted(&format!("A cat.{}Dog", blank.repeat(100_000)), cat());
        assert!(texts[1] == "cat" && texts.concat().len() < 100);
    }
    let hits = |texts: Vec<String>| texts.iter().filter(|it| *it == "cat").count();
    assert!((100_000..140_000).contains(&hits(highlighted(&"cat ".repeat(200_000), cat()))));
    let patterns = RawArrayBuf::from_iter(
        (0..8)
            .map(|it| format!(".*a.{{100}}{it}"))
            .chain(["cat".to_owned()]),
    );
    let regex = rawdoc! { "regex": { "path": "t", "query": patterns, "allowAnalyzedField": true } };
    let text = format!("cat {} cat", "a".repeat(200_000));
    assert_eq!(hits(highlighted(&text, regex)), 1);
}

#[test]
fn highlighted_fields_share_patterns_and_ranges() {
    let mut document = DocumentWriter::new();
    (0..200).for_each(|field| document.string(&format!("f{field}"), "b"));
    document.i32("_id", 1);
    let fixture = dynamic([document.finish()]);
    let long = "a".repeat(50_000);
    let specification = rawdoc! {
        "queryString": { "defaultPath": "t", "query": format!("f*:([{long} TO c] {long}*)") },
        "highlight": { "path": "f1" },
    };
    let measured = allocation_counter::measure(|| assert_eq!(fixture.ids(&specification), [1]));
    assert!(
        measured.bytes_max < 9_000_000,
        "{} bytes",
        measured.bytes_max
    );
}

#[test]
fn a_document_takes_about_the_memory_that_is_counted() {
    let fields = |write: fn(&mut DocumentWriter, &str)| {
        let mut fields = DocumentWriter::new();
        (0..10_000).for_each(|n| write(&mut fields, &format!("u{n}")));
        let mut document = DocumentWriter::new();
        document.append(
            &"votes".repeat(96),
            bson::RawBsonRef::Document(&fields.finish()),
        );
        document.finish()
    };
    let distinct: Vec<_> = (0..30_000).map(|n| format!("w{n}")).collect();
    for document in [
        fields(|out, name| out.string(name, "y")),
        fields(|out, name| out.i32(name, 1)),
        rawdoc! { "t": "a ".repeat(120_000) },
        rawdoc! { "t": distinct.join(" ") },
        rawdoc! { "n": RawArrayBuf::from_iter(0..60_000) },
    ] {
        for (limit, fits) in [(1 << 20, false), (usize::MAX, true)] {
            let (definition, mut reserved) = (dynamic([]).definition, 0);
            let measured = allocation_counter::measure(|| {
                let mut builder = Builder::default();
                assert_eq!(definition.add_fields(&mut builder, &document, limit), fits);
                reserved = builder.memory_bytes();
                if fits {
                    builder.end_document(b"key", 0);
                    builder.finish(&mut std::io::sink()).unwrap();
                }
            });
            assert!(fits || reserved < limit + 2_000);
            // A vector that has just doubled counts three times its contents here.
            let ratio = measured.bytes_max as f64 / reserved as f64;
            assert!((0.4..3.0).contains(&ratio), "{ratio} times {reserved}");
        }
    }
}

#[test]
fn more_like_this_keeps_no_repeated_words_and_no_unknown_fields() {
    let fixture = dynamic([rawdoc! { "_id": 1, "t": "a" }]);
    let mut like = DocumentWriter::new();
    like.string("t", &"a ".repeat(20_000));
    like.open_document(&"votes".repeat(96));
    (0..2_000).for_each(|n| like.string(&format!("u{n}"), "y"));
    like.close();
    let query = rawdoc! { "moreLikeThis": { "like": like.finish() } };
    let measured = allocation_counter::measure(|| assert_eq!(fixture.ids(&query), [1]));
    assert!(measured.bytes_max < 3 * query.as_bytes().len() as u64);
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn the_strings_that_a_sort_reads_from_documents_are_limited() {
    let definition = rawdoc! { "analyzer": "lucene.keyword", "mappings": { "dynamic": true } };
    let text = "x".repeat(8_000);
    let documents = (0..300).map(|id| {
        let mut document = rawdoc! { "_id": id };
        for number in 0..32 {
            document.append(CString::try_from(format!("f{number}")).unwrap(), &*text);
        }
        document
    });
    let fixtures = [Fixture::new(&definition, documents)];
    let mut sort = RawDocumentBuf::new();
    for number in 0..32 {
        sort.append(CString::try_from(format!("f{number}")).unwrap(), 1);
    }
    let query = rawdoc! { "exists": { "path": "_id" }, "sort": sort };
    let error = fixtures[0].search(&query).err().unwrap();
    assert!(error.message.contains("lower a $limit"), "{error}");
    let ten = Wanted {
        hits: Some(10),
        ..EVERYTHING
    };
    assert_eq!(
        search_all(&fixtures, &query, ten, &|| false)
            .unwrap()
            .hits
            .len(),
        10
    );
}
