//! A *claim* is a write with a sort, such as a `findAndModify` that takes the next job from a
//! queue. It must change the document that sorts first when the write is applied, whatever was
//! written after it was planned.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bson::{Document, RawBson, doc};
use proptest::prelude::*;
use query::{FindRequest, Hint, Interrupt, InterruptReason, Owner};
use state_machine::limits::CLAIM_WRITES_MAX;
use state_machine::{Command, IdKey, Reply, Transaction, WriteReply};
use writes::{
    BulkStatement, FindAndModifyOperation, FindAndModifyRequest, InsertRequest, UpdateStatement,
    WriteOptions, WriteOutcome, WritePlanner,
};

use crate::support::{Database, Next, Planner, Proposal, delete, namespace, raw, rows, update_one};

fn options() -> WriteOptions {
    WriteOptions::new(namespace())
}

fn insert(database: &mut Database, documents: impl IntoIterator<Item = Document>) {
    let documents = documents.into_iter().map(|it| raw(&it)).collect();
    let planner = WritePlanner::insert(options(), InsertRequest { documents });
    assert_eq!(database.write(planner).unwrap().errors().count(), 0);
}

fn update(filter: Document, change: Document) -> UpdateStatement {
    update_one(&filter, RawBson::Document(raw(&change)))
}

fn remove_first(sort: Document) -> FindAndModifyRequest {
    FindAndModifyRequest {
        filter: raw(&doc! { "done": null }),
        sort: Some(raw(&sort)),
        projection: None,
        operation: FindAndModifyOperation::Remove,
        hint: None,
        collation: None,
    }
}

fn update_first(sort: Document, change: Document, upsert: bool) -> FindAndModifyRequest {
    FindAndModifyRequest {
        operation: FindAndModifyOperation::Update {
            update: RawBson::Document(raw(&change)),
            array_filters: Vec::new(),
            upsert,
            return_new: false,
        },
        ..remove_first(sort)
    }
}

fn claim(request: FindAndModifyRequest) -> WritePlanner {
    WritePlanner::find_and_modify(options(), request)
}

fn taken(outcome: WriteOutcome) -> Option<i32> {
    assert_eq!(outcome.errors().next(), None);
    outcome.value.map(|job| job.get_i32("_id").unwrap())
}

/// The values of `field` in the documents that have no `done` field, in the order of `sort`.
fn column(database: &Database, field: &str, sort: Document) -> Vec<i32> {
    let request = FindRequest {
        sort: Some(raw(&sort)),
        ..FindRequest::new(namespace(), raw(&doc! { "done": null }))
    };
    let found = rows(query::find(&database.reader().snapshot(), request)).unwrap();
    found.iter().map(|it| it.get_i32(field).unwrap()).collect()
}

/// Runs a write, and calls `between` after its first command is planned but before it is applied.
/// Returns the outcome and the number of commands that the write proposed.
fn write_with_competitor(
    database: &mut Database,
    planner: WritePlanner,
    mut between: impl FnMut(&mut Database),
) -> (WriteOutcome, usize) {
    let mut commands = 0;
    let outcome = database.write_with(planner, |database, proposed| {
        commands += 1;
        if proposed == 0 {
            between(database);
        }
    });
    (outcome.unwrap(), commands)
}

/// The feature levels to test, which find concurrently written documents in different ways. At
/// level 8, apply reads the collection's write journal, a ring buffer of recently written keys. At
/// level 9, the leader reads its in-memory list of recent proposals (`Watch`).
const LEVELS: [u32; 2] = [8, 9];

/// A job queue of documents `{_id: i, n: i}`. One claim has already run, so that the collection's
/// write journal, if the feature level uses one, is recording.
fn queue(feature_level: u32, jobs: i32) -> Database {
    let mut database = Database::new();
    database.feature_level = feature_level;
    insert(&mut database, (-1..jobs).map(|n| doc! { "_id": n, "n": n }));
    let first = claim(remove_first(doc! { "n": 1 }));
    write_with_competitor(&mut database, first, |it| {
        drop(it.apply(Command::time_mark(0)))
    });
    database
}

#[test]
fn concurrent_increments_of_the_lowest_counter_spread_evenly_without_retries() {
    for level in LEVELS {
        let mut database = queue(level, 0);
        insert(&mut database, (0..4).map(|id| doc! { "_id": id, "n": 0 }));
        let request = update_first(doc! { "n": 1 }, doc! { "$inc": { "n": 1 } }, false);
        let search = |_| {
            let mut planner = database.begin(claim(request.clone()));
            let proposal = database.plan(&mut planner).unwrap().unwrap();
            (planner, proposal, database.watch.take())
        };
        for (mut planner, proposal, watch) in Vec::from_iter((0..160).map(search)) {
            database.watch = watch;
            database.propose(&mut planner, proposal).unwrap();
        }
        assert_eq!(column(&database, "n", doc! {}), [40; 4]);
    }
}

