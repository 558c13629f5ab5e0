//! Drives the connections: a few threads, each with a single-threaded runtime and many tasks.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use tokio::task::LocalSet;

use super::super::CliError;
use super::connection::{Link, Primary};
use super::live::{self, LiveView};
use super::pace::{Pace, counts_from};
use super::prepared::{self, PreparedMessage, Random};
use super::timeline::{Point, Recorder, Timeline};
use super::transfer::{self, Transfer};
use super::{BenchArgs, RunLength, Workload};
use crate::client::{Access, ClientError};

/// Latencies are kept to three digits, from 1 µs to 10 minutes.
pub(super) const LATENCY_US_MAX: u64 = 600_000_000;
const LATENCY_DIGITS: u8 = 3;
/// An operation that cannot be done within this time ends the run.
const PATIENCE: Duration = Duration::from_secs(60);
/// Before an operation is repeated.
const REPEAT_PAUSE: Duration = Duration::from_millis(5);

/// What was measured.
pub(super) struct Outcome {
    pub elapsed: Duration,
    pub operations: u64,
    pub documents: u64,
    /// Repetitions after lost connections and changes of the primary.
    pub retries: u64,
    pub latency_us: Histogram<u64>,
    pub beside: Beside,
    /// Events that all watchers were told, warming up included.
    pub events_told: u64,
    /// Second by second.
    pub points: Vec<Point>,
    pub whole: Whole,
}

/// What the transaction workload measures beside its transactions.
pub(super) struct Beside {
    /// Latencies of updates outside transactions, of which each connection makes one after each
    /// transaction.
    pub update_us: Histogram<u64>,
    /// Transactions that were begun anew, because others got in their way.
    pub run_again: u64,
}

impl Beside {
    fn empty() -> Beside {
        Beside {
            update_us: histogram(),
            run_again: 0,
        }
    }

    fn add(&mut self, other: &Beside) {
        self.update_us
            .add(&other.update_us)
            .expect("histograms of the same shape");
        self.run_again += other.run_again;
    }
}

/// The whole load, warming up included: what the members' counters count, too.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Whole {
    pub elapsed: Duration,
    pub operations: u64,
    /// Operations that write.
    pub writes: u64,
    /// Documents inserted.
    pub inserted: u64,
    /// Bytes of the documents that were inserted or changed.
    pub user_bytes: u64,
}

impl Outcome {
    pub fn empty() -> Outcome {
        Outcome {
            elapsed: Duration::ZERO,
            operations: 0,
            documents: 0,
            retries: 0,
            latency_us: histogram(),
            beside: Beside::empty(),
            events_told: 0,
            points: Vec::new(),
            whole: Whole::default(),
        }
    }
}

/// What all threads share.
struct LoadState {
    args: BenchArgs,
    access: Access,
    pace: Pace,
    timeline: Arc<Timeline>,
    /// Operations that have ended, warming up included.
    ended: AtomicU64,
    next_id: AtomicI64,
    /// Operations still to do, when they are counted.
    operations_left: AtomicU64,
    failed: AtomicBool,
    measure_from: Instant,
    until: Option<Instant>,
}

/// What the tasks of one thread add up.
struct Tally {
    latency_us: Histogram<u64>,
    beside: Beside,
    seconds: Recorder,
    whole: Whole,
    documents: u64,
    retries: u64,
    last_end: Instant,
    failure: Option<ClientError>,
}

