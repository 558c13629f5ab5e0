//! Chooses the compactions that only free space, when the shape of the tree needs none.
//!
//! A table that is mostly old versions is rewritten alone. Entries that newer runs supersede need a
//! *major compaction*, which merges the runs that existed at its start into the last level. Neither
//! waits for readers: each drops what the oldest reader allows, and begins only if that is a fixed share
//! of the bytes that it may write. A requested compaction also rewrites the whole last level.

use super::picker::{Compaction, Picker};
use crate::engine::Reclaim;
use crate::lsm::Shared;
use crate::lsm::garbage::Garbage;
use crate::lsm::list::{Run, RunId, Tier};
use crate::lsm::order::successor;
use crate::lsm::table::Table;

/// The reclaimable share of a table at which it is rewritten under load, and of the tree at which a
/// major compaction begins.
const BUSY_TABLE_SHARE: f64 = 0.5;
const BUSY_TREE_SHARE: f64 = 0.4;
/// Both shares while there are few writes.
const IDLE_SHARE: f64 = 0.12;
/// Both shares while the disk is nearly full.
const URGENT_SHARE: f64 = 0.06;
/// The garbage, in tables, that is then merged away whatever its share.
const URGENT_TABLES: u64 = 8;
/// While the window of readable versions lags behind the flushes, garbage of fewer tables than this is
/// left to the compactions of level 0.
const BUSY_TABLES_MIN: u64 = 2;

/// The progress of a major compaction.
#[derive(Default)]
pub(super) struct Reclaimer {
    /// The newest run that is to be merged into the last level.
    merging_through: Option<RunId>,
    /// The latest request that this pass satisfies. A later one needs another pass.
    answers: Option<u64>,
    /// The key up to which the last level has been rewritten for that request.
    rewritten_to: Vec<u8>,
    /// The value of `rewritten_to` once the rewrite in progress succeeds.
    rewriting_to: Option<Vec<u8>>,
}

impl Reclaimer {
    pub fn rewrite_done(&mut self) {
        if let Some(end) = self.rewriting_to.take() {
            self.rewritten_to = end;
        }
    }

    pub fn cancel(&mut self) {
        self.rewriting_to = None;
    }

    /// The next step of a major compaction, if one is requested or due. Nothing may be in progress.
    pub fn major_step(
        &mut self,
        shared: &Shared,
        picker: &Picker<'_>,
        garbage: &Garbage,
    ) -> Option<Compaction> {
        let maintenance = &shared.maintenance;
        loop {
            if self.answers.is_none()
                && let Some((number, durable)) = maintenance.wanted_full_compaction()
                && !maintenance.awaits_readers(durable)
            {
                (self.answers, self.merging_through) =
                    (Some(number), Some(picker.list.newest_run()));
            }
            if let Some(step) = self.merging_through.and_then(|it| picker.major_step(it)) {
                return Some(step);
            }
            let Some(number) = self.answers else { break };
            if let Some(rewrite) = picker.rewrite_from(&self.rewritten_to) {
                let inputs = picker
                    .list
                    .tables()
                    .filter(|it| rewrite.inputs.contains(&it.id()));
                self.rewriting_to = Some(successor(inputs.last()?.last()).to_vec());
                return Some(rewrite);
            }
            *self = Reclaimer::default();
            maintenance.full_compaction_done(number);
        }
        self.merging_through =
            is_merge_due(shared, picker, garbage).then(|| picker.list.newest_run());
        picker.major_step(self.merging_through?)
    }
}

/// The rewrite of the table with the largest reclaimable share, and that share, if it is large enough.
pub(super) fn best_rewrite(
    shared: &Shared,
    picker: &Picker<'_>,
    garbage: &Garbage,
    is_free: impl Fn(&Run) -> bool,
) -> Option<(Compaction, f64)> {
    let share_min = match shared.maintenance.reclaim() {
        Reclaim::Busy => BUSY_TABLE_SHARE,
        Reclaim::Idle => IDLE_SHARE,
        Reclaim::Urgent => URGENT_SHARE,
    };
    if !is_worthwhile(shared, garbage.space.reclaimable_bytes) {
        return None;
    }
    let runs = picker.list.runs.iter().filter(|run| is_free(run));
    let tables = runs.flat_map(|run| run.tables.iter().map(move |table| (run, table)));
    let share = |table: &Table| garbage.rewritable.get(&table.id()).copied().unwrap_or(0.0);
    let (run, table) = tables.max_by(|a, b| share(a.1).total_cmp(&share(b.1)))?;
    (share(table) >= share_min).then(|| {
        (
            Compaction::rewrite(run, std::slice::from_ref(table)),
            share(table),
        )
    })
}

fn is_merge_due(shared: &Shared, picker: &Picker<'_>, garbage: &Garbage) -> bool {
    let tables = shared.views.current().tables.clone();
    // Level 0 is not compressed, so about half of it is expected to go.
    let uncompressed = picker.list.bytes(Tier::Level0) / 2;
    let uncompressed = if uncompressed >= picker.options.table_bytes {
        uncompressed
    } else {
        0
    };
    let (share_min, bytes) = match shared.maintenance.reclaim() {
        Reclaim::Busy => (BUSY_TREE_SHARE, garbage.merged_bytes),
        Reclaim::Idle => (IDLE_SHARE, garbage.merged_bytes + uncompressed),
        // A large tree cannot wait for a share of its size when writes may be rejected.
        Reclaim::Urgent if garbage.merged_bytes >= picker.table_bytes() * URGENT_TABLES => {
            return true;
        }
        Reclaim::Urgent => (URGENT_SHARE, garbage.merged_bytes + uncompressed),
    };
    let exceeds = |part: u64, whole: u64| part as f64 > whole as f64 * share_min;
    // Small entries take little space, but scans must step over them.
    (exceeds(bytes, tables.disk_bytes) || exceeds(garbage.merged_entries, tables.entries))
        && is_worthwhile(shared, bytes)
}

/// Whether to free this many bytes now, rather than with more once the window has advanced.
fn is_worthwhile(shared: &Shared, bytes: u64) -> bool {
    let durable = shared.views.current().durable.unwrap_or(0);
    shared.maintenance.reclaim() == Reclaim::Urgent
        || bytes >= shared.options.table_bytes.saturating_mul(BUSY_TABLES_MIN)
        || !shared.maintenance.awaits_window(durable)
}
