//! The reports that a read sends to its `Owner`, the caller on whose behalf it runs: the plan, the
//! data source, and the keys and documents examined.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::support::{Database, namespace, raw, rows};
use bson::{Document, doc};
use parking_lot::Mutex;
use query::{
    CountRequest, DistinctRequest, FindRequest, Interrupt, InterruptReason, Owner, PlanSummary,
    ReadSource,
};
use state_machine::{Command, IndexSelection, Namespace};

#[derive(Default)]
struct RecordingOwner {
    plans: Mutex<Vec<String>>,
    source: Mutex<Option<ReadSource>>,
    keys: AtomicU64,
    documents: AtomicU64,
}

impl Owner for RecordingOwner {
    fn reason(&self) -> Option<InterruptReason> {
        None
    }

    fn planned(&self, plan: &dyn Fn() -> PlanSummary) {
        self.plans.lock().push(plan().to_string());
    }

    fn reads_from(&self, source: Option<ReadSource>) {
        *self.source.lock() = source;
    }

    fn examined(&self, keys: u64, documents: u64) {
        self.keys.fetch_add(keys, Ordering::Relaxed);
        self.documents.fetch_add(documents, Ordering::Relaxed);
    }
}

impl RecordingOwner {
    fn all(&self) -> (String, u64, u64) {
        (
            self.plans.lock().join("; "),
            self.keys.load(Ordering::Relaxed),
            self.documents.load(Ordering::Relaxed),
        )
    }
}

fn indexed() -> Database {
    Database::with_forty(&[("a", doc! {"a": 1}), ("b", doc! {"b": -1, "c": 1})])
}

/// Runs a find to completion. Returns the reported plan, keys examined and documents examined.
fn of_find(database: &Database, filter: Document) -> (String, u64, u64) {
    let heard = Arc::new(RecordingOwner::default());
    let request = FindRequest {
        interrupt: Interrupt::of(heard.clone()),
        ..FindRequest::new(namespace(), raw(&filter))
    };
    rows(query::find(&database.reader().snapshot(), request)).unwrap();
    heard.all()
}

#[test]
fn finds_report_their_plan_and_the_keys_and_documents_examined() {
    let database = indexed();
    for (filter, plan, keys, documents) in [
        (doc! {"a": 3}, "IXSCAN { a: 1 }", 4, 4),
        (doc! {"b": 3}, "IXSCAN { b: -1, c: 1 }", 10, 10),
        (doc! {"a": 3, "c": 1}, "IXSCAN { a: 1 }", 4, 4),
        (doc! {"_id": 3}, "EXPRESS_IXSCAN { _id: 1 }", 1, 1),
        (doc! {"_id": 3, "a": 3}, "IXSCAN { _id: 1 }", 1, 1),
        (doc! {"c": 3}, "COLLSCAN", 0, 40),
        (doc! {"a": {"$in": []}}, "EOF", 0, 0),
        (
            doc! {"$or": [{"a": 3, "c": 1}, {"b": 2}, {"a": 4, "c": 2}]},
            "IXSCAN { a: 1 }, IXSCAN { b: -1, c: 1 }",
            18,
            16,
        ),
    ] {
        let expected = (plan.to_owned(), keys, documents);
        assert_eq!(of_find(&database, filter.clone()), expected, "{filter}");
    }
}

#[test]
fn examined_counts_are_reported_after_each_row() {
    let database = indexed();
    let heard = Arc::new(RecordingOwner::default());
    let request = FindRequest {
        interrupt: Interrupt::of(heard.clone()),
        ..FindRequest::new(namespace(), raw(&doc! {}))
    };
    let mut cursor = query::find(&database.reader().snapshot(), request).unwrap();
    assert_eq!(heard.all(), ("COLLSCAN".to_owned(), 0, 0));
    cursor.next().unwrap().unwrap();
    assert_eq!(heard.all().2, 1);
    cursor.next().unwrap().unwrap();
    assert_eq!(heard.all().2, 2);
}

