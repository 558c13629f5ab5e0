//! Schedules compactions at a low priority, throttled to leave CPU time for clients.
//!
//! The [`picker`] chooses the compactions that keep the tree in shape, and [`reclaim`] those that free
//! space. Merging into the last level of a large tree (a *sweep*) takes hours, so running compactions
//! are time-sliced in proportion to their weights. Unthrottled, they run in parallel on idle cores.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use crate::engine::{Reclaim, Version};
use crate::files::is_disk_full;
use crate::lsm::Shared;
use crate::lsm::external_sort::may_accumulate;
use crate::lsm::garbage::{Garbage, Survey};
use crate::lsm::invariants::check_compaction;
use crate::lsm::list::{Edit, Run, RunId, TableList, Tier};
use crate::lsm::maintenance::report;
use crate::lsm::table::{CORES, Table};
use crate::lsm::throttle::Piece;
use crate::lsm::view::RetiredViews;

mod job;
pub(crate) mod picker;
pub(crate) mod prune;
mod purge;
mod reclaim;

use job::Job;
use picker::{Compaction, Reason};
use prune::Pruner;
use reclaim::Reclaimer;

/// Level 0 compaction is deferred until the window of readable versions (`Readers::since`) passes
/// the flushed versions, so that it can drop more of them. It stops waiting once level 0 has this
/// multiple of `level_0_trigger` runs.
const LEVEL_0_DEFERRAL_FACTOR: usize = 2;
/// Compaction is fully throttled while level 0 has at most this multiple of `level_0_trigger` runs.
/// With more runs, its pauses shorten.
const FULL_THROTTLE_FACTOR: usize = 1;
/// Compaction is unthrottled once level 0 has this multiple of `level_0_trigger` runs. The write
/// stall deliberately begins earlier, because unthrottled compaction on all members makes clients
/// wait for the CPU.
const NO_THROTTLE_FACTOR: usize = 5;
/// The factor by which pauses are shortened when the upper runs (those between level 0 and the last
/// level) are far over their size budget.
const URGENT_PAUSE_FACTOR: f64 = 0.1;
/// With a backlog that has shortened the pauses to this fraction, shortly before the write stall,
/// compaction pauses only while other threads wait for a CPU.
const IDLE_CORE_PAUSE_FRACTION: f64 = 0.5;
/// So it does after this long without a write.
const WRITES_IDLE: Duration = Duration::from_millis(200);
/// The nice value of the compaction thread. It is small because reads slow down and writes stall
/// when compaction falls behind. At 8, CPU-bound processes starve compaction, and with it the
/// writers.
pub(crate) const COMPACTION_NICENESS: i32 = 2;
/// The backoff after a full disk: each attempt temporarily takes space that other writers need.
const FULL_DISK_PAUSE_MIN: Duration = Duration::from_millis(500);
const FULL_DISK_PAUSE_MAX: Duration = Duration::from_secs(8);
/// The share of its table that a rewrite must free to precede other work on a nearly full disk.
const FIRST_REWRITE_SHARE: f64 = 0.25;

const _: () = assert!(
    FULL_THROTTLE_FACTOR < LEVEL_0_DEFERRAL_FACTOR && LEVEL_0_DEFERRAL_FACTOR < NO_THROTTLE_FACTOR
);

/// The compactions in progress.
#[derive(Default)]
pub(crate) struct Compactor {
    turns: Vec<Turn>,
    /// Whether the table list has changed since compactions were last picked.
    is_outdated: bool,
    urgency: f64,
    survey: Survey,
    /// Whether tables remain to be sampled.
    is_surveying: bool,
    reclaimer: Reclaimer,
    pruner: Pruner,
}

struct Turn {
    job: Job,
    weight: f64,
    /// The time slices received, divided by the weight. The job with the lowest value runs next.
    served: f64,
}