/// Runs the load against the primary at `address`.
pub(super) fn run(args: &BenchArgs, access: &Access, address: String) -> Result<Outcome, CliError> {
    let measured = args.measured();
    let begin = Instant::now();
    // There are only so many documents to delete: all of them are measured.
    let warmup = match args.workload {
        Workload::BulkDelete => 0.0,
        _ => args.warmup,
    };
    let measure_from = begin + Duration::from_secs_f64(warmup);
    let threads = u32::from(args.threads).min(args.concurrency);
    let shared = Arc::new(LoadState {
        args: args.clone(),
        access: access.clone(),
        pace: Pace::new(begin, args.rate),
        timeline: Arc::new(Timeline::new(threads as usize)),
        ended: AtomicU64::new(0),
        next_id: AtomicI64::new(0),
        operations_left: AtomicU64::new(match measured {
            RunLength::Operations(count) => count,
            RunLength::For(_) => u64::MAX,
        }),
        failed: AtomicBool::new(false),
        measure_from,
        until: match measured {
            RunLength::For(duration) => Some(measure_from + duration),
            RunLength::Operations(_) => None,
        },
    });
    let mut running = Vec::new();
    for thread in 0..threads {
        let tasks = (thread..args.concurrency)
            .step_by(threads as usize)
            .collect::<Vec<u32>>();
        let (shared, address) = (Arc::clone(&shared), address.clone());
        running.push(std::thread::spawn(move || {
            run_thread(&shared, address, (thread, &tasks))
        }));
    }
    live::show(&LiveView {
        quiet: !args.watched(),
        measured,
        timeline: &shared.timeline,
        ended: &shared.ended,
        running: &|| running.iter().any(|thread| !thread.is_finished()),
    });
    let mut outcome = Outcome::empty();
    for thread in running {
        let tally = thread
            .join()
            .map_err(|_| CliError::Failed("a worker thread panicked".to_owned()))??;
        if let Some(failure) = tally.failure {
            return Err(failure.into());
        }
        outcome
            .latency_us
            .add(&tally.latency_us)
            .expect("histograms of the same shape");
        outcome.beside.add(&tally.beside);
        outcome.documents += tally.documents;
        outcome.retries += tally.retries;
        outcome.whole.operations += tally.whole.operations;
        outcome.whole.writes += tally.whole.writes;
        outcome.whole.inserted += tally.whole.inserted;
        outcome.whole.user_bytes += tally.whole.user_bytes;
        outcome.elapsed = outcome
            .elapsed
            .max(tally.last_end.saturating_duration_since(measure_from));
    }
    outcome.whole.elapsed = begin.elapsed();
    outcome.points = shared.timeline.points();
    outcome.operations = outcome.latency_us.len();
    Ok(outcome)
}

fn run_thread(
    shared: &Arc<LoadState>,
    address: String,
    (thread, tasks): (u32, &[u32]),
) -> Result<Tally, CliError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .max_blocking_threads(1)
        .build()
        .map_err(|error| CliError::Failed(format!("cannot start: {error}")))?;
    let tally = Rc::new(RefCell::new(Tally {
        latency_us: histogram(),
        beside: Beside::empty(),
        seconds: shared.timeline.recorder(thread as usize),
        whole: Whole::default(),
        documents: 0,
        retries: 0,
        last_end: Instant::now(),
        failure: None,
    }));
    let local = LocalSet::new();
    let primary = Primary::new(shared.access.clone(), address);
    for task in tasks {
        let worker = Worker {
            shared: Arc::clone(shared),
            primary: Rc::clone(&primary),
            tally: Rc::clone(&tally),
            random: Random::new(u64::from(*task) + 1),
            number: 0,
        };
        local.spawn_local(worker.run());
    }
    runtime.block_on(local);
    let tally = Rc::try_unwrap(tally)
        .map_err(|_| CliError::Failed("a worker task did not finish".to_owned()))?;
    Ok(tally.into_inner())
}

/// One connection's loop.
struct Worker {
    shared: Arc<LoadState>,
    primary: Rc<Primary>,
    tally: Rc<RefCell<Tally>>,
    random: Random,
    /// Of the last write or transaction of the connection's session.
    number: i64,
}

impl Worker {
    async fn run(mut self) {
        if let Err(failure) = self.work().await {
            self.shared.failed.store(true, Ordering::Relaxed);
            self.tally.borrow_mut().failure.get_or_insert(failure);
        }
    }

    async fn work(&mut self) -> Result<(), ClientError> {
        let args = &self.shared.args;
        let session = prepared::session();
        let mut messages = prepared::messages(args, &session);
        let mut transfer =
            (args.workload == Workload::Transaction).then(|| Transfer::new(args, &session));
        let mut link = Link::open(&self.primary).await?;
        loop {
            if let Some(transfer) = &mut transfer {
                let Some(started) = self.next().await else {
                    return Ok(());
                };
                self.transfer(transfer, &mut link, started).await?;
            }
            for message in &mut messages {
                let Some(started) = self.next().await else {
                    return Ok(());
                };
                self.once(message, &mut link, started).await?;
            }
        }
    }

    /// Waits until the next operation is due, and returns from when its latency counts; `None` if
    /// there is none.
    async fn next(&mut self) -> Option<Instant> {
        let due = self.shared.pace.claim();
        // Nothing is begun that would be due when all is over.
        if !self.goes_on(due.unwrap_or_else(Instant::now)) {
            return None;
        }
        if let Some(due) = due {
            tokio::time::sleep_until(due.into()).await;
        }
        Some(counts_from(due, Instant::now()))
    }

