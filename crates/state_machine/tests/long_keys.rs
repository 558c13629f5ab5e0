//! Keys of more than 2 KiB, and the other rules that came with version 6 of the catalog record.

use bson::{Document, doc};
use state_machine::internals::encode_collection;
use state_machine::{Command, CommandError, Edition, Operation, Reply, StatementResult};

use super::host::{
    Host, create_index, delete, deleted, insert, places, raw, update, updated, write,
};

fn long(suffix: &str) -> String {
    "x".repeat(3_000) + suffix
}

pub(super) fn run(host: &mut Host, edition: Edition, operation: Operation) -> StatementResult {
    match host.apply_in(edition, &Command::Write(write(vec![operation]))) {
        Reply::Write(mut reply) => reply.results.remove(0).1,
        other => panic!("a write was answered with {other:?}"),
    }
}

/// The version of the collection's catalog record. Also checks that the record round-trips.
fn record_version(host: &Host) -> u8 {
    let snapshot = host.machine.reader().snapshot();
    let collection = snapshot.collection(&places()).expect("created");
    let record = encode_collection(collection);
    let decoded =
        state_machine::internals::decode_collection(collection.id, &record, Default::default());
    assert_eq!(encode_collection(&decoded.expect("sound")), record);
    record[0]
}

fn is_duplicate(result: &StatementResult) -> bool {
    matches!(
        result,
        StatementResult::Failed(CommandError::DuplicateKey { .. })
    )
}

#[test]
fn earlier_editions_reject_long_keys_with_their_full_length() {
    for edition in [Edition::First, Edition::Second] {
        let mut host = Host::new();
        host.apply_in(edition, &create_index(doc! { "a": 1 }, "a", doc! {}));
        for (document, index, bytes) in [
            (doc! { "_id": long("") }, "_id_", 3_007),
            (doc! { "_id": "x".repeat(2_042) }, "_id_", 2_049),
            (doc! { "_id": 1, "a": long("") }, "a", 3_002),
        ] {
            let error = CommandError::KeyTooLong {
                namespace: places(),
                index: index.to_owned(),
                bytes,
            };
            assert_eq!(
                run(&mut host, edition, insert(document)),
                StatementResult::Failed(error)
            );
        }
        assert_eq!(record_version(&host), 1);
    }
}

#[test]
fn long_keys_are_unique_by_their_whole_value_and_maintained_by_every_edition() {
    // Stay below feature level 9, at which recording array paths would raise the catalog record's
    // version.
    let mut host = Host::new().clustered().with_statements();
    host.apply(&create_index(doc! { "u": 1 }, "u", doc! { "unique": true }));
    host.apply(&create_index(doc! { "m": -1, "u": 1 }, "m", doc! {}));
    host.apply(&create_index(doc! { "$**": 1 }, "w", doc! {}));
    let text = create_index(doc! { "u": 1, "t": "text" }, "t", doc! {});
    host.apply_in(Edition::Third, &text);
    let document = |id: &str, u: &str| doc! { "_id": long(id), "u": long(u), "m": [long("1"), "s"], "t": "one two" };
    for name in ["a", "b"] {
        assert_eq!(
            host.one(insert(document(name, name))),
            StatementResult::Inserted
        );
    }
    assert!(is_duplicate(&host.one(insert(document("a", "c")))));
    assert!(is_duplicate(&host.one(insert(document("c", "a")))));
    assert_eq!(record_version(&host), 6);
    let change = update(
        doc! { "_id": long("a") },
        doc! { "$push": { "m": long("2") } },
        vec![],
    );
    assert_eq!(run(&mut host, Edition::Second, change), updated(1, 1));
    host.check();
    assert_eq!(
        run(
            &mut host,
            Edition::Second,
            delete(doc! { "_id": long("b") }, vec![])
        ),
        deleted(1)
    );
    host.check();
}

#[test]
fn repeating_a_long_value_in_many_keys_is_bounded() {
    let value = "x".repeat(1 << 20);
    let words: Vec<String> = (0..20_000).map(|n| n.to_string()).collect();
    let cases: [(Document, Document); 3] = [
        (
            doc! { "c": 1, "a": 1 },
            doc! { "_id": 1, "c": &value, "a": vec![0; 20_000] },
        ),
        (
            doc! { "$**": 1 },
            doc! { "_id": 1, "o": { &value: vec![0; 20_000] } },
        ),
        (
            doc! { "c": 1, "a": "text" },
            doc! { "_id": 1, "c": &value, "a": words },
        ),
    ];
    for (key, document) in cases {
        let mut host = Host::new();
        host.apply(&create_index(key, "i", doc! {}));
        let before = document::steps::taken().expect("tests count steps");
        let StatementResult::Failed(error) = host.one(insert(document)) else {
            panic!("the document was accepted");
        };
        assert!(
            error.to_string().contains("bytes of index entries"),
            "{error}"
        );
        assert!(document::steps::taken().expect("tests count steps") - before < 100 << 20);
    }
}

#[test]
fn only_a_collection_of_the_third_edition_collates_its_ids() {
    for (edition, version) in [(Edition::Second, 1), (Edition::Third, 7)] {
        let mut host = Host::new();
        let options = raw(doc! { "collation": { "locale": "en", "strength": 2 } });
        host.apply_in(
            edition,
            &Command::CreateCollection {
                namespace: places(),
                options,
            },
        );
        host.one(insert(doc! { "_id": "a" }));
        assert_eq!(record_version(&host), version);
        let is_collated = edition == Edition::Third;
        assert_eq!(
            is_duplicate(&host.one(insert(doc! { "_id": "A" }))),
            is_collated
        );
        let removed = host.one(delete(doc! { "_id": "A" }, vec![]));
        assert_eq!(
            removed,
            if is_collated {
                StatementResult::Stale
            } else {
                deleted(1)
            }
        );
        assert_eq!(host.documents(), [doc! { "_id": "a" }]);
        host.check();
    }
}

#[test]
fn a_text_index_keeps_the_stop_words_that_it_was_created_with() {
    for (edition, version, terms) in [
        (Edition::Second, 3, ["alor", "ought"].as_slice()),
        (Edition::Third, 6, &["alor", "just", "will"]),
        (Edition::Fourth, 8, &["c", "just", "will"]),
    ] {
        let mut host = Host::new().clustered();
        let create = create_index(doc! { "t": "text", "a.t": "text" }, "t", doc! {});
        host.apply_in(edition, &create);
        assert!(!matches!(host.apply(&create), Reply::Failed(_)));
        let french = doc! { "t": "alors c'est", "language": "fr" };
        let document = doc! { "_id": 1, "t": "it will just ought", "language": "en", "a": french };
        host.one(insert(document.clone()));
        assert_eq!(record_version(&host), version);
        let snapshot = host.machine.reader().snapshot();
        assert_eq!(snapshot.catalog().needs_feature_level_9(), version == 8);
        let rules = snapshot
            .collection(&places())
            .and_then(|it| it.text_rules())
            .expect("indexed");
        let found = rules.terms(&raw(document)).expect("text");
        assert_eq!(found.keys().collect::<Vec<_>>(), terms);
        host.check();
    }
}

#[test]
fn a_validator_that_backtracks_needs_feature_level_7() {
    let create = |pattern: &str| Command::CreateCollection {
        namespace: places(),
        options: raw(doc! { "validator": { "a": { "$regex": pattern } } }),
    };
    assert!(create("^a").encode_for(6).is_ok());
    assert!(create("^(?!a)").encode_for(6).is_err());
    assert!(create("^(?!a)").encode_for(7).is_ok());
}
