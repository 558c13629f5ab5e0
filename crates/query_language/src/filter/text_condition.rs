//! A text search as a filter condition.

use std::sync::Arc;

use bson::raw::RawDocument;
use document::text::TextSearch;
use document::{DocumentError, ErrorKind};

/// A parsed `$text` condition.
#[derive(Debug)]
pub struct TextCondition {
    /// `None` where there is no text index.
    pub(super) search: Option<Arc<TextSearch>>,
    pub(super) stemming_cost: u64,
}

impl TextCondition {
    /// The search; `None` where there is no text index.
    pub fn search(&self) -> Option<&Arc<TextSearch>> {
        self.search.as_ref()
    }

    /// See [`document::text::TextExpression::stemming_cost`].
    pub fn stemming_cost(&self) -> u64 {
        self.stemming_cost
    }

    pub(super) fn matches(&self, document: &RawDocument) -> Result<bool, DocumentError> {
        match &self.search {
            Some(search) => Ok(search.matches(document)),
            None => Err(no_text_index()),
        }
    }
}

/// MongoDB's error for `$text` without a text index.
pub fn no_text_index() -> DocumentError {
    DocumentError::new(
        ErrorKind::IndexNotFound,
        "text index required for $text query",
    )
}
