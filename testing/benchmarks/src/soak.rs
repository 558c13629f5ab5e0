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

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use benchmarks::disk_watch::DiskWatch;
use clap::Args;
use tokio::runtime;
use tokio::task::LocalSet;
use tokio::time::Instant;

use crate::catch_up::beside_this_program;
use crate::cluster::{self, ClusterError};
use crate::load::{self, Connector, Ids, LoadError, Shape, Values};
use crate::mongo::{self, Connections, Kind, Mixed, MixedClient, Operation};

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
    /// Length of the soak
    #[arg(long, default_value_t = 1800, value_name = "SECONDS")]
    seconds: u64,
    /// Share of the capacity that the load takes
    #[arg(long, default_value_t = 0.7)]
    share: f64,
    /// Operations per second, instead of a share of the capacity
    #[arg(long)]
    rate: Option<f64>,
    /// Clients that never pause, while the capacity is measured
    #[arg(long, default_value_t = 64)]
    clients: usize,
    /// Connections that share the rate; what is due takes any that is free
    #[arg(long, default_value_t = 256)]
    connections: usize,
    /// How long the machine is watched before anything runs on it
    #[arg(long, default_value_t = 60, value_name = "SECONDS")]
    idle_seconds: u64,
    /// How long the capacity is measured; in little time merging puts off what it has to do later
    #[arg(long, default_value_t = 600, value_name = "SECONDS")]
    capacity_seconds: u64,
    /// Memory that each member may take
    #[arg(long, default_value_t = 1024, value_name = "MIB")]
    memory: u64,
    /// Log kept for members that are away
    #[arg(long, default_value_t = 512, value_name = "MIB")]
    log_retained_mib: u64,
    /// Where the figures of each second go, as CSV
    #[arg(long, value_name = "FILE")]
    series: Option<PathBuf>,
    /// Our server; by default the one beside this program
    #[arg(long, value_name = "PROGRAM")]
    cstore: Option<PathBuf>,
    /// Where data directories and logs go; should be on the disk that matters
    #[arg(long, default_value = "target/soak", value_name = "DIR")]
    work_dir: PathBuf,
    /// Where the members' logs go instead, as on a disk of their own
    #[arg(long, value_name = "DIR")]
    logs_dir: Option<PathBuf>,
    /// End with exit code 2 when a goal is missed
    #[arg(long)]
    check: bool,
}

/// Why there are no figures.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SoakError {
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error(transparent)]
    Load(#[from] LoadError),
    #[error("{}: {source}", path.display())]
    File {
        path: PathBuf,
        source: std::io::Error,
    },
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
    fn place(on: &Path, data: &Path, members: usize) -> Result<Self, SoakError> {
        let file = |source| SoakError::File {
            path: on.to_owned(),
            source,
        };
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
pub(crate) fn run(args: &SoakArgs) -> Result<bool, SoakError> {
    let directory = args.work_dir.join(format!("run-{}", std::process::id()));
    let file = |path: &Path| {
        let path = path.to_owned();
        |source| SoakError::File { path, source }
    };
    std::fs::create_dir_all(&directory).map_err(file(&directory))?;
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
        Ok::<_, SoakError>(Outcome {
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

fn load_set(args: &SoakArgs, leader: SocketAddr, ids: &Ids) -> Result<(), SoakError> {
    let documents = (args.gib * (1_u64 << 30) as f64) as u64 / DOCUMENT_BYTES;
    let connections = Connections {
        member: leader,
        collection: mongo::WRITE_COLLECTION,
        operation: Operation::Insert {
            ids: ids.clone(),
            batch: LOAD_BATCH,
        },
        values: Values::new(22),
    };
    while ids.taken() < documents {
        let shape = Shape {
            clients: LOAD_CLIENTS,
            threads: 1,
            warm_up: Duration::ZERO,
            measure: LOAD_STEP,
        };
        let measured = load::run(&connections, shape, || {})?;
        eprintln!(
            "{} of {documents} documents, {:.0}/s",
            ids.taken(),
            measured.per_second()
        );
    }
    Ok(())
}

/// Operations per second of clients that never pause.
fn capacity(args: &SoakArgs, leader: SocketAddr, set: &Mixed) -> Result<f64, SoakError> {
    let closed = ClosedLoop {
        set: set.clone(),
        leader,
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

struct ClosedLoop {
    set: Mixed,
    leader: SocketAddr,
}

impl Connector for ClosedLoop {
    type Client = MixedClient;

    async fn connect(
        &self,
        clients: std::ops::Range<usize>,
        _total: usize,
    ) -> Result<Vec<MixedClient>, LoadError> {
        let mut made = Vec::new();
        for client in clients {
            made.push(self.set.connect(self.leader, client).await?);
        }
        Ok(made)
    }
}

/// The load at its rate.
fn soak(args: &SoakArgs, leader: SocketAddr, set: &Mixed, rate: f64) -> Result<Seconds, LoadError> {
    // It stands for other machines, whose clients do not wait for the members' merging.
    let _ = platform::prefer_short_turns();
    let runtime = runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let local = LocalSet::new();
    local.block_on(&runtime, async {
        let mut clients = Vec::new();
        for client in 0..args.connections {
            // Numbers beyond those that measured the capacity, so that sessions are others.
            clients.push(set.connect(leader, args.clients + client).await?);
        }
        let begin = Instant::now();
        let schedule = Rc::new(Schedule {
            begin,
            end: begin + Duration::from_secs(args.seconds),
            rate: rate.max(1.0),
            taken: Cell::new(0),
        });
        let seconds = Rc::new(RefCell::new(Seconds::new(begin.into_std())));
        let mut tasks = Vec::new();
        for client in clients {
            let (schedule, seconds) = (Rc::clone(&schedule), Rc::clone(&seconds));
            tasks.push(tokio::task::spawn_local(work(client, schedule, seconds)));
        }
        for task in tasks {
            task.await.map_err(|_| LoadError::ThreadLost)??;
        }
        let seconds = Rc::try_unwrap(seconds).map_err(|_| LoadError::ThreadLost)?;
        Ok(seconds.into_inner())
    })
}

/// When operations are due.
struct Schedule {
    begin: Instant,
    end: Instant,
    /// Operations per second.
    rate: f64,
    taken: Cell<u64>,
}

impl Schedule {
    /// The next that nobody has taken; `None` at the end.
    fn take(&self) -> Option<Instant> {
        let number = self.taken.replace(self.taken.get() + 1);
        let due = self.begin + Duration::from_secs_f64(number as f64 / self.rate);
        (due < self.end).then_some(due)
    }
}

async fn work(
    mut client: MixedClient,
    schedule: Rc<Schedule>,
    seconds: Rc<RefCell<Seconds>>,
) -> Result<(), LoadError> {
    while let Some(due) = schedule.take() {
        let late = Instant::now() > due;
        tokio::time::sleep_until(due).await;
        // The timer's own grain is not the server's doing; that no connection was free is.
        let from = if late { due } else { Instant::now() };
        let kind = client.next().await?;
        if kind == Kind::Write {
            let now = Instant::now();
            seconds.borrow_mut().record(from.into_std(), now.into_std());
        }
    }
    Ok(())
}
