//! The table list: the set of live tables, as runs from the newest to the oldest.
//!
//! Invariant: for any key, versions in a newer run are not lower than those in an older run.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::engine::{TableFormat, Version};
use crate::lsm::deleted_prefixes::DeletedPrefixes;
use crate::lsm::extent::Extent;
use crate::lsm::manifest;
use crate::lsm::order::compare;
use crate::lsm::table::{Table, TableId, TableStore};

/// Orders the runs of one open engine: a newer run has a greater id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RunId(u64);

impl RunId {
    /// The last level.
    pub const LAST: Self = Self(0);
}

/// The part of the tree that a run belongs to, from newest to oldest. The discriminants are stored
/// in the manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tier {
    /// One table of a flush.
    Level0 = 0,
    Upper = 1,
    Last = 2,
}

/// A sorted run: one or more tables with disjoint key ranges, in key order.
#[derive(Clone)]
pub(crate) struct Run {
    pub id: RunId,
    pub tier: Tier,
    pub tables: Arc<[Table]>,
    pub bytes: u64,
    /// The key range of each kind of key, if known. Only a level 0 run with one table has this.
    pub extent: Option<Arc<Extent>>,
    /// Whether it was flushed from sorted batches; see [`super::external_sort`].
    pub is_bulk: bool,
}

impl Run {
    fn new(id: RunId, tier: Tier, tables: Vec<Table>) -> Self {
        let are_disjoint = tables.is_sorted_by(|left, right| left.last() < right.first());
        assert!(are_disjoint, "tables of a run overlap");
        Self {
            id,
            tier,
            bytes: tables.iter().map(|table| table.summary.bytes).sum(),
            tables: tables.into(),
            extent: None,
            is_bulk: false,
        }
    }

    /// The position of the first table that ends at or after `key`.
    #[inline]
    pub fn first_reaching(&self, key: &[u8]) -> usize {
        self.tables
            .partition_point(|table| compare(table.last(), key).is_lt())
    }

    /// The tables whose ranges overlap `first..=last`.
    pub fn overlap(&self, first: &[u8], last: &[u8]) -> &[Table] {
        let rest = &self.tables[self.first_reaching(first)..];
        &rest[..rest.partition_point(|table| compare(table.first(), last).is_le())]
    }

    /// Those of [`Run::overlap`] that may hold a key from `first` to `last`.
    pub fn holders(&self, first: &[u8], last: &[u8]) -> &[Table] {
        match &self.extent {
            Some(extent) if !extent.overlaps(first, last) => &[],
            _ => self.overlap(first, last),
        }
    }

    /// The tables whose ranges include keys with this prefix.
    pub fn overlap_prefix(&self, prefix: &[u8]) -> &[Table] {
        let rest = &self.tables[self.first_reaching(prefix)..];
        let reaches = |first: &[u8]| first < prefix || first.starts_with(prefix);
        &rest[..rest.partition_point(|table| reaches(table.first()))]
    }
}

/// The in-memory form of a manifest.
#[derive(Clone)]
pub(crate) struct TableList {
    /// The number in the manifest's file name.
    pub number: u64,
    pub format: TableFormat,
    pub runs: Vec<Run>,
    pub deleted: Arc<DeletedPrefixes>,
    /// The id of the table at which the background verification resumes after a restart.
    pub verification_cursor: TableId,
    newest_run: RunId,
}

/// A change of the tables, other than a flush.
#[derive(Default)]
pub(crate) struct Edit {
    pub removed: BTreeSet<TableId>,
    /// Partly consumed inputs of a compaction. Each replaces the table with the same id, even if
    /// that id is also in `removed`.
    pub truncated: Vec<Table>,
    /// The target run, its new tier, and the tables to add to it.
    pub added: Option<(RunId, Tier, Vec<Table>)>,
}

impl TableList {
    /// A list of these runs, newest first.
    pub fn new(format: TableFormat, runs: Vec<(Tier, Vec<Table>)>) -> Self {
        let newest_run = RunId(runs.len() as u64);
        let ids = (1..=newest_run.0).rev().map(RunId);
        let runs = runs
            .into_iter()
            .zip(ids)
            .map(|((tier, tables), id)| match tier {
                Tier::Last => Run::new(RunId::LAST, tier, tables),
                Tier::Level0 | Tier::Upper => Run::new(id, tier, tables),
            });
        Self {
            number: 0,
            format,
            runs: runs.filter(|run| !run.tables.is_empty()).collect(),
            deleted: Arc::default(),
            verification_cursor: 0,
            newest_run,
        }
    }

    pub fn tables(&self) -> impl Iterator<Item = &Table> {
        self.runs.iter().flat_map(|run| run.tables.iter())
    }

    /// The runs of a tier, newest first.
    pub fn tier(&self, tier: Tier) -> &[Run] {
        let rest = &self.runs[self.runs.partition_point(|run| run.tier < tier)..];
        &rest[..rest.partition_point(|run| run.tier == tier)]
    }

