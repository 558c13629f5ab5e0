//! Plans that read index entries without testing the documents, on keys that are stored shortened.
//! `find_model` covers filters, sorts, counts and `distinct`.
#![allow(clippy::unwrap_used)]

use bson::{Document, doc};
use query::write::{InsertRequest, WriteOptions, WritePlanner};
use query::{FindRequest, Hint};
use state_machine::{StoredDocument, Transaction, keyspace};

use crate::support::{Database, namespace, raw, rows};

fn long(n: i32) -> String {
    format!("{}{n:03}", "长".repeat(700))
}

fn document(n: i32) -> Document {
    doc! { "_id": long(n), "a": long(n), "m": [long(n), "short"] }
}

fn database(count: i32, fields: &[&str]) -> Database {
    let mut database = Database::new();
    let documents = (0..count).map(|n| raw(&document(n))).collect();
    let insert = WritePlanner::insert(WriteOptions::new(namespace()), InsertRequest { documents });
    assert_eq!(database.write(insert).unwrap().n(), count as u64);
    for field in fields {
        database
            .create_index(raw(&doc! { "key": { *field: 1 }, "name": *field }))
            .unwrap();
    }
    database
}

#[test]
fn a_covered_query_returns_whole_values_in_order() {
    let snapshot = database(20, &["a"]).reader().snapshot();
    let request = FindRequest {
        projection: Some(raw(&doc! { "a": 1 })),
        sort: Some(raw(&doc! { "a": -1 })),
        ..FindRequest::new(
            namespace(),
            raw(&doc! { "a": { "$gt": long(4), "$lte": long(12) } }),
        )
    };
    let expected: Vec<Document> = (5..=12)
        .rev()
        .map(|n| doc! { "_id": long(n), "a": long(n) })
        .collect();
    assert!(rows(query::find(&snapshot, request)).unwrap() == expected);
}

#[test]
fn a_wildcard_prefix_finds_a_long_key_in_its_second_range() {
    let mut database = database(6, &[]);
    let index = doc! { "key": { "a": 1, "m.$**": 1 }, "name": "wildcard" };
    database.create_index(raw(&index)).unwrap();
    let filter = doc! { "$or": [{ "a": long(1) }, { "a": { "$gte": long(5) } }] };
    let request = FindRequest {
        hint: Some(Hint::Name("wildcard".to_owned())),
        sort: Some(raw(&doc! { "_id": 1 })),
        ..FindRequest::new(namespace(), raw(&filter))
    };
    let found = rows(query::find(&database.reader().snapshot(), request));
    assert!(found.unwrap() == [1, 5].map(document));
}

#[test]
fn min_and_max_are_exact() {
    let snapshot = database(20, &["a", "m"]).reader().snapshot();
    for (index, field) in [("_id_", "_id"), ("a", "a"), ("m", "m")] {
        let request = FindRequest {
            hint: Some(Hint::Name(index.to_owned())),
            min: Some(raw(&doc! { field: long(4) })),
            max: Some(raw(&doc! { field: long(7) })),
            sort: Some(raw(&doc! { "a": 1 })),
            ..FindRequest::new(namespace(), raw(&doc! {}))
        };
        assert!(
            rows(query::find(&snapshot, request)).unwrap() == [4, 5, 6].map(document),
            "{index}"
        );
    }
}

#[test]
fn a_strict_transaction_has_read_the_long_keys_in_its_range() {
    let database = database(20, &["a"]);
    for field in ["_id", "a"] {
        let transaction = Transaction::strict(database.reader().snapshot());
        let filter = raw(&doc! { field: { "$gt": long(100), "$lt": long(200) } });
        let found = query::find(transaction.view(), FindRequest::new(namespace(), filter));
        assert!(rows(found).unwrap().is_empty());
        let has_met = |document: Document| {
            let bytes = raw(&document).into_bytes().into();
            let key = keyspace::record_key(1, 21);
            transaction
                .has_met(&namespace(), &StoredDocument { key, bytes })
                .unwrap()
        };
        assert!((101..200).map(document).all(has_met));
        assert!(!has_met(doc! { "_id": "z", "a": "z" }));
    }
}
