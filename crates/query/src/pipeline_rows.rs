//! The rows that a pipeline gives.

use std::sync::Arc;

use document::DocumentError;
use parking_lot::Mutex;
use query_language::aggregation::DocumentStream;

use crate::interrupt::Interrupt;
use crate::request::QueryError;
use crate::row::Row;

/// What ended the reading of documents, if it was not the documents.
pub(crate) type InputFailure = Arc<Mutex<Option<QueryError>>>;

/// The error for a stage; what is no error of documents is kept at the side.
pub(crate) fn stand_in(input_failure: &InputFailure, error: QueryError) -> DocumentError {
    match error {
        QueryError::Command(state_machine::CommandError::Document(error)) => error,
        other => {
            *input_failure.lock() = Some(other);
            DocumentError::bad_value("another collection could not be read")
        }
    }
}

/// The rows of a pipeline. Stages know only errors of documents; what stopped their input is kept
/// at the side and given instead of the stand-in that went through the stages.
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
