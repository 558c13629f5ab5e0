//! What a read sees: the memtables and tables of one moment, immutable but for inserts into the
//! active memtable, which carry versions that no reader names yet.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use lsm_tree::{Slice, Table, TableId};
use parking_lot::{Mutex, RwLock};

use crate::engine::Version;
use crate::lsm::block_cache::BlockCache;
use crate::lsm::extent::Extent;
use crate::lsm::list::TableList;
use crate::lsm::memtable::Memtable;
use crate::lsm::order::Versioned;
use crate::lsm::table_reader::TableReader;
use crate::lsm::tables::Tables;

/// A memtable that takes no more writes.
#[derive(Clone)]
pub(crate) struct SealedMemtable {
    pub memtable: Arc<Memtable>,
    /// The highest version in it: durable once it is flushed.
    pub version: Version,
}

/// A memtable that the tree has as tables now.
#[derive(Clone, Copy)]
pub(crate) struct FlushedMemtable<'a> {
    pub sealed: &'a SealedMemtable,
    pub tables: &'a [Table],
    /// Of all keys of these tables.
    pub extent: &'a Arc<Extent>,
}

/// Everything a read needs.
#[derive(Clone)]
pub(crate) struct View {
    pub active: Arc<Memtable>,
    /// Newest first.
    pub sealed: Vec<SealedMemtable>,
    pub tables: Tables,
    pub durable: Option<Version>,
}

impl View {
    pub fn memtable_count(&self) -> usize {
        1 + self.sealed.len()
    }

    /// Memtables are numbered newest first.
    #[inline]
    pub fn memtable(&self, number: usize) -> &Memtable {
        match number.checked_sub(1) {
            None => &self.active,
            Some(sealed) => &self.sealed[sealed].memtable,
        }
    }

    /// The newest entry that a memtable holds, tombstones included, at or below `as_of`; `hash` is
    /// that of the key.
    pub fn find_in_memory(&self, key: &[u8], hash: u64, as_of: Version) -> Option<Versioned> {
        (0..self.memtable_count())
            .find_map(|number| self.memtable(number).get(key, hash, as_of))
            .cloned()
    }
}

/// The current view and the ways it changes.
pub(crate) struct Views {
    current: RwLock<Arc<View>>,
    /// Of the flushed tables of level 0.
    extents: Mutex<Extents>,
    blocks: Arc<BlockCache>,
}

/// What is known of tables, by their numbers.
#[derive(Default)]
struct Extents(BTreeMap<TableId, Arc<Extent>>);

impl Extents {
    /// Of the tables that are runs of level 0 on their own. A table that cannot be read is left
    /// out; its verification reports it.
    fn read(list: &TableList, blocks: &Arc<BlockCache>) -> Self {
        let single = list.levels[0].iter().filter(|run| run.len() == 1);
        let extents = single.filter_map(|run| {
            let table = TableReader::new(run[0].clone(), Arc::clone(blocks));
            Some((run[0].id(), Arc::new(Extent::read(&table).ok()?)))
        });
        Self(extents.collect())
    }

    fn of(&self, table: &Table) -> Option<Arc<Extent>> {
        self.0.get(&table.id()).map(Arc::clone)
    }

    /// Forgets tables that are merged into others.
    fn keep_level_0(&mut self, list: &TableList) {
        let tables = list.levels[0].iter().flat_map(|run| run.iter());
        let level_0: BTreeSet<TableId> = tables.map(Table::id).collect();
        self.0.retain(|table, _| level_0.contains(table));
    }
}

impl Views {
    /// The views of an engine that is opened; `durable` finds its durable version in its tables.
    pub fn open<E>(
        list: &TableList,
        blocks: Arc<BlockCache>,
        active: Arc<Memtable>,
        durable: impl FnOnce(&Tables) -> Result<Option<Version>, E>,
    ) -> Result<Self, E> {
        let extents = Extents::read(list, &blocks);
        let tables = Tables::default().next(list, &blocks, |table| extents.of(table));
        let view = View {
            active,
            sealed: Vec::new(),
            durable: durable(&tables)?,
            tables,
        };
        Ok(Self {
            current: RwLock::new(Arc::new(view)),
            extents: Mutex::new(extents),
            blocks,
        })
    }

    pub fn current(&self) -> Arc<View> {
        Arc::clone(&self.current.read())
    }

    /// Seals the active memtable, whose highest version is `version`.
    pub fn seal(&self, fresh: Arc<Memtable>, version: Version) {
        let mut current = self.current.write();
        let sealed = SealedMemtable {
            memtable: Arc::clone(&current.active),
            version,
        };
        *current = Arc::new(View {
            active: fresh,
            sealed: std::iter::once(sealed)
                .chain(current.sealed.iter().cloned())
                .collect(),
            tables: current.tables.clone(),
            durable: current.durable,
        });
    }

    /// Between which keys those of a table lie, kind by kind; empty if that is not known.
    pub fn kinds_of(&self, table: TableId) -> Vec<(Slice, Slice)> {
        let extents = self.extents.lock();
        let known = extents.0.get(&table).map(|extent| extent.kinds().to_vec());
        known.unwrap_or_default()
    }

    /// Takes a list's tables into the view, each list before the next one is made; `flushed` is the
    /// oldest sealed memtable, now among them. Returns the view that was replaced.
    pub fn refresh(&self, list: &TableList, flushed: Option<FlushedMemtable<'_>>) -> Arc<View> {
        let mut extents = self.extents.lock();
        if let Some(FlushedMemtable { tables, extent, .. }) = flushed {
            let known = tables.iter().map(|table| (table.id(), Arc::clone(extent)));
            extents.0.extend(known);
        }
        // Only lists change it, and they wait for each other.
        let previous = self.current.read().tables.clone();
        let tables = previous.next(list, &self.blocks, |table| extents.of(table));
        extents.keep_level_0(list);
        let mut current = self.current.write();
        let mut next = View {
            tables,
            ..View::clone(&current)
        };
        if let Some(flushed) = flushed {
            let oldest = next.sealed.pop().expect("only a flush takes memtables out");
            assert_eq!(
                oldest.memtable.id(),
                flushed.sealed.memtable.id(),
                "flushed in order"
            );
            next.durable = Some(flushed.sealed.version);
        }
        std::mem::replace(&mut *current, Arc::new(next))
    }
}

/// Views and memtables that were replaced and may still be in use. Freeing a memtable takes
/// milliseconds, and whoever lets go last pays: that must be a maintenance thread, never a reader
/// or the writer.
#[derive(Default)]
pub(crate) struct RetiredViews {
    views: Vec<Arc<View>>,
    memtables: Vec<Arc<Memtable>>,
}

impl RetiredViews {
    pub fn add(&mut self, view: Arc<View>, memtable: Option<Arc<Memtable>>) {
        self.views.push(view);
        self.memtables.extend(memtable);
    }

    /// Frees what nobody else holds; true if nothing is left.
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
    /// What one grows to.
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