#[test]
fn a_concurrent_insert_that_sorts_first_is_claimed_without_a_retry() {
    for level in LEVELS {
        for sort in [
            doc! { "n": -1 },
            doc! { "_id": -1 },
            doc! { "$natural": -1 },
        ] {
            let (outcome, commands) =
                write_with_competitor(&mut queue(level, 30), claim(remove_first(sort)), |it| {
                    insert(it, [doc! { "_id": 99, "n": 99 }]);
                });
            assert_eq!((taken(outcome), commands), (Some(99), 1));
        }
    }
}

#[test]
fn concurrently_inserted_documents_are_ranked_by_the_collation() {
    for level in LEVELS {
        let mut database = queue(level, 0);
        insert(&mut database, [doc! { "_id": 1, "n": "B" }]);
        let request = FindAndModifyRequest {
            collation: Some(raw(&doc! { "locale": "en" })),
            ..remove_first(doc! { "n": 1 })
        };
        let (outcome, _) = write_with_competitor(&mut database, claim(request), |it| {
            insert(it, [doc! { "_id": 2, "n": "a" }]);
        });
        assert_eq!(taken(outcome), Some(2));
    }
}

#[test]
fn a_document_outside_the_hinted_index_is_not_taken() {
    for level in LEVELS {
        let mut database = queue(level, 3);
        let index = doc! { "key": { "n": 1 }, "name": "n", "sparse": true };
        database.create_index(raw(&index)).unwrap();
        let request = FindAndModifyRequest {
            hint: Some(Hint::Name("n".to_owned())),
            ..remove_first(doc! { "n": 1 })
        };
        let (outcome, _) = write_with_competitor(&mut database, claim(request), |it| {
            insert(it, [doc! { "_id": 99 }]);
        });
        assert_eq!(taken(outcome), Some(0));
    }
}

#[test]
fn a_sorted_upsert_inserts_exactly_when_nothing_matches_at_apply() {
    for level in LEVELS {
        let upsert = || {
            claim(update_first(
                doc! { "n": 1 },
                doc! { "$inc": { "n": 1 } },
                true,
            ))
        };
        let mut database = queue(level, 0);
        write_with_competitor(&mut database, upsert(), |it| insert(it, [doc! { "n": 5 }]));
        assert_eq!(column(&database, "n", doc! {}), [6]);
        write_with_competitor(&mut database, upsert(), |it| {
            it.write(claim(remove_first(doc! { "n": 1 }))).unwrap();
        });
        assert_eq!(column(&database, "n", doc! {}), [1]);
    }
}

#[test]
fn a_claim_on_a_recreated_collection_is_planned_again() {
    for level in LEVELS {
        let (outcome, _) = write_with_competitor(
            &mut queue(level, 3),
            claim(remove_first(doc! { "n": 1 })),
            |it| {
                it.apply(Command::DropCollection {
                    namespace: namespace(),
                });
                insert(it, (0..3).map(|id| doc! { "_id": id, "n": -id }));
            },
        );
        assert_eq!(taken(outcome), Some(2));
    }
}

#[test]
fn sorted_updates_in_a_bulk_see_later_documents_and_each_other() {
    for level in LEVELS {
        let mut database = queue(level, 4);
        let finish = UpdateStatement {
            sort: Some(raw(&doc! { "n": 1 })),
            ..update(doc! { "done": null }, doc! { "$set": { "done": true } })
        };
        let bulk = WritePlanner::bulk(
            options(),
            vec![BulkStatement::Update(finish, raw(&doc! {})); 3],
        );
        write_with_competitor(&mut database, bulk, |it| {
            insert(it, [doc! { "_id": 9, "n": -9 }])
        });
        assert_eq!(column(&database, "_id", doc! { "n": 1 }), [2, 3]);
    }
}

#[derive(Default)]
struct Examined(AtomicU64);

impl Owner for Examined {
    fn reason(&self) -> Option<InterruptReason> {
        None
    }

    fn examined(&self, _keys: u64, documents: u64) {
        self.0.fetch_add(documents, Ordering::Relaxed);
    }
}

#[test]
fn a_claim_rescans_after_many_writes_only_if_its_candidates_are_gone() {
    const JOBS: i32 = CLAIM_WRITES_MAX as i32 + 100;
    for (moved_from, distance, first, scans) in
        [(50, -JOBS, 50, 1), (50, 1, 0, 1), (0, JOBS, JOBS - 10, 2)]
    {
        let examined = Arc::new(Examined::default());
        let counted = WriteOptions {
            interrupt: Interrupt::of(examined.clone()),
            ..options()
        };
        let planner = WritePlanner::find_and_modify(counted, remove_first(doc! { "n": 1 }));
        let (outcome, commands) = write_with_competitor(&mut queue(8, JOBS), planner, |it| {
            let moved = doc! { "n": { "$gte": moved_from, "$lt": JOBS - 10 } };
            let statement = UpdateStatement {
                multi: true,
                ..update(moved, doc! { "$inc": { "n": distance } })
            };
            it.write(WritePlanner::update(options(), vec![statement]))
                .unwrap();
        });
        assert_eq!((taken(outcome), commands), (Some(first), 2));
        assert_eq!(examined.0.load(Ordering::Relaxed), scans * JOBS as u64);
    }
}

