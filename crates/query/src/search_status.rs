//! The status of a member's search indexes.

use state_machine::{CollectionEntry, Namespace, SearchIndexEntry, SearchIndexKind};

/// The state of a search index on one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SearchIndexState {
    /// The index's build or recovery has not started.
    Pending,
    /// The index is being built, or compared with its collection.
    Building,
    /// The index is built and is updated as writes arrive.
    Ready,
    /// The index is not maintained; the string gives the reason.
    Failed(String),
}

/// One search index on one member.
#[derive(Debug, Clone)]
pub struct SearchIndexStatus {
    /// The indexed collection.
    pub namespace: Namespace,
    /// See [`SearchIndexEntry::id`].
    pub id: u32,
    /// The index name.
    pub name: String,
    /// The index type.
    pub kind: SearchIndexKind,
    /// The version of the index definition.
    pub version: u32,
    /// The state of the index on this member.
    pub state: SearchIndexState,
    /// The number of documents in the index.
    pub documents: u64,
    /// The index's share of the memory for search indexes.
    pub memory_bytes: u64,
    /// The size of the index's checkpoint file.
    pub disk_bytes: u64,
    /// The number of documents that await indexing.
    pub lag_documents: u64,
    /// The number of documents indexed since the process started.
    pub documents_indexed: u64,
    /// The number of searches that have used the index since the process started.
    pub queries: u64,
}

impl SearchIndexStatus {
    /// A status with all counters at zero.
    pub fn new(
        collection: &CollectionEntry,
        entry: &SearchIndexEntry,
        state: SearchIndexState,
    ) -> Self {
        SearchIndexStatus {
            namespace: collection.namespace.clone(),
            id: entry.id,
            name: entry.name.clone(),
            kind: entry.kind,
            version: entry.version,
            state,
            documents: 0,
            memory_bytes: 0,
            disk_bytes: 0,
            lag_documents: 0,
            documents_indexed: 0,
            queries: 0,
        }
    }
}
