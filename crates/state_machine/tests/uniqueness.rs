//! `prepareUnique`, `unique` and `forceNonUnique`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bson::{Bson, doc};
use proptest::prelude::*;
use state_machine::limits::INDEX_BUILD_CHUNK_MAX;
use state_machine::{
    CatalogReply, Command, CommandError, Edition, IndexChange, IndexEntry, Operation, Reply,
    StateMachine, StatementResult,
};

use super::host::{Host, create_index, delete, insert, places, raw, update, write};
use super::transactions::{begin, change, commit, set};

/// More index entries than the `collMod` entry itself copies, so that background steps are needed.
const MANY: i32 = INDEX_BUILD_CHUNK_MAX as i32 + 2;

fn modify(prepare_unique: Option<bool>, unique: Option<bool>) -> Command {
    Command::ModifyCollection {
        namespace: places(),
        changes: raw(doc! {}),
        index: Some(IndexChange {
            name: "a".to_owned(),
            prepare_unique,
            unique,
            ..IndexChange::default()
        }),
    }
}

fn prepare(is_set: bool) -> Command {
    modify(Some(is_set), None)
}

fn make_unique(is_set: bool) -> Command {
    modify(None, Some(is_set))
}

/// Documents with these values of `a` and `_id`s from 0, and an index on `a`.
fn host_with(values: impl IntoIterator<Item = impl Into<Bson>>) -> Host {
    let mut host = Host::new();
    host.apply(&create_index(doc! { "a": 1 }, "a", doc! {}));
    for (id, value) in (0..).zip(values) {
        host.one(insert(doc! { "_id": id, "a": value.into() }));
    }
    host
}

fn index(host: &Host) -> Arc<IndexEntry> {
    let snapshot = host.snapshot();
    let collection = snapshot.collection(&places()).expect("it exists");
    collection.index("a").expect("it exists").clone()
}

/// Applies a `collMod`, and returns the id of the background build that it needs, if any.
fn start(host: &mut Host, command: &Command) -> Option<u32> {
    match host.apply(command) {
        Reply::Catalog(CatalogReply::Modified { building, .. }) => building,
        other => panic!("collMod was answered with {other:?}"),
    }
}

/// Applies the leader's background commands until none is left, and checks the result.
fn settle(host: &mut Host) {
    while let Some(command) = host.machine.reader().background_command() {
        host.apply(&command);
    }
    host.check();
    assert_eq!(host.snapshot().stray_data().expect("no fault"), [""; 0]);
}

fn is_duplicate(host: &mut Host, operation: Operation) -> bool {
    let result = host.one(operation);
    matches!(
        result,
        StatementResult::Failed(CommandError::DuplicateKey { .. })
    )
}

#[test]
fn writes_during_the_copy_and_a_restart_are_not_lost() {
    let many = Bson::from((10..10 + MANY).collect::<Vec<_>>());
    let mut host = host_with([many, 1.into(), 5000.into()]);
    assert!(start(&mut host, &prepare(true)).is_some());
    assert!(!index(&host).prepares_unique());
    assert!(matches!(
        host.refused(&make_unique(true)),
        CommandError::InvalidOptions { .. }
    ));
    // Add one duplicate key that the background copy has already passed, and one that it has not
    // reached.
    assert!(!is_duplicate(
        &mut host,
        insert(doc! { "_id": 3, "a": [1, 5000] })
    ));
    host.rotate();
    host.machine = StateMachine::open(host.engine.clone()).expect("no fault");
    settle(&mut host);
    assert!(index(&host).prepares_unique());
    for id in [1, 2] {
        assert_eq!(
            host.refused(&make_unique(true)),
            CommandError::CannotConvertIndexToUnique
        );
        host.one(delete(doc! { "_id": id }, vec![]));
    }
    assert_eq!(start(&mut host, &make_unique(true)), None);
    settle(&mut host);

    assert!(start(&mut host, &make_unique(false)).is_some());
    assert!(is_duplicate(&mut host, insert(doc! { "_id": 4, "a": 1 })));
    host.one(set(3, "a", vec![2, 6000]));
    settle(&mut host);
    assert!(!is_duplicate(&mut host, insert(doc! { "_id": 4, "a": 2 })));
}

#[test]
fn prepare_unique_false_or_a_drop_cancels_the_copy() {
    let mut host = host_with([(0..MANY).collect::<Vec<_>>()]);
    let drop = Command::DropCollection {
        namespace: places(),
    };
    for cancel in [prepare(false), drop] {
        let index_id = start(&mut host, &prepare(true)).expect("the index is large");
        host.apply(&cancel);
        let error = host.refused(&Command::IndexBuildChunk { index_id, limit: 1 });
        assert!(matches!(error, CommandError::IndexNotFound { .. }));
        settle(&mut host);
    }
}

#[test]
fn a_new_index_keeps_old_duplicates_and_rejects_new_ones_within_an_entry() {
    let mut host = Host::new();
    host.write(write(
        (0..2)
            .map(|id| insert(doc! { "_id": id, "a": 1 }))
            .collect(),
    ));
    host.apply(&create_index(
        doc! { "a": 1 },
        "a",
        doc! { "prepareUnique": true },
    ));
    host.one(insert(doc! { "_id": 2, "a": 1 }));
    settle(&mut host);
    host.write(write(
        (3..5)
            .map(|id| insert(doc! { "_id": id, "a": 2 }))
            .collect(),
    ));
    assert_eq!(host.documents().len(), 4);
    host.check();
}