/// The body of the compaction thread.
pub(crate) fn run_compactions(shared: &Shared) {
    // If this fails, compaction runs at normal priority.
    let _ = platform::lower_thread_priority(COMPACTION_NICENESS);
    let maintenance = &shared.maintenance;
    let (mut retired, mut is_urgent) = (RetiredViews::default(), false);
    let mut written = (0, Instant::now());
    let mut full_disk_pause = FULL_DISK_PAUSE_MIN;
    let mut bytes_at_failure = 0;
    while !maintenance.has_ended() {
        let piece = Piece::begin(is_urgent);
        let mut compactor = shared.compactor.lock();
        let (outcome, urgency) = (
            compactor.step(
                shared,
                piece.bytes,
                &|| is_urgent && CORES.has_idle_core(),
                &mut retired,
            ),
            compactor.urgency,
        );
        drop(compactor);
        maintenance.free(&mut retired);
        match outcome {
            Ok(true) => {
                let part = pause_fraction(shared).min(1.0 - urgency * (1.0 - URGENT_PAUSE_FACTOR));
                let bytes = shared.views.current().active_bytes();
                if bytes != written.0 {
                    written = (bytes, Instant::now());
                }
                let takes_idle_cores =
                    part <= IDLE_CORE_PAUSE_FRACTION || written.1.elapsed() >= WRITES_IDLE;
                is_urgent = part == 0.0
                    || maintenance.reclaim() == Reclaim::Urgent
                    || (takes_idle_cores && !CORES.is_busy());
                if !is_urgent {
                    maintenance.pause(piece.rest().mul_f64(part));
                }
            }
            Ok(false) => {
                full_disk_pause = FULL_DISK_PAUSE_MIN;
                maintenance.wait_for(&mut retired, |state| &mut state.compaction_wanted);
                shared.compactor.lock().is_outdated = true;
            }
            Err(error) if is_disk_full(&error) => {
                // A merge that does not fit must not delay the compactions that are making room for it.
                let bytes = shared.views.current().tables.disk_bytes;
                if bytes < bytes_at_failure {
                    full_disk_pause = FULL_DISK_PAUSE_MIN;
                }
                bytes_at_failure = bytes;
                maintenance.pause(full_disk_pause);
                full_disk_pause = FULL_DISK_PAUSE_MAX.min(full_disk_pause * 2);
            }
            Err(error) => drop(report(shared, "compact", error)),
        }
    }
    shared.compactor.lock().cancel();
}

/// The fraction of the full throttling pause to sleep: 1 while level 0 has few runs, falling to 0
/// as they accumulate. Bulk runs count in full here, because a finished index is read from all of them.
fn pause_fraction(shared: &Shared) -> f64 {
    let trigger = usize::from(shared.options.level_0_tables_max);
    let runs = shared.views.current().tables.level_0_runs;
    let left = (NO_THROTTLE_FACTOR * trigger).saturating_sub(runs) as f64;
    (left / ((NO_THROTTLE_FACTOR - FULL_THROTTLE_FACTOR) * trigger) as f64).min(1.0)
}

impl Compactor {
    /// Compacts about `bytes` of entries; false if there is no work. An error cancels all
    /// compactions. While `has_idle_core`, further compactions advance as far on threads of their own.
    pub fn step(
        &mut self,
        shared: &Shared,
        bytes: u64,
        has_idle_core: &dyn Fn() -> bool,
        retired: &mut RetiredViews,
    ) -> io::Result<bool> {
        let _changing = shared.maintenance.change_files();
        self.is_outdated |= std::mem::take(&mut shared.maintenance.state.lock().compaction_wanted);
        let mut work = || {
            while self.is_outdated {
                self.is_outdated = self.start_one(shared, retired)?;
            }
            let has_worked = self.take_turn(shared, bytes, has_idle_core, retired)?;
            self.is_outdated |= self.is_surveying;
            Ok(has_worked || self.is_surveying)
        };
        work().inspect_err(|_| self.cancel())
    }

    /// Merges all tables into the last level, unthrottled.
    pub fn compact_all(&mut self, shared: &Shared) -> io::Result<()> {
        let _changing = shared.maintenance.change_files();
        self.cancel();
        let (list, retired) = (shared.lists.current(), &mut RetiredViews::default());
        let Some(newest) = list.runs.first() else {
            return Ok(());
        };
        let all = Compaction {
            inputs: list.tables().map(Table::id).collect(),
            runs: RunId::LAST..=newest.id,
            tier: Tier::Last,
            reason: Reason::Rewrite,
        };
        let started = self.start(shared, &list, all, retired);
        drop(list);
        let done = started.and_then(|()| self.take_turn(shared, u64::MAX, &|| false, retired));
        self.cancel();
        shared.maintenance.want_compaction();
        done.map(drop)
    }

    /// Cancels the compactions in progress, and deletes their outputs that are not yet in the
    /// manifest.
    pub fn cancel(&mut self) {
        self.turns.clear();
        self.reclaimer.cancel();
        self.pruner.cancel();
        self.is_outdated = true;
    }