    pub fn bytes(&self, tier: Tier) -> u64 {
        self.tier(tier).iter().map(|run| run.bytes).sum()
    }

    /// No run is newer than this.
    pub fn newest_run(&self) -> RunId {
        self.newest_run
    }

    pub fn run(&self, id: RunId) -> Option<&Run> {
        self.runs.iter().find(|run| run.id == id)
    }

    pub fn older_than(&self, id: RunId) -> &[Run] {
        &self.runs[self.runs.partition_point(|run| run.id >= id)..]
    }

    /// The tables that hold nothing but keys of prefixes that are deleted as of a version.
    pub fn dead_tables(&self, as_of: Version) -> BTreeSet<TableId> {
        let is_dead = |table: &&Table| {
            let prefix = self.deleted.covering(table.first(), as_of);
            prefix.is_some_and(|prefix| table.last().starts_with(prefix))
        };
        self.tables().filter(is_dead).map(Table::id).collect()
    }

    /// Adds a run that is newer than all others.
    pub fn push_flushed(&mut self, table: Table, extent: Option<Arc<Extent>>) {
        self.newest_run.0 += 1;
        let run = Run::new(self.newest_run, Tier::Level0, vec![table]);
        self.runs.insert(0, Run { extent, ..run });
    }

    pub fn apply(&mut self, edit: &Edit) {
        let is_removed = |table: &Table| edit.removed.contains(&table.id());
        // Installing a compaction whose inputs were already removed would resurrect their entries.
        assert_eq!(
            self.tables().filter(|table| is_removed(table)).count(),
            edit.removed.len(),
            "an edit removes SSTables that are not listed: {:?}",
            edit.removed
        );
        let successor = |table: &Table| {
            let truncated = edit.truncated.iter().find(|it| it.id() == table.id());
            truncated.or((!is_removed(table)).then_some(table)).cloned()
        };
        for run in &mut self.runs {
            if run.tables.iter().any(is_removed) {
                *run = Run::new(
                    run.id,
                    run.tier,
                    run.tables.iter().filter_map(successor).collect(),
                );
            }
        }
        if let Some((id, tier, added)) = &edit.added {
            let at = self.runs.partition_point(|run| run.id > *id);
            let mut tables = added.clone();
            if self.runs.get(at).is_some_and(|run| run.id == *id) {
                tables.extend_from_slice(&self.runs.remove(at).tables);
            }
            tables.sort_by(|left, right| left.first().cmp(right.first()));
            self.runs.insert(at, Run::new(*id, *tier, tables));
        }
        self.runs.retain(|run| !run.tables.is_empty());
        assert!(
            self.runs.is_sorted_by_key(|run| run.tier),
            "tiers are in order of age"
        );
    }
}

/// The current list, in memory and on disk.
pub(crate) struct Lists {
    state: Mutex<State>,
}

struct State {
    list: TableList,
    /// Set when a failed change may have reached the disk; no further change is allowed.
    is_uncertain: bool,
}

impl Lists {
    pub fn new(list: TableList) -> Self {
        let is_uncertain = false;
        Self {
            state: Mutex::new(State { list, is_uncertain }),
        }
    }

    pub fn current(&self) -> TableList {
        self.state.lock().list.clone()
    }

    /// Persists and installs a changed list; `then` is called with the new list before any later
    /// change can start. Removed tables are deleted once their last reader is done.
    ///
    /// After a disk-full error, nothing has changed.
    pub fn change<T>(
        &self,
        store: &TableStore,
        change: impl FnOnce(&mut TableList),
        then: impl FnOnce(&TableList) -> T,
    ) -> io::Result<T> {
        let mut state = self.state.lock();
        if state.is_uncertain {
            return Err(io::Error::other("an earlier change of the manifest failed"));
        }
        let mut next = state.list.clone();
        next.number += 1;
        change(&mut next);
        next.check_transition(&state.list);
        manifest::prepare(store, &next)?;

        if let Err(error) = manifest::commit(store) {
            if manifest::current_number(store) == Some(state.list.number) {
                return Err(error);
            }
            // A restart may find either list, so the tables of both must stay.
            next.tables().for_each(|table| table.set_listed(true));
            state.is_uncertain = true;
            return Err(io::Error::other(error.to_string()));
        }
        let listed: BTreeSet<TableId> = next.tables().map(Table::id).collect();
        let previous = std::mem::replace(&mut state.list, next);
        for table in previous.tables().chain(state.list.tables()) {
            table.set_listed(listed.contains(&table.id()));
        }
        let result = then(&state.list);
        drop(state);
        // If this fails, the next start removes the file.
        let _ = store
            .files
            .remove(&manifest::path(&store.dir, previous.number));
        Ok(result)
    }
}
