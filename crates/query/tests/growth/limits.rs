//! Writes whose cost is not linear: they fail in bounded memory, or are split over several entries.

use std::sync::Arc;

use bson::{Bson, Document, doc};
use document::{DocumentError, ErrorKind};
use query_language::interruption::{self, Requester};
use query_language::resources::{MemoryPool, OperationMemory, Overdraft, Permit};
use state_machine::limits::ENTRY_BYTES_MAX;
use state_machine::{
    Command, CommandError, Edition, FEATURE_LEVEL_RESULTS, Reply, SessionStamp, Transaction,
};
use writes::{InsertRequest, StatementOutcome, UpdateStatement, WriteOptions, WritePlanner};

use super::support::{Database, Proposal, delete, namespace, raw, update_one};
use super::{Case, array, execute, fields, number, prepare, run, update, word};

const MIB: usize = 1 << 20;
/// The most memory that a failing write may allocate. The measurement counts the capacity of
/// buffers, including both the old and the new buffer during a reallocation. Without limits, the
/// large results below would take gigabytes.
const PEAK_BYTES_MAX: u64 = 400 << 20;

/// A filler value of the given size. It is binary, because strings are validated on every read.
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

/// A client that never cancels its operation, and whose operation may not exceed its memory pool.
struct Client(Arc<MemoryPool>);

impl Requester for Client {
    fn has_given_up(&self) -> bool {
        false
    }
}

impl Overdraft for Client {
    fn pool(&self) -> &Arc<MemoryPool> {
        &self.0
    }

    fn acquire(&self) -> Result<Option<Permit>, DocumentError> {
        let message = "no memory for intermediate values";
        Err(DocumentError::new(ErrorKind::ExceededMemoryLimit, message))
    }
}

fn for_client<T>(work: impl FnOnce() -> T) -> T {
    let client = Arc::new(Client(MemoryPool::new(128 * MIB)));
    OperationMemory::new(client.clone()).during(|| interruption::during(client, work))
}

/// The last feature level at which apply evaluates statements itself, subject to the work limit.
const METERED_LEVEL: u32 = 8;

#[track_caller]
fn failure_at(feature_level: u32, case: &Case) -> CommandError {
    let mut database = prepare(case);
    database.feature_level = feature_level;
    database.history_bytes.clear();
    let mut outcome = None;
    let write = || outcome = Some(for_client(|| execute(case, &mut database)));
    let allocated = allocation_counter::measure(write);
    assert!(
        allocated.bytes_max < PEAK_BYTES_MAX,
        "level {feature_level}: {allocated:?}"
    );
    assert!(database.history_bytes.iter().all(|bytes| *bytes == 0));
    match outcome {
        Some(StatementOutcome::Failed(error)) => error,
        other => panic!("level {feature_level}: {other:?}"),
    }
}

#[track_caller]
fn failure(case: Case) -> CommandError {
    failure_at(FEATURE_LEVEL_RESULTS, &case)
}

#[track_caller]
fn assert_fails_at(feature_level: u32, case: &Case, message: &str) {
    let error = failure_at(feature_level, case).to_string();
    assert!(error.contains(message), "level {feature_level}: {error}");
}

#[track_caller]
fn assert_fails(case: Case, message: &str) {
    assert_fails_at(METERED_LEVEL, &case, message);
    assert_fails_at(FEATURE_LEVEL_RESULTS, &case, message);
}

