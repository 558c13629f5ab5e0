//! `cstore bench`: throughput and latency of one kind of operation, with many connections on few
//! threads.
//!
//! The client must use little CPU because it shares the machine with the server: messages are built
//! once and patched in place, replies are not deserialized, and latencies go into one histogram per
//! thread and second. Writes carry a session and a `txnNumber`, as in drivers, so an operation
//! retried after a failover is applied and counted once.
#![forbid(unsafe_code)]

mod background_load;
mod cpu_time;
mod live;
mod load;
mod plot;
mod prepared;
mod report;
mod server;
mod storage;
mod timeline;
mod transfer;

use std::path::{Path, PathBuf};
use std::time::Duration;

use bson::raw::cstr;
use bson::{RawDocumentBuf, rawdoc};
use client::{Access, Client, ClientError};
use load_generator::Limit;

use background_load::{OpenTransactions, Watchers};
use storage::{Cost, Counters};
use transfer::Level;

/// Documents per batch when loading the collection for reads and updates.
const LOAD_BATCH: u32 = 1000;
/// The size of the documents in one command, which must fit in a message.
const BATCH_BYTES_MAX: u32 = 40_000_000;
/// The lowest rate. At far lower ones, the start time of an operation would overflow.
const RATE_MIN: f64 = 1e-9;

/// The reason that a run failed.
#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    /// A connection or a command failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A self-contained message.
    #[error("{0}")]
    Failed(String),
}

/// The flags of `bench`, without the connection flags.
#[derive(clap::Args, Clone, Debug)]
pub struct BenchArgs {
    /// Operation that each connection repeats
    #[arg(long, value_enum, default_value_t = Workload::Insert)]
    workload: Workload,
    /// Number of connections, each with one operation in flight
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    concurrency: u32,
    /// Duration of the measurement [default: 10, unless --operations is given]
    #[arg(long, value_name = "SECONDS")]
    duration: Option<f64>,
    /// Number of operations to measure
    #[arg(long, value_name = "N", conflicts_with = "duration")]
    operations: Option<u64>,
    /// Warm-up time before the measurement starts
    #[arg(long, value_name = "SECONDS", default_value_t = 1.0)]
    warmup: f64,
    /// Document size
    #[arg(long, value_name = "BYTES", default_value_t = 256, value_parser = clap::value_parser!(u32).range(64..=16_000_000))]
    document_bytes: u32,
    /// Documents per operation (insertMany and bulk workloads)
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    batch: u32,
    /// Field that the bulk workloads filter on; a field other than _id gets a unique index
    #[arg(long, value_name = "FIELD", default_value = "_id", value_parser = ["_id", "k"])]
    by: String,
    /// Number of documents to preload (all workloads except the inserts and bulkUpsert)
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    documents: u32,
    /// Read concern of the read and mixed workloads [default: the server's, which is linearizable
    /// for Collection Store and local for MongoDB]
    #[arg(long, value_name = "LEVEL", value_parser = ["local", "majority", "linearizable"])]
    read_concern: Option<String>,
    /// Isolation level of the transaction workload
    #[arg(long, value_enum, default_value_t = Level::Snapshot)]
    level: Level,
    /// Number of change streams that watch the collection during the run
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=10_000))]
    watchers: u32,
    /// Number of transactions held open during the run, each with one uncommitted write
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=1_000))]
    open_transactions: u32,
    /// Number of client threads
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=64))]
    threads: u8,
    /// Database name
    #[arg(long, default_value = "bench")]
    db: String,
    /// Collection name; the collection is dropped before the run
    #[arg(long, default_value = "bench")]
    collection: String,
    /// Start operations at this fixed rate per second (open loop); latency is measured from each
    /// operation's scheduled start
    #[arg(long, value_name = "PER_SECOND", value_parser = positive)]
    rate: Option<f64>,
    /// Write an SVG plot of latency and throughput over time
    #[arg(long, value_name = "FILE.svg")]
    plot: Option<PathBuf>,
    /// Write the result and its per-second series as JSON, to a file or standard output
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = "-")]
    json: Option<PathBuf>,
}

fn positive(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(number) if number.is_finite() && number > 0.0 => Ok(number.max(RATE_MIN)),
        _ => Err("expected a number greater than 0".to_owned()),
    }
}

/// The kind of operation to benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Workload {
    /// Insert one document
    Insert,
    /// Insert a batch of documents
    #[value(name = "insertMany", alias = "insert-many")]
    InsertMany,
    /// Find one document by _id
    Read,
    /// Increment a counter in one document
    Update,
    /// Half reads, half updates
    Mixed,
    /// Transfer one unit between two documents in a transaction, followed by a single update for
    /// comparison
    Transaction,
    /// Increment a counter in a batch of documents (unordered, one statement per document)
    #[value(name = "bulkUpdate")]
    BulkUpdate,
    /// Upsert a batch of new documents (unordered, one statement per document)
    #[value(name = "bulkUpsert")]
    BulkUpsert,
    /// Delete all --documents in batches (one statement per document)
    #[value(name = "bulkDelete")]
    BulkDelete,
}

impl Workload {
    fn needs_documents(self) -> bool {
        use Workload::{BulkDelete, BulkUpdate, Mixed, Read, Transaction, Update};
        matches!(
            self,
            Read | Update | Mixed | Transaction | BulkUpdate | BulkDelete
        )
    }

    /// Whether each operation uses `_id`s that no other operation uses.
    fn takes_new_ids(self) -> bool {
        !self.needs_documents() || self == Workload::BulkDelete
    }

