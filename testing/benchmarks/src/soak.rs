//! `soak`: mixed load at a share of what the cluster can do, for a long time, on a data set of a given size.
//!
//! Promises: the set is loaded first, then capacity is measured with clients that never pause, on that set; then clients go
//! at a fixed rate, whichever is free next, as those of a driver's pool, and each operation is timed from when it was due, so
//! that a stall is not hidden by those who wait for it.
//! Meanwhile the memory of every member and the bytes on its disk are sampled. At the end the members are compared. Goals
//! are checked; `--series` writes what was seen second by second, to be drawn. Does not: spread over machines; members and load
//! share the processors.

mod report;
mod samples;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use benchmarks::disk_watch::DiskWatch;
use clap::Args;
use load_generator::{Connector, Limit, Pace, Plan, Recorder, Schedule};

use crate::cluster;
use crate::load::{self, Ids, LoadError, Shape, Values};
use crate::mongo::{self, Connections, Kind, Mixed, MixedClient};
use crate::scenario::{ScenarioError, beside_this_program, create_directory, file};

use crate::settle;
use crate::slow_spells::{SlowSpells, Watch};
use samples::{Sample, Seconds};

/// BSON of one document: `_id` and 256 bytes.
const DOCUMENT_BYTES: u64 = 286;
const LOAD_CLIENTS: usize = 8;
const LOAD_BATCH: usize = 100;
const LOAD_STEP: Duration = Duration::from_secs(5);
/// The log in a member's data directory.
const LOG_DIR: &str = "wal";
const SAMPLE_PERIOD: Duration = Duration::from_secs(1);

/// Flags of the soak.
#[derive(Debug, Args)]
pub(crate) struct SoakArgs {
    /// Members of the cluster
    #[arg(long, default_value_t = 3)]
    members: usize,
    /// Size of the data set
    #[arg(long, default_value_t = 5.0, value_name = "GIB")]
    gib: f64,
    /// Duration of the soak test
    #[arg(long, default_value_t = 1800, value_name = "SECONDS")]
    seconds: u64,
    /// Load as a fraction of the measured capacity
    #[arg(long, default_value_t = 0.7)]
    share: f64,
    /// Operations per second, instead of a share of the capacity
    #[arg(long)]
    rate: Option<f64>,
    /// Number of closed-loop clients that measure the capacity
    #[arg(long, default_value_t = 64)]
    clients: usize,
    /// Size of the connection pool that shares the rate
    #[arg(long, default_value_t = 256)]
    connections: usize,
    /// Duration of the idle-machine probe before the test
    #[arg(long, default_value_t = 60, value_name = "SECONDS")]
    idle_seconds: u64,
    /// Duration of the capacity measurement; short runs understate compaction
    #[arg(long, default_value_t = 600, value_name = "SECONDS")]
    capacity_seconds: u64,
    /// Memory budget of each member
    #[arg(long, default_value_t = 1024, value_name = "MIB")]
    memory: u64,
    /// WAL retention for unreachable members
    #[arg(long, default_value_t = 512, value_name = "MIB")]
    log_retained_mib: u64,
    /// Write per-second figures to this CSV file
    #[arg(long, value_name = "FILE")]
    series: Option<PathBuf>,
    /// Path of cstore (default: the directory of this program)
    #[arg(long, value_name = "PROGRAM")]
    cstore: Option<PathBuf>,
    /// Directory for data and logs; put it on the disk to be measured
    #[arg(long, default_value = "target/soak", value_name = "DIR")]
    work_dir: PathBuf,
    /// Put the members' WALs in this directory, such as a separate disk
    #[arg(long, value_name = "DIR")]
    logs_dir: Option<PathBuf>,
    /// Exit with code 2 if a limit is exceeded
    #[arg(long)]
    check: bool,
}

/// What was seen.
struct Outcome {
    seconds: Seconds,
    samples: Vec<Sample>,
    /// When the processors were slow, and when the disk was.
    slow: SlowSpells,
    disk_slow: SlowSpells,
}

/// The members' logs on another disk, until it is dropped.
struct Logs(PathBuf);

impl Logs {
    fn place(on: &Path, data: &Path, members: usize) -> Result<Self, ScenarioError> {
        let file = file(on);
        let root = on.join(format!("soak-logs-{}", std::process::id()));
        std::fs::create_dir_all(&root).map_err(file)?;
        let root = root.canonicalize().map_err(file)?;
        for member in 0..members {
            let (log, member) = (
                root.join(member.to_string()),
                data.join(cluster::member_name(member)),
            );
            std::fs::create_dir(&log).map_err(file)?;
            std::fs::create_dir(&member).map_err(file)?;
            std::os::unix::fs::symlink(&log, member.join(LOG_DIR)).map_err(file)?;
        }
        Ok(Self(root))
    }
}

