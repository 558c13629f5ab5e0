//! `compare`: three members of Collection Store beside three of etcd, on one machine, in one run.
//!
//! Promises: both systems are driven by the same generator through their native protocols, three members each, with
//! default settings, on the same disk; measurements alternate between them, and while one is measured the processes of
//! the others are stopped (SIGSTOP). Every reply is checked. Prints a table, ratios and goals; `--json` keeps every sample.
//! Does not: spread over machines, inject faults, or measure through a driver.
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod backup;
mod catch_up;
mod cluster;
mod compare;
mod etcd;
mod layouts;
mod load;
mod mongo;
mod paced;
mod queries;
mod report;
mod restart;
mod scenario;
mod settle;
mod slow_spells;
mod soak;
mod statistics;
mod suite;
mod workload;

use std::net::SocketAddr;
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand};

use backup::BackupArgs;
use catch_up::CatchUpArgs;
use compare::CompareArgs;
use layouts::LayoutsArgs;
use queries::QueriesArgs;
use restart::RestartArgs;
use soak::SoakArgs;
use suite::SuiteArgs;

#[derive(Debug, Parser)]
#[command(
    name = "compare",
    about = "Compare Collection Store with etcd: writes, linearizable reads, bulk inserts",
    args_conflicts_with_subcommands = true
)]
struct Cli {
    #[command(subcommand)]
    command: Option<Sub>,
    #[command(flatten)]
    compare: CompareArgs,
}

#[derive(Debug, Subcommand)]
enum Sub {
    /// Measure write latency during a backup, then verify a restore
    Backup(BackupArgs),
    /// Measure write latency while a member catches up
    CatchUp(CatchUpArgs),
    /// Compare the CPU cost of the clustered and insertion-order layouts on one node
    Layouts(LayoutsArgs),
    /// Compare with MongoDB: queries, single operations, YCSB, queues, transactions, failover
    Mongodb(SuiteArgs),
    /// Measure reads, aggregations and index builds on one node
    Queries(QueriesArgs),
    /// Measure restart time after a crash
    Restart(RestartArgs),
    /// Run a soak test: latency, memory and disk use under mixed load
    Soak(SoakArgs),
    /// Serve fixed replies, to measure the load generator's maximum rate
    Stub(StubArgs),
}

#[derive(Debug, Args)]
struct StubArgs {
    /// Listen address
    #[arg(long, value_name = "HOST:PORT")]
    listen: SocketAddr,
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let outcome = match cli.command {
        Some(Sub::Stub(stub)) => mongo::stub::serve(stub.listen)
            .map(|()| true)
            .map_err(|error| format!("the stub cannot serve on {}: {error}", stub.listen)),
        Some(Sub::Backup(args)) => supervised(|| backup::run(&args)),
        Some(Sub::CatchUp(args)) => supervised(|| catch_up::run(&args)),
        Some(Sub::Layouts(args)) => supervised(|| layouts::run(&args)),
        Some(Sub::Mongodb(args)) => supervised(|| suite::run(&args)),
        Some(Sub::Queries(args)) => supervised(|| queries::run(&args)),
        Some(Sub::Restart(args)) => supervised(|| restart::run(&args)),
        Some(Sub::Soak(args)) => supervised(|| soak::run(&args)),
        None => supervised(|| compare::run(&cli.compare)),
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(2),
        Err(error) => {
            eprintln!("compare: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs a measurement that starts child processes.
fn supervised<E: ToString>(run: impl FnOnce() -> Result<bool, E>) -> Result<bool, String> {
    kill_children_when_interrupted()
        .map_err(|error| format!("cannot watch for signals: {error}"))?;
    run().map_err(|error| error.to_string())
}

/// A paused member would outlive an interrupt and never notice.
fn kill_children_when_interrupted() -> std::io::Result<()> {
    use tokio::signal::unix::{SignalKind, signal};
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    std::thread::Builder::new()
        .name("signals".to_owned())
        .spawn(move || {
            let interrupted = runtime.block_on(async {
                let mut interrupt = signal(SignalKind::interrupt())?;
                let mut terminate = signal(SignalKind::terminate())?;
                tokio::select! {
                    _ = interrupt.recv() => {}
                    _ = terminate.recv() => {}
                }
                Ok::<(), std::io::Error>(())
            });
            if interrupted.is_ok() {
                cluster::process::kill_all();
                std::process::exit(130);
            }
        })?;
    Ok(())
}
