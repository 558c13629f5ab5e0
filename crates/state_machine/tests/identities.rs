//! Commands of format 7, and their fallbacks in older formats.

use bson::doc;
use state_machine::{
    CatalogReply, CollectionDefinition, Command, CommandError, IndexBuildProgress, Namespace, Reply,
};

use super::host::{Host, insert, places, raw, write};

fn start(fields: &[&str]) -> Command {
    let spec = |field: &&str| raw(doc! { "key": { *field: 1 }, "name": *field, "unique": true });
    Command::StartIndexBuild {
        namespace: places(),
        specs: fields.iter().map(spec).collect(),
    }
}

fn apply(host: &mut Host, command: &Command) -> Reply {
    let index = host.machine.applied().index + 1;
    let encoded = command.encode_for(state_machine::FEATURE_LEVEL_IDENTITIES);
    let applied = host.machine.apply(index, 1, &encoded.expect("readable"));
    applied.expect("the engine is sound")
}

/// The ids of the indexes that are being built, and of those that the command has added.
fn started(host: &mut Host, command: &Command) -> (Vec<u32>, Vec<u32>) {
    match apply(host, command) {
        Reply::Catalog(CatalogReply::IndexesCreated {
            building, started, ..
        }) => (building, started),
        other => panic!("{other:?}"),
    }
}

/// `a` and `b` are unique, and `c` is not.
fn with_documents() -> Host {
    let mut host = Host::new();
    let document = |id| insert(doc! { "_id": id, "a": id, "b": id, "c": id % 9 });
    host.write(write((0..10).map(document).collect()));
    host
}

fn index_count(host: &Host) -> usize {
    let snapshot = host.snapshot();
    snapshot
        .collection(&places())
        .expect("it exists")
        .indexes
        .len()
}

#[test]
fn a_failed_build_drops_only_its_own_indexes_even_after_a_restart() {
    let mut host = with_documents();
    let (failing, _) = started(&mut host, &start(&["a", "c"]));
    let (other, _) = started(&mut host, &start(&["b"]));
    host.rotate();
    let mut host = Host::on(host.durable_copy());
    assert!(host.snapshot().catalog().needs_feature_level_9());
    while let Some(step) = host.machine.reader().background_command() {
        apply(&mut host, &step);
    }
    let snapshot = host.snapshot();
    let collection = snapshot.collection(&places()).expect("it exists");
    let names: Vec<_> = collection.indexes.iter().map(|it| &*it.name).collect();
    assert_eq!(names, ["_id_", "b"]);
    assert!(!snapshot.catalog().needs_feature_level_9());
    let reader = host.machine.reader();
    assert!(matches!(
        reader.build_failure(failing[0]),
        Some(CommandError::DuplicateKey { .. })
    ));
    assert_eq!(reader.build_failure(other[0]), None);
    host.check();
}

#[test]
fn a_request_adds_nothing_while_another_build_has_one_of_its_indexes() {
    let mut host = with_documents();
    let (first, _) = started(&mut host, &start(&["a"]));
    assert_eq!(started(&mut host, &start(&["b", "a"])), (first, vec![]));
    assert_eq!(index_count(&host), 2);
}

#[test]
fn an_abort_drops_a_build_unless_it_is_ready() {
    let mut host = with_documents();
    let index_id = started(&mut host, &start(&["a", "b"])).1[1];
    apply(&mut host, &Command::AbortIndexBuild { index_id });
    assert_eq!(index_count(&host), 1);

    let index_id = started(&mut host, &start(&["a", "b"])).1[1];
    apply(
        &mut host,
        &Command::IndexBuildChunk {
            index_id,
            limit: 99,
        },
    );
    apply(&mut host, &Command::IndexBuildFinish { index_id });
    assert_eq!(
        apply(&mut host, &Command::AbortIndexBuild { index_id }),
        Reply::Catalog(CatalogReply::IndexBuild(IndexBuildProgress::Ready))
    );
    assert_eq!(index_count(&host), 3);
    host.check();
}

#[test]
fn below_level_9_commands_are_encoded_as_their_older_equivalents() {
    let plain = write(vec![insert(doc! { "_id": 1 })]);
    let mut by_id = plain.clone();
    by_id.terms.collection_id = Some(3);
    let (from, to) = (places(), Namespace::new("atlas", "other"));
    let publish = Command::PublishCollection {
        from: from.clone(),
        from_id: 3,
        to: to.clone(),
        replaces: Some(CollectionDefinition::default()),
    };
    let rename = Command::RenameCollection {
        from,
        to,
        drop_target: true,
    };
    let Command::StartIndexBuild { namespace, specs } = start(&["a"]) else {
        unreachable!("it starts a build");
    };
    // The collection id is encoded only in evaluated results, not in a `Command::Write`.
    assert_eq!(
        Command::Write(by_id).encode(),
        Command::Write(plain).encode()
    );
    for (new, old) in [
        (publish, rename),
        (start(&["a"]), Command::CreateIndexes { namespace, specs }),
    ] {
        for level in 0..9 {
            assert_eq!(new.encode_for(level), old.encode_for(level));
        }
        assert_eq!(new.encode_for(9).map(|bytes| bytes[0]), Ok(7));
        Host::stops_in_format(6, &new);
    }
    let abort = Command::AbortIndexBuild { index_id: 1 };
    assert_eq!(abort.feature_level(), 9);
    Host::stops_in_format(6, &abort);
}
