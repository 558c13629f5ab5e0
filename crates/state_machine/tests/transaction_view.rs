//! A transaction's view against a map as the model: the snapshot with its own writes on top,
//! scanned from either end.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bson::{Document, RawBsonRef, RawDocumentBuf, doc};
use proptest::prelude::*;
use state_machine::{Command, Operation, ReadableState, Transaction, keyspace};
use storage_engine::{Engine, LsmEngine, MemoryEngine, Options};

use super::host::{Host, delete, insert, places, update, write};

const IDS: i32 = 12;

#[derive(Debug, Clone)]
enum Change {
    /// Inserts the document, or updates it if it exists.
    Set(i32, i32),
    Delete(i32),
}

/// A scan between two `_id`s, and at which end each of its steps is taken.
#[derive(Debug, Clone)]
struct Scan {
    from: Bound<i32>,
    to: Bound<i32>,
    from_the_end: Vec<bool>,
}

fn change() -> impl Strategy<Value = Change> {
    prop_oneof![
        3 => (0..IDS, 0..100).prop_map(|(id, value)| Change::Set(id, value)),
        2 => (0..IDS).prop_map(Change::Delete),
    ]
}

fn changes() -> impl Strategy<Value = Vec<Change>> {
    prop::collection::vec(change(), 0..16)
}

fn bound() -> impl Strategy<Value = Bound<i32>> {
    prop_oneof![
        1 => Just(Bound::Unbounded),
        2 => (0..IDS).prop_map(Bound::Included),
        2 => (0..IDS).prop_map(Bound::Excluded),
    ]
}

fn scan() -> impl Strategy<Value = Scan> {
    // More steps than documents: an exhausted scan stays exhausted at both ends.
    let steps = prop::collection::vec(any::<bool>(), IDS as usize + 4);
    (bound(), bound(), steps).prop_map(|(from, to, from_the_end)| Scan {
        from,
        to,
        from_the_end,
    })
}

type Model = BTreeMap<i32, i32>;

/// Applies a change to the model, and returns the equivalent statement.
fn statement(model: &mut Model, change: &Change) -> Operation {
    match change {
        Change::Set(id, value) => match model.insert(*id, *value) {
            Some(_) => update(doc! { "_id": id }, doc! { "$set": { "n": value } }, vec![]),
            None => insert(doc! { "_id": id, "n": value }),
        },
        Change::Delete(id) => {
            model.remove(id);
            delete(doc! { "_id": id }, vec![])
        }
    }
}

fn shown(bytes: &[u8]) -> (i32, i32) {
    let stored = RawDocumentBuf::from_bytes(bytes.to_vec()).expect("BSON");
    let document = Document::try_from(stored).expect("BSON");
    let field = |name| document.get_i32(name).expect("a number");
    (field("_id"), field("n"))
}

/// Whether `BTreeMap::range` accepts these bounds.
fn is_range(scan: &Scan) -> bool {
    match (scan.from, scan.to) {
        (Bound::Unbounded, _) | (_, Bound::Unbounded) => true,
        (Bound::Excluded(from), Bound::Excluded(to)) => from < to,
        (
            Bound::Included(from) | Bound::Excluded(from),
            Bound::Included(to) | Bound::Excluded(to),
        ) => from <= to,
    }
}

fn check_scan(view: &dyn ReadableState, collection: u32, model: &Model, scan: &Scan) {
    let key = |id: i32| keyspace::document_key(collection, RawBsonRef::Int32(id));
    let (first, end) = (
        keyspace::documents_prefix(collection).to_vec(),
        keyspace::prefix_end(&keyspace::documents_prefix(collection)),
    );
    let from = match scan.from {
        Bound::Unbounded => Bound::Included(first),
        bound => bound.map(key),
    };
    let to = match scan.to {
        Bound::Unbounded => end,
        bound => bound.map(key),
    };
    let mut found = view.range(
        from.as_ref().map(Vec::as_slice),
        to.as_ref().map(Vec::as_slice),
    );
    let range = is_range(scan).then(|| model.range((scan.from, scan.to)));
    let mut expected = range.into_iter().flatten();
    for from_the_end in &scan.from_the_end {
        let (found, expected) = match from_the_end {
            true => (found.next_back(), expected.next_back()),
            false => (found.next(), expected.next()),
        };
        let found = found.map(|entry| shown(&entry.expect("the engine is sound").1));
        assert_eq!(found, expected.map(|(id, value)| (*id, *value)), "{scan:?}");
    }
}

fn run(engine: Arc<dyn Engine>, before: &[Change], own: &[Vec<Change>], scans: &[Scan]) {
    let mut host = Host::on(engine).clustered();
    let mut model = Model::new();
    host.one(insert(doc! { "_id": -1, "n": 0 }));
    model.insert(-1, 0);
    for (at, change) in before.iter().enumerate() {
        host.one(statement(&mut model, change));
        if at == before.len() / 2 {
            host.rotate();
        }
    }
    let mut transaction = Transaction::new(host.snapshot());
    // Later writes by other clients are invisible.
    host.one(delete(doc! { "_id": -1 }, vec![]));
    for id in 0..IDS {
        host.one(update(
            doc! { "_id": id },
            doc! { "$set": { "n": -1 } },
            vec![],
        ));
    }
    for changes in own {
        let earlier = (transaction.view().pin(), model.clone());
        let statements = changes.iter().map(|change| statement(&mut model, change));
        let command = Command::Write(write(statements.collect()));
        let executed = test_writes::execute(&transaction, command).expect("sound");
        transaction.keep(executed);
        for (view, model) in [(transaction.view().pin(), &model), (earlier.0, &earlier.1)] {
            let collection = view
                .catalog()
                .collection(&places())
                .expect("it is there")
                .id;
            for id in -1..IDS {
                let key = keyspace::document_key(collection, RawBsonRef::Int32(id));
                let found = view.get_key(&key).expect("sound");
                let found = found.map(|value| shown(&value).1);
                assert_eq!(found.as_ref(), model.get(&id));
            }
            for scan in scans {
                check_scan(&*view, collection, model, scan);
            }
        }
    }
}

fn own() -> impl Strategy<Value = Vec<Vec<Change>>> {
    prop::collection::vec(changes(), 1..4)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn a_view_overlays_its_writes_on_its_snapshot_in_memory(
        before in changes(), own in own(), scans in prop::collection::vec(scan(), 1..8),
    ) {
        run(Arc::new(MemoryEngine::new()), &before, &own, &scans);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, ..ProptestConfig::default() })]

    #[test]
    fn a_view_overlays_its_writes_on_its_snapshot_on_disk(
        before in changes(), own in own(), scans in prop::collection::vec(scan(), 1..8),
    ) {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let engine = LsmEngine::open(dir.path(), Options::default());
        run(engine.expect("an empty directory"), &before, &own, &scans);
    }
}
