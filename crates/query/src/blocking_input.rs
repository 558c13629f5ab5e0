//! Feeds a pipeline's first blocking stage, and runs the per-document stages that precede it: as a
//! batch program, in the workers of a parallel scan, or in the interpreter on the query's thread.
//!
//! The blocking stage receives the same rows in the same order in each case.

use std::sync::Arc;

use bson::{RawDocument, RawDocumentBuf};
use document::DocumentError;
use query_language::aggregation::{
    BorrowedDocuments, DocumentStream, LendDocuments, Lent, Output, PerDocumentSplit, Pipeline,
    Program,
};
use query_language::projection::TopLevelFields;

use crate::cursor::SharedRows;
use crate::error::QueryError;
use crate::interrupt::Interrupt;
use crate::pipeline_rows::InputFailure;
use crate::row::Row;
use crate::row_batches::{self, RowBatches};
use crate::scan::parallel::Preparation;
use crate::scan::parallel::stages::{Stages, owned};
use crate::scan::segments::ScanItem;

/// The size of the documents that go through the interpreter's stages together.
const GROUP_BYTES: usize = 32 << 10;

/// Runs the pipeline that `split` was made of on `rows`. `needed` has the fields that it reads.
pub(crate) fn run(
    rows: SharedRows,
    split: PerDocumentSplit,
    needed: Option<TopLevelFields>,
    (interrupt, input_failure): (Interrupt, InputFailure),
) -> DocumentStream {
    let stages = Arc::new(Stages {
        kept: split.needed.as_ref().and_then(TopLevelFields::new),
        pipeline: split.leading,
        needed,
    });
    // A meter would count the ranges that workers evaluate in vain.
    let workers_run_stages = rows.with(|it| it.is_whole_scan())
        && !stages.pipeline.is_empty()
        && split.rest.meter().is_none();
    let preparation = || match &stages.needed {
        _ if workers_run_stages => Preparation::Stages(Arc::clone(&stages)),
        Some(needed) => Preparation::Fields(needed.clone()),
        None => Preparation::Whole,
    };
    rows.with(|it| it.prepare_with(preparation));
    let (rest, kept) = (split.rest, stages.kept.clone());
    let input = Box::new(StageOutput {
        rows,
        stages,
        rest: rest.clone(),
        workers_run_stages,
        has_begun: false,
        row_batches: RowBatches::new(rest.resources()),
        group: Group::Rows(Vec::new().into_iter()),
        after_group: None,
        lent: None,
        interrupt,
        input_failure,
    });
    rest.run_borrowed(BorrowedDocuments::new(input, kept))
}

/// The output of the per-document stages, wherever they ran.
struct StageOutput {
    rows: SharedRows,
    stages: Arc<Stages>,
    /// The blocking stage and those after it.
    rest: Pipeline,
    /// Whether a prepared row has been through the stages.
    workers_run_stages: bool,
    has_begun: bool,
    row_batches: RowBatches,
    group: Group,
    /// The scan result that ended `group`; it is handled after that group.
    after_group: Option<Result<Option<ScanItem>, QueryError>>,
    lent: Option<ScanItem>,
    interrupt: Interrupt,
    input_failure: InputFailure,
}

/// Consecutive rows that were scanned serially.
enum Group {
    /// There are no stages.
    Rows(std::vec::IntoIter<Row>),
    Interpreted(DocumentStream),
    /// The rows of the batch that is lent.
    Batched(Vec<Row>),
}

