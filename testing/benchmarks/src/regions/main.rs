//! `regions`: latency, traffic and failover time of a cluster whose members are far apart.
//!
//! Members are processes in network namespaces on this machine, with fsync on, and share its CPUs.
//! All regions are equally far apart, and the links have no loss or bandwidth limit. The output is
//! Markdown, for docs/reference/benchmarks.md.
#![forbid(unsafe_code)]

mod failover;
mod latency;
mod traffic;

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

use benchmarks::machine::Machine;
use clap::{Parser, ValueEnum};
use end_to_end::Cluster;
use end_to_end::regions::{Placement, Regions, Role, THREE_REGIONS, TWO_REGIONS};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const DATABASE: &str = "regions";
/// The write concern that waits for members in two regions.
const TAGGED_MODE: &str = "twoRegions";

#[derive(Debug, Parser)]
#[command(
    name = "regions",
    about = "Measure latency, traffic and failover time across regions (needs root and iproute2)"
)]
struct Cli {
    /// The cstore binary to measure; temporary data directories are created beside it
    cstore: PathBuf,
    /// Round-trip time between any two regions
    #[arg(long, default_value_t = 80, value_parser = clap::value_parser!(u64).range(1..=500))]
    round_trip_ms: u64,
    /// Placement of the members
    #[arg(long, value_enum, default_value_t = Layout::Three)]
    layout: Layout,
    /// Measurements of each operation; 0 skips the latency table
    #[arg(long, default_value_t = 7)]
    samples: usize,
    /// Seconds for which idle traffic is counted; 0 skips the traffic table
    #[arg(long, default_value_t = 10)]
    idle_seconds: u64,
    /// Number of times to kill the leader, and to cut off its region; 0 skips the failover table
    #[arg(long, default_value_t = 10)]
    failovers: usize,
    /// Further arguments for `cstore serve`, after `--`
    #[arg(last = true)]
    serve_arguments: Vec<String>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Layout {
    /// One voter in each of three regions, and a read replica in a fourth
    Three,
    /// Two voters in each of two regions, and a priority-0 voter in a third place
    Two,
}

/// The cluster being measured.
struct Setup<'a> {
    regions: &'a Regions,
    cluster: Cluster,
    round_trip: Duration,
    /// False for releases without tags and read replicas, which are measured for comparison.
    has_tags: bool,
}

impl Setup<'_> {
    /// A member outside the region of `leader`; the read replica if there is one.
    fn remote_member(&self, leader: usize) -> usize {
        let region = self.regions.layout[leader].region;
        let outside = self.regions.members_outside(region);
        *outside.last().expect("a layout has several regions")
    }

    /// A time in milliseconds and, in parentheses, in round trips.
    fn format(&self, time: Duration) -> String {
        let round_trips = time.div_duration_f64(self.round_trip);
        format!("{:.1} ({round_trips:.1})", time.as_secs_f64() * 1e3)
    }
}

fn main() -> ExitCode {
    match run(&Cli::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("regions: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(cli: &Cli) -> Result<()> {
    let program = std::path::absolute(&cli.cstore)?;
    let has_tags = has_tags(&program)?;
    let mut layout = match cli.layout {
        Layout::Three => THREE_REGIONS.to_vec(),
        Layout::Two => TWO_REGIONS.to_vec(),
    };
    layout.retain(|it| has_tags || it.role != Role::ReadReplica);
    let round_trip = Duration::from_millis(cli.round_trip_ms);
    let regions = Regions::make(&layout, round_trip)?;
    describe(&program, &layout, round_trip)?;
    let arguments = |placement: &Placement| {
        let mut arguments = placement.role_arguments();
        if has_tags {
            arguments.push(placement.tag_argument());
            arguments.push(format!("--write-concern-mode={TAGGED_MODE}=region:2"));
        }
        arguments.extend_from_slice(&cli.serve_arguments);
        arguments
    };
    regions.observe(async || {
        let mut setup = Setup {
            regions: &regions,
            cluster: regions.start(&program, arguments).await,
            round_trip,
            has_tags,
        };
        // Traffic comes first, while no driver uses the links.
        if cli.idle_seconds > 0 {
            traffic::report(&setup, Duration::from_secs(cli.idle_seconds)).await?;
        }
        if cli.samples > 0 {
            latency::report(&setup, cli.samples).await?;
        }
        if cli.failovers > 0 {
            failover::report(&mut setup, cli.failovers).await?;
        }
        Ok(())
    })
}

fn has_tags(program: &Path) -> Result<bool> {
    let help = Command::new(program).args(["serve", "--help"]).output();
    let help = help.map_err(|error| format!("cannot run {}: {error}", program.display()))?;
    Ok(String::from_utf8_lossy(&help.stdout).contains("--write-concern-mode"))
}

fn describe(program: &Path, layout: &[Placement], round_trip: Duration) -> Result<()> {
    let load = std::fs::read_to_string("/proc/loadavg")?;
    let machine = Machine::probe(program.parent().unwrap_or(program))?;
    let members = layout.iter().map(|it| match it.role {
        Role::Voter { priority: 0 } => format!("{} (priority 0)", it.region),
        Role::Voter { .. } => it.region.to_owned(),
        Role::ReadReplica => format!("{} (read replica)", it.region),
    });
    println!(
        "Members: {}. Round trip: {round_trip:?}.",
        members.collect::<Vec<_>>().join(", ")
    );
    println!(
        "{} cores of {}, Linux {}, fdatasync {:.2} ms, load average {}.",
        machine.cores,
        machine.processor,
        machine.kernel,
        machine.sync_ms,
        load.split(' ').next().unwrap_or_default()
    );
    Ok(())
}

/// The median of at least one time; the upper one for an even count.
fn median(mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    times[times.len() / 2]
}
