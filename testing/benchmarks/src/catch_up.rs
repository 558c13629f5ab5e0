//! `catch-up`: what writers notice of a member that was away for a million writes and catches up.
//!
//! Promises: one load of paced writers runs throughout, and each of its writes is timed from when it was due, so that a
//! stall is not hidden by the writers that wait for it. Undisturbed is the same load on the same data, twice: right before
//! the member comes back, and after it has caught up. What the start of its process costs, on a machine that it shares with
//! the others, is shown by itself. Whether it came by snapshot is seen in the member's directory.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;

use crate::cluster::{self, Cluster, MEMBERS};
use crate::load::{self, Ids};
use crate::mongo::{Connections, Control};
use crate::paced::{self, Span, Timed};
use crate::scenario::{ScenarioError, beside_this_program, create_directory, file};

const LOAD_CLIENTS: usize = 256;
const LOAD_STEP: Duration = Duration::from_secs(2);
const POLL_PERIOD: Duration = Duration::from_millis(100);
/// A member that lacks no more than this has caught up.
const LAG_MAX: u64 = 500;
/// What the writers' p99 may be, against the higher of the two undisturbed ones.
const FACTOR_MAX: f64 = 2.0;

/// Flags of the catch-up.
#[derive(Debug, Args)]
pub(crate) struct CatchUpArgs {
    /// Writes that the member misses
    #[arg(long, default_value_t = 1_000_000)]
    writes: u64,
    /// Catch up from the WAL, as with default settings, instead of by snapshot
    #[arg(long)]
    from_wal: bool,
    /// Rate of the measured background writes, per second
    #[arg(long, default_value_t = 1_000)]
    rate: u64,
    /// Number of clients that share the rate
    #[arg(long, default_value_t = 16)]
    clients: usize,
    /// Duration of each baseline measurement
    #[arg(long, default_value_t = 10, value_name = "SECONDS")]
    seconds: u64,
    /// Timeout for the member to catch up
    #[arg(long, default_value_t = 300, value_name = "SECONDS")]
    patience: u64,
    /// Path of cstore (default: the directory of this program)
    #[arg(long, value_name = "PROGRAM")]
    cstore: Option<PathBuf>,
    /// Directory for data and logs; put it on the disk to be measured
    #[arg(long, default_value = "target/catch-up", value_name = "DIR")]
    work_dir: PathBuf,
    /// Exit with code 2 if write p99 exceeds twice the baseline
    #[arg(long)]
    check: bool,
}

/// Measures, prints, and says whether the goal is reached (or was not asked for).
pub(crate) fn run(args: &CatchUpArgs) -> Result<bool, ScenarioError> {
    let directory = create_directory(&args.work_dir)?;
    let program = args.cstore.clone().unwrap_or_else(beside_this_program);
    eprintln!("starting three members");
    let short_wal = (!args.from_wal).then(|| "--log-retained-entries=50000".to_owned());
    let mut cluster = cluster::start_members(&program, &directory, MEMBERS, short_wal.as_slice())?;
    let leader = cluster.wait_ready()?;
    let away = (0..MEMBERS).rfind(|member| cluster.clients()[*member] != leader);
    let away = away.expect("of several members one does not lead");
    let connections = Connections::inserting(leader, Ids::fresh(), 1, 7);
    // The measured writes start after this load. They would fall behind their schedule during it,
    // and carry that backlog into the baseline.
    cluster.kill(away);
    eprintln!(
        "stopped one member; running {} writes without it",
        args.writes
    );
    let mut missed = 0;
    while missed < args.writes {
        missed += load::burst(&connections, LOAD_CLIENTS, 2, LOAD_STEP)?.handled;
    }
    let (phases, timed) = paced::during(&connections, args.rate, args.clients, || {
        measure(args, &mut cluster, leader, away, &directory, missed)
    })?;
    drop(cluster);
    std::fs::remove_dir_all(&directory).map_err(file(&directory))?;
    Ok(report(&phases, &timed) || !args.check)
}

/// When what happened.
struct Phases {
    before: Span,
    starting: Span,
    catching_up: Span,
    after: Span,
    missed: u64,
}

fn measure(
    args: &CatchUpArgs,
    cluster: &mut Cluster,
    leader: SocketAddr,
    away: usize,
    directory: &Path,
    missed: u64,
) -> Result<Phases, ScenarioError> {
    let current = directory.join(format!("cstore-{away}/engine/CURRENT"));
    let generation = || std::fs::read_to_string(&current).unwrap_or_default();
    let first = generation();
    eprintln!(
        "{missed} written; measuring the baseline for {} s",
        args.seconds
    );
    // Flushes and compactions of the load end first.
    thread::sleep(LOAD_STEP);
    let before = paced::quiet(args.seconds);
    cluster.start_again(away)?;
    eprintln!("restarting the member");
    let started = Instant::now();
    let reached = wait_for_lag(args, cluster, leader, away, u64::MAX)?;
    let caught_up = wait_for_lag(args, cluster, leader, away, LAG_MAX)?;
    match (generation() == first, args.from_wal) {
        (true, false) => return Err(ScenarioError::NoSnapshot),
        (false, true) => return Err(ScenarioError::UnexpectedSnapshot),
        _ => {}
    }
    eprintln!(
        "it has caught up; measuring the baseline for {} s",
        args.seconds
    );
    thread::sleep(LOAD_STEP);
    Ok(Phases {
        before,
        starting: (started, reached),
        catching_up: (reached, caught_up),
        after: paced::quiet(args.seconds),
        missed,
    })
}

/// Waits until the leader reaches the member and it lacks no more than `lag_max` entries.
fn wait_for_lag(
    args: &CatchUpArgs,
    cluster: &Cluster,
    leader: SocketAddr,
    away: usize,
    lag_max: u64,
) -> Result<Instant, ScenarioError> {
    let deadline = Instant::now() + Duration::from_secs(args.patience);
    let mut control = Control::connect(leader)?;
    loop {
        let lag = control.lag_of(cluster.clients()[away])?;
        if lag.is_some_and(|lag| lag <= lag_max) {
            return Ok(Instant::now());
        }
        if Instant::now() >= deadline {
            return Err(ScenarioError::NotCaughtUp(args.patience, lag));
        }
        thread::sleep(POLL_PERIOD);
    }
}

/// Prints the table; whether the goal is reached.
fn report(phases: &Phases, timed: &[Timed]) -> bool {
    paced::print_heads();
    let line = |name: &str, span: Span| paced::print_line(name, span, timed);
    let before = line("baseline, before", phases.before);
    line("member startup", phases.starting);
    let during = line("catching up", phases.catching_up);
    let after = line("baseline, after", phases.after);
    let factor = during / before.max(after);
    println!(
        "{} writes missed; p99 while catching up is {factor:.2} times the baseline (limit {FACTOR_MAX})",
        phases.missed
    );
    factor <= FACTOR_MAX
}
