//! This member's search indexes, which the crate `search` implements. A build without the Cargo
//! feature `search` replicates index definitions, but can neither create nor query a search index.

pub(crate) mod feature_level;
#[cfg_attr(not(feature = "search"), path = "disabled.rs")]
mod service;

use std::sync::Arc;

use query::SearchProvider;
pub use query::{SearchIndexState, SearchIndexStatus};
pub(crate) use service::{SearchService, run};
pub use service::{admit, check_definition};

use crate::Database;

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