#[test]
fn the_leader_ranks_later_writes_without_a_second_search() {
    const JOBS: i32 = CLAIM_WRITES_MAX as i32 + 100;
    let planner = claim(remove_first(doc! { "n": 1 }));
    let (outcome, commands) = write_with_competitor(&mut queue(9, JOBS), planner, |it| {
        let statement = UpdateStatement {
            multi: true,
            ..update(
                doc! { "n": { "$gte": 50 } },
                doc! { "$inc": { "n": -JOBS } },
            )
        };
        it.write(WritePlanner::update(options(), vec![statement]))
            .unwrap();
    });
    assert_eq!((taken(outcome), commands), (Some(50), 1));
}

#[test]
fn natural_order_is_insertion_order_despite_concurrent_updates() {
    let mut database = Database::new();
    insert(&mut database, (0..40).rev().map(|id| doc! { "_id": id }));
    for oldest in (1..40).rev() {
        let planner = claim(remove_first(doc! { "$natural": 1 }));
        let (outcome, _) = write_with_competitor(&mut database, planner, |it| {
            let touch = update(doc! { "_id": 0 }, doc! { "$inc": { "n": 1 } });
            it.write(WritePlanner::update(options(), vec![touch]))
                .unwrap();
        });
        assert_eq!(taken(outcome), Some(oldest));
    }
}

#[test]
fn a_restarted_strict_transaction_rebuilds_the_read_set_of_its_claim() {
    // The queue is long enough for the planner to keep its search result between commands.
    let mut database = queue(8, 600);
    let mut transaction = Transaction::strict(database.reader().snapshot());
    let mut planner = database.begin(claim(remove_first(doc! { "n": 1 })));
    let mut search = |database: &mut Database, transaction: &Transaction| {
        planner.snapshot(transaction.view());
        let step = database.next_step(&mut planner).unwrap();
        assert!(matches!(step, Next::Propose(_)), "{step:?}");
        // The planner gets this empty reply when the statement has waited for a lock.
        let restarted = Reply::Write(WriteReply::default());
        planner.applied(restarted).unwrap();
    };
    search(&mut database, &transaction);
    transaction.restart(database.reader().snapshot());
    search(&mut database, &transaction);

    insert(&mut database, [doc! { "_id": -7, "n": -7 }]);
    let snapshot = database.reader().snapshot();
    let (collection, id) = (
        snapshot.collection(&namespace()).unwrap(),
        RawBson::Int32(-7),
    );
    let id = IdKey::of(id.as_raw_bson_ref());
    let ahead = collection.find_by_id(&id, |key| snapshot.get_key(key));
    let ahead = ahead.unwrap().unwrap();
    assert!(transaction.has_met(&namespace(), &ahead).unwrap());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// Each claim is applied a random number of steps after it was planned.
    #[test]
    fn every_interleaving_takes_the_first_match(
        level in prop::sample::select(&LEVELS[..]),
        jobs in 0..40,
        is_indexed in any::<bool>(),
        steps in prop::collection::vec((0..10, 0..40, -5..40), 150),
    ) {
        let sort = || doc! { "n": 1, "_id": 1 };
        let mut database = Database::new();
        database.feature_level = level;
        insert(&mut database, (0..jobs).map(|n| doc! { "_id": n, "n": n }));
        if is_indexed {
            database.create_index(raw(&doc! { "key": sort(), "name": "order" })).unwrap();
        }
        let mut planned: Vec<(Planner, Proposal, _)> = Vec::new();
        for (kind, id, n) in steps {
            let first = column(&database, "_id", sort()).first().copied();
            let mut planner = match kind {
                0 => database.begin(claim(remove_first(sort()))),
                1 => database.begin(claim(update_first(sort(), doc! { "$set": { "done": true } }, false))),
                2 | 3 => database.begin(claim(update_first(sort(), doc! { "$inc": { "n": n } }, false))),
                4..=7 if !planned.is_empty() => {
                    let (mut planner, mut proposal, watch) = planned.remove(id as usize % planned.len());
                    database.watch = watch;
                    if let Proposal::Command(command) = &mut proposal {
                        command.terms.claims.as_mut().unwrap().may_pick_unnamed &= kind > 5;
                        if kind == 4 {
                            // Split the command, as happens when a transaction has locked one of the
                            // candidates.
                            command.split();
                        }
                    }
                    let reply = database.propose(&mut planner, proposal).unwrap();
                    planner.applied(reply).unwrap();
                    planner
                }
                _ => {
                    let put = update(doc! { "_id": id }, doc! { "n": n });
                    let other = if n % 4 == 0 {
                        WritePlanner::delete(options(), vec![delete(&doc! { "_id": id }, false)])
                    } else {
                        WritePlanner::update(options(), vec![UpdateStatement { upsert: true, ..put }])
                    };
                    database.write(other).unwrap();
                    continue;
                }
            };
            match database.plan(&mut planner).unwrap() {
                Some(proposal) => planned.push((planner, proposal, database.watch.take())),
                None => prop_assert_eq!(taken(planner.outcome()), first),
            }
        }
    }
}
