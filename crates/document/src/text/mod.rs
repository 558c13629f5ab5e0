//! Full-text search: term extraction, `$text` parsing, matching and scoring.
//!
//! Follows MongoDB's text index version 3; see [`TextVersion`] for version 2.
//!
//! Text is split into words at delimiters. Stop words are dropped, and the remaining words are
//! stemmed. Case and diacritics are ignored unless the search is sensitive to them. A search
//! matches documents with any of its terms, all of its phrases, and none of its negations. Scores
//! follow MongoDB's formula.
//!
//! All of this is deterministic and part of the text index format: stemmers, stop words and Unicode
//! tables come from crates whose versions are pinned in the workspace's `Cargo.toml`, and the
//! delimiters and MongoDB's stop words are defined here. New rules need a feature level, and
//! existing indexes must keep their own (see [`StopWords`]).

mod language;
mod query;
mod rules;
mod stemming;
mod stop_words;
mod term_set;
#[cfg(test)]
mod tests;
mod tokens;

pub use language::{Language, TextVersion};
pub use query::{TextExpression, TextQuery};
pub use rules::TextRules;
pub use stemming::{STEMMING_COST_MAX, Stemming, check_search_cost};
pub use stop_words::StopWords;
pub use tokens::key_of;

use std::sync::Arc;

use bson::RawDocument;

use crate::DocumentError;

/// A search in the documents of one text index.
#[derive(Debug)]
pub struct TextSearch {
    rules: Arc<TextRules>,
    query: TextQuery,
}

impl TextSearch {
    /// Builds the search for `expression`, in the index's default language unless it specifies one.
    pub fn new(expression: &TextExpression, rules: &Arc<TextRules>) -> TextSearch {
        TextSearch {
            query: TextQuery::new(expression, rules.default_language()),
            rules: Arc::clone(rules),
        }
    }

    /// The version of the searched index.
    pub fn version(&self) -> TextVersion {
        self.rules.default_language().version()
    }

    /// The parsed query.
    pub fn query(&self) -> &TextQuery {
        &self.query
    }

    /// Whether `document` matches. A document that cannot be indexed does not.
    pub fn matches(&self, document: &RawDocument) -> bool {
        self.query
            .matches(document, &self.rules, false)
            .unwrap_or(false)
    }

    /// Like `matches`, for a document that is known to be indexed under one of
    /// [`TextQuery::terms`]. The document is read only if the search has phrases or negations, or
    /// is sensitive to case or diacritics.
    pub fn matches_indexed(&self, document: &RawDocument) -> bool {
        self.query
            .matches(document, &self.rules, true)
            .unwrap_or(false)
    }

    /// The relevance of `document`: the sum of the scores of the terms that it shares with the
    /// search.
    pub fn score(&self, document: &RawDocument) -> Result<f64, DocumentError> {
        self.rules.score_of(document, &self.query.scored)
    }
}
