//! An immutable set of SSTables as readers use it, and point lookups in it.
//!
//! Runs are ordered newest first, so a lookup stops at the first run with a visible entry.

use std::io;
use std::sync::Arc;

use crate::engine::Version;
use crate::lsm::deleted_prefixes::DeletedPrefixes;
use crate::lsm::extent::{Extent, KIND_BYTES};
use crate::lsm::external_sort;
use crate::lsm::list::{Run, TableList, Tier};
use crate::lsm::memtable;
use crate::lsm::order::{Direction, KeyRange, Versioned, compare};
use crate::lsm::table::{Allowance, Summary, Table, TableCursor, TableId};

/// A snapshot of the table list, with totals.
#[derive(Clone, Default)]
pub(crate) struct Tables {
    /// The runs, newest first.
    pub runs: Arc<[Run]>,
    /// Encloses the extents of the runs, so that one search excludes them all for a new key.
    extent: Arc<Extent>,
    /// The deleted prefixes in the manifest.
    pub deleted: Arc<DeletedPrefixes>,
    /// A generation number, incremented by each change of the table list.
    pub number: u64,
    pub tables: usize,
    pub level_0_runs: usize,
    /// See [`external_sort::backlog`].
    pub level_0_backlog: usize,
    pub disk_bytes: u64,
    pub entries: u64,
    pub has_deltas: bool,
}

impl Tables {
    /// The next generation, built from `list`.
    pub fn next(&self, list: &TableList) -> Self {
        let sum = |of: fn(&Summary) -> u64| {
            list.tables()
                .fold(0, |sum: u64, table| sum.saturating_add(of(&table.summary)))
        };
        let extents = list.runs.iter().filter_map(|it| it.extent.as_deref());
        Self {
            runs: list.runs[..].into(),
            extent: Arc::new(Extent::enclosing(extents)),
            deleted: Arc::clone(&list.deleted),
            number: self.number + 1,
            tables: list.tables().count(),
            level_0_runs: list.tier(Tier::Level0).len(),
            level_0_backlog: external_sort::backlog(list.tier(Tier::Level0)),
            disk_bytes: sum(|table| table.file_bytes),
            entries: sum(|table| table.entries),
            has_deltas: list.tables().any(|table| table.summary.has_deltas),
        }
    }

    /// The newest entry, tombstones included, at or below `as_of`.
    pub fn get(&self, key: &[u8], as_of: Version) -> io::Result<Option<Versioned>> {
        self.get_hashed(key, memtable::hash(key), as_of)
    }

    /// [`Tables::get`] of a key whose hash is known.
    pub fn get_hashed(
        &self,
        key: &[u8],
        hash: u64,
        as_of: Version,
    ) -> io::Result<Option<Versioned>> {
        let allowance = &mut Allowance::unlimited();
        for (_, table) in self.candidates(key) {
            if table.may_contain(key, hash)?
                && let Some(found) = table.cursor()?.look_up(table, key, as_of, allowance)?
            {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// The tables whose ranges contain the key, newest first, with the numbers of their runs.
    fn candidates(&self, key: &[u8]) -> impl Iterator<Item = (usize, &Table)> {
        let is_enclosed = self.extent.may_contain(key);
        let runs = self.runs.iter().enumerate();
        let runs = runs.filter(move |(_, run)| is_enclosed || run.extent.is_none());
        runs.filter_map(|(number, run)| Some((number, run.table_for(key)?)))
    }
}

impl Run {
    /// Where a scan of `range` enters this run: a table's index, and a bound on the run's first key
    /// in scan order. `None` if the run has no key in the range.
    pub fn entrance<'a>(
        &'a self,
        range: &'a KeyRange,
        direction: Direction,
    ) -> Option<(usize, &'a [u8])> {
        let number = match direction {
            Direction::Forward => self.first_reaching(&range.low),
            Direction::Backward => {
                let starts_within = |table: &Table| range.ends_after(table.first());
                self.tables.partition_point(starts_within).checked_sub(1)?
            }
        };
        let table = self.tables.get(number)?;
        let (first, last) = match &self.extent {
            Some(extent) => extent.within(range)?,
            None => (&table.first()[..], &table.last()[..]),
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

    /// The table whose range contains the key.
    pub fn table_for(&self, key: &[u8]) -> Option<&Table> {
        if let Some(extent) = &self.extent {
            return extent.may_contain(key).then(|| &self.tables[0]);
        }
        let table = self.tables.get(self.first_reaching(key))?;
        compare(table.first(), key).is_le().then_some(table)
    }
}

/// A series of lookups in the same [`Tables`] that keeps its position in each run. A key near the
/// previous one is found in the block that is already loaded.
pub(crate) struct TableLookups {
    cursors: Vec<Option<(TableId, TableCursor)>>,
    allowance: Allowance,
    /// While lookups keep hitting, the Bloom filter of the last candidate table is skipped.
    expects_hit: bool,
    /// The kind of the last key, and its [`Extent::position`] in each run.
    kind: Option<[u8; KIND_BYTES]>,
    positions: Vec<usize>,
}

impl TableLookups {
    pub fn new(allowance: Allowance) -> Self {
        Self {
            cursors: Vec::new(),
            allowance,
            expects_hit: true,
            kind: None,
            positions: Vec::new(),
        }
    }

    /// Like [`Tables::get_hashed`].
    pub fn get(
        &mut self,
        tables: &Tables,
        key: &[u8],
        hash: u64,
        as_of: Version,
    ) -> io::Result<Option<Versioned>> {
        let Some(kind) = key.first_chunk() else {
            return tables.get_hashed(key, hash, as_of);
        };
        if self.kind.replace(*kind) != Some(*kind) {
            let position = |run: &Run| run.extent.as_ref().map_or(0, |it| it.position(kind));
            self.positions.clear();
            self.positions.extend(tables.runs.iter().map(position));
        }
        let runs = tables.runs.iter().zip(&self.positions).enumerate();
        let candidates = runs.filter_map(|(number, (run, position))| match &run.extent {
            Some(extent) => extent
                .may_contain_at(*position, key)
                .then(|| (number, &run.tables[0])),
            None => Some((number, run.table_for(key)?)),
        });
        let mut candidates = candidates.peekable();
        while let Some((run, table)) = candidates.next() {
            let skips_filter = self.expects_hit && candidates.peek().is_none();
            if !skips_filter && !table.may_contain(key, hash)? {
                continue;
            }
            self.cursors.resize_with(tables.runs.len(), || None);
            let cursor = match &mut self.cursors[run] {
                Some((id, cursor)) if *id == table.id() => cursor,
                other => &mut other.insert((table.id(), table.cursor()?)).1,
            };
            if let Some(found) = cursor.look_up(table, key, as_of, &mut self.allowance)? {
                self.expects_hit = true;
                return Ok(Some(found));
            }
        }
        self.expects_hit = false;
        Ok(None)
    }
}
