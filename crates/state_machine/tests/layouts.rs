//! Insertion order, with and without transactions, and other behavior that depends on the layout.

use bson::{Document, RawBsonRef, doc};
use proptest::prelude::*;
use state_machine::{
    Command, DefaultLayout, Edition, IdKey, Layout, Namespace, Operation, ReadableState, Reply,
    Transaction, WriteCommand, WriteSet, keyspace,
};

use super::host::{Host, create_index, delete, insert, places, raw, write};
use super::transactions::{begin, change, commit, people, set};

fn create(namespace: Namespace, options: Document) -> Command {
    let options = raw(options);
    Command::CreateCollection { namespace, options }
}

fn collated() -> Document {
    doc! { "collation": { "locale": "en", "strength": 2 } }
}

/// The `_id` and the value of `n` of each document, in insertion order.
type Model = Vec<(i32, i32)>;

/// Inserts the document if it is missing, and otherwise deletes or updates it.
fn operation(model: &mut Model, (id, deletes): (i32, bool), n: i32) -> Operation {
    match model.iter().position(|(stored, _)| *stored == id) {
        None => {
            model.push((id, n));
            insert(doc! { "_id": id, "n": n })
        }
        Some(position) if deletes => {
            model.remove(position);
            delete(doc! { "_id": id }, vec![])
        }
        Some(position) => {
            model[position].1 = n;
            set(id, "n", n)
        }
    }
}

fn scanned(state: &dyn ReadableState) -> Model {
    let collection = state.catalog().collection(&places()).expect("created");
    let first = keyspace::documents_prefix(collection.id);
    let end = keyspace::prefix_end(&first);
    let entries = state.range(
        std::ops::Bound::Included(&first),
        end.as_ref().map(Vec::as_slice),
    );
    let pairs = entries.map(|entry| {
        let document = Document::from_reader(&entry.expect("readable").1[..]).expect("BSON");
        let number = |name| document.get_i32(name).expect("a number");
        (number("_id"), number("n"))
    });
    pairs.collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, ..ProptestConfig::default() })]

    #[test]
    fn documents_stay_in_insertion_order(
        is_collated: bool,
        is_unique: bool,
        batches in prop::collection::vec((any::<bool>(), prop::collection::vec((0..6, any::<bool>()), 1..8)), 1..8),
    ) {
        let mut host = Host::new();
        host.apply(&create(places(), if is_collated { collated() } else { doc! {} }));
        host.apply(&create_index(doc! { "n": 1 }, "n", doc! { "unique": is_unique }));
        let (mut model, mut n) = (Model::new(), 0);
        for (number, (in_transaction, steps)) in (1..).zip(batches) {
            let operations = steps.into_iter().map(|step| {
                n += 1;
                operation(&mut model, step, n)
            });
            let operations = operations.collect();
            if in_transaction {
                let mut transaction = begin(&host);
                change(&mut transaction, places(), operations);
                prop_assert_eq!(&scanned(transaction.view()), &model);
                let commit = super::transactions::written(&transaction, number);
                prop_assert_eq!(host.apply(&Command::CommitTransaction(commit)), Reply::Committed);
            } else {
                host.write(write(operations));
            }
            prop_assert_eq!(&scanned(&host.snapshot()), &model);
            host.check();
        }
        prop_assert!(host.snapshot().stray_data().expect("readable").is_empty());
    }
}

#[test]
fn the_inserts_of_a_transaction_are_ordered_at_its_commit() {
    let mut host = Host::new();
    host.one(insert(doc! { "_id": 9, "n": 0 }));
    let mut transaction = begin(&host);
    let own = [5, 1].map(|id| insert(doc! { "_id": id, "n": 0 }));
    change(&mut transaction, places(), own.into());
    host.one(insert(doc! { "_id": 7, "n": 0 }));
    assert_eq!(commit(&mut host, &transaction), Reply::Committed);
    assert_eq!(scanned(&host.snapshot()), [(9, 0), (7, 0), (5, 0), (1, 0)]);
    host.check();
}

#[test]
fn write_sets_identify_documents_by_id_in_every_layout() {
    let with_collation = {
        let mut host = Host::new();
        host.apply(&create(places(), collated()));
        host
    };
    for mut host in [Host::new(), Host::new().clustered(), with_collation] {
        let named = |id: &str| doc! { "_id": id };
        let update = super::host::update(named("A"), doc! { "$set": { "n": 1 } }, vec![]);
        for operation in [insert(named("A")), update, delete(named("A"), vec![])] {
            let command = Command::Write(write(vec![operation]));
            host.machine.track_writes();
            host.apply(&command);
            let written = host.machine.take_written().expect("tracked");
            assert_eq!(written.documents, WriteSet::of(&command).documents);
        }
    }
}