    /// Claims the next operation, if there is one.
    fn goes_on(&self, now: Instant) -> bool {
        if self.shared.failed.load(Ordering::Relaxed)
            || self.shared.until.is_some_and(|until| now >= until)
        {
            return false;
        }
        // While warming up nothing is counted.
        self.shared.until.is_some()
            || now < self.shared.measure_from
            || self
                .shared
                .operations_left
                .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| {
                    left.checked_sub(1)
                })
                .is_ok()
    }

    async fn once(
        &mut self,
        message: &mut PreparedMessage,
        link: &mut Link,
        started: Instant,
    ) -> Result<(), ClientError> {
        self.number += 1;
        let first_id = self.first_id(message.ids());
        message.fill(self.request_id(), self.number, first_id);
        self.deliver(message, link, started).await?;
        let documents = message.ids();
        let is_beside = self.shared.args.workload == Workload::Transaction;
        self.record(started, documents, message.writes(), is_beside);
        Ok(())
    }

    /// Sends a message, over and over until it is answered.
    async fn deliver(
        &self,
        message: &PreparedMessage,
        link: &mut Link,
        started: Instant,
    ) -> Result<(), ClientError> {
        loop {
            match link.exchange(message.bytes()).await {
                Err(error) if error.is_retryable() && started.elapsed() < PATIENCE => {
                    self.tally.borrow_mut().retries += 1;
                    tokio::time::sleep(REPEAT_PAUSE).await;
                }
                done => return done,
            }
        }
    }

    /// One transfer, run again until it is committed.
    async fn transfer(
        &mut self,
        transfer: &mut Transfer,
        link: &mut Link,
        started: Instant,
    ) -> Result<(), ClientError> {
        let accounts = transfer::accounts(&mut self.random, self.shared.args.documents);
        loop {
            self.number += 1;
            match self.try_transfer(transfer, accounts, link, started).await {
                Ok(()) => break,
                Err(error) if !error.is_transient() || started.elapsed() >= PATIENCE => {
                    return Err(error);
                }
                Err(error) if error.is_retryable() => {
                    self.tally.borrow_mut().retries += 1;
                    tokio::time::sleep(REPEAT_PAUSE).await;
                }
                Err(_) if started < self.shared.measure_from => {}
                Err(_) => self.tally.borrow_mut().beside.run_again += 1,
            }
        }
        self.record(started, accounts.len(), true, false);
        Ok(())
    }

    async fn try_transfer(
        &self,
        transfer: &mut Transfer,
        accounts: [i64; 2],
        link: &mut Link,
        started: Instant,
    ) -> Result<(), ClientError> {
        for (statement, account) in transfer.statements.iter_mut().zip(accounts) {
            link.exchange(statement.fill(self.request_id(), self.number, account))
                .await?;
        }
        let commit = &mut transfer.commit;
        commit.fill(self.request_id(), self.number, 0);
        self.deliver(commit, link, started).await
    }

    /// Request ids only need to differ from one operation to the next.
    fn request_id(&self) -> i32 {
        (self.number & 0x3fff_ffff) as i32
    }

    /// Counts an operation that has ended; one beside those that are measured with its own kind.
    fn record(&self, started: Instant, documents: usize, writes: bool, is_beside: bool) {
        self.shared.ended.fetch_add(1, Ordering::Relaxed);
        let mut tally = self.tally.borrow_mut();
        tally.whole.operations += 1;
        if writes {
            tally.whole.writes += 1;
            tally.whole.user_bytes += documents as u64 * u64::from(self.shared.args.document_bytes);
            if !self.shared.args.workload.needs_documents() {
                tally.whole.inserted += documents as u64;
            }
        }
        if started < self.shared.measure_from {
            return;
        }
        let ended = Instant::now();
        let latency_us = u64::try_from((ended - started).as_micros()).unwrap_or(LATENCY_US_MAX);
        tally.last_end = ended;
        if is_beside {
            tally.beside.update_us.saturating_record(latency_us);
            return;
        }
        let second = (ended - self.shared.measure_from).as_secs();
        tally.seconds.record(second, latency_us);
        tally.latency_us.saturating_record(latency_us);
        tally.documents += documents as u64;
    }

    fn first_id(&mut self, count: usize) -> i64 {
        if !self.shared.args.workload.takes_new_ids() {
            let documents = u64::from(self.shared.args.documents) + 1 - count as u64;
            return i64::try_from(self.random.below(documents)).unwrap_or(0);
        }
        self.shared
            .next_id
            .fetch_add(count as i64, Ordering::Relaxed)
    }
}

fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_US_MAX, LATENCY_DIGITS).expect("fixed bounds")
}
