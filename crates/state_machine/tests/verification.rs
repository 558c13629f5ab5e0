//! Verification of inconsistent indexes, documents and catalog, injected directly into the engine.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use bson::{doc, rawdoc};
use md5::Digest;
use state_machine::internals::begin_digest;
use state_machine::{FullScan, IndexVerification, keyspace};

use super::host::{Host, create_index, insert, places, write};

fn host() -> Host {
    let mut host = Host::new().clustered();
    host.apply(&create_index(doc! { "a": 1 }, "a", doc! {}));
    host.apply(&create_index(doc! { "u": 1 }, "u", doc! { "unique": true }));
    for id in 0..20i32 {
        host.one(insert(doc! { "_id": id, "a": id % 3, "u": 100 + id }));
    }
    host
}

fn verify(host: &Host) -> IndexVerification {
    let found = host.snapshot().verify_indexes(&places());
    found.expect("readable").expect("it is there")
}

fn collection(host: &Host) -> (u32, u32) {
    let snapshot = host.snapshot();
    let collection = snapshot.collection(&places()).expect("it is there");
    (collection.id, collection.index("a").expect("made").id)
}

/// Writes directly to the engine at the applied index, bypassing the state machine.
fn plant(host: &Host, key: Vec<u8>, value: Option<Vec<u8>>) {
    let index = host.machine.applied().index;
    host.engine.write(index, &[(key, value)]);
}

fn entry_of_index_a(host: &Host, number: usize) -> (Vec<u8>, Vec<u8>) {
    let (_, index) = collection(host);
    let snapshot = host.snapshot();
    let entry = snapshot.prefix(&keyspace::index_prefix(index)).nth(number);
    let (key, value) = entry.expect("so many").expect("readable");
    (key.to_vec(), value.to_vec())
}

#[test]
fn a_consistent_state_reports_no_inconsistencies() {
    let host = host();
    let found = verify(&host);
    assert!(found.is_sound() && found.places.is_empty(), "{found:?}");
    assert_eq!(found.entries, 40);
    let counts = host.snapshot().counts(&places()).expect("it is there");
    assert_eq!(
        (found.documents, found.bytes),
        (counts.documents, counts.bytes)
    );
    assert!(host.snapshot().stray_data().expect("readable").is_empty());
}

/// A field name with an embedded NUL byte: the name ends there, and the rest is not a valid value.
#[test]
fn an_invalid_bson_document_is_reported() {
    let host = host();
    let (collection, _) = collection(&host);
    let mut bytes = rawdoc! { "_id": 7, "a": 1, "u": 107, "b*c": 1 }.into_bytes();
    let star = bytes
        .iter()
        .position(|byte| *byte == b'*')
        .expect("it is there");
    bytes[star] = 0;
    let key = keyspace::document_key(collection, bson::RawBsonRef::Int32(7));
    plant(&host, key, Some(bytes));
    let found = verify(&host);
    assert_eq!(found.misfiled, 1);
    let place = found.places.first().expect("it is named");
    assert!(
        place.contains("the document with _id 7 is not valid BSON"),
        "{place}"
    );
}

#[test]
fn a_missing_index_entry_is_reported_with_its_document() {
    let host = host();
    // The entries are ordered by `a`, then `_id`: entry 0 belongs to document 0, and entry 1 to
    // document 3.
    let (key, _) = entry_of_index_a(&host, 1);
    plant(&host, key, None);
    let found = verify(&host);
    assert!(!found.is_sound());
    assert_eq!(found.missing.get("a"), Some(&1));
    assert_eq!(
        found.places,
        ["index 'a' is missing an entry for the document with _id 3"]
    );
}

#[test]
fn an_extra_index_entry_is_reported() {
    let host = host();
    let (id, index) = collection(&host);
    let part = keyspace::id_part(&keyspace::document_key(
        id,
        rawdoc! { "_id": 5 }
            .get("_id")
            .expect("sound")
            .expect("there"),
    ))
    .to_vec();
    let (key, value) = entry_of_index_a(&host, 0);
    let fields = keyspace::index_entry_parts(false, &key, &value).expect("an entry");
    // Document 5 has a = 2.
    let planted = keyspace::index_entry_key(index, false, fields.fields, &part);
    plant(
        &host,
        planted,
        Some(keyspace::index_entry_value(false, &part, &[])),
    );
    let found = verify(&host);
    assert_eq!(found.superfluous.get("a"), Some(&1));
    assert_eq!(
        found.places,
        ["index 'a' has an entry that does not match the document with _id 5"]
    );
}

