//! Index builds that share one pass over the documents, compared with builds of the second
//! `Edition`.

use std::cell::Cell;

use bson::{Bson, Document, doc};
use proptest::collection::vec;
use proptest::prelude::*;
use state_machine::{
    CatalogReply, Command, CommandError, Edition, IndexBuildProgress, IndexState, Reply, Workers,
    keyspace,
};

use super::host::{Host, delete, insert, places, raw, write};
use super::transactions::set;

/// Starts the builds of indexes with these keys and unique flags, and returns their ids.
fn start(host: &mut Host, indexes: &[(Document, bool)]) -> Vec<u32> {
    let spec = |(key, unique): &(Document, bool)| {
        raw(doc! { "key": key, "name": key.to_string(), "unique": unique })
    };
    let (namespace, specs) = (places(), indexes.iter().map(spec).collect());
    match host.apply(&Command::CreateIndexes { namespace, specs }) {
        Reply::Catalog(CatalogReply::IndexesCreated { building, .. }) => building,
        other => panic!("{other:?}"),
    }
}

fn finish(host: &mut Host, edition: Edition, index_id: u32, limit: u32) -> Option<CommandError> {
    loop {
        match host.apply_in(edition, &Command::IndexBuildChunk { index_id, limit }) {
            Reply::Catalog(CatalogReply::IndexBuild(IndexBuildProgress::More)) => {}
            Reply::Failed(error) => return Some(error),
            _ => break,
        }
    }
    host.apply_in(edition, &Command::IndexBuildFinish { index_id });
    None
}

fn with_documents(count: i32, document: impl Fn(i32) -> Document) -> Host {
    let mut host = Host::new();
    host.write(write((0..count).map(|it| insert(document(it))).collect()));
    host
}

/// The number of documents that each index build has scanned so far.
fn positions(host: &Host) -> Vec<u64> {
    let snapshot = host.snapshot();
    let indexes = snapshot
        .collection(&places())
        .expect("it exists")
        .indexes
        .iter();
    let position = |state: &IndexState| match state {
        IndexState::Building { scanned, .. } => Some(
            scanned
                .as_deref()
                .and_then(keyspace::record_id)
                .unwrap_or(0),
        ),
        IndexState::Ready => None,
    };
    indexes.filter_map(|index| position(&index.state)).collect()
}

#[test]
fn one_step_reads_each_document_once_and_looks_up_no_ascending_key() {
    let mut host = with_documents(300, |n| doc! { "_id": n, "a": n, "b": -n, "c": [n % 7, 9] });
    let indexes = [
        (doc! { "a": 1 }, true),
        (doc! { "b": 1 }, false),
        (doc! { "c": 1 }, false),
    ];
    let (index_id, limit) = (start(&mut host, &indexes)[0], 100);
    let step = Command::IndexBuildChunk { index_id, limit };
    host.apply(&step);
    let (effect, reads) = host.evaluate(step.clone());
    // The step reads one document beyond its limit, to learn that the build is not complete.
    assert_eq!((reads.scanned, reads.lookups), (101, 0));
    assert_eq!((effect.built.len(), effect.batch.len()), (4 * 100, 1));
    host.apply(&step);
    assert_eq!(positions(&host), [200; 3]);
    let snapshot = host.snapshot();
    let indexes = &snapshot.collection(&places()).expect("it exists").indexes;
    assert!(indexes[1..].iter().all(|it| it.documents_indexed == 200));
}

#[test]
fn an_earlier_edition_advances_one_index_by_at_most_a_thousand_documents() {
    let mut host = with_documents(1_100, |n| doc! { "_id": n, "a": n });
    let ids = start(
        &mut host,
        &[(doc! { "a": 1 }, false), (doc! { "b": 1 }, false)],
    );
    let (index_id, limit) = (ids[0], u32::MAX);
    host.apply_in(
        Edition::Second,
        &Command::IndexBuildChunk { index_id, limit },
    );
    assert_eq!(positions(&host), [1_000, 0]);
}

