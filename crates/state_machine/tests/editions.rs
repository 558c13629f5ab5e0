//! Rules that differ between editions (the versions of the apply rules; see `Edition`), each tested
//! under the old and the new edition. The golden scripts of the `document` crate cover the results
//! of updates.

use bson::{Bson, Document, bson, doc};
use state_machine::limits::COMMAND_DOCUMENT_BYTES_MAX;
use state_machine::{
    Command, CommandError, Edition, Namespace, Operation, Reply, StatementResult, WriteCommand,
};

use super::host::{Host, create_index, insert, places, raw, update, updated, upsert, write};

const EDITIONS: [Edition; 2] = [Edition::First, Edition::Second];

fn run(host: &mut Host, edition: Edition, operations: Vec<Operation>) -> Vec<StatementResult> {
    match host.apply_in(edition, &Command::Write(write(operations))) {
        Reply::Write(reply) => reply
            .results
            .into_iter()
            .map(|(_, result)| result)
            .collect(),
        other => panic!("a write was answered with {other:?}"),
    }
}

/// For each edition, the last result and the documents after `commands` and then `operations`.
fn under_both_editions(
    commands: &[Command],
    operations: &[Operation],
) -> [(StatementResult, Vec<Document>); 2] {
    EDITIONS.map(|edition| {
        let mut host = Host::new();
        for command in commands {
            let reply = host.apply_in(edition, command);
            assert!(!matches!(reply, Reply::Failed(_)), "{reply:?}");
        }
        let results = run(&mut host, edition, operations.to_vec());
        host.check();
        let last = results.into_iter().next_back().expect("one for each");
        (last, host.documents())
    })
}

fn is_refused(result: &StatementResult) -> bool {
    matches!(result, StatementResult::Failed(_))
}

#[test]
fn a_validator_compares_in_the_collation_of_the_collection() {
    let options =
        doc! { "validator": { "a": "xyz" }, "collation": { "locale": "en", "strength": 2 } };
    let create = Command::CreateCollection {
        namespace: places(),
        options: raw(options),
    };
    let [(first, _), (second, _)] =
        under_both_editions(&[create], &[insert(doc! { "_id": 1, "a": "XYZ" })]);
    assert!(is_refused(&first), "{first:?}");
    assert_eq!(second, StatementResult::Inserted);
}

#[test]
fn a_replacement_without_id_is_a_change_and_is_validated() {
    let document = doc! { "_id": 1, "a": 1 };
    let replace = |by: Document| update(doc! { "_id": 1 }, by, vec![]);
    let operations = [insert(document.clone()), replace(doc! { "a": 1 })];
    let [(first, _), (second, _)] = under_both_editions(&[], &operations);
    assert_eq!((first, second), (updated(1, 0), updated(1, 1)));

    for (edition, is_validated) in [(Edition::First, false), (Edition::Second, true)] {
        let mut host = Host::new();
        run(&mut host, edition, vec![insert(document.clone())]);
        host.apply(&Command::ModifyCollection {
            namespace: places(),
            changes: raw(doc! { "validator": { "a": 2 } }),
            index: None,
        });
        let by_itself = run(&mut host, edition, vec![replace(document.clone())]);
        assert_eq!(by_itself, [updated(1, 0)], "it is the document itself");
        let [result] = &run(&mut host, edition, vec![replace(doc! { "a": 1 })])[..] else {
            panic!("one statement has one result");
        };
        let refused = matches!(
            result,
            StatementResult::Failed(CommandError::DocumentValidation { .. })
        );
        assert_eq!(refused, is_validated, "{result:?}");
    }
}

#[test]
fn a_numeric_index_path_is_a_field_name_if_the_array_lacks_that_position() {
    let index = create_index(doc! { "a.1": 1 }, "a", doc! {});
    let inserted = doc! { "_id": 1, "a": [{ "1": 7 }] };
    let [(first, _), (second, documents)] =
        under_both_editions(&[index], &[insert(inserted.clone())]);
    assert!(is_refused(&first), "{first:?}");
    assert_eq!(
        (second, documents),
        (StatementResult::Inserted, vec![inserted])
    );
}

#[test]
fn dbref_fields_are_indexed() {
    let index = create_index(doc! { "o.$id": 1 }, "o", doc! {});
    let mut host = Host::new();
    host.apply(&index);
    let reference = doc! { "_id": 1, "o": [{ "$ref": "c", "$id": 5 }, { "$ref": "c", "$id": 6 }] };
    assert_eq!(host.one(insert(reference)), StatementResult::Inserted);
    host.check();
}

#[test]
fn an_upsert_treats_a_single_element_in_on_id_as_an_equality() {
    let upserted = || {
        let set = doc! { "$set": { "a": 1 } };
        upsert(
            doc! { "_id": { "$in": [1] } },
            set,
            Some(Bson::from("generated")),
        )
    };
    let [(_, first), (_, second)] = under_both_editions(&[], &[upserted(), upserted()]);
    assert_eq!(first, [doc! { "_id": "generated", "a": 1 }]);
    assert_eq!(second, [doc! { "_id": 1, "a": 1 }]);
}

