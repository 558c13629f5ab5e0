//! One row of a cursor: a stored document or a computed one.

use std::ops::{Deref, Range};
use std::sync::Arc;

use bson::{RawDocument, RawDocumentBuf};
use query_language::projection::TopLevelFields;
use state_machine::Slice;

/// A document returned by a cursor. Stored documents are shared with the engine's cache, not
/// copied.
#[derive(Clone)]
pub struct Row(Content);

#[derive(Clone)]
enum Content {
    Stored(Slice),
    Computed(RawDocumentBuf),
    /// A document produced by a parallel scan: a shared output buffer and the document's byte range
    /// in it.
    Prepared(Arc<Vec<u8>>, Range<u32>),
}

impl Row {
    /// Wraps a document from the engine, after checking its length.
    pub(crate) fn stored(bytes: Slice) -> Result<Row, document::DocumentError> {
        RawDocument::from_bytes(&bytes[..])?;
        crate::large_rows::admit(bytes.len())?;
        Ok(Row(Content::Stored(bytes)))
    }

    /// The document that a worker wrote to `place` in `bytes`.
    pub(crate) fn prepared(bytes: Arc<Vec<u8>>, place: Range<u32>) -> Row {
        Row(Content::Prepared(bytes, place))
    }

    /// Whether a parallel scan has already applied its [`crate::scan::parallel::Preparation`] to
    /// this row.
    pub(crate) fn is_prepared(&self) -> bool {
        matches!(self.0, Content::Prepared(..))
    }

    /// Whether the row is a whole document of the engine, or one of [`Row::shared`].
    pub fn is_stored(&self) -> bool {
        matches!(self.0, Content::Stored(_))
    }

    /// Wraps a computed document that several cursors return. Clones of the row share its bytes.
    pub fn shared(document: RawDocumentBuf) -> Row {
        Row(Content::Stored(Slice::from(document.into_bytes())))
    }

    /// Converts the row to an owned document. A stored row is reduced to `fields`.
    pub(crate) fn into_narrow_document(self, fields: &TopLevelFields) -> RawDocumentBuf {
        match self.0 {
            Content::Stored(_) | Content::Prepared(..) => fields.of(&self),
            Content::Computed(document) => document,
        }
    }

    /// The row's bytes, shared with the engine's cache if it is stored.
    #[inline]
    pub fn into_slice(self) -> Slice {
        match self.0 {
            Content::Stored(bytes) => bytes,
            Content::Computed(_) | Content::Prepared(..) => Slice::from(self.as_bytes()),
        }
    }

    /// Converts the row to an owned document.
    pub fn into_document(self) -> RawDocumentBuf {
        match self.0 {
            Content::Stored(_) | Content::Prepared(..) => self.deref().to_owned(),
            Content::Computed(document) => document,
        }
    }
}

impl From<RawDocumentBuf> for Row {
    fn from(document: RawDocumentBuf) -> Self {
        Row(Content::Computed(document))
    }
}

impl Deref for Row {
    type Target = RawDocument;

    fn deref(&self) -> &RawDocument {
        match &self.0 {
            Content::Stored(bytes) => {
                RawDocument::from_bytes(&bytes[..]).expect("checked when the row was made")
            }
            Content::Computed(document) => document,
            Content::Prepared(bytes, place) => {
                let bytes = &bytes[place.start as usize..place.end as usize];
                RawDocument::from_bytes(bytes).expect("a whole document was written there")
            }
        }
    }
}

impl std::fmt::Debug for Row {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        (**self).fmt(formatter)
    }
}
