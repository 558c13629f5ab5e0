//! Covered queries on numbers, null, missing fields and dotted paths, which need the types that
//! indexes store from feature level 10 on.
#![allow(clippy::unwrap_used)]

use bson::{Bson, Document, bson, doc};
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use query::{AggregateRequest, FindRequest, Hint, ScanDirection};

use crate::pipelines::{case_insensitive, database, layout, measure, numbered};
use crate::support::{Database, namespace, pipeline, raw, rows};

const PATHS: [&str; 5] = ["a", "b.x", "c", "b.y.p", "b.y.q"];

fn index(database: &mut Database, key: &Document, options: &Document) {
    let mut spec = doc! { "key": key, "name": "index" };
    spec.extend(options.clone());
    database.create_index(raw(&spec)).unwrap();
}

fn value() -> impl Strategy<Value = Bson> {
    let decimal = Bson::Decimal128("1.0".parse().unwrap());
    let common = vec![
        bson!(1),
        bson!(1_i64),
        bson!(1.0),
        bson!(-2.5),
        bson!(i64::MIN + 1),
        bson!(0),
        bson!("a"),
        bson!("A"),
        Bson::Null,
    ];
    let rare = vec![
        decimal,
        bson!(-0.0),
        bson!(f64::NAN),
        Bson::Symbol("a".into()),
        Bson::Undefined,
        bson!({}),
        bson!({ "x": 1 }),
        bson!("z".repeat(3_000)),
    ];
    prop_oneof![60 => select(common), 12 => select(rare), 1 => Just(bson!([1_i64, 2]))]
}

