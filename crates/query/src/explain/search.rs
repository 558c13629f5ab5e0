//! Collects the statistics of the search that an explained pipeline begins with.

use std::sync::{Arc, OnceLock};

use bson::{RawDocument, RawDocumentBuf};
use document::DocumentError;
use query_language::aggregation::ranked_source;
use query_language::search::{SearchKind, SearchRequest};
use state_machine::{Namespace, ReadableState};

use crate::error::QueryError;
use crate::interrupt::{Interrupt, SearchOutput, SearchProvider};
use crate::request::AggregateRequest;

/// A provider that asks another for the statistics of the first search. Later searches belong to
/// sub-pipelines.
pub(super) struct SearchRecorder {
    provider: Arc<dyn SearchProvider>,
    first: OnceLock<Option<RawDocumentBuf>>,
}

impl SearchRecorder {
    /// Routes the searches of `request` through a recorder, if its first stage is a search.
    pub fn install(request: &mut AggregateRequest) -> Option<Arc<SearchRecorder>> {
        SearchKind::of_stage(ranked_source(&request.pipeline)?)?;
        let recorder = Arc::new(SearchRecorder {
            provider: Arc::clone(request.interrupt.search_provider()?),
            first: OnceLock::new(),
        });
        request.interrupt = request.interrupt.clone().with_search(recorder.clone());
        Some(recorder)
    }

    pub fn statistics(&self) -> Option<&RawDocument> {
        self.first.get()?.as_deref()
    }
}

impl SearchProvider for SearchRecorder {
    fn check(&self, kind: SearchKind, specification: &RawDocument) -> Result<(), DocumentError> {
        self.provider.check(kind, specification)
    }

    fn search(
        &self,
        state: &Arc<dyn ReadableState>,
        namespace: &Namespace,
        request: &SearchRequest,
        interrupt: &Interrupt,
    ) -> Result<SearchOutput, QueryError> {
        let request = SearchRequest {
            wants_statistics: self.first.get().is_none(),
            ..request.clone()
        };
        let mut output = self
            .provider
            .search(state, namespace, &request, interrupt)?;
        self.first.get_or_init(|| output.statistics.take());
        Ok(output)
    }
}
