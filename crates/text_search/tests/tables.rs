//! Examples of analyzers, operators and options.

use bson::{DateTime, RawArrayBuf, RawBson, RawDocument, RawDocumentBuf, cstr, rawbson, rawdoc};
use text_search::Wanted;

use crate::fixture::{EVERYTHING, Fixture, search_all};

/// An index of the field `f`, with one document for each value. Ids count from 0.
fn field(mapping: RawBson, values: RawBson) -> Fixture {
    let values = document::raw::members(values.as_array().expect("it is an array")).zip(0..);
    let documents =
        values.map(|(value, id)| rawdoc! { "_id": id, "f": document::raw::owned(value) });
    Fixture::new(
        &rawdoc! { "mappings": { "fields": { "f": mapping } } },
        documents,
    )
}

#[track_caller]
fn finds(fixture: &Fixture, specification: RawDocumentBuf, expected: &[i32]) {
    let mut ids = fixture.ids(&specification);
    ids.sort();
    assert_eq!(
        ids,
        expected,
        "{}",
        document::display::document(&specification)
    );
}

fn scores(fixture: &Fixture, specification: &RawDocument) -> Vec<f32> {
    let hits = fixture
        .search(specification)
        .expect("the query is valid")
        .hits;
    hits.iter().map(|hit| hit.score).collect()
}

#[test]
fn analyzers() {
    let text = "The O'Neil's e-mail: 3.14 RUNNING";
    for (analyzer, text, present, absent) in [
        (
            "standard",
            text,
            &["the", "o'neil's", "e", "3.14", "running"][..],
            "e-mail",
        ),
        (
            "standard",
            "ΣΟΦΟΣ İz 日本 😀!",
            &["σοφοσ", "iz", "日", "😀"],
            "!",
        ),
        ("simple", text, &["o", "neil", "s", "mail"], "3.14"),
        ("whitespace", text, &["The", "e-mail:"], "the"),
        ("keyword", text, &[text], "The"),
        ("english", text, &["o'neil", "run"], "the"),
        (
            "french",
            "L'avion et les chevaux",
            &["avion", "cheval"],
            "et",
        ),
        ("german", "Die Häuser", &["haus"], "die"),
        ("turkish", "IRMAK'ta", &["ırmak"], "irmak"),
    ] {
        let fixture = field(
            rawbson!({ "type": "string", "analyzer": format!("lucene.{analyzer}") }),
            rawbson!([text]),
        );
        let term = |term| rawdoc! { "term": { "path": "f", "query": term } };
        present
            .iter()
            .for_each(|it| finds(&fixture, term(*it), &[0]));
        finds(&fixture, term(absent), &[]);
    }
}

#[test]
fn every_language_has_stop_words() {
    let stop_words = "arabic:في danish:og dutch:het english:the finnish:ja french:les german:und greek:και hungarian:és \
        italian:che norwegian:og portuguese:que romanian:care russian:и spanish:los swedish:och turkish:ve";
    for (language, word) in stop_words.split(' ').filter_map(|it| it.split_once(':')) {
        let fixture = field(
            rawbson!({ "type": "string", "analyzer": format!("lucene.{language}") }),
            rawbson!([word, "xyz"]),
        );
        finds(
            &fixture,
            rawdoc! { "text": { "path": "f", "query": format!("{word} xyz") } },
            &[1],
        );
    }
}

#[test]
fn string_options() {
    let values = || {
        rawbson!([
            "cats and dogs",
            "cat dog",
            ["cat", "dog"],
            "cat cat cat cat cat"
        ])
    };
    let multi = rawbson!({ "type": "string", "multi": { "en": { "type": "string", "analyzer": "lucene.english" } } });
    let fixture = field(multi, values());
    let phrase = |path: RawBson, query| rawdoc! { "phrase": { "path": path, "query": query } };
    finds(&fixture, phrase(rawbson!("f"), "cat dog"), &[1]);
    finds(
        &fixture,
        phrase(rawbson!({ "value": "f", "multi": "en" }), "cat or dog"),
        &[0],
    );
    let cat = rawdoc! { "text": { "path": "f", "query": "Cat" } };
    finds(
        &field(rawbson!({ "type": "string", "ignoreAbove": 3 }), values()),
        cat.clone(),
        &[2],
    );
    finds(
        &field(
            rawbson!({ "type": "string", "searchAnalyzer": "lucene.keyword" }),
            values(),
        ),
        cat.clone(),
        &[],
    );
    let plain = field(
        rawbson!({ "type": "string", "indexOptions": "docs", "norms": "omit" }),
        values(),
    );
    assert!(matches!(scores(&plain, &cat)[..], [a, b, c] if a == b && b == c));
    assert!(plain.search(&phrase(rawbson!("f"), "cat dog")).is_err());
}

