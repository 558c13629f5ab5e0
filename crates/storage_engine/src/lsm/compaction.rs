//! Compaction: on a thread of lower priority, some tables at a time, at a pace that leaves the
//! machine to others.
//!
//! What is compacted next is chosen by [`crate::lsm::compaction_picker`]. That bounds what the
//! tables take beyond the live data when values are overwritten at random. Deletions leave more:
//! then a *major compaction* brings everything into the last level, step by step, where garbage
//! ends. What came there while readers still needed it is found no other way than by writing the
//! tables once more; that happens when nothing else is left to do and the estimate of garbage is
//! still high, or when somebody asks for it.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lsm_tree::merge::Merger;
use lsm_tree::{InternalValue, Table, TableId};
use parking_lot::Mutex;

use crate::lsm::compaction_picker::{self as picker, Compaction, CompactionOptions, TreeShape};
use crate::lsm::list::{LAST_LEVEL, TableList, last};
use crate::lsm::maintenance::report;
use crate::lsm::pace::Pace;
use crate::lsm::table_writer::{Fences, Place, TablesWriter};
use crate::lsm::version_filter::VersionFilter;
use crate::lsm::view::RetiredViews;
use crate::lsm::{Shared, full_disk};

/// Compaction waits for old readers to finish, to drop what they hold, until level 0 has this many
/// times the runs that trigger it.
const READERS_AWAITED: usize = 2;
/// Up to this many times the runs that trigger it compaction takes all of its rest; beyond, less
/// and less. What it does not do evenly it has to do at one go later, when all that came meanwhile
/// has to be looked into by every read.
const FULL_REST: usize = 1;
/// From this many times the runs that trigger it on, compaction does not rest any more. Not before
/// the write stall begins: where it works without rest at all members, those who answer wait for
/// the processor.
const NO_REST: usize = 5;
/// Part of its rest that compaction takes when the upper levels are at their hard limit; more the
/// less they hold.
const REST_AT_HARD_LIMIT: f64 = 0.1;
/// Where processors are short, those who answer clients go first, but not by much: its rests are
/// what keeps compaction out of their way, and when it falls behind, all reads cost more and writes
/// stall. At 8 it starved beside compilers, and writers with it.
pub(crate) const COMPACTION_NICENESS: i32 = 2;

const _: () = assert!(FULL_REST < READERS_AWAITED && READERS_AWAITED < NO_REST);

/// Keeps compactions apart, and ends the one under way.
#[derive(Default)]
pub(crate) struct CompactionControl {
    /// Held throughout a compaction: one at a time, but for those that go beside it.
    pub under_way: Mutex<()>,
    stopping: AtomicBool,
}

impl CompactionControl {
    /// Ends the running compaction with an error at its next entry.
    pub fn stop(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }
}

/// The body of the compaction thread.
pub(crate) fn run_compactions(shared: &Shared) {
    // Where the system refuses, compaction competes as an equal.
    let _ = platform::lower_thread_priority(COMPACTION_NICENESS);
    let mut retired = RetiredViews::default();
    let mut major = MajorCompaction::default();
    while shared
        .maintenance
        .wait_for(&mut retired, |state| &mut state.compaction_wanted)
    {
        loop {
            match compact(shared, &mut major, &mut retired) {
                Ok(true) => {
                    shared.maintenance.free(&mut retired);
                    shared.maintenance.state.lock().counters.compactions += 1;
                    shared.maintenance.changed.notify_all();
                }
                Ok(false) => break,
                // On a full disk it waits: nothing is lost but the space that it would free.
                Err(error) if full_disk::may_be_repeated(shared, &error) => {
                    if !shared.maintenance.pause(full_disk::COMPACTION_PAUSE) {
                        return;
                    }
                }
                Err(error) => {
                    report(shared, "compact", error);
                    return;
                }
            }
            if shared.maintenance.state.lock().stopping {
                return;
            }
        }
    }
}

/// A major compaction under way.
#[derive(Default)]
struct MajorCompaction {
    /// How far the last level has been written once more.
    rewritten_to: Vec<u8>,
    /// Once it has begun: the last request by then, 0 if there was none. What is asked for later
    /// has to begin anew, for there may be more to drop.
    answers: Option<u64>,
}

