//! Tests that a single-document write changes the first match, and how many documents it examines.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bson::{Document, RawBson, doc};
use proptest::prelude::*;
use query::{FindRequest, Interrupt, InterruptReason, Owner, QueryError};
use writes::{InsertRequest, UpdateStatement, WriteOptions, WritePlanner};

use crate::support::{Database, delete, namespace, raw, rows, update_one};

const DOCUMENTS: i32 = 1_000;

#[derive(Default)]
struct Client {
    documents: AtomicU64,
    killed_at_check: Option<u64>,
    checks: AtomicU64,
}

impl Owner for Client {
    fn reason(&self) -> Option<InterruptReason> {
        let check = self.checks.fetch_add(1, Ordering::Relaxed);
        (check >= self.killed_at_check?).then_some(InterruptReason::Killed)
    }

    fn examined(&self, _keys: u64, documents: u64) {
        self.documents.fetch_add(documents, Ordering::Relaxed);
    }
}

fn options(client: &Arc<Client>) -> WriteOptions {
    WriteOptions {
        interrupt: Interrupt::of(client.clone()),
        ..WriteOptions::new(namespace())
    }
}

fn with(documents: impl Iterator<Item = Document>) -> Database {
    let mut database = Database::new();
    let documents = documents.map(|it| raw(&it)).collect();
    let insert = WritePlanner::insert(options(&Arc::default()), InsertRequest { documents });
    database.write(insert).unwrap();
    database.entries.clear();
    database
}

fn numbered() -> Database {
    with((0..DOCUMENTS).map(|n| doc! { "_id": n, "n": n, "sparse": n % 200 }))
}

fn mark(filter: &Document) -> UpdateStatement {
    let change = doc! { "$set": { "marked": true } };
    update_one(filter, RawBson::Document(raw(&change)))
}

/// Returns the number of documents examined.
fn mark_one(database: &mut Database, filter: &Document) -> u64 {
    let client = Arc::default();
    let planner = WritePlanner::update(options(&client), vec![mark(filter)]);
    let outcome = database.write(planner).unwrap();
    assert_eq!(outcome.errors().next(), None);
    client.documents.load(Ordering::Relaxed)
}

fn first(database: &Database, filter: &Document) -> Option<i32> {
    let request = FindRequest::new(namespace(), raw(filter));
    let found = rows(query::find(&database.reader().snapshot(), request)).unwrap();
    found.first().map(|it| it.get_i32("_id").unwrap())
}

fn candidate_counts(database: &Database) -> Vec<usize> {
    database.entries.iter().map(|it| it.candidates).collect()
}

#[test]
fn a_scan_ends_soon_after_its_first_match() {
    for n in [0, 100, 500] {
        let mut database = numbered();
        let examined = mark_one(&mut database, &doc! { "n": n });
        assert!(
            examined > n as u64 && examined <= n as u64 + 128,
            "{examined}"
        );
        assert_eq!(first(&database, &doc! { "marked": true }), Some(n));
    }
}

#[test]
fn a_kill_during_the_search_for_spares_is_reported() {
    let client = Arc::new(Client {
        killed_at_check: Some(1),
        ..Client::default()
    });
    let planner = WritePlanner::update(options(&client), vec![mark(&doc! { "n": 0 })]);
    let outcome = numbered().write(planner);
    assert!(matches!(outcome, Err(QueryError::Interrupted(_))));
}

#[test]
fn a_contended_write_scans_further_for_spare_candidates() {
    let (mut database, filter) = (numbered(), doc! { "sparse": 0 });
    let deletes = |count| {
        let statements = vec![delete(&filter, false); count];
        WritePlanner::delete(options(&Arc::default()), statements)
    };
    let outcome = database.write_with(deletes(1), |database, proposed| {
        if proposed == 0 {
            database.write(deletes(1)).unwrap();
        }
    });
    assert_eq!(outcome.unwrap().n(), 1);
    assert_eq!(candidate_counts(&database), [1, 1, 4]);

    database.entries.clear();
    assert_eq!(database.write(deletes(3)).unwrap().n(), 3);
    assert_eq!(database.entries.len(), 1);
}

/// Another writer begins to wait for the first statement's document during the second's scan.
#[test]
fn a_long_scan_gives_way_to_a_writer_that_waits_for_an_earlier_statement() {
    for (waits, entries) in [(false, 1), (true, 2)] {
        let mut database = with((0..10_000).map(|n| doc! { "_id": n, "n": n }));
        let (latch, waiter) = (database.latcher(), std::sync::Mutex::new(None));
        let interrupt = Interrupt::new(move || {
            let mut waiter = waiter.lock().unwrap();
            if waits && waiter.is_none() {
                *waiter = Some(latch(0.into()));
            }
            None
        });
        let options = WriteOptions {
            interrupt,
            ..WriteOptions::new(namespace())
        };
        let statements = vec![mark(&doc! { "_id": 0 }), mark(&doc! { "n": 9_999 })];
        let outcome = database.write(WritePlanner::update(options, statements));
        assert_eq!((outcome.unwrap().n(), database.entries.len()), (2, entries));
    }
}

#[test]
fn a_claim_names_about_one_candidate_for_each_running_claim() {
    for (running, expected) in [(1, 4), (8, 13), (32, 43)] {
        let mut database = numbered();
        let statement = UpdateStatement {
            sort: Some(raw(&doc! { "n": -1 })),
            ..mark(&doc! {})
        };
        let mut planner = WritePlanner::update(options(&Arc::default()), vec![statement]);
        planner.bulk.set_competing_claims(running);
        database.write(planner).unwrap();
        assert_eq!(candidate_counts(&database), [expected]);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn update_one_changes_the_first_document_that_find_returns(
        matches in prop::collection::btree_set(0..400, 0..4),
        is_indexed in any::<bool>(),
    ) {
        let document = |n: i32| doc! { "_id": n, "order": -n, "matches": matches.contains(&n) };
        let mut database = with((0..400).map(document));
        if is_indexed {
            database.create_index(raw(&doc! { "key": { "order": 1 }, "name": "order" })).unwrap();
        }
        let filter = doc! { "order": { "$lte": 0 }, "matches": true };
        let expected = first(&database, &filter);
        mark_one(&mut database, &filter);
        prop_assert_eq!(first(&database, &doc! { "marked": true }), expected);
    }
}