    fn take_turn(
        &mut self,
        shared: &Shared,
        bytes: u64,
        has_idle_core: &dyn Fn() -> bool,
        retired: &mut RetiredViews,
    ) -> io::Result<bool> {
        self.turns
            .sort_by(|left, right| left.served.total_cmp(&right.served));
        let Some((turn, others)) = self.turns.split_first_mut() else {
            return Ok(false);
        };
        turn.served += 1.0 / turn.weight;
        let others = others
            .iter_mut()
            .map(|it| &mut it.job)
            .take_while(|_| has_idle_core());
        if !advance_with(&mut turn.job, others, bytes)? {
            return Ok(true);
        }
        let is_rewrite = turn.job.plan.reason == Reason::Rewrite;
        let outcome = self.turns.remove(0).job.finish()?;
        self.is_outdated = true;
        retired.add(
            shared.change_list(&[], |list| list.apply(&outcome.edit))?,
            None,
        );
        if is_rewrite {
            self.reclaimer.rewrite_done();
        }
        shared
            .maintenance
            .count_compaction(outcome.written_bytes, outcome.rest.is_none());
        if let Some(rest) = outcome.rest {
            self.start(shared, &shared.lists.current(), rest, retired)?;
        }
        Ok(true)
    }

    /// Starts a compaction or changes the table list; false if there is nothing to do now.
    fn start_one(&mut self, shared: &Shared, retired: &mut RetiredViews) -> io::Result<bool> {
        let flushed = shared.views.current().durable;
        let list = shared.lists.current();
        let picker = shared.picker(&list);
        shared.store.cache.purge();
        let garbage = self.estimate_garbage(shared, &list, flushed)?;
        self.urgency = picker.urgency();
        for turn in &mut self.turns {
            turn.weight = picker.weight(turn.job.plan.reason);
        }
        let is_pruning = |turn: &Turn| turn.job.plan.reason == Reason::Prune;
        if self.turns.iter().any(is_pruning) || self.pruner.is_due(shared, &garbage, flushed) {
            if !self.turns.is_empty() {
                return Ok(false);
            }
            if let Some(plan) = self.pruner.step(shared, &list, &garbage, flushed) {
                return self.start(shared, &list, plan, retired).map(|()| true);
            }
        }
        let mut rewrites = Vec::new();
        if !list.deleted.is_empty() && self.purge(shared, &list, &mut rewrites, retired)? {
            return Ok(true);
        }
        let running: Vec<&Compaction> = self.turns.iter().map(|turn| &turn.job.plan).collect();
        let waits_for_window = |plan: &Compaction| {
            let runs_max = picker.options.level_0_trigger * LEVEL_0_DEFERRAL_FACTOR;
            plan.reason == Reason::Level0
                && running.is_empty()
                && list.tier(Tier::Level0).len() < runs_max
                && shared.maintenance.awaits_window(durable(shared))
        };
        let waits_for_sort = |plan: &Compaction| {
            plan.reason == Reason::Level0
                && shared.expects_sorted.load(Ordering::Relaxed)
                && !picker.options.saves_space
                && may_accumulate(list.tier(Tier::Level0), picker.options.level_0_trigger)
        };
        let is_free = |plan: &Compaction| {
            running
                .iter()
                .all(|it| it.reason != Reason::Rewrite && !it.runs.contains(&plan.target()))
        };
        // Rewrites that purge deleted prefixes have the lowest priority. Otherwise a stream of
        // prefix deletions could starve level 0 compaction.
        let picked = picker.pick(&running);
        let plan = picked.filter(|plan| !waits_for_sort(plan) && !waits_for_window(plan));
        let is_run_free = |run: &Run| is_free(&Compaction::rewrite(run, &[]));
        let purging = rewrites.into_iter().find(is_free).map(|it| (it, 1.0));
        let rewrite =
            purging.or_else(|| reclaim::best_rewrite(shared, &picker, &garbage, is_run_free));
        // On a nearly full disk, a rewrite that frees much makes room for the other compactions.
        let is_first = |(_, share): &(Compaction, f64)| {
            picker.options.saves_space && *share >= FIRST_REWRITE_SHARE
        };
        let plan = match rewrite {
            Some(rewrite) if plan.is_none() || is_first(&rewrite) => Some(rewrite.0),
            _ => plan,
        };
        let major_step = || self.reclaimer.major_step(shared, &picker, &garbage);
        let plan = plan.or_else(|| running.is_empty().then(major_step)?);
        plan.map_or(Ok(false), |plan| {
            self.start(shared, &list, plan, retired).map(|()| true)
        })
    }

    fn start(
        &mut self,
        shared: &Shared,
        list: &TableList,
        plan: Compaction,
        retired: &mut RetiredViews,
    ) -> io::Result<()> {
        check_compaction(&plan, list, self.turns.iter().map(|turn| &turn.job.plan));
        if plan.reason == Reason::TrivialMove {
            let moved = list
                .tables()
                .filter(|table| plan.inputs.contains(&table.id()));
            let edit = Edit {
                added: Some((plan.target(), plan.tier, moved.cloned().collect())),
                removed: plan.inputs,
                ..Edit::default()
            };
            retired.add(shared.change_list(&[], |list| list.apply(&edit))?, None);
            shared.maintenance.count_compaction(0, true);
            return Ok(());
        }
        let picker = shared.picker(list);
        let served = self.turns.iter().map(|turn| turn.served).reduce(f64::min);
        self.turns.push(Turn {
            weight: picker.weight(plan.reason),
            served: served.unwrap_or(0.0),
            job: Job::new(shared, &picker, plan)?,
        });
        Ok(())
    }

