//! Tests of commands that the leader does not evaluate, and that another operation precedes.

use std::pin::pin;

use bson::{RawDocumentBuf, rawbson, rawdoc};
use query::{FindRequest, Hint};
use state_machine::{Command, Namespace, WriteSet};
use writes::{InsertRequest, UpdateStatement, WritePlanner};

use crate::runtime::ask;
use crate::tests_cluster::{options, with_cluster, with_cluster_at, write};
use crate::tests_concurrent_ddl::{complete, poll};
use crate::{OperationContext, Uninterrupted, index_build, proposals};

fn set(filter: RawDocumentBuf, fields: RawDocumentBuf) -> UpdateStatement {
    UpdateStatement {
        filter,
        update: rawbson!({ "$set": fields }),
        array_filters: Vec::new(),
        multi: false,
        upsert: false,
        hint: None,
        sort: None,
        collation: None,
    }
}

#[test]
fn at_level_8_a_write_passes_over_a_document_that_has_just_left_its_hinted_index() {
    let collated = rawdoc! {
        "name": "i", "key": { "s": 1 }, "partialFilterExpression": { "s": "a" },
        "collation": { "locale": "en", "strength": 2 },
    };
    let positional = rawdoc! { "name": "i", "key": { "s.1": 1 }, "sparse": true };
    let spherical = rawdoc! { "name": "i", "key": { "s": "2dsphere" } };
    for (index, inside, outside) in [
        (collated, rawbson!("A"), rawbson!("b")),
        (positional, rawbson!([1, 1]), rawbson!({})),
        (spherical, rawbson!([1, 1]), rawbson!([])),
    ] {
        with_cluster_at(8, |members| {
            let database = members.all[0].database.clone();
            let context = OperationContext::new(&database, &Uninterrupted);
            let creating = index_build::create_indexes(&context, options().namespace, vec![index]);
            complete(members, creating).expect("a valid index");
            let run = |it| write(database.clone(), WritePlanner::update(options(), vec![it]));
            let kinds = [
                (false, None),
                (true, None),
                (false, Some(rawdoc! { "_id": 1 })),
            ];
            let cases = kinds.iter().flat_map(|kind| {
                [
                    (kind, 1, false),
                    (kind, 2, false),
                    (kind, 1, true),
                    (kind, 2, true),
                ]
            });
            for (first, ((multi, sort), count, is_listed)) in (0..).step_by(2).zip(cases) {
                let document = |id: i32| rawdoc! { "_id": id, "g": first, "s": inside.clone() };
                let documents = (first..first + count).map(document).collect();
                members.write(
                    0,
                    WritePlanner::insert(options(), InsertRequest { documents }),
                );
                let filter = if is_listed {
                    rawdoc! { "_id": { "$in": [first, first + 1] } }
                } else {
                    rawdoc! { "g": first }
                };
                let mut leaving = pin!(run(set(
                    rawdoc! { "_id": first },
                    rawdoc! { "s": outside.clone() }
                )));
                let mut hinted = pin!(run(UpdateStatement {
                    hint: Some(Hint::Name("i".to_owned())),
                    multi: *multi,
                    sort: sort.clone(),
                    ..set(filter, rawdoc! { "taken": true })
                }));
                assert!(poll(leaving.as_mut()).is_pending() && poll(hinted.as_mut()).is_pending());
                complete(members, leaving).expect("it succeeds");
                assert_eq!(
                    complete(members, hinted).expect("it succeeds").n(),
                    u64::from(count == 2)
                );
                let taken =
                    FindRequest::new(options().namespace, rawdoc! { "_id": first, "taken": true });
                assert_eq!(
                    query::find(&database.local_snapshot(), taken)
                        .expect("valid")
                        .count(),
                    0
                );
            }
            members.settle();
            assert!(!database.node.has_open_transactions());
        });
    }
}

#[test]
fn a_rename_is_encoded_again_after_it_has_waited_for_a_lock() {
    with_cluster(|members| {
        let database = members.all[0].database.clone();
        let (node, id) = (&database.node, database.transactions.next_id());
        let catalog = WriteSet {
            documents: vec![WriteSet::CATALOG],
            ..WriteSet::default()
        };
        complete(members, ask(|done| node.begin_transaction(id, done)));
        complete(
            members,
            ask(|done| node.hold_documents(id, None, catalog, done)),
        );
        let rename = Command::RenameCollection {
            from: options().namespace,
            to: Namespace::new("test", "renamed"),
            drop_target: false,
        };
        let is_renamed = || {
            database
                .catalog()
                .collection(&options().namespace)
                .is_none()
        };
        let mut renaming = pin!(proposals::propose(&database, &rename));
        assert!(members.drive(renaming.as_mut()).is_pending());
        node.end_transaction(id);
        members.settle();
        assert!(!is_renamed(), "the entry has a time from before the wait");
        complete(members, renaming).expect("it is applied");
        assert!(is_renamed());
    });
}

#[test]
fn concurrent_requests_cannot_exceed_the_limit_on_index_definitions() {
    with_cluster(|members| {
        let database = members.all[0].database.clone();
        let context = OperationContext::new(&database, &Uninterrupted);
        let create = |name: &str, kib: usize| {
            let filter = rawdoc! { "s": name.repeat(kib << 10) };
            let spec =
                rawdoc! { "name": name, "key": { "k": 1 }, "partialFilterExpression": filter };
            index_build::create_indexes(&context, options().namespace, vec![spec])
        };
        let (mut first, mut second) = (pin!(create("a", 200)), pin!(create("b", 16_284)));
        assert!(poll(first.as_mut()).is_pending() && poll(second.as_mut()).is_pending());
        let (first, second) = complete(members, async { tokio::join!(first, second) });
        first.expect("it fits");
        let error = second.expect_err("it fits only alone");
        assert!(error.to_string().contains("index definitions"), "{error}");
    });
}

#[test]
fn index_definitions_over_the_limit_can_be_copied_but_not_extended() {
    with_cluster(|members| {
        let database = members.all[0].database.clone();
        let context = OperationContext::new(&database, &Uninterrupted);
        let spec = |name: &str, kib: usize| {
            let filter = rawdoc! { "s": name.repeat(kib << 10) };
            rawdoc! { "name": name, "key": { "k": 1 }, "partialFilterExpression": filter }
        };
        let mut create = |collection: &str, specs| {
            let namespace = Namespace::new("test", collection);
            complete(
                members,
                index_build::create_indexes(&context, namespace, specs),
            )
        };
        let both = || vec![spec("a", 16_380), spec("b", 10)];
        create("copy", both()).expect_err("there is no original");
        for spec in both() {
            create("original", vec![spec]).expect("a small definition is exempt");
        }
        create("copy", vec![spec("a", 16_381), spec("b", 10)]).expect_err("it is larger");
        create("copy", both()).expect("the original has them");
        create("copy", vec![spec("c", 20)]).expect_err("the original lacks it");
    });
}
