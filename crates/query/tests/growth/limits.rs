//! Writes whose cost is not linear: they fail in bounded memory, or are split over several entries.

use bson::{Bson, Document, doc};
use query::write::{InsertRequest, StatementOutcome, UpdateStatement, WriteOptions, WritePlanner};
use state_machine::limits::ENTRY_BYTES_MAX;
use state_machine::{CommandError, Reply};

use super::support::{Database, delete, namespace, raw, update_one};
use super::{Case, array, execute, fields, number, prepare, run, update, word};

const MIB: usize = 1 << 20;
/// Counts the capacity of buffers, and both the old and the new one while a buffer doubles. Without
/// limits, the large results below take gigabytes.
const PEAK_BYTES_MAX: u64 = 400 << 20;

/// Binary, because strings are validated each time that they are read.
fn blob(bytes: usize) -> Bson {
    Bson::Binary(bson::Binary {
        subtype: bson::spec::BinarySubtype::Generic,
        bytes: vec![7; bytes],
    })
}

fn pipeline(before: Document, set: Document) -> Case {
    Case {
        update: vec![doc! { "$set": set }].into(),
        ..update(before, doc! {})
    }
}

#[track_caller]
fn failure(case: Case) -> CommandError {
    let mut database = prepare(&case);
    database.history_bytes.clear();
    let mut outcome = None;
    let allocated = allocation_counter::measure(|| outcome = Some(execute(&case, &mut database)));
    assert!(allocated.bytes_max < PEAK_BYTES_MAX, "{allocated:?}");
    assert!(database.history_bytes.iter().all(|bytes| *bytes == 0));
    match outcome {
        Some(StatementOutcome::Failed(error)) => error,
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn assert_fails(case: Case, message: &str) {
    let error = failure(case).to_string();
    assert!(error.contains(message), "{error}");
}

fn insert_all(database: &mut Database, documents: impl Iterator<Item = Document>) {
    let documents = documents.map(|document| raw(&document)).collect();
    let insert = WritePlanner::insert(WriteOptions::new(namespace()), InsertRequest { documents });
    let outcome = database.write(insert).expect("valid documents");
    assert!(
        outcome
            .statements
            .iter()
            .all(|one| *one == StatementOutcome::Inserted)
    );
    database.history_bytes.clear();
}

fn with_pre_images() -> Database {
    let options = doc! { "changeStreamPreAndPostImages": { "enabled": true } };
    prepare(&Case {
        options,
        upsert: true,
        ..update(doc! {}, doc! {})
    })
}

/// These results exceed 2 GiB, which no BSON length can hold.
#[test]
fn a_value_repeated_for_each_member_fails_early() {
    let before = || doc! { "a": array(3_000, number), "v": blob(MIB) };
    assert_fails(
        update(before(), doc! { "$set": { "a.$[]": blob(MIB) } }),
        "larger than 16777216",
    );
    assert_fails(pipeline(before(), doc! { "a.x": "$v" }), "64MB");
    let zip = doc! { "inputs": ["$a", []], "useLongestLength": true, "defaults": [0, "$v"] };
    assert_fails(pipeline(before(), doc! { "x": { "$zip": zip } }), "64MB");
}

#[test]
fn padding_of_many_arrays_fails_early() {
    let before = doc! { "v": blob(15 * MIB), "a": vec![Bson::Array(vec![]); 5_000] };
    assert_fails(
        update(before, doc! { "$set": { "a.$[].99999": 1 } }),
        "larger than 16777216",
    );
}

#[test]
fn intermediate_values_are_limited_together() {
    let variables = fields(150, |_| vec!["$v"; 16].into());
    let set = doc! { "x": { "$let": { "vars": variables, "in": 1 } } };
    assert_fails(
        pipeline(doc! { "v": blob(MIB) }, set),
        "intermediate values",
    );
}

#[test]
fn a_statement_that_expands_while_parsed_is_not_proposed() {
    let mut options = WriteOptions::new(namespace());
    options.terms.variables = raw(&doc! { "v": blob(MIB) });
    let stage = raw(&doc! { "$set": { "x": vec!["$$v"; 3_000] } });
    let statement = update_one(&doc! { "_id": 1 }, bson::rawbson!([stage]));
    let mut database = Database::new();
    let outcome = database
        .write(WritePlanner::update(options, vec![statement]))
        .expect("a reply");
    let [StatementOutcome::Failed(CommandError::Document(error))] = &outcome.statements[..] else {
        panic!("{outcome:?}");
    };
    assert_eq!((error.kind.code(), database.commands.len()), (146, 0));
}

#[test]
fn quadratic_filters_updates_and_validators_exceed_the_work_limit() {
    let before = || doc! { "_id": 1, "a": array(3_000, number), "v": blob(MIB) };
    let set = || doc! { "$set": { "x": 1 } };
    let loops = doc! { "$map": { "input": "$a", "in": { "$binarySize": "$v" } } };
    assert_fails(pipeline(before(), doc! { "x": &loops }), "work limit");
    let filter = doc! { "_id": 1, "$and": vec![doc! { "v": { "$ne": 1 } }; 3_000] };
    assert_fails(
        Case {
            filter,
            ..update(before(), set())
        },
        "work limit",
    );
    let options = doc! { "validator": { "$expr": { "$cond": ["$x", loops, true] } } };
    assert_fails(
        Case {
            options,
            ..update(before(), set())
        },
        "work limit",
    );
    let unset = doc! { "$unset": { format!("a.$[].{}", "n".repeat(MIB)): 1 } };
    assert_fails(update(before(), unset), "work limit");
}

#[test]
fn lookups_in_a_constant_array_are_within_the_work_limit() {
    let mut listed = array(20, number);
    listed.push(blob(MIB));
    let kept = doc! { "$filter": { "input": "$a", "cond": { "$in": ["$$this", listed] } } };
    let case = pipeline(doc! { "a": array(3_000, number) }, doc! { "a": kept });
    let mut database = prepare(&case);
    run(&case, &mut database);
}

#[test]
fn errors_do_not_grow_with_the_values_that_they_quote() {
    let options = doc! { "validator": { "$and": vec![doc! { "v": { "$type": "int" } }; 3_000] } };
    let set = doc! { "$set": { "v": blob(MIB) } };
    let CommandError::DocumentValidation { info } = failure(Case {
        options,
        ..update(doc! { "v": 1 }, set)
    }) else {
        panic!("not a validation error");
    };
    assert!(info.as_bytes().len() < 200);
    let not_viable = update(doc! { "v": "ä".repeat(MIB) }, doc! { "$set": { "v.x": 1 } });
    assert!(failure(not_viable).to_string().len() < 10_000);
}

#[test]
fn index_entries_of_one_document_are_limited_in_bytes() {
    let long = "n".repeat(1_900);
    for key in [
        doc! { "$**": 1 },
        doc! { "k": 1, &long: 1 },
        doc! { "k": 1, &long: "text" },
    ] {
        let set = doc! { "$set": { &long: array(18_000, word) } };
        let case = Case {
            index: Some((key, doc! {})),
            ..update(doc! { "_id": &long, "k": &long }, set)
        };
        assert_fails(case, "bytes of index entries");
    }
}

#[test]
fn an_index_build_counts_the_other_indexes_of_a_document() {
    let before = doc! { "_id": "n".repeat(2_000), "a": array(18_000, number) };
    let mut database = prepare(&update(before, doc! {}));
    let mut build = |name: &str, direction: i32| {
        database.create_index(raw(&doc! { "key": { "a": direction }, "name": name }))
    };
    assert_eq!(build("first", 1), Ok(()));
    let error = build("second", -1).expect_err("over the limit").to_string();
    assert!(error.contains("bytes of index entries"), "{error}");
}

#[test]
fn a_very_long_word_is_not_stemmed() {
    let case = |language: &str| Case {
        index: Some((doc! { "t": "text" }, doc! {})),
        ..update(
            doc! { "language": language },
            doc! { "$set": { "t": "ay".repeat(40_000) } },
        )
    };
    assert_fails(case("english"), "too long to stem");
    run(&case("none"), &mut prepare(&case("none")));
}

#[test]
fn a_statement_on_many_large_documents_is_split_over_entries() {
    const COUNT: i32 = 40;
    let by_id = doc! { "_id": { "$in": (0..COUNT).collect::<Vec<_>>() } };
    for (filter, upsert, is_alone) in [
        (doc! {}, false, true),
        (doc! {}, true, false),
        (by_id, true, false),
    ] {
        let mut database = with_pre_images();
        insert_all(
            &mut database,
            (0..COUNT).map(|id| doc! { "_id": id, "n": 0 }),
        );
        let grow = raw(&doc! { "$set": { "v": blob(MIB) }, "$inc": { "n": 1 } });
        let mut statements = vec![UpdateStatement {
            multi: true,
            upsert,
            ..update_one(&filter, grow.into())
        }];
        let updated = |count| StatementOutcome::Updated {
            matched: count,
            modified: count,
            upserted: None,
        };
        let mut expected = vec![updated(COUNT as u64)];
        if !is_alone {
            // Matches only after the first statement has finished.
            let mark = raw(&doc! { "$set": { "last": true } });
            statements.push(update_one(&doc! { "_id": COUNT - 1, "n": 1 }, mark.into()));
            expected.push(updated(1));
        }
        let options = || WriteOptions::new(namespace());
        let outcome = database.write(WritePlanner::update(options(), statements));
        assert_eq!(outcome.expect("valid").statements, expected);
        // The new value is in the event and in the post-image.
        assert!(
            database
                .history_bytes
                .drain(..)
                .all(|bytes| bytes < 2 * ENTRY_BYTES_MAX + MIB)
        );

        let updated_once = delete(&doc! { "$and": [filter, { "n": 1 }] }, true);
        let outcome = database.write(WritePlanner::delete(options(), vec![updated_once]));
        assert_eq!(
            outcome.expect("valid").statements,
            [StatementOutcome::Deleted {
                count: COUNT as u64
            }]
        );
        assert_eq!(database.history_bytes.len(), 2);
    }
}

#[test]
fn expiry_of_large_documents_is_split_over_entries() {
    let mut database = with_pre_images();
    let index = doc! { "key": { "at": 1 }, "name": "ttl", "expireAfterSeconds": 0 };
    database.create_index(raw(&index)).expect("valid");
    let at = bson::DateTime::from_millis(0);
    insert_all(
        &mut database,
        (0..40).map(|_| doc! { "at": at, "v": blob(MIB) }),
    );
    for deleted in [32, 8] {
        let snapshot = database.reader().snapshot();
        let (_, index) = &snapshot.expiring_indexes()[0];
        let batch = snapshot
            .find_expired(index, None, 5_000, 100)
            .expect("readable");
        let reply = database.apply(batch.expect("expired documents").command);
        assert_eq!(reply, Reply::DocumentsExpired { deleted });
    }
}
