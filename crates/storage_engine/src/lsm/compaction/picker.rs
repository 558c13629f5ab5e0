//! Decides which runs are merged next.
//!
//! - Once level 0 has enough runs, they are merged into one *upper run*: a run between level 0 and
//!   the last level.
//! - When there are too many upper runs, the newest ones are merged. The limit grows with the
//!   logarithm of the tree's size, and the choice approximates the binomial policy of Mathieu,
//!   Rajaraman, Young and Yousefi ("Competitive data-structure dynamization"): with `k` runs and `w`
//!   writes per byte, the upper runs absorb `C(k + w, k)` compactions of level 0.
//! - When the upper runs exceed their *budget*, a third of the last level, they are all merged into
//!   the last level. This *sweep* writes about four bytes per byte in the upper runs.
//! - A large table that overlaps no older table down to the target run is moved, not rewritten: a
//!   *trivial move*. Keys inserted in ascending order are therefore written only twice, or three
//!   times in a very large tree.
//!
//! Several compactions can be in progress, each on its own interval of runs.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use crate::engine::TableFormat;
use crate::lsm::MARKER_KEY;
use crate::lsm::list::{Run, RunId, TableList, Tier};
use crate::lsm::manifest::format_3::UPPER_LEVELS;
use crate::lsm::table::{Table, TableId};

/// The size budget of the upper runs is the size of the last level divided by this.
const BUDGET_DIVISOR: u64 = 3;
/// The target number of tables in the last level. The table size grows with the tree to meet it.
const LAST_LEVEL_TABLES_TARGET: u64 = 1024;
/// Tables grow to at most this multiple of their initial size.
const TABLE_GROWTH_MAX: u64 = 16;
/// A table smaller than the target size divided by this is merged instead of moved, so that small
/// tables do not accumulate.
const MOVED_DIVISOR: u64 = 4;
/// New tables are this much smaller while the disk is nearly full.
const SPACE_SAVING_DIVISOR: u64 = 4;
const UPPER_RUNS_MIN: usize = 3;
/// The number of source tables in one step of a major compaction, or of a sweep in format 3.
const STEP_TABLES: usize = 8;
/// The scheduling weight of a sweep when the upper runs are far over budget. A level 0 compaction
/// has weight 1.
const SWEEP_WEIGHT_MAX: f64 = 12.0;
/// The scheduling weight of a merge of upper runs, and of a sweep that is not urgent. It is high
/// because new runs accumulate during the merge and slow down reads.
const MERGE_WEIGHT: f64 = 4.0;

#[derive(Clone, Copy, Debug)]
pub(crate) struct CompactionOptions {
    /// The number of level 0 runs that triggers a compaction.
    pub level_0_trigger: usize,
    /// The target table size in a small tree; see `table_bytes_at`.
    pub table_bytes: u64,
    pub format: TableFormat,
    /// Set while the disk is nearly full. Compactions then take steps that need little free space.
    pub saves_space: bool,
}

/// A planned compaction: the input tables, and the run into which they are merged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Compaction {
    pub inputs: BTreeSet<TableId>,
    /// The runs involved, from the target run to the newest run with an input. No concurrent
    /// compaction may use them.
    pub runs: RangeInclusive<RunId>,
    /// The tier of the target run after the compaction.
    pub tier: Tier,
    pub reason: Reason,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    TrivialMove,
    Level0,
    TooManyRuns,
    Sweep,
    /// Tables are rewritten in their run, to drop garbage.
    Rewrite,
    /// One table is rewritten without the entries that other runs make obsolete.
    Prune,
}

impl Compaction {
    pub fn target(&self) -> RunId {
        *self.runs.start()
    }

    /// A compaction that rewrites `tables` within their own run.
    pub fn rewrite(run: &Run, tables: &[Table]) -> Self {
        Self {
            inputs: tables.iter().map(Table::id).collect(),
            runs: run.id..=run.id,
            tier: run.tier,
            reason: Reason::Rewrite,
        }
    }
}