    /// Documents per operation.
    fn batch(self, args: &BenchArgs) -> u32 {
        use Workload::{BulkDelete, BulkUpdate, BulkUpsert, InsertMany};
        match self {
            InsertMany | BulkUpdate | BulkUpsert | BulkDelete => args.batch,
            Workload::Transaction => 2,
            Workload::Insert | Workload::Read | Workload::Update | Workload::Mixed => 1,
        }
    }

    /// The name used on the command line.
    fn name(self) -> String {
        use clap::ValueEnum;
        self.to_possible_value()
            .map_or_else(String::new, |value| value.get_name().to_owned())
    }
}

/// Runs the workload and returns the report for standard output. `connect` may prompt for a
/// password, so it is called only if the flags are valid.
pub fn run(
    args: &BenchArgs,
    connect: &dyn Fn() -> Result<Access, String>,
) -> Result<String, BenchError> {
    if args
        .duration
        .is_some_and(|seconds| !(f64::MIN_POSITIVE..1e18).contains(&seconds))
        || !(0.0..1e6).contains(&args.warmup)
    {
        return Err(BenchError::Failed(
            "--duration and --warmup must be positive numbers of seconds".to_owned(),
        ));
    }
    if u64::from(args.workload.batch(args)) * u64::from(args.document_bytes)
        > u64::from(BATCH_BYTES_MAX)
    {
        return Err(BenchError::Failed(
            "the batch exceeds the 40 MB limit; lower --batch or --document-bytes".to_owned(),
        ));
    }
    if args.workload.needs_documents() && args.workload.batch(args) > args.documents {
        return Err(BenchError::Failed(
            "one operation needs more documents than --documents provides".to_owned(),
        ));
    }
    let access = connect().map_err(BenchError::Failed)?;
    let mut client = Client::new(&access);
    server::check(&mut client, args)?;
    prepare(&mut client, args)?;
    let primary = client.primary()?.address().to_owned();
    let watchers = match args.watchers {
        0 => None,
        _ => Some(Watchers::start(args, &access, primary.clone())?),
    };
    let transactions = OpenTransactions::begin(&mut client, args)?;
    let before = Counters::of_leader(&access)?;
    let mut outcome = load::run(args, &access, primary)?;
    outcome.events_told = watchers.as_ref().map_or(0, Watchers::told);
    let after = Counters::of_leader(&access)?;
    transactions.abort(&mut client)?;
    if let Some(watchers) = watchers {
        watchers.stop(&mut client)?;
    }
    if args.workload == Workload::Transaction {
        transfer::check_sum(&mut client, args)?;
    }
    let cost = Cost::between(before, after, &outcome);
    if let Some(file) = &args.plot {
        let (title, figures) = (report::title(args), report::figures(&outcome));
        write(file, &plot::svg(&title, &figures, &outcome.points))?;
    }
    if args.json_to_output() {
        return Ok(report::as_json(args, &outcome, cost.as_ref()));
    }
    if let Some(file) = &args.json {
        write(file, &report::as_json(args, &outcome, cost.as_ref()))?;
    }
    Ok(report::as_text(args, &outcome, cost.as_ref()))
}

fn write(file: &Path, content: &str) -> Result<(), BenchError> {
    std::fs::write(file, content)
        .map_err(|error| BenchError::Failed(format!("cannot write {}: {error}", file.display())))
}

/// Drops the collection, and reloads it if the workload needs existing documents.
fn prepare(client: &mut Client, args: &BenchArgs) -> Result<(), BenchError> {
    match client.run(&args.db, &rawdoc! { "drop": args.collection.as_str() }) {
        // Code 26 is NamespaceNotFound.
        Ok(_) | Err(ClientError::Command { code: 26, .. }) => {}
        Err(error) => return Err(error.into()),
    }
    if args.by != "_id" {
        let index = rawdoc! { "key": { "k": 1 }, "name": "by", "unique": true };
        let command = rawdoc! { "createIndexes": args.collection.as_str(), "indexes": [index] };
        client.run(&args.db, &command)?;
    }
    if !args.workload.needs_documents() {
        return Ok(());
    }
    let command = rawdoc! { "insert": args.collection.as_str() };
    let count = i64::from(args.documents);
    let step = LOAD_BATCH.min(BATCH_BYTES_MAX / args.document_bytes);
    for start in (0..count).step_by(step as usize) {
        let ids = start..count.min(start + i64::from(step));
        let batch: Vec<RawDocumentBuf> = ids
            .map(|id| {
                let mut document = prepared::document(id, args.document_bytes as usize);
                if args.by != "_id" {
                    document.append(cstr!("k"), id);
                }
                document
            })
            .collect();
        client.write(&args.db, &command, Some(("documents", &batch)))?;
    }
    Ok(())
}

impl BenchArgs {
    /// Whether stdout is reserved for JSON.
    fn json_to_output(&self) -> bool {
        self.json.as_deref() == Some(Path::new("-"))
    }

    /// Whether to show live progress.
    fn watched(&self) -> bool {
        !self.json_to_output()
    }

    fn measured(&self) -> Limit {
        if self.workload == Workload::BulkDelete {
            return Limit::Operations(u64::from(self.documents / self.batch));
        }
        match self.operations {
            Some(operations) => Limit::Operations(operations),
            None => Limit::Duration(Duration::from_secs_f64(self.duration.unwrap_or(10.0))),
        }
    }
}
