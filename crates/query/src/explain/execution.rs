//! Runs the plan that is explained, and the stages of a pipeline that read its rows.

use std::sync::Arc;

use bson::RawArray;
use document::{DocumentError, ErrorKind};
use parking_lot::Mutex;
use query_language::aggregation::{DocumentStream, Pipeline, StageStatistics, Stopwatch};
use query_language::projection::TopLevelFields;
use state_machine::CommandError;

use crate::error::QueryError;
use crate::interrupt::Interrupt;
use crate::pipeline_rows::InputFailure;
use crate::row::Row;

/// The stages after a pipeline's leading find.
pub(super) struct LaterStages<'a> {
    pub stages: &'a Pipeline,
    /// The array that they were parsed from.
    pub written: &'a RawArray,
    /// The fields that they read.
    pub needed: Option<TopLevelFields>,
    pub stopwatch: Stopwatch,
    pub interrupt: Interrupt,
    pub input_failure: InputFailure,
    /// The result of [`Pipeline::measure`], once they have run.
    pub outcome: Option<(Vec<StageStatistics>, Option<CommandError>)>,
}

impl LaterStages<'_> {
    /// Runs the stages. An error of their own is part of the outcome, because the plan still exists.
    pub fn run(&mut self, input: DocumentStream) -> Result<(), QueryError> {
        let (statistics, error) =
            self.stages
                .measure(input, self.written, Arc::clone(&self.stopwatch));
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