/// Does one compaction; false when there is nothing to do (now).
fn compact(
    shared: &Shared,
    major: &mut MajorCompaction,
    retired: &mut RetiredViews,
) -> lsm_tree::Result<bool> {
    let _under_way = shared.compacting.under_way.lock();
    let _changing = shared.maintenance.change_files();
    let list = shared.lists.current();
    let (shape, options) = (shape(shared, &list), options(shared));
    let pacing = Pacing::Rests {
        most: 1.0 - picker::urgency(&shape, options) * (1.0 - REST_AT_HARD_LIMIT),
    };
    if let Some(compaction) = picker::pick_compaction(&shape, options) {
        let awaited_until = match compaction.is_trivial_move {
            true => 0,
            false => options.level_0_trigger * READERS_AWAITED,
        };
        if waits_for_readers(shared, awaited_until) {
            return Ok(false);
        }
        return run(shared, &list, &compaction, pacing, retired).map(|()| true);
    }
    let wanted = shared.maintenance.wanted_full_compaction();
    if wanted.is_none() && !is_garbage_high(shared) {
        return Ok(false);
    }
    // To drop nothing would only hide what there is to drop.
    if waits_for_readers(shared, usize::MAX) {
        return Ok(false);
    }
    major.answers.get_or_insert(wanted.unwrap_or(0));
    if let Some(step) = picker::pick_major_step(&shape, options) {
        return run(shared, &list, &step, pacing, retired).map(|()| true);
    }
    if let Some(rewrite) = picker::pick_rewrite(&shape, &major.rewritten_to, options) {
        let last_key = inputs_of(&list, &rewrite).iter().map(last).max().cloned();
        run(shared, &list, &rewrite, pacing, retired)?;
        major.rewritten_to = last_key.map_or_else(Vec::new, |key| [&key[..], &[0]].concat());
        return Ok(true);
    }
    // What is left now cannot be dropped: the estimate was too high.
    let done = std::mem::take(major);
    let tables = shared.views.current().tables.clone();
    shared.garbage.lock().compacted_all(&tables);
    shared
        .maintenance
        .full_compaction_done(done.answers.unwrap_or(0));
    Ok(shared.maintenance.wanted_full_compaction().is_some())
}

fn shape(shared: &Shared, list: &TableList) -> TreeShape {
    TreeShape::of(list, |table| shared.views.kinds_of(table))
}

fn options(shared: &Shared) -> CompactionOptions {
    CompactionOptions {
        level_0_trigger: usize::from(shared.options.level_0_tables_max),
        table_bytes: shared.options.table_bytes,
    }
}

/// Whether readers still need what would be dropped, and fewer than so many runs of level 0 wait;
/// it is tried again when they have gone.
fn waits_for_readers(shared: &Shared, level_0_runs: usize) -> bool {
    let view = shared.views.current();
    let durable = view.durable.unwrap_or(0);
    let mut state = shared.maintenance.state.lock();
    if state.oldest_reader >= durable || view.tables.level_0_runs >= level_0_runs {
        return false;
    }
    state.compaction_awaits = Some(durable);
    true
}

fn is_garbage_high(shared: &Shared) -> bool {
    let view = shared.views.current();
    shared.garbage.lock().is_high(&view.tables)
}

/// Merges all tables into the last level. Blocks; without rest.
pub(crate) fn compact_all(shared: &Shared) -> lsm_tree::Result<()> {
    let _under_way = shared.compacting.under_way.lock();
    let _changing = shared.maintenance.change_files();
    let list = shared.lists.current();
    let inputs: BTreeSet<_> = list.tables().map(Table::id).collect();
    if inputs.is_empty() {
        return Ok(());
    }
    let all = Compaction {
        inputs,
        output_level: LAST_LEVEL,
        output_depth: 1,
        is_trivial_move: false,
    };
    run(
        shared,
        &list,
        &all,
        Pacing::None,
        &mut RetiredViews::default(),
    )
}

/// Makes one run of the newest of level 0, as is done beside large compactions.
#[cfg(test)]
pub(crate) fn compact_newest_of_level_0(shared: &Shared, runs: usize) -> lsm_tree::Result<()> {
    let _under_way = shared.compacting.under_way.lock();
    let _changing = shared.maintenance.change_files();
    let list = shared.lists.current();
    let newest = list.levels[0].iter().take(runs);
    let within_level_0 = Compaction {
        inputs: newest.flat_map(|run| run.iter().map(Table::id)).collect(),
        output_level: 0,
        output_depth: 1,
        is_trivial_move: false,
    };
    run(
        shared,
        &list,
        &within_level_0,
        Pacing::None,
        &mut RetiredViews::default(),
    )
}

