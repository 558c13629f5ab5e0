//! What the model does not cover of `embeddedDocument`.

use bson::{RawArrayBuf, RawDocumentBuf, rawdoc};

use crate::fixture::Fixture;

fn fixture(documents: impl IntoIterator<Item = RawDocumentBuf>) -> Fixture {
    let children =
        || rawdoc! { "type": "embeddedDocuments", "dynamic": true, "storedSource": true };
    let fields =
        rawdoc! { "a": children(), "b": [children(), { "type": "document", "dynamic": true }] };
    Fixture::new(
        &rawdoc! { "mappings": { "dynamic": true, "fields": fields } },
        documents,
    )
}

fn embedded(path: &str, operator: RawDocumentBuf) -> RawDocumentBuf {
    rawdoc! { "embeddedDocument": { "path": path, "operator": operator } }
}

fn exists(path: &str) -> RawDocumentBuf {
    rawdoc! { "exists": { "path": path } }
}

#[test]
fn no_path_reaches_another_scope() {
    let fixture = fixture([
        rawdoc! { "_id": 0, "a": [{ "t": "x" }, "x", null] },
        rawdoc! { "_id": 1, "b": { "t": "x" } },
        rawdoc! { "_id": 2, "": "x", "a": [{}] },
    ]);
    let anywhere = || rawdoc! { "text": { "path": { "wildcard": "*" }, "query": "x" } };
    assert_eq!(fixture.ids(&anywhere()), [1, 2]);
    assert_eq!(fixture.ids(&embedded("a", anywhere())), [0]);
    assert_eq!(fixture.ids(&embedded("b", anywhere())), [1]);
    assert_eq!(
        fixture.ids(&embedded(
            "a",
            rawdoc! { "compound": { "mustNot": anywhere() } }
        )),
        [2]
    );
    assert_eq!(fixture.ids(&exists("")), [2]);
    for path in ["a", "a.t", "\0", "\0\0a", "\0\0a\0a.t"] {
        assert!(fixture.ids(&exists(path)).is_empty());
        assert!(
            fixture
                .ids(&rawdoc! { "text": { "path": path, "query": "x" } })
                .is_empty()
        );
    }
}

#[test]
fn the_outer_score_applies_to_children_in_several_windows() {
    let children = |count| RawArrayBuf::from_iter(std::iter::repeat_n(rawdoc! { "n": 1 }, count));
    let fixture = fixture(
        (0..)
            .zip([3, 140_000, 5])
            .map(|(id, count)| rawdoc! { "_id": id, "w": 2, "a": children(count) }),
    );
    let score = rawdoc! { "embedded": { "outerScore": { "boost": { "path": "w" } } } };
    let operator = rawdoc! { "path": "a", "operator": exists("a.n"), "score": score };
    let search = rawdoc! { "embeddedDocument": operator, "scoreDetails": true };
    let hits = fixture.search(&search).unwrap().hits;
    assert_eq!(
        Vec::from_iter(hits.iter().map(|it| it.score)),
        [280_000.0, 10.0, 6.0]
    );
    let details = document::display::document(hits[1].score_details.as_ref().unwrap());
    assert!(details.contains("based on 5 child documents"), "{details}");
}

#[test]
fn errors_name_the_cause() {
    for (search, message) in [
        (embedded("c", exists("c.t")), "indexed as embeddedDocuments"),
        (embedded("a", exists("t")), "Path 't' must start with 'a.'"),
        (
            embedded("a", embedded("b", exists("b.t"))),
            "must start with 'a.'",
        ),
        (
            embedded("a", rawdoc! { "moreLikeThis": { "like": {} } }),
            "moreLikeThis is not allowed",
        ),
        (
            rawdoc! { "exists": { "path": "b", "score": { "embedded": {} } } },
            "only in embeddedDocument",
        ),
        (rawdoc! { "hasRoot": {} }, "is not supported"),
        (rawdoc! { "hasAncestor": {} }, "is not supported"),
        (
            rawdoc! { "returnScope": { "path": "b" } },
            "is not supported",
        ),
    ] {
        let error = fixture([]).search(&search).err().unwrap();
        assert!(error.message.contains(message), "{error}");
    }
}

#[test]
fn a_nested_join_that_is_given_candidates_sees_every_grandchild() {
    let inner = rawdoc! { "type": "embeddedDocuments", "dynamic": true };
    let outer = rawdoc! { "type": "embeddedDocuments", "fields": { "g": inner } };
    let definition = rawdoc! { "mappings": { "dynamic": true, "fields": { "e": outer } } };
    let fixture = Fixture::new(
        &definition,
        [rawdoc! { "_id": 1, "e": [{ "g": [{ "x": 0 }, { "x": 1 }] }, { "g": [{ "x": 2 }] }] }],
    );
    for x in 0..3 {
        let inner =
            rawdoc! { "path": "e.g", "operator": { "equals": { "path": "e.g.x", "value": x } } };
        let outer = rawdoc! { "path": "e", "operator": { "embeddedDocument": inner } };
        let without = rawdoc! { "compound": { "mustNot": { "embeddedDocument": outer } } };
        assert!(fixture.ids(&without).is_empty(), "{x}");
    }
}
