//! A collection for the golden scripts, with a stand-in for a search engine.

use bson::raw::{RawArray, RawDocumentBuf};
use bson::{RawArrayBuf, rawdoc};
use document::DocumentError;
use query_language::Context;
use query_language::aggregation::{Collections, DocumentStream, Pipeline};
use query_language::search::{SearchRequest, SearchResults, SearchRow};

/// Every collection has these documents.
#[derive(Debug)]
pub struct Documents(pub Vec<RawDocumentBuf>);

impl Collections for Documents {
    fn aggregate(
        &self,
        _: Option<&str>,
        pipeline: &RawArray,
        context: &Context,
    ) -> Result<DocumentStream, DocumentError> {
        self.aggregate_own(pipeline, context)
    }

    fn aggregate_own(
        &self,
        pipeline: &RawArray,
        context: &Context,
    ) -> Result<DocumentStream, DocumentError> {
        let input = Box::new(self.0.clone().into_iter().map(Ok));
        Ok(Pipeline::parse(pipeline, context)?.run(input))
    }

    /// The stand-in search: `{by: name}` returns the documents whose field `name` is a double, with
    /// that value as their score.
    fn search(&self, request: &SearchRequest) -> Result<SearchResults, DocumentError> {
        let by = request.specification.get_str("by")?;
        let has_details = request.specification.get_bool("scoreDetails").is_ok();
        let row = |document: &RawDocumentBuf| {
            let score = document.get_f64(by).ok()?;
            let details = rawdoc! { "value": score, "description": by, "details": [1] };
            Some(SearchRow {
                document: document.clone(),
                score,
                highlights: Some(RawArrayBuf::from_iter([rawdoc! { "path": by }])),
                score_details: has_details.then_some(details),
                sequence_token: request.wants_sequence_tokens.then(|| format!("t{score}")),
            })
        };
        let mut rows: Vec<SearchRow> = self.0.iter().filter_map(row).collect();
        rows.sort_by(|left, right| right.score.total_cmp(&left.score));
        let meta = rawdoc! { "count": { "total": rows.len() as i32 } };
        rows.truncate(request.rows_wanted.unwrap_or(usize::MAX));
        Ok(SearchResults {
            rows: Box::new(rows.into_iter().map(Ok)),
            meta: request.wants_meta.then_some(meta),
        })
    }
}
