//! Frees deleted data on a nearly full disk in format 3, one table at a time.
//!
//! Format 3 cannot record the progress of a merge, so a tombstone frees nothing until whole runs have
//! been copied. *Pruning* instead rewrites a single table, and looks its keys up in the other runs. A
//! *pass* goes from the oldest run to the newest, so it drops the deleted values first, and then the
//! tombstones that no longer hide anything. No other compaction competes with it for the free space.
//!
//! Tombstones are as large as their keys and arrive faster than a pass removes them, so the
//! [`FlushPacer`] delays their flushes. The sealed memtables then throttle the writer.

use std::io;
use std::time::{Duration, Instant};

use super::picker::{Compaction, Reason};
use crate::engine::{Reclaim, TableFormat, Version};
use crate::lsm::garbage::Garbage;
use crate::lsm::list::{Run, RunId, TableList, Tier};
use crate::lsm::run_writer::bytes_of;
use crate::lsm::table::{Allowance, Table, TableCursor, TableId};
use crate::lsm::view::RetiredViews;
use crate::lsm::{Shared, memtable};

/// A pass may rewrite the whole tree, so the garbage limits grow by its size divided by this.
const TREE_DIVISOR: u64 = 256;
/// A pass begins once the garbage exceeds the table size divided by this.
const PASS_TABLE_DIVISOR: u64 = 2;
/// Pruning merges no runs. With more than this many, the next pass waits until merges have reduced
/// them, or one has found the disk full.
pub(crate) const UNMERGED_RUNS_MAX: usize = 32;
/// Flushes of tombstones wait while the garbage exceeds this many tables.
const PACED_TABLES: u64 = 2;
/// The longest wait of one flush. It outlasts the backoff of a compaction that found the disk full.
const WAIT_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The progress of a pass.
#[derive(Default)]
pub(super) struct Pruner {
    /// The remaining tables, with those of the oldest run last.
    pending: Vec<TableId>,
    /// The version through which the last pass drops garbage. Repeating it would free nothing.
    pruned_through: Option<Version>,
}

impl Pruner {
    /// Whether a pass is in progress, or should begin. `flushed` is durable in the table list.
    pub fn is_due(&self, shared: &Shared, garbage: &Garbage, flushed: Option<Version>) -> bool {
        let is_worthwhile = || {
            let bytes_min = shared.options.table_bytes / PASS_TABLE_DIVISOR + tree_share(shared);
            garbage.space.reclaimable_bytes > bytes_min
                && self.pruned_through < horizon(shared, flushed)
        };
        let awaits_merges = || {
            self.pruned_through.is_some()
                && shared.views.current().tables.runs.len() > UNMERGED_RUNS_MAX
        };
        is_needed(shared) && (!self.pending.is_empty() || (is_worthwhile() && !awaits_merges()))
    }

    /// The next step of a pass that is due. Nothing may be in progress.
    pub fn step(
        &mut self,
        shared: &Shared,
        list: &TableList,
        garbage: &Garbage,
        flushed: Option<Version>,
    ) -> Option<Compaction> {
        if self.pending.is_empty() {
            self.pruned_through = horizon(shared, flushed);
            self.pending = candidates(list, garbage);
        }
        // A step that fails is not repeated in this pass, because the later ones may make room for it.
        std::iter::from_fn(|| self.pending.pop()).find_map(|id| plan(list, id))
    }

    /// Allows another pass for the same garbage.
    pub fn cancel(&mut self) {
        self.pruned_through = None;
    }
}

/// Lookups in the runs above and below a table that is being pruned.
pub(super) struct OtherRuns {
    newer: Vec<RunLookup>,
    older: Vec<RunLookup>,
    oldest_reader: Version,
}

struct RunLookup {
    run: Run,
    cursor: Option<(TableId, TableCursor)>,
}

impl OtherRuns {
    pub fn new(list: &TableList, own: RunId, oldest_reader: Version) -> Self {
        let others = list.runs.iter().filter(|run| run.id != own).cloned();
        let (newer, older) = others
            .map(|run| RunLookup { run, cursor: None })
            .partition(|lookup| lookup.run.id > own);
        Self {
            newer,
            older,
            oldest_reader,
        }
    }

    /// A version of `key` in a newer run that hides the table's entries from every reader.
    pub fn superseded_at(&mut self, key: &[u8]) -> io::Result<Option<Version>> {
        find_version(&mut self.newer, key, self.oldest_reader)
    }

    pub fn has_older(&mut self, key: &[u8]) -> io::Result<bool> {
        Ok(find_version(&mut self.older, key, Version::MAX)?.is_some())
    }
}

