//! Runs a pipeline's leading per-document stages in the workers of its parallel scan.
//!
//! The blocking stage that follows receives the same documents in the same order as without
//! workers. Rows from workers have already been through the stages. Rows that were scanned serially
//! go through the stages here, on the query's thread.

use std::sync::Arc;

use bson::{RawDocument, RawDocumentBuf};
use document::DocumentError;
use query_language::aggregation::{
    BorrowedDocuments, DocumentStream, LendDocuments, PerDocumentSplit, Pipeline,
};
use query_language::projection::TopLevelFields;

use crate::cursor::{FindRows, SharedRows};
use crate::error::QueryError;
use crate::interrupt::Interrupt;
use crate::pipeline_rows::{InputFailure, PipelineRows};
use crate::row::Row;
use crate::scan::parallel::Preparation;
use crate::scan::parallel::stages::{Stages, owned};

/// The size of a batch of serially scanned documents that goes through the stages together.
const GROUP_BYTES: usize = 32 << 10;

/// Configures the workers of `rows` for a pipeline that reads the fields `needed`. If workers can
/// run the pipeline's first stages, returns the split pipeline to pass to [`run`]. `per_document`
/// is the result of [`query_language::aggregation::per_document_stages`].
pub(crate) fn prepare(
    rows: &mut FindRows,
    pipeline: &Pipeline,
    per_document: usize,
    needed: Option<&TopLevelFields>,
) -> Option<(Arc<Stages>, Pipeline)> {
    let is_whole_scan = rows.is_whole_scan();
    let mut parts = None;
    rows.prepare_with(|| {
        let split = is_whole_scan.then(|| pipeline.split_per_document(per_document));
        let Some(split) = split.flatten() else {
            return needed
                .cloned()
                .map_or(Preparation::Whole, Preparation::Fields);
        };
        let PerDocumentSplit {
            leading,
            needed: kept,
            rest,
        } = split;
        let stages = Arc::new(Stages {
            pipeline: leading,
            needed: needed.cloned(),
            kept: kept.as_ref().and_then(TopLevelFields::new),
        });
        parts = Some((Arc::clone(&stages), rest));
        Preparation::Stages(stages)
    });
    parts
}

/// Runs the split pipeline that [`prepare`] returned.
pub(crate) fn run(
    rows: FindRows,
    (stages, rest): (Arc<Stages>, Pipeline),
    interrupt: Interrupt,
    input_failure: InputFailure,
) -> PipelineRows {
    let kept = stages.kept.clone();
    let input = Box::new(StageOutput {
        rows: SharedRows::new(rows),
        stages,
        group: None,
        after_group: None,
        lent: None,
        interrupt: interrupt.clone(),
        input_failure: Arc::clone(&input_failure),
    });
    let stream = rest.run_borrowed(BorrowedDocuments::new(input, kept));
    PipelineRows::new(stream, interrupt, input_failure)
}

/// The output of the per-document stages, whether they ran on a worker or on the query's thread.
struct StageOutput {
    rows: SharedRows,
    stages: Arc<Stages>,
    /// The output of the stages for the current batch of serially scanned documents.
    group: Option<DocumentStream>,
    /// The scan result that ended the batch in `group`; it is handled after that batch.
    after_group: Option<Result<Option<Row>, QueryError>>,
    lent: Option<Row>,
    interrupt: Interrupt,
    input_failure: InputFailure,
}

impl StageOutput {
    fn next(&mut self) -> Option<Result<Row, DocumentError>> {
        loop {
            if let Some(document) = self.group.as_mut().and_then(Iterator::next) {
                return Some(document.map(Row::from));
            }
            self.group = None;
            match self
                .after_group
                .take()
                .unwrap_or_else(|| self.rows.next_input())
            {
                Ok(Some(row)) if row.is_prepared() => return Some(Ok(row)),
                Ok(Some(row)) => self.start_group(row),
                Ok(None) => {
                    self.interrupt.reads_from(None);
                    return None;
                }
                Err(error) => {
                    *self.input_failure.lock() = Some(error);
                    return Some(Err(DocumentError::bad_value(
                        "the input of the pipeline failed",
                    )));
                }
            }
        }
    }

    fn start_group(&mut self, first: Row) {
        let mut bytes = first.as_bytes().len();
        let mut rows = vec![first];
        while bytes < GROUP_BYTES && self.after_group.is_none() {
            match self.rows.next_input() {
                Ok(Some(row)) if !row.is_prepared() => {
                    bytes += row.as_bytes().len();
                    rows.push(row);
                }
                other => self.after_group = Some(other),
            }
        }
        self.group = Some(self.stages.run(rows));
    }
}

impl LendDocuments for StageOutput {
    fn lend(&mut self) -> Option<Result<&RawDocument, DocumentError>> {
        self.lent = None;
        Some(self.next()?.map(|row| &**self.lent.insert(row)))
    }

    fn give(
        &mut self,
        needed: Option<&TopLevelFields>,
    ) -> Option<Result<RawDocumentBuf, DocumentError>> {
        Some(self.next()?.map(|row| owned(row, needed)))
    }
}
