//! The interface through which search stages query a member's search indexes.

use std::sync::Arc;

use bson::{RawDocument, RawDocumentBuf};
use document::DocumentError;
use query_language::search::{SearchKind, SearchRequest, SearchRow};
use state_machine::{Namespace, ReadableState};

use super::Interrupt;
use crate::error::QueryError;

/// Answers `$search`, `$searchMeta` and `$vectorSearch`.
pub trait SearchProvider: Send + Sync {
    /// Runs the checks on a stage's argument that do not need an index.
    fn check(&self, kind: SearchKind, specification: &RawDocument) -> Result<(), DocumentError>;

    /// Searches `namespace` as of `state`. The namespace is neither a view nor a time series, but
    /// may not exist. For [`SearchKind::TextMeta`], the output's `rows` is empty, and the stage
    /// returns the output's `meta` if that is set.
    fn search(
        &self,
        state: &Arc<dyn ReadableState>,
        namespace: &Namespace,
        request: &SearchRequest,
        interrupt: &Interrupt,
    ) -> Result<SearchOutput, QueryError>;
}

/// The results of a search.
pub struct SearchOutput {
    /// The rows, in their final order. An error ends the iteration.
    pub rows: Box<dyn Iterator<Item = Result<SearchRow, QueryError>> + Send>,
    /// The counts and facets, if [`SearchRequest::wants_meta`].
    pub meta: Option<RawDocumentBuf>,
    /// The field `explain` of the explained stage, if [`SearchRequest::wants_statistics`].
    pub statistics: Option<RawDocumentBuf>,
}

impl std::fmt::Debug for SearchOutput {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut output = formatter.debug_struct("SearchOutput");
        output.field("meta", &self.meta).finish_non_exhaustive()
    }
}
