//! Read views: snapshots of the memtables and tables. A view is immutable except for inserts into
//! the active memtable, whose versions no reader uses yet.

use std::sync::Arc;

use parking_lot::RwLock;

use crate::Slice;
use crate::engine::Version;
use crate::lsm::deleted_prefixes::DeletedPrefixes;
use crate::lsm::list::TableList;
use crate::lsm::memtable::Memtable;
use crate::lsm::order::Versioned;
use crate::lsm::sorted_batch::SortedBatch;
use crate::lsm::tables::Tables;

/// A memtable that takes no more writes.
#[derive(Clone)]
pub(crate) struct SealedMemtable {
    pub memtable: Arc<Memtable>,
    /// Its sorted batches, newest first.
    pub batches: Vec<Arc<SortedBatch>>,
    /// The highest version in the memtable, which becomes the durable version after its flush.
    pub version: Version,
    /// The prefixes that were deleted while this memtable was active.
    pub deleted: Arc<[(Slice, Version)]>,
}

impl SealedMemtable {
    pub fn size(&self) -> u64 {
        self.memtable.size() + self.batches.iter().map(|it| it.size()).sum::<u64>()
    }
}

/// A consistent snapshot of the memtables, tables and deleted prefixes.
#[derive(Clone)]
pub(crate) struct View {
    pub active: Arc<Memtable>,
    /// The sorted batches of `active`, newest first.
    pub active_batches: Vec<Arc<SortedBatch>>,
    /// The sealed memtables, newest first.
    pub sealed: Vec<SealedMemtable>,
    pub tables: Tables,
    pub durable: Option<Version>,
    /// The deleted prefixes of the tables and of all memtables.
    pub deleted: Arc<DeletedPrefixes>,
    deleted_in_active: Vec<(Slice, Version)>,
}

impl View {
    pub fn memtable_count(&self) -> usize {
        1 + self.sealed.len()
    }

    /// The memtable with this number: 0 is the active one, followed by the sealed ones, newest
    /// first.
    #[inline]
    pub fn memtable(&self, number: usize) -> &Memtable {
        match number.checked_sub(1) {
            None => &self.active,
            Some(sealed) => &self.sealed[sealed].memtable,
        }
    }

    /// The sorted batches of [`View::memtable`].
    #[inline]
    pub fn batches(&self, number: usize) -> &[Arc<SortedBatch>] {
        match number.checked_sub(1) {
            None => &self.active_batches,
            Some(sealed) => &self.sealed[sealed].batches,
        }
    }

    /// The size of the active memtable with its batches.
    pub fn active_bytes(&self) -> u64 {
        self.active.size() + self.active_batches.iter().map(|it| it.size()).sum::<u64>()
    }

    /// Whether a prefix was deleted since the last memtable was sealed.
    pub fn has_active_deletions(&self) -> bool {
        !self.deleted_in_active.is_empty()
    }

    /// Whether a key was deleted since then. Scans the active memtable.
    pub fn has_active_tombstones(&self) -> bool {
        (self.active.iter()).any(|(_, mut versions)| versions.any(|it| it.value.is_none()))
    }

    /// The newest entry of `key` in any memtable at or below `as_of`, tombstones included; `hash`
    /// is the key's hash. A key under a deleted prefix is returned as a tombstone.
    pub fn find_in_memory(&self, key: &[u8], hash: u64, as_of: Version) -> Option<Versioned> {
        if !self.deleted.is_empty() && self.deleted.covering(key, as_of).is_some() {
            let (version, value) = (as_of, None);
            return Some(Versioned { version, value });
        }
        (0..self.memtable_count()).find_map(|number| {
            let found = self.memtable(number).get(key, hash, as_of).cloned();
            found.or_else(|| {
                self.batches(number)
                    .iter()
                    .find_map(|it| it.get(key, as_of))
            })
        })
    }
}

/// Holds and replaces the current view.
pub(crate) struct Views {
    current: RwLock<Arc<View>>,
}

