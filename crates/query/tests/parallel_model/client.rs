//! A client that runs queries with scripted workers, and records what they examine.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::thread::{self, JoinHandle};

use bson::Document;
use parking_lot::{Condvar, Mutex, MutexGuard};
use query::{
    AggregateRequest, CountRequest, DistinctRequest, FindRequest, Hint, Interrupt, InterruptReason,
    Owner, QueryError, ReadableState, ScanDirection, Suspend, Workers,
};
use query_language::Context;
use query_language::resources::MemoryPool;

use crate::support::{namespace, pipeline, raw};

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Mode {
    /// No core is idle.
    Busy,
    /// A worker scans as far ahead as allowed and exits before `spawn` returns, so its work is
    /// reproducible.
    Inline,
    /// Like `Inline`, but on another thread, so the worker's steps do not count as the query's.
    Joined,
    Threads,
}

struct TestWorkers {
    mode: Mode,
    range_documents: u64,
    spawned: AtomicU64,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl Workers for TestWorkers {
    fn has_idle_core(&self) -> bool {
        let threads = self.threads.lock();
        self.mode != Mode::Busy && threads.iter().filter(|it| !it.is_finished()).count() < 3
    }

    fn is_busy(&self) -> bool {
        false
    }

    fn spawn(&self, work: Box<dyn FnOnce() + Send>) -> bool {
        self.spawned.fetch_add(1, Relaxed);
        match self.mode {
            Mode::Threads => self.threads.lock().push(thread::spawn(work)),
            Mode::Joined => thread::spawn(work).join().unwrap(),
            Mode::Busy | Mode::Inline => work(),
        }
        true
    }

    fn range_documents(&self) -> u64 {
        self.range_documents
    }

    fn wait(&self, taken: &Condvar, guard: &mut MutexGuard<'_, ()>) -> bool {
        // Wait without a timeout, so that a lost notification makes the test hang.
        if self.mode == Mode::Threads {
            taken.wait(guard);
        }
        self.mode == Mode::Threads
    }
}

pub struct Client {
    workers: Arc<TestWorkers>,
    pub pool: Arc<MemoryPool>,
    pub keys: AtomicU64,
    pub examined: AtomicU64,
    pub killed: AtomicBool,
    scans: Mutex<Vec<Weak<dyn Suspend>>>,
}

impl Owner for Client {
    fn reason(&self) -> Option<InterruptReason> {
        self.killed.load(Relaxed).then_some(InterruptReason::Killed)
    }

    fn examined(&self, keys: u64, documents: u64) {
        self.keys.fetch_add(keys, Relaxed);
        self.examined.fetch_add(documents, Relaxed);
    }

    fn opened(&self, scan: Weak<dyn Suspend>) {
        self.scans.lock().push(scan);
    }

    fn workers(&self) -> Option<Arc<dyn Workers>> {
        Some(self.workers.clone())
    }
}

#[derive(Debug, Clone)]
pub enum Query {
    Find {
        filter: Document,
        sort: Option<Document>,
        projection: Option<Document>,
        skip: u64,
        limit: Option<u64>,
    },
    Count(Document, Option<u64>),
    Distinct(Document, &'static str),
    Aggregate(Vec<Document>),
}

impl Client {
    pub fn spawned(&self) -> u64 {
        self.workers.spawned.load(Relaxed)
    }

    pub fn examined(&self) -> u64 {
        self.examined.load(Relaxed)
    }

    pub fn kill(&self) {
        self.killed.store(true, Relaxed);
    }

    pub fn new(mode: Mode, range_documents: u64) -> Arc<Client> {
        Client::with_memory(mode, range_documents, 1 << 30)
    }

    pub fn with_memory(mode: Mode, range_documents: u64, bytes: usize) -> Arc<Client> {
        Arc::new(Client {
            workers: Arc::new(TestWorkers {
                mode,
                range_documents,
                spawned: AtomicU64::new(0),
                threads: Mutex::default(),
            }),
            pool: MemoryPool::new(bytes),
            keys: AtomicU64::new(0),
            examined: AtomicU64::new(0),
            killed: AtomicBool::new(false),
            scans: Mutex::default(),
        })
    }

    /// Runs the query, and returns its rows as bytes, up to the first error. `after_row` is called
    /// after each row with the number of rows so far.
    pub fn run(
        self: &Arc<Self>,
        state: &dyn ReadableState,
        query: &Query,
        hint: &Hint,
        after_row: impl Fn(usize),
    ) -> Vec<Result<Vec<u8>, String>> {
        let (namespace, hint) = (namespace(), Some(hint.clone()));
        let context = Context::at(0, 1).with_memory(self.pool.clone());
        let interrupt = Interrupt::of(self.clone());
        let only = |result: Result<Vec<u8>, QueryError>| vec![result.map_err(|it| it.to_string())];
        let cursor = match query.clone() {
            Query::Find {
                filter,
                sort,
                projection,
                skip,
                limit,
            } => {
                let (sort, projection) = (sort.as_ref().map(raw), projection.as_ref().map(raw));
                let request = FindRequest::new(namespace, raw(&filter));
                query::find(
                    state,
                    FindRequest {
                        sort,
                        projection,
                        skip,
                        limit,
                        hint,
                        context,
                        interrupt,
                        ..request
                    },
                )
            }
            Query::Aggregate(stages) => query::aggregate(
                state,
                AggregateRequest {
                    hint,
                    context,
                    interrupt,
                    ..pipeline(&stages)
                },
            ),
            Query::Count(filter, limit) => {
                let filter = raw(&filter);
                let request = CountRequest {
                    namespace,
                    filter,
                    skip: 0,
                    limit,
                    hint,
                    context,
                    interrupt,
                };
                return only(query::count(state, request).map(|it| it.to_le_bytes().to_vec()));
            }
            Query::Distinct(filter, key) => {
                let (filter, key) = (raw(&filter), key.to_owned());
                let request = DistinctRequest {
                    namespace,
                    key,
                    filter,
                    hint,
                    context,
                    interrupt,
                };
                return only(query::distinct(state, request).map(|it| it.as_bytes().to_vec()));
            }
        };
        // A pipeline that only counts is executed before its cursor is returned, so it can fail
        // here.
        let cursor = match cursor {
            Ok(cursor) => cursor,
            Err(error) => return vec![Err(error.to_string())],
        };
        let rows = cursor.zip(1..).map(|(row, count)| {
            after_row(count);
            row.map(|row| row.as_bytes().to_vec())
                .map_err(|it| it.to_string())
        });
        rows.collect()
    }

    pub fn run_forward(
        self: &Arc<Self>,
        state: &dyn ReadableState,
        query: &Query,
    ) -> Vec<Result<Vec<u8>, String>> {
        self.run_forward_with(state, query, |_| {})
    }

    pub fn run_forward_with(
        self: &Arc<Self>,
        state: &dyn ReadableState,
        query: &Query,
        after_row: impl Fn(usize),
    ) -> Vec<Result<Vec<u8>, String>> {
        self.run(
            state,
            query,
            &Hint::Natural(ScanDirection::Forward),
            after_row,
        )
    }

    /// Suspends the cursor, and checks that no thread and no memory remain.
    pub fn suspend(&self) {
        for scan in self.scans.lock().iter().filter_map(Weak::upgrade) {
            scan.suspend();
        }
        let threads = std::mem::take(&mut *self.workers.threads.lock());
        threads.into_iter().for_each(|it| it.join().unwrap());
        assert!(
            self.pool.held_bytes() < 1 << 20,
            "buffers of ranges are still reserved"
        );
    }
}
