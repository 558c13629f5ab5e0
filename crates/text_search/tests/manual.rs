//! Behaviour that MongoDB's manual for Atlas Search states. The expected scores are those of its
//! examples; the texts are ours, with the lengths and term frequencies that determine those scores.

use bson::{RawBson, RawDocumentBuf, cstr, rawbson, rawdoc};
use document::raw;

use crate::fixture::Fixture;

fn dynamic(documents: impl IntoIterator<Item = RawDocumentBuf>) -> Fixture {
    Fixture::new(&rawdoc! { "mappings": { "dynamic": true } }, documents)
}

fn mapped(mapping: RawBson, values: impl IntoIterator<Item = RawBson>) -> Fixture {
    let documents = (0..)
        .zip(values)
        .map(|(id, it)| rawdoc! { "_id": id, "f": it });
    Fixture::new(
        &rawdoc! { "mappings": { "fields": { "f": mapping } } },
        documents,
    )
}

fn text(query: &str) -> RawDocumentBuf {
    rawdoc! { "text": { "path": "f", "query": query } }
}

fn scores(fixture: &Fixture, search: RawDocumentBuf) -> Vec<f64> {
    let hits = fixture.search(&search).unwrap().hits;
    hits.iter().map(|it| it.score.into()).collect()
}

#[track_caller]
fn assert_close(found: &[f64], expected: &[f64]) {
    let is_close = found
        .iter()
        .zip(expected)
        .all(|(a, b)| (a - b).abs() < 1e-6);
    assert!(is_close && found.len() == expected.len(), "{found:?}");
}

/// The first document's hits as `path:text`, and the scores of its passages.
fn highlights(
    fixture: &Fixture,
    mut search: RawDocumentBuf,
    path: RawBson,
) -> (Vec<String>, Vec<f64>) {
    search.append(cstr!("highlight"), rawdoc! { "path": path });
    let presenter = fixture.search(&search).unwrap().presenter;
    let passages = presenter.highlights(&fixture.documents[0]).unwrap();
    let (mut hits, mut scores) = (Vec::new(), Vec::new());
    for passage in raw::members(&passages).filter_map(|it| it.as_document()) {
        scores.push(passage.get_f64("score").unwrap());
        let path = passage.get_str("path").unwrap();
        for text in
            raw::members(passage.get_array("texts").unwrap()).filter_map(|it| it.as_document())
        {
            if text.get_str("type").unwrap() == "hit" {
                hits.push(format!("{path}:{}", text.get_str("value").unwrap()));
            }
        }
    }
    (hits, scores)
}

/// Sentences of 80 and 64 characters.
fn two_sentences() -> RawBson {
    format!(
        "{:x<78}. {:x<63}.",
        "Our old kettle, a gift from ", "The kettle is on "
    )
    .into()
}

#[test]
fn a_compound_sums_its_scores_and_ignores_empty_lists() {
    let texts = [
        "kettle red c d e f g h i j k",
        "a b c d e f g h i j",
        "kettle b c d e f g h i j",
    ];
    let fixture = mapped(rawbson!({ "type": "string" }), texts.map(RawBson::from));
    let search = rawdoc! { "compound": { "must": [text("kettle")], "should": [text("red")], "filter": [], "mustNot": [] } };
    assert_close(&scores(&fixture, search), &[0.642_511_7, 0.216_495]);
    // An empty list does not make `should` optional.
    assert_eq!(
        fixture.ids(&rawdoc! { "compound": { "must": [], "should": [text("red")] } }),
        [0]
    );
    assert!(
        fixture
            .search(&rawdoc! { "compound": { "must": [] } })
            .is_err()
    );
}

#[test]
fn passages_have_the_published_scores() {
    let fixture = mapped(rawbson!({ "type": "string" }), [two_sentences()]);
    let (_, scores) = highlights(&fixture, text("kettle"), "f".into());
    assert_close(&scores, &[1.033_063_8, 1.094_099_3]);
}