#[test]
fn a_step_is_bounded_by_its_entries() {
    let mut host = with_documents(100, |n| doc! { "_id": n, "a": Vec::from_iter(0..100) });
    let ids = start(
        &mut host,
        &[(doc! { "a": 1 }, false), (doc! { "a": -1 }, false)],
    );
    let (index_id, limit) = (ids[0], 1_000);
    host.apply(&Command::IndexBuildChunk { index_id, limit });
    assert_eq!(positions(&host), [20, 20]);
}

#[test]
fn an_index_that_fails_in_a_shared_scan_reports_it_in_its_own_step_after_a_restart() {
    let mut host = with_documents(30, |n| doc! { "_id": n, "a": n, "b": n % 25 });
    let indexes = [
        (doc! { "a": 1 }, true),
        (doc! { "b": 1 }, true),
        (doc! { "c": 1 }, false),
    ];
    let ids = start(&mut host, &indexes);
    assert_eq!(finish(&mut host, Edition::Third, ids[0], 10), None);
    host.rotate();
    let mut host = Host::on(host.durable_copy());
    assert_eq!(positions(&host), [20, 30]);
    let error = finish(&mut host, Edition::Third, ids[1], 10);
    assert!(
        matches!(error, Some(CommandError::DuplicateKey { .. })),
        "{error:?}"
    );
    assert_eq!(finish(&mut host, Edition::Third, ids[2], 10), None);
    host.check();
}

fn on_four_threads(step: &(dyn Fn() -> bool + Sync)) {
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| while step() {});
        }
    });
}

/// A step calls its workers twice: to prepare keys, which this skips, and to sort.
fn without_preparation(step: &(dyn Fn() -> bool + Sync)) {
    thread_local!(static SORTS: Cell<bool> = const { Cell::new(false) });
    if SORTS.replace(!SORTS.get()) {
        while step() {}
    }
}

#[test]
fn every_step_is_the_same_however_its_keys_were_prepared() {
    let document = |n: i32| {
        let mut document = doc! { "_id": n, "a": n % 97, "u": -n, "t": format!("trees {n}") };
        document.insert("g", vec![n % 90, n % 80]);
        match n {
            // A first array, a long key, too many bytes to prepare, and parallel arrays.
            1_300 => document.insert("a", vec![1, 2]),
            1_900 => document.insert("a", "x".repeat(3_000)),
            2_400 => document.insert("a", Vec::from_iter((0..700).map(|it| format!("{it:1900}")))),
            3_100 => document.insert("p", doc! { "x": [1], "y": [2] }),
            _ => None,
        };
        document
    };
    let spec = |key: Document| doc! { "name": key.to_string(), "key": key };
    let mut specs = [
        doc! { "a": 1 },
        doc! { "u": 1 },
        doc! { "u": "hashed" },
        doc! { "p.x": 1, "p.y": 1 },
        doc! { "t": "text" },
        doc! { "g": "2dsphere" },
    ]
    .map(spec);
    specs[1].insert("unique", true);
    // Large enough to be charged to the budget.
    let filter = doc! { "a": { "$in": Vec::from_iter(0..50) } };
    specs[2].insert("partialFilterExpression", filter);

    let steps = |workers: Workers| {
        let mut host = with_documents(4_000, document);
        host.machine.use_workers(workers);
        let (namespace, specs) = (places(), specs.iter().cloned().map(raw).collect());
        host.apply(&Command::CreateIndexes { namespace, specs });
        let snapshot = host.snapshot();
        let collection = snapshot.collection(&places()).expect("it exists");
        let (index_id, limit) = (collection.indexes[1].id, 1_100);
        let mut steps = Vec::new();
        let more = Reply::Catalog(CatalogReply::IndexBuild(IndexBuildProgress::More));
        while host.apply(&Command::IndexBuildChunk { index_id, limit }) == more {
            steps.push((positions(&host), host.machine.checksum()));
        }
        let positions = positions(&host);
        assert_eq!(positions.iter().filter(|it| **it == 4_000).count(), 5);
        (steps, host.contents())
    };
    let expected = steps(without_preparation);
    assert!(expected.0.len() >= 4, "{:?}", expected.0);
    for workers in [state_machine::internals::on_this_thread, on_four_threads] {
        assert!(steps(workers) == expected);
    }
}

