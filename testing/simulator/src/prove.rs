//! `cargo sim prove`: shows that every planted fault is found.
//!
//! Builds a copy of the workspace's sources that has every fault behind a switch, and runs seeds with each fault until one finds
//! something. Fails if that seed also fails without the fault, if a patch no longer fits or compiles, or if no seed below the bound
//! notices it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{BufRead, BufReader};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Instant;

use crate::planted::{self, Patch};
use crate::switches;

/// Seeds per process. Few, so that the other CPUs stop soon after a finding.
const SEEDS_PER_RUN: u64 = 4;
/// Bytes of a finding in the table.
const FINDING_SHOWN_MAX: usize = 110;

/// What to prove.
#[derive(Clone, Debug)]
pub struct Options {
    /// Seeds per fault.
    pub seeds_max: u64,
    /// Only these faults; all if empty.
    pub names: BTreeSet<String>,
    /// Whether to stop after the build and print the program's path. It runs without any fault by default.
    pub build_only: bool,
}

/// How a fault fared.
struct Row {
    name: String,
    seeds: Option<u64>,
    seconds: f64,
    finding: String,
}

/// The workspace's root.
pub fn root() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.ancestors().nth(2).unwrap_or(here).to_owned()
}

/// Runs the proof; prints a line per fault as it goes, and the table at the end.
pub fn run(options: &Options) -> Result<(), String> {
    let root = root();
    let mut patches = planted::load(&root.join("testing/simulator/planted"))?;
    let patched = switches::combine(&patches, &root)?
        .into_iter()
        .map(|(path, text)| (root.join(path), text))
        .collect();
    let is_unknown = |name: &&String| patches.iter().all(|patch| patch.name != **name);
    if let Some(name) = options.names.iter().find(is_unknown) {
        return Err(format!("there is no planted fault {name}"));
    }
    patches.retain(|patch| options.names.is_empty() || options.names.contains(&patch.name));
    let target = std::env::var_os("CARGO_TARGET_DIR").map_or(root.join("target"), PathBuf::from);
    let place = Place {
        sources: target.join("planted/sources"),
        build: target.join("planted/build"),
    };
    // `.ci/release` runs two steps at once that share the copy.
    let lock = fs::create_dir_all(&place.sources)
        .and_then(|()| fs::File::open(&place.sources))
        .and_then(|directory| directory.lock().map(|()| directory))
        .map_err(|error| format!("cannot lock {}: {error}", place.sources.display()))?;
    place.copy(&root, &patched)?;
    drop(lock);
    place.build()?;
    if options.build_only {
        println!("{}", place.program().display());
        return Ok(());
    }
    let mut rows = Vec::new();
    for patch in &patches {
        let row = place.prove(patch, options.seeds_max)?;
        println!("{}", row.line());
        rows.push(row);
    }
    print_table(&rows);
    let missed: Vec<&str> = rows
        .iter()
        .filter(|row| row.seeds.is_none())
        .map(|row| row.name.as_str())
        .collect();
    match missed.is_empty() {
        true => Ok(()),
        false => Err(format!(
            "not found within {} seeds: {}",
            options.seeds_max,
            missed.join(", ")
        )),
    }
}

/// The text to copy in place of a source file's own.
type Patched = BTreeMap<PathBuf, String>;

struct Place {
    sources: PathBuf,
    build: PathBuf,
}

impl Place {
    /// Updates the copy; touches only files that differ, so that only what changed is built again.
    fn copy(&self, root: &Path, patched: &Patched) -> Result<(), String> {
        for name in ["Cargo.toml", "Cargo.lock"] {
            copy_file(&root.join(name), &self.sources.join(name))?;
        }
        ["crates", "testing"].iter().try_for_each(|name| {
            copy_directory(&root.join(name), &self.sources.join(name), patched)
        })
    }

    fn program(&self) -> PathBuf {
        self.build.join("sim/simulator")
    }

    fn build(&self) -> Result<(), String> {
        let output = Command::new(std::env::var_os("CARGO").unwrap_or("cargo".into()))
            .args(["build", "--quiet", "--profile", "sim", "-p", "simulator"])
            .args(["--config", "profile.sim.debug=false"])
            .arg("--target-dir")
            .arg(&self.build)
            .current_dir(&self.sources)
            .output()
            .map_err(|error| format!("cannot run cargo: {error}"))?;
        match output.status.success() {
            true => Ok(()),
            false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
        }
    }

    /// The first seed that finds something, and what. Uses every CPU.
    fn hunt(&self, seeds_max: u64, fault: &Patch) -> Result<Option<(u64, String)>, String> {
        let next = AtomicU64::new(0);
        let search = || loop {
            let first = next.fetch_add(SEEDS_PER_RUN, Ordering::Relaxed);
            if first >= seeds_max {
                return (first, Ok(None));
            }
            let seeds = first..seeds_max.min(first + SEEDS_PER_RUN);
            let found = self.run_seeds(seeds, &fault.arguments, Some(fault));
            if found != Ok(None) {
                next.fetch_max(seeds_max, Ordering::Relaxed);
                return (first, found);
            }
        };
        let cpus = thread::available_parallelism().map_or(1, usize::from);
        let earliest = thread::scope(|scope| {
            let searches: Vec<_> = (0..cpus).map(|_| scope.spawn(search)).collect();
            let ended = searches
                .into_iter()
                .map(|search| search.join().expect("a search does not panic"));
            ended.min_by_key(|(first, _)| *first)
        });
        earliest.map_or(Ok(None), |(_, found)| found)
    }

