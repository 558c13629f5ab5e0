//! Replanning after an empty reply. Such a reply means that no part of the command was executed, so
//! the planner plans all of it again on a newer snapshot. This is how a transaction restarts when
//! it conflicts with another write before its client has seen any result.
#![allow(clippy::unwrap_used)]

use std::ops::Bound;
use std::sync::Arc;

use bson::{Document, RawBson, doc};
use query::{FindRequest, ReadableState};
use state_machine::{
    Catalog, CollectionCounts, EntryScan, Namespace, Reply, Slice, Snapshot, StorageFault,
    WriteReply,
};
use writes::{
    BulkStatement, InsertRequest, StatementOutcome, UpdateStatement, WriteOptions, WritePlanner,
};

use crate::support::{Database, Next, delete, namespace, raw, rows, update_one};

fn options() -> WriteOptions {
    WriteOptions::new(namespace())
}

fn with_documents(documents: impl Iterator<Item = Document>) -> Database {
    let mut database = Database::new();
    insert(&mut database, documents);
    database.entries.clear();
    database
}

fn insert(database: &mut Database, documents: impl Iterator<Item = Document>) {
    let documents = documents.map(|it| raw(&it)).collect();
    let planner = WritePlanner::insert(options(), InsertRequest { documents });
    assert_eq!(database.write(planner).unwrap().errors().count(), 0);
}

fn update(filter: Document, update: Document) -> UpdateStatement {
    update_one(&filter, RawBson::Document(raw(&update)))
}

fn updated(matched: u64, modified: u64) -> StatementOutcome {
    StatementOutcome::Updated {
        matched,
        modified,
        upserted: None,
    }
}

/// Runs a write. The commands at the positions in `undone` are not applied: `meanwhile` runs
/// instead, as a competing write, and the planner gets an empty reply.
fn write_with_restarts(
    database: &mut Database,
    planner: WritePlanner,
    undone: &[usize],
    mut meanwhile: impl FnMut(&mut Database),
) -> Vec<StatementOutcome> {
    let mut proposed = 0;
    let outcome = database.write_through(planner, |database, planner, proposal| {
        proposed += 1;
        if undone.contains(&(proposed - 1)) {
            meanwhile(database);
            return Ok(Reply::Write(WriteReply::default()));
        }
        database.propose(planner, proposal)
    });
    outcome.unwrap().statements
}

#[test]
fn every_statement_is_planned_again_after_an_empty_reply() {
    let mut database = with_documents((1..=3).map(|id| doc! { "_id": id, "a": id }));
    let statements = vec![
        BulkStatement::Insert(raw(&doc! { "_id": 9 })),
        BulkStatement::Update(
            update(doc! { "a": 1 }, doc! { "$set": { "won": true } }),
            Default::default(),
        ),
        BulkStatement::Delete(delete(&doc! { "a": 3 }, false)),
    ];
    let planner = WritePlanner::bulk(options(), statements);
    let outcomes = write_with_restarts(&mut database, planner, &[0, 1], |database| {
        // Shift the values of `a`, so that the filters now match different documents.
        let rotate = update(doc! { "_id": { "$gt": 0 } }, doc! { "$inc": { "a": 1 } });
        let rotate = UpdateStatement {
            multi: true,
            ..rotate
        };
        let planner = WritePlanner::update(options(), vec![rotate]);
        assert_eq!(database.write(planner).unwrap().modified(), 3);
    });
    assert_eq!(
        outcomes,
        [
            StatementOutcome::Inserted,
            updated(0, 0),
            StatementOutcome::Deleted { count: 1 }
        ]
    );
    let request = FindRequest::new(namespace(), raw(&doc! {}));
    let left = rows(query::find(&database.reader().snapshot(), request)).unwrap();
    assert_eq!(
        left,
        [
            doc! { "_id": 2, "a": 4 },
            doc! { "_id": 3, "a": 5 },
            doc! { "_id": 9 }
        ]
    );
}

