//! Counts the rows of each stage and the time until it returns them, for explain.

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};

use super::batch_stage::Output;
use crate::context::DocumentStream;

/// The nanoseconds since some fixed moment. Nothing but statistics may depend on it.
pub type Stopwatch = Arc<dyn Fn() -> u64 + Send + Sync>;

/// What one stage has done so far. Stages that run as one have the same statistics.
#[derive(Debug, Clone, Copy)]
pub struct StageStatistics {
    /// The documents that the stage has returned.
    pub returned: u64,
    /// The time that it took, including that of the stages before it, as in MongoDB.
    pub time_ns: u64,
    /// Whether any of its rows were processed as vectors.
    pub has_batches: bool,
}

/// The statistics of a pipeline's input, and then those of its stages.
pub struct Meter {
    stopwatch: Stopwatch,
    entries: Mutex<Vec<StageStatistics>>,
}

impl Meter {
    pub(super) fn new(stages: usize, stopwatch: Stopwatch) -> Meter {
        let idle = StageStatistics {
            returned: 0,
            time_ns: 0,
            has_batches: false,
        };
        let entries = Mutex::new(vec![idle; 1 + stages]);
        Meter { stopwatch, entries }
    }

    /// Measures the input of the pipeline.
    pub fn of_input(self: &Arc<Self>, rows: DocumentStream) -> DocumentStream {
        self.measured(0..1, rows)
    }

    /// Measures the output of the stages at `positions`, which run as one.
    pub(super) fn of_stages(
        self: &Arc<Self>,
        positions: Range<usize>,
        rows: DocumentStream,
    ) -> DocumentStream {
        self.measured(positions.start + 1..positions.end + 1, rows)
    }

    /// Runs `read`, which produces input for the first `stages` stages before they are pulled.
    pub fn ahead_of<T>(&self, stages: usize, read: impl FnOnce() -> T) -> T {
        let begun = (self.stopwatch)();
        let result = read();
        let time_ns = (self.stopwatch)().saturating_sub(begun);
        for entry in &mut self.entries()[..=stages] {
            entry.time_ns += time_ns;
        }
        result
    }

    /// Counts rows of an input that is not measured by [`Meter::of_input`].
    pub fn add_input(&self, rows: usize) {
        self.entries()[0].returned += rows as u64;
    }

    /// Counts a batch that has gone through the first stages, and into the blocking stage after them.
    /// `is_scanned` says whether the input has produced it.
    pub fn add_batch(&self, batch: &Output, is_scanned: bool) {
        let mut entries = self.entries();
        entries[0].has_batches |= is_scanned;
        let stage_rows = batch.stage_rows.iter().chain(&[0]);
        for (entry, rows) in entries[1..].iter_mut().zip(stage_rows) {
            entry.returned += *rows as u64;
            entry.has_batches = true;
        }
    }

    fn measured(
        self: &Arc<Self>,
        entries: Range<usize>,
        mut rows: DocumentStream,
    ) -> DocumentStream {
        let meter = Arc::clone(self);
        Box::new(std::iter::from_fn(move || {
            let begun = (meter.stopwatch)();
            let next = rows.next();
            let time_ns = (meter.stopwatch)().saturating_sub(begun);
            for entry in &mut meter.entries()[entries.clone()] {
                entry.returned += u64::from(matches!(next, Some(Ok(_))));
                entry.time_ns += time_ns;
            }
            next
        }))
    }

    pub(super) fn entries(&self) -> MutexGuard<'_, Vec<StageStatistics>> {
        self.entries.lock().expect("a panic ends the pipeline")
    }
}

impl std::fmt::Debug for Meter {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Meter")
    }
}