    /// Removes from the list the tables that hold only keys of deleted prefixes, or else the
    /// deleted prefixes that have no keys left. If there are neither, returns false and fills
    /// `rewrites` with the compactions that would drop the remaining keys.
    fn purge(
        &mut self,
        shared: &Shared,
        list: &TableList,
        rewrites: &mut Vec<Compaction>,
        retired: &mut RetiredViews,
    ) -> io::Result<bool> {
        let mut deletions: Vec<Version> = list.deleted.iter().map(|(_, version)| version).collect();
        deletions.sort_unstable();
        let passed = deletions
            .into_iter()
            .take_while(|it| !shared.maintenance.awaits_readers(*it));
        let Some(through) = passed.last() else {
            return Ok(false);
        };
        let removed = list.dead_tables(through);
        if !removed.is_empty() {
            let is_affected = |turn: &mut Turn| !turn.job.plan.inputs.is_disjoint(&removed);
            let affected = self.turns.extract_if(.., is_affected);
            let mut plans: Vec<Compaction> = affected.map(|turn| turn.job.plan).collect();
            plans
                .iter_mut()
                .for_each(|plan| plan.inputs = &plan.inputs - &removed);
            let edit = Edit {
                removed,
                ..Edit::default()
            };
            retired.add(shared.change_list(&[], |list| list.apply(&edit))?, None);
            // Resume the interrupted compactions without the removed tables. A newly picked sweep
            // would start at the first key again, and might never reach the last.
            for plan in plans.into_iter().filter(|plan| !plan.inputs.is_empty()) {
                self.start(shared, &shared.lists.current(), plan, retired)?;
            }
            return Ok(true);
        }
        let remains = purge::remains(list, through)?;
        if remains.needed != *list.deleted {
            // Remove only the finished prefixes instead of replacing the set, because a concurrent
            // flush may have added new ones.
            let is_done =
                |prefix: &[u8]| list.deleted.contains(prefix) && !remains.needed.contains(prefix);
            let forget = |list: &mut TableList| {
                list.deleted = Arc::new(list.deleted.iter().filter(|it| !is_done(&it.0)).collect());
            };
            retired.add(shared.change_list(&[], forget)?, None);
            return Ok(true);
        }
        *rewrites = remains.rewrites;
        Ok(false)
    }

    /// Brings the samples up to date with `list`, which has at least the version `flushed`, and
    /// publishes what they show.
    fn estimate_garbage(
        &mut self,
        shared: &Shared,
        list: &TableList,
        flushed: Option<Version>,
    ) -> io::Result<Garbage> {
        self.is_surveying = !self.survey.update(list)?;
        let garbage = self.survey.garbage(list, &shared.readers(shared.format()));
        if garbage.space.retained_bytes() > 0 {
            shared.maintenance.awaits_readers(durable(shared));
        }
        // A few deletes of large values would otherwise stay in the memtable indefinitely.
        if shared.maintenance.reclaim() != Reclaim::Busy && !shared.maintenance.is_full() {
            let bytes = self
                .survey
                .superseded_in_memory(list, &shared.views.current());
            if bytes >= shared.picker(list).table_bytes() {
                shared.want_early_flush();
            }
        }
        let mut state = shared.maintenance.state.lock();
        (state.counters.space, state.counters.garbage_entries) = (garbage.space, garbage.entries);
        state.counters.estimated_version = flushed.filter(|_| !self.is_surveying);
        Ok(garbage)
    }
}

/// Advances `job`, and each of the `others` on a new thread. Those are finished at their own turns.
fn advance_with<'j>(
    job: &mut Job,
    others: impl Iterator<Item = &'j mut Job>,
    bytes: u64,
) -> io::Result<bool> {
    thread::scope(|scope| {
        let spawn = |job: &'j mut Job| {
            thread::Builder::new()
                .spawn_scoped(scope, move || job.advance(bytes))
                .ok()
        };
        let threads = Vec::from_iter(others.filter_map(spawn));
        let is_ready = job.advance(bytes);
        for thread in threads {
            thread
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        }
        is_ready
    })
}

fn durable(shared: &Shared) -> Version {
    shared.views.current().durable.unwrap_or(0)
}
