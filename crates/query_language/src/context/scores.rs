//! The source of a document's `{$meta: "textScore"}`.
//!
//! A score is computed from the stored document. A pipeline that reads it after changing the
//! document computes it first and carries it in a hidden field (see `aggregation::carried_scores`).

use std::sync::Arc;

use bson::RawDocumentBuf;
use bson::raw::{RawBsonRef, RawDocument};
use document::DocumentError;
use document::raw::{self, DocumentWriter};
use document::text::TextSearch;

/// No field path can name this field. MongoDB reserves the name for the same purpose.
const SCORE_FIELD: &str = "$textScore";

/// The source of the input documents' text scores.
#[derive(Debug, Clone, Default)]
pub(crate) enum TextScores {
    /// There is no text search.
    #[default]
    None,
    /// There is no text index, which the planner will report.
    NoIndex,
    /// The score is in the hidden field. Documents that a stage has created have none.
    Carried,
    /// The documents are unmodified results of this search.
    Of(Arc<TextSearch>),
}

impl TextScores {
    /// The scores for an operator that needs them; error 40218 without a text search.
    pub fn required(&self) -> Result<TextScores, DocumentError> {
        match self {
            TextScores::None => Err(DocumentError::location(
                40218,
                "query requires text score metadata, but it is not available",
            )),
            scores => Ok(scores.clone()),
        }
    }

    /// The score of `document`, if it has one.
    pub fn score(&self, document: &RawDocument) -> Result<Option<f64>, DocumentError> {
        Ok(match self {
            TextScores::None | TextScores::NoIndex => None,
            TextScores::Carried => raw::field(document, SCORE_FIELD).and_then(|it| it.as_f64()),
            TextScores::Of(search) => Some(search.score(document)?),
        })
    }

    /// A copy of `document` whose hidden field holds `score`, or is removed.
    pub fn with_carried(document: &RawDocument, score: Option<f64>) -> RawDocumentBuf {
        let mut out = DocumentWriter::with_capacity(document.as_bytes().len() + 32);
        for element in raw::elements(document).filter(|it| it.name != SCORE_FIELD) {
            out.copy(&element);
        }
        if let Some(score) = score {
            out.append(SCORE_FIELD, RawBsonRef::Double(score));
        }
        out.finish()
    }
}
