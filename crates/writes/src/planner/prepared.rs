//! What is parsed and searched before an entry is evaluated.

use std::collections::BTreeMap;
use std::sync::Arc;

use state_machine::CollectionEntry;

use crate::evaluate::{ParsedChange, Targets};

/// See [`Parsed::is_small`].
const KEPT_PARSED_BYTES_MAX: u64 = 256 << 10;

/// Statements and their search results, by position.
pub(super) type Scanned = BTreeMap<usize, (ParsedChange, Targets)>;

/// The first open statement, parsed.
#[derive(Debug)]
pub(super) struct Parsed {
    /// Its position in the write.
    pub place: usize,
    pub change: ParsedChange,
    /// The query memory that it holds, as for compiled patterns.
    pub bytes: u64,
    /// The definition from which it has its collation and its text index.
    pub collection: Option<Arc<CollectionEntry>>,
}

/// The search result of the first open statement.
#[derive(Debug, Default)]
pub(super) struct FirstTargets {
    pub targets: Targets,
    /// The collection id that the entry requires.
    pub collection_id: Option<u32>,
    /// Index entries and documents that the search has examined.
    pub examined: u64,
    /// Whether later statements may be searched: a snapshot has preceded this entry.
    pub allows_searches: bool,
    /// The later statements that were searched in the same snapshot.
    pub scanned: Scanned,
    /// Whether no other statement may join the entry.
    pub is_alone: bool,
}

impl Parsed {
    /// Whether it may be kept while the statement waits for a lock or for its entry. An operation
    /// that holds much query memory can make others wait, among them the lock's holder.
    pub(super) fn is_small(&self) -> bool {
        self.bytes <= KEPT_PARSED_BYTES_MAX
    }

    pub(super) fn is_valid_for(&self, collection: Option<&Arc<CollectionEntry>>) -> bool {
        let (old, new) = (self.collection.as_deref(), collection.map(|it| &**it));
        let is_same = old
            .zip(new)
            .is_some_and(|(old, new)| std::ptr::eq(old, new));
        let [old_collation, new_collation] = [old, new].map(|it| it?.collation.as_ref());
        is_same || (old_collation == new_collation && self.change.filter.text().is_none())
    }
}