/// A multi-document statement keeps its scan open between commands, so it has to start a new scan.
#[test]
fn a_multi_document_statement_restarts_its_scan_after_an_empty_reply() {
    let mut database = with_documents((0..2_500).map(|id| doc! { "_id": id, "a": 0 }));
    let statement = UpdateStatement {
        multi: true,
        ..update(doc! { "a": 0 }, doc! { "$set": { "b": 1 } })
    };
    let planner = WritePlanner::update(options(), vec![statement]);
    let outcomes = write_with_restarts(&mut database, planner, &[0], |database| {
        insert(
            database,
            (2_500..2_600).map(|id| doc! { "_id": id, "a": 0 }),
        );
    });
    assert_eq!(outcomes, [updated(2_600, 2_600)]);
}

/// Documents that earlier commands matched without changing are matched again after the restart,
/// but must not be counted twice.
#[test]
fn a_restart_after_the_first_chunk_does_not_count_matches_twice() {
    let mut database = with_documents((0..2_500).map(|id| doc! { "_id": id, "a": id / 1_000 }));
    let statement = UpdateStatement {
        multi: true,
        ..update(doc! { "_id": { "$gte": 0 } }, doc! { "$set": { "a": 0 } })
    };
    let planner = WritePlanner::update(options(), vec![statement]);
    let outcomes = write_with_restarts(&mut database, planner, &[1], |database| {
        insert(database, [doc! { "_id": 2_500, "a": 9 }].into_iter());
    });
    assert_eq!(outcomes, [updated(2_501, 1_501)]);
}

/// A transaction reserves auto-increment values for the outlined statements only.
#[test]
fn a_transaction_evaluates_no_more_statements_than_were_outlined() {
    let mut database = with_documents((0..100).map(|id| doc! { "_id": id }));
    let transaction = state_machine::Transaction::new(database.reader().snapshot());
    let deletes = (0..100).map(|id| delete(&doc! { "_id": id }, false));
    let mut planner = database.begin(WritePlanner::delete(options(), deletes.collect()));
    database.plan(&mut planner).unwrap();
    planner
        .applied(Reply::Write(WriteReply::default()))
        .unwrap();
    database.plan(&mut planner).unwrap();
    let outlined = planner.current().outlines().count();
    let mut environment = writes::Environment {
        now_ms: 0,
        generate_id: &mut || unreachable!("it deletes"),
    };
    let executed = planner.current().execute(&transaction, &mut environment);
    let Reply::Write(reply) = executed.unwrap().reply else {
        panic!("a write is answered as a write");
    };
    assert!(outlined < 100);
    assert_eq!(reply.results.len(), outlined);
}

/// Wraps a snapshot in an `Arc`, whose reference count shows whether the planner still holds it.
struct Watched(Arc<Snapshot>);

impl ReadableState for Watched {
    fn as_of(&self) -> u64 {
        self.0.as_of()
    }

    fn catalog(&self) -> &Arc<Catalog> {
        self.0.catalog()
    }

    fn get_key(&self, key: &[u8]) -> Result<Option<Slice>, StorageFault> {
        self.0.get_key(key)
    }

    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> EntryScan {
        self.0.range(from, to)
    }

    fn counts(&self, namespace: &Namespace) -> Option<CollectionCounts> {
        self.0.counts(namespace)
    }

    fn pin(&self) -> Arc<dyn ReadableState> {
        Arc::new(Watched(self.0.clone()))
    }
}

/// If the planner kept the snapshot, a transaction would have to copy its writes for every
/// statement.
#[test]
fn a_planner_releases_its_snapshot_when_it_proposes() {
    let mut database = with_documents((0..3).map(|id| doc! { "_id": id, "a": id }));
    let statement = update(doc! { "a": 1 }, doc! { "$set": { "b": 1 } });
    let mut planner = database.begin(WritePlanner::update(options(), vec![statement]));
    assert!(matches!(
        database.next_step(&mut planner).unwrap(),
        Next::NeedSnapshot
    ));
    let snapshot = Arc::new(database.reader().snapshot());
    planner.snapshot(&Watched(snapshot.clone()));
    assert_eq!(Arc::strong_count(&snapshot), 2, "it is kept for the search");
    let proposal = database
        .plan(&mut planner)
        .unwrap()
        .expect("a document matches");
    assert_eq!(Arc::strong_count(&snapshot), 1);
    let reply = database.propose(&mut planner, proposal).unwrap();
    planner.applied(reply).unwrap();
    assert!(matches!(
        database.next_step(&mut planner).unwrap(),
        Next::Finished
    ));
    assert_eq!(planner.outcome().statements, [updated(1, 1)]);
}
