//! Special index types: the options and documents that they reject, and their stored format.

use bson::{Bson, doc};
use state_machine::limits::INDEX_ENTRIES_PER_DOCUMENT_MAX;
use state_machine::{
    Command, CommandError, Edition, IndexChange, IndexSelection, Reply, StatementResult, keyspace,
};

use super::host::{Host, create_index, delete, id, insert, places, raw, update, write};

/// The MongoDB error code of a document error.
fn code(error: &CommandError) -> Option<i32> {
    match error {
        CommandError::Document(error) => Some(error.kind.code()),
        _ => None,
    }
}

fn failed(result: &StatementResult) -> Option<i32> {
    match result {
        StatementResult::Failed(error) => code(error),
        _ => None,
    }
}

fn expire(name: &str) -> Command {
    Command::ModifyCollection {
        namespace: places(),
        changes: raw(doc! {}),
        index: Some(IndexChange {
            name: name.to_owned(),
            expire_after_seconds: Some(5),
            ..IndexChange::default()
        }),
    }
}

/// The format version (the first byte) of the collection's catalog record.
fn record_version(host: &Host) -> u8 {
    let records = host.contents().into_iter();
    let mut records = records.filter(|(key, _)| key[0] == keyspace::CATALOG);
    records.next().expect("there is a collection").1[0]
}

/// Asserts that a command for a special index type needs format 3, and is rejected in format 2.
fn check_format(host: &mut Host, command: &Command) {
    assert_eq!(command.encode_in(Edition::First)[0], 3);
    host.refuses_in_format(2, command);
}

#[test]
fn a_hashed_index_rejects_arrays_uniqueness_and_ttl() {
    let mut host = Host::new().clustered();
    let hashed = create_index(doc! { "a": "hashed", "b": 1 }, "a", doc! {});
    check_format(&mut host, &hashed);
    host.apply(&create_index(doc! { "b": 1 }, "b", doc! {}));
    assert_eq!(record_version(&host), 1);
    host.apply(&hashed);
    assert_eq!(record_version(&host), 3);
    assert_eq!(
        host.one(insert(doc! { "_id": 1, "a": 1.0 })),
        StatementResult::Inserted
    );
    for array in [doc! { "_id": 2, "a": [] }, doc! { "_id": 2, "b": [1] }] {
        assert_eq!(failed(&host.one(insert(array))), Some(16766));
    }
    let to_array = update(doc! {}, doc! { "$set": { "a": [1] } }, vec![id(1)]);
    assert_eq!(failed(&host.one(to_array)), Some(16766));
    let number = host.one(update(doc! {}, doc! { "$set": { "a": 2 } }, vec![id(1)]));
    assert!(
        matches!(number, StatementResult::Updated { modified: 1, .. }),
        "{number:?}"
    );
    assert!(matches!(
        host.refused(&expire("a")),
        CommandError::InvalidOptions { .. }
    ));
    let unique = create_index(doc! { "c": "hashed" }, "c", doc! { "unique": true });
    assert_eq!(code(&host.refused(&unique)), Some(16764));
    let expiring = create_index(
        doc! { "c": "hashed" },
        "c",
        doc! { "expireAfterSeconds": 1 },
    );
    assert!(matches!(
        host.refused(&expiring),
        CommandError::CannotCreateIndex { .. }
    ));
    host.check();
}

#[test]
fn a_build_of_a_hashed_index_fails_at_an_array() {
    let mut host = Host::new();
    host.one(insert(doc! { "_id": 1, "a": [Bson::Null] }));
    host.apply(&create_index(doc! { "a": "hashed" }, "a", doc! {}));
    let step = host
        .snapshot()
        .catalog()
        .building_indexes()
        .next()
        .map(|(index, _)| index);
    let error = host.refused(&Command::IndexBuildChunk {
        index_id: step.expect("it is being built"),
        limit: 10,
    });
    assert_eq!(code(&error), Some(16766));
    host.check();
}

#[test]
fn a_wildcard_index_covers_every_path_and_rejects_uniqueness_and_ttl() {
    // Stay below feature level 9, at which recording array paths would raise the catalog record's
    // version.
    let mut host = Host::new().clustered().with_statements();
    let wildcard = create_index(doc! { "$**": 1 }, "w", doc! {});
    check_format(&mut host, &wildcard);
    let projection = doc! { "wildcardProjection": { "b": 0 } };
    check_format(
        &mut host,
        &create_index(doc! { "a": 1 }, "p", projection.clone()),
    );
    host.one(insert(
        doc! { "_id": 1, "a": [{ "b": 1 }, { "b": [2, 3] }], "c": {} },
    ));
    host.apply(&wildcard);
    host.apply(&create_index(doc! { "$**": -1 }, "but_b", projection));
    while let Some(step) = host.machine.reader().background_command() {
        host.apply(&step);
    }
    assert_eq!(record_version(&host), 3);
    host.check();
    host.one(insert(doc! { "_id": 2, "a": { "b": { "c": "deep" } } }));
    host.one(update(
        doc! {},
        doc! { "$set": { "a": 1 }, "$unset": { "c": 1 } },
        vec![id(1)],
    ));
    host.check();
    assert!(matches!(
        host.refused(&expire("w")),
        CommandError::InvalidOptions { .. }
    ));
    for options in [doc! { "unique": true }, doc! { "expireAfterSeconds": 5 }] {
        let refused = host.refused(&create_index(doc! { "x.$**": 1 }, "x", options));
        assert!(
            matches!(refused, CommandError::CannotCreateIndex { .. }),
            "{refused:?}"
        );
    }
    host.rotate();
    let reopened = Host::on(host.durable_copy());
    reopened.check();
}