#[test]
fn fields_outside_the_query_are_highlighted() {
    let fixture = dynamic([rawdoc! { "_id": 0, "f": "a kettle", "g": { "h": ["Kettle"] } }]);
    for query in ["kettle", "x* k?t*e", "[x TO y] [k TO l]"] {
        let search = rawdoc! { "queryString": { "defaultPath": "f", "query": query } };
        let hits = |path| highlights(&fixture, search.clone(), path).0;
        assert_eq!(hits("g.h".into()), ["g.h:Kettle"]);
        assert_eq!(
            hits(rawbson!(["f", { "wildcard": "*" }])),
            ["f:kettle", "g.h:Kettle"]
        );
    }
}

#[test]
fn autocomplete_highlights_up_to_three_words() {
    let found = |tokenization: &str, query: &str| {
        let mapping = rawbson!({ "type": "autocomplete", "tokenization": tokenization });
        let search = rawdoc! { "autocomplete": { "path": "f", "query": query } };
        highlights(&mapped(mapping, [two_sentences()]), search, "f".into())
    };
    let (hits, scores) = found("edgeGram", "ket");
    assert_eq!(hits, ["f:kettle, a gift", "f:kettle is on"]);
    assert_close(&scores, &[0.774_385_4, 0.787_930_7]);
    // The manual has no example of this tokenization, which mirrors the other.
    assert_eq!(
        found("rightEdgeGram", "tle").0,
        ["f:Our old kettle", "f:The kettle"]
    );
}

#[test]
fn the_outermost_span_clause_takes_a_score() {
    let fixture = dynamic([rawdoc! { "_id": 0, "f": "a kettle" }]);
    let first = rawdoc! { "first": {
        "operator": { "term": { "path": "f", "query": "kettle" } },
        "score": { "constant": { "value": 7 } },
    } };
    assert_close(&scores(&fixture, rawdoc! { "span": first.clone() }), &[7.0]);
    let nested = fixture.search(&rawdoc! { "span": { "or": { "clauses": [first] } } });
    assert!(nested.err().unwrap().message.contains("is not supported"));
}

#[test]
fn distances_decay_as_published() {
    let fixture = mapped(
        rawbson!({ "type": "number" }),
        [8.1, 5.4].map(RawBson::from),
    );
    let gauss = rawdoc! { "gauss": { "path": "f", "origin": 9.5, "scale": 5 } };
    let search = rawdoc! { "exists": { "path": "f", "score": { "function": gauss } } };
    assert_close(&scores(&fixture, search), &[0.947_107_4, 0.627_462]);
}

#[test]
fn the_edges_of_polygons_are_straight_on_the_map() {
    let geo = || rawbson!({ "type": "geo", "indexShapes": true });
    let point = |(x, y): (i32, i32)| rawbson!({ "type": "Point", "coordinates": [x, y] });
    let polygon = |rings: RawBson| rawbson!({ "type": "Polygon", "coordinates": rings });
    let shape = |relation: &str, geometry: &RawBson| {
        rawdoc! { "geoShape": { "path": "f", "relation": relation, "geometry": geometry.clone() } }
    };
    // Great circles would pass north of the first two points. The third is in the hole.
    let points = mapped(geo(), [(0, 41), (0, 61), (0, 55)].map(point));
    let band = polygon(rawbson!([
        [[-40, 40], [40, 40], [40, 60], [-40, 60], [-40, 40]],
        [[-1, 54], [1, 54], [0, 56], [-1, 54]]
    ]));
    let within = rawdoc! { "geoWithin": { "path": "f", "geometry": band.clone() } };
    assert_eq!(points.ids(&within), [0]);
    assert_eq!(points.ids(&shape("within", &band)), [0]);
    assert_eq!(points.ids(&shape("disjoint", &band)), [1, 2]);
    let on_edges = mapped(geo(), [(0, 54), (0, 56), (-40, 50), (40, 60)].map(point));
    assert_eq!(on_edges.ids(&within), [0, 1, 2, 3]);
    let mut bands = mapped(geo(), [band]);
    for relation in ["contains", "intersects"] {
        assert_eq!(bands.ids(&shape(relation, &point((0, 41)))), [0]);
        assert!(bands.ids(&shape(relation, &point((0, 61)))).is_empty());
    }
    // A ring that crosses itself can be compared only with points.
    let crossed = polygon(rawbson!([[[-5, 40], [5, 40], [-5, 60], [5, 60], [-5, 40]]]));
    assert_eq!(points.ids(&shape("intersects", &crossed)), [0, 2]);
    assert!(bands.search(&shape("intersects", &crossed)).is_err());
    let unreached = rawdoc! { "compound": { "must": [text("x"), shape("intersects", &crossed)] } };
    assert!(bands.search(&unreached).is_err());
    bands.remove(0);
    assert!(bands.ids(&shape("intersects", &crossed)).is_empty());
}