#[test]
fn mappings() {
    let definition = rawdoc! {
        "typeSets": [{ "name": "tokens", "types": [{ "type": "token", "normalizer": "lowercase" }] }],
        "mappings": { "fields": {
            "a": { "type": "document", "dynamic": true, "fields": { "b": [{ "type": "token" }, { "type": "string" }] } },
            "t": { "type": "document", "dynamic": { "typeSet": "tokens" } },
            "v": { "type": "knnVector", "dimensions": 2, "similarity": "cosine" },
        } },
    };
    let document = rawdoc! { "_id": 0, "a": [{ "b": "X y", "c": { "d": true, "e": null } }], "t": { "u": "Up" }, "v": [1, 2], "z": 1 };
    let fixture = Fixture::new(&definition, [document]);
    assert_eq!(
        Vec::from_iter(fixture.definition.top_level_fields().unwrap()),
        ["a", "t"]
    );
    let equals = |path, value: RawBson| rawdoc! { "equals": { "path": path, "value": value } };
    finds(&fixture, equals("a.b", rawbson!("X y")), &[0]);
    finds(&fixture, equals("a.b", rawbson!("x y")), &[]);
    finds(&fixture, equals("a.c.d", rawbson!(true)), &[0]);
    finds(&fixture, equals("a.c.e", rawbson!(null)), &[0]);
    finds(&fixture, equals("t.u", rawbson!("uP")), &[0]);
    finds(
        &fixture,
        rawdoc! { "text": { "path": { "wildcard": "a.*" }, "query": "x" } },
        &[0],
    );
    for (path, expected) in [
        ("a", &[0][..]),
        ("a.c", &[0]),
        ("a.x", &[]),
        ("v", &[]),
        ("z", &[]),
    ] {
        finds(&fixture, rawdoc! { "exists": { "path": path } }, expected);
    }
}

#[test]
fn numbers() {
    let big = (1_i64 << 53) + 1;
    let values = || rawbson!([-2, -0.0, 2.5, big, big - 1, f64::NAN, i64::MAX]);
    let doubles = field(rawbson!({ "type": "number" }), values());
    let integers = field(
        rawbson!({ "type": "number", "representation": "int64" }),
        values(),
    );
    for (operator, of_doubles, of_integers) in [
        (
            rawdoc! { "equals": { "path": "f", "value": big } },
            &[3, 4][..],
            &[3][..],
        ),
        (
            rawdoc! { "in": { "path": "f", "value": [0, 2.5] } },
            &[1, 2],
            &[1],
        ),
        (
            rawdoc! { "range": { "path": "f", "gt": 2.1 } },
            &[2, 3, 4, 6],
            &[3, 4, 6],
        ),
        (
            rawdoc! { "range": { "path": "f", "gte": -1.5, "lt": 2.1 } },
            &[1],
            &[1, 2],
        ),
        (
            rawdoc! { "range": { "path": "f", "gt": -2.5, "lte": -0.5 } },
            &[0],
            &[0],
        ),
        (rawdoc! { "range": { "path": "f", "gte": 1e30 } }, &[], &[]),
    ] {
        finds(&doubles, operator.clone(), of_doubles);
        finds(&integers, operator, of_integers);
    }
    let without_doubles = field(
        rawbson!({ "type": "number", "indexDoubles": false }),
        values(),
    );
    finds(
        &without_doubles,
        rawdoc! { "range": { "path": "f", "lt": 9 } },
        &[0],
    );
}

