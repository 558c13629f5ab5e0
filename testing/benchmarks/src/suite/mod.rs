//! `mongodb`: the same workloads on three members of MongoDB and on three of Collection Store.
//!
//! Promises: both systems get the same data and the same commands from the same client, with
//! default settings. They take turns at each workload while the other is idle, so that a change in
//! the machine's speed affects both.
//! Query results are compared between the systems; the other workloads check their own
//! invariants. A workload that fails or times out is reported as such and the run continues. The
//! output files are rewritten after every workload, so an interrupted run keeps its results.
//! Does not: measure a driver, a network, or data that exceeds the machine's memory.

mod answers;
mod bank;
mod chart;
mod queries;
mod queue;
mod results;
mod runner;
mod schemas;
mod shop;
mod table;
mod target;
#[cfg(test)]
mod tests;
mod workloads;
mod ycsb;
mod zipfian;

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use benchmarks::machine::Machine;
use bson::rawdoc;
use clap::Args;

use crate::cluster::{self, Cluster, ClusterError};
use crate::load::LoadError;
use crate::mongo::Exchange;
use crate::scenario::{ScenarioError, beside_this_program, create_directory, file};

use results::{Outcome, Row, Run, System};
use runner::Runner;
use workloads::{Group, Kind, Workload};

/// Flags of the comparison with MongoDB.
#[derive(Debug, Args)]
pub(crate) struct SuiteArgs {
    /// Data sizes to run; 1 is 200,000 orders
    #[arg(long, default_value = "1,10", value_delimiter = ',', value_parser = positive)]
    scale: Vec<f64>,
    /// Only workloads whose name or group contains this text (repeatable)
    #[arg(long, value_name = "TEXT")]
    only: Vec<String>,
    /// List the workloads and exit
    #[arg(long)]
    list: bool,
    /// Duration of a throughput measurement; a query is repeated for a third of it
    #[arg(long, default_value_t = 2.0, value_parser = positive)]
    seconds: f64,
    /// Time limit of one query
    #[arg(long, default_value_t = 15.0, value_name = "SECONDS", value_parser = positive)]
    query_limit: f64,
    /// Path of mongod
    #[arg(long, default_value = "mongod", value_name = "PROGRAM")]
    mongod: PathBuf,
    /// Path of cstore (default: the directory of this program)
    #[arg(long, value_name = "PROGRAM")]
    cstore: Option<PathBuf>,
    /// Additional argument for mongod (repeatable)
    #[arg(long, value_name = "ARGUMENT", allow_hyphen_values = true)]
    mongod_arg: Vec<String>,
    /// Additional argument for `cstore serve` (repeatable)
    #[arg(long, value_name = "ARGUMENT", allow_hyphen_values = true)]
    cstore_arg: Vec<String>,
    /// MongoDB's electionTimeoutMillis, with heartbeats at a fifth of it (default: 10,000)
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(i32).range(50..))]
    mongod_election_timeout: Option<i32>,
    /// Directory for data and logs; put it on the disk to be measured
    #[arg(long, default_value = "target/compare", value_name = "DIR")]
    work_dir: PathBuf,
    /// Write PREFIX.json, PREFIX.md and PREFIX.svg (default: "mongodb" in --work-dir)
    #[arg(long, value_name = "PREFIX")]
    output: Option<PathBuf>,
    /// Do not measure; combine the JSON files of earlier runs into one report
    #[arg(long, value_name = "FILE", num_args = 1..)]
    from: Vec<PathBuf>,
}

fn positive(text: &str) -> Result<f64, String> {
    match text.parse() {
        Ok(number) if (0.01..=10_000.0).contains(&number) => Ok(number),
        _ => Err("expected a number from 0.01 to 10000".to_owned()),
    }
}