#[track_caller]
fn assert_exceeds_work_limit(case: Case) {
    assert_fails_at(METERED_LEVEL, &case, "work limit");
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

/// Options with which every index entry repeats the document's `_id`.
fn clustered() -> Document {
    doc! { "clusteredIndex": { "key": { "_id": 1 }, "unique": true } }
}

fn with_pre_images() -> Database {
    let mut options = clustered();
    options.insert("changeStreamPreAndPostImages", doc! { "enabled": true });
    prepare(&Case {
        options,
        upsert: true,
        ..update(doc! {}, doc! {})
    })
}

/// These results exceed 2 GiB, which no BSON length can hold.
#[test]
fn a_large_value_repeated_for_each_array_element_fails_early() {
    let before = || doc! { "a": array(3_000, number), "v": blob(MIB) };
    assert_fails(
        update(before(), doc! { "$set": { "a.$[]": blob(MIB) } }),
        "larger than 16777216",
    );
    let below_array = pipeline(before(), doc! { "a.x": "$v" });
    assert_fails_at(METERED_LEVEL, &below_array, "64MB");
    assert_fails_at(FEATURE_LEVEL_RESULTS, &below_array, "intermediate values");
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
fn copies_in_unfinished_values_count_as_intermediate_values() {
    let wrappers: [fn(Bson) -> Bson; 2] = [
        |inner| vec!["$v".into(), inner].into(),
        |inner| doc! { "a": "$v", "b": inner }.into(),
    ];
    for wrap in wrappers {
        let nested = (0..40).fold(Bson::Null, |inner, _| wrap(inner));
        let case = pipeline(doc! { "v": blob(4 * MIB) }, doc! { "x": [nested] });
        assert_fails(case, "intermediate values");
    }
}

#[test]
fn a_statement_that_expands_while_parsed_is_not_proposed() {
    let mut options = WriteOptions::new(namespace());
    options.terms.variables = raw(&doc! { "v": blob(MIB) });
    let stage = raw(&doc! { "$set": { "x": vec!["$$v"; 3_000] } });
    let statement = update_one(&doc! { "_id": 1 }, bson::rawbson!([stage]));
    let mut database = Database::new();
    let outcome = for_client(|| database.write(WritePlanner::update(options, vec![statement])));
    let outcome = outcome.expect("a reply");
    let [StatementOutcome::Failed(CommandError::Document(error))] = &outcome.statements[..] else {
        panic!("{outcome:?}");
    };
    assert_eq!((error.kind.code(), database.entries.len()), (146, 0));
}

#[test]
fn quadratic_filters_updates_and_validators_exceed_the_work_limit_at_level_8() {
    let before = || doc! { "_id": 1, "a": array(3_000, number), "v": blob(MIB) };
    let set = || doc! { "$set": { "x": 1 } };
    let loops = doc! { "$map": { "input": "$a", "in": { "$binarySize": "$v" } } };
    assert_exceeds_work_limit(pipeline(before(), doc! { "x": &loops }));
    let filter = doc! { "_id": 1, "$and": vec![doc! { "v": { "$ne": 1 } }; 3_000] };
    assert_exceeds_work_limit(Case {
        filter,
        ..update(before(), set())
    });
    let options = doc! { "validator": { "$expr": { "$cond": ["$x", loops, true] } } };
    assert_exceeds_work_limit(Case {
        options,
        ..update(before(), set())
    });
    let unset = doc! { "$unset": { format!("a.$[].{}", "n".repeat(MIB)): 1 } };
    assert_exceeds_work_limit(update(before(), unset));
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
            options: clustered(),
            ..update(doc! { "_id": &long, "k": &long }, set)
        };
        assert_fails(case, "bytes of index entries");
    }
}

#[test]
fn an_index_build_counts_the_other_indexes_of_a_document() {
    let before = doc! { "_id": "n".repeat(2_000), "a": array(18_000, number) };
    let mut database = prepare(&Case {
        options: clustered(),
        ..update(before, doc! {})
    });
    let mut build = |name: &str, direction: i32| {
        database.create_index(raw(&doc! { "key": { "a": direction }, "name": name }))
    };
    assert_eq!(build("first", 1), Ok(()));
    let error = build("second", -1).expect_err("over the limit").to_string();
    assert!(error.contains("bytes of index entries"), "{error}");
}

#[test]
fn a_very_long_word_is_not_stemmed() {
    let case = Case {
        index: Some((doc! { "t": "text" }, doc! {})),
        ..update(
            doc! { "language": "english" },
            doc! { "$set": { "t": "ay".repeat(40_000) } },
        )
    };
    run(&case, &mut prepare(&case));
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
            // This filter matches only after the first statement has finished.
            let mark = raw(&doc! { "$set": { "last": true } });
            statements.push(update_one(&doc! { "_id": COUNT - 1, "n": 1 }, mark.into()));
            expected.push(updated(1));
        }
        let options = || WriteOptions::new(namespace());
        let outcome = database.write(WritePlanner::update(options(), statements));
        assert_eq!(outcome.expect("valid").statements, expected);
        // The limit is doubled because the history has the new value in both event and post-image.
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

#[test]
fn reading_part_of_a_large_value_is_not_charged_for_its_full_size() {
    for pick in [
        doc! { "$arrayElemAt": ["$large", 2] },
        doc! { "$first": "$large" },
        doc! { "$last": "$large" },
        doc! { "$slice": ["$large", -1] },
        doc! { "$size": { "$ifNull": ["$large", []] } },
        doc! { "$isArray": "$large" },
        doc! { "$type": "$large" },
        doc! { "$getField": "n" },
        doc! { "$sum": "$large.n" },
        doc! { "$map": { "input": "$large", "in": "$$this.n" } },
        doc! { "$filter": { "input": "$large", "cond": false } },
        doc! { "$reduce": { "input": "$large", "initialValue": 0, "in": 1 } },
        doc! { "$let": { "vars": { "root": "$$ROOT" }, "in": "$$root.n" } },
    ] {
        let before =
            doc! { "n": 1, "a": array(2_000, number), "large": [1, { "n": 2, "v": blob(MIB) }, 3] };
        let case = pipeline(
            before,
            doc! { "x": { "$map": { "input": "$a", "in": pick } } },
        );
        run(&case, &mut prepare(&case));
    }
}

