//! What the search stages ask of a member's search indexes.

use std::sync::Arc;

use bson::{RawDocument, RawDocumentBuf};
use document::DocumentError;
use query_language::search::{SearchKind, SearchRequest, SearchRow};
use state_machine::{Namespace, ReadableState};

use super::Interrupt;
use crate::error::QueryError;

/// Answers `$search`, `$searchMeta` and `$vectorSearch`.
pub trait SearchProvider: Send + Sync {
    /// Validates a stage's argument as far as that needs no index.
    fn check(&self, kind: SearchKind, specification: &RawDocument) -> Result<(), DocumentError>;

    /// Searches `namespace` as of `state`. It is neither a view nor a time series, but may not
    /// exist. For [`SearchKind::TextMeta`], `rows` is empty, and the stage returns `meta` if there
    /// is one.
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
    /// The rows, in their final order. An error ends them.
    pub rows: Box<dyn Iterator<Item = Result<SearchRow, QueryError>> + Send>,
    /// The counts and facets, if [`SearchRequest::wants_meta`].
    pub meta: Option<RawDocumentBuf>,
}

impl std::fmt::Debug for SearchOutput {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut output = formatter.debug_struct("SearchOutput");
        output.field("meta", &self.meta).finish_non_exhaustive()
    }
}
