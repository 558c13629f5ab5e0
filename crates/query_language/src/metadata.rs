//! Row metadata: the values of `$meta`, and their representation within a pipeline's rows.
//!
//! Metadata is a document, stored as binary data in the *first* field of its row, so it stays with
//! the row through sorting and spilling. In a pipeline that uses metadata, every row that may have
//! arbitrary field names has this field, even if the metadata is empty. A user's field of the same
//! name is therefore never first, and is neither read as metadata nor removed with it. Rows that a
//! stage such as `$group` creates lack the field, which is safe because none of their field names
//! starts with `$`.

use bson::RawDocumentBuf;
use bson::raw::{RawBsonRef, RawDocument};
use document::raw::{self, DocumentWriter};

/// The name of the metadata field. It starts with `$`, so no field path can refer to it.
const FIELD: &str = "$metadata";

/// An entry of the metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Meta {
    TextScore,
    SearchScore,
    VectorSearchScore,
    SearchHighlights,
    SearchScoreDetails,
    SearchSequenceToken,
    Score,
    ScoreDetails,
    /// Internal: the rank in an input of `$rankFusion`.
    Rank,
}

impl Meta {
    /// The entries that `$meta` can name.
    pub const KEYWORDS: [Meta; 8] = [
        Meta::TextScore,
        Meta::SearchScore,
        Meta::VectorSearchScore,
        Meta::SearchHighlights,
        Meta::SearchScoreDetails,
        Meta::SearchSequenceToken,
        Meta::Score,
        Meta::ScoreDetails,
    ];

    /// The entry of `{$meta: keyword}`.
    pub fn of_keyword(keyword: &str) -> Option<Meta> {
        Meta::KEYWORDS.into_iter().find(|it| it.name() == keyword)
    }

    pub fn name(self) -> &'static str {
        match self {
            Meta::TextScore => "textScore",
            Meta::SearchScore => "searchScore",
            Meta::VectorSearchScore => "vectorSearchScore",
            Meta::SearchHighlights => "searchHighlights",
            Meta::SearchScoreDetails => "searchScoreDetails",
            Meta::SearchSequenceToken => "searchSequenceToken",
            Meta::Score => "score",
            Meta::ScoreDetails => "scoreDetails",
            Meta::Rank => "rank",
        }
    }

    /// Whether the value is a double, by which rows can be sorted.
    pub fn is_score(self) -> bool {
        matches!(
            self,
            Meta::TextScore | Meta::SearchScore | Meta::VectorSearchScore | Meta::Score
        )
    }

    /// The value of this entry in `row`, which must come from a pipeline that uses metadata.
    pub fn of(self, row: &RawDocument) -> Option<RawBsonRef<'_>> {
        raw::field(of(row)?, self.name())
    }
}

/// The metadata document of `row`, which must come from a pipeline that uses metadata.
pub(crate) fn of(row: &RawDocument) -> Option<&RawDocument> {
    let first = raw::elements(row).next().filter(|it| it.name == FIELD)?;
    RawDocument::from_bytes(first.value().as_binary()?.bytes).ok()
}

/// Prepends the metadata field to `document`, which must not have one yet.
pub(crate) fn attach(document: &RawDocument, metadata: Option<&RawDocument>) -> RawDocumentBuf {
    write(raw::elements(document), document, metadata)
}

/// Replaces the metadata of `row`, which must come from a pipeline that uses metadata.
pub(crate) fn replace(row: &RawDocument, metadata: &RawDocument) -> RawDocumentBuf {
    write(visible_fields(row), row, Some(metadata))
}

/// Removes the metadata field of `row`, which must come from a pipeline that uses metadata.
pub(crate) fn detach(row: &RawDocument) -> RawDocumentBuf {
    let mut out = DocumentWriter::with_capacity(row.as_bytes().len());
    visible_fields(row).for_each(|field| out.copy(&field));
    out.finish()
}

fn visible_fields(row: &RawDocument) -> impl Iterator<Item = raw::Element<'_>> {
    raw::elements(row).skip(usize::from(of(row).is_some()))
}

fn write<'d>(
    fields: impl Iterator<Item = raw::Element<'d>>,
    source: &RawDocument,
    metadata: Option<&RawDocument>,
) -> RawDocumentBuf {
    const EMPTY_DOCUMENT: &[u8] = &[5, 0, 0, 0, 0];
    let metadata = metadata.map_or(EMPTY_DOCUMENT, RawDocument::as_bytes);
    let mut out = DocumentWriter::with_capacity(source.as_bytes().len() + metadata.len() + 16);
    out.binary(FIELD, metadata);
    fields.for_each(|field| out.copy(&field));
    out.finish()
}