#[test]
fn count_and_distinct_report_their_plan_and_examined_counts() {
    let database = indexed();
    let snapshot = database.reader().snapshot();
    let heard = Arc::new(RecordingOwner::default());
    let count = CountRequest {
        namespace: namespace(),
        filter: raw(&doc! {"a": 3}),
        skip: 0,
        limit: None,
        hint: None,
        context: query_language::Context::at(0, 1),
        interrupt: Interrupt::of(heard.clone()),
    };
    query::count(&snapshot, count).unwrap();
    assert_eq!(heard.all(), ("COUNT_SCAN { a: 1 }".to_owned(), 4, 0));
    let heard = Arc::new(RecordingOwner::default());
    let distinct = DistinctRequest {
        namespace: namespace(),
        key: "a".to_owned(),
        filter: raw(&doc! {}),
        hint: None,
        context: query_language::Context::at(0, 1),
        interrupt: Interrupt::of(heard.clone()),
    };
    query::distinct(&snapshot, distinct).unwrap();
    let (plan, keys, documents) = heard.all();
    assert_eq!((plan.as_str(), documents), ("DISTINCT_SCAN { a: 1 }", 0));
    assert!(keys >= 10, "{keys}");
}

/// A cursor is invalidated when it loses the collection or an index that it reads, and by no other
/// catalog change.
#[test]
fn a_read_is_invalidated_by_a_rename_or_a_drop_of_its_collection_or_index() {
    let drop_index = |name: &str| Command::DropIndexes {
        namespace: namespace(),
        indexes: IndexSelection::Names(vec![name.to_owned()]),
    };
    let drop = Command::DropCollection {
        namespace: namespace(),
    };
    let rename = Command::RenameCollection {
        from: namespace(),
        to: Namespace::new("test", "others"),
        drop_target: false,
    };
    let either = doc! {"$or": [{"a": 3}, {"b": 2}]};
    for (filter, change, loss) in [
        (doc! {"c": 3}, drop_index("a"), None),
        (doc! {"c": 3}, drop, Some("collection dropped")),
        (doc! {"a": 3}, drop_index("b"), None),
        (doc! {"a": 3}, drop_index("a"), Some("index 'a' dropped")),
        (
            doc! {"a": 3},
            rename,
            Some("renamed from 'test.things' to 'test.others'"),
        ),
        (either, drop_index("b"), Some("index 'b' dropped")),
    ] {
        let mut database = indexed();
        let heard = Arc::new(RecordingOwner::default());
        let request = FindRequest {
            interrupt: Interrupt::of(heard.clone()),
            ..FindRequest::new(namespace(), raw(&filter))
        };
        query::find(&database.reader().snapshot(), request).unwrap();
        let source = heard.source.lock().take().unwrap();
        assert_eq!(source.loss(database.reader().snapshot().catalog()), None);
        database.apply(change);
        let found = source.loss(database.reader().snapshot().catalog());
        let is_told = match (&found, loss) {
            (Some(found), Some(loss)) => found.contains(loss),
            (found, loss) => found.is_none() && loss.is_none(),
        };
        assert!(is_told, "{filter}: {found:?}");
    }
}

#[test]
fn a_find_by_id_returns_and_reports_the_same_with_and_without_planning() {
    let database = indexed();
    for filter in [
        doc! {"_id": 3},
        doc! {"_id": 3_i64},
        doc! {"_id": "3"},
        doc! {"_id": 400},
        doc! {"_id": 3, "a": 4},
        doc! {"_id": {"$lt": 3}},
    ] {
        // An empty projection makes the planner run.
        let [direct, planned] = [None, Some(raw(&doc! {}))].map(|projection| {
            let owner = Arc::new(RecordingOwner::default());
            let request = FindRequest {
                projection,
                interrupt: Interrupt::of(owner.clone()),
                ..FindRequest::new(namespace(), raw(&filter))
            };
            let found = rows(query::find(&database.reader().snapshot(), request));
            (found.unwrap(), owner.all())
        });
        assert_eq!(direct, planned, "{filter}");
    }
}
