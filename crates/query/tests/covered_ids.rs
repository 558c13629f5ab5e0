//! What the indexes of feature level 11 cover: numeric `_id`s, and `distinct` on arrays.
#![allow(clippy::unwrap_used)]

use bson::{Bson, Document, bson, doc};
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use query::{DistinctRequest, Hint, Interrupt, ScanDirection};
use query_language::Context;
use writes::{InsertRequest, WriteOptions, WritePlanner};

use crate::pipelines::{examined_by, measure, numbered};
use crate::support::{Database, namespace, pipeline, raw};

fn database_at(feature_level: u32, documents: impl Iterator<Item = Document>) -> Database {
    let mut database = Database::new();
    database.feature_level = feature_level;
    let documents = documents.map(|it| raw(&it)).collect();
    let planner = WritePlanner::insert(WriteOptions::new(namespace()), InsertRequest { documents });
    database.write(planner).unwrap();
    database
}

/// The values, and the number of documents examined.
fn distinct(database: &Database, key: &str, hint: Option<Hint>) -> (Vec<Bson>, u64) {
    let (values, work) = examined_by(|interrupt: Interrupt| {
        let request = DistinctRequest {
            namespace: namespace(),
            key: key.to_owned(),
            filter: raw(&doc! {}),
            hint,
            context: Context::none(),
            interrupt,
        };
        query::distinct(&database.reader().snapshot(), request).unwrap()
    });
    let values = values.into_iter().map(|it| it.unwrap().try_into().unwrap());
    (values.collect(), work.documents)
}

#[test]
fn ids_come_from_the_index_with_their_types() {
    let decimal = Bson::Decimal128("4.0".parse().unwrap());
    let ids = [
        Bson::Null,
        bson!(1),
        bson!(2_i64),
        bson!(3.0),
        bson!(3.5),
        decimal,
        bson!(1_i64 << 40),
        bson!("a"),
    ];
    let expected = ids.clone().map(|id| doc! { "_id": id });
    for (feature_level, fetched) in [(10, 7), (11, 1)] {
        let documents = ids.iter().rev().map(|id| doc! { "_id": id, "other": 1 });
        let database = database_at(feature_level, documents);
        let stages = [
            doc! { "$sort": { "_id": 1 } },
            doc! { "$project": { "_id": 1 } },
        ];
        let (rows, work) = measure(&database, pipeline(&stages));
        assert_eq!((&rows[..], work.documents), (&expected[..], fetched));
        for (id, row) in ids.iter().zip(&expected) {
            let stages = [doc! { "$match": { "_id": id } }, doc! { "$unset": "other" }];
            assert_eq!(
                measure(&database, pipeline(&stages)).0,
                std::slice::from_ref(row)
            );
        }
    }
}

#[test]
fn distinct_takes_the_strings_of_arrays_from_the_index() {
    let documents = Vec::from_iter((0..50).map(|n| doc! { "tags": [format!("t{}", n % 10)] }));
    for (feature_level, fetched) in [(10, 10), (11, 0)] {
        let mut database = database_at(feature_level, numbered(&documents));
        let spec = doc! { "key": { "tags": 1 }, "name": "tags" };
        database.create_index(raw(&spec)).unwrap();
        let (values, documents) = distinct(&database, "tags", None);
        assert_eq!((values.len(), documents), (10, fetched));
    }
}

/// No two scalars are equal, so the result does not depend on which one is found first.
fn nested() -> impl Strategy<Value = Bson> {
    let scalars = vec![
        bson!(1_i64),
        bson!(2.0),
        bson!("a"),
        bson!("z".repeat(3_000)),
        Bson::Symbol("s".into()),
        Bson::Null,
        bson!(true),
        Bson::DateTime(bson::DateTime::from_millis(5)),
        Bson::MaxKey,
    ];
    select(scalars).prop_recursive(3, 12, 3, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Bson::Array),
            (select(vec!["b", "b", "c"]), inner).prop_map(|(name, it)| bson!({ name: it })),
        ]
    })
}

proptest! {
    #[test]
    fn distinct_on_an_index_with_arrays_equals_a_collection_scan(
        values in prop::collection::vec(nested(), 1..6),
        path in select(vec!["a", "a.b", "a.b.b"]),
        others in subsequence(vec!["n"], 0..=1),
        sign in select(vec![1, -1]),
        feature_level in 10..=11_u32,
    ) {
        let documents = Vec::from_iter(values.into_iter().map(|it| doc! { "a": it, "n": 1.0 }));
        let mut database = database_at(feature_level, numbered(&documents));
        let mut key = doc! { path: sign };
        key.extend(others.into_iter().map(|it| (it.to_owned(), bson!(1))));
        database.create_index(raw(&doc! { "key": key, "name": "index" })).unwrap();
        let scanned = distinct(&database, path, Some(Hint::Natural(ScanDirection::Forward)));
        prop_assert_eq!(distinct(&database, path, None).0, scanned.0);
    }
}