impl Views {
    /// Creates the initial view.
    pub fn new(tables: Tables, durable: Option<Version>, active: Arc<Memtable>) -> Self {
        let view = View {
            active,
            active_batches: Vec::new(),
            sealed: Vec::new(),
            durable,
            deleted: Arc::clone(&tables.deleted),
            deleted_in_active: Vec::new(),
            tables,
        };
        Self {
            current: RwLock::new(Arc::new(view)),
        }
    }

    pub fn current(&self) -> Arc<View> {
        Arc::clone(&self.current.read())
    }

    /// Seals the active memtable, whose highest version is `version`.
    pub fn seal(&self, fresh: Arc<Memtable>, version: Version) {
        let mut current = self.current.write();
        let view = Arc::make_mut(&mut current);
        let sealed = SealedMemtable {
            memtable: std::mem::replace(&mut view.active, fresh),
            batches: std::mem::take(&mut view.active_batches),
            version,
            deleted: std::mem::take(&mut view.deleted_in_active).into(),
        };
        view.sealed.insert(0, sealed);
        view.check_invariants();
    }

    pub fn add_batch(&self, batch: SortedBatch) {
        let mut current = self.current.write();
        Arc::make_mut(&mut current)
            .active_batches
            .insert(0, Arc::new(batch));
    }

    pub fn delete_prefix(&self, prefix: &[u8], version: Version) {
        let mut current = self.current.write();
        let view = Arc::make_mut(&mut current);
        Arc::make_mut(&mut view.deleted).extend([(prefix.into(), version)]);
        view.deleted_in_active.push((prefix.into(), version));
    }

    /// Installs the tables of `list`; calls must be serialized in list order. `flushed` are the
    /// sealed memtables that `list` now contains, oldest first. Returns the view that was replaced.
    pub fn refresh(&self, list: &TableList, flushed: &[SealedMemtable]) -> Arc<View> {
        // This can be built outside the lock: only list changes modify `tables`, and they are
        // serialized.
        let previous = self.current().tables.clone();
        let tables = previous.next(list);
        let mut current = self.current.write();
        let mut next = View {
            tables,
            ..View::clone(&current)
        };
        for flushed in flushed {
            let oldest = next.sealed.pop().expect("only a flush takes memtables out");
            assert_eq!(
                oldest.memtable.id(),
                flushed.memtable.id(),
                "flushed in order"
            );
            next.durable = Some(flushed.version);
        }
        if flushed.is_empty() && !Arc::ptr_eq(&previous.deleted, &list.deleted) {
            let sealed = next.sealed.iter().flat_map(|sealed| sealed.deleted.iter());
            let unflushed = sealed.chain(&next.deleted_in_active).cloned();
            next.deleted = Arc::new(list.deleted.iter().chain(unflushed).collect());
        }
        std::mem::replace(&mut *current, Arc::new(next))
    }
}

/// Views and memtables that were replaced and may still be in use. Freeing a memtable takes
/// milliseconds, so a maintenance thread must drop the last reference, never a reader or the
/// writer.
#[derive(Default)]
pub(crate) struct RetiredViews {
    views: Vec<Arc<View>>,
    memtables: Vec<Arc<Memtable>>,
}

impl RetiredViews {
    pub fn add(&mut self, view: Arc<View>, memtables: impl IntoIterator<Item = Arc<Memtable>>) {
        self.views.push(view);
        self.memtables.extend(memtables);
    }

    /// Drops the views and memtables that have no other references; true if none remain.
    pub fn free(&mut self) -> bool {
        self.views.retain(|view| Arc::strong_count(view) > 1);
        self.memtables
            .retain(|memtable| Arc::strong_count(memtable) > 1);
        self.views.is_empty() && self.memtables.is_empty()
    }
}

/// Makes memtables with increasing ids.
pub(crate) struct Memtables {
    next_id: u64,
    /// The target size of a memtable.
    bytes: u64,
}

impl Memtables {
    pub fn new(bytes: u64) -> Self {
        Self { next_id: 0, bytes }
    }

    pub fn fresh(&mut self) -> Arc<Memtable> {
        self.next_id += 1;
        Arc::new(Memtable::new(self.next_id, self.bytes))
    }
}
