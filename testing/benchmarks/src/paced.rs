//! Writers at a fixed rate, each write timed from when it was due, so that a stall is not hidden by the writers that wait for
//! it; and the table of what they saw in each phase of a measurement.

use std::thread;
use std::time::{Duration, Instant};

use load_generator::{Limit, Pace, Plan, Recorder, Schedule};

use crate::mongo::Connections;
use crate::scenario::ScenarioError;
use crate::statistics::quantile_seconds;

/// One timed write: when it was due, and how long after that it was acknowledged.
pub(crate) type Timed = (Instant, Duration);
/// A phase of a measurement.
pub(crate) type Span = (Instant, Instant);

/// Lets the writers go on by themselves for a while.
pub(crate) fn quiet(seconds: u64) -> Span {
    let from = Instant::now();
    thread::sleep(Duration::from_secs(seconds));
    (from, Instant::now())
}

/// Writes at `rate` while `work` runs, and returns its result and the writes.
pub(crate) fn during<T>(
    connections: &Connections,
    rate: u64,
    clients: usize,
    work: impl FnOnce() -> Result<T, ScenarioError>,
) -> Result<(T, Vec<Timed>), ScenarioError> {
    let plan = Plan {
        clients,
        threads: 1,
        warm_up: Duration::ZERO,
        limit: Limit::Operations(u64::MAX),
        pace: Pace::RateIgnoringTimer(rate.max(1) as f64),
        drain_timeout: None,
    };
    let mut outcome = None;
    let recorder = |_, _: &Schedule| Writes(Vec::new());
    let mut threads = load_generator::run(connections, plan, recorder, |schedule, _| {
        outcome = Some(work());
        schedule.stop();
    })?;
    Ok((outcome.expect("the load ran")?, threads.remove(0).0))
}

struct Writes(Vec<Timed>);

impl Recorder<u64> for Writes {
    fn record(&mut self, started: Instant, ended: Instant, _: u64) {
        self.0.push((started, ended - started));
    }
}

/// The first line of the table.
pub(crate) fn print_heads() {
    println!(
        "{:<24} {:>9} {:>8} {:>9} {:>9} {:>9} {:>9} {:>9}",
        "phase", "seconds", "writes", "p50 ms", "p99 ms", "p99.9 ms", "worst ms", "worst at"
    );
}

/// A phase's line; returns its p99 in milliseconds.
pub(crate) fn print_line(name: &str, (from, to): Span, timed: &[Timed]) -> f64 {
    let within = timed.iter().filter(|(due, _)| *due >= from && *due < to);
    let worst = within.clone().max_by_key(|(_, latency)| *latency);
    let worst_at = worst.map_or(f64::NAN, |(due, _)| (*due - from).as_secs_f64());
    let mut latencies: Vec<Duration> = within.map(|(_, latency)| *latency).collect();
    latencies.sort();
    let quantile = |quantile: f64| quantile_seconds(&latencies, quantile) * 1e3;
    println!(
        "{name:<24} {:>9.1} {:>8} {:>9.2} {:>9.2} {:>9.2} {:>9.2} {worst_at:>9.2}",
        (to - from).as_secs_f64(),
        latencies.len(),
        quantile(0.5),
        quantile(0.99),
        quantile(0.999),
        quantile(1.0)
    );
    quantile(0.99)
}