#[test]
fn a_collection_has_one_text_index_and_it_is_stored_as_mongodb_shows_it() {
    let mut host = Host::new().clustered();
    let text = create_index(
        doc! { "a": 1, "t": "text", "b": -1 },
        "t",
        doc! { "weights": { "u.v": 2.5 }, "default_language": "fr" },
    );
    check_format(&mut host, &text);
    host.apply(&text);
    let spec = {
        let snapshot = host.snapshot();
        let collection = snapshot.collection(&places()).expect("made");
        collection.index("t").expect("made").spec.clone()
    };
    let shown = doc! {
        "v": 2,
        "key": { "a": 1, "_fts": "text", "_ftsx": 1, "b": -1 },
        "name": "t",
        "weights": { "t": 1, "u.v": 2.5 },
        "default_language": "french",
        "language_override": "language",
        "textIndexVersion": 3,
    };
    assert_eq!(spec, raw(shown.clone()));
    // Recreate the index from its listed specification, as a tool that copies indexes would.
    let key = shown.get_document("key").expect("shown").clone();
    let options = shown.into_iter();
    let options = options.filter(|(name, _)| !matches!(name.as_str(), "v" | "key" | "name"));
    let options: bson::Document = options.collect();
    let same = host.apply(&create_index(key.clone(), "t", options.clone()));
    assert!(matches!(same, Reply::Catalog(_)), "{same:?}");
    assert!(matches!(
        host.refused(&create_index(key, "other", options)),
        CommandError::IndexOptionsConflict { .. }
    ));
    assert!(matches!(
        host.refused(&create_index(
            doc! { "a": 1, "t": "text", "b": -1 },
            "heavier",
            doc! {}
        )),
        CommandError::IndexOptionsConflict { .. }
    ));
    assert!(matches!(
        host.refused(&create_index(doc! { "t": "text" }, "second", doc! {})),
        CommandError::CannotCreateIndex { .. }
    ));
    assert_eq!(record_version(&host), 8);
    host.one(insert(
        doc! { "_id": 1, "a": 1, "t": "les chats noirs", "u": [{ "v": "chat" }] },
    ));
    assert_eq!(
        failed(&host.one(insert(doc! { "_id": 2, "a": [1], "t": "chats" }))),
        Some(16675)
    );
    assert_eq!(
        failed(&host.one(insert(doc! { "_id": 2, "t": "x", "language": "klingon" }))),
        Some(17262)
    );
    host.one(update(
        doc! {},
        doc! { "$set": { "t": "rien" } },
        vec![id(1)],
    ));
    host.check();
    host.rotate();
    let mut reopened = Host::on(host.durable_copy());
    reopened.check();
    reopened.one(insert(doc! { "_id": 3, "t": "un chat" }));
    reopened.check();
}

#[test]
fn invalid_text_index_options_are_rejected() {
    let mut host = Host::new();
    let text = |options| create_index(doc! { "t": "text" }, "t", options);
    for options in [
        doc! { "expireAfterSeconds": 5 },
        doc! { "collation": { "locale": "en" } },
        doc! { "weights": { "t": -1 } },
        doc! { "weights": { "t": "heavy" } },
        doc! { "weights": { "$t": 1 } },
    ] {
        let refused = host.refused(&text(options.clone()));
        assert!(
            matches!(refused, CommandError::CannotCreateIndex { .. }),
            "{options}: {refused:?}"
        );
    }
    for (options, expected) in [
        (doc! { "default_language": "klingon" }, 17264),
        (doc! { "language_override": "" }, 17136),
        (doc! { "textIndexVersion": 9 }, 17730),
    ] {
        assert_eq!(code(&host.refused(&text(options))), Some(expected));
    }
    let older = host.refused(&text(doc! { "textIndexVersion": 1 }));
    assert!(
        matches!(older, CommandError::NotSupported { .. }),
        "{older:?}"
    );
}

#[test]
fn a_write_with_a_text_filter_fails_after_the_text_index_is_dropped() {
    let mut host = Host::new();
    host.apply(&create_index(doc! { "t": "text" }, "t", doc! {}));
    host.one(insert(doc! { "_id": 1, "t": "tea" }));
    let change = |n: i32| {
        let filter = doc! { "$text": { "$search": "teas" } };
        update(filter, doc! { "$set": { "n": n } }, vec![id(1)])
    };
    let changed = host.one(change(1));
    assert!(
        matches!(changed, StatementResult::Updated { modified: 1, .. }),
        "{changed:?}"
    );
    host.apply(&Command::DropIndexes {
        namespace: places(),
        indexes: IndexSelection::All,
    });
    assert_eq!(failed(&host.one(change(2))), Some(27));
}