/// Whether a compaction rests.
#[derive(Clone, Copy)]
enum Pacing {
    /// At most this part of the rest that is due after a piece.
    Rests { most: f64 },
    /// Nor does it let others go between.
    None,
}

/// Does a compaction that was picked from `list`, which only flushes have changed since.
fn run(
    shared: &Shared,
    list: &TableList,
    compaction: &Compaction,
    pacing: Pacing,
    retired: &mut RetiredViews,
) -> lsm_tree::Result<()> {
    let inputs = inputs_of(list, compaction);
    let written = match compaction.is_trivial_move {
        true => Ok(inputs.clone()),
        false => write_outputs(shared, list, compaction, pacing, retired),
    };
    let installed = written.and_then(|outputs| {
        install(shared, compaction, &outputs, retired)?;
        Ok(outputs)
    });
    full_disk::compaction_ended(shared, installed.is_err());
    delete_inputs(shared, compaction, &inputs, &installed?);
    Ok(())
}

/// Whose turn it is, a large compaction's or that of others which go between: as many bytes for one
/// as for the others. What goes between may cost more each time, and would leave the large one no
/// time at all.
#[derive(Default)]
struct Turns {
    owed: u64,
}

impl Turns {
    fn went_on(&mut self, bytes: u64) {
        self.owed = self.owed.saturating_sub(bytes);
    }

    fn went_between(&mut self, bytes: u64) {
        self.owed += bytes;
    }

    fn may_go_between(&self) -> bool {
        self.owed == 0
    }
}

/// Compacts what waits in level 0 while another compaction, of the tables `taken`, is under way:
/// that may take minutes, in which all reads would have to look into more and more runs. Says how
/// many bytes were merged.
fn compact_beside(
    shared: &Shared,
    taken: &BTreeSet<TableId>,
    pacing: Pacing,
    retired: &mut RetiredViews,
) -> lsm_tree::Result<u64> {
    let options = options(shared);
    if shared.views.current().tables.level_0_runs < options.level_0_trigger {
        return Ok(0);
    }
    let list = shared.lists.current();
    let Some(compaction) = picker::pick_beside(&shape(shared, &list), options, taken) else {
        return Ok(0);
    };
    let inputs = inputs_of(&list, &compaction);
    // What is left over after a failure is removed by the other compaction, whose tables no list
    // names yet.
    let outputs = write_outputs(shared, &list, &compaction, pacing, retired)?;
    install(shared, &compaction, &outputs, retired)?;
    full_disk::note_listed(shared);
    delete_inputs(shared, &compaction, &inputs, &outputs);
    retired.free();
    shared.maintenance.state.lock().counters.compactions += 1;
    shared.maintenance.changed.notify_all();
    Ok(inputs.iter().map(|table| table.metadata.file_size).sum())
}

fn inputs_of(list: &TableList, compaction: &Compaction) -> Vec<Table> {
    let is_input = |table: &&Table| compaction.inputs.contains(&table.id());
    list.tables().filter(is_input).cloned().collect()
}

/// Puts the outputs into the list, in the place of the inputs.
fn install(
    shared: &Shared,
    compaction: &Compaction,
    outputs: &[Table],
    retired: &mut RetiredViews,
) -> lsm_tree::Result<()> {
    let change =
        |list: &TableList| list.compacted(&compaction.inputs, outputs, compaction.output_level);
    let refresh = |list: &TableList| shared.views.refresh(list, None);
    retired.add(shared.lists.change(&shared.dir, change, refresh)?, None);
    Ok(())
}

/// Tables that no list names any more are deleted once nobody reads them.
fn delete_inputs(shared: &Shared, compaction: &Compaction, inputs: &[Table], outputs: &[Table]) {
    if compaction.is_trivial_move {
        return;
    }
    account(shared, inputs, outputs);
    for table in inputs {
        shared.deletions.add(&table.path);
        // The last to let go of it deletes its file.
        table.is_deleted.store(true, Ordering::Release);
    }
}

/// Adds up what a compaction wrote and dropped.
fn account(shared: &Shared, inputs: &[Table], outputs: &[Table]) {
    let entries = |tables: &[Table]| -> u64 {
        let counts = tables.iter().map(|table| table.metadata.item_count);
        counts.sum()
    };
    let dropped = entries(inputs).saturating_sub(entries(outputs));
    shared.garbage.lock().dropped(dropped);
    let written: u64 = outputs.iter().map(|table| table.metadata.file_size).sum();
    shared.maintenance.state.lock().counters.compacted_bytes += written;
}