#[test]
fn the_positional_operator_ignores_numeric_path_components_in_the_filter() {
    let document = doc! { "_id": 1, "a": [5, 6], "b": [9] };
    let filter = doc! { "_id": 1, "a": 6, "b.0": 9 };
    let set = update(filter, doc! { "$set": { "a.$": 7 } }, vec![]);
    let [(_, first), (_, second)] = under_both_editions(&[], &[insert(document), set]);
    assert_eq!(first, [doc! { "_id": 1, "a": [7, 6], "b": [9] }]);
    assert_eq!(second, [doc! { "_id": 1, "a": [5, 7], "b": [9] }]);
}

/// In a single entry, this many statements on a large document would block all other writes.
#[test]
fn a_command_stops_at_its_byte_limit_and_defers_the_remaining_statements() {
    const DOCUMENT_BYTES: usize = 8 << 20;
    let count = COMMAND_DOCUMENT_BYTES_MAX / DOCUMENT_BYTES;
    let add = || update(doc! { "_id": 1 }, doc! { "$inc": { "n": 1 } }, vec![]);
    for edition in EDITIONS {
        let mut host = Host::new();
        let large = doc! { "_id": 1, "n": 0, "x": "x".repeat(DOCUMENT_BYTES) };
        run(&mut host, edition, vec![insert(large)]);
        let results = run(&mut host, edition, (0..count).map(|_| add()).collect());
        // Each statement reads and writes the document, so its size counts twice.
        let expected = match edition {
            Edition::First => count,
            Edition::Second => count / 2,
            Edition::Third | Edition::Fourth => {
                state_machine::limits::ENTRY_BYTES_MAX / DOCUMENT_BYTES / 2
            }
        };
        assert_eq!(results, vec![updated(1, 1); expected]);
    }
}

/// Oversized keys must be rejected before they are all generated: the key of each array element
/// would repeat the long value of the other field.
#[test]
fn oversized_index_keys_are_rejected_before_all_are_generated() {
    let long = "x".repeat(1 << 20);
    let members: Vec<i32> = (0..20_000).collect();
    let documents = [
        (
            doc! { "c": 1, "a": 1 },
            doc! { "_id": 1, "c": &long, "a": &members },
        ),
        (
            doc! { "$**": 1 },
            doc! { "_id": 1, "o": { &long: &members } },
        ),
        (
            doc! { "c": 1, "a": "text" },
            doc! { "_id": 1, "c": &long, "a": ["one", "two"] },
        ),
    ];
    for (key, document) in documents {
        let mut host = Host::new().clustered();
        host.apply(&create_index(key, "i", doc! {}));
        let before = document::steps::taken().expect("tests count steps");
        let result = run(&mut host, Edition::Second, vec![insert(document)]).remove(0);
        let steps = document::steps::taken().expect("tests count steps") - before;
        let error = StatementResult::Failed(CommandError::KeyTooLong {
            namespace: places(),
            index: "i".to_owned(),
            bytes: 0,
        });
        assert_eq!(
            std::mem::discriminant(&result),
            std::mem::discriminant(&error),
            "{result:?}"
        );
        assert!(steps < 20 << 20, "{steps} for a document of 1 MiB");
    }
}

/// An index build fails when it reaches a document whose key is too long; until then the document
/// can be deleted.
#[test]
fn a_document_with_an_oversized_key_can_be_deleted_during_an_index_build() {
    let mut host = Host::new();
    host.one(insert(doc! { "_id": 1, "v": "x".repeat(70_000) }));
    host.apply(&create_index(doc! { "v": 1 }, "v", doc! {}));
    let removed = host.one(super::host::delete(doc! { "_id": 1 }, vec![]));
    assert_eq!(removed, super::host::deleted(1));
    assert!(host.documents().is_empty());
}

/// Writes to `admin.system.users` failed in the first edition, and must still fail on replay.
#[test]
fn writes_to_system_users_succeed_from_the_second_edition_on() {
    let mut host = Host::new();
    let command = Command::Write(WriteCommand {
        namespace: Namespace::new("admin", "system.users"),
        ..write(vec![insert(doc! { "_id": "admin.ann" })])
    });
    assert!(
        command.encode_for(4).is_err(),
        "members of feature level 4 refuse it"
    );
    let mut bytes = command.encode_in(Edition::Second);
    for (format, is_kept) in [(3, false), (4, true)] {
        bytes[0] = format;
        let index = host.machine.applied().index + 1;
        let reply = host
            .machine
            .apply(index, 1, &bytes)
            .expect("the engine is sound");
        let Reply::Write(reply) = reply else {
            panic!("{reply:?}")
        };
        assert_eq!(is_refused(&reply.results[0].1), !is_kept, "{format}");
        assert_eq!(host.machine.reader().access_since(), index);
    }
    let index = host.machine.applied().index;
    host.one(insert(doc! { "_id": 1 }));
    assert_eq!(host.machine.reader().access_since(), index, "of no concern");
}

