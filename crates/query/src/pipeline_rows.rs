//! The output rows of a pipeline.

use std::sync::Arc;

use document::DocumentError;
use parking_lot::Mutex;
use query_language::aggregation::DocumentStream;

use crate::error::QueryError;
use crate::interrupt::Interrupt;
use crate::row::Row;

/// Holds the error that ended a pipeline's input, which stages cannot propagate themselves.
pub(crate) type InputFailure = Arc<Mutex<Option<QueryError>>>;

/// Converts an error to a `DocumentError`, the only kind that stages can propagate. Any other kind
/// is stored in `input_failure` and replaced by a placeholder.
pub(crate) fn to_stage_error(input_failure: &InputFailure, error: QueryError) -> DocumentError {
    match error {
        QueryError::Command(state_machine::CommandError::Document(error)) => error,
        other => {
            *input_failure.lock() = Some(other);
            DocumentError::bad_value("another collection could not be read")
        }
    }
}

/// The rows of a pipeline. Stages propagate only document errors, so an input error is stored
/// separately and returned in place of the placeholder that passed through the stages.
pub(crate) struct PipelineRows {
    stream: DocumentStream,
    input_failure: InputFailure,
    interrupt: Interrupt,
}

impl PipelineRows {
    pub fn new(
        stream: DocumentStream,
        interrupt: Interrupt,
        input_failure: InputFailure,
    ) -> PipelineRows {
        PipelineRows {
            stream,
            input_failure,
            interrupt,
        }
    }
}

impl Iterator for PipelineRows {
    type Item = Result<Row, QueryError>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(reason) = self.interrupt.reason() {
            return Some(Err(QueryError::Interrupted(reason)));
        }
        let next = self.stream.next();
        if let Some(error) = self.input_failure.lock().take() {
            return Some(Err(error));
        }
        Some(match next? {
            Ok(document) => Ok(Row::from(document)),
            Err(error) => Err(match self.interrupt.reason() {
                Some(reason) => QueryError::Interrupted(reason),
                None => error.into(),
            }),
        })
    }
}
