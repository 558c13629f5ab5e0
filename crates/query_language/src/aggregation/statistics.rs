//! Counts the rows of each stage and the time until it returns them, for explain.

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};

use super::stage::{INTERPRETER, RunStage, Stage};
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
    /// The name of its executor.
    pub executor: &'static str,
}

/// The statistics of a pipeline's input, and then those of its stages.
pub(super) struct Meter {
    stopwatch: Stopwatch,
    entries: Mutex<Vec<StageStatistics>>,
}

impl Meter {
    pub fn new(stages: usize, stopwatch: Stopwatch) -> Meter {
        let idle = StageStatistics {
            returned: 0,
            time_ns: 0,
            executor: INTERPRETER,
        };
        let entries = Mutex::new(vec![idle; 1 + stages]);
        Meter { stopwatch, entries }
    }

    /// Measures the input of the pipeline.
    pub fn of_input(self: &Arc<Self>, rows: DocumentStream) -> DocumentStream {
        self.measured(0..1, rows)
    }

    /// Measures the output of `stage`, which runs for the stages at `positions`.
    pub fn of_stage(
        self: &Arc<Self>,
        stage: &Stage,
        positions: Range<usize>,
        rows: DocumentStream,
    ) -> DocumentStream {
        let entries = positions.start + 1..positions.end + 1;
        for entry in &mut self.entries()[entries.clone()] {
            entry.executor = stage.as_other().map_or(INTERPRETER, RunStage::executor);
        }
        self.measured(entries, rows)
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

    pub fn entries(&self) -> MutexGuard<'_, Vec<StageStatistics>> {
        self.entries.lock().expect("a panic ends the pipeline")
    }
}

impl std::fmt::Debug for Meter {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Meter")
    }
}