#[test]
fn a_quadratic_partial_filter_exceeds_the_work_limit() {
    let clauses = vec![doc! { "v": { "$type": "binData" } }; 3_000];
    let options = doc! { "partialFilterExpression": { "$and": clauses } };
    let case = Case {
        index: Some((doc! { "k": 1 }, options)),
        ..update(doc! { "k": 1 }, doc! { "$set": { "v": blob(MIB) } })
    };
    assert_exceeds_work_limit(case);
}

/// Each document alone is far below the work limit.
#[test]
fn a_large_partial_filter_on_many_documents_is_split_over_entries() {
    const COUNT: u64 = 48;
    let clauses = vec![doc! { "v": { "$type": "string" } }; 400];
    let options = doc! { "partialFilterExpression": { "$or": clauses } };
    let mut database = prepare(&Case {
        index: Some((doc! { "k": 1 }, options)),
        upsert: true,
        ..update(doc! {}, doc! {})
    });
    let documents = (0..COUNT).map(|_| doc! { "k": 1, "v": blob(16 << 10) });
    insert_all(&mut database, documents);
    let inserts = database.entries.len();
    assert_deletes(&mut database, &doc! {}, COUNT);
    let deletes = database.entries.len() - inserts;
    assert!(inserts > 1 && deletes > 1, "{inserts}, {deletes}");
}

#[test]
fn validation_errors_of_a_costly_regex_keep_details_and_span_several_entries() {
    let mut database = prepare(&Case {
        options: doc! { "validator": { "s": { "$regex": r"^\p{L}{60}$" } } },
        upsert: true,
        ..update(doc! {}, doc! {})
    });
    database.feature_level = METERED_LEVEL;
    let mut options = WriteOptions::new(namespace());
    options.ordered = false;
    let documents = vec![raw(&doc! { "s": "short" }); 10];
    let outcome = database.write(WritePlanner::insert(options, InsertRequest { documents }));
    for statement in outcome.expect("a reply").statements {
        let StatementOutcome::Failed(CommandError::DocumentValidation { info }) = statement else {
            panic!("{statement:?}");
        };
        let details = info.get_document("details").expect("details");
        assert_eq!(details.get_str("operatorName").ok(), Some("$regex"));
    }
    assert!(database.entries.len() > 1);
}

/// Each of these patterns compiles to about 10 MB.
#[test]
fn short_patterns_with_large_programs_exceed_the_work_limit_at_level_8() {
    let patterns = (0..60).map(|number| format!(r"\p{{L}}{{100}}{number}"));
    let clauses: Vec<_> = patterns
        .clone()
        .map(|pattern| doc! { "s": { "$regex": pattern } })
        .collect();
    let constant = Case {
        filter: doc! { "_id": 1, "$nor": clauses },
        ..update(doc! { "_id": 1 }, doc! { "$set": { "k": 1 } })
    };
    assert_exceeds_work_limit(constant);
    let search = doc! { "$regexMatch": { "input": "x", "regex": "$$this" } };
    let computed = pipeline(
        doc! { "a": patterns.collect::<Vec<_>>() },
        doc! { "x": { "$map": { "input": "$a", "in": search } } },
    );
    assert_exceeds_work_limit(computed);
}

/// The system's math library and the pinned one differ in the last bit of some results, so the
/// planner must use the same library as apply.
#[test]
fn the_planner_and_apply_match_the_same_documents_in_every_edition() {
    for feature_level in [6, 7] {
        let mut database = Database::new();
        database.feature_level = feature_level;
        insert_all(
            &mut database,
            (0..200).map(|n| doc! { "x": f64::from(n) / 7.0 }),
        );
        let set = raw(&doc! { "$set": { "y": { "$exp": "$x" } } });
        let statement = UpdateStatement {
            multi: true,
            ..update_one(&doc! {}, bson::rawbson!([set]))
        };
        let options = WriteOptions::new(namespace());
        database
            .write(WritePlanner::update(options, vec![statement]))
            .expect("valid");
        let filter = doc! { "$expr": { "$eq": ["$y", { "$exp": "$x" }] } };
        assert_deletes(&mut database, &filter, 200);
    }
}

