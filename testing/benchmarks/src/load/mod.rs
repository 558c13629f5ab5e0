//! Closed-loop measurements on `load_generator`, the same for every system.
//!
//! Operations that end before the warm-up is over, or after the measurement's end, are not counted.

#[cfg(test)]
mod tests;
mod values;

use std::net::SocketAddr;
use std::ops::Range;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use load_generator::{Client, Connector, Limit, Pace, Plan, Recorder, RunError, Schedule};

use crate::mongo::Connections;
pub(crate) use values::{Id, Ids, VALUE_BYTES, Values};

/// Longest latency the histogram tells apart, in nanoseconds.
const LATENCY_NS_MAX: u64 = 120_000_000_000;
/// How long operations under way at the end may still take.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);

/// Why a measurement failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error("cannot connect to {address}: {reason}")]
    Connect { address: SocketAddr, reason: String },
    #[error("the connection failed: {0}")]
    Io(#[from] std::io::Error),
    #[error("HTTP/2 failed: {0}")]
    Http2(#[from] h2::Error),
    #[error("the server returned an error: {0}")]
    Refused(String),
    #[error(transparent)]
    Command(#[from] client::ClientError),
    #[error("wrong answer: {0}")]
    Wrong(String),
    #[error("malformed server reply: {0}")]
    Protocol(String),
    #[error("operations still hung {0:?} after the measurement's end")]
    Hung(Duration),
    #[error("no operation completed within {0:?}")]
    Stalled(Duration),
    #[error("a thread of the load generator ended early")]
    ThreadLost,
}

impl From<RunError> for LoadError {
    fn from(error: RunError) -> LoadError {
        match error {
            RunError::Runtime(error) => LoadError::Io(error),
            RunError::Panic => LoadError::ThreadLost,
            RunError::Hung(timeout) => LoadError::Hung(timeout),
        }
    }
}

/// How hard and how long.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Shape {
    pub clients: usize,
    pub threads: usize,
    pub warm_up: Duration,
    pub measure: Duration,
}

/// What one measurement saw.
#[derive(Debug)]
pub(crate) struct Measurement {
    /// Documents or keys handled within the window.
    pub handled: u64,
    /// Latency of each operation in nanoseconds.
    pub latency_ns: Histogram<u64>,
    pub window: Duration,
}

/// Runs one measurement. `on_edge` is called at the start and at the end of the window, to take readings of its own.
pub(crate) fn run<C>(
    connector: &C,
    shape: Shape,
    mut on_edge: impl FnMut(),
) -> Result<Measurement, LoadError>
where
    C: Connector<Client: Client<Output: Into<u64>, Error = LoadError>>,
{
    let plan = Plan {
        clients: shape.clients,
        threads: shape.threads,
        warm_up: shape.warm_up,
        limit: Limit::Duration(shape.measure),
        pace: Pace::ClosedLoop,
        drain_timeout: Some(DRAIN_TIMEOUT),
    };
    let window = |it: &Schedule| it.measure_from..it.measure_from + shape.measure;
    let recorder = |_, it: &Schedule| InWindow(window(it), Measurement::new(shape.measure));
    let threads = load_generator::run(connector, plan, recorder, |schedule, _| {
        for edge in [window(schedule).start, window(schedule).end] {
            std::thread::sleep(edge.saturating_duration_since(Instant::now()));
            on_edge();
        }
    })?;
    let mut total = Measurement::new(shape.measure);
    threads.iter().for_each(|thread| total.merge(&thread.1));
    Ok(total)
}

/// Runs without a warm-up or readings, to load data.
pub(crate) fn burst(
    connections: &Connections,
    clients: usize,
    threads: usize,
    measure: Duration,
) -> Result<Measurement, LoadError> {
    let shape = Shape {
        clients,
        threads,
        warm_up: Duration::ZERO,
        measure,
    };
    run(connections, shape, || {})
}

/// Records the operations that end within a window; their output is the number of documents or keys.
struct InWindow(Range<Instant>, Measurement);

impl<Handled: Into<u64>> Recorder<Handled> for InWindow {
    fn record(&mut self, started: Instant, ended: Instant, handled: Handled) {
        if self.0.contains(&ended) {
            self.1.handled += handled.into();
            let nanoseconds = u64::try_from((ended - started).as_nanos()).unwrap_or(LATENCY_NS_MAX);
            self.1.latency_ns.saturating_record(nanoseconds.max(1));
        }
    }
}

impl Measurement {
    fn new(window: Duration) -> Self {
        Measurement {
            handled: 0,
            latency_ns: Histogram::new_with_bounds(1, LATENCY_NS_MAX, 3)
                .expect("constant bounds and precision that the histogram accepts"),
            window,
        }
    }

    fn merge(&mut self, other: &Measurement) {
        self.handled += other.handled;
        self.latency_ns
            .add(&other.latency_ns)
            .expect("both histograms have the same bounds");
    }

    pub(crate) fn per_second(&self) -> f64 {
        self.handled as f64 / self.window.as_secs_f64()
    }

    pub(crate) fn quantile_ms(&self, quantile: f64) -> f64 {
        self.latency_ns.value_at_quantile(quantile) as f64 / 1e6
    }
}
