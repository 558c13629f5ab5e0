//! An update generates keys only for the indexes whose fields it changes.

use bson::{Bson, Document, doc};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use state_machine::catalog::ChangedFields;
use state_machine::{Command, CommandError, Edition, Reply, StatementResult, keyspace};

use super::host::{Host, create_index, insert, places, raw, update, updated, write};
use super::transactions::{begin, change, commit, set};

/// One index of each kind over the fields of [`any_document`].
fn indexes() -> Vec<(Document, Document)> {
    let projection = |paths: Document| doc! { "wildcardProjection": paths };
    let partial = doc! { "$or": [{ "b.a": { "$gt": 0 } }, { "c": { "$exists": true } }] };
    vec![
        (doc! { "a": 1 }, doc! {}),
        (doc! { "a.b": 1, "b": -1 }, doc! { "sparse": true }),
        (doc! { "a.0": 1 }, doc! {}),
        (doc! { "b.a.c": "hashed" }, doc! {}),
        (
            doc! { "a.c": 1 },
            doc! { "partialFilterExpression": partial },
        ),
        (doc! { "a.a": "2dsphere", "c": 1 }, doc! {}),
        (doc! { "b.b": "2d" }, doc! {}),
        (doc! { "a.b.$**": 1 }, doc! {}),
        (doc! { "$**": 1 }, projection(doc! { "a.b": 1, "c": 1 })),
        (doc! { "$**": 1 }, projection(doc! { "a.b": 0, "c": 0 })),
        (doc! { "c": 1, "b.$**": 1 }, doc! {}),
        (doc! { "c": 1, "a.b": "text" }, doc! {}),
        (doc! { "$**": "text" }, doc! {}),
    ]
}

fn any_name() -> impl Strategy<Value = &'static str> {
    let rare = select(&["0", "a.b", "", "language"][..]);
    prop_oneof![5 => select(&["a", "b", "c"][..]), 1 => rare]
}

fn document_of(value: impl Strategy<Value = Bson>) -> impl Strategy<Value = Document> {
    let fields = vec((any_name(), value), 0..4);
    fields.prop_map(|fields| {
        fields
            .into_iter()
            .map(|(name, it)| (name.to_owned(), it))
            .collect()
    })
}

fn any_value() -> impl Strategy<Value = Bson> {
    let leaf = prop_oneof![
        (0..3).prop_map(Bson::Int32),
        select(&["french", "houses", "les maisons"][..]).prop_map(Bson::from),
        (0..3).prop_map(|x| Bson::from(vec![x, 1])),
    ];
    leaf.prop_recursive(3, 16, 3, |inner| {
        prop_oneof![
            4 => document_of(inner.clone()).prop_map(Bson::Document),
            1 => vec(inner, 0..3).prop_map(Bson::Array),
        ]
    })
}

fn any_document() -> impl Strategy<Value = Document> {
    document_of(any_value())
}

/// Sets or removes a field, as far down `path` as there are documents.
fn edit(document: &mut Document, path: &[&str], value: Option<Bson>) {
    if path.len() > 1
        && let Ok(inner) = document.get_document_mut(path[0])
    {
        return edit(inner, &path[1..], value);
    }
    match value {
        Some(value) => document.insert(path[0], value),
        None => document.remove(path[0]),
    };
}

#[test]
fn an_unaffected_index_has_the_same_keys_in_both_versions() {
    let entries = indexes().into_iter().map(|(key, options)| {
        let mut host = Host::new();
        let reply = host.apply(&create_index(key, "i", options));
        assert!(matches!(reply, Reply::Catalog(_)), "{reply:?}");
        let snapshot = host.snapshot();
        let collection = snapshot.collection(&places()).expect("created");
        collection.index("i").expect("created").clone()
    });
    let entries: Vec<_> = entries.collect();
    let any_edit = (vec(any_name(), 1..4), proptest::option::of(any_value()));
    let config = ProptestConfig::with_cases(3_000);
    proptest!(config, |(old in any_document(), edits in vec(any_edit, 1..3))| {
        let mut new = old.clone();
        for (path, value) in edits {
            edit(&mut new, &path, value);
        }
        let (old, new) = (raw(old), raw(new));
        let changed = ChangedFields::between(&old, &new);
        for index in entries.iter().filter(|index| !changed.affect(index)) {
            prop_assert_eq!(index.keys(&old).ok(), index.keys(&new).ok(), "{:?}", index.spec);
        }
    });
}

