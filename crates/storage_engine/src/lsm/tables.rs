//! The SSTables of one moment, as readers use them, and point lookups in them.
//!
//! Runs are ordered newest first, so the first run with a visible entry of a key decides it.

use std::collections::BTreeMap;
use std::sync::Arc;

use lsm_tree::{Table, TableId};

use crate::engine::Version;
use crate::lsm::block_cache::{Allowance, BlockCache};
use crate::lsm::extent::Extent;
use crate::lsm::list::TableList;
use crate::lsm::memtable;
use crate::lsm::order::{Direction, KeyRange, Versioned, compare};
use crate::lsm::table_reader::{TableCursor, TableReader};

/// The tables of one moment.
#[derive(Clone, Default)]
pub(crate) struct Tables {
    /// Newest first.
    pub runs: Arc<[RunReader]>,
    /// How many there were before, since the start.
    pub number: u64,
    pub tables: usize,
    pub level_0_runs: usize,
    pub disk_bytes: u64,
    pub entries: u64,
    pub tombstones: u64,
    /// Of what `lsm-tree` keeps in memory outside the cache.
    pub memory_bytes: u64,
}

/// Tables without a key in common, in the order of their keys.
pub(crate) struct RunReader {
    pub tables: Vec<Arc<TableReader>>,
    /// Known for a table of level 0 that is a run of its own.
    extent: Option<Arc<Extent>>,
}

impl Tables {
    /// The successor of these tables. Those that remain keep their pinned indexes.
    pub fn next(
        &self,
        list: &TableList,
        blocks: &Arc<BlockCache>,
        extent_of: impl Fn(&Table) -> Option<Arc<Extent>>,
    ) -> Self {
        let readers = self.runs.iter().flat_map(|run| &run.tables);
        let readers: BTreeMap<TableId, _> = readers.map(|it| (it.table.id(), it)).collect();
        let reader = |table: &Table| match readers.get(&table.id()) {
            Some(reader) => Arc::clone(reader),
            None => Arc::new(TableReader::new(table.clone(), Arc::clone(blocks))),
        };
        let runs = list.runs().map(|(level, run)| RunReader {
            tables: run.iter().map(reader).collect(),
            extent: match &run[..] {
                [only] if level == 0 => extent_of(only),
                _ => None,
            },
        });
        let pinned = |table: &Table| table.pinned_filter_size() + table.pinned_block_index_size();
        let sum = |of: &dyn Fn(&Table) -> u64| list.tables().map(of).sum();
        Self {
            runs: runs.collect(),
            number: self.number + 1,
            tables: list.tables().count(),
            level_0_runs: list.levels[0].len(),
            disk_bytes: sum(&|table| table.metadata.file_size),
            entries: sum(&|table| table.metadata.item_count),
            tombstones: sum(&|table| table.metadata.tombstone_count),
            memory_bytes: sum(&|table| pinned(table) as u64),
        }
    }

    /// The newest entry, tombstones included, at or below `as_of`.
    pub fn get(&self, key: &[u8], as_of: Version) -> lsm_tree::Result<Option<Versioned>> {
        self.get_hashed(key, memtable::hash(key), as_of)
    }

    /// [`Tables::get`] of a key whose hash is known.
    pub fn get_hashed(
        &self,
        key: &[u8],
        hash: u64,
        as_of: Version,
    ) -> lsm_tree::Result<Option<Versioned>> {
        let allowance = &mut Allowance::unlimited();
        for (_, table) in self.candidates(key) {
            if table.may_contain(key, hash)?
                && let Some(found) = table.cursor()?.get(table, key, as_of, allowance)?
            {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// The tables whose ranges contain the key, newest first, with the numbers of their runs.
    fn candidates(&self, key: &[u8]) -> impl Iterator<Item = (usize, &TableReader)> {
        let runs = self.runs.iter().enumerate();
        runs.filter_map(|(number, run)| Some((number, run.table_for(key)?)))
    }
}

impl RunReader {
    /// Where a scan of `range` enters this run: the number of a table, and a key that no key of
    /// the run within the range precedes. `None` if the run has no such key.
    pub fn entrance<'a>(
        &'a self,
        range: &'a KeyRange,
        direction: Direction,
    ) -> Option<(usize, &'a [u8])> {
        let number = match direction {
            Direction::Forward => self.first_reaching(&range.low),
            Direction::Backward => {
                let starts_within = |table: &Arc<TableReader>| range.ends_after(table.first_key());
                self.tables.partition_point(starts_within).checked_sub(1)?
            }
        };
        let table = self.tables.get(number)?;
        let (first, last) = match &self.extent {
            Some(extent) => extent.within(range)?,
            None => (table.first_key(), table.last_key()),
        };
        if !range.ends_after(first) || compare(last, &range.low).is_lt() {
            return None;
        }
        let key = match (direction, &range.high) {
            (Direction::Forward, _) => first.max(&range.low),
            (Direction::Backward, Some(high)) => last.min(high),
            (Direction::Backward, None) => last,
        };
        Some((number, key))
    }

    fn first_reaching(&self, key: &[u8]) -> usize {
        self.tables
            .partition_point(|table| compare(table.last_key(), key).is_lt())
    }

    fn table_for(&self, key: &[u8]) -> Option<&TableReader> {
        if let Some(extent) = &self.extent {
            return extent.may_contain(key).then(|| &*self.tables[0]);
        }
        let table = self.tables.get(self.first_reaching(key))?;
        compare(table.first_key(), key).is_le().then_some(table)
    }
}

/// A series of lookups in the same [`Tables`] that keeps its position in each run. A key near the
/// previous one is found in the block that is already loaded.
pub(crate) struct TableLookups {
    cursors: Vec<Option<(TableId, TableCursor)>>,
    allowance: Allowance,
    /// While keys are found, the filter of the only table left would just confirm the next one.
    expects_hit: bool,
}

impl TableLookups {
    pub fn new(allowance: Allowance) -> Self {
        Self {
            cursors: Vec::new(),
            allowance,
            expects_hit: true,
        }
    }

    /// Like [`Tables::get_hashed`].
    pub fn get(
        &mut self,
        tables: &Tables,
        key: &[u8],
        hash: u64,
        as_of: Version,
    ) -> lsm_tree::Result<Option<Versioned>> {
        let mut candidates = tables.candidates(key).peekable();
        while let Some((run, table)) = candidates.next() {
            let skips_filter = self.expects_hit && candidates.peek().is_none();
            if !skips_filter && !table.may_contain(key, hash)? {
                continue;
            }
            self.cursors.resize_with(tables.runs.len(), || None);
            let cursor = match &mut self.cursors[run] {
                Some((id, cursor)) if *id == table.table.id() => cursor,
                other => &mut other.insert((table.table.id(), table.cursor()?)).1,
            };
            if let Some(found) = cursor.get(table, key, as_of, &mut self.allowance)? {
                self.expects_hit = true;
                return Ok(Some(found));
            }
        }
        self.expects_hit = false;
        Ok(None)
    }
}