    fn run_seeds(
        &self,
        seeds: Range<u64>,
        arguments: &[String],
        fault: Option<&Patch>,
    ) -> Result<Option<(u64, String)>, String> {
        let mut child = Command::new(self.program())
            .args(["--seeds", &format!("{seeds:?}")])
            .args(arguments)
            .env(switches::VARIABLE, fault.map_or("", |it| &it.name))
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .map_err(|error| format!("cannot run the simulator: {error}"))?;
        let output = child.stdout.take().ok_or("the simulator has no output")?;
        let mut found = None;
        let mut last = String::new();
        for line in BufReader::new(output).lines() {
            let line = line.map_err(|error| format!("cannot read the simulator: {error}"))?;
            if let Some((seed, finding)) = line.split_once(" FOUND ") {
                let seed = seed.trim_start_matches("seed ").trim();
                found = seed.parse().ok().map(|seed| (seed, finding.to_owned()));
            }
            last = line;
        }
        let status = child
            .wait()
            .map_err(|error| format!("cannot wait for the simulator: {error}"))?;
        match (&found, status.success()) {
            (None, false) => Err(format!("the simulator ended with {status}: {last}")),
            _ => Ok(found),
        }
    }

    fn prove(&self, patch: &Patch, seeds_max: u64) -> Result<Row, String> {
        let began = Instant::now();
        let found = self.hunt(seeds_max, patch)?;
        if let Some((seed, _)) = found
            && let Some((_, finding)) = self.run_seeds(seed..seed + 1, &patch.arguments, None)?
        {
            let name = &patch.name;
            return Err(format!("seed {seed} also fails without {name}: {finding}"));
        }
        let seconds = began.elapsed().as_secs_f64();
        Ok(Row {
            name: patch.name.clone(),
            seeds: found.as_ref().map(|(seed, _)| seed + 1),
            seconds,
            finding: found.map_or("nothing".to_owned(), |(_, finding)| finding),
        })
    }
}

impl Row {
    fn line(&self) -> String {
        let seeds = self
            .seeds
            .map_or("not found".to_owned(), |it| it.to_string());
        let finding: String = self.finding.chars().take(FINDING_SHOWN_MAX).collect();
        format!(
            "| {} | {seeds} | {:.1} | {} |",
            self.name,
            self.seconds,
            finding.replace('|', "/")
        )
    }
}

fn print_table(rows: &[Row]) {
    println!("\n| planted fault | seeds | seconds | found as |\n|---|---|---|---|");
    for row in rows {
        println!("{}", row.line());
    }
}

fn copy_directory(from: &Path, to: &Path, patched: &Patched) -> Result<(), String> {
    let list = |directory: &Path| -> Result<BTreeSet<PathBuf>, String> {
        let entries = fs::read_dir(directory)
            .map_err(|error| format!("cannot list {}: {error}", directory.display()))?;
        Ok(entries
            .filter_map(|entry| Some(PathBuf::from(entry.ok()?.file_name())))
            .filter(|name| name != Path::new("target") && name != Path::new("node_modules"))
            .collect())
    };
    fs::create_dir_all(to).map_err(|error| format!("cannot create {}: {error}", to.display()))?;
    let names = list(from)?;
    for gone in list(to)?.difference(&names) {
        let gone = to.join(gone);
        let removed = match gone.is_dir() {
            true => fs::remove_dir_all(&gone),
            false => fs::remove_file(&gone),
        };
        removed.map_err(|error| format!("cannot remove {}: {error}", gone.display()))?;
    }
    for name in names {
        let (from, to) = (from.join(&name), to.join(&name));
        match patched.get(&from) {
            Some(text) => write_if_different(&to, text.as_bytes())?,
            None if from.is_dir() => copy_directory(&from, &to, patched)?,
            None => copy_file(&from, &to)?,
        }
    }
    Ok(())
}

fn copy_file(from: &Path, to: &Path) -> Result<(), String> {
    let bytes =
        fs::read(from).map_err(|error| format!("cannot read {}: {error}", from.display()))?;
    write_if_different(to, &bytes)
}

fn write_if_different(to: &Path, bytes: &[u8]) -> Result<(), String> {
    if fs::read(to).is_ok_and(|there| there == bytes) {
        return Ok(());
    }
    if let Some(directory) = to.parent() {
        fs::create_dir_all(directory)
            .map_err(|error| format!("cannot create {}: {error}", directory.display()))?;
    }
    fs::write(to, bytes).map_err(|error| format!("cannot write {}: {error}", to.display()))
}
