//! Document and byte counters per collection. They are kept in memory, persisted together with the
//! applied position when the memtable rotates, and excluded from the state checksum.

use std::sync::atomic::{AtomicU64, Ordering};

/// The size of a collection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CollectionCounts {
    /// The number of documents.
    pub documents: u64,
    /// The total BSON size of the documents.
    pub bytes: u64,
}

/// The live counters, shared by all versions of a collection's catalog entry. They change only
/// while the applied index is being published.
#[derive(Debug, Default)]
pub struct CountersCell {
    documents: AtomicU64,
    bytes: AtomicU64,
}

/// One command's change to a collection's counters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct CountsChange {
    pub(crate) documents: i64,
    pub(crate) bytes: i64,
}

impl CountersCell {
    pub(crate) fn new(counts: CollectionCounts) -> Self {
        CountersCell {
            documents: AtomicU64::new(counts.documents),
            bytes: AtomicU64::new(counts.bytes),
        }
    }

    pub(crate) fn get(&self) -> CollectionCounts {
        CollectionCounts {
            documents: self.documents.load(Ordering::Relaxed),
            bytes: self.bytes.load(Ordering::Relaxed),
        }
    }

    /// Adds `change` to the counters. Only the apply thread calls this, under the publication lock.
    pub(crate) fn change(&self, change: CountsChange) {
        let counts = self.get();
        let documents = counts.documents.saturating_add_signed(change.documents);
        let bytes = counts.bytes.saturating_add_signed(change.bytes);
        self.documents.store(documents, Ordering::Relaxed);
        self.bytes.store(bytes, Ordering::Relaxed);
    }
}
