//! Documents that are lent to a stage one at a time, for stages that look at some of their fields
//! and keep none: nobody need copy them.

use bson::RawDocumentBuf;
use bson::raw::RawDocument;
use document::DocumentError;

use super::column_demand::Followers;
use crate::context::DocumentStream;
use crate::projection::TopLevelFields;

/// Whoever lends documents.
pub trait LendDocuments: Send {
    /// The next document, lent until the next call. After an error there is nothing more.
    fn lend(&mut self) -> Option<Result<&RawDocument, DocumentError>>;

    /// Takes the next documents as columns, for the stage whose [`super::ColumnDemand`] the lender
    /// was given. Those that are not taken are lent one by one.
    fn followers(&mut self) -> Option<Followers<'_>> {
        None
    }

    /// The next document to keep; it may be one with just the fields `needed`.
    fn give(
        &mut self,
        needed: Option<&TopLevelFields>,
    ) -> Option<Result<RawDocumentBuf, DocumentError>>;
}

/// Documents on loan, and which of their fields are looked at.
pub struct BorrowedDocuments {
    documents: Box<dyn LendDocuments>,
    needed: Option<TopLevelFields>,
}

impl BorrowedDocuments {
    /// Documents of which only the fields `needed` are looked at; `None` if that may be anything.
    pub fn new(
        documents: Box<dyn LendDocuments>,
        needed: Option<TopLevelFields>,
    ) -> BorrowedDocuments {
        BorrowedDocuments { documents, needed }
    }

    /// The next one.
    pub(super) fn lend(&mut self) -> Option<Result<&RawDocument, DocumentError>> {
        self.documents.lend()
    }

    pub(super) fn followers(&mut self) -> Option<Followers<'_>> {
        self.documents.followers()
    }

    /// What to keep of them.
    pub(super) fn keeping(&self) -> FieldSelection {
        FieldSelection(self.needed.clone())
    }

    /// The documents to keep.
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

/// Which fields a copy has.
#[derive(Default)]
pub(super) struct FieldSelection(Option<TopLevelFields>);

impl FieldSelection {
    /// The document with the fields that are needed.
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