#[test]
fn autocomplete() {
    for (tokenization, query, order, expected) in [
        ("edgeGram", "cre", "any", &[0, 1][..]),
        ("edgeGram", "c", "any", &[]),
        ("edgeGram", "rem", "any", &[]),
        ("edgeGram", "CRÈME B", "sequential", &[0]),
        ("edgeGram", "creme brownie", "sequential", &[0]),
        ("edgeGram", "bru ic", "any", &[0, 1]),
        ("edgeGram", "bru ic", "sequential", &[]),
        ("rightEdgeGram", "eam", "any", &[1]),
        ("rightEdgeGram", "cre", "any", &[]),
        ("rightEdgeGram", "spice cream", "sequential", &[1]),
        ("nGram", "rem", "any", &[0]),
    ] {
        let mapping =
            rawbson!({ "type": "autocomplete", "tokenization": tokenization, "maxGrams": 7 });
        let fixture = field(mapping, rawbson!(["Crème brûlée", "ice cream", ""]));
        finds(
            &fixture,
            rawdoc! { "autocomplete": { "path": "f", "query": query, "tokenOrder": order } },
            expected,
        );
    }
    let unfolded = field(
        rawbson!({ "type": "autocomplete", "foldDiacritics": false }),
        rawbson!(["Crème", "cream"]),
    );
    finds(
        &unfolded,
        rawdoc! { "autocomplete": { "path": "f", "query": "crè" } },
        &[0],
    );
    finds(
        &unfolded,
        rawdoc! { "autocomplete": { "path": "f", "query": "rcea", "fuzzy": { "maxEdits": 1 } } },
        &[1],
    );
}

#[test]
fn regular_expressions() {
    let fixture = field(
        rawbson!({ "type": "string", "analyzer": "lucene.keyword" }),
        rawbson!(["ab", "abb", "a.é", "x07", "^a$"]),
    );
    for (pattern, expected) in [
        ("ab", &[0][..]),
        ("ab{2,}|x\\d+", &[1, 3]),
        ("a..", &[1, 2]),
        ("a\".\"[^a-z]", &[2]),
        ("(a|x)@b", &[0, 1]),
        ("x<1-10>", &[3]),
        ("x<1-9>|#", &[]),
        ("^a$", &[4]),
    ] {
        finds(
            &fixture,
            rawdoc! { "regex": { "path": "f", "query": pattern } },
            expected,
        );
    }
}

pub fn animals() -> Fixture {
    field(
        rawbson!({ "type": "string" }),
        rawbson!(["quick brown fox", "quick red dog", "lazy brown dog"]),
    )
}

#[test]
fn query_strings() {
    let fixture = animals();
    for (query, expected) in [
        ("fox lazy", &[0, 2][..]),
        ("quick AND NOT fox", &[1]),
        ("fox OR lazy AND dog", &[0, 2]),
        ("(fox OR lazy) AND dog", &[2]),
        ("+dog -red fox", &[2]),
        ("NOT dog", &[0]),
        ("other:fox f:(red OR lazy)", &[1, 2]),
        ("\"brown dog\" \"quick fox\"~1", &[0, 2]),
        ("L?z* /r.d/", &[1, 2]),
        ("*:fax~1", &[0]),
        ("{fox TO lazy]", &[2]),
        ("[red TO *]", &[1]),
        ("*:*", &[0, 1, 2]),
    ] {
        finds(
            &fixture,
            rawdoc! { "queryString": { "defaultPath": "f", "query": query } },
            expected,
        );
    }
    assert_eq!(
        fixture.ids(&rawdoc! { "queryString": { "defaultPath": "f", "query": "fox lazy^2" } }),
        [2, 0]
    );
    assert_eq!(
        fixture.ids(&rawdoc! { "moreLikeThis": { "like": { "f": "lazy dog" } } }),
        [2, 1]
    );
}

