//! Search index definitions: their commands, and what other catalog changes do to them.

use std::sync::Arc;

use bson::{RawDocumentBuf, doc, rawdoc};
use state_machine::limits::{SEARCH_DEFINITION_BYTES_MAX, SEARCH_INDEXES_PER_COLLECTION_MAX};
use state_machine::{
    CatalogReply, CollectionDefinition, Command, CommandError, Export, Namespace, NewSearchIndex,
    Reply, SearchIndexChange, SearchIndexEntry, SearchIndexKind, StateMachine, WriteSet,
};
use storage_engine::{LsmEngine, Options};

use super::host::{Host, insert, places};
use super::transfer::import_into;

fn change(change: SearchIndexChange) -> Command {
    Command::ChangeSearchIndexes {
        namespace: places(),
        now_ms: 1_000,
        change,
    }
}

/// Apply accepts any document as a definition.
fn create(indexes: &[(&str, i32)]) -> Command {
    let new = |&(name, number): &(&str, i32)| NewSearchIndex {
        name: name.to_owned(),
        kind: SearchIndexKind::VectorSearch,
        definition: rawdoc! { "number": number },
    };
    change(SearchIndexChange::Create(indexes.iter().map(new).collect()))
}

fn ids(host: &mut Host, command: &Command) -> Vec<u32> {
    match host.apply(command) {
        Reply::Catalog(CatalogReply::SearchIndexesChanged { ids }) => ids,
        other => panic!("{other:?}"),
    }
}

fn indexes_of(machine: &StateMachine, namespace: &Namespace) -> Vec<Arc<SearchIndexEntry>> {
    let catalog = machine.reader().catalog();
    catalog
        .collection(namespace)
        .expect("it exists")
        .search_indexes
        .clone()
}

fn indexes(host: &Host) -> Vec<Arc<SearchIndexEntry>> {
    indexes_of(&host.machine, &places())
}

fn with_collection() -> Host {
    let mut host = Host::new();
    host.one(insert(doc! { "_id": 1 }));
    host
}

#[test]
fn creation_is_atomic_and_idempotent() {
    let mut host = with_collection();
    let first = ids(&mut host, &create(&[("a", 1), ("b", 2)]));
    assert_eq!(
        ids(&mut host, &create(&[("b", 2), ("a", 1)])),
        [first[1], first[0]]
    );
    for conflicting in [[("c", 3), ("a", 9)], [("c", 3), ("c", 4)]] {
        let error = host.refused(&create(&conflicting));
        assert!(
            matches!(error, CommandError::SearchIndexExists { .. }),
            "{error}"
        );
    }
    assert_eq!(indexes(&host).len(), 2);
    host.check();
}

#[test]
fn an_id_and_version_identify_exactly_one_definition() {
    let mut host = with_collection();
    let id = ids(&mut host, &create(&[("a", 1)]))[0];
    let definition = rawdoc! { "number": 2 };
    let update = change(SearchIndexChange::Update {
        id,
        definition: definition.clone(),
    });
    ids(&mut host, &update);
    let updated = &indexes(&host)[0];
    assert_eq!(
        (updated.id, updated.version, &updated.definition),
        (id, 1, &definition)
    );

    ids(&mut host, &change(SearchIndexChange::Drop { id }));
    assert!(!host.snapshot().catalog().needs_feature_level_9());
    host.rotate();
    let mut host = Host::on(host.durable_copy());
    assert!(ids(&mut host, &create(&[("a", 1)]))[0] > id);
    // The update was validated for the dropped index, and must not affect the new one of the same
    // name.
    assert!(matches!(
        host.refused(&update),
        CommandError::IndexNotFound { .. }
    ));
}