/// A collection with one document that has many keys in each of the first `count` indexes.
fn with_indexes(count: usize) -> Host {
    let mut host = Host::new();
    let indexes = [
        (doc! { "n": 1 }, doc! { "unique": true }),
        (doc! { "tags": 1 }, doc! {}),
        (doc! { "inner.tags": 1 }, doc! {}),
        (doc! { "$**": "text" }, doc! {}),
        (doc! { "at": "2dsphere" }, doc! {}),
        (doc! { "tags.$**": 1 }, doc! {}),
        (
            doc! { "$**": 1 },
            doc! { "wildcardProjection": { "inner.visits": 0 } },
        ),
        (
            doc! { "tags": -1 },
            doc! { "partialFilterExpression": { "n": 1 } },
        ),
    ];
    for (number, (key, options)) in indexes.into_iter().take(count).enumerate() {
        let reply = host.apply(&create_index(key, &number.to_string(), options));
        assert!(matches!(reply, Reply::Catalog(_)), "{reply:?}");
    }
    let tags: Vec<String> = (0..100).map(|number| format!("tag{number}")).collect();
    let inner = doc! { "visits": 0, "tags": &tags };
    let document = doc! { "_id": 1, "n": 1, "tags": &tags, "at": [1, 2], "inner": inner };
    assert_eq!(host.one(insert(document)), StatementResult::Inserted);
    host
}

#[test]
fn unaffected_indexes_add_no_allocations_to_an_update_or_a_commit() {
    let allocations = |indexes| {
        let mut host = with_indexes(indexes);
        let alone = allocation_counter::measure(|| {
            assert_eq!(host.one(set(1, "inner.visits", 1)), updated(1, 1));
        });
        let in_transaction = allocation_counter::measure(|| {
            let mut transaction = begin(&host);
            change(&mut transaction, places(), vec![set(1, "inner.visits", 2)]);
            assert_eq!(commit(&mut host, &transaction), Reply::Committed);
        });
        host.check();
        [alone.count_total, in_transaction.count_total]
    };
    // Allow a few allocations for node splits in the engine's maps. Generating the keys of even one
    // array would take 200.
    for (one, all) in allocations(1).into_iter().zip(allocations(8)) {
        assert!(
            all <= one + 8,
            "{all} allocations, against {one} with one index"
        );
    }
}

#[test]
fn a_commit_rewrites_no_entry_of_an_unchanged_unique_key() {
    let mut host = with_indexes(2);
    let mut transaction = begin(&host);
    change(&mut transaction, places(), vec![set(1, "inner.visits", 1)]);
    let commit = super::transactions::written(&transaction, 1);
    let (effect, _) = host.evaluate(Command::CommitTransaction(commit.clone()));
    let is_entry = |(key, _): &&(Vec<u8>, _)| key[0] == keyspace::INDEX_ENTRIES;
    assert_eq!(effect.batch.iter().filter(is_entry).count(), 0);
    assert_eq!(
        host.apply(&Command::CommitTransaction(commit)),
        Reply::Committed
    );
    host.check();
}

#[test]
fn a_building_index_still_rejects_an_update_of_a_document_that_it_cannot_hold() {
    let mut host = Host::new();
    host.one(insert(doc! { "_id": 1, "a": [1], "b": [2] }));
    host.apply(&create_index(doc! { "a": 1, "b": 1 }, "ab", doc! {}));
    let result = host.one(set(1, "c", 1));
    assert!(
        matches!(result, StatementResult::Failed(CommandError::Document(_))),
        "{result:?}"
    );
}

#[test]
fn an_earlier_edition_still_fails_on_the_keys_of_an_unchanged_field() {
    let mut host = Host::new().clustered();
    host.apply(&create_index(doc! { "a.5": 1 }, "a", doc! {}));
    // The numeric field name in an array is ambiguous, and so an index error, only in the first
    // edition.
    host.one(insert(doc! { "_id": 1, "a": [{ "5": 1 }] }));
    let operation = update(doc! { "_id": 1 }, doc! { "$set": { "c": 1 } }, vec![]);
    let reply = host.apply_in(Edition::First, &Command::Write(write(vec![operation])));
    let Reply::Write(reply) = reply else {
        panic!("a write was answered with {reply:?}");
    };
    assert!(matches!(reply.results[0].1, StatementResult::Failed(_)));
}
