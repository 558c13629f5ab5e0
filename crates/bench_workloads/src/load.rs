//! The clients of `bench` and the statistics that they record.

use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bson::RawDocument;
use client::nonblocking::{Link, Primary};
use client::{Access, ClientError};
use hdrhistogram::Histogram;
use load_generator::{Client, Connector, Pace, Plan, RunError, Template};
use splitmix::Random;

use super::BenchError;
use super::live::{self, LiveView};
use super::prepared;
use super::timeline::{Point, Recorder, Timeline};
use super::transfer::{self, Transfer};
use super::{BenchArgs, Workload};

/// Latencies are recorded with three significant digits, from 1 µs to 10 minutes.
pub(super) const LATENCY_US_MAX: u64 = 600_000_000;
const LATENCY_DIGITS: u8 = 3;
/// How long an operation is retried before its error aborts the run.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// Delay before retrying after a connection error or a failover. A conflict is retried at once.
const RETRY_DELAY: Duration = Duration::from_millis(5);
/// Delay before retrying an operation that an overloaded server has rejected.
const OVERLOAD_DELAY: Duration = Duration::from_millis(100);

/// The results of a run.
pub(super) struct Outcome {
    pub elapsed: Duration,
    pub operations: u64,
    pub documents: u64,
    /// Retries after connection errors, failovers and overload.
    pub retries: u64,
    pub latency_us: Histogram<u64>,
    pub beside: Beside,
    /// Change events received by all watchers, including warm-up.
    pub events_told: u64,
    /// The time series of throughput and latency, with one point per second.
    pub points: Vec<Point>,
    pub whole: Whole,
}

/// Additional measurements of the transaction workload.
pub(super) struct Beside {
    /// Latencies of the non-transactional update that each connection sends after each transaction,
    /// as a baseline.
    pub update_us: Histogram<u64>,
    /// Transactions retried after a conflict.
    pub run_again: u64,
}

/// Totals including warm-up, for comparison with the members' counters.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Whole {
    pub elapsed: Duration,
    pub operations: u64,
    /// The number of write operations.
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
            beside: Beside {
                update_us: histogram(),
                run_again: 0,
            },
            events_told: 0,
            points: Vec::new(),
            whole: Whole::default(),
        }
    }

    /// Merges another thread's results into `self`.
    fn add(&mut self, other: &Outcome) {
        const SAME: &str = "histograms of the same shape";
        self.latency_us.add(&other.latency_us).expect(SAME);
        let updates = &other.beside.update_us;
        self.beside.update_us.add(updates).expect(SAME);
        self.beside.run_again += other.beside.run_again;
        self.documents += other.documents;
        self.retries += other.retries;
        self.whole.operations += other.whole.operations;
        self.whole.writes += other.whole.writes;
        self.whole.inserted += other.whole.inserted;
        self.whole.user_bytes += other.whole.user_bytes;
        self.elapsed = self.elapsed.max(other.elapsed);
    }
}

/// State shared by all threads.
struct Shared {
    args: BenchArgs,
    /// Completed operations, including warm-up.
    ended: AtomicU64,
    next_id: AtomicI64,
}

