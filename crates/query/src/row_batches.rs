//! Runs a batch program on rows that are not a segment of a collection: those of an index scan, a
//! time series, a sort, or a transaction.

use query_language::aggregation::{Output, Program};
use query_language::batch::{Declined, Extraction};
use query_language::resources::{MemoryShare, QueryResources, SHARE_BYTES_FREE};

use crate::row::Row;

/// The limits of a batch.
pub(crate) const ROWS_MAX: usize = 1024;
pub(crate) const ROW_BYTES_MAX: usize = 256 << 10;
/// Fewer rows or bytes do not pay for compiling a program and allocating its vectors, unless the
/// batch is full.
const ROWS_MIN: usize = 48;
const ROW_BYTES_MIN: usize = 4 << 10;

/// Compiles the program once there are enough rows, and stops trying while batches are declined.
pub(crate) struct RowBatches {
    program: Option<(Program, Extraction)>,
    share: MemoryShare,
    /// How many more batches go straight to the interpreter, and how many will after a decline.
    pause: u64,
    next_pause: u64,
}

impl RowBatches {
    pub fn new(resources: &QueryResources) -> RowBatches {
        RowBatches {
            program: None,
            share: resources.optional_share(SHARE_BYTES_FREE),
            pause: 0,
            next_pause: 4,
        }
    }

    /// Whether the next rows should be collected for [`RowBatches::run`]. Each call counts as a batch.
    pub fn is_due(&mut self) -> bool {
        let is_due = self.pause == 0;
        self.pause = self.pause.saturating_sub(1);
        is_due
    }

    /// Leaves all further rows to the interpreter.
    pub fn stop(&mut self) {
        self.pause = u64::MAX;
        self.share.hold(0);
    }

    /// The output for `rows`; `None` if they must go through the interpreter.
    pub fn run(
        &mut self,
        rows: &[Row],
        compile: impl FnOnce() -> Option<Program>,
    ) -> Option<Output> {
        if self.program.is_none() {
            let bytes: usize = rows.iter().map(|it| it.as_bytes().len()).sum();
            (rows.len() >= ROWS_MIN && bytes >= ROW_BYTES_MIN || bytes >= ROW_BYTES_MAX)
                .then_some(())?;
            let Some(program) = compile() else {
                self.stop();
                return None;
            };
            let extraction = Extraction::new(program.columns());
            self.program = Some((program, extraction));
        }
        let output = self.try_run(rows);
        if output.is_err() {
            self.pause = self.next_pause;
            self.next_pause = self.next_pause.saturating_mul(4);
        }
        output.ok()
    }

    fn try_run(&mut self, rows: &[Row]) -> Result<Output, Declined> {
        let (program, extraction) = self.program.as_ref().ok_or(Declined::Unsuitable)?;
        let is_large = |it: &Row| it.as_bytes().len() > ROW_BYTES_MAX;
        if rows.iter().any(is_large) || !self.share.hold(SHARE_BYTES_FREE) {
            return Err(Declined::TooLarge);
        }
        let mut extractor = extraction.begin(rows.len(), SHARE_BYTES_FREE);
        rows.iter().try_for_each(|it| extractor.push(it))?;
        let columns: Vec<_> = extractor.finish().map(|it| it.vector).collect();
        program.run(&columns, rows.len(), SHARE_BYTES_FREE)
    }
}