#[test]
fn the_shortcut_for_single_keys_gives_the_same_keys_and_types() {
    let values = [
        Bson::Int32(1),
        Bson::Int64(1),
        Bson::Double(-0.0),
        Bson::Double(f64::NAN),
        Bson::Null,
        Bson::MinKey,
        "Ä".into(),
        Bson::Symbol("a".into()),
        doc! { "0": 2.0 }.into(),
        doc! { "0": { "x": "b" } }.into(),
        doc! {}.into(),
    ];
    let document = |n: i32| {
        let (a, b) = (n as usize % values.len(), n as usize / values.len());
        // Arrays come last, because they end the preparation.
        let b = values.get(b).cloned().unwrap_or_else(|| vec![n].into());
        doc! { "_id": n, "a": values[a].clone(), "b": b }
    };
    let specs = [
        doc! { "name": "plain", "key": { "a": -1, "b": 1 } },
        doc! { "name": "dotted", "key": { "b.0": 1, "a": 1, "_id": 1 }, "unique": true },
        doc! { "name": "collated", "key": { "b": 1 }, "collation": { "locale": "de", "strength": 1 } },
    ];
    let contents = |workers: Workers| {
        let mut host = with_documents(130, document);
        host.machine.use_workers(workers);
        let (namespace, specs) = (places(), specs.iter().cloned().map(raw).collect());
        let (start, applied) = (
            Command::StartIndexBuild { namespace, specs },
            host.machine.applied(),
        );
        let (index, term) = (applied.index + 1, applied.term);
        let start = start
            .encode_for(state_machine::FEATURE_LEVEL_ENTRY_TYPES)
            .expect("the level has it");
        host.machine.apply(index, term, &start).expect("no fault");
        let first = host
            .snapshot()
            .collection(&places())
            .expect("it exists")
            .indexes[1]
            .clone();
        assert!(first.has_types());
        let step = Command::IndexBuildChunk {
            index_id: first.id,
            limit: 2_000,
        };
        host.machine
            .apply(index + 1, term, &step.encode())
            .expect("no fault");
        assert_eq!(positions(&host), [130; 3]);
        host.contents()
    };
    assert!(contents(without_preparation) == contents(state_machine::internals::on_this_thread));
}

fn any_value() -> impl Strategy<Value = Bson> {
    prop_oneof![
        12 => (0..150).prop_map(Bson::Int32),
        4 => (0..150).prop_map(|n| Bson::from(format!("a long common prefix {n}"))),
        1 => (0..9u8).prop_map(|n| Bson::from("x".repeat(2_100) + &n.to_string())),
        2 => vec(0..150, 0..3).prop_map(Bson::from),
    ]
}

proptest! {
    #[test]
    fn entries_and_errors_are_those_of_separate_scans(
        values in vec((any_value(), any_value()), 1..20),
        writes in vec((0..20, proptest::option::of(any_value())), 0..4),
        limit in 1..12u32,
    ) {
        let outcome = |edition| {
            let mut host = with_documents(values.len() as i32, |n| {
                let (a, b) = &values[n as usize];
                doc! { "_id": n, "a": a, "b": b }
            });
            let ids = start(&mut host, &[
                (doc! { "a": 1 }, true),
                (doc! { "a": -1, "b": 1 }, false),
                (doc! { "b": 1 }, true),
                (doc! { "$**": 1 }, false),
            ]);
            for (id, value) in &writes {
                host.one(match value {
                    Some(value) => set(*id, "b", value),
                    None => delete(doc! { "_id": id }, vec![]),
                });
            }
            let errors = ids.into_iter().map(|id| finish(&mut host, edition, id, limit));
            let errors: Vec<_> = errors.collect();
            while host.apply(&Command::Reclaim { limit: 100 }) == (Reply::Reclaimed { more: true }) {}
            host.check();
            let mut entries = host.contents();
            entries.retain(|(key, _)| key[0] == keyspace::INDEX_ENTRIES);
            let snapshot = host.snapshot();
            let indexes = snapshot.collection(&places()).expect("it exists").indexes.iter();
            (errors, entries, indexes.map(|index| index.multikey).collect::<Vec<_>>())
        };
        prop_assert_eq!(outcome(Edition::Third), outcome(Edition::Second));
    }
}