/// Measures, prints, and returns whether every workload completed with the right answers.
pub(crate) fn run(args: &SuiteArgs) -> Result<bool, ScenarioError> {
    let workloads = workloads::select(&args.only)?;
    if args.list {
        for workload in &workloads {
            println!("{}: {}", workload.group.title(), workload.name);
        }
        return Ok(true);
    }
    let output = args.output.clone();
    let mut report = Report {
        prefix: output.unwrap_or_else(|| args.work_dir.join("mongodb")),
        runs: Vec::new(),
    };
    for path in &args.from {
        let text = fs::read(path).map_err(file(path))?;
        let runs = serde_json::from_slice::<Vec<Run>>(&text);
        let runs = runs.map_err(|error| file(path)(error.into()))?;
        report.runs.extend(runs);
    }
    if args.from.is_empty() {
        measure(args, &workloads, &mut report)?;
    }
    report.save()?;
    print!("{}", table::markdown(&report.runs));
    eprintln!("wrote {}.json, .md and .svg", report.prefix.display());
    let mut rows = report.runs.iter().flat_map(|run| &run.rows);
    Ok(rows.all(|row| row.problems().is_empty()))
}

/// A query is measured this often, and the round with the median ratio is reported.
const QUERY_ROUNDS: usize = 3;
/// A slower query is measured in one round.
const REPEATED_MS_MAX: f64 = 1_000.0;

/// The results so far, and where they are saved.
struct Report {
    prefix: PathBuf,
    runs: Vec<Run>,
}

impl Report {
    fn current(&mut self) -> &mut Run {
        self.runs.last_mut().expect("a run was started")
    }

    fn save(&self) -> Result<(), ScenarioError> {
        let json = serde_json::to_string_pretty(&self.runs).expect("all keys are strings");
        let (table, chart) = (table::markdown(&self.runs), chart::svg(&self.runs));
        if let Some(directory) = self.prefix.parent() {
            fs::create_dir_all(directory).map_err(file(directory))?;
        }
        for (extension, content) in [("json", json), ("md", table), ("svg", chart)] {
            let path = self.prefix.with_added_extension(extension);
            fs::write(&path, content).map_err(file(&path))?;
        }
        Ok(())
    }
}

fn measure(
    args: &SuiteArgs,
    workloads: &[Workload],
    report: &mut Report,
) -> Result<(), ScenarioError> {
    let directory = create_directory(&args.work_dir)?;
    let machine = Machine::probe(&directory).map_err(file(&directory))?;
    for &scale in &args.scale {
        report.runs.push(Run {
            scale,
            mongodb: String::new(),
            setup: args.describe(&machine),
            footprints: BTreeMap::new(),
            rows: workloads.iter().map(Row::new).collect(),
        });
        // Separate directories, because each system's disk usage is measured from its own.
        let directories = ["mongodb", "cstore"].map(|name| directory.join(name));
        for directory in &directories {
            fs::create_dir_all(directory).map_err(file(directory))?;
        }
        let mongodb = args.start(System::Mongodb, &directories[0])?;
        report.current().mongodb = mongodb_build(mongodb.clients()[0])?;
        let mongodb = Runner::new(mongodb, &directories[0], scale, args)?;
        let cstore = args.start(System::Cstore, &directories[1])?;
        let cstore = Runner::new(cstore, &directories[1], scale, args)?;
        measure_both(mongodb, cstore, workloads, report)?;
        for directory in &directories {
            fs::remove_dir_all(directory).map_err(file(directory))?;
        }
        // The next run must not pay for writing back this one's pages.
        rustix::fs::sync();
    }
    fs::remove_dir_all(&directory).map_err(file(&directory))
}

/// The version for the report. A debug build is labelled, because its checks make some queries
/// several times slower.
fn mongodb_build(member: SocketAddr) -> Result<String, LoadError> {
    let mut connection = Exchange::connect(member)?;
    let (build, _) = connection.run(&rawdoc! { "buildInfo": 1, "$db": "admin" })?;
    let version = build.get_str("version").unwrap_or("unknown");
    if build.get_bool("debug").unwrap_or(false) {
        eprintln!(
            "warning: mongod {version} is a debug build; use a release build for a fair comparison"
        );
        return Ok(format!("{version} (debug)"));
    }
    Ok(version.to_owned())
}

