//! A snapshot with a virtual, in-memory collection.

use std::ops::Bound;

use bson::{RawDocument, doc};
use state_machine::{CollectionCounts, Namespace, ReadableState, keyspace};

use super::host::{Host, documents, insert, places, raw};

#[test]
fn a_virtual_collection_is_readable_alongside_stored_collections() {
    let mut host = Host::new();
    host.one(insert(doc! { "_id": 1, "stored": true }));
    let own = Namespace::new("shop", "system.profile");
    // No `_id`s, and two identical documents.
    let added = [doc! { "n": 2 }, doc! { "n": 1 }, doc! { "n": 2 }].map(raw);
    let bytes = added
        .iter()
        .map(|document| document.as_bytes().len() as u64);
    let counts = CollectionCounts {
        documents: 3,
        bytes: bytes.sum(),
    };
    let snapshot = host.snapshot();
    let extended = snapshot.clone().with_collection(own.clone(), added);

    let collection = extended.catalog().collection(&own).expect("added");
    assert!(collection.indexes.is_empty());
    assert_eq!(extended.counts(&own), Some(counts));
    let prefix = keyspace::documents_prefix(collection.id);
    let end = keyspace::prefix_end(&prefix);
    let rows = || extended.range(Bound::Included(&prefix), end.as_ref().map(Vec::as_slice));
    let number =
        |row: Result<(state_machine::Slice, state_machine::Slice), state_machine::StorageFault>| {
            let (key, document) = row.expect("in memory");
            let by_key = extended.get_key(&key).expect("in memory").expect("there");
            assert_eq!(*by_key, *document);
            let document = RawDocument::from_bytes(&document).expect("sound");
            document.get_i32("n").expect("a number")
        };
    assert_eq!(rows().map(number).collect::<Vec<i32>>(), [2, 1, 2]);
    assert_eq!(rows().rev().map(number).next(), Some(2));
    assert_eq!(rows().skip(1).map(number).next(), Some(1));

    // Other collections and the original snapshot are unaffected.
    let stored = extended.catalog().collection(&places()).expect("stored");
    let key = keyspace::record_key(stored.id, 1);
    assert!(extended.get_key(&key).expect("sound").is_some());
    assert_eq!(extended.counts(&places()), snapshot.counts(&places()));
    assert!(snapshot.collection(&own).is_none());
    assert_eq!(documents(&snapshot, &places()).len(), 1);
}