#[test]
fn polygons_across_the_antimeridian_or_around_a_pole_stay_on_the_sphere() {
    let geo = || rawbson!({ "type": "geo", "indexShapes": true });
    let points = [(179, 0), (0, 0), (20, 88)]
        .map(|(x, y)| rawbson!({ "type": "Point", "coordinates": [x, y] }));
    for (ring, inside) in [
        (
            rawbson!([[170, -5], [-170, -5], [-170, 5], [170, 5], [170, -5]]),
            0,
        ),
        (rawbson!([[0, 70], [120, 70], [-120, 70], [0, 70]]), 2),
        (rawbson!([[0, 70], [40, 70], [0, 90], [0, 70]]), 2),
    ] {
        let polygon = rawbson!({ "type": "Polygon", "coordinates": [ring] });
        let within = rawdoc! { "geoWithin": { "path": "f", "geometry": polygon.clone() } };
        assert_eq!(mapped(geo(), points.clone()).ids(&within), [inside]);
        let stored = mapped(geo(), [polygon]);
        for (at, point) in (0..).zip(&points) {
            for relation in ["contains", "intersects"] {
                let shape =
                    rawdoc! { "path": "f", "relation": relation, "geometry": point.clone() };
                assert_eq!(
                    stored.ids(&rawdoc! { "geoShape": shape }).is_empty(),
                    at != inside
                );
            }
        }
    }
}

#[test]
fn autocomplete_favors_exact_matches_in_a_string_field() {
    let ids = |mapping| {
        mapped(mapping, ["teal", "tea for two"].map(RawBson::from))
            .ids(&rawdoc! { "autocomplete": { "path": "f", "query": "tea" } })
    };
    assert_eq!(ids(rawbson!({ "type": "autocomplete" })), [0, 1]);
    assert_eq!(
        ids(rawbson!([{ "type": "autocomplete" }, { "type": "string" }])),
        [1, 0]
    );
}

#[test]
fn a_word_that_the_searched_field_lacks_is_highlighted_in_others() {
    let fixture = dynamic([rawdoc! { "_id": 0, "f": "tea", "g": "a kettle" }]);
    assert_eq!(
        highlights(&fixture, text("tea kettle"), "g".into()).0,
        ["g:kettle"]
    );
}

#[test]
fn more_like_this_uses_every_analyzer() {
    let english = rawdoc! { "type": "string", "analyzer": "lucene.english" };
    let fixture = mapped(
        rawbson!({ "type": "string", "multi": { "stems": english } }),
        ["kettle", "kettles", "pot"].map(RawBson::from),
    );
    assert_eq!(
        fixture.ids(&rawdoc! { "moreLikeThis": { "like": { "f": "kettles" } } }),
        [1, 0]
    );
}

#[test]
fn a_wildcard_is_folded_like_its_field() {
    let folding = rawdoc! { "name": "a", "tokenizer": { "type": "standard" }, "tokenFilters": [{ "type": "icuFolding" }] };
    let definition =
        rawdoc! { "analyzer": "a", "analyzers": [folding], "mappings": { "dynamic": true } };
    let fixture = Fixture::new(&definition, [rawdoc! { "_id": 0, "f": "two cafés" }]);
    let search =
        rawdoc! { "wildcard": { "path": "f", "query": "C?FÉ*", "allowAnalyzedField": true } };
    assert_close(&scores(&fixture, search), &[1.0]);
}

#[test]
fn an_undefined_logarithm_makes_the_score_zero() {
    let sum = rawdoc! { "add": [{ "log": { "path": "f" } }, { "constant": 3 }] };
    let search = rawdoc! { "exists": { "path": "f", "score": { "function": sum } } };
    let fixture = mapped(
        rawbson!({ "type": "number" }),
        [10, 0, -5].map(RawBson::from),
    );
    assert_close(&scores(&fixture, search), &[4.0, 0.0, 0.0]);
}
