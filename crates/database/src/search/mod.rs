//! This member's search indexes, which the crate `search` implements. A build without the Cargo
//! feature `search` replicates index definitions, but can neither create nor query a search index.

pub(crate) mod feature_level;
#[cfg_attr(not(feature = "search"), path = "disabled.rs")]
mod service;

use std::sync::Arc;
use std::time::Duration;

use query::{AggregateRequest, SearchProvider};
pub use query::{SearchIndexState, SearchIndexStatus};
pub use service::check_definition;
pub(crate) use service::{SearchService, run};

use crate::{Database, OperationContext};

const ADMISSION_PAUSE_MIN: Duration = Duration::from_millis(2);
const ADMISSION_PAUSE_MAX: Duration = Duration::from_millis(100);

/// Waits, without a thread, while a pipeline would only join others that wait for the build of a
/// search index. Keep the result until the first batch is computed.
///
/// An interrupted operation passes, to fail in its search. So does a transaction, whose snapshot may
/// have another index.
pub async fn admit(
    context: &OperationContext<'_>,
    request: &AggregateRequest,
) -> impl Send + use<> {
    let mut pause = ADMISSION_PAUSE_MIN;
    loop {
        let admission = context
            .database
            .search
            .admit(&request.namespace, &request.pipeline);
        if admission.is_some()
            || context.transaction.is_some()
            || context.caller.is_killed()
            || context.is_out_of_time()
        {
            return admission;
        }
        context.database.runtime.sleep(pause).await;
        pause = ADMISSION_PAUSE_MAX.min(pause * 2);
    }
}

impl Database {
    /// The status on this member of every search index in the catalog.
    pub fn search_statuses(&self) -> Vec<SearchIndexStatus> {
        self.search.statuses()
    }

    /// The memory of the cache that the search indexes share.
    pub fn search_cache_bytes(&self) -> u64 {
        self.search.cache_bytes()
    }

    /// The provider that executes the search stages of a query; see
    /// [`query::Interrupt::with_search`].
    pub fn search_provider(&self) -> Arc<dyn SearchProvider> {
        self.search.clone()
    }
}