#[track_caller]
fn assert_deletes(database: &mut Database, filter: &Document, count: u64) {
    let planner = WritePlanner::delete(WriteOptions::new(namespace()), vec![delete(filter, true)]);
    let outcome = database.write(planner).expect("valid");
    assert_eq!(outcome.statements, [StatementOutcome::Deleted { count }]);
}

/// Runs one write in a new transaction, and returns the command that commits the transaction.
fn commit_of(database: &mut Database, planner: WritePlanner) -> Command {
    let mut transaction = Transaction::new(database.reader().snapshot());
    let feature_level = database.feature_level;
    database.feature_level = feature_level.min(METERED_LEVEL);
    let outcome = database.write_through(planner, |_, _, proposal| {
        let Proposal::Command(command) = proposal else {
            panic!("the feature level is below 9");
        };
        let executed = transaction
            .execute(Command::Write(*command), Edition::Third)
            .expect("readable");
        let reply = executed.reply.clone();
        transaction.keep(executed);
        Ok(reply)
    });
    outcome.expect("valid");
    database.feature_level = feature_level;
    let session = SessionStamp {
        lsid: vec![7; 16],
        txn_number: 1,
    };
    let commit = transaction
        .commit_for(database.feature_level, session, 1, 0)
        .expect("readable");
    Command::CommitTransaction(commit.expect("the write succeeded"))
}

/// A document whose entries in an index on `a` exceed the per-document limit.
fn oversized() -> Document {
    doc! { "_id": "n".repeat(2_000), "a": array(34_000, number) }
}

#[test]
fn a_document_over_the_limits_from_an_earlier_edition_stays_writable() {
    for (key, document) in [
        (doc! { "a": 1 }, oversized()),
        (doc! { "a": "text" }, doc! { "a": ["acgt".repeat(17_000)] }),
    ] {
        let mut database = Database::new();
        database.feature_level = 6;
        // With a unique index, a commit deletes the document and inserts it again.
        let unique = doc! { "key": { "u": 1 }, "name": "u", "unique": true };
        for index in [doc! { "key": key, "name": "a" }, unique] {
            database.create_index(raw(&index)).expect("valid");
        }
        insert_all(&mut database, std::iter::once(document));
        database.feature_level = 7;

        let increment = doc! { "$inc": { "n": 1 } };
        run(&update(doc! {}, increment.clone()), &mut database);
        let statements = vec![update_one(&doc! {}, raw(&increment).into())];
        let planner = WritePlanner::update(WriteOptions::new(namespace()), statements);
        let commit = commit_of(&mut database, planner);
        assert_eq!(database.apply(commit), Reply::Committed);
        let grow = update(doc! {}, doc! { "$push": { "a": "longer" } });
        let outcome = execute(&grow, &mut database);
        assert!(
            matches!(outcome, StatementOutcome::Failed(_)),
            "{outcome:?}"
        );
        assert_deletes(&mut database, &doc! { "n": 2 }, 1);
    }
}

#[test]
fn deleting_an_oversized_document_during_a_build_writes_no_index_entries() {
    let mut database = prepare(&Case {
        options: clustered(),
        ..update(oversized(), doc! {})
    });
    database.apply(Command::CreateIndexes {
        namespace: namespace(),
        specs: vec![raw(&doc! { "key": { "a": 1 }, "name": "a" })],
    });
    let allocated = allocation_counter::measure(|| assert_deletes(&mut database, &doc! {}, 1));
    assert!(allocated.bytes_max < 16 << 20, "{allocated:?}");
    let build = database.reader().background_command().expect("a build");
    let reply = database.apply(build);
    assert!(!matches!(reply, Reply::Failed(_)), "{reply:?}");
}

#[test]
fn a_commit_that_a_new_index_makes_too_large_is_a_conflict() {
    let mut database = with_pre_images();
    let document = |id| {
        raw(
            &doc! { "_id": format!("{id:2000}"), "k": "k".repeat(2_000), "a": array(8_000, number) },
        )
    };
    let documents = (0..10).map(document).collect();
    let insert = WritePlanner::insert(WriteOptions::new(namespace()), InsertRequest { documents });
    let commit = commit_of(&mut database, insert);
    let index = doc! { "key": { "a": 1, "k": 1 }, "name": "a" };
    database.create_index(raw(&index)).expect("valid");
    let namespace = namespace();
    assert_eq!(
        database.apply(commit),
        Reply::Failed(CommandError::WriteConflict { namespace })
    );
    assert_deletes(&mut database, &doc! {}, 0);
    // Each document alone is within the limits.
    let first = Document::try_from(document(0)).expect("valid");
    insert_all(&mut database, std::iter::once(first));
}
