//! Stands in for the search service in a build without the feature `search`.

use std::sync::Arc;

use bson::RawDocument;
use document::DocumentError;
use node::{Node, Notices};
use platform::Disk;
use query::{
    AggregateRequest, Interrupt, QueryError, SearchIndexState, SearchIndexStatus, SearchKind,
    SearchOutput, SearchProvider, SearchRequest,
};
use state_machine::catalog::Property;
use state_machine::{Namespace, ReadableState, SearchIndexKind};

use crate::runtime::Runtime;
use crate::{Config, Database, OperationContext};

/// Rejects every definition.
pub fn check_definition(_: SearchIndexKind, _: &RawDocument) -> Result<(), DocumentError> {
    Err(not_enabled())
}

pub(crate) struct SearchService(Node);

impl SearchService {
    pub fn new(_: impl Disk, node: &Node, _: &Config, _: &Notices, _: &Runtime) -> Self {
        SearchService(node.clone())
    }

    pub fn cache_bytes(&self) -> u64 {
        0
    }

    pub fn statuses(&self) -> Vec<SearchIndexStatus> {
        let (catalog, mut statuses) = (self.0.reader().catalog(), Vec::new());
        for collection in catalog.collections_with(Property::SearchIndex) {
            for entry in &collection.search_indexes {
                let state = SearchIndexState::Failed(not_enabled().message);
                statuses.push(SearchIndexStatus::new(collection, entry, state));
            }
        }
        statuses
    }
}

impl SearchProvider for SearchService {
    fn check(&self, _: SearchKind, _: &RawDocument) -> Result<(), DocumentError> {
        Err(not_enabled())
    }

    fn search(
        &self,
        _: &Arc<dyn ReadableState>,
        _: &Namespace,
        _: &SearchRequest,
        _: &Interrupt,
    ) -> Result<SearchOutput, QueryError> {
        Err(not_enabled().into())
    }
}

/// Admits every pipeline at once.
pub async fn admit(_: &OperationContext<'_>, _: &AggregateRequest) -> impl Send + use<> {}

pub(crate) async fn run(_: Arc<Database>) {}

fn not_enabled() -> DocumentError {
    DocumentError::location(31082, "this binary was built without the feature 'search'")
}