#[test]
fn spans() {
    let fixture = animals();
    let term = |term| rawdoc! { "term": { "path": "f", "query": term } };
    let near = |a, b, slop, ordered| rawdoc! { "near": { "clauses": [term(a), term(b)], "slop": slop, "inOrder": ordered } };
    let first = |inner| rawdoc! { "first": { "operator": inner, "endPositionLte": 2 } };
    let contains = |returned| rawdoc! { "contains": { "big": near("quick", "fox", 1, true), "little": term("brown"), "spanToReturn": returned } };
    for (span, expected) in [
        (near("dog", "quick", 1, false), &[1][..]),
        (near("dog", "quick", 1, true), &[]),
        (near("quick", "dog", 0, true), &[]),
        (
            first(rawdoc! { "or": { "clauses": [term("red"), term("fox")] } }),
            &[1],
        ),
        (
            rawdoc! { "subtract": { "include": term("brown"), "exclude": near("lazy", "dog", 1, true) } },
            &[0],
        ),
        (first(contains("inner")), &[0]),
        (contains("outer"), &[0]),
        (first(contains("outer")), &[]),
    ] {
        finds(&fixture, rawdoc! { "span": span }, expected);
    }
}

#[test]
fn geometries() {
    let point = |x: f64, y: f64| rawdoc! { "type": "Point", "coordinates": [x, y] };
    let square = |r: i32| rawdoc! { "type": "Polygon", "coordinates": [[[-r, -r], [r, -r], [r, r], [-r, r], [-r, -r]]] };
    let values = rawbson!([
        point(0.0, 1.0),
        point(179.5, 0.0),
        square(5),
        point(0.0, 91.0)
    ]);
    let fixture = field(rawbson!({ "type": "geo", "indexShapes": true }), values);
    let circle = |radius| rawdoc! { "geoWithin": { "path": "f", "circle": { "center": point(0.0, 0.0), "radius": radius } } };
    let shape = |relation, geometry| rawdoc! { "geoShape": { "path": "f", "relation": relation, "geometry": geometry } };
    let corners = rawdoc! { "bottomLeft": point(179.0, -2.0), "topRight": point(-179.0, 2.0) };
    for (operator, expected) in [
        (circle(111_196), &[0][..]),
        (circle(111_194), &[]),
        (
            rawdoc! { "geoWithin": { "path": "f", "box": corners } },
            &[1],
        ),
        (
            rawdoc! { "geoWithin": { "path": "f", "geometry": square(9) } },
            &[0],
        ),
        (shape("within", square(9)), &[0, 2]),
        (shape("within", square(2)), &[0]),
        (shape("intersects", square(2)), &[0, 2]),
        (shape("disjoint", square(2)), &[1]),
        (shape("contains", square(2)), &[2]),
        (shape("contains", point(0.0, 1.0)), &[0, 2]),
    ] {
        finds(&fixture, operator, expected);
    }
    assert_eq!(
        fixture
            .ids(&rawdoc! { "near": { "path": "f", "origin": point(170.0, 0.0), "pivot": 1000 } }),
        [1, 0]
    );
}

#[test]
fn score_options() {
    let documents = [rawdoc! { "_id": 0, "n": [1, 100] }, rawdoc! { "_id": 1 }];
    let fixture = Fixture::new(&rawdoc! { "mappings": { "dynamic": true } }, documents);
    for (score, expected) in [
        (rawdoc! { "constant": { "value": 5 } }, [5.0, 5.0]),
        (
            rawdoc! { "boost": { "path": "n", "undefined": 3 } },
            [100.0, 3.0],
        ),
        (
            rawdoc! { "function": { "log": { "path": "n" } } },
            [2.0, 0.0],
        ),
        (
            rawdoc! { "function": { "add": [{ "score": "relevance" }, { "path": "n" }, { "constant": -2 }] } },
            [99.0, 0.0],
        ),
        (
            rawdoc! { "function": { "gauss": { "path": "n", "origin": 100, "scale": 45, "offset": 10 } } },
            [1.0, 0.0625],
        ),
        (
            rawdoc! { "boost": { "value": 1e300 } },
            [f32::MAX, f32::MAX],
        ),
    ] {
        assert_eq!(
            scores(
                &fixture,
                &rawdoc! { "exists": { "path": "_id", "score": score } }
            ),
            expected
        );
    }
}