/// Merges the inputs and writes what is needed of them; no list names the tables that it returns.
fn write_outputs(
    shared: &Shared,
    list: &TableList,
    compaction: &Compaction,
    pacing: Pacing,
    retired: &mut RetiredViews,
) -> lsm_tree::Result<Vec<Table>> {
    let taken = |table: &Table| compaction.inputs.contains(&table.id());
    let output_level = compaction.output_level;
    let place = Place {
        level: output_level,
        depth: compaction.output_depth,
    };
    let fences = Fences::of(list, output_level, taken);
    let mut writer = TablesWriter::new(shared, place, fences);
    let mut pace = Pace::new(&shared.dir, shared.next_table_id());
    let mut versions = VersionFilter::new(shared.maintenance.state.lock().oldest_reader);
    let mut turns = Turns::default();
    // One within level 0 is short.
    let takes_long = output_level > 0;
    for entry in Merger::new(sources(list, taken)) {
        if shared.compacting.stopping.load(Ordering::Relaxed) {
            return Err(lsm_tree::Error::Io(io::ErrorKind::Interrupted.into()));
        }
        let entry = entry?;
        let bytes = (entry.key.user_key.len() + entry.value.len()) as u64;
        turns.went_on(bytes);
        if let Some(due) = pace.entry(bytes, || shared.next_table_id()) {
            shared.maintenance.pause_change();
            let in_a_hurry = rest(shared, pacing, due);
            let lets_others_go = matches!(pacing, Pacing::Rests { .. }) && takes_long;
            if lets_others_go && turns.may_go_between() {
                let merged = compact_beside(shared, &compaction.inputs, pacing, retired)?;
                turns.went_between(merged);
            }
            pace.go_on(in_a_hurry);
        }
        if versions.keeps(&entry) && !hides_nothing(list, output_level, &versions, &entry) {
            writer.write(entry)?;
        }
    }
    writer.finish()
}

/// Whether the entry is a tombstone that hides nothing any more.
fn hides_nothing(
    list: &TableList,
    output_level: usize,
    versions: &VersionFilter,
    entry: &InternalValue,
) -> bool {
    entry.is_tombstone()
        && versions.is_seen_by_all(entry)
        && list.is_absent_below(output_level, &entry.key.user_key)
}

type Source = Box<dyn Iterator<Item = lsm_tree::Result<InternalValue>> + Send>;

/// The entries of the tables that are taken, run by run, each opened when it is its turn.
fn sources(list: &TableList, taken: impl Fn(&Table) -> bool) -> Vec<Source> {
    let runs = list.runs().map(|(_, run)| {
        let tables = run.iter().filter(|table| taken(table)).cloned();
        tables.collect::<Vec<Table>>()
    });
    let entries = |table: Table| -> Source {
        match table.scan() {
            Ok(entries) => Box::new(entries),
            Err(error) => Box::new(std::iter::once(Err(error))),
        }
    };
    runs.filter(|tables| !tables.is_empty())
        .map(|tables| Box::new(tables.into_iter().flat_map(entries)) as Source)
        .collect()
}

/// After a piece of work: a rest, unless there is a hurry; says whether there is.
fn rest(shared: &Shared, pacing: Pacing, due: Duration) -> bool {
    let part = match pacing {
        Pacing::Rests { most } => part_of_rest(shared).min(most),
        Pacing::None => 0.0,
    };
    if part > 0.0 {
        shared.maintenance.pace(due.mul_f64(part));
    }
    part == 0.0
}

/// Which part of its rest compaction may take: all while few runs wait in level 0, none when many
/// do.
fn part_of_rest(shared: &Shared) -> f64 {
    let trigger = usize::from(shared.options.level_0_tables_max);
    let runs = shared.views.current().tables.level_0_runs;
    let left = (NO_REST * trigger).saturating_sub(runs) as f64;
    (left / ((NO_REST - FULL_REST) * trigger) as f64).min(1.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_compaction_gets_as_much_as_what_goes_between() {
        let (mut turns, mut large, mut between) = (Turns::default(), 0, 0);
        // What goes between costs more each time.
        let mut costs = (1..).map(|time| time * 300);
        while large < 100_000 {
            turns.went_on(256);
            large += 256;
            if turns.may_go_between() {
                let cost = costs.next().expect("the costs have no end");
                turns.went_between(cost);
                between += cost;
            }
        }
        assert!(
            between > large / 2 && between < large + 10_000,
            "{between} {large}"
        );
    }
}
