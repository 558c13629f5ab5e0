//! Parse-time tracking of the metadata that the input rows have, and of where `$meta` finds it.
//!
//! A text score is computed from the stored document as long as no stage has changed the document.
//! All other metadata is carried in a hidden field of the row (see [`crate::metadata`] and
//! `aggregation::metadata_propagation`).

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bson::RawDocumentBuf;
use bson::raw::{RawBson, RawDocument};
use document::text::TextSearch;
use document::{DocumentError, Edition, raw};

use super::Context;
use crate::metadata::Meta;

/// The source of the input documents' text scores.
#[derive(Debug, Clone, Default)]
pub(crate) enum TextScores {
    /// There is no text search.
    #[default]
    None,
    /// The filter has `$text`, but no text index is known. The planner will report the error.
    NoIndex,
    /// The score is in the row's metadata. Documents that a stage has created have none.
    Carried,
    /// The documents are unmodified results of this search.
    Of(Arc<TextSearch>),
}

/// The metadata of the rows at one position in a pipeline.
#[derive(Debug, Clone, Default)]
pub(crate) struct RowMetadata {
    /// False outside pipelines, where only `textScore` is supported.
    pub is_in_pipeline: bool,
    /// Whether the rows carry metadata.
    pub is_carried: bool,
    pub available: Available,
    /// Whether this or an enclosing pipeline reads `searchSequenceToken`.
    pub wants_sequence_tokens: bool,
    /// Set by a stage that needs metadata in its sub-pipeline's output. The parser of the
    /// sub-pipeline reads and clears it.
    pub export: Option<Export>,
    /// The value of `$$SEARCH_META`; set if the pipeline begins with `$search` or `$searchMeta`.
    pub search_meta: Option<Arc<SearchMeta>>,
}

/// Whether an earlier stage provides `score` and `scoreDetails`. Reading either is an error if it
/// is not provided, whereas the other search metadata evaluates to missing, as in MongoDB.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Available {
    pub score: bool,
    pub score_details: bool,
}

/// Asks a sub-pipeline for output that carries metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Export {
    Plain,
    /// Also adds each row's rank, as [`Meta::Rank`].
    Ranked,
}

/// The value of `$$SEARCH_META`, which the search stage sets before it returns a row.
#[derive(Debug, Default)]
pub(crate) struct SearchMeta {
    is_read: AtomicBool,
    pub value: OnceLock<RawDocumentBuf>,
}

/// Where one `$meta` value comes from.
#[derive(Debug, Clone)]
pub(crate) enum MetaSource {
    Missing,
    Carried(Meta),
    Text(Arc<TextSearch>),
}

impl SearchMeta {
    /// Whether an expression of the pipeline refers to `$$SEARCH_META`.
    pub fn is_read(&self) -> bool {
        self.is_read.load(Ordering::Relaxed)
    }
}

impl MetaSource {
    pub fn value(&self, row: &RawDocument) -> Result<Option<RawBson>, DocumentError> {
        Ok(match self {
            MetaSource::Missing => None,
            MetaSource::Carried(meta) => meta.of(row).map(raw::owned),
            MetaSource::Text(search) => Some(RawBson::Double(search.score(row)?)),
        })
    }
}

impl Context {
    /// Sets the source of the input documents' text scores.
    pub(crate) fn with_scores(mut self, scores: TextScores) -> Context {
        self.scores = scores;
        self
    }

    /// The source of the input documents' text scores.
    pub(crate) fn scores(&self) -> &TextScores {
        &self.scores
    }

    pub(crate) fn metadata(&self) -> &RowMetadata {
        &self.metadata
    }

    pub(crate) fn metadata_mut(&mut self) -> &mut RowMetadata {
        &mut self.metadata
    }

    /// The context for a sub-pipeline whose output is to carry metadata.
    pub(crate) fn exporting(mut self, export: Export) -> Context {
        self.metadata.export = Some(export);
        self
    }

    /// The context for the same rows after their metadata was detached.
    pub(crate) fn without_carried(mut self) -> Context {
        if std::mem::take(&mut self.metadata.is_carried) {
            self.scores = TextScores::None;
            self.metadata.available = Available::default();
        }
        self
    }

    /// The metadata entry that `{$meta: keyword}` names, if it is supported in this context.
    pub(crate) fn meta_of(&self, keyword: &str) -> Option<Meta> {
        let meta = Meta::of_keyword(keyword)?;
        (meta == Meta::TextScore || self.supports_search()).then_some(meta)
    }

    /// Where the value of `meta` comes from. Fails with error 40218 if the entry requires an
    /// earlier stage to provide it and no stage does.
    pub(crate) fn meta_source(&self, meta: Meta) -> Result<MetaSource, DocumentError> {
        self.note_use(|uses| uses.reads_metadata = true);
        let Available {
            score,
            score_details,
        } = self.metadata.available;
        let unavailable = |what: &str| {
            let message = format!("query requires {what} metadata, but it is not available");
            Err(DocumentError::location(40218, message))
        };
        match (meta, &self.scores) {
            (Meta::TextScore | Meta::Score, TextScores::Of(search)) => {
                Ok(MetaSource::Text(Arc::clone(search)))
            }
            (Meta::TextScore, TextScores::None) => unavailable("text score"),
            (Meta::Score, TextScores::None | TextScores::Carried) if !score => unavailable("score"),
            (Meta::ScoreDetails, _) if !score_details => unavailable("scoreDetails"),
            _ if self.metadata.is_carried => Ok(MetaSource::Carried(meta)),
            _ => Ok(MetaSource::Missing),
        }
    }

    /// Returns `$$SEARCH_META` and marks it as read, so that the search stage computes it.
    pub(crate) fn search_meta(&self) -> Result<Arc<SearchMeta>, DocumentError> {
        let meta = self.metadata.search_meta.clone().ok_or_else(|| {
            let message =
                "Can't access $$SEARCH_META without a $search stage earlier in the pipeline";
            DocumentError::location(6_347_902, message)
        })?;
        self.note_use(|uses| uses.reads_metadata = true);
        meta.is_read.store(true, Ordering::Relaxed);
        Ok(meta)
    }

    /// Whether the search stages and their metadata are available. They are not in the frozen
    /// editions, nor outside pipelines, because applying a log entry can parse such expressions.
    pub(crate) fn supports_search(&self) -> bool {
        self.metadata.is_in_pipeline && self.edition() >= Edition::Fourth
    }
}
