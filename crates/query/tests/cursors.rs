//! Cursors: their results during concurrent writes, and their interruption.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use bson::{Document, doc};
use query::{AggregateRequest, CountRequest, FindRequest, Interrupt, InterruptReason, QueryError};
use writes::{InsertRequest, WriteOptions, WritePlanner};

use crate::support::{Database, namespace, raw, rows};

fn filled(count: i32) -> Database {
    let mut database = Database::new();
    let documents = (0..count)
        .map(|id| raw(&doc! {"_id": id, "a": count - id}))
        .collect();
    let planner = WritePlanner::insert(WriteOptions::new(namespace()), InsertRequest { documents });
    database.write(planner).unwrap();
    database
}

fn all() -> FindRequest {
    FindRequest::new(namespace(), raw(&doc! {}))
}

#[test]
fn a_cursor_reads_the_snapshot_it_was_opened_on() {
    let mut database = filled(300);
    let mut cursor = query::find(&database.reader().snapshot(), all()).unwrap();
    assert_eq!(cursor.by_ref().take(10).count(), 10);
    let everything = crate::support::delete(&doc! {}, true);
    let planner = WritePlanner::delete(WriteOptions::new(namespace()), vec![everything]);
    database.write(planner).unwrap();
    assert_eq!(cursor.count(), 290);
    assert_eq!(
        rows(query::find(&database.reader().snapshot(), all())).unwrap(),
        Vec::<Document>::new()
    );
}

#[test]
fn a_missing_collection_is_empty() {
    let database = Database::new();
    let snapshot = database.reader().snapshot();
    assert_eq!(
        rows(query::find(&snapshot, all())).unwrap(),
        Vec::<Document>::new()
    );
    let count = CountRequest {
        namespace: namespace(),
        filter: raw(&doc! {}),
        skip: 0,
        limit: None,
        hint: None,
        context: query_language::Context::at(0, 1),
        interrupt: Interrupt::never(),
    };
    assert_eq!(query::count(&snapshot, count).unwrap(), 0);
}

#[test]
fn an_invalid_request_fails_before_a_cursor_is_returned() {
    let database = Database::new();
    let snapshot = database.reader().snapshot();
    for request in [
        FindRequest::new(namespace(), raw(&doc! {"a": {"$nonsense": 1}})),
        FindRequest {
            sort: Some(raw(&doc! {"a": 7})),
            ..all()
        },
        FindRequest {
            projection: Some(raw(&doc! {"a": 1, "b": 0})),
            ..all()
        },
    ] {
        assert!(matches!(
            query::find(&snapshot, request),
            Err(QueryError::Command(_))
        ));
    }
}

/// An interrupt that reports an expired time limit once it has been checked `questions` times.
fn time_limit_after(questions: u32) -> Interrupt {
    let asked = AtomicU32::new(0);
    Interrupt::new(move || {
        (asked.fetch_add(1, Ordering::Relaxed) >= questions).then_some(InterruptReason::TimeLimit)
    })
}

fn is_interrupted<T>(result: &Result<T, QueryError>) -> bool {
    matches!(
        result,
        Err(QueryError::Interrupted(InterruptReason::TimeLimit))
    )
}

#[test]
fn an_interrupt_stops_scans_sorts_counts_and_pipelines() {
    let database = filled(1_000);
    let snapshot = database.reader().snapshot();
    let nothing = raw(&doc! {"missing": 1});
    let scan = FindRequest {
        interrupt: time_limit_after(3),
        ..FindRequest::new(namespace(), nothing.clone())
    };
    assert!(is_interrupted(&rows(query::find(&snapshot, scan))));
    let sort = FindRequest {
        interrupt: time_limit_after(3),
        sort: Some(raw(&doc! {"a": 1})),
        ..all()
    };
    assert!(is_interrupted(&rows(query::find(&snapshot, sort))));
    let count = CountRequest {
        namespace: namespace(),
        filter: nothing,
        skip: 0,
        limit: None,
        hint: None,
        context: query_language::Context::at(0, 1),
        interrupt: time_limit_after(3),
    };
    assert!(is_interrupted(&query::count(&snapshot, count)));
    let group = doc! {"$group": {"_id": "$a"}};
    let pipeline = AggregateRequest {
        namespace: namespace(),
        pipeline: [raw(&group)]
            .into_iter()
            .map(bson::RawBson::Document)
            .collect(),
        hint: None,
        context: query_language::Context::at(0, 1),
        interrupt: time_limit_after(3),
    };
    assert!(is_interrupted(&rows(query::aggregate(&snapshot, pipeline))));
}

#[test]
fn a_killed_cursor_returns_one_error_and_then_ends() {
    let database = filled(1_000);
    let killed = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&killed);
    let interrupt = Interrupt::new(move || {
        flag.load(Ordering::Relaxed)
            .then_some(InterruptReason::Killed)
    });
    let mut cursor = query::find(
        &database.reader().snapshot(),
        FindRequest { interrupt, ..all() },
    )
    .unwrap();
    assert!(cursor.next().unwrap().is_ok());
    killed.store(true, Ordering::Relaxed);
    let error = cursor.by_ref().find_map(Result::err).unwrap();
    assert!(matches!(
        error,
        QueryError::Interrupted(InterruptReason::Killed)
    ));
    assert!(cursor.next().is_none());
}

#[test]
fn cursors_and_planners_are_send() {
    fn is_send<T: Send>() {}
    is_send::<query::FindCursor>();
    is_send::<WritePlanner>();
}