#[test]
fn index_entries_of_a_missing_document_are_reported() {
    let host = host();
    let (id, _) = collection(&host);
    let seven = rawdoc! { "_id": 7 };
    let key = keyspace::document_key(id, seven.get("_id").expect("sound").expect("there"));
    plant(&host, key, None);
    let found = verify(&host);
    assert_eq!(found.documents, 19);
    assert_eq!(found.superfluous.len(), 2, "{found:?}");
    assert!(
        found
            .places
            .iter()
            .all(|place| place.contains("a missing document")),
        "{found:?}"
    );
}

#[test]
fn a_document_under_the_wrong_key_and_orphaned_data_are_reported() {
    let host = host();
    let (id, _) = collection(&host);
    let other = rawdoc! { "_id": 700 };
    let key = keyspace::document_key(id, other.get("_id").expect("sound").expect("there"));
    plant(&host, key, Some(rawdoc! { "_id": 701 }.into_bytes()));
    let found = verify(&host);
    assert_eq!(found.misfiled, 1);
    assert!(found.places[0].contains("_id 701"), "{found:?}");
    let mut stray = keyspace::index_prefix(4_711).to_vec();
    stray.push(1);
    plant(&host, stray, Some(Vec::new()));
    let strays = host.snapshot().stray_data().expect("readable");
    assert_eq!(
        strays,
        ["found entries of an index that is not in the catalog (id 4711)"]
    );
}

#[test]
fn entries_that_exchanged_their_documents_are_found_although_the_count_is_right() {
    let host = host();
    let snapshot = host.snapshot();
    let index = snapshot.collection(&places()).and_then(|it| it.index("u"));
    let prefix = keyspace::index_prefix(index.expect("it exists").id);
    let entries: Result<Vec<_>, _> = snapshot.prefix(&prefix).take(2).collect();
    let entries = entries.expect("readable");
    for (from, to) in [(0, 1), (1, 0)] {
        plant(
            &host,
            entries[to].0.to_vec(),
            Some(entries[from].1.to_vec()),
        );
    }
    let found = verify(&host);
    assert_eq!((found.missing["u"], found.superfluous["u"]), (2, 2));
    assert!(found.is_index_sound("a"));
}

#[test]
fn an_array_in_an_index_that_is_not_multikey_is_found_although_the_entries_are_right() {
    let host = host();
    let key = keyspace::document_key(collection(&host).0, bson::RawBsonRef::Int32(7));
    let document = rawdoc! { "_id": 7, "a": [1], "u": 107 };
    plant(&host, key, Some(document.into_bytes()));
    let found = verify(&host);
    assert_eq!(found.not_multikey, ["a"]);
    assert!(found.missing.is_empty() && found.superfluous.is_empty());
}

#[test]
fn parallel_inspection_gives_the_same_hash_and_findings_as_serial() {
    let mut host = host();
    // Enough data for many batches, some of which are too large to be processed in parallel.
    let document = |id: i32| {
        let text = "x".repeat(if id % 100 == 0 { 600_000 } else { 10_000 });
        insert(doc! { "_id": id, "a": [id, -1], "u": -id, "text": text })
    };
    host.write_all(write((20..600).map(document).collect()));
    let on_threads = |step: &(dyn Fn() -> bool + Sync)| {
        std::thread::scope(|scope| (0..8).for_each(|_| drop(scope.spawn(|| while step() {}))));
    };
    for is_sound in [true, false] {
        let (snapshot, done) = (host.snapshot(), AtomicU64::new(0));
        let collection = snapshot.collection(&places()).expect("it exists");
        let report = |bytes, _| assert!(done.swap(bytes, Relaxed) <= bytes);
        let scan = FullScan::new(&on_threads, u64::MAX, &report);
        let inspection = snapshot.inspect(collection, true, &scan).expect("readable");
        let mut digest = begin_digest(collection);
        for entry in snapshot.scan(collection.id) {
            digest.update(&*entry.expect("readable").1);
        }
        assert_eq!(inspection.hash, <[u8; 16]>::from(digest.finalize()));
        assert_eq!(inspection.found, verify(&host));
        assert_eq!(inspection.found.is_sound(), is_sound);
        assert!(done.into_inner() > inspection.found.bytes);
        plant(&host, entry_of_index_a(&host, 500).0, None);
    }
}