fn apply_in(host: &mut Host, edition: Edition, command: &Command) -> Reply {
    let index = host.machine.applied().index + 1;
    let applied = host.machine.apply(index, 1, &command.encode_in(edition));
    applied.expect("no fault")
}

#[test]
fn dbref_and_unique_text_indexes_need_the_second_edition() {
    for (key, options) in [
        (doc! { "o.$id": 1 }, doc! {}),
        (doc! { "a": 1, "l.$ref": -1, "l.$db": 1 }, doc! {}),
        (doc! { "t": "text" }, doc! { "unique": true }),
    ] {
        let mut host = Host::new();
        let command = create_index(key, "i", options);
        let refused = apply_in(&mut host, Edition::First, &command);
        assert!(
            matches!(
                &refused,
                Reply::Failed(CommandError::CannotCreateIndex { .. })
            ),
            "{command:?}: {refused:?}"
        );
        let created = apply_in(&mut host, Edition::Second, &command);
        assert!(
            matches!(created, Reply::Catalog(_)),
            "{command:?}: {created:?}"
        );
        assert_eq!(record_version(&host), 4);
        // The stored record can be reloaded.
        host.rotate();
        let host = Host::on(host.durable_copy());
        let snapshot = host.snapshot();
        let collection = snapshot.collection(&places()).expect("it was created");
        assert!(collection.index("i").is_some(), "{command:?}");
    }
    let mut host = Host::new();
    for key in [doc! { "$id": 1 }, doc! { "a.$x": 1 }, doc! { "a..$id": 1 }] {
        let refused = host.refused(&create_index(key, "i", doc! {}));
        assert!(
            matches!(refused, CommandError::CannotCreateIndex { .. }),
            "{refused:?}"
        );
    }
}

#[test]
fn a_unique_text_index_rejects_the_same_term_with_the_same_score() {
    let mut host = Host::new();
    host.apply(&create_index(
        doc! { "t": "text" },
        "t",
        doc! { "unique": true },
    ));
    host.one(insert(doc! { "_id": 1, "t": "green tea" }));
    let another = host.one(insert(doc! { "_id": 2, "t": "black tea" }));
    assert!(
        matches!(
            &another,
            StatementResult::Failed(CommandError::DuplicateKey { .. })
        ),
        "{another:?}"
    );
    // The score is part of the key, and "tea" scores higher alone than as one of two words, so this
    // is not a duplicate.
    let other_score = host.one(insert(doc! { "_id": 3, "t": "tea" }));
    assert!(
        matches!(other_score, StatementResult::Inserted),
        "{other_score:?}"
    );
    host.one(delete(doc! { "_id": 1 }, vec![id(1)]));
    let now = host.one(insert(doc! { "_id": 2, "t": "black tea" }));
    assert!(matches!(now, StatementResult::Inserted), "{now:?}");
    let snapshot = host.machine.reader().snapshot();
    let collection = snapshot.collection(&places()).expect("created");
    let (index, _) = collection.text_index().expect("created");
    let entries = snapshot.prefix(&keyspace::index_prefix(index.id));
    assert_eq!(entries.count(), 3, "tea twice, and black");
    host.check();
}

#[test]
fn a_text_index_has_no_word_count_limit_from_the_second_edition_on() {
    let words: Vec<String> = (0..=INDEX_ENTRIES_PER_DOCUMENT_MAX)
        .map(|n| format!("w{n}"))
        .collect();
    let long = insert(doc! { "_id": 1, "t": words.join(" ") });
    for (edition, is_taken) in [(Edition::First, false), (Edition::Second, true)] {
        let mut host = Host::new();
        host.apply(&create_index(doc! { "t": "text" }, "t", doc! {}));
        let reply = apply_in(
            &mut host,
            edition,
            &Command::Write(write(vec![long.clone()])),
        );
        let Reply::Write(reply) = reply else {
            panic!("{reply:?}");
        };
        let result = &reply.results[0].1;
        assert_eq!(
            matches!(result, StatementResult::Inserted),
            is_taken,
            "{result:?}"
        );
    }
}

#[test]
fn a_supplemented_collation_needs_catalog_record_9() {
    for (version, record) in [("icu4x-2.4", 2), ("icu4x-2.4+2", 9)] {
        let mut host = Host::new().clustered();
        let options = doc! { "collation": { "locale": "se", "version": version } };
        host.apply_in(
            Edition::Second,
            &create_index(doc! { "a": 1 }, "a", options),
        );
        host.rotate();
        let host = Host::on(host.durable_copy());
        assert_eq!(record_version(&host), record);
        let is_supplemented = host.snapshot().catalog().has_supplemented_collation();
        assert_eq!(is_supplemented, record == 9);
    }
}