/// Keeps flushed tombstones from taking the space in which their keys are pruned.
#[derive(Default)]
pub(crate) struct FlushPacer {
    /// The count of compactions at the start of the last wait that timed out. While it is unchanged,
    /// a reader probably retains the garbage, and further waits would only delay a shutdown.
    timed_out_at: Option<u64>,
}

impl FlushPacer {
    /// Waits until the oldest sealed memtable should be flushed; false if the engine has ended.
    pub fn wait(&mut self, shared: &Shared, retired: &mut RetiredViews) -> bool {
        let compactions = Some(shared.maintenance.counters().compactions);
        if self.timed_out_at == compactions || !is_flush_paced(shared) {
            return true;
        }
        let started = Instant::now();
        while is_behind(shared) {
            if started.elapsed() >= WAIT_MAX {
                self.timed_out_at = compactions;
                break;
            }
            // A replaced view would keep the files of the pruned tables.
            shared.maintenance.free(retired);
            if !shared.maintenance.pause(POLL_INTERVAL) {
                return false;
            }
        }
        true
    }
}

/// Whether pruning is needed, and the oldest sealed memtable consists mostly of tombstones.
pub(crate) fn is_flush_paced(shared: &Shared) -> bool {
    let view = shared.views.current();
    let Some(oldest) = view.sealed.last().filter(|_| is_needed(shared)) else {
        return false;
    };
    let mut tombstone_bytes = 0;
    let mut other_bytes = 0;
    for (key, versions) in oldest.memtable.iter() {
        for entry in versions {
            match entry.value.as_deref() {
                None => tombstone_bytes += bytes_of(key, None),
                value => other_bytes += bytes_of(key, value),
            }
        }
    }
    oldest.batches.is_empty() && tombstone_bytes > other_bytes
}

/// Whether the earlier flushes have left much garbage, or have not been examined yet.
pub(crate) fn is_behind(shared: &Shared) -> bool {
    let counters = shared.maintenance.counters();
    let bytes_max = shared.options.table_bytes.saturating_mul(PACED_TABLES);
    let bytes = counters.space.obsolete_bytes();
    is_needed(shared)
        && (counters.estimated_version < shared.views.current().durable
            || bytes.saturating_sub(tree_share(shared)) > bytes_max)
}

fn is_needed(shared: &Shared) -> bool {
    shared.format() == TableFormat::Legacy && shared.maintenance.reclaim() == Reclaim::Urgent
}

fn tree_share(shared: &Shared) -> u64 {
    shared.views.current().tables.disk_bytes / TREE_DIVISOR
}

/// The newest version whose writes can supersede entries now.
fn horizon(shared: &Shared, flushed: Option<Version>) -> Option<Version> {
    flushed.min(Some(shared.readers(TableFormat::Legacy).oldest()))
}

/// The tables that may shrink, from the newest run to the oldest.
fn candidates(list: &TableList, garbage: &Garbage) -> Vec<TableId> {
    let mut ids = Vec::new();
    for (position, run) in list.runs.iter().enumerate() {
        let may_shrink = |table: &&Table| {
            let overlaps = |newer: &Run| !newer.holders(table.first(), table.last()).is_empty();
            run.tier == Tier::Level0
                || table.summary.tombstones > 0
                || garbage.rewritable.contains_key(&table.id())
                || list.runs[..position].iter().any(overlaps)
        };
        ids.extend(run.tables.iter().filter(may_shrink).map(Table::id));
    }
    ids
}

/// `None` if the table is gone, or cannot be pruned yet.
fn plan(list: &TableList, id: TableId) -> Option<Compaction> {
    let has_table = |run: &&Run| run.tables.iter().any(|table| table.id() == id);
    let run = list.runs.iter().find(has_table)?;
    // The output may be several tables, so a run of level 0 becomes an upper run. Only the oldest can.
    let below = list.older_than(run.id).first();
    below
        .is_none_or(|older| older.tier != Tier::Level0)
        .then(|| Compaction {
            inputs: [id].into(),
            runs: run.id..=run.id,
            tier: run.tier.max(Tier::Upper),
            reason: Reason::Prune,
        })
}

fn find_version(runs: &mut [RunLookup], key: &[u8], as_of: Version) -> io::Result<Option<Version>> {
    let hash = memtable::hash(key);
    for RunLookup { run, cursor } in runs {
        let Some(table) = run.table_for(key) else {
            continue;
        };
        if !table.may_contain(key, hash)? {
            continue;
        }
        // Keys ascend, so the cursor often has the block already.
        let open = match cursor.take() {
            Some((id, open)) if id == table.id() => open,
            _ => table.cursor()?,
        };
        let (_, open) = cursor.insert((table.id(), open));
        if let Some(found) = open.look_up(table, key, as_of, &mut Allowance::bypass())? {
            return Ok(Some(found.version));
        }
    }
    Ok(None)
}
