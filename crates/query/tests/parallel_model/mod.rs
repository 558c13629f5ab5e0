//! A parallel scan returns the same rows, errors and counts as a serial scan, however its workers
//! are scheduled.
#![allow(clippy::unwrap_used)]

mod client;

use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::{self, ThreadId};

use bson::oid::ObjectId;
use bson::{Bson, Document, doc};
use parking_lot::RwLock;
use proptest::prelude::*;
use query::{Hint, InterruptReason, QueryError, ReadableState, ScanDirection};
use state_machine::{
    Catalog, CollectionCounts, Command, EntryScan, Namespace, Slice, Snapshot, StorageFault,
};
use writes::{InsertRequest, WriteOptions, WritePlanner};

use crate::support::{Database, delete, namespace, raw};

pub use client::{Client, Mode, Query};

fn find(filter: Document, limit: Option<u64>) -> Query {
    Query::Find {
        filter,
        sort: None,
        projection: None,
        skip: 0,
        limit,
    }
}

/// How the keys of the documents are distributed.
#[derive(Debug, Clone, Copy)]
enum Keys {
    RecordIds,
    Integers,
    /// Dense runs with large gaps.
    ObjectIds,
    MixedTypes,
}

fn database(keys: Keys, documents: &[Document]) -> Database {
    let mut database = Database::new();
    if !matches!(keys, Keys::RecordIds) {
        let options = raw(&doc! { "clusteredIndex": { "key": { "_id": 1 }, "unique": true } });
        database.apply(Command::CreateCollection {
            namespace: namespace(),
            options,
        });
    }
    let documents = documents.iter().zip(0..).map(|(fields, n): (_, i32)| {
        let id = match keys {
            Keys::ObjectIds => {
                let [high, low] = [n / 70, n].map(i32::to_be_bytes);
                let bytes = [high, [7; 4], low].concat();
                Bson::ObjectId(ObjectId::from_bytes(bytes.try_into().unwrap()))
            }
            Keys::MixedTypes if n % 3 == 0 => Bson::String(format!("{n:x}")),
            Keys::MixedTypes => Bson::Double(f64::from(n - 50).powi(5)),
            Keys::RecordIds | Keys::Integers => Bson::Int32(n),
        };
        let mut document = doc! { "_id": id, "n": n };
        document.extend(fields.clone());
        raw(&document)
    });
    let insert = InsertRequest {
        documents: documents.collect(),
    };
    database
        .write(WritePlanner::insert(WriteOptions::new(namespace()), insert))
        .unwrap();
    database
}

fn document() -> impl Strategy<Value = Document> {
    // Floating-point sums of these values depend on the order of addition.
    let x = prop::sample::select(vec![1e17f64, -1e17, 0.1, 3.7, 1e-9, 1e33, -1e33]);
    let list = prop::collection::vec(0..6i32, 0..4);
    (0..5i32, any::<bool>(), x, list).prop_map(|(a, is_double, x, list)| {
        let a = if is_double {
            Bson::Double(a.into())
        } else {
            Bson::Int32(a)
        };
        let items: Vec<_> = list.iter().map(|k| doc! { "k": k }).collect();
        doc! { "a": a, "x": x, "list": list, "items": items }
    })
}

/// An expression that fails on certain documents, with a message that names the document.
fn failing() -> impl Strategy<Value = Document> {
    (0..400i32).prop_map(|n| {
        let error = doc! { "$toInt": { "$concat": ["at ", { "$toString": "$n" }] } };
        doc! { "$cond": [{ "$eq": [{ "$mod": ["$n", 131] }, n] }, error, 1] }
    })
}

fn filter() -> impl Strategy<Value = Document> {
    prop_oneof![
        Just(doc! {}),
        (0..6i32).prop_map(|a| doc! { "a": { "$gte": a } }),
        (0..6i32).prop_map(|k| doc! { "items": { "$elemMatch": { "k": k } } }),
        failing().prop_map(|it| doc! { "$expr": it }),
    ]
}

