//! Tests projections against a reference model on document trees.

use bson::{Bson, Document, RawDocumentBuf, doc};
use proptest::prelude::*;

use super::Projection;

fn raw(document: &Document) -> RawDocumentBuf {
    RawDocumentBuf::try_from(document).expect("names without NUL")
}

fn project(specification: &Document, document: &Document) -> Document {
    let projection = Projection::parse(&raw(specification)).expect("valid");
    Document::try_from(projection.apply(&raw(document))).expect("well-formed")
}

/// Keeps or drops each field by its full path; array elements add no path component.
fn model(document: &Document, prefix: &str, paths: &[String], include: bool) -> Document {
    let mut kept = Document::new();
    for (name, value) in document {
        let path = if prefix.is_empty() {
            name.clone()
        } else {
            format!("{prefix}.{name}")
        };
        let named = paths.contains(&path);
        let leads = paths
            .iter()
            .any(|known| known.starts_with(&format!("{path}.")));
        let value = match (named, leads) {
            (true, _) if include => Some(value.clone()),
            (true, _) => None,
            (false, true) => model_value(value, &path, paths, include),
            (false, false) => (!include).then(|| value.clone()),
        };
        if let Some(value) = value {
            kept.insert(name, value);
        }
    }
    kept
}

fn model_value(value: &Bson, path: &str, paths: &[String], include: bool) -> Option<Bson> {
    match value {
        Bson::Document(embedded) => Some(Bson::Document(model(embedded, path, paths, include))),
        Bson::Array(members) => Some(Bson::Array(
            members
                .iter()
                .filter_map(|member| model_value(member, path, paths, include))
                .collect(),
        )),
        scalar => (!include).then(|| scalar.clone()),
    }
}

fn values() -> impl Strategy<Value = Bson> {
    let leaf = prop_oneof![
        (0i32..9).prop_map(Bson::Int32),
        "[xy]{0,2}".prop_map(Bson::String)
    ];
    leaf.prop_recursive(3, 16, 3, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Bson::Array),
            documents(inner).prop_map(Bson::Document),
        ]
    })
}

fn documents(values: impl Strategy<Value = Bson>) -> impl Strategy<Value = Document> {
    prop::collection::vec((prop::sample::select(vec!["a", "b", "c"]), values), 0..4)
        .prop_map(|fields| fields.into_iter().map(|(n, v)| (n.to_owned(), v)).collect())
}

fn paths() -> impl Strategy<Value = Vec<String>> {
    let name = prop::sample::select(vec!["a", "b", "c"]);
    let path = prop::collection::vec(name, 1..4).prop_map(|names| names.join("."));
    prop::collection::vec(path, 1..4).prop_map(|paths| {
        let mut apart: Vec<String> = Vec::new();
        for path in paths {
            let nested = |l: &str, r: &str| l == r || l.starts_with(&format!("{r}."));
            if !apart
                .iter()
                .any(|known| nested(known, &path) || nested(&path, known))
            {
                apart.push(path);
            }
        }
        apart
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn projections_agree_with_the_model(
        document in documents(values()),
        paths in paths(),
        include in any::<bool>(),
        without_id in any::<bool>(),
    ) {
        let mut stored = doc! { "_id": 7 };
        stored.extend(document);
        let mut specification: Document =
            paths.iter().map(|path| (path.clone(), Bson::Int32(i32::from(include)))).collect();
        let mut modelled = paths.clone();
        if without_id {
            specification.insert("_id", 0);
        }
        // An inclusion keeps `_id` by default; an exclusion drops it only explicitly.
        if include != without_id {
            modelled.push("_id".to_owned());
        }
        prop_assert_eq!(project(&specification, &stored), model(&stored, "", &modelled, include));
        let whole = Projection::parse(&raw(&specification)).expect("valid");
        prop_assert_eq!(whole.clone().ending_early().apply(&raw(&stored)), whole.apply(&raw(&stored)));
    }

    #[test]
    fn the_fast_path_writes_the_bytes_of_the_general_one(
        document in crate::testing::any_document(),
        paths in paths(),
        include in any::<bool>(),
    ) {
        let specification = paths.into_iter().map(|it| (it, include.into())).collect();
        let fast = Projection::parse(&raw(&specification)).expect("valid");
        let general = Projection { has_only_paths: false, ..fast.clone() };
        prop_assert_eq!(fast.apply(&document), general.apply(&document));
    }
}

#[test]
fn an_inclusion_ends_only_after_each_of_its_fields_was_found() {
    let repeating = bson::rawdoc! { "_id": 0, "a": 1, "a": 2, "b": 3, "a": 4 };
    let early = |specification: &Document, document: &bson::RawDocument| {
        let projection = Projection::parse(&raw(specification)).expect("valid");
        document::display::document(&projection.ending_early().apply(document))
    };
    assert_eq!(early(&doc! { "a": 1 }, &repeating), "{ _id: 0, a: 1 }");
    assert_eq!(
        early(&doc! { "b": 1, "a": 1, "_id": 0 }, &repeating),
        "{ a: 1, a: 2, b: 3 }"
    );
    // Around the number of fields that the set of missing ones can hold.
    for count in 62..67 {
        let all = Document::from_iter((0..count).map(|it| (format!("f{it}"), 1.into())));
        let mut stored = doc! { "_id": 0 };
        stored.extend(all.clone());
        assert_eq!(
            early(&all, &raw(&stored)),
            document::display::document(&raw(&stored))
        );
    }
}

#[test]
fn only_inclusions_can_be_covered_by_an_index() {
    let fields = |specification: Document| {
        let projection = Projection::parse(&raw(&specification)).expect("valid");
        projection
            .included_paths()
            .map(|paths| Vec::from_iter(paths).join(" "))
    };
    assert_eq!(fields(doc! { "a": 1, "_id": 0 }), Some("a".to_owned()));
    assert_eq!(fields(doc! { "a": 1 }), Some("_id a".to_owned()));
    assert_eq!(
        fields(doc! { "a.b": 1, "c": { "d": 1 } }),
        Some("_id a.b c.d".to_owned())
    );
    assert_eq!(fields(doc! { "a.b": { "$slice": 1 }, "c": 1 }), None);
    assert_eq!(fields(doc! { "a": 0 }), None);
}
