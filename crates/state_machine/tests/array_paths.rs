//! The array paths of an index, as recorded by writes, builds and the scan.

use bson::{Document, doc};
use state_machine::internals::{encode_collection, load};
use state_machine::{Edition, Reply};

use super::host::{Host, create_index, insert, places, update, write};

/// The `paths` that index `i` treats as arrays, after its catalog record is reloaded.
fn arrays<'p>(host: &Host, paths: &[&'p str]) -> Vec<&'p str> {
    let snapshot = host.snapshot();
    let collection = snapshot.collection(&places()).expect("exists");
    let stored = load(&*host.engine, host.machine.applied().index).expect("sound");
    let stored = stored.collection(&places()).expect("exists");
    assert_eq!(encode_collection(stored), encode_collection(collection));
    host.check();
    let index = stored.index("i").expect("exists");
    paths
        .iter()
        .copied()
        .filter(|it| index.may_be_array(it))
        .collect()
}

fn add(host: &mut Host, documents: impl IntoIterator<Item = Document>) {
    host.write_all(write(documents.into_iter().map(insert).collect()));
}

const PATHS: [&str; 4] = ["a", "a.b", "a.c", "d"];

fn index() -> state_machine::Command {
    create_index(doc! { "a.b": 1, "a.c": 1, "d": 1 }, "i", doc! {})
}

#[test]
fn writes_and_builds_record_each_prefix_that_is_an_array() {
    let mut host = Host::new();
    add(
        &mut host,
        [doc! { "_id": 1, "a": { "b": [] }, "other": [1] }],
    );
    host.apply(&index());
    while let Some(step) = host.machine.reader().background_command() {
        host.apply(&step);
    }
    assert_eq!(arrays(&host, &PATHS), ["a.b"]);
    add(&mut host, [doc! { "_id": 2, "a": [1, { "c": 1 }] }]);
    assert_eq!(arrays(&host, &PATHS), ["a", "a.b"]);
    // A later entry of an older command format must record its array paths too.
    let mut host = host.with_statements();
    host.one(update(
        doc! { "_id": 2 },
        doc! { "$set": { "a.1.c": [1] } },
        Vec::new(),
    ));
    assert_eq!(arrays(&host, &PATHS), ["a", "a.b", "a.c"]);
    assert_eq!(host.machine.reader().array_scan_command(), None);
}

#[test]
fn a_scan_records_array_paths_of_an_older_index_despite_concurrent_writes() {
    let mut host = Host::new().with_statements();
    host.apply(&index());
    add(&mut host, (0..4_100).map(|id| doc! { "_id": id }));
    add(&mut host, [doc! { "_id": -1, "d": [1] }]);
    assert!(!host.snapshot().catalog().needs_feature_level_9());
    let step = host.machine.reader().array_scan_command().expect("a scan");
    assert_eq!(step.encode_for(8).expect_err("too new").needed, 9);

    assert_eq!(host.apply_in(Edition::Fourth, &step), Reply::ArraysScanned);
    assert_eq!(
        arrays(&host, &PATHS),
        PATHS,
        "nothing is known before the end"
    );
    // The scan has already passed this document, so the update itself must record the new path.
    host.one(update(
        doc! { "_id": 0 },
        doc! { "$set": { "a.b": [1] } },
        Vec::new(),
    ));
    host.apply_in(Edition::Fourth, &step);
    assert_eq!(arrays(&host, &PATHS), ["a.b", "d"]);
    assert_eq!(host.machine.reader().array_scan_command(), None);
}

#[test]
fn a_wildcard_index_records_a_bounded_number_of_its_own_paths() {
    let mut host = Host::new();
    host.apply(&create_index(
        doc! { "$**": 1 },
        "i",
        doc! { "wildcardProjection": { "d": 0 } },
    ));
    add(
        &mut host,
        [doc! { "_id": 1, "a": [{ "b": [], "c": 1 }], "d": [1] }],
    );
    assert_eq!(arrays(&host, &PATHS), ["a", "a.b"]);
    add(
        &mut host,
        (2..300).map(|id| doc! { "_id": id, format!("f{id}"): [1] }),
    );
    assert_eq!(arrays(&host, &PATHS), PATHS);
    assert_eq!(host.machine.reader().array_scan_command(), None);
}

#[test]
fn a_scan_of_a_full_capped_collection_grows_with_its_inserts() {
    let mut host = Host::new().with_statements();
    host.apply(&state_machine::Command::CreateCollection {
        namespace: places(),
        options: bson::rawdoc! { "capped": true, "size": 1_000_000 },
    });
    host.apply(&index());
    let document = |id: i32| doc! { "_id": id, "d": [1], "padding": "x".repeat(800_000) };
    add(&mut host, [document(0)]);
    let reader = host.machine.reader();
    assert_eq!(reader.scan_growth(8), []);
    for (id, added_steps) in (1..).zip([0, 0, 0, 1, 0]) {
        assert_eq!(reader.scan_growth(9)[0].added_steps, added_steps);
        add(&mut host, [document(id)]);
    }
    let counts = host.snapshot().counts(&places()).expect("exists");
    assert_eq!(counts.documents, 1);
}
