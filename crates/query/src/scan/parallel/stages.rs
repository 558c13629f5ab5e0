//! A pipeline's per-document stages, in a form that any thread can run on a batch of documents.

use bson::{RawDocument, RawDocumentBuf};
use document::DocumentError;
use query_language::aggregation::{BorrowedDocuments, DocumentStream, LendDocuments, Pipeline};
use query_language::projection::TopLevelFields;

use crate::row::Row;

/// Per-document stages, with the input fields that they read (`needed`) and the output fields that
/// the next stage reads (`kept`).
pub(crate) struct Stages {
    pub pipeline: Pipeline,
    pub needed: Option<TopLevelFields>,
    pub kept: Option<TopLevelFields>,
}

impl Stages {
    /// Runs the stages on `rows`.
    pub fn run(&self, rows: Vec<Row>) -> DocumentStream {
        let rows = Box::new(HeldRows {
            rows: rows.into_iter(),
            lent: None,
        });
        self.pipeline
            .run_borrowed(BorrowedDocuments::new(rows, self.needed.clone()))
    }

    /// Copies the needed fields of a stored document, as input for [`Stages::run`].
    pub(super) fn input(&self, document: &RawDocument) -> RawDocumentBuf {
        self.needed
            .as_ref()
            .map_or_else(|| document.to_owned(), |it| it.of(document))
    }

    /// The output fields that the next stage reads; `None` for all.
    pub(super) fn kept(&self) -> Option<&TopLevelFields> {
        self.kept.as_ref()
    }
}

struct HeldRows {
    rows: std::vec::IntoIter<Row>,
    lent: Option<Row>,
}

impl LendDocuments for HeldRows {
    fn lend(&mut self) -> Option<Result<&RawDocument, DocumentError>> {
        Some(Ok(self.lent.insert(self.rows.next()?)))
    }

    fn give(
        &mut self,
        needed: Option<&TopLevelFields>,
    ) -> Option<Result<RawDocumentBuf, DocumentError>> {
        Some(Ok(owned(self.rows.next()?, needed)))
    }
}

/// Converts a row to an owned document that has at least the fields `needed`, or all fields for
/// `None`.
pub(crate) fn owned(row: Row, needed: Option<&TopLevelFields>) -> RawDocumentBuf {
    match needed {
        Some(needed) => row.into_narrow_document(needed),
        None => row.into_document(),
    }
}