fn stages() -> impl Strategy<Value = Vec<Document>> {
    let leading = prop_oneof![
        2 => filter().prop_map(|it| doc! { "$match": it }),
        1 => failing().prop_map(|it| doc! { "$set": { "y": it } }),
        4 => prop::sample::select(vec![
            doc! { "$unwind": "$list" },
            doc! { "$unwind": { "path": "$items", "preserveNullAndEmptyArrays": true } },
            doc! { "$set": { "x": { "$multiply": ["$x", 3] } } },
            doc! { "$project": { "a": 1, "x": 1, "n": 1 } },
            doc! { "$skip": 40 },
            doc! { "$limit": 150 },
        ]),
    ];
    let last = prop_oneof![
        1 => failing().prop_map(|it| doc! { "$group": { "_id": "$a", "y": { "$sum": it } } }),
        5 => prop::sample::select(vec![
            doc! { "$group": {
                "_id": "$a", "sum": { "$sum": "$x" }, "mean": { "$avg": "$x" }, "first": { "$first": "$n" },
                "last": { "$last": "$list" }, "all": { "$push": "$n" }, "set": { "$addToSet": "$items" },
            } },
            doc! { "$group": { "_id": "$list", "one": { "$first": "$$ROOT" } } },
            doc! { "$sortByCount": "$a" },
            doc! { "$sort": { "a": -1 } },
            doc! { "$count": "rows" },
            doc! { "$project": { "n": 1 } },
        ]),
    ];
    (prop::collection::vec(leading, 0..3), last)
        .prop_map(|(leading, last)| [leading, vec![last]].concat())
}

fn query() -> impl Strategy<Value = Query> {
    use prop::option::of;
    let sort = prop::sample::select(vec![
        doc! { "a": 1 },
        doc! { "list": -1, "a": 1 },
        doc! { "n": -1 },
    ]);
    let projection = prop_oneof![
        Just(doc! { "items.k": 1 }),
        failing().prop_map(|it| doc! { "y": it })
    ];
    let find = (
        filter(),
        of(sort),
        of(projection),
        prop_oneof![Just(0), 0..60u64],
        of(1..90u64),
    );
    let find = find.prop_map(|(filter, sort, projection, skip, limit)| Query::Find {
        filter,
        sort,
        projection,
        skip,
        limit,
    });
    let key = prop::sample::select(vec!["a", "items.k"]);
    prop_oneof![
        4 => find,
        2 => (filter(), 1..3u64).prop_map(|(filter, limit)| {
            Query::Find { filter, sort: Some(doc! { "a": -1 }), projection: None, skip: 0, limit: Some(limit) }
        }),
        1 => (filter(), of(1..200u64)).prop_map(|(filter, limit)| Query::Count(filter, limit)),
        1 => (filter(), key).prop_map(|(filter, key)| Query::Distinct(filter, key)),
        5 => stages().prop_map(Query::Aggregate),
    ]
}

fn hint() -> impl Strategy<Value = Hint> {
    let natural = [ScanDirection::Forward, ScanDirection::Backward].map(Hint::Natural);
    let indexes = ["_id_", "a", "n"].map(|name| Hint::Name(name.to_owned()));
    prop::sample::select([&natural[..], &natural, &indexes].concat())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, max_shrink_iters: 200, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "slow; .ci/run runs it"]
    fn a_parallel_scan_returns_the_same_results_as_a_serial_scan(
        keys in prop::sample::select(vec![Keys::RecordIds, Keys::Integers, Keys::ObjectIds, Keys::MixedTypes]),
        documents in prop::collection::vec(document(), 100..300),
        gap in (0..300i32, 0..80i32),
        queries in prop::collection::vec((query(), hint(), 1..12u64, 1..120usize), 10),
    ) {
        let mut database = database(keys, &documents);
        let gone = delete(&doc! { "n": { "$gte": gap.0, "$lt": gap.0 + gap.1 } }, true);
        database.write(WritePlanner::delete(WriteOptions::new(namespace()), vec![gone])).unwrap();
        database.create_index(raw(&doc! { "key": { "a": 1, "n": -1 }, "name": "a" })).unwrap();
        database.create_index(raw(&doc! { "key": { "n": 1 }, "name": "n", "unique": true })).unwrap();
        let snapshot = database.reader().snapshot();
        for (query, hint, range_documents, batch_size) in queries {
            let serial = Client::new(Mode::Busy, u64::MAX);
            let expected = serial.run(&snapshot, &query, &hint, |_| {});
            for mode in [Mode::Inline, Mode::Threads] {
                let client = Client::new(mode, range_documents);
                let found = client.run(&snapshot, &query, &hint, |rows| {
                    if rows % batch_size == 0 {
                        client.suspend();
                    }
                });
                client.suspend();
                prop_assert!(found == expected, "{mode:?} {query:?}");
                prop_assert_eq!(client.pool.held_bytes(), 0);
                if expected.iter().all(Result::is_ok) {
                    prop_assert_eq!(client.examined.load(Relaxed), serial.examined.load(Relaxed));
                    prop_assert_eq!(client.keys.load(Relaxed), serial.keys.load(Relaxed));
                }
            }
        }
    }
}