/// Members of earlier releases reject these commands, so their replay must not change anything.
#[test]
fn scripts_and_extended_partial_filters_need_feature_level_11() {
    let partial = |filter| {
        create_index(
            doc! { "a": 1 },
            "a",
            doc! { "partialFilterExpression": filter },
        )
    };
    let commands = [
        Command::CreateCollection {
            namespace: Namespace::new("shop", "system.js"),
            options: raw(doc! {}),
        },
        partial(doc! { "t": { "$all": [1, 2] } }),
        partial(doc! { "t": { "$ref": "c", "$id": 1 } }),
        partial(doc! { "t": { "x": 1, "$ne": 2 } }),
        partial(doc! { "$or": [{ "t": 1, "$comment": "why" }] }),
        partial(doc! { "$id": 1 }),
    ];
    for command in &commands {
        for level in 6..=11 {
            let mut host = Host::new();
            let bytes = command.encode_for(level).expect("an old format has it");
            let reply = host.machine.apply(1, 1, &bytes).expect("no fault");
            let is_created = host
                .machine
                .reader()
                .catalog()
                .collections()
                .next()
                .is_some();
            assert_eq!(is_created, level == 11, "{level} {command:?} {reply:?}");
            assert_eq!(matches!(reply, Reply::Failed(_)), level < 11);
        }
    }
}

#[test]
fn no_partial_filter_has_a_regular_expression() {
    let pattern = bson::Regex {
        pattern: bson::raw::cstr!("^a").into(),
        options: bson::raw::cstr!("").into(),
    };
    for operator in ["$in", "$all"] {
        let options = doc! { "partialFilterExpression": { "t": { operator: [pattern.clone()] } } };
        let bytes = create_index(doc! { "a": 1 }, "a", options).encode_for(11);
        let mut host = Host::new();
        let position = host.machine.applied().index + 1;
        let reply = (host.machine).apply(position, 1, &bytes.expect("the newest level"));
        assert!(matches!(reply, Ok(Reply::Failed(_))), "{operator}");
    }
}

#[test]
fn only_the_third_edition_limits_work() {
    let value = bson::Binary {
        subtype: bson::spec::BinarySubtype::Generic,
        bytes: vec![0; 1 << 20],
    };
    for edition in [Edition::Second, Edition::Third] {
        let mut host = Host::new();
        host.one(insert(doc! { "_id": 1, "v": value.clone() }));
        let filter = doc! { "_id": 1, "$and": vec![doc! { "v": { "$ne": 1 } }; 2_000] };
        let results = run(
            &mut host,
            edition,
            vec![update(filter, doc! { "$set": { "x": 1 } }, vec![])],
        );
        assert_eq!(results == [updated(1, 1)], edition == Edition::Second);
    }
}

/// The updated document would exceed 2 GiB. Such an entry may be in the log of an earlier release.
#[test]
fn a_huge_result_is_an_error_in_every_edition() {
    for edition in [Edition::First, Edition::Second, Edition::Third] {
        let mut host = Host::new();
        host.one(insert(doc! { "_id": 1, "a": vec![0; 2_100] }));
        let set = doc! { "$set": { "a.$[]": "x".repeat(1 << 20) } };
        let results = run(
            &mut host,
            edition,
            vec![update(doc! { "_id": 1 }, set, vec![])],
        );
        let [StatementResult::Failed(CommandError::Document(error))] = &results[..] else {
            panic!("{results:?}");
        };
        assert_eq!(error.kind.code(), 17419);
    }
}

#[test]
fn a_replacement_or_pipeline_changes_the_type_of_id_from_the_fourth_edition_on() {
    for (old, new) in [
        (bson!(1), bson!(1.0)),
        (bson!(1_i64), bson!(1)),
        (bson!(1), bson!(1_i64)),
        (bson!({ "a": 1 }), bson!({ "a": 1.0 })),
    ] {
        let replacement = doc! { "a": 1, "_id": new.clone() };
        let stages = bson!([{ "$replaceWith": { "$literal": &replacement } }]);
        for written in [replacement.into(), stages] {
            let mut change = update(doc! { "_id": &old }, doc! {}, vec![]);
            if let Operation::Update { update, .. } = &mut change {
                *update = bson::RawBson::try_from(written).expect("valid");
            }
            let operations = vec![insert(doc! { "_id": old.clone(), "a": 1 }), change];
            let (mut frozen, mut current) = (Host::new(), Host::new());
            run(&mut frozen, Edition::Third, operations.clone());
            operations.into_iter().for_each(|it| drop(current.one(it)));
            for (host, id) in [(frozen, &old), (current, &new)] {
                host.check();
                assert_eq!(host.documents()[0].get("_id"), Some(id));
            }
        }
    }
}
