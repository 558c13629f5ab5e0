//! `queries`: what reads, reports and index builds cost on one node.
//!
//! Promises: one node with default settings and a set of documents; one client, one request under way. Point reads are taken
//! in turns with `ping` on the same connection, and compared with what they cannot do without: that round trip, and the read
//! of the same documents from the same engine, opened in this process once the node has stopped. Every answer is checked
//! outside the time that is taken. What a whole core does is counted in the node's processor time, so that neighbours on the
//! machine do not show in it.
//! Does not: measure a driver, several clients, or several members.

mod documents;
mod engine_read;
mod measure;
mod report;

use std::path::PathBuf;

use clap::Args;

use crate::cluster;
use crate::mongo::Exchange;
use crate::scenario::{ScenarioError, beside_this_program, create_directory, file};
use crate::settle;
use benchmarks::machine::Machine;
use documents::Documents;

const COLLECTION: &str = "queries";
const BATCH: u64 = 1_000;

/// Flags of the queries.
#[derive(Debug, Args)]
pub(crate) struct QueriesArgs {
    /// Documents, each of about 300 bytes
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1_000..=100_000_000))]
    documents: u64,
    /// Number of measured reads of each kind
    #[arg(long, default_value_t = 20_000, value_parser = clap::value_parser!(u64).range(100..=10_000_000))]
    reads: u64,
    /// Number of $group passes over the collection
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=1_000))]
    groups: u64,
    /// Path of cstore (default: the directory of this program)
    #[arg(long, value_name = "PROGRAM")]
    cstore: Option<PathBuf>,
    /// Directory for data and logs; put it on the disk to be measured
    #[arg(long, default_value = "target/queries", value_name = "DIR")]
    work_dir: PathBuf,
    /// Exit with code 2 if a limit is exceeded
    #[arg(long)]
    check: bool,
}

/// Measures, prints, and says whether the goals are reached (or were not asked for).
pub(crate) fn run(args: &QueriesArgs) -> Result<bool, ScenarioError> {
    let directory = create_directory(&args.work_dir)?;
    let machine = Machine::probe(&directory).map_err(file(&directory))?;
    let program = args.cstore.clone().unwrap_or_else(beside_this_program);
    let mut cluster = cluster::start_members(&program, &directory, 1, &[])?;
    let member = cluster.wait_ready()?;
    let mut connection = Exchange::connect(member)?;
    let documents = Documents::new(args.documents);
    eprintln!("writing {} documents", args.documents);
    load(&mut connection, &documents)?;
    settle::wait_merged(&directory);
    let mut figures = measure::all(args, &cluster, &directory, &mut connection, &documents)?;
    cluster.stop(0)?;
    let data = directory.join("cstore-0");
    figures.engine = engine_read::times(&data, args.documents, args.reads)?;
    drop(cluster);
    std::fs::remove_dir_all(&directory).map_err(file(&directory))?;
    Ok(report::print(args, &machine, &mut figures) || !args.check)
}

fn load(connection: &mut Exchange, documents: &Documents) -> Result<(), ScenarioError> {
    let mut batch = Vec::with_capacity(BATCH as usize);
    for number in 0..documents.count() {
        batch.push(documents.document(number));
        if batch.len() as u64 == BATCH || number + 1 == documents.count() {
            connection.insert(COLLECTION, &batch)?;
            batch.clear();
        }
    }
    Ok(())
}
