//! Per-second latency statistics. Each thread records its completed operations in a histogram for
//! the current second, and submits the histogram when the next second begins. Once all threads have
//! moved past a second, its merged histogram is reduced to a `Point`.

use std::collections::BTreeMap;
use std::sync::Arc;

use hdrhistogram::Histogram;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::load::LATENCY_US_MAX;

/// Significant digits of the per-second histograms.
const DIGITS: u8 = 2;

/// One second of the measurement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Point {
    /// The offset from the start of the measurement.
    pub second: u64,
    /// Operations completed in this second.
    pub operations: u64,
    pub p50_us: u64,
    pub p99_us: u64,
    pub max_us: u64,
}

impl Point {
    pub fn as_json(&self) -> Value {
        json!({ "second": self.second, "operations": self.operations, "p50_us": self.p50_us, "p99_us": self.p99_us,
            "max_us": self.max_us })
    }
}

/// The per-second histograms of all threads.
pub(super) struct Timeline(Mutex<Seconds>);

struct Seconds {
    /// Each thread's current second; `None` once the thread has finished.
    threads: Vec<Option<u64>>,
    open: BTreeMap<u64, Histogram<u64>>,
    points: Vec<Point>,
}

impl Timeline {
    pub fn new(threads: usize) -> Timeline {
        Timeline(Mutex::new(Seconds {
            threads: vec![Some(0); threads],
            open: BTreeMap::new(),
            points: Vec::new(),
        }))
    }

    /// The recorder for one thread.
    pub fn recorder(self: &Arc<Self>, thread: usize) -> Recorder {
        Recorder {
            timeline: Arc::clone(self),
            thread,
            second: 0,
            latency_us: histogram(),
        }
    }

    /// The point of the latest complete second.
    pub fn latest(&self) -> Option<Point> {
        self.0.lock().points.last().copied()
    }

    /// All points, including seconds without completions. The threads must have finished.
    pub fn points(&self) -> Vec<Point> {
        self.0.lock().points.clone()
    }

    fn submit(&self, thread: usize, filled: (u64, &Histogram<u64>), next: Option<u64>) {
        let mut seconds = self.0.lock();
        if !filled.1.is_empty() {
            let all = seconds.open.entry(filled.0).or_insert_with(histogram);
            all.add(filled.1).expect("histograms of the same shape");
        }
        seconds.threads[thread] = next;
        seconds.close();
    }
}

impl Seconds {
    /// Converts the seconds that all threads have moved past into points.
    fn close(&mut self) {
        let behind = self.threads.iter().flatten().min().copied();
        while let Some(first) = self.open.first_entry() {
            let second = *first.key();
            if behind.is_some_and(|behind| second >= behind) {
                return;
            }
            let latency = first.remove();
            let missing = self.points.last().map_or(0, |point| point.second + 1)..second;
            self.points.extend(missing.map(|second| Point {
                second,
                ..Point::default()
            }));
            self.points.push(Point {
                second,
                operations: latency.len(),
                p50_us: latency.value_at_quantile(0.5),
                p99_us: latency.value_at_quantile(0.99),
                max_us: latency.max(),
            });
        }
    }
}

/// One thread's histogram for the current second.
pub(super) struct Recorder {
    timeline: Arc<Timeline>,
    thread: usize,
    second: u64,
    latency_us: Histogram<u64>,
}

impl Recorder {
    /// Records an operation that completed in `second`, which must not decrease.
    pub fn record(&mut self, second: u64, latency_us: u64) {
        if second > self.second {
            let filled = (self.second, &self.latency_us);
            self.timeline.submit(self.thread, filled, Some(second));
            self.latency_us.reset();
            self.second = second;
        }
        self.latency_us.saturating_record(latency_us);
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        let filled = (self.second, &self.latency_us);
        self.timeline.submit(self.thread, filled, None);
    }
}

fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_US_MAX, DIGITS).expect("fixed bounds")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_point_is_emitted_once_every_thread_has_passed_its_second() {
        let timeline = Arc::new(Timeline::new(2));
        {
            let (mut first, mut second) = (timeline.recorder(0), timeline.recorder(1));
            for latency_us in 1..=100 {
                first.record(0, latency_us);
            }
            second.record(0, 5_000);
            first.record(1, 7);
            assert_eq!(timeline.latest(), None, "the other thread may add to it");
            second.record(3, 9);
            let point = timeline.latest().expect("both have left the first second");
            assert_eq!((point.second, point.operations), (0, 101));
            assert!((50..=51).contains(&point.p50_us), "{point:?}");
            assert!((5_000..5_100).contains(&point.max_us), "{point:?}");
        }
        let points = timeline.points();
        let counts: Vec<_> = points
            .iter()
            .map(|point| (point.second, point.operations))
            .collect();
        assert_eq!(counts, [(0, 101), (1, 1), (2, 0), (3, 1)], "a pause shows");
    }
}