/// Runs the load against the primary at `address`.
pub(super) fn run(
    args: &BenchArgs,
    access: &Access,
    address: String,
) -> Result<Outcome, BenchError> {
    let begin = Instant::now();
    let plan = Plan {
        clients: args.concurrency as usize,
        threads: usize::from(args.threads).min(args.concurrency as usize),
        // `bulkDelete` gets no warm-up, which would use up the documents to be deleted.
        warm_up: match args.workload {
            Workload::BulkDelete => Duration::ZERO,
            _ => Duration::from_secs_f64(args.warmup),
        },
        limit: args.measured(),
        pace: args.rate.map_or(Pace::ClosedLoop, Pace::Rate),
        drain_timeout: None,
    };
    let timeline = Arc::new(Timeline::new(plan.threads));
    let shared = Arc::new(Shared {
        args: args.clone(),
        ended: AtomicU64::new(0),
        next_id: AtomicI64::new(0),
    });
    let tallies = load_generator::run(
        &Workers {
            shared: &shared,
            access,
            address,
        },
        plan,
        |thread, schedule| Tally {
            shared: Arc::clone(&shared),
            measure_from: schedule.measure_from,
            seconds: timeline.recorder(thread),
            outcome: Outcome::empty(),
        },
        |_, running| {
            live::show(&LiveView {
                quiet: !args.watched(),
                measured: plan.limit,
                timeline: &timeline,
                ended: &shared.ended,
                running,
            });
        },
    )?;
    let mut outcome = Outcome::empty();
    // Iterate by value: dropping a tally submits its last histogram to the timeline.
    for tally in tallies {
        outcome.add(&tally.outcome);
    }
    outcome.whole.elapsed = begin.elapsed();
    outcome.points = timeline.points();
    outcome.operations = outcome.latency_us.len();
    Ok(outcome)
}

impl From<RunError> for BenchError {
    fn from(error: RunError) -> BenchError {
        BenchError::Failed(error.to_string())
    }
}

/// A successful operation.
#[derive(Default)]
struct Completed {
    documents: u64,
    writes: bool,
    /// Whether this is the baseline update that follows a transaction, which is measured
    /// separately.
    is_beside: bool,
    retries: u64,
    run_again: u64,
}

/// Statistics of one thread's connections.
struct Tally {
    shared: Arc<Shared>,
    measure_from: Instant,
    seconds: Recorder,
    outcome: Outcome,
}

impl load_generator::Recorder<Completed> for Tally {
    fn record(&mut self, started: Instant, ended: Instant, done: Completed) {
        let (args, outcome) = (&self.shared.args, &mut self.outcome);
        self.shared.ended.fetch_add(1, Ordering::Relaxed);
        outcome.retries += done.retries;
        outcome.whole.operations += 1;
        if done.writes {
            outcome.whole.writes += 1;
            outcome.whole.user_bytes += done.documents * u64::from(args.document_bytes);
            if !args.workload.needs_documents() {
                outcome.whole.inserted += done.documents;
            }
        }
        if started < self.measure_from {
            return;
        }
        let latency_us = u64::try_from((ended - started).as_micros()).unwrap_or(LATENCY_US_MAX);
        outcome.elapsed = ended - self.measure_from;
        outcome.beside.run_again += done.run_again;
        if done.is_beside {
            outcome.beside.update_us.saturating_record(latency_us);
            return;
        }
        self.seconds.record(outcome.elapsed.as_secs(), latency_us);
        outcome.latency_us.saturating_record(latency_us);
        outcome.documents += done.documents;
    }
}

struct Workers<'a> {
    shared: &'a Arc<Shared>,
    access: &'a Access,
    address: String,
}

impl Connector for Workers<'_> {
    type Client = Worker;

    async fn connect(&self, clients: Range<usize>, _: usize) -> Result<Vec<Worker>, BenchError> {
        let args = &self.shared.args;
        let primary = Primary::new(self.access.clone(), self.address.clone());
        let open = |client| {
            (
                client,
                tokio::task::spawn_local(Link::open(Rc::clone(&primary))),
            )
        };
        let mut workers = Vec::new();
        for (client, link) in clients.map(open).collect::<Vec<_>>() {
            let session = load_generator::new_session();
            workers.push(Worker {
                link: link.await.map_err(|_| RunError::Panic)??,
                shared: Arc::clone(self.shared),
                messages: prepared::messages(args, &session),
                transfer: (args.workload == Workload::Transaction)
                    .then(|| Transfer::new(args, &session)),
                random: Random::new(client as u64 + 1),
                step: 0,
                number: 0,
            });
        }
        Ok(workers)
    }
}