#[test]
fn score_details_add_up() {
    let hit = animals()
        .search(&rawdoc! { "text": { "path": "f", "query": "quick fox" }, "scoreDetails": true })
        .unwrap()
        .hits
        .remove(0);
    let value = |node: &RawDocument| node.get_f64("value").unwrap();
    fn details(node: &RawDocument) -> Vec<&RawDocument> {
        document::raw::members(node.get_array("details").unwrap())
            .filter_map(|it| it.as_document())
            .collect()
    }
    let root = hit.score_details.unwrap();
    assert_eq!(value(&root), f64::from(hit.score));
    let products = details(&root)
        .into_iter()
        .map(|term| details(term).into_iter().map(value).product::<f64>());
    assert!((products.sum::<f64>() - value(&root)).abs() < 1e-6);
}

#[test]
fn values_of_different_types_sort_as_in_bson() {
    let mapping = RawArrayBuf::from_iter(
        ["date", "boolean", "token", "number"].map(|name| rawdoc! { "type": name }),
    );
    let fixture = field(
        mapping.into(),
        rawbson!([DateTime::from_millis(-1), true, "a\0", "a", 3, -0.5, null]),
    );
    let sorted =
        |order| fixture.ids(&rawdoc! { "exists": { "path": "f" }, "sort": { "f": order } });
    assert_eq!(sorted(1), [6, 5, 4, 3, 2, 1, 0]);
    assert_eq!(sorted(-1), [0, 1, 2, 3, 4, 5, 6]);
}

#[test]
fn dynamically_mapped_strings_sort_and_page_like_tokens() {
    let values = rawbson!([
        "pear",
        true,
        ["zoo", "ant"],
        3,
        null,
        "",
        "Pear",
        [7, "fig"],
        "pear"
    ]);
    let values = document::raw::members(values.as_array().unwrap()).zip(0..);
    let documents: Vec<_> = values
        .map(|(value, id)| rawdoc! { "_id": id, "n": id % 2, "o": { "f": document::raw::owned(value) } })
        .collect();
    let dynamic = rawdoc! { "mappings": { "dynamic": true } };
    let dynamic = Fixture::new(&dynamic, documents.clone());
    let types =
        RawArrayBuf::from_iter(["boolean", "token", "number"].map(|it| rawdoc! { "type": it }));
    let o = rawdoc! { "type": "document", "fields": { "f": types } };
    let tokens = rawdoc! { "mappings": { "dynamic": true, "fields": { "o": o } } };
    let tokens = Fixture::new(&tokens, documents);

    let all = |sort: &RawDocumentBuf| rawdoc! { "exists": { "path": "n" }, "sort": sort.clone() };
    let ascending = rawdoc! { "o.f": 1 };
    assert_eq!(dynamic.ids(&all(&ascending)), [4, 3, 7, 5, 6, 2, 0, 8, 1]);
    let two = Wanted {
        hits: Some(2),
        ..EVERYTHING
    };
    let page = |fixture: &Fixture, query: &RawDocumentBuf| {
        let results = search_all(std::slice::from_ref(fixture), query, two, &|| false);
        let hits = results.unwrap().hits.into_iter();
        hits.map(|hit| (hit.number, hit.sequence_token))
            .collect::<Vec<_>>()
    };
    for sort in [
        ascending,
        rawdoc! { "o.f": -1 },
        rawdoc! { "n": -1, "o.f": 1 },
    ] {
        assert_eq!(dynamic.ids(&all(&sort)), tokens.ids(&all(&sort)));
        for hit in tokens.search(&all(&sort)).unwrap().hits {
            for side in [cstr!("searchAfter"), cstr!("searchBefore")] {
                let mut query = all(&sort);
                query.append(side, hit.sequence_token.as_deref().unwrap());
                assert_eq!(page(&dynamic, &query), page(&tokens, &query));
            }
        }
    }
}

#[test]
fn strings_above_the_ignored_length_count_as_missing_in_a_sort() {
    let multi = rawdoc! { "m": { "type": "string" } };
    let text = rawdoc! { "type": "string", "ignoreAbove": 3, "multi": multi };
    let mapping = || rawbson!([text.clone(), { "type": "number" }]);
    let sorted = rawdoc! { "exists": { "path": "f" }, "sort": { "f": 1 } };
    let long = field(mapping(), rawbson!(["pear", "apple"]));
    assert_eq!(long.ids(&sorted), [0, 1]);
    let mixed = field(mapping(), rawbson!(["pear", "apple", ["c", "aaaa"], "b"]));
    assert_eq!(mixed.ids(&sorted), [0, 1, 3, 2]);
}

