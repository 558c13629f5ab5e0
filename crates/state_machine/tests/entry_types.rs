//! The index formats of feature levels 10 and 11, and the older indexes beside them.

use bson::{Bson, Document, bson, doc};
use proptest::prelude::*;
use proptest::sample::select;
use state_machine::internals::encode_collection;
use state_machine::{Command, IndexChange, Reply, keyspace};

use super::host::{Host, create_index, delete, id, insert, places, update};
use super::transactions::{begin, change, written};

fn apply_at(host: &mut Host, feature_level: u32, command: &Command) -> Reply {
    let encoded = command.encode_for(feature_level).expect("readable");
    let index = host.machine.applied().index + 1;
    host.machine.apply(index, 1, &encoded).expect("no fault")
}

fn finish_builds(host: &mut Host) {
    while let Some(command) = host.machine.reader().background_command() {
        host.apply(&command);
    }
}

fn replace(host: &mut Host, number: i32, fields: Document) {
    host.one(update(doc! {}, fields, vec![id(number)]));
}

/// The storage keys and values of the entries of an index.
fn entries(host: &Host, name: &str) -> Vec<(Vec<u8>, Vec<u8>)> {
    let snapshot = host.snapshot();
    let collection = snapshot.collection(&places()).expect("it exists");
    let prefix = keyspace::index_prefix(collection.index(name).expect("it exists").id);
    let entries = snapshot.prefix(&prefix).map(|it| it.expect("readable"));
    entries
        .map(|(key, value)| (key.to_vec(), value.to_vec()))
        .collect()
}

/// A host whose one document is in the index "plain" and in the index "unique".
fn with_two_indexes(feature_level: u32) -> Host {
    let mut host = Host::new();
    let plain = create_index(doc! { "a": 1, "b.c": -1 }, "plain", doc! {});
    apply_at(&mut host, feature_level, &plain);
    let unique = create_index(doc! { "a": -1 }, "unique", doc! { "unique": true });
    apply_at(&mut host, feature_level, &unique);
    host.one(insert(doc! { "_id": 0, "a": 1 }));
    host
}

#[test]
fn only_indexes_from_level_10_have_types_and_their_bytes_are_as_documented() {
    let (mut old, mut new) = (with_two_indexes(9), with_two_indexes(10));
    let record_id = entries(&old, "unique").remove(0).1;
    for (fields, of_plain, of_unique) in [
        (doc! { "a": 1, "b": { "c": "x" } }, &[][..], &[][..]),
        (doc! { "a": 1_i64, "b": { "c": 0.5 } }, &[1], &[0xff, 1, 1]),
        (
            doc! { "a": 1.0, "b": { "c": null } },
            &[2, 4],
            &[0xff, 1, 2],
        ),
        (doc! { "a": 1, "b": {} }, &[0, 5], &[]),
        (doc! { "a": 1, "b": 7 }, &[], &[]),
        (
            doc! { "a": -0.0, "b": { "c": 1_i64 << 40 } },
            &[3],
            &[0xff, 1, 3],
        ),
    ] {
        for host in [&mut old, &mut new] {
            replace(host, 0, fields.clone());
            host.check();
        }
        assert_eq!(entries(&old, "plain")[0].1, [0, 8]);
        assert_eq!(entries(&old, "unique")[0].1, record_id);
        assert_eq!(entries(&new, "plain")[0].0, entries(&old, "plain")[0].0);
        assert_eq!(entries(&new, "plain")[0].1, [&[0, 8], of_plain].concat());
        assert_eq!(
            entries(&new, "unique")[0].1,
            [of_unique, &record_id].concat()
        );
    }
    for (mut host, record_version) in [(old, 7), (new, 10)] {
        host.rotate();
        let reopened = Host::on(host.engine.clone());
        reopened.check();
        let snapshot = reopened.snapshot();
        let collection = snapshot.collection(&places()).expect("it exists");
        assert_eq!(encode_collection(collection)[0], record_version);
        let level = snapshot.catalog().level_of_entry_types();
        assert_eq!(level, (record_version == 10).then_some(10));
    }
}

#[test]
fn only_indexes_from_level_11_record_symbols_in_arrays() {
    let symbol = || Bson::Symbol("s".into());
    let (mut old, mut new) = (with_two_indexes(10), with_two_indexes(11));
    for (fields, types) in [
        (doc! { "a": ["s", 1.0, null] }, &[][..]),
        (doc! { "a": [symbol(), 1.0, null] }, &[3]),
        (
            doc! { "a": "s", "b": [{ "c": 1 }, { "c": [symbol()] }] },
            &[0, 3],
        ),
        (
            doc! { "a": "s", "b": [{ "c": 1, "d": symbol() }, { "c": ["s"] }] },
            &[],
        ),
    ] {
        for (host, types) in [(&mut old, &[][..]), (&mut new, types)] {
            replace(host, 0, fields.clone());
            host.check();
            for (_, value) in entries(host, "plain") {
                assert_eq!(value, [&[0, 8], types].concat(), "{fields}");
            }
        }
    }
    new.rotate();
    let reopened = Host::on(new.engine.clone());
    reopened.check();
    let snapshot = reopened.snapshot();
    let collection = snapshot.collection(&places()).expect("it exists");
    assert_eq!(encode_collection(collection)[0], 12);
    assert_eq!(snapshot.catalog().level_of_entry_types(), Some(11));
}