fn object(fields: [(&'static str, BoxedStrategy<Bson>); 2]) -> impl Strategy<Value = Document> {
    let fields = fields.map(|(name, value)| {
        prop::option::weighted(0.8, value.prop_map(move |it| (name.to_owned(), it)))
    });
    fields.prop_map(|it| it.into_iter().flatten().collect())
}

fn document() -> impl Strategy<Value = Document> {
    let or_value = |it: BoxedStrategy<Document>| {
        prop_oneof![4 => it.prop_map(Bson::Document), 1 => value()].boxed()
    };
    let y = object([("q", value().boxed()), ("p", value().boxed())]).boxed();
    let b = object([("y", or_value(y)), ("x", value().boxed())]).boxed();
    (object([("b", or_value(b)), ("a", value().boxed())]), -1..2).prop_map(|(mut it, c)| {
        it.insert("c", c);
        it
    })
}

fn filter() -> impl Strategy<Value = Document> {
    let tests = vec![
        bson!(1),
        Bson::Null,
        bson!({ "$gte": 0 }),
        bson!({ "$exists": false }),
        bson!({ "$exists": true }),
        bson!({ "$type": ["long", "null", "symbol"] }),
        bson!({ "$mod": [2, 1] }),
        bson!({ "$ne": "a" }),
    ];
    let leaf = (select(&PATHS[..]), select(tests)).prop_map(|(path, test)| doc! { path: test });
    prop_oneof![
        1 => Just(doc! {}),
        4 => leaf.clone(),
        1 => (leaf.clone(), leaf).prop_map(|(left, right)| doc! { "$or": [left, right] }),
        1 => select(&PATHS[..]).prop_map(|it| doc! { "$expr": { "$eq": [{ "$type": format!("${it}") }, "double"] } }),
    ]
}

/// A form of the rows that shows every type, but not the order of rows or of fields.
pub(crate) fn unordered(found: &[Document]) -> Vec<String> {
    fn text(value: &Bson) -> String {
        match value.as_document() {
            Some(fields) => {
                let mut texts = Vec::from_iter(
                    fields
                        .iter()
                        .map(|(name, it)| format!("{name}: {}", text(it))),
                );
                texts.sort();
                format!("{texts:?}")
            }
            None => format!("{value:?}"),
        }
    }
    let mut texts = Vec::from_iter(found.iter().map(|it| text(&it.into())));
    texts.sort();
    texts
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, max_shrink_iters: 100, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn rows_from_entries_have_the_types_and_the_nesting_of_their_documents(
        documents in prop::collection::vec(document(), 0..16),
        signs in prop::collection::vec(select(vec![1, -1]), PATHS.len()),
        paths in Just(PATHS.to_vec()).prop_shuffle(),
        options in select(vec![doc! {}, doc! { "unique": true }, doc! { "collation": case_insensitive() }]),
        feature_level in select(vec![9, 10, 11, 11]),
        queries in prop::collection::vec((filter(), subsequence(&PATHS[..], 1..4)), 6),
        is_clustered: bool,
    ) {
        // An index without types returns a symbol as the equal string.
        let has_symbol = |it: &Document| matches!(it.get("a"), Some(Bson::Symbol(_)));
        let documents = Vec::from_iter(documents.into_iter().filter(|it| feature_level >= 10 || !has_symbol(it)));
        let mut database = database(&layout(is_clustered), numbered(&documents));
        database.feature_level = feature_level;
        let key: Document = paths.iter().zip(signs).map(|(path, sign)| ((*path).to_owned(), sign.into())).collect();
        let mut spec = doc! { "key": key, "name": "index" };
        spec.extend(options);
        // Parallel arrays and duplicate keys cannot be indexed.
        prop_assume!(database.create_index(raw(&spec)).is_ok());
        let snapshot = database.reader().snapshot();
        for (filter, paths) in queries {
            let mut projection: Document = paths.iter().map(|it| ((*it).to_owned(), 1.into())).collect();
            projection.insert("_id", 0);
            let [first, last] = [paths[0], paths[paths.len() - 1]].map(|it| format!("${it}"));
            let pipelines = [
                vec![doc! { "$project": &projection }],
                vec![doc! { "$project": &projection }, doc! { "$project": { "b": 1 } }],
                vec![doc! { "$project": { "_id": 0, "b.x": 1, "b.z": &first } }],
                vec![doc! { "$set": { "a": &last, "n": 1 } }, doc! { "$project": { "_id": 0, "v": ["$a", "$n", &first] } }],
                vec![doc! { "$set": { "b.x": &last } }, doc! { "$project": { "_id": 0, "v": ["$b.x", &first] } }],
                vec![doc! { "$group": { "_id": [{ "$type": &first }, { "$type": &last }], "n": { "$sum": 1 } } }],
            ];
            let answers = |hint: Hint| {
                let request = FindRequest { hint: Some(hint.clone()), projection: Some(raw(&projection)), ..FindRequest::new(namespace(), raw(&filter)) };
                let mut all = vec![query::find(&snapshot, request)];
                for stages in &pipelines {
                    let stages = [&[doc! { "$match": &filter }], &stages[..]].concat();
                    all.push(query::aggregate(&snapshot, AggregateRequest { hint: Some(hint.clone()), ..pipeline(&stages) }));
                }
                Vec::from_iter(all.into_iter().map(|it| unordered(&rows(it).unwrap())))
            };
            let expected = answers(Hint::Natural(ScanDirection::Forward));
            prop_assert_eq!(answers(Hint::Name("index".into())), expected, "{} {}", filter, projection);
        }
    }
}

#[test]
fn only_an_index_with_types_answers_without_documents() {
    let event = |n: i32| {
        let values = [
            bson!(n),
            bson!(i64::from(n)),
            bson!(f64::from(n) / 2.0),
            Bson::Null,
        ];
        let mut event = doc! { "kind": "a", "n": &values[n as usize % 4] };
        event.extend((n % 5 > 0).then(|| ("in".to_owned(), bson!({ "what": n % 7, "more": 1 }))));
        event
    };
    let group = |key: &str| doc! { "$group": { "_id": key, "rows": { "$sum": 1 } } };
    for (feature_level, documents) in [(9, 100), (10, 0)] {
        let mut database = database(&doc! {}, (0..100).map(event));
        database.feature_level = feature_level;
        index(
            &mut database,
            &doc! { "kind": 1, "n": -1, "in.what": 1 },
            &doc! {},
        );
        for rest in [
            vec![group("$n")],
            vec![group("$in.what")],
            vec![doc! { "$project": { "_id": 0, "n": 1, "in.what": 1 } }],
            vec![
                doc! { "$set": { "half": { "$divide": ["$in.what", 2] } } },
                group("$half"),
            ],
            vec![
                doc! { "$project": { "w": "$in.what" } },
                doc! { "$sortByCount": "$w" },
            ],
            vec![
                doc! { "$match": { "$expr": { "$gt": ["$n", "$in.what"] } } },
                doc! { "$count": "n" },
            ],
        ] {
            let stages = [vec![doc! { "$match": { "kind": "a" } }], rest].concat();
            let (found, work) = measure(&database, pipeline(&stages));
            assert!(
                !found.is_empty() && work.documents == documents,
                "{stages:?} {work:?}"
            );
        }
    }
}

#[test]
fn a_covering_index_replaces_a_collection_scan_only_if_it_is_smaller_and_order_is_ignored() {
    let load = |padding: usize| {
        let event =
            |n: i32| doc! { "kind": n % 3, "in": { "n": n % 7 }, "padding": "x".repeat(padding) };
        let mut database = database(&doc! {}, (0..4_000).map(event));
        index(&mut database, &doc! { "kind": 1, "in.n": 1 }, &doc! {});
        database
    };
    // Only the widest collection exceeds the engine's cache.
    let (narrow, cached, wide) = (load(0), load(400), load(4_300));
    for (database, accumulator, plan) in [
        (&wide, "$sum", "IXSCAN"),
        (&wide, "$last", "COLLSCAN"),
        (&cached, "$sum", "COLLSCAN"),
        (&narrow, "$sum", "COLLSCAN"),
    ] {
        let stages = [doc! { "$group": { "_id": "$in.n", "v": { accumulator: "$kind" } } }];
        let (found, work) = measure(database, pipeline(&stages));
        let hint = Some(Hint::Natural(ScanDirection::Forward));
        assert_eq!(
            found,
            measure(
                database,
                AggregateRequest {
                    hint,
                    ..pipeline(&stages)
                }
            )
            .0
        );
        assert!(
            work.plans[0].starts_with(plan) && (work.documents == 0) == (plan == "IXSCAN"),
            "{work:?}"
        );
    }
}
