//! Runs the plan that is explained, and the stages of a pipeline that read its rows.

use std::sync::Arc;

use document::{DocumentError, ErrorKind};
use parking_lot::Mutex;
use query_language::aggregation::{DocumentStream, Meter, Pipeline, StageStatistics, Stopwatch};
use query_language::projection::TopLevelFields;
use state_machine::CommandError;

use crate::blocking_input;
use crate::cursor::{FindRows, SharedRows};
use crate::error::QueryError;
use crate::interrupt::Interrupt;
use crate::pipeline_rows::InputFailure;
use crate::row::Row;

/// The stages after a pipeline's leading find.
pub(super) struct LaterStages<'a> {
    pub stages: &'a Pipeline,
    /// Whether they run as [`Input::Blocking`](crate::pipeline_plan::Input::Blocking).
    pub is_split: bool,
    /// The fields that they read.
    pub needed: Option<TopLevelFields>,
    pub stopwatch: Stopwatch,
    pub interrupt: Interrupt,
    pub input_failure: InputFailure,
    /// The result of [`Pipeline::statistics`] and their error, once they have run.
    pub outcome: Option<(Vec<StageStatistics>, Option<CommandError>)>,
}

impl LaterStages<'_> {
    /// Runs the stages. An error of their own is part of the outcome, because the plan still exists.
    pub fn run(&mut self, input: DocumentStream) -> Result<(), QueryError> {
        let (stages, meter) = self.stages.metered(Arc::clone(&self.stopwatch));
        self.finish(stages.run(meter.of_input(input)), &meter)
    }

    /// Runs the stages on the rows of a find, with the executors that `aggregate` would use. Returns
    /// the rows, and how many of them the stages have read.
    pub fn run_on(&mut self, rows: FindRows) -> Result<(SharedRows, u64), QueryError> {
        let (stages, meter) = self.stages.metered(Arc::clone(&self.stopwatch));
        let rows = SharedRows::new(rows);
        let Some(split) = stages.split_per_document().filter(|_| self.is_split) else {
            return drain(rows, |it| it.next_input(), Some(self));
        };
        let operation = (self.interrupt.clone(), Arc::clone(&self.input_failure));
        self.finish(
            blocking_input::run(rows.clone(), split, self.needed.clone(), operation),
            &meter,
        )?;
        let input = self
            .outcome
            .as_ref()
            .and_then(|(statistics, _)| statistics.first());
        Ok((rows, input.map_or(0, |it| it.returned)))
    }

    fn finish(&mut self, mut output: DocumentStream, meter: &Meter) -> Result<(), QueryError> {
        let error = output.find_map(Result::err);
        drop(output);
        let statistics = self.stages.statistics(meter);
        let is_interrupted = error
            .as_ref()
            .is_some_and(|it| it.kind == ErrorKind::Interrupted);
        let error = self
            .input_failure
            .lock()
            .take()
            .or(error.map(QueryError::from));
        let error = match (error, self.interrupt.reason()) {
            (None, _) => None,
            (Some(QueryError::Command(_)), Some(reason)) => {
                return Err(QueryError::Interrupted(reason));
            }
            (Some(QueryError::Command(error)), None) if !is_interrupted => Some(error),
            (Some(error), _) => return Err(error),
        };
        self.outcome = Some((statistics, error));
        Ok(())
    }
}

/// Reads as many rows as `later` pulls, or else all. Returns the source and the number of rows.
pub(super) fn drain<S: Send + 'static>(
    mut source: S,
    next: fn(&mut S) -> Result<Option<Row>, QueryError>,
    later: Option<&mut LaterStages<'_>>,
) -> Result<(S, u64), QueryError> {
    let Some(later) = later else {
        let mut returned = 0;
        while next(&mut source)?.is_some() {
            returned += 1;
        }
        return Ok((source, returned));
    };
    let source = Arc::new(Mutex::new((source, 0)));
    let (shared, needed) = (Arc::clone(&source), later.needed.clone());
    let failure = InputFailure::default();
    let input_failure = Arc::clone(&failure);
    let outcome = later.run(Box::new(std::iter::from_fn(move || {
        let (source, returned) = &mut *shared.lock();
        let row = next(source).transpose()?;
        *returned += u64::from(row.is_ok());
        Some(match (row, &needed) {
            (Ok(row), Some(needed)) => Ok(row.into_narrow_document(needed)),
            (Ok(row), None) => Ok(row.into_document()),
            (Err(error), _) => {
                *input_failure.lock() = Some(error);
                Err(DocumentError::bad_value("the input of the pipeline failed"))
            }
        })
    })));
    failure.lock().take().map_or(outcome, Err)?;
    let source = Arc::into_inner(source).expect("the stages have dropped their input");
    Ok(source.into_inner())
}
