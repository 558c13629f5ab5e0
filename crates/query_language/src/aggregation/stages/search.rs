//! `$search`, `$searchMeta` and `$vectorSearch`: the results of a search engine for the pipeline's
//! own collection. The search runs when the first row is pulled.

use std::sync::Arc;

use bson::RawDocumentBuf;
use bson::raw::{RawBsonRef, RawDocument};
use document::raw::{self, DocumentWriter};
use document::{DocumentError, display};

use super::placement;
use crate::aggregation::stage::{Provided, RunStage, Stage, blocking};
use crate::context::{Available, Collections, Context, DocumentStream, SearchMeta};
use crate::metadata::{self, Meta};
use crate::search::{SearchKind, SearchRequest, SearchResults, SearchRow};

#[derive(Debug, Clone)]
struct Search {
    kind: SearchKind,
    specification: RawDocumentBuf,
    collections: Arc<dyn Collections>,
    meta: Option<Arc<SearchMeta>>,
    /// Whether the output carries metadata.
    is_carried: bool,
    wants_sequence_tokens: bool,
}

pub(super) fn parse_text(
    argument: RawBsonRef<'_>,
    context: &Context,
) -> Result<Stage, DocumentError> {
    parse(SearchKind::Text, argument, context)
}

pub(super) fn parse_text_meta(
    argument: RawBsonRef<'_>,
    context: &Context,
) -> Result<Stage, DocumentError> {
    parse(SearchKind::TextMeta, argument, context)
}

pub(super) fn parse_vector(
    argument: RawBsonRef<'_>,
    context: &Context,
) -> Result<Stage, DocumentError> {
    parse(SearchKind::Vector, argument, context)
}

fn parse(
    kind: SearchKind,
    argument: RawBsonRef<'_>,
    context: &Context,
) -> Result<Stage, DocumentError> {
    let RawBsonRef::Document(specification) = argument else {
        let found = display::type_name(argument.element_type());
        let message = format!("{} value must be an object, found {found}", kind.stage());
        let is_array = matches!(argument, RawBsonRef::Array(_));
        return Err(if is_array || kind == SearchKind::Vector {
            DocumentError::failed_to_parse(message)
        } else {
            DocumentError::location(10065, message)
        });
    };
    let metadata = context.metadata();
    Ok(Stage::Other(Box::new(Search {
        kind,
        specification: specification.to_owned(),
        collections: placement::own_collection(kind.stage(), context)?,
        meta: metadata.search_meta.clone(),
        is_carried: metadata.is_carried,
        wants_sequence_tokens: metadata.wants_sequence_tokens,
    })))
}

/// Whether the specification sets the option `name` to true.
pub(super) fn is_set(specification: &RawDocument, name: &str) -> bool {
    raw::field(specification, name) == Some(RawBsonRef::Boolean(true))
}

impl RunStage for Search {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        self.run_for(input, None)
    }

    fn run_for(&self, _: DocumentStream, rows_wanted: Option<usize>) -> DocumentStream {
        blocking(self.clone(), move |stage| stage.results(rows_wanted))
    }

    fn makes_documents(&self) -> bool {
        true
    }

    fn search(&self) -> Option<(SearchKind, &RawDocument)> {
        Some((self.kind, &self.specification))
    }

    fn provides(&self) -> Provided {
        let available = Available {
            score: self.kind != SearchKind::TextMeta,
            score_details: self.kind == SearchKind::Text
                && is_set(&self.specification, "scoreDetails"),
        };
        Provided {
            available,
            text_score: false,
        }
    }

    fn is_ordered_by_score(&self) -> bool {
        let sort = raw::field(&self.specification, "sort");
        self.kind == SearchKind::Vector || matches!(sort, None | Some(RawBsonRef::Null))
    }
}

impl Search {
    fn results(self, rows_wanted: Option<usize>) -> Result<DocumentStream, DocumentError> {
        let (kind, is_carried) = (self.kind, self.is_carried);
        let variable = self.meta.filter(|it| it.is_read());
        let SearchResults { rows, meta } = self.collections.search(&SearchRequest {
            kind,
            specification: self.specification,
            rows_wanted,
            wants_meta: kind == SearchKind::TextMeta || variable.is_some(),
            wants_sequence_tokens: self.wants_sequence_tokens,
            wants_statistics: false,
        })?;
        if let (Some(variable), Some(meta)) = (variable, &meta) {
            variable.value.get_or_init(|| meta.clone());
        }
        Ok(match (kind, is_carried) {
            (SearchKind::TextMeta, false) => Box::new(meta.map(Ok).into_iter()),
            (SearchKind::TextMeta, true) => {
                Box::new(meta.map(|it| Ok(metadata::attach(&it, None))).into_iter())
            }
            (_, false) => Box::new(rows.map(|row| Ok(row?.document))),
            (_, true) => Box::new(rows.map(move |row| Ok(with_metadata(kind, &row?)))),
        })
    }
}

fn with_metadata(kind: SearchKind, row: &SearchRow) -> RawDocumentBuf {
    let own_score = match kind {
        SearchKind::Vector => Meta::VectorSearchScore,
        SearchKind::Text | SearchKind::TextMeta => Meta::SearchScore,
    };
    let mut entries = DocumentWriter::with_capacity(64);
    entries.double(own_score.name(), row.score);
    entries.double(Meta::Score.name(), row.score);
    if let Some(highlights) = &row.highlights {
        entries.append(Meta::SearchHighlights.name(), RawBsonRef::Array(highlights));
    }
    if let Some(details) = &row.score_details {
        entries.document(Meta::SearchScoreDetails.name(), details);
        entries.document(Meta::ScoreDetails.name(), details);
    }
    if let Some(token) = &row.sequence_token {
        entries.string(Meta::SearchSequenceToken.name(), token);
    }
    metadata::attach(&row.document, Some(&entries.finish()))
}