/// Fills in every row.
fn measure_both(
    mut mongodb: Runner,
    mut cstore: Runner,
    workloads: &[Workload],
    report: &mut Report,
) -> Result<(), ScenarioError> {
    let begin = Instant::now();
    // Later workloads write for a fixed time, which leaves the faster system with more data.
    let has_equal_data = |it: &Workload| matches!(it.group, Group::Loading | Group::Queries);
    let last_with_equal_data = workloads.iter().rposition(has_equal_data);
    for (at, workload) in workloads.iter().enumerate() {
        let mut rounds = vec![measure_round(&mut mongodb, &mut cstore, workload)];
        let is_short = |it: &Outcome| it.figures().is_some_and(|it| it.time_ms < REPEATED_MS_MAX);
        while matches!(workload.kind, Kind::Query(_))
            && rounds.len() < QUERY_ROUNDS
            && rounds
                .iter()
                .all(|it| is_short(&it.cstore) && is_short(&it.mongodb))
        {
            rounds.push(measure_round(&mut mongodb, &mut cstore, workload));
        }
        let ratio = |row: &Row| {
            let both = row.cstore.figures().zip(row.mongodb.figures());
            both.map_or(f64::INFINITY, |(ours, theirs)| {
                ours.time_ms / theirs.time_ms
            })
        };
        rounds.sort_by(|left, right| ratio(left).total_cmp(&ratio(right)));
        let (seconds, name) = (begin.elapsed().as_secs(), &workload.name);
        let ratios: Vec<f64> = rounds.iter().map(ratio).collect();
        // A failure in any round is reported.
        let failed = rounds.iter().position(|row| !row.problems().is_empty());
        let row = rounds.swap_remove(failed.unwrap_or(ratios.len() / 2));
        eprintln!(
            "{seconds:4} s  {name}: {} / {}; {ratios:.2?}",
            row.cstore, row.mongodb
        );
        let run = report.current();
        run.rows[at] = row;
        if Some(at) == last_with_equal_data {
            for (system, runner) in [(System::Mongodb, &mongodb), (System::Cstore, &cstore)] {
                run.footprints.insert(system, runner.footprint(system));
            }
        }
        report.save()?;
    }
    Ok(())
}

fn measure_round(mongodb: &mut Runner, cstore: &mut Runner, workload: &Workload) -> Row {
    // Loading must not separate the two measurements.
    mongodb.load_for(workload);
    cstore.load_for(workload);
    let mut row = Row::new(workload);
    let (expected, answers);
    (row.mongodb, expected) = mongodb.measure(workload, false);
    (row.cstore, answers) = cstore.measure(workload, false);
    if let Kind::Query(query) = workload.kind {
        row.answers_compared = expected.len().min(answers.len());
        row.mismatch = answers::compare(query.order, &expected, &answers).err();
    }
    if matches!(workload.kind, Kind::PointRead | Kind::Ycsb(_)) {
        row.mongodb_linearizable = mongodb.measure(workload, true).0;
    }
    row
}

impl SuiteArgs {
    fn cstore(&self) -> PathBuf {
        self.cstore.clone().unwrap_or_else(beside_this_program)
    }

    /// Selects the query engine that is the default in MongoDB 8.0. That of 7.0.34 has no hash
    /// join and is several times slower at `$group`.
    fn mongod_arguments(&self) -> Vec<String> {
        const ENGINE: &str = "internalQueryFrameworkControl";
        let mut arguments = self.mongod_arg.clone();
        if !arguments.iter().any(|argument| argument.contains(ENGINE)) {
            arguments.push(format!("--setParameter={ENGINE}=trySbeRestricted"));
        }
        arguments
    }

    fn window(&self) -> Duration {
        Duration::from_secs_f64(self.seconds)
    }

    fn start(&self, system: System, directory: &Path) -> Result<Cluster, ClusterError> {
        eprintln!("starting three members of {system}");
        match system {
            System::Mongodb => {
                let timeout = self.mongod_election_timeout;
                cluster::start_mongod(&self.mongod, directory, &self.mongod_arguments(), timeout)
            }
            System::Cstore => {
                let members = cluster::MEMBERS;
                cluster::start_members(&self.cstore(), directory, members, &self.cstore_arg)
            }
        }
    }

    fn describe(&self, machine: &Machine) -> String {
        let mut settings = [self.cstore_arg.clone(), self.mongod_arguments()].concat();
        let timeout = self.mongod_election_timeout;
        settings.extend(timeout.map(|ms| format!("electionTimeoutMillis={ms}")));
        let settings = settings.join(" ");
        format!(
            "{}; three members each, default settings except `{settings}`. \
             {} cores ({}), {:.0} GiB, Linux {}, fdatasync in {:.2} ms.",
            cluster::version(&self.cstore()),
            machine.cores,
            machine.processor,
            machine.memory_gib,
            machine.kernel,
            machine.sync_ms,
        )
    }
}