/// Counts the documents that are read, and can stall every thread but the query's.
#[derive(Clone)]
struct Observed {
    snapshot: Snapshot,
    read: Arc<AtomicU64>,
    query_thread: ThreadId,
    gate: Arc<RwLock<()>>,
    stalled: Arc<AtomicU64>,
}

impl Observed {
    fn of_documents(count: i32) -> Observed {
        let documents: Vec<_> = (0..count)
            .map(|n| doc! { "a": n % 5, "list": [1, 2] })
            .collect();
        Observed {
            snapshot: database(Keys::RecordIds, &documents).reader().snapshot(),
            read: Arc::default(),
            query_thread: thread::current().id(),
            gate: Arc::default(),
            stalled: Arc::default(),
        }
    }
}

impl ReadableState for Observed {
    fn as_of(&self) -> u64 {
        self.snapshot.as_of()
    }

    fn catalog(&self) -> &Arc<Catalog> {
        self.snapshot.catalog()
    }

    fn get_key(&self, key: &[u8]) -> Result<Option<Slice>, StorageFault> {
        self.snapshot.get_key(key)
    }

    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> EntryScan {
        if thread::current().id() != self.query_thread {
            self.stalled.fetch_add(1, Relaxed);
            drop(self.gate.read());
        }
        let read = self.read.clone();
        Box::new(self.snapshot.range(from, to).inspect(move |_| {
            read.fetch_add(1, Relaxed);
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
fn workers_take_most_of_the_work_and_read_each_document_once() {
    let state = Observed::of_documents(2_000);
    let filter = doc! { "list": 7 };
    let group = doc! { "$group": { "_id": "$a", "sum": { "$sum": "$list" } } };
    let rare = doc! { "$match": { "$expr": { "$lt": ["$b", 3] } } };
    let queries = [
        find(filter.clone(), None),
        Query::Count(filter.clone(), None),
        Query::Distinct(filter, "a"),
        Query::Find {
            filter: doc! {},
            sort: Some(doc! { "n": -1 }),
            projection: None,
            skip: 0,
            limit: Some(2),
        },
        Query::Aggregate(vec![
            doc! { "$set": { "b": { "$add": ["$n", 1] } } },
            rare,
            group,
        ]),
    ];
    for query in queries {
        let [serial, parallel] = [Mode::Busy, Mode::Joined].map(|mode| {
            let before = document::steps::taken().expect("tests count steps");
            Client::new(mode, 40).run_forward(&state, &query);
            assert_eq!(state.read.swap(0, Relaxed), 2_000, "{query:?}");
            document::steps::taken().expect("tests count steps") - before
        });
        assert!(
            parallel * 5 < serial,
            "{parallel} of {serial} steps remain for {query:?}"
        );
    }
}

#[test]
fn workers_fetch_for_each_range_of_an_index_scan() {
    let documents: Vec<_> = (0..3_000).map(|n| doc! { "a": n % 3 }).collect();
    let mut database = database(Keys::RecordIds, &documents);
    database
        .create_index(raw(&doc! { "key": { "a": 1 }, "name": "a" }))
        .unwrap();
    let (snapshot, hint) = (database.reader().snapshot(), Hint::Name("a".to_owned()));
    let query = find(doc! { "a": { "$in": [0, 2] } }, None);
    let expected = Client::new(Mode::Busy, u64::MAX).run(&snapshot, &query, &hint, |_| {});
    let client = Client::new(Mode::Inline, 20);
    assert!(client.run(&snapshot, &query, &hint, |_| {}) == expected && expected.len() == 2_000);
    assert!(client.spawned() >= 10);
}

#[test]
fn a_limit_bounds_the_read_ahead() {
    let state = Observed::of_documents(2_000);
    for limit in [1, 10, 16, 20, 50, 200] {
        let client = Client::new(Mode::Inline, 40);
        client.run_forward(&state, &find(doc! { "a": 4 }, Some(limit)));
        let (examined, read) = (client.examined.load(Relaxed), state.read.swap(0, Relaxed));
        assert_eq!(examined, 5 * limit);
        assert!(
            if examined <= 80 {
                read == examined
            } else {
                read <= 2 * examined
            },
            "{read} for {examined}"
        );
    }
}

#[test]
fn a_busy_machine_or_a_full_pool_starts_no_worker() {
    let state = Observed::of_documents(400);
    for client in [
        Client::new(Mode::Busy, 10),
        Client::with_memory(Mode::Inline, 10, 4 << 20),
    ] {
        assert_eq!(
            client
                .run_forward(&state, &find(doc! { "a": 4 }, None))
                .len(),
            80
        );
        assert_eq!(client.spawned(), 0);
    }
}

#[test]
fn a_stalled_worker_does_not_delay_the_query() {
    let state = Observed::of_documents(400);
    let (client, gate) = (Client::new(Mode::Threads, 10), state.gate.write());
    let rows = client.run(
        &state,
        &find(doc! { "a": 4 }, None),
        &Hint::Natural(ScanDirection::Forward),
        |rows| {
            while rows == 10 && state.stalled.load(Relaxed) == 0 {
                thread::yield_now();
            }
        },
    );
    assert_eq!(rows.len(), 80);
    drop(gate);
    client.suspend();
}

#[test]
fn a_kill_stops_the_query_and_its_workers() {
    let state = Observed::of_documents(2_000);
    let client = Client::new(Mode::Threads, 10);
    let rows = client.run(
        &state,
        &find(doc! { "a": 4 }, None),
        &Hint::Natural(ScanDirection::Forward),
        |rows| {
            client.killed.store(rows >= 20, Relaxed);
        },
    );
    client.suspend();
    let killed = QueryError::Interrupted(InterruptReason::Killed).to_string();
    assert_eq!(rows.last(), Some(&Err(killed)));
    assert!(client.spawned() > 0 && state.read.load(Relaxed) < 250);
}

#[test]
fn large_documents_and_large_outputs_are_left_to_the_serial_scan() {
    let mut documents: Vec<_> = (0..300)
        .map(|n| doc! { "a": n % 5, "text": "x".repeat(2_000) })
        .collect();
    documents[200].insert("text", "x".repeat(600 << 10));
    documents[100].insert("list", (0..1_200).collect::<Vec<i32>>());
    let snapshot = database(Keys::RecordIds, &documents).reader().snapshot();
    let group =
        doc! { "$group": { "_id": "$a", "last": { "$last": "$$ROOT" }, "rows": { "$sum": 1 } } };
    let unwound = Query::Aggregate(vec![
        doc! { "$unwind": "$list" },
        doc! { "$unset": "n" },
        group,
    ]);
    for query in [find(doc! { "a": 0 }, None), unwound] {
        let [serial, parallel] = [Mode::Busy, Mode::Inline]
            .map(|mode| Client::new(mode, 10).run_forward(&snapshot, &query));
        assert!(serial == parallel && !serial.is_empty());
    }
}

#[test]
fn a_serial_scan_allocates_nothing_for_a_document_that_it_discards() {
    let filters = [
        doc! { "list": { "$elemMatch": { "$gt": 7 } } },
        doc! { "a": { "$in": [7, 8] } },
        doc! { "list.b": "text" },
    ];
    let top = Query::Find {
        filter: doc! {},
        sort: Some(doc! { "n": 1 }),
        projection: None,
        skip: 0,
        limit: Some(2),
    };
    let distinct = Query::Distinct(doc! {}, "list");
    let states = [100, 1_100].map(Observed::of_documents);
    let growth = |query: &Query| {
        let [few, many] = states.each_ref().map(|state| {
            let run = || drop(Client::new(Mode::Busy, u64::MAX).run_forward(state, query));
            allocation_counter::measure(run).count_total
        });
        many.saturating_sub(few)
    };
    let of_engine = growth(&Query::Count(doc! {}, None));
    for query in filters
        .map(|it| find(it, None))
        .iter()
        .chain([&top, &distinct])
    {
        assert!(growth(query) <= of_engine + 10, "{query:?}");
    }
}