#[test]
fn a_commit_may_swap_keys_and_keep_old_duplicates_but_not_add_any() {
    for has_unique_index in [false, true] {
        let mut host = host_with([1, 1, 2, 3]);
        // With a unique index, a commit removes all of its documents before it inserts them again.
        let options = doc! { "unique": has_unique_index, "sparse": true };
        host.apply(&create_index(doc! { "u": 1 }, "u", options));
        let mut early = begin(&host);
        change(&mut early, places(), vec![set(2, "a", 3), set(3, "b", 1)]);
        start(&mut host, &prepare(true));
        let is_conflict =
            |reply| matches!(reply, Reply::Failed(CommandError::WriteConflict { .. }));
        assert!(is_conflict(commit(&mut host, &early)));

        let mut overtaken = begin(&host);
        change(
            &mut overtaken,
            places(),
            vec![insert(doc! { "_id": 4, "a": 4 })],
        );
        host.one(insert(doc! { "_id": 5, "a": 4 }));
        assert!(is_conflict(commit(&mut host, &overtaken)));

        let mut swap = begin(&host);
        let operations = vec![
            set(0, "b", 1),
            set(2, "a", 9),
            set(3, "a", 2),
            set(2, "a", 3),
        ];
        change(&mut swap, places(), operations);
        assert_eq!(commit(&mut host, &swap), Reply::Committed);
        settle(&mut host);
    }
}

#[test]
fn older_members_never_see_these_features() {
    let mut host = host_with([1]);
    for command in [
        prepare(true),
        make_unique(false),
        create_index(doc! { "b": 1 }, "b", doc! { "prepareUnique": true }),
        create_index(doc! { "b": 1, "c.$**": 1 }, "c", doc! {}),
    ] {
        assert_eq!(command.feature_level(), 7);
        match command {
            Command::ModifyCollection { .. } => Host::stops_in_format(5, &command),
            _ => host.refuses_in_format(5, &command),
        }
        let executed = begin(&host).execute(command.clone(), Edition::Second);
        if matches!(command, Command::CreateIndexes { .. }) {
            assert!(matches!(
                executed.expect("no fault").reply,
                Reply::Failed(_)
            ));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, failure_persistence: None, ..ProptestConfig::default() })]

    /// Steps are (kind, document, keys). `_id`s differ in length, and key 0 is a long one.
    #[test]
    fn writes_and_conversions_follow_a_model(
        is_clustered: bool,
        steps in prop::collection::vec(
            (0..12u8, 0..5usize, prop::collection::btree_set(0..6usize, 1..3)),
            40,
        ),
    ) {
        let mut host = Host::new();
        let options = doc! { "clusteredIndex": { "key": { "_id": 1 }, "unique": true } };
        if is_clustered {
            host.apply(&Command::CreateCollection { namespace: places(), options: raw(options) });
        }
        host.apply(&create_index(doc! { "a": 1 }, "a", doc! {}));
        let mut model = BTreeMap::<usize, std::collections::BTreeSet<usize>>::new();
        let (mut is_prepared, mut is_unique) = (false, false);
        for (kind, document, keys) in steps {
            let id = doc! { "_id": "i".repeat(document) };
            let holders = |key: &usize| model.values().filter(|it| it.contains(key)).count();
            match kind {
                0 | 1 => {
                    start(&mut host, &prepare(kind == 1));
                    is_prepared = kind == 1 && !is_unique;
                }
                2 | 3 => {
                    is_unique |= is_prepared && (0..6).all(|key| holders(&key) < 2);
                    is_prepared &= !is_unique;
                    let reply = host.apply(&make_unique(true));
                    prop_assert_eq!(matches!(reply, Reply::Catalog(_)), is_unique);
                }
                4 => {
                    start(&mut host, &make_unique(false));
                    is_unique = false;
                }
                5..8 => {
                    host.one(delete(id, vec![]));
                    model.remove(&document);
                }
                _ => {
                    let old = model.get(&document);
                    let is_new = |key: &&usize| old.is_none_or(|old| !old.contains(key));
                    let is_taken = keys.iter().filter(is_new).any(|key| holders(key) > 0);
                    let value = |key: &usize| "k".repeat(if *key == 0 { 2100 } else { *key });
                    let mut new = id.clone();
                    new.insert("a", keys.iter().map(value).collect::<Vec<_>>());
                    let operation = match old {
                        Some(_) => update(id, new, vec![]),
                        None => insert(new),
                    };
                    let is_rejected = is_taken && (is_prepared || is_unique);
                    prop_assert_eq!(is_duplicate(&mut host, operation), is_rejected);
                    if !is_rejected {
                        model.insert(document, keys);
                    }
                }
            }
            let index = index(&host);
            prop_assert_eq!((index.prepares_unique(), index.unique), (is_prepared, is_unique));
            host.check();
        }
        settle(&mut host);
    }
}
