//! A suspended cursor holds no engine iterator, and resumes with the same rows.
#![allow(clippy::unwrap_used)]

use std::ops::Bound;
use std::sync::{Arc, Weak};

use bson::doc;
use parking_lot::Mutex;
use query::{AggregateRequest, Interrupt, InterruptReason, Owner, ReadableState, Suspend};
use state_machine::{
    Catalog, CollectionCounts, EntryScan, Lookup, Namespace, Slice, Snapshot, StorageFault,
};
use writes::{InsertRequest, WriteOptions, WritePlanner};

use crate::support::{Database, delete, namespace, raw, rows};

#[derive(Default)]
struct Scans(Mutex<Vec<Weak<dyn Suspend>>>);

impl Owner for Scans {
    fn reason(&self) -> Option<InterruptReason> {
        None
    }

    fn opened(&self, scan: Weak<dyn Suspend>) {
        self.0.lock().push(scan);
    }
}

/// A snapshot that counts its open iterators and lookups: each holds a weak reference to
/// `iterators`.
#[derive(Clone)]
struct CountingState {
    snapshot: Snapshot,
    iterators: Arc<()>,
    /// The number of keys that were read through lookups.
    looked_up: Arc<Mutex<usize>>,
}

impl ReadableState for CountingState {
    fn as_of(&self) -> u64 {
        self.snapshot.as_of()
    }

    fn catalog(&self) -> &Arc<Catalog> {
        self.snapshot.catalog()
    }

    fn get_key(&self, key: &[u8]) -> Result<Option<Slice>, StorageFault> {
        self.snapshot.get_key(key)
    }

    fn lookup(&self) -> Option<Lookup> {
        let counted = Arc::downgrade(&self.iterators);
        let (snapshot, looked_up) = (self.snapshot.clone(), self.looked_up.clone());
        Some(Box::new(move |key| {
            let _counted = &counted;
            *looked_up.lock() += 1;
            snapshot.get_key(key)
        }))
    }

    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> EntryScan {
        let counted = Arc::downgrade(&self.iterators);
        Box::new(self.snapshot.range(from, to).inspect(move |_| {
            let _counted = &counted;
        }))
    }

    fn counts(&self, namespace: &Namespace) -> Option<CollectionCounts> {
        self.snapshot.counts(namespace)
    }

    fn pin(&self) -> Arc<dyn ReadableState> {
        Arc::new(self.clone())
    }
}

#[test]
fn every_kind_of_scan_resumes_after_each_row() {
    let mut database = Database::new();
    let documents = (0..1_200).map(|id| {
        let b = i32::from(id % 2 == 0 || id % 301 == 0);
        raw(&doc! {"_id": id, "a": id % 2, "b": b, "list": [id, id + 1]})
    });
    let insert = InsertRequest {
        documents: documents.collect(),
    };
    let options = || WriteOptions::new(namespace());
    database
        .write(WritePlanner::insert(options(), insert))
        .unwrap();
    for field in ["a", "b", "list"] {
        database
            .create_index(raw(&doc! {"key": {field: 1}, "name": field}))
            .unwrap();
    }
    let state = CountingState {
        snapshot: database.reader().snapshot(),
        iterators: Arc::default(),
        looked_up: Arc::default(),
    };
    database
        .write(WritePlanner::delete(
            options(),
            vec![delete(&doc! {}, true)],
        ))
        .unwrap();
    let few = doc! {"$match": {"_id": {"$lt": 3}}};
    let limit = doc! {"$limit": 50};
    // Each case is a pipeline, and the number of iterators and lookups that its plan has open at
    // once.
    for (stages, iterators) in [
        (vec![limit.clone()], 1),
        (vec![few.clone(), doc! {"$sort": {"_id": -1}}], 2),
        (vec![doc! {"$match": {"list": {"$lt": 20}}}], 2),
        (
            vec![doc! {"$match": {"$or": [{"list": {"$lt": 9}}, {"_id": {"$lt": 15}}]}}],
            1,
        ),
        (vec![doc! {"$match": {"a": 1, "b": 1}}], 2),
        (
            vec![few, doc! {"$unionWith": &namespace().collection}, limit],
            2,
        ),
    ] {
        let request = |interrupt| AggregateRequest {
            namespace: namespace(),
            pipeline: stages.iter().map(raw).collect(),
            hint: None,
            context: query_language::Context::at(0, 1),
            interrupt,
        };
        let expected = rows(query::aggregate(&state, request(Interrupt::never()))).unwrap();
        let scans = Arc::new(Scans::default());
        let (mut found, mut most) = (Vec::new(), 0);
        for row in query::aggregate(&state, request(Interrupt::of(scans.clone()))).unwrap() {
            found.push(row.unwrap().into_document());
            most = most.max(Arc::weak_count(&state.iterators));
            for scan in scans.0.lock().iter().filter_map(Weak::upgrade) {
                scan.suspend();
            }
            assert_eq!(Arc::weak_count(&state.iterators), 0, "{stages:?}");
        }
        assert_eq!(most, iterators, "{stages:?}");
        assert_eq!(
            found,
            expected.iter().map(raw).collect::<Vec<_>>(),
            "{stages:?}"
        );
    }
}

#[test]
fn an_index_scan_fetches_through_a_lookup_and_no_further_than_its_limit() {
    let mut database = Database::new();
    let documents = (0..500).map(|id| raw(&doc! {"_id": id, "a": id}));
    let insert = InsertRequest {
        documents: documents.collect(),
    };
    let options = WriteOptions::new(namespace());
    database
        .write(WritePlanner::insert(options, insert))
        .unwrap();
    database
        .create_index(raw(&doc! {"key": {"a": 1}, "name": "a"}))
        .unwrap();
    // The first two documents are fetched by point reads, and only the rest through a lookup.
    for (limit, looked_up) in [(1, 0), (40, 38)] {
        let state = CountingState {
            snapshot: database.reader().snapshot(),
            iterators: Arc::default(),
            looked_up: Arc::default(),
        };
        let stages = [doc! {"$sort": {"a": -1}}, doc! {"$limit": limit}];
        let request = AggregateRequest {
            namespace: namespace(),
            pipeline: stages.iter().map(raw).collect(),
            hint: None,
            context: query_language::Context::at(0, 1),
            interrupt: Interrupt::never(),
        };
        let expected = (0..500).rev().map(|id| doc! {"_id": id, "a": id});
        assert_eq!(
            rows(query::aggregate(&state, request)).unwrap(),
            expected.take(limit as usize).collect::<Vec<_>>()
        );
        assert_eq!(*state.looked_up.lock(), looked_up);
    }
}
