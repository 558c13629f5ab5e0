//! The requests and results that the stages `$search`, `$searchMeta` and `$vectorSearch` exchange
//! with a search engine, through [`Collections::search`](crate::context::Collections::search). This
//! crate does not interpret the stages' specifications.

use bson::{RawArrayBuf, RawDocumentBuf};
use document::DocumentError;

/// A search stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SearchKind {
    /// `$search`.
    Text,
    /// `$searchMeta`.
    TextMeta,
    /// `$vectorSearch`.
    Vector,
}

impl SearchKind {
    /// The kind of the stage with this name.
    pub fn of_stage(name: &str) -> Option<SearchKind> {
        let kinds = [SearchKind::Text, SearchKind::TextMeta, SearchKind::Vector];
        kinds.into_iter().find(|kind| kind.stage() == name)
    }

    /// The name of the stage.
    pub fn stage(self) -> &'static str {
        match self {
            SearchKind::Text => "$search",
            SearchKind::TextMeta => "$searchMeta",
            SearchKind::Vector => "$vectorSearch",
        }
    }
}

/// One execution of a search stage.
#[derive(Debug, Clone)]
pub struct SearchRequest {
    /// The stage.
    pub kind: SearchKind,
    /// The stage's argument, not validated.
    pub specification: RawDocumentBuf,
    /// The maximum number of rows that the pipeline will pull, if a `$limit` determines it.
    pub rows_wanted: Option<usize>,
    /// Whether the metadata is used: by `$$SEARCH_META`, or as the result of `$searchMeta`.
    pub wants_meta: bool,
    /// Whether `{$meta: "searchSequenceToken"}` may be read.
    pub wants_sequence_tokens: bool,
    /// Whether `explain` runs the search, and shows its statistics.
    pub wants_statistics: bool,
}

/// One result of a search.
#[derive(Debug, Clone, Default)]
pub struct SearchRow {
    /// The document to return.
    pub document: RawDocumentBuf,
    /// The metadata value `searchScore` or `vectorSearchScore`, and also `score`.
    pub score: f64,
    /// The metadata value `searchHighlights`.
    pub highlights: Option<RawArrayBuf>,
    /// The metadata values `searchScoreDetails` and `scoreDetails`.
    pub score_details: Option<RawDocumentBuf>,
    /// The metadata value `searchSequenceToken`.
    pub sequence_token: Option<String>,
}

/// The results of a search.
pub struct SearchResults {
    /// The rows, in their final order. No row follows an error.
    pub rows: Box<dyn Iterator<Item = Result<SearchRow, DocumentError>> + Send>,
    /// The value of `$$SEARCH_META`, and the only row of `$searchMeta`.
    pub meta: Option<RawDocumentBuf>,
}

impl std::fmt::Debug for SearchResults {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut results = formatter.debug_struct("SearchResults");
        results.field("meta", &self.meta).finish_non_exhaustive()
    }
}