#[test]
fn only_an_id_index_from_level_11_has_types() {
    const RECORD_ID_BYTES: usize = 8;
    for feature_level in [10, 11] {
        let mut host = with_two_indexes(feature_level);
        let mut txn_number = 0;
        for (new_id, types) in [
            (bson!(0_i64), &[0xff, 1, 1][..]),
            (bson!(0.0), &[0xff, 1, 2]),
            (bson!(0), &[]),
            (bson!(-0.0), &[0xff, 1, 3]),
        ] {
            let mut transaction = begin(&host);
            let removal = delete(doc! { "_id": 0 }, vec![]);
            change(
                &mut transaction,
                places(),
                vec![removal, insert(doc! { "_id": new_id, "a": 1 })],
            );
            txn_number += 1;
            let commit = Command::CommitTransaction(written(&transaction, txn_number));
            assert_eq!(host.apply(&commit), Reply::Committed);
            host.check();
            let value = entries(&host, "_id_").remove(0).1;
            let types = if feature_level == 11 { types } else { &[] };
            assert_eq!(value[..value.len() - RECORD_ID_BYTES], *types);
        }
        host.one(insert(doc! { "_id": 7_i64, "a": 2 }));
        replace(&mut host, 7, doc! { "a": 3 });
        host.check();
    }
}

#[test]
fn verification_finds_an_entry_with_a_wrong_type() {
    let host = with_two_indexes(10);
    let key = entries(&host, "plain").remove(0).0;
    let batch = [(key, Some(vec![0, 8, 2]))];
    host.engine.write(host.machine.applied().index, &batch);
    let found = host.snapshot().verify_indexes(&places());
    let errors = found
        .expect("readable")
        .expect("it exists")
        .errors()
        .join("; ");
    assert!(
        errors.contains("'plain' has an entry that does not match the document with _id 0"),
        "{errors}"
    );
}

#[test]
fn a_wildcard_index_from_level_10_records_ambiguous_names() {
    let mut repeated = bson::rawdoc! { "_id": 0, "a": 1 };
    repeated.append(bson::raw::cstr!("a"), 2);
    for (document, is_ambiguous) in [
        (bson::rawdoc! { "_id": 0, "a": { "b": 1 }, "c": [1] }, false),
        (bson::rawdoc! { "_id": 0, "omitted": { "a.b": 1 } }, false),
        (bson::rawdoc! { "_id": 0, "a": { "b.c": 1 } }, true),
        (bson::rawdoc! { "_id": 0, "": { "a": 1 } }, true),
        (repeated, true),
    ] {
        for (feature_level, is_built) in [(9, false), (10, false), (10, true)] {
            let mut host = Host::new();
            let options = doc! { "wildcardProjection": { "omitted": 0 } };
            let create = create_index(doc! { "$**": 1 }, "all", options);
            if !is_built {
                apply_at(&mut host, feature_level, &create);
            }
            let document = document.clone();
            host.one(state_machine::Operation::Insert { document });
            apply_at(&mut host, feature_level, &create);
            finish_builds(&mut host);
            host.check();
            host.rotate();
            let snapshot = Host::on(host.engine.clone()).snapshot();
            let index = snapshot
                .collection(&places())
                .and_then(|it| it.index("all"));
            let found = index.expect("it exists").may_have_ambiguous_names();
            assert_eq!(found, is_ambiguous || feature_level == 9);
        }
    }
}

/// Mostly values that share their keys.
fn fields() -> impl Strategy<Value = Document> {
    let values = vec![
        bson!(1),
        bson!(1_i64),
        bson!(1.0),
        bson!(2),
        bson!(2.0),
        Bson::Null,
        bson!({}),
    ];
    let value = prop_oneof![
        8 => select(values.clone()),
        4 => select(values).prop_map(|it| bson!({ "c": it })),
        1 => Just(bson!([1, 2.0])),
        1 => select(vec![bson!([1, "s"]), bson!([1, Bson::Symbol("s".into())])]),
    ];
    prop::collection::btree_map(select(vec!["a", "b"]), value, 0..3).prop_map(|it| {
        it.into_iter()
            .map(|(name, value)| (name.to_owned(), value))
            .collect()
    })
}

proptest! {
    /// Writes interleave with the build and with conversions, and some have an old format.
    #[test]
    fn the_types_always_agree_with_the_documents(
        initial in prop::collection::vec(fields(), 3),
        steps in prop::collection::vec((0..3, fields(), 0..8), 0..24),
        options in select(vec![doc! {}, doc! { "unique": true }, doc! { "prepareUnique": true }]),
        has_statements: bool,
        feature_level in 10..=11_u32,
    ) {
        let mut host = if has_statements { Host::new().clustered().with_statements() } else { Host::new() };
        for (number, mut fields) in (0..).zip(initial) {
            fields.insert("_id", number);
            host.one(insert(fields));
        }
        apply_at(&mut host, feature_level, &create_index(doc! { "a": 1, "b.c": -1 }, "a", options));
        let modify = |prepare_unique, unique| Command::ModifyCollection {
            namespace: places(),
            changes: Default::default(),
            index: Some(IndexChange { name: "a".to_owned(), prepare_unique, unique, ..IndexChange::default() }),
        };
        for (number, fields, next) in steps {
            replace(&mut host, number, fields);
            let command = match (next, host.machine.reader().background_command()) {
                (0, Some(Command::IndexBuildChunk { index_id, .. })) => Command::IndexBuildChunk { index_id, limit: 1 },
                (1 | 2, Some(command)) => command,
                (1, None) => modify(Some(true), None),
                (2, None) => modify(None, Some(number > 0)),
                (_, Some(_)) => continue,
                (_, None) => {
                    host.check();
                    continue;
                }
            };
            host.apply(&command);
        }
        finish_builds(&mut host);
        host.check();
    }
}
