//! `backup`: what writers notice of a backup, and that what is restored from it is whole.
//!
//! Promises: one load of paced writers runs throughout; undisturbed is the same load on the same data, right before the backup
//! and right after it. The backup is then verified and restored, which compares every collection's hash with the backup's.

use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;

use crate::cluster;
use crate::load::{self, Ids};
use crate::mongo::Connections;
use crate::paced::{self, Span, Timed};
use crate::scenario::{ScenarioError, beside_this_program, create_directory, file};

const LOAD_CLIENTS: usize = 256;
const LOAD_STEP: Duration = Duration::from_secs(2);
/// What the writers' p99 may be, against the higher of the two undisturbed ones.
const FACTOR_MAX: f64 = 2.0;

/// Flags of the backup measurement.
#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    /// Number of documents to load before the backup
    #[arg(long, default_value_t = 1_000_000)]
    documents: u64,
    /// Rate of the measured background writes, per second
    #[arg(long, default_value_t = 1_000)]
    rate: u64,
    /// Number of clients that share the rate
    #[arg(long, default_value_t = 16)]
    clients: usize,
    /// Duration of each baseline measurement
    #[arg(long, default_value_t = 10, value_name = "SECONDS")]
    seconds: u64,
    /// Rate limit of the backup (default: that of cstore backup)
    #[arg(long, value_name = "MIB")]
    mib_per_second: Option<u64>,
    /// Path of cstore (default: the directory of this program)
    #[arg(long, value_name = "PROGRAM")]
    cstore: Option<PathBuf>,
    /// Directory for data, the backup and logs; put it on the disk to be measured
    #[arg(long, default_value = "target/backup-run", value_name = "DIR")]
    work_dir: PathBuf,
    /// Exit with code 2 if write p99 exceeds twice the baseline
    #[arg(long)]
    check: bool,
}

struct Phases {
    before: Span,
    backup: Span,
    after: Span,
}

/// Measures, prints, and says whether the goal is reached (or was not asked for).
pub(crate) fn run(args: &BackupArgs) -> Result<bool, ScenarioError> {
    let directory = create_directory(&args.work_dir)?;
    let program = args.cstore.clone().unwrap_or_else(beside_this_program);
    eprintln!("starting three members");
    let mut cluster = cluster::start_cstore(&program, &directory)?;
    let leader = cluster.wait_ready()?;
    let connections = Connections::inserting(leader, Ids::fresh(), 1, 7);
    fill(args, &connections)?;
    let uri = format!("mongodb://{leader}");
    let backup = directory.join("everything.backup");
    let (phases, timed) = paced::during(&connections, args.rate, args.clients, || {
        measure(args, &program, &uri, &backup)
    })?;
    drop(cluster);
    let reached = report(&phases, &timed);
    restore(&program, &backup, &directory.join("restored"))?;
    std::fs::remove_dir_all(&directory).map_err(file(&directory))?;
    Ok(reached || !args.check)
}

fn fill(args: &BackupArgs, connections: &Connections) -> Result<(), ScenarioError> {
    eprintln!("writing {} documents", args.documents);
    let mut written = 0;
    while written < args.documents {
        written += load::burst(connections, LOAD_CLIENTS, 2, LOAD_STEP)?.handled;
    }
    // Flushes and compactions of the load end first.
    thread::sleep(LOAD_STEP);
    Ok(())
}

fn measure(
    args: &BackupArgs,
    program: &Path,
    uri: &str,
    backup: &Path,
) -> Result<Phases, ScenarioError> {
    eprintln!("measuring the baseline for {} s", args.seconds);
    thread::sleep(LOAD_STEP);
    let before = paced::quiet(args.seconds);
    eprintln!("backup");
    let backup = backup.to_string_lossy().into_owned();
    let mut arguments = vec!["backup", "--uri", uri, "--out", &backup, "--quiet"];
    let pace = args.mib_per_second.map(|mib| mib.to_string());
    if let Some(pace) = &pace {
        arguments.extend(["--mib-per-second", pace]);
    }
    let from = Instant::now();
    let said = cluster::run_cstore(program, &arguments)?;
    let span = (from, Instant::now());
    eprint!("{said}");
    eprintln!("measuring the baseline for {} s", args.seconds);
    thread::sleep(LOAD_STEP);
    Ok(Phases {
        before,
        backup: span,
        after: paced::quiet(args.seconds),
    })
}

/// Verifies and restores; the restore reads everything back and compares it with the backup's hashes.
fn restore(program: &Path, backup: &Path, into: &Path) -> Result<(), ScenarioError> {
    let (backup, into) = (backup.to_string_lossy(), into.to_string_lossy());
    let from = Instant::now();
    cluster::run_cstore(program, &["backup", "--verify", &backup, "--quiet"])?;
    let verified = from.elapsed();
    let from = Instant::now();
    cluster::run_cstore(
        program,
        &["restore", "--from", &backup, "--data-dir", &into, "--quiet"],
    )?;
    println!(
        "verified in {:.1} s; restored, with equal hashes, in {:.1} s",
        verified.as_secs_f64(),
        from.elapsed().as_secs_f64()
    );
    Ok(())
}

/// Prints the table; whether the goal is reached.
fn report(phases: &Phases, timed: &[Timed]) -> bool {
    paced::print_heads();
    let line = |name: &str, span: Span| paced::print_line(name, span, timed);
    let before = line("baseline, before", phases.before);
    let during = line("during the backup", phases.backup);
    let after = line("baseline, after", phases.after);
    let factor = during / before.max(after);
    println!("p99 during the backup is {factor:.2} times the baseline (limit {FACTOR_MAX})");
    factor <= FACTOR_MAX
}