#[test]
fn a_strict_lookup_by_id_reads_one_document_whether_or_not_it_exists() {
    let mut host = Host::new();
    host.one(insert(doc! { "_id": 1 }));
    let transaction = Transaction::strict(host.snapshot());
    let view = transaction.view();
    let collection = view.catalog().collection(&places()).expect("created");
    for id in [1, 2] {
        let key = IdKey::of(RawBsonRef::Int32(id));
        let found = collection.find_by_id(&key, |key| view.get_key(key));
        assert_eq!(found.expect("readable").is_some(), id == 1);
        let write = WriteSet::of(&Command::Write(write(vec![set(id, "n", 1)])));
        let reads = transaction.reads().expect("strict");
        assert!(reads.documents.contains(&write.documents[0]) && reads.places.is_empty());
    }
}

#[test]
fn a_strict_scan_that_reached_its_own_inserts_conflicts_with_those_of_others() {
    let mut host = Host::new();
    host.one(insert(doc! { "_id": 1 }));
    let has_met_after_reading = |host: &Host, count| {
        let mut transaction = Transaction::strict(host.snapshot());
        change(&mut transaction, places(), vec![insert(doc! { "_id": 2 })]);
        let prefix = keyspace::documents_prefix(1);
        let bounds = (
            std::ops::Bound::Included(&prefix[..]),
            std::ops::Bound::Unbounded,
        );
        assert_eq!(
            transaction
                .view()
                .range(bounds.0, bounds.1)
                .take(count)
                .count(),
            count
        );
        let other = state_machine::StoredDocument {
            key: keyspace::record_key(1, 50),
            bytes: raw(doc! { "_id": 3 }).into_bytes().into(),
        };
        transaction.has_met(&places(), &other).expect("readable")
    };
    assert!(!has_met_after_reading(&host, 1));
    assert!(has_met_after_reading(&host, 2));
}

#[test]
fn the_edition_the_options_and_the_setting_choose_the_layout() {
    let is_clustered = |host: &mut Host, edition, options| {
        host.apply_in(edition, &create(people(), options));
        let layout = host
            .snapshot()
            .collection(&people())
            .expect("created")
            .layout;
        host.apply(&Command::DropCollection {
            namespace: people(),
        });
        layout == Layout::Clustered
    };
    let mut host = Host::new();
    assert!(!is_clustered(&mut host, Edition::Third, doc! {}));
    assert!(is_clustered(&mut host, Edition::Second, doc! {}));
    let options = doc! { "clusteredIndex": { "key": { "_id": 1 }, "unique": true } };
    assert!(is_clustered(&mut host, Edition::Third, options));
    let document = DefaultLayout::Clustered.to_document();
    host.write(WriteCommand {
        namespace: Namespace::settings(),
        ..write(vec![Operation::Insert { document }])
    });
    assert!(is_clustered(&mut host, Edition::Third, doc! {}));
}

#[test]
fn a_dropped_collection_leaves_no_id_map_or_counter() {
    let mut host = Host::new();
    host.apply(&create(places(), collated()));
    host.one(insert(doc! { "_id": "a" }));
    host.apply(&Command::DropCollection {
        namespace: places(),
    });
    while host.apply(&Command::Reclaim { limit: 9 }) == (Reply::Reclaimed { more: true }) {}
    let keys: Vec<_> = host.contents().into_iter().map(|(key, _)| key[0]).collect();
    assert!(
        keys.iter()
            .all(|space| *space == keyspace::KeySpace::Meta as u8),
        "{keys:?}"
    );
}

#[test]
fn verification_detects_a_missing_id_map_entry_or_record_id_counter() {
    for options in [doc! {}, collated()] {
        for loses_counter in [false, true] {
            let mut host = Host::new();
            host.apply(&create(places(), options.clone()));
            host.one(insert(doc! { "_id": "a" }));
            let collection = host
                .snapshot()
                .collection(&places())
                .cloned()
                .expect("created");
            let key = if loses_counter {
                keyspace::next_record_id_key(collection.id)
            } else {
                collection.lookup_key(&IdKey::of(RawBsonRef::String("a")))
            };
            host.engine
                .write(host.machine.applied().index, &[(key, None)]);
            let found = host.snapshot().verify_indexes(&places());
            assert!(!found.expect("readable").expect("created").is_sound());
        }
    }
}