#[test]
fn limits_and_unsuitable_collections_are_rejected() {
    let mut host = Host::new();
    let one = create(&[("a", 1)]);
    assert!(matches!(
        host.refused(&one),
        CommandError::NamespaceNotFound { .. }
    ));
    for (options, message) in [
        (rawdoc! { "viewOn": "other", "pipeline": [] }, "is a view"),
        (
            rawdoc! { "timeseries": { "timeField": "t" } },
            "time series",
        ),
    ] {
        host.apply(&Command::CreateCollection {
            namespace: places(),
            options,
        });
        assert!(host.refused(&one).to_string().contains(message));
        host.apply(&Command::DropCollection {
            namespace: places(),
        });
    }
    host.one(insert(doc! { "_id": 1 }));
    let id = ids(&mut host, &one)[0];
    for number in 1..SEARCH_INDEXES_PER_COLLECTION_MAX {
        ids(&mut host, &create(&[(&number.to_string(), 1)]));
    }
    assert_eq!(ids(&mut host, &one), [id]);
    let definition = rawdoc! { "": "x".repeat(SEARCH_DEFINITION_BYTES_MAX) };
    for (command, message) in [
        (create(&[("one more", 1)]), "at most 64"),
        (create(&[("", 1)]), "name"),
        (create(&[(&"x".repeat(256), 1)]), "name"),
        (
            change(SearchIndexChange::Update { id, definition }),
            "limit",
        ),
    ] {
        let error = host.refused(&command);
        assert!(error.to_string().contains(message), "{error}");
    }
}

#[test]
fn a_rename_keeps_definitions_and_only_a_published_collection_inherits_them() {
    let mut host = with_collection();
    ids(&mut host, &create(&[("a", 1)]));
    let before = indexes(&host);
    let other = Namespace::new(places().database, "other");
    let rename = |from: &Namespace, to: &Namespace| Command::RenameCollection {
        from: from.clone(),
        to: to.clone(),
        drop_target: true,
    };
    host.apply(&rename(&places(), &other));
    assert_eq!(indexes_of(&host.machine, &other), before);

    let create_empty = Command::CreateCollection {
        namespace: places(),
        options: RawDocumentBuf::new(),
    };
    host.apply(&create_empty);
    host.apply(&Command::PublishCollection {
        from: places(),
        from_id: host.snapshot().collection(&places()).expect("created").id,
        to: other.clone(),
        replaces: Some(CollectionDefinition::default()),
    });
    let inherited = indexes_of(&host.machine, &other);
    assert_eq!(inherited[0].definition, before[0].definition);
    assert!(inherited[0].id > before[0].id);

    host.apply(&create_empty);
    host.apply(&rename(&places(), &other));
    assert_eq!(indexes_of(&host.machine, &other), []);
}

#[test]
fn definitions_survive_a_restart_and_a_transfer() {
    let mut host = with_collection();
    let id = ids(&mut host, &create(&[("a", 1), ("b", 2)]))[1];
    let definition = rawdoc! { "number": 3 };
    ids(
        &mut host,
        &change(SearchIndexChange::Update { id, definition }),
    );
    assert!(host.snapshot().catalog().needs_feature_level_9());
    host.rotate();
    assert_eq!(indexes(&Host::on(host.durable_copy())), indexes(&host));

    let directory = tempfile::tempdir().expect("a directory");
    let mut import = import_into(directory.path(), host.machine.applied().index);
    for chunk in Export::new(host.snapshot()).expect("the applied index") {
        import.chunk(&chunk.expect("readable")).expect("valid");
    }
    import.finish().expect("complete");
    let engine = LsmEngine::open(directory.path(), Options::default()).expect("imported");
    let imported = StateMachine::open(engine).expect("valid");
    assert_eq!(indexes_of(&imported, &places()), indexes(&host));
}

#[test]
fn a_change_needs_level_9_conflicts_with_nothing_and_keeps_cached_plans() {
    let command = create(&[("a", 1)]);
    assert_eq!(command.encode_for(8).map_err(|it| it.needed), Err(9));
    Host::stops_in_format(6, &command);
    assert_eq!(WriteSet::of(&command), WriteSet::default());

    let mut host = with_collection();
    let before = host.snapshot();
    ids(&mut host, &command);
    let after = host.snapshot();
    let [before, after] = [&before, &after].map(|it| it.collection(&places()).expect("it exists"));
    assert!(std::ptr::eq(
        before.attached.get::<u64>(),
        after.attached.get::<u64>()
    ));
}