/// One benchmark client. It cycles through its operations: the `transfer` transaction, if any, and
/// then each of `messages`.
struct Worker {
    shared: Arc<Shared>,
    link: Link,
    transfer: Option<Transfer>,
    messages: Vec<Template>,
    random: Random,
    step: usize,
    /// The `txnNumber` of the session's last write or transaction.
    number: i64,
}

impl Client for Worker {
    type Output = Completed;
    type Error = BenchError;

    async fn operate(&mut self, started: Instant) -> Result<Completed, BenchError> {
        let transfers = usize::from(self.transfer.is_some());
        let step = self.step;
        self.step = (step + 1) % (transfers + self.messages.len());
        Ok(match step.checked_sub(transfers) {
            Some(which) => self.once(which, started).await?,
            None => self.transfer(started).await?,
        })
    }
}

impl Worker {
    async fn once(&mut self, which: usize, started: Instant) -> Result<Completed, ClientError> {
        self.number += 1;
        let first_id = self.first_id(self.messages[which].ids());
        let message = &mut self.messages[which];
        let mut done = Completed {
            documents: message.ids() as u64,
            writes: message.writes(),
            is_beside: self.transfer.is_some(),
            ..Completed::default()
        };
        let message = prepared::fill(message, self.number, first_id);
        deliver(&mut self.link, message, started, &mut done).await?;
        Ok(done)
    }

    /// Runs one transfer, retrying until it commits.
    async fn transfer(&mut self, started: Instant) -> Result<Completed, ClientError> {
        let transfer = self.transfer.as_mut().expect("the caller checked");
        let accounts = transfer::accounts(&mut self.random, self.shared.args.documents);
        let mut done = Completed {
            documents: accounts.len() as u64,
            writes: true,
            ..Completed::default()
        };
        loop {
            self.number += 1;
            let attempt = async {
                for (statement, account) in transfer.statements.iter_mut().zip(accounts) {
                    let statement = prepared::fill(statement, self.number, account);
                    self.link.exchange(statement, check_reply).await?;
                }
                let commit = prepared::fill(&mut transfer.commit, self.number, 0);
                deliver(&mut self.link, commit, started, &mut done).await
            };
            match attempt.await {
                Ok(()) => return Ok(done),
                Err(error) if !error.is_transient() || started.elapsed() >= RETRY_TIMEOUT => {
                    return Err(error);
                }
                Err(error) if error.is_retryable() || error.is_overload() => {
                    done.retries += 1;
                    tokio::time::sleep(retry_delay(&error)).await;
                }
                Err(_) => done.run_again += 1,
            }
        }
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

/// Sends a message, retrying on retryable errors for up to `RETRY_TIMEOUT`.
async fn deliver(
    link: &mut Link,
    message: &[u8],
    started: Instant,
    done: &mut Completed,
) -> Result<(), ClientError> {
    loop {
        match link.exchange(message, check_reply).await {
            Err(error) if error.is_retryable() && started.elapsed() < RETRY_TIMEOUT => {
                done.retries += 1;
                tokio::time::sleep(retry_delay(&error)).await;
            }
            decided => return decided,
        }
    }
}

fn retry_delay(error: &ClientError) -> Duration {
    if error.is_overload() {
        OVERLOAD_DELAY
    } else {
        RETRY_DELAY
    }
}

/// Fails if the reply has write errors, or if a read found no document.
fn check_reply(reply: &RawDocument) -> Result<(), String> {
    if let Ok(errors) = reply.get_array("writeErrors") {
        return Err(format!("write failed: {errors:?}"));
    }
    let cursor = reply.get_document("cursor");
    let batch = cursor.and_then(|cursor| cursor.get_array("firstBatch"));
    match batch.is_ok_and(|batch| batch.is_empty()) {
        true => Err("a read did not find its document".to_owned()),
        false => Ok(()),
    }
}

fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_US_MAX, LATENCY_DIGITS).expect("fixed bounds")
}