impl StageOutput {
    fn next(&mut self, takes_batches: bool) -> Option<Result<ScanItem, DocumentError>> {
        if let (Some(ScanItem::Batch(batch)), Some(meter)) = (self.lent.take(), self.rest.meter()) {
            let is_scanned = !matches!(self.group, Group::Batched(_));
            meter.add_input(if is_scanned { batch.matched } else { 0 });
            meter.add_batch(&batch, is_scanned);
        }
        if !std::mem::replace(&mut self.has_begun, true) && takes_batches {
            let (leading, rest) = (&self.stages.pipeline, &self.rest);
            self.rows
                .begin_batches(|filter| Program::feeding(filter, leading, rest));
        }
        loop {
            let of_group = match &mut self.group {
                Group::Rows(rows) => rows.next().map(Ok),
                Group::Interpreted(documents) => documents.next().map(|it| it.map(Row::from)),
                Group::Batched(_) => None,
            };
            if let Some(row) = of_group {
                return Some(row.map(ScanItem::Row));
            }
            self.group = Group::Rows(Vec::new().into_iter());
            match self.after_group.take().unwrap_or_else(|| self.scan()) {
                Ok(Some(ScanItem::Row(row))) if !self.is_staged(&row) => {
                    let is_batch = takes_batches && self.row_batches.is_due();
                    if !is_batch && self.stages.pipeline.is_empty() {
                        return Some(Ok(ScanItem::Row(row)));
                    }
                    if let Some(batch) = self.start_group(row, is_batch) {
                        return Some(Ok(ScanItem::Batch(batch)));
                    }
                }
                Ok(Some(item)) => return Some(Ok(item)),
                Ok(None) => {
                    self.row_batches.stop();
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

    fn scan(&self) -> Result<Option<ScanItem>, QueryError> {
        let Some(meter) = self.rest.meter() else {
            return self.rows.next_item();
        };
        let item = meter.ahead_of(self.stages.pipeline.len(), || self.rows.next_item());
        meter.add_input(usize::from(matches!(item, Ok(Some(ScanItem::Row(_))))));
        item
    }

    fn is_staged(&self, row: &Row) -> bool {
        self.workers_run_stages && row.is_prepared()
    }

    fn start_group(&mut self, first: Row, is_batch: bool) -> Option<Output> {
        let bytes_max = if is_batch {
            row_batches::ROW_BYTES_MAX
        } else {
            GROUP_BYTES
        };
        let mut bytes = first.as_bytes().len();
        let mut rows = vec![first];
        while bytes < bytes_max && rows.len() < row_batches::ROWS_MAX && self.after_group.is_none()
        {
            match self.scan() {
                Ok(Some(ScanItem::Row(row))) if !self.is_staged(&row) => {
                    bytes += row.as_bytes().len();
                    rows.push(row);
                }
                other => self.after_group = Some(other),
            }
        }
        let compile = || Program::feeding(None, &self.stages.pipeline, &self.rest);
        let batch = is_batch
            .then(|| self.row_batches.run(&rows, compile))
            .flatten();
        self.group = match batch {
            Some(_) => Group::Batched(rows),
            None => self.interpreted(rows),
        };
        batch
    }

    fn interpreted(&self, rows: Vec<Row>) -> Group {
        if self.stages.pipeline.is_empty() {
            return Group::Rows(rows.into_iter());
        }
        Group::Interpreted(self.stages.run(rows))
    }

    fn next_row(&mut self) -> Option<Result<Row, DocumentError>> {
        Some(self.next(false)?.map(|item| match item {
            ScanItem::Row(row) => row,
            ScanItem::Batch(_) => unreachable!("a stage asks either for batches or for documents"),
        }))
    }
}

impl LendDocuments for StageOutput {
    fn lend(&mut self) -> Option<Result<&RawDocument, DocumentError>> {
        let row = self.next_row()?;
        Some(row.map(|row| match self.lent.insert(ScanItem::Row(row)) {
            ScanItem::Row(row) => &**row,
            ScanItem::Batch(_) => unreachable!("a row was just stored"),
        }))
    }

    fn lend_any(&mut self) -> Option<Result<Lent<'_>, DocumentError>> {
        Some(self.next(true)?.map(|item| match self.lent.insert(item) {
            ScanItem::Row(row) => Lent::Document(row),
            ScanItem::Batch(batch) => Lent::Batch(batch),
        }))
    }

    fn decline_batch(&mut self) {
        self.lent = None;
        self.row_batches.stop();
        match &mut self.group {
            Group::Batched(rows) => {
                let rows = std::mem::take(rows);
                self.group = self.interpreted(rows);
            }
            _ => self.rows.decline_batch(),
        }
    }

    fn give(
        &mut self,
        needed: Option<&TopLevelFields>,
    ) -> Option<Result<RawDocumentBuf, DocumentError>> {
        Some(self.next_row()?.map(|row| owned(row, needed)))
    }
}
