//! The kill flag, deadline and execution statistics of a running operation.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use bson::Document;
use parking_lot::Mutex;
use query::{
    CostlyStep, Interrupt, InterruptReason, Owner, PlanSummary, ReadSource, Suspend, Workers,
};
use tokio::sync::Notify;

use crate::{Runtime, hand_off};

/// The control block of one operation or cursor, shared with the [`Interrupt`] that its query
/// checks. Only one thread runs the query at a time, so the counters need no atomic addition.
#[derive(Debug)]
pub struct Control {
    pub(super) runtime: Runtime,
    started: Instant,
    /// The deadline in milliseconds after `started`; `u64::MAX` if there is none.
    deadline_ms: AtomicU64,
    killed: AtomicBool,
    /// Wakes the tasks that wait in `Control::killed`.
    kill_notice: Notify,
    plan: Mutex<Option<PlanSummary>>,
    source: Mutex<Option<ReadSource>>,
    scans: Mutex<Vec<Weak<dyn Suspend>>>,
    keys: AtomicU64,
    documents: AtomicU64,
    returned: AtomicU64,
    steps: [AtomicU64; CostlyStep::COUNT],
    /// Whether the operation is waiting for changes by other operations.
    waits: AtomicBool,
    /// The total time spent waiting for changes by other operations.
    waited_micros: AtomicU64,
    /// The command that opened the cursor, if profiling was enabled for its database then.
    origin: OnceLock<Box<Document>>,
    shape: Mutex<Option<(u64, [u64; 4])>>,
}

impl Control {
    /// A control without a time limit.
    pub fn new(runtime: Runtime) -> Arc<Self> {
        Arc::new(Control {
            started: runtime.now(),
            runtime,
            deadline_ms: AtomicU64::new(u64::MAX),
            killed: AtomicBool::new(false),
            kill_notice: Notify::new(),
            plan: Mutex::new(None),
            source: Mutex::new(None),
            scans: Mutex::default(),
            keys: AtomicU64::new(0),
            documents: AtomicU64::new(0),
            returned: AtomicU64::new(0),
            steps: Default::default(),
            waits: AtomicBool::new(false),
            waited_micros: AtomicU64::new(0),
            origin: OnceLock::new(),
            shape: Mutex::new(None),
        })
    }

    /// Sets the time limit for the next execution.
    pub fn limit(&self, remaining: Option<Duration>) {
        let deadline = remaining.map_or(u64::MAX, |remaining| {
            u64::try_from((self.runtime.since(self.started) + remaining).as_millis())
                .unwrap_or(u64::MAX)
        });
        self.deadline_ms.store(deadline, Ordering::Relaxed);
    }

    /// Resets the counters for the next batch of a cursor.
    pub fn count_anew(&self) {
        let counters = [
            &self.keys,
            &self.documents,
            &self.returned,
            &self.waited_micros,
        ];
        for counter in counters.into_iter().chain(&self.steps) {
            counter.store(0, Ordering::Relaxed);
        }
    }

    /// Resets the control for reuse, after the previous operation has ended.
    pub fn serve_anew(&self) {
        self.count_anew();
        self.killed.store(false, Ordering::Relaxed);
        *self.plan.lock() = None;
        *self.source.lock() = None;
    }

    /// Suspends all open scans and returns the bytes that they still hold.
    pub fn suspend_scans(&self) -> usize {
        let scans = self.scans.lock();
        scans
            .iter()
            .filter_map(Weak::upgrade)
            .map(|scan| scan.suspend())
            .sum()
    }

    /// Kills the operation, and wakes it if it is waiting.
    pub fn kill(&self) {
        self.killed.store(true, Ordering::Relaxed);
        self.kill_notice.notify_waiters();
    }

    /// Waits until the operation is killed.
    pub async fn killed(&self) {
        let mut notice = pin!(self.kill_notice.notified());
        notice.as_mut().enable();
        if !self.killed.load(Ordering::Relaxed) {
            notice.await;
        }
    }

    /// Counts a returned row.
    pub fn give(&self) {
        add(&self.returned, 1);
    }

