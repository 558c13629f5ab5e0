//! The indexes that the catalog defines, and the one reader of the change history that feeds their
//! backlogs.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use document::DocumentError;
use state_machine::catalog::{Catalog, Property, SearchIndexEntry, SearchIndexKind};

use crate::backlog::{Backlog, Coverage};
use crate::batch_sizes::BatchSizes;
use crate::definition::{Definition, Remapped};
use crate::documents::Key;
use crate::history::{Host, read_changes};
use crate::index::Index;

/// All backlogs together may be as large as this many full ones.
const FULL_BACKLOGS_MAX: usize = 4;

/// The one or two indexes of a definition, or the error if this release cannot parse it.
pub(crate) type Registered = Result<Arc<[Arc<Index>]>, DocumentError>;

#[derive(Clone)]
pub(crate) struct Predecessor {
    pub index: Arc<Index>,
    pub successor: Arc<Index>,
    pub remapped: Arc<Remapped>,
}

#[derive(Default)]
pub(crate) struct Registry {
    catalog: Weak<Catalog>,
    /// The indexes, keyed by the id and version of their definitions.
    indexes: BTreeMap<(u32, u32), Registered>,
    /// By id, the earlier version of a text index that is kept up to date while the new one is built.
    predecessors: BTreeMap<u32, Predecessor>,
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
        if self.catalog.as_ptr() == Arc::as_ptr(catalog)
            && !self.predecessors.values().any(|it| it.successor.is_exact())
        {
            return Vec::new();
        }
        self.catalog = Arc::downgrade(catalog);
        let mut previous = std::mem::take(&mut self.indexes);
        for collection in catalog.collections_with(Property::SearchIndex) {
            for entry in &collection.search_indexes {
                let name = (entry.id, entry.version);
                let indexes = previous.remove(&name).unwrap_or_else(|| {
                    let definitions = Definition::parse(entry.kind, &entry.definition)?.into_iter();
                    Ok(definitions
                        .map(|it| Arc::new(Index::new(collection, entry, it)))
                        .collect())
                });
                self.indexes.insert(name, indexes);
            }
        }
        let mut gone = Vec::from_iter(
            previous
                .values()
                .flatten()
                .flat_map(|it| it.iter().cloned()),
        );
        gone.extend(
            std::mem::take(&mut self.predecessors)
                .into_values()
                .map(|it| it.index),
        );
        gone.retain(|index| self.keep_as_predecessor(index).is_none());
        let mut by_collection = BTreeMap::<_, Vec<_>>::new();
        for index in self.indexes() {
            by_collection
                .entry(index.collection_uuid)
                .or_default()
                .push(index.clone());
        }
        self.by_collection = by_collection;
        for index in &gone {
            // Mark the backlog as lost, so that a search that still holds the index scans instead.
            *index.backlog.lock() = Backlog::default();
        }
        self.are_files_current &= gone.is_empty();
        gone
    }

    fn keep_as_predecessor(&mut self, index: &Arc<Index>) -> Option<()> {
        let id = index.entry.id;
        let (_, current) = self.indexes.range((id, 0)..=(id, u32::MAX)).next()?;
        let successor = current.as_ref().ok()?.first()?.clone();
        let is_useful = [index, &successor]
            .iter()
            .all(|it| it.definition.kind() == SearchIndexKind::Search)
            && (index.collection_id, index.collection_uuid)
                == (successor.collection_id, successor.collection_uuid)
            && index.is_exact()
            && !successor.is_exact()
            && !self.predecessors.contains_key(&id);
        is_useful.then_some(())?;
        let remapped = Arc::new(Remapped::between(
            &index.entry.definition,
            &successor.entry.definition,
        )?);
        let index = index.clone();
        self.predecessors.insert(
            id,
            Predecessor {
                index,
                successor,
                remapped,
            },
        );
        Some(())
    }

    pub fn get(&self, entry: &SearchIndexEntry) -> Option<&Registered> {
        self.indexes.get(&(entry.id, entry.version))
    }

    pub fn indexes(&self) -> impl Iterator<Item = &Arc<Index>> {
        let current = self.indexes.values().flatten().flat_map(|it| it.iter());
        current.chain(self.predecessors.values().map(|it| &it.index))
    }

    /// The earlier version that can answer some searches of an index that is not built yet.
    pub fn predecessor(&self, index: &Index) -> Option<Predecessor> {
        let found = self.predecessors.get(&index.entry.id)?;
        (std::ptr::eq(&*found.successor, index) && !index.is_exact() && found.index.is_exact())
            .then(|| found.clone())
    }

    /// The pending bytes up to which no backlog is dropped, even if all have as many.
    pub fn safe_backlog_bytes(&self, bytes_max: usize) -> usize {
        bytes_max / self.indexes().count().div_ceil(FULL_BACKLOGS_MAX).max(1)
    }

    pub fn until(&self) -> u64 {
        self.until
    }

    /// Whether this index is still maintained.
    pub fn contains(&self, index: &Index) -> bool {
        self.get(&index.entry).is_some()
            || (self.predecessors.get(&index.entry.id))
                .is_some_and(|it| std::ptr::eq(&*it.index, index))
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
                if backlog.pending_bytes() > bytes_max {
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
        let bytes = |index: &Arc<Index>| index.backlog.lock().pending_bytes();
        while self.indexes().map(bytes).sum::<usize>() / FULL_BACKLOGS_MAX > bytes_max
            && let Some(largest) = self.indexes().max_by_key(|it| bytes(it))
        {
            *largest.backlog.lock() = Backlog::default();
        }
    }
}
