//! Plans that rely on index entries without testing the documents, run on keys so long that the
//! index stores them shortened. `find_model` covers filters, sorts, counts and `distinct`.
#![allow(clippy::unwrap_used)]

use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bson::{Document, doc};
use query::{DistinctRequest, FindRequest, Hint, Interrupt, ReadableState};
use query_language::Context;
use state_machine::{
    Catalog, CollectionCounts, EntryScan, Namespace, Slice, StorageFault, StoredDocument,
    Transaction, keyspace,
};
use writes::{InsertRequest, WriteOptions, WritePlanner};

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
fn the_read_set_of_a_strict_transaction_includes_long_keys_in_its_range() {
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

/// Counts the reads of large documents.
#[derive(Clone)]
struct CountingState(Arc<dyn ReadableState>, Arc<AtomicUsize>);

impl ReadableState for CountingState {
    fn as_of(&self) -> u64 {
        self.0.as_of()
    }

    fn catalog(&self) -> &Arc<Catalog> {
        self.0.catalog()
    }

    fn get_key(&self, key: &[u8]) -> Result<Option<Slice>, StorageFault> {
        let value = self.0.get_key(key)?;
        let is_large = value.as_ref().is_some_and(|it| it.len() > 1 << 20);
        self.1.fetch_add(is_large.into(), Ordering::Relaxed);
        Ok(value)
    }

    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> EntryScan {
        self.0.range(from, to)
    }

    fn counts(&self, namespace: &Namespace) -> Option<CollectionCounts> {
        self.0.counts(namespace)
    }

    fn pin(&self) -> Arc<dyn ReadableState> {
        Arc::new(self.clone())
    }
}

#[test]
fn a_document_is_not_read_again_for_each_of_its_long_keys() {
    // With a long common prefix, all shortened keys tie and form one run. Otherwise each key is a
    // run of its own.
    let one_run = |n: i32| format!("{}{n:04}", "x".repeat(2_500));
    let many_runs = |n: i32| format!("{n:04}{}", "x".repeat(2_500));
    for text in [one_run, many_runs] {
        let mut database = Database::new();
        database
            .create_index(raw(&doc! { "key": { "m": 1 }, "name": "m" }))
            .unwrap();
        let document = |id: i32| {
            let texts: Vec<String> = (0..1_000).map(|n| text(2 * n + id)).collect();
            raw(&doc! { "_id": id, "m": texts })
        };
        let documents = vec![document(1), document(0)];
        let insert =
            WritePlanner::insert(WriteOptions::new(namespace()), InsertRequest { documents });
        assert_eq!(database.write(insert).unwrap().n(), 2);
        let state = CountingState(database.reader().snapshot().pin(), Arc::default());
        let reads = || state.1.swap(0, Ordering::Relaxed);

        for (direction, expected) in [(1, [0, 1]), (-1, [1, 0])] {
            let request = FindRequest {
                hint: Some(Hint::Name("m".to_owned())),
                sort: Some(raw(&doc! { "m": direction })),
                projection: Some(raw(&doc! { "_id": 1 })),
                ..FindRequest::new(namespace(), raw(&doc! {}))
            };
            let found = rows(query::find(&state, request)).unwrap();
            assert_eq!(found, expected.map(|id| doc! { "_id": id }));
            // Each of the two documents is read at most twice for its keys and once for the result.
            let reads = reads();
            assert!((2..=6).contains(&reads), "{reads}");
        }
        let request = DistinctRequest {
            namespace: namespace(),
            key: "m".to_owned(),
            filter: raw(&doc! {}),
            hint: None,
            context: Context::none(),
            interrupt: Interrupt::never(),
        };
        let values = query::distinct(&state, request).unwrap();
        assert_eq!((values.into_iter().count(), reads()), (2_000, 2));
    }
}
