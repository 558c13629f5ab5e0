//! Runs the search stages through the [`SearchProvider`] of the operation's [`Interrupt`]. This
//! crate keeps no search index.

use std::sync::Arc;

use bson::{RawArray, RawDocument};
use document::DocumentError;
use query_language::aggregation::ranked_source;
use query_language::search::{SearchKind, SearchRequest, SearchResults};
use state_machine::{Namespace, ReadableState};

use crate::interrupt::{Interrupt, SearchOutput, SearchProvider};
use crate::pipeline_rows::{InputFailure, to_stage_error};
use crate::plan_summary::PlanSummary;

/// Runs `request` for a stage.
pub(crate) fn run(
    state: &Arc<dyn ReadableState>,
    namespace: &Namespace,
    request: &SearchRequest,
    interrupt: &Interrupt,
    input_failure: &InputFailure,
) -> Result<SearchResults, DocumentError> {
    let provider = provider(interrupt, request.kind)?;
    interrupt.planned(&|| PlanSummary::Search(request.kind));
    let output = provider.search(state, namespace, request, interrupt);
    let SearchOutput { rows, meta, .. } =
        output.map_err(|error| to_stage_error(input_failure, error))?;
    let input_failure = Arc::clone(input_failure);
    let rows =
        Box::new(rows.map(move |row| row.map_err(|error| to_stage_error(&input_failure, error))));
    Ok(SearchResults { rows, meta })
}

/// Validates a search without running it.
pub(crate) fn check(
    kind: SearchKind,
    specification: &RawDocument,
    interrupt: &Interrupt,
) -> Result<(), DocumentError> {
    provider(interrupt, kind)?.check(kind, specification)
}

fn provider(
    interrupt: &Interrupt,
    kind: SearchKind,
) -> Result<&Arc<dyn SearchProvider>, DocumentError> {
    interrupt.search_provider().ok_or_else(|| {
        DocumentError::location(
            31082,
            format!("{} failed: search is not enabled", kind.stage()),
        )
    })
}

/// Fails if `pipeline` begins with a search or a fusion that cannot read `namespace`.
pub(crate) fn check_namespace(
    state: &dyn ReadableState,
    namespace: &Namespace,
    pipeline: &RawArray,
) -> Result<(), DocumentError> {
    let Some(stage) = ranked_source(pipeline) else {
        return Ok(());
    };
    let is_search = SearchKind::of_stage(stage).is_some();
    let catalog = state.catalog();
    if catalog.time_series(namespace).is_some()
        || namespace.collection.starts_with("system.buckets.")
    {
        let code = if is_search { 10_557_302 } else { 10_557_301 };
        let message = format!("{stage} is not supported on the time series collection {namespace}");
        return Err(DocumentError::location(code, message));
    }
    if is_search && catalog.is_view(namespace) {
        let message =
            format!("{stage} is not supported on the view {namespace}; search its collection");
        return Err(DocumentError::location(166, message));
    }
    Ok(())
}