#[test]
fn a_facet_ignores_the_filters_that_do_not_affect_it() {
    let fixture = field(
        rawbson!([{ "type": "stringFacet" }, { "type": "token" }]),
        rawbson!(["a", "b", "b"]),
    );
    let facet = rawdoc! { "type": "string", "path": "f" };
    let operator = rawdoc! { "compound": { "filter": { "equals": { "path": "f", "value": "a", "doesNotAffect": "free" } } } };
    let specification = rawdoc! { "facet": { "operator": operator, "facets": { "free": facet.clone(), "bound": facet } } };
    let (a, b) = (
        rawdoc! { "_id": "a", "count": 1_i64 },
        rawdoc! { "_id": "b", "count": 2_i64 },
    );
    let facets = rawdoc! { "free": { "buckets": [b, a.clone()] }, "bound": { "buckets": [a] } };
    assert_eq!(
        fixture.search(&specification).unwrap().meta,
        Some(rawdoc! { "count": { "lowerBound": 1_i64 }, "facet": facets })
    );
}

#[test]
fn highlights() {
    let mapping =
        rawbson!([{ "type": "string", "analyzer": "lucene.english" }, { "type": "autocomplete" }]);
    let fixture = field(
        mapping,
        rawbson!([["One café. No dog here. Cats and cafés!", "A cat"]]),
    );
    let text = || rawdoc! { "text": { "path": "f", "query": "café cat" } };
    for (mut specification, highlight, expected) in [
        (
            text(),
            rawdoc! { "path": "f" },
            "One <café>. |<Cats> and <cafés>!|A <cat>",
        ),
        (
            text(),
            rawdoc! { "path": "f", "maxNumPassages": 1 },
            "<Cats> and <cafés>!",
        ),
        (
            text(),
            rawdoc! { "path": { "wildcard": "*" }, "maxCharsToExamine": 8 },
            "One <café>",
        ),
        (
            rawdoc! { "autocomplete": { "path": "f", "query": "dog h" } },
            rawdoc! { "path": "f" },
            "No <dog here>. ",
        ),
        (
            rawdoc! { "compound": { "mustNot": text() } },
            rawdoc! { "path": "f" },
            "",
        ),
    ] {
        specification.append(cstr!("highlight"), highlight);
        let passages = fixture
            .search(&specification)
            .unwrap()
            .presenter
            .highlights(&fixture.documents[0])
            .unwrap();
        let rendered = document::raw::members(&passages).map(|passage| {
            let texts =
                document::raw::members(passage.as_document().unwrap().get_array("texts").unwrap());
            String::from_iter(texts.filter_map(|it| it.as_document()).map(|it| {
                match (it.get_str("type").unwrap(), it.get_str("value").unwrap()) {
                    ("hit", value) => format!("<{value}>"),
                    (_, value) => value.to_owned(),
                }
            }))
        });
        assert_eq!(rendered.collect::<Vec<_>>().join("|"), expected);
    }
}

#[test]
fn stored_source() {
    let document = rawdoc! { "_id": 0, "a": [7, { "b": 1, "c": 2 }], "d": 3, "a.b": 4 };
    for (stored, expected) in [
        (rawbson!(true), document.clone()),
        (
            rawbson!({ "include": ["a.b"] }),
            rawdoc! { "_id": 0, "a": [{ "b": 1 }], "a.b": 4 },
        ),
        (
            rawbson!({ "exclude": ["a.b", "d", "_id"] }),
            rawdoc! { "_id": 0, "a": [7, { "c": 2 }] },
        ),
    ] {
        let fixture = Fixture::new(&rawdoc! { "mappings": {}, "storedSource": stored }, []);
        for (flag, expected) in [(true, &expected), (false, &document)] {
            let results = fixture
                .search(&rawdoc! { "exists": { "path": "d" }, "returnStoredSource": flag })
                .unwrap();
            assert_eq!(results.presenter.present(&document), *expected);
        }
    }
}