impl Drop for Logs {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// Measures, prints, and says whether the goals are reached (or were not asked for).
pub(crate) fn run(args: &SoakArgs) -> Result<bool, ScenarioError> {
    let directory = create_directory(&args.work_dir)?;
    let disk = DiskWatch::start(&directory).map_err(file(&directory))?;
    let watch = Watch::start();
    thread::sleep(Duration::from_secs(args.idle_seconds));
    report::print_idle(args, &watch.spells(), &SlowSpells::of_disk(&disk));
    drop(disk);
    let logs = args
        .logs_dir
        .as_deref()
        .map(|it| Logs::place(it, &directory, args.members));
    let _logs = logs.transpose()?;
    let program = args.cstore.clone().unwrap_or_else(beside_this_program);
    let arguments = [
        "--memory".to_owned(),
        args.memory.to_string(),
        "--log-retained-mib".to_owned(),
        args.log_retained_mib.to_string(),
    ];
    let mut cluster = cluster::start_members(&program, &directory, args.members, &arguments)?;
    let leader = cluster.wait_ready()?;
    let ids = Ids::fresh();
    load_set(args, leader, &ids)?;
    let values = Values::new(23);
    let set = Mixed::new(ids, values, mongo::WRITE_COLLECTION);
    wait_merged(&directory);
    let rate = match args.rate {
        Some(rate) => rate,
        None => capacity(args, leader, &set)? * args.share,
    };
    // What clients that never pause have left to merge is not the doing of the load at its rate.
    wait_merged(&directory);
    println!(
        "{} documents of {DOCUMENT_BYTES} bytes; {rate:.0} operations/s for {} s",
        set.documents(),
        args.seconds
    );
    let stop = AtomicBool::new(false);
    let disk = DiskWatch::start(&directory).map_err(file(&directory))?;
    let outcome = thread::scope(|scope| {
        let load = scope.spawn(|| {
            let outcome = soak(args, leader, &set, rate);
            stop.store(true, Ordering::Release);
            outcome
        });
        let watch = Watch::start();
        let mut samples = Vec::new();
        while !stop.load(Ordering::Acquire) {
            let live_bytes = set.documents() * DOCUMENT_BYTES;
            samples.push(Sample::take(&cluster, &directory, live_bytes));
            thread::sleep(SAMPLE_PERIOD);
        }
        let seconds = load.join().unwrap_or(Err(LoadError::ThreadLost))?;
        Ok::<_, ScenarioError>(Outcome {
            seconds,
            samples,
            slow: watch.spells(),
            disk_slow: SlowSpells::of_disk(&disk),
        })
    })?;
    let uri = format!("mongodb://{leader}");
    cluster::run_cstore(&program, &["check", "--uri", &uri])?;
    println!("every member holds the same documents, and its indexes agree with them");
    drop(cluster);
    std::fs::remove_dir_all(&directory).map_err(file(&directory))?;
    if let Some(path) = &args.series {
        std::fs::write(path, report::series(&outcome)).map_err(file(path))?;
    }
    Ok(report::print(args, &outcome) || !args.check)
}

fn wait_merged(directory: &Path) {
    if !settle::wait_merged(directory) {
        eprintln!("compaction is still running, which may distort the results");
    }
}

fn load_set(args: &SoakArgs, leader: SocketAddr, ids: &Ids) -> Result<(), ScenarioError> {
    let documents = (args.gib * (1_u64 << 30) as f64) as u64 / DOCUMENT_BYTES;
    let connections = Connections::inserting(leader, ids.clone(), LOAD_BATCH, 22);
    while ids.taken() < documents {
        let measured = load::burst(&connections, LOAD_CLIENTS, 1, LOAD_STEP)?;
        eprintln!(
            "{} of {documents} documents, {:.0}/s",
            ids.taken(),
            measured.per_second()
        );
    }
    Ok(())
}

/// Operations per second of clients that never pause.
fn capacity(args: &SoakArgs, leader: SocketAddr, set: &Mixed) -> Result<f64, ScenarioError> {
    let closed = MixedClients {
        set,
        leader,
        first: 0,
    };
    let shape = Shape {
        clients: args.clients,
        threads: 1,
        warm_up: Duration::from_secs(2),
        measure: Duration::from_secs(args.capacity_seconds),
    };
    let measured = load::run(&closed, shape, || {})?;
    println!(
        "capacity: {:.0} operations/s, p50 {:.2} ms, p99 {:.2} ms",
        measured.per_second(),
        measured.quantile_ms(0.5),
        measured.quantile_ms(0.99)
    );
    Ok(measured.per_second())
}

struct MixedClients<'a> {
    set: &'a Mixed,
    leader: SocketAddr,
    /// The number of the first client.
    first: usize,
}

impl Connector for MixedClients<'_> {
    type Client = MixedClient;

    async fn connect(
        &self,
        clients: std::ops::Range<usize>,
        _total: usize,
    ) -> Result<Vec<MixedClient>, LoadError> {
        let mut made = Vec::new();
        for client in clients {
            made.push(self.set.connect(self.leader, self.first + client).await?);
        }
        Ok(made)
    }
}

/// The load at its rate.
fn soak(args: &SoakArgs, leader: SocketAddr, set: &Mixed, rate: f64) -> Result<Seconds, LoadError> {
    let clients = MixedClients {
        set,
        leader,
        // Numbers beyond those that measured the capacity, so that their operations differ.
        first: args.clients,
    };
    let plan = Plan {
        clients: args.connections,
        threads: 1,
        warm_up: Duration::ZERO,
        limit: Limit::Duration(Duration::from_secs(args.seconds)),
        pace: Pace::RateIgnoringTimer(rate.max(1.0)),
        drain_timeout: None,
    };
    let recorder = |_, schedule: &Schedule| {
        // This thread stands for other machines, whose clients do not wait for the members' merging.
        let _ = platform::prefer_short_turns();
        Seconds::new(schedule.measure_from)
    };
    Ok(load_generator::run(&clients, plan, recorder, |_, _| {})?.remove(0))
}

impl Recorder<Kind> for Seconds {
    fn record(&mut self, started: Instant, ended: Instant, kind: Kind) {
        if kind == Kind::Write {
            Seconds::record(self, started, ended);
        }
    }
}
