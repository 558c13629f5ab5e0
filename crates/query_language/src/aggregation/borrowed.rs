//! Lends documents one at a time to stages that read only some fields, which avoids copies.

use bson::RawDocumentBuf;
use bson::raw::RawDocument;
use document::DocumentError;

use super::batch_stage::Output;
use super::column_demand::Followers;
use crate::context::DocumentStream;
use crate::projection::TopLevelFields;

/// A part of the input of a blocking stage.
pub enum Lent<'a> {
    /// One document.
    Document(&'a RawDocument),
    /// The output of the stage's [`super::Program`] for some documents.
    Batch(&'a Output),
}

/// A source of borrowed documents.
pub trait LendDocuments: Send {
    /// The next document, valid until the next call. An error ends the stream.
    fn lend(&mut self) -> Option<Result<&RawDocument, DocumentError>>;

    /// Like `lend`, for a stage that also takes batches.
    fn lend_any(&mut self) -> Option<Result<Lent<'_>, DocumentError>> {
        Some(self.lend()?.map(Lent::Document))
    }

    /// Rejects the batch that was just lent. Its documents and all later ones are lent one by one.
    fn decline_batch(&mut self) {}

    /// Consumes the next documents of the current group and returns them as columns. Applies only
    /// if this source was given a stage's [`super::ColumnDemand`]. Documents that are not consumed
    /// this way are returned one by one by `lend`.
    fn followers(&mut self) -> Option<Followers<'_>> {
        None
    }

    /// The next document as an owned copy, which may contain only the `needed` fields.
    fn give(
        &mut self,
        needed: Option<&TopLevelFields>,
    ) -> Option<Result<RawDocumentBuf, DocumentError>>;
}

/// A stream of borrowed documents, and the fields that the pipeline reads.
pub struct BorrowedDocuments {
    documents: Box<dyn LendDocuments>,
    needed: Option<TopLevelFields>,
}

impl BorrowedDocuments {
    /// `needed` lists the fields that the pipeline reads; `None` if it may read any.
    pub fn new(
        documents: Box<dyn LendDocuments>,
        needed: Option<TopLevelFields>,
    ) -> BorrowedDocuments {
        BorrowedDocuments { documents, needed }
    }

    /// The next document.
    pub(super) fn lend(&mut self) -> Option<Result<&RawDocument, DocumentError>> {
        self.documents.lend()
    }

    pub(super) fn lend_any(&mut self) -> Option<Result<Lent<'_>, DocumentError>> {
        self.documents.lend_any()
    }

    pub(super) fn decline_batch(&mut self) {
        self.documents.decline_batch();
    }

    pub(super) fn followers(&mut self) -> Option<Followers<'_>> {
        self.documents.followers()
    }

    /// The fields to retain when a document is copied.
    pub(super) fn keeping(&self) -> FieldSelection {
        FieldSelection(self.needed.clone())
    }

    /// Converts to a stream of owned documents.
    pub(super) fn into_stream(self) -> DocumentStream {
        let BorrowedDocuments {
            mut documents,
            needed,
        } = self;
        Box::new(std::iter::from_fn(move || documents.give(needed.as_ref())))
    }
}

impl From<DocumentStream> for BorrowedDocuments {
    fn from(stream: DocumentStream) -> BorrowedDocuments {
        let owned = OwnedDocuments { stream, lent: None };
        BorrowedDocuments::new(Box::new(owned), None)
    }
}

/// The fields to include in a copy.
#[derive(Default)]
pub(super) struct FieldSelection(Option<TopLevelFields>);

impl FieldSelection {
    /// A copy of `document` with only the selected fields.
    pub fn copy(&self, document: &RawDocument) -> RawDocumentBuf {
        match &self.0 {
            Some(needed) => needed.of(document),
            None => document.to_owned(),
        }
    }
}

struct OwnedDocuments {
    stream: DocumentStream,
    lent: Option<RawDocumentBuf>,
}

impl LendDocuments for OwnedDocuments {
    fn lend(&mut self) -> Option<Result<&RawDocument, DocumentError>> {
        match self.stream.next()? {
            Ok(document) => Some(Ok(self.lent.insert(document))),
            Err(error) => Some(Err(error)),
        }
    }

    fn give(
        &mut self,
        _: Option<&TopLevelFields>,
    ) -> Option<Result<RawDocumentBuf, DocumentError>> {
        self.stream.next()
    }
}
