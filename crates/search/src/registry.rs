//! The indexes that the catalog defines, and the one reader of the change history that feeds their
//! backlogs.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use document::DocumentError;
use state_machine::catalog::{Catalog, SearchIndexEntry};

use crate::backlog::{Backlog, Coverage};
use crate::batch_sizes::BatchSizes;
use crate::documents::Key;
use crate::history::{Host, read_changes};
use crate::index::Index;

/// An index, or the error if this release cannot parse its definition.
pub(crate) type Registered = Result<Arc<Index>, DocumentError>;

#[derive(Default)]
pub(crate) struct Registry {
    catalog: Weak<Catalog>,
    /// The indexes, keyed by the id and version of their definitions.
    indexes: BTreeMap<(u32, u32), Registered>,
    by_collection: BTreeMap<[u8; 16], Vec<Arc<Index>>>,
    /// Every backlog that is not lost has the changes up to this log index.
    until: u64,
    /// True if the directory needs no cleanup: no index has been dropped or redefined since unused
    /// checkpoint files were last deleted.
    pub are_files_current: bool,
}

impl Registry {
    /// Adopts the definitions of `catalog`, which must not be older than the previous one. Returns
    /// the indexes that are gone, to be freed outside the lock.
    pub fn update(&mut self, catalog: &Arc<Catalog>) -> Vec<Arc<Index>> {
        if self.catalog.as_ptr() == Arc::as_ptr(catalog) {
            return Vec::new();
        }
        self.catalog = Arc::downgrade(catalog);
        let mut previous = std::mem::take(&mut self.indexes);
        self.by_collection.clear();
        for collection in catalog.collections() {
            for entry in &collection.search_indexes {
                let name = (entry.id, entry.version);
                let new = || Index::new(collection, entry).map(Arc::new);
                let index = previous.remove(&name).unwrap_or_else(new);
                let of_collection = self.by_collection.entry(collection.uuid).or_default();
                of_collection.extend(index.iter().cloned());
                self.indexes.insert(name, index);
            }
        }
        let gone: Vec<_> = previous.into_values().flatten().collect();
        for index in &gone {
            // Mark the backlog as lost, so that a search that still holds the index scans instead.
            *index.backlog.lock() = Backlog::default();
        }
        self.are_files_current &= gone.is_empty();
        gone
    }

    pub fn get(&self, entry: &SearchIndexEntry) -> Option<&Registered> {
        self.indexes.get(&(entry.id, entry.version))
    }

    pub fn indexes(&self) -> impl Iterator<Item = &Arc<Index>> {
        self.indexes.values().flatten()
    }

    pub fn until(&self) -> u64 {
        self.until
    }

    /// Whether the catalog still defines this index.
    pub fn contains(&self, index: &Index) -> bool {
        self.get(&index.entry).is_some()
    }

    /// Restarts an index's backlog, and returns the log index after which it has all changes.
    pub fn start_backlog(&self, index: &Index, sizes: BatchSizes) -> u64 {
        if self.contains(index) {
            *index.backlog.lock() = Backlog::collecting(self.until, sizes.recent_changes());
        }
        self.until
    }

    /// Dispatches the next batch of history to the backlogs, advancing towards the log index
    /// `target`. A backlog that outgrows `bytes_max` is dropped, so its collection is scanned
    /// instead.
    pub fn follow(&mut self, host: &dyn Host, target: u64, bytes_max: usize) {
        let is_lost = |index: &Arc<Index>| index.backlog.lock().coverage() == Coverage::Lost;
        if self.indexes().all(is_lost) {
            self.until = self.until.max(target);
            return;
        }
        let read = read_changes(host, self.until, |change| {
            let Some(indexes) = self.by_collection.get(&change.collection) else {
                return;
            };
            let key = Key::from(change.id.as_bytes());
            for index in indexes {
                let mut backlog = index.backlog.lock();
                backlog.record(change.log_index, &key);
                if backlog.memory_bytes() > bytes_max {
                    *backlog = Backlog::default();
                }
            }
        });
        self.until = read.unwrap_or_else(|lost| {
            for index in self.indexes() {
                *index.backlog.lock() = Backlog::default();
            }
            lost.since
        });
    }
}