impl CompactionOptions {
    /// The size of new tables when the last level has `last_bytes`.
    pub fn table_bytes_at(&self, last_bytes: u64) -> u64 {
        match self.format {
            TableFormat::Legacy => self.table_bytes,
            TableFormat::Current => (last_bytes / LAST_LEVEL_TABLES_TARGET).clamp(
                self.table_bytes,
                self.table_bytes.saturating_mul(TABLE_GROWTH_MAX),
            ),
        }
    }

    fn budget_min(&self) -> u64 {
        self.table_bytes.saturating_mul(self.level_0_trigger as u64)
    }
}

/// The compaction policy, applied to one table list.
pub(crate) struct Picker<'a> {
    pub list: &'a TableList,
    pub options: CompactionOptions,
}

impl Picker<'_> {
    /// Whether the tree is too small for upper runs, so that level 0 is merged straight into the
    /// last level.
    pub fn is_small(&self) -> bool {
        self.list.bytes(Tier::Last) / 2 <= self.options.budget_min()
    }

    pub fn table_bytes(&self) -> u64 {
        let bytes = self.options.table_bytes_at(self.list.bytes(Tier::Last));
        if self.options.saves_space {
            bytes / SPACE_SAVING_DIVISOR
        } else {
            bytes
        }
    }

    pub fn moved_bytes_min(&self) -> u64 {
        self.table_bytes() / MOVED_DIVISOR
    }

    /// How far the upper runs are over their budget: 0 within it, 1 at 150% or more.
    pub fn urgency(&self) -> f64 {
        let excess = self.list.bytes(Tier::Upper) as f64 / self.budget() as f64 - 1.0;
        (excess * 2.0).clamp(0.0, 1.0)
    }

    /// The scheduling weight of a compaction, which determines its share of the time when several
    /// are in progress.
    pub fn weight(&self, reason: Reason) -> f64 {
        match reason {
            Reason::Sweep => MERGE_WEIGHT + self.urgency() * (SWEEP_WEIGHT_MAX - MERGE_WEIGHT),
            Reason::TooManyRuns => MERGE_WEIGHT,
            Reason::TrivialMove | Reason::Level0 | Reason::Rewrite | Reason::Prune => 1.0,
        }
    }

    /// The next compaction that can run concurrently with those in progress.
    pub fn pick(&self, running: &[&Compaction]) -> Option<Compaction> {
        let is_free = |run: &Run| running.iter().all(|it| !it.runs.contains(&run.id));
        let is_last_free = running.iter().all(|it| it.target() != RunId::LAST);
        let (level_0, upper) = (self.list.tier(Tier::Level0), self.list.tier(Tier::Upper));
        if is_last_free {
            // Other flushed tables have the marker and further kinds of keys, and need compression.
            let is_appended = |run: &&Run| {
                let kinds = run.extent.as_ref().map(|it| it.kinds());
                matches!(kinds, Some([(first, _)]) if **first != MARKER_KEY)
            };
            let free = level_0
                .iter()
                .filter(is_appended)
                .chain(upper)
                .filter(|run| is_free(run));
            let oldest = upper.iter().rev().take_while(|run| is_free(run)).count();
            let into_last = self.trivial_move(free, RunId::LAST, Tier::Last);
            let into_last = into_last.or_else(|| self.sweep(&upper[upper.len() - oldest..]));
            if into_last.is_some() {
                return into_last;
            }
        }
        if !level_0.iter().all(is_free) {
            return None;
        }
        let newest = &upper[..upper.iter().take_while(|run| is_free(run)).count()];
        // A merge in progress counts as one upper run, and a sweep as none.
        let merges = running.iter().filter(|it| it.tier == Tier::Upper).count();
        let older = upper.iter().filter(|run| is_free(run)).count() - newest.len() + merges;
        if let Some(merge) = self.merge_newest(newest, older) {
            return Some(merge);
        }
        (level_0.len() >= self.options.level_0_trigger).then(|| self.level_0(is_last_free))
    }

    /// The next step of merging the runs up to `newest` into the last level. Nothing may be in progress.
    pub fn major_step(&self, newest: RunId) -> Option<Compaction> {
        let is_included = |run: &Run| run.id <= newest;
        if self.list.tier(Tier::Level0).iter().any(is_included) {
            return Some(self.level_0(true));
        }
        let upper = self.list.tier(Tier::Upper);
        upper
            .iter()
            .any(is_included)
            .then(|| self.merge_into_last(upper))
    }

    /// A rewrite of the first tables of the last level that start at or after `from`.
    pub fn rewrite_from(&self, from: &[u8]) -> Option<Compaction> {
        let run = self.list.run(RunId::LAST)?;
        let rest = &run.tables[run
            .tables
            .partition_point(|table| table.first()[..] < *from)..];
        rest.chunks(if self.options.saves_space {
            1
        } else {
            STEP_TABLES
        })
        .next()
        .map(|tables| Compaction::rewrite(run, tables))
    }

    fn budget(&self) -> u64 {
        (self.list.bytes(Tier::Last) / BUDGET_DIVISOR)
            .max(self.options.budget_min())
            .max(1)
    }

    /// The limit on the number of upper runs: the least `k` for which `k` runs, at `k` writes per
    /// byte, can absorb enough level 0 compactions to fill the budget.
    fn upper_runs_max(&self) -> usize {
        // A compaction of level 0 yields about a quarter of the minimum budget.
        let compactions = self.budget() as f64 * 4.0 / self.options.budget_min() as f64;
        let absorbed = |k: usize| (1..=k).map(|i| (k + i) as f64 / i as f64).product::<f64>();
        let runs = (UPPER_RUNS_MIN..).find(|k| absorbed(*k) >= compactions);
        let runs = runs.expect("the product grows without bound");
        match self.options.format {
            TableFormat::Legacy => runs.min(UPPER_LEVELS),
            TableFormat::Current => runs,
        }
    }

    fn level_0(&self, is_last_free: bool) -> Compaction {
        let runs = self.list.tier(Tier::Level0);
        if self.options.saves_space && self.options.format == TableFormat::Current {
            // A table of level 0 spans all keys, so a merge frees nothing before its end. As an upper
            // run it is divided into small tables, which a sweep frees one by one.
            let oldest = &runs[runs.len() - 1..];
            return self.merge(oldest, oldest[0].id, Tier::Upper, Reason::Level0);
        }
        if is_last_free && self.is_small() && self.list.tier(Tier::Upper).is_empty() {
            return self.merge(runs, RunId::LAST, Tier::Last, Reason::Level0);
        }
        self.merge(runs, runs[runs.len() - 1].id, Tier::Upper, Reason::Level0)
    }

    /// Merges the oldest upper runs into the last level, if a sweep is due and they hold more than
    /// half of the upper runs' bytes.
    fn sweep(&self, oldest: &[Run]) -> Option<Compaction> {
        let all = self.list.bytes(Tier::Upper);
        let is_due = all > self.budget() || (self.is_small() && !self.options.saves_space);
        let bytes: u64 = oldest.iter().map(|run| run.bytes).sum();
        (is_due && bytes > all / 2).then(|| self.merge_into_last(oldest))
    }

    fn merge_into_last(&self, runs: &[Run]) -> Compaction {
        if self.options.format == TableFormat::Current {
            return self.merge(runs, RunId::LAST, Tier::Last, Reason::Sweep);
        }
        // Format 3 cannot record the progress of a compaction, so a full sweep would temporarily
        // double the space of its inputs. Instead, merge the few tables of the oldest run that
        // overlap the fewest tables of the last level.
        let mut part = runs[runs.len() - 1].clone();
        let overlap = |tables: &&[Table]| {
            let (first, last) = (tables[0].first(), tables[tables.len() - 1].last());
            let below = self
                .list
                .run(RunId::LAST)
                .map_or(0, |run| run.overlap(first, last).len());
            below * STEP_TABLES / tables.len()
        };
        let least = part.tables.chunks(STEP_TABLES).min_by_key(overlap);
        part.tables = least.expect("a run has a table").into();
        self.merge(&[part], RunId::LAST, Tier::Last, Reason::Sweep)
    }

    /// Merges some of `runs`, the newest upper runs, if their number plus the `older` count of
    /// other upper runs exceeds the limit.
    fn merge_newest(&self, runs: &[Run], older: usize) -> Option<Compaction> {
        let limit = self.upper_runs_max();
        if runs.len() < UPPER_RUNS_MIN || runs.len() + older <= limit {
            return None;
        }
        let (mut count, mut bytes) = (2, runs[0].bytes + runs[1].bytes);
        // Also merge each older run that is at most `ratio` times the total size of the newer runs.
        // A run that small has probably been merged no more often than the newer runs.
        let ratio = |position: usize| 0.5 + limit as f64 * 0.5 / position as f64;
        while runs
            .get(count)
            .is_some_and(|run| run.bytes as f64 <= bytes as f64 * ratio(count))
        {
            bytes += runs[count].bytes;
            count += 1;
        }
        let target = runs[count - 1].id;
        let moved = self.trivial_move(runs[..count - 1].iter(), target, Tier::Upper);
        moved.or_else(|| Some(self.merge(&runs[..count], target, Tier::Upper, Reason::TooManyRuns)))
    }

    /// Moves the large tables of these runs that overlap nothing in the older runs down to `target`.
    fn trivial_move<'r>(
        &self,
        runs: impl Iterator<Item = &'r Run>,
        target: RunId,
        tier: Tier,
    ) -> Option<Compaction> {
        let bytes_min = self.moved_bytes_min();
        let (mut inputs, mut newest) = (BTreeSet::new(), target);
        for run in runs {
            let passed = self.list.older_than(run.id);
            let passed = &passed[..passed.partition_point(|run| run.id >= target)];
            // If no older run exists, as after a snapshot install, tables of any size move to the
            // last level.
            let is_oldest = tier == Tier::Last && passed.is_empty();
            for table in run.tables.iter() {
                // A move would not drop tombstones, so a table with any is not moved to the last
                // level.
                let is_movable = (table.summary.bytes >= bytes_min || is_oldest)
                    && (tier != Tier::Last || table.summary.tombstones == 0)
                    && passed
                        .iter()
                        .rev()
                        .all(|run| run.holders(table.first(), table.last()).is_empty());
                if is_movable {
                    inputs.insert(table.id());
                    newest = newest.max(run.id);
                }
            }
        }
        (!inputs.is_empty()).then_some(Compaction {
            inputs,
            runs: target..=newest,
            tier,
            reason: Reason::TrivialMove,
        })
    }

    /// Plans a merge of `runs` (newest first) into `target`, which is the oldest of them or the
    /// next older run. The inputs include the target's tables that overlap `runs`, plus its small
    /// tables if it is an upper run, or all its tables if it is in level 0.
    fn merge(&self, runs: &[Run], target: RunId, tier: Tier, reason: Reason) -> Compaction {
        let mut inputs = BTreeSet::new();
        let receiving = self.list.run(target);
        for run in runs.iter().filter(|run| run.id != target) {
            inputs.extend(run.tables.iter().map(Table::id));
            let Some(receiving) = receiving else { continue };
            let ranges: Vec<_> = match &run.extent {
                Some(extent) => extent
                    .kinds()
                    .iter()
                    .map(|(first, last)| (first, last))
                    .collect(),
                None => run
                    .tables
                    .iter()
                    .map(|it| (it.first(), it.last()))
                    .collect(),
            };
            let overlaps = ranges
                .into_iter()
                .flat_map(|(first, last)| receiving.overlap(first, last));
            inputs.extend(overlaps.map(Table::id));
        }
        if let Some(receiving) = receiving.filter(|run| run.tier != Tier::Last) {
            let bytes_min = self.moved_bytes_min();
            let is_taken =
                |it: &&Table| receiving.tier == Tier::Level0 || it.summary.bytes < bytes_min;
            inputs.extend(receiving.tables.iter().filter(is_taken).map(Table::id));
        }
        Compaction {
            inputs,
            runs: target..=runs[0].id,
            tier,
            reason,
        }
    }
}

#[cfg(test)]
mod tests;