    /// Awaits `work`, which waits for changes by other operations, and counts its duration as wait
    /// time rather than execution time.
    pub async fn wait<T>(&self, work: impl Future<Output = T>) -> T {
        let began = self.runtime.now();
        self.waits.store(true, Ordering::Relaxed);
        let done = work.await;
        self.waits.store(false, Ordering::Relaxed);
        let micros = u64::try_from(self.runtime.since(began).as_micros()).unwrap_or(u64::MAX);
        add(&self.waited_micros, micros);
        done
    }

    /// Whether the operation is waiting for changes by other operations.
    pub fn waits(&self) -> bool {
        self.waits.load(Ordering::Relaxed)
    }

    /// The total time spent waiting for changes by other operations.
    pub fn waited(&self) -> Duration {
        Duration::from_micros(self.waited_micros.load(Ordering::Relaxed))
    }

    /// Returns the handle through which a query checks for a kill or an expired deadline.
    pub fn interrupt(self: &Arc<Self>) -> Interrupt {
        Interrupt::of(self.clone())
    }

    /// The plan that the query chose.
    pub fn plan(&self) -> Option<PlanSummary> {
        self.plan.lock().clone()
    }

    /// The source of a cursor's remaining rows; `None` when there is nothing left to read.
    pub fn source(&self) -> Option<ReadSource> {
        self.source.lock().clone()
    }

    /// Records the command that opened the cursor.
    pub fn remember_origin(&self, command: Document) {
        // A cursor is opened only once, so the cell is still empty.
        let _ = self.origin.set(Box::new(command));
    }

    /// The command that opened the cursor, if it was recorded.
    pub fn origin(&self) -> Option<&Document> {
        self.origin.get().map(|command| &**command)
    }

    /// Records the hash of a cursor's query shape, and the work of its batches so far.
    pub fn remember_shape(&self, hash: u64, work: [u64; 4]) {
        *self.shape.lock() = Some((hash, work));
    }

    /// See [`Control::remember_shape`].
    pub fn shape(&self) -> Option<(u64, [u64; 4])> {
        *self.shape.lock()
    }

    /// The numbers of index keys and documents examined.
    pub fn examined(&self) -> (u64, u64) {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        (read(&self.keys), read(&self.documents))
    }

    /// How often each [`CostlyStep`] was taken for this batch.
    pub fn steps(&self) -> [u64; CostlyStep::COUNT] {
        self.steps.each_ref().map(|it| it.load(Ordering::Relaxed))
    }

    /// The number of rows returned in this batch.
    pub fn returned(&self) -> u64 {
        self.returned.load(Ordering::Relaxed)
    }
}

impl Owner for Control {
    fn reason(&self) -> Option<InterruptReason> {
        hand_off::checkpoint();
        if self.killed.load(Ordering::Relaxed) {
            return Some(InterruptReason::Killed);
        }
        let deadline = self.deadline_ms.load(Ordering::Relaxed);
        let passed =
            deadline != u64::MAX && self.runtime.since(self.started).as_millis() as u64 >= deadline;
        passed.then_some(InterruptReason::TimeLimit)
    }

    fn planned(&self, plan: &dyn Fn() -> PlanSummary) {
        self.plan.lock().get_or_insert_with(plan);
    }

    fn takes(&self, step: CostlyStep) {
        add(&self.steps[step as usize], 1);
    }

    fn reads_from(&self, source: Option<ReadSource>) {
        *self.source.lock() = source;
    }

    fn opened(&self, scan: Weak<dyn Suspend>) {
        let mut scans = self.scans.lock();
        scans.retain(|scan| scan.strong_count() > 0);
        scans.push(scan);
    }

    fn requires_indexes(&self) -> bool {
        self.runtime.requires_indexes()
    }

    fn workers(&self) -> Option<Arc<dyn Workers>> {
        self.runtime.workers()
    }

    fn examined(&self, keys: u64, documents: u64) {
        add(&self.keys, keys);
        add(&self.documents, documents);
    }
}

fn add(counter: &AtomicU64, amount: u64) {
    counter.store(counter.load(Ordering::Relaxed) + amount, Ordering::Relaxed);
}
