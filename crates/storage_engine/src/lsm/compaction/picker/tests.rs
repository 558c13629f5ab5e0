//! Tests of the compaction picker and the table list, using tables that have no files.

use std::sync::Arc;

use platform::SimulatedDisk;
use proptest::prelude::*;

use super::*;
use crate::lsm::extent::Extent;
use crate::lsm::invariants::check_compaction;
use crate::lsm::list::Edit;
use crate::lsm::table::{Summary, TableStore};

mod amplification;

const OPTIONS: CompactionOptions = CompactionOptions {
    saves_space: false,
    level_0_trigger: 4,
    table_bytes: 100,
    format: TableFormat::Current,
};

/// Makes tables with new ids, whose keys are numbers.
struct Maker(Arc<TableStore>, TableId);

impl Maker {
    fn new() -> Self {
        let disk = Arc::new(SimulatedDisk::new(0));
        Self(TableStore::new(disk, "engine".as_ref(), 0, None), 0)
    }

    fn table(&mut self, first: u64, last: u64, bytes: u64) -> Table {
        let summary = Summary {
            format: TableFormat::Current,
            file_bytes: bytes,
            first: first.to_be_bytes().into(),
            last: last.to_be_bytes().into(),
            is_truncated: false,
            has_deltas: false,
            bytes,
            entries: bytes,
            tombstones: 0,
        };
        self.1 += 1;
        Table::listed(&self.0, self.1, 0, summary)
    }

    /// Makes `count` tables of equal size that together cover `from..to`.
    fn tables(&mut self, from: u64, to: u64, bytes: u64, count: u64) -> Vec<Table> {
        let bound = |part| from + (to - from) / count * part;
        let end = |part| if part == count { to } else { bound(part) };
        (0..count)
            .map(|part| self.table(bound(part), end(part + 1) - 1, bytes / count))
            .collect()
    }

    /// Makes one run for each size in `bytes`, all over the same keys. The last run is the last
    /// level.
    fn tree(&mut self, bytes: &[u64]) -> TableList {
        let runs = bytes
            .iter()
            .map(|bytes| (Tier::Upper, self.tables(0, 9_000, *bytes, bytes / 100)));
        let mut runs: Vec<_> = runs.collect();
        runs.last_mut().unwrap().0 = Tier::Last;
        TableList::new(TableFormat::Current, runs)
    }
}

fn picker(list: &TableList) -> Picker<'_> {
    Picker {
        list,
        options: OPTIONS,
    }
}

fn ids<'a>(tables: impl IntoIterator<Item = &'a Table>) -> BTreeSet<TableId> {
    tables.into_iter().map(Table::id).collect()
}

fn number(key: &[u8]) -> u64 {
    u64::from_be_bytes(key.try_into().unwrap())
}

/// Asserts that no input table moves past, or into the same run as, an overlapping table that is
/// not merged with it.
fn check(list: &TableList, compaction: &Compaction) {
    assert!(!compaction.inputs.is_empty() && compaction.inputs.is_subset(&ids(list.tables())));
    let is_input = |table: &Table| compaction.inputs.contains(&table.id());
    for run in &list.runs {
        for table in run.tables.iter().filter(|table| is_input(table)) {
            assert!(compaction.runs.contains(&run.id));
            for passed in list
                .older_than(run.id)
                .iter()
                .filter(|it| it.id >= compaction.target())
            {
                let overlap = passed.overlap(table.first(), table.last());
                let is_merged =
                    compaction.reason != Reason::TrivialMove && overlap.iter().all(is_input);
                assert!(overlap.is_empty() || is_merged, "{compaction:?}");
            }
        }
    }
}

/// Simulates a compaction: each group of overlapping inputs becomes one output table.
fn apply(maker: &mut Maker, list: &mut TableList, compaction: &Compaction) {
    check(list, compaction);
    let inputs = list
        .tables()
        .filter(|table| compaction.inputs.contains(&table.id()));
    let mut inputs: Vec<_> = inputs
        .map(|it| (number(it.first()), number(it.last()), it.summary.bytes))
        .collect();
    inputs.sort_unstable();
    inputs.dedup_by(|next, merged| {
        let overlaps = next.0 <= merged.1;
        if overlaps {
            *merged = (merged.0, merged.1.max(next.1), merged.2 + next.2);
        }
        overlaps
    });
    let outputs = inputs
        .into_iter()
        .map(|(first, last, bytes)| maker.table(first, last, bytes));
    list.apply(&Edit {
        removed: compaction.inputs.clone(),
        added: Some((compaction.target(), compaction.tier, outputs.collect())),
        ..Edit::default()
    });
}

/// For each table of each run: the gap before it, its width and its bytes.
type Shape = Vec<Vec<(u64, u64, u64)>>;

fn any_shape() -> impl Strategy<Value = Shape> {
    let table = (0_u64..300, 0_u64..300, 1_u64..150);
    prop::collection::vec(prop::collection::vec(table, 1..25), 0..10)
}

fn list_of(maker: &mut Maker, shape: &Shape, last_factor: u64) -> TableList {
    let runs = shape.iter().enumerate().map(|(position, tables)| {
        let (mut end, is_last) = (0, position + 1 == shape.len() && last_factor > 0);
        let tables = tables.iter().map(|(gap, width, bytes)| {
            end += gap + width + 1;
            maker.table(
                end - width,
                end,
                if is_last { bytes * last_factor } else { *bytes },
            )
        });
        (
            if is_last { Tier::Last } else { Tier::Upper },
            tables.collect(),
        )
    });
    TableList::new(TableFormat::Current, runs.collect())
}

proptest! {
    #[test]
    fn concurrent_compactions_preserve_version_order_and_terminate(
        shape in any_shape(),
        last_factor in 0_u64..40,
        is_legacy: bool,
        events in prop::collection::vec((0_u64..6_000, 0_u64..3_000, 0_usize..12), 0..120),
    ) {
        let format = if is_legacy { TableFormat::Legacy } else { TableFormat::Current };
        let (mut maker, options) = (Maker::new(), CompactionOptions { format, ..OPTIONS });
        let mut list = list_of(&mut maker, &shape, last_factor);
        let (mut running, mut events) = (Vec::<Compaction>::new(), events.into_iter());
        for step in 0.. {
            prop_assert!(step < 3_000, "no end");
            if let Some(picked) = (Picker { list: &list, options }).pick(&Vec::from_iter(&running)) {
                check_compaction(&picked, &list, running.iter());
                match picked.reason {
                    Reason::TrivialMove => apply(&mut maker, &mut list, &picked),
                    _ => running.push(picked),
                }
                continue;
            }
            match events.next() {
                Some((_, _, ending)) if ending < running.len() => apply(&mut maker, &mut list, &running.remove(ending)),
                Some((first, width, _)) => list.push_flushed(maker.table(first, first + width, 60), None),
                None if running.is_empty() => break,
                None => apply(&mut maker, &mut list, &running.remove(0)),
            }
        }
        let settled = Picker { list: &list, options };
        prop_assert!(list.tier(Tier::Level0).len() < OPTIONS.level_0_trigger);
        prop_assert!(list.bytes(Tier::Upper) <= settled.budget());
        prop_assert!(list.tier(Tier::Upper).len() <= settled.upper_runs_max());

        while let Some(step) = (Picker { list: &list, options }).major_step(list.newest_run()) {
            apply(&mut maker, &mut list, &step);
        }
        prop_assert!(list.runs.iter().all(|run| run.tier == Tier::Last));
        let (mut from, mut rewritten) = (Vec::new(), Vec::new());
        while let Some(rewrite) = picker(&list).rewrite_from(&from) {
            let last = list.tables().filter(|it| rewrite.inputs.contains(&it.id())).last().unwrap();
            from = [&last.last()[..], &[0]].concat();
            rewritten.extend(rewrite.inputs);
        }
        rewritten.sort_unstable();
        prop_assert_eq!(rewritten, Vec::from_iter(ids(list.tables())));
    }
}

#[test]
fn a_large_table_that_overlaps_nothing_is_moved_unless_it_has_tombstones() {
    let mut maker = Maker::new();
    let mut appended = maker.tables(10_000, 11_000, 1_000, 10);
    appended[0].summary.tombstones = 1;
    appended.push(maker.table(20_000, 20_001, 5));
    let runs = vec![
        (Tier::Upper, appended.clone()),
        (Tier::Last, maker.tables(0, 9_000, 9_000, 90)),
    ];
    let picked = picker(&TableList::new(TableFormat::Current, runs))
        .pick(&[])
        .unwrap();
    assert_eq!(
        (picked.reason, picked.target()),
        (Reason::TrivialMove, RunId::LAST)
    );
    assert_eq!(picked.inputs, ids(&appended[1..10]));
}

#[test]
fn level_0_compaction_includes_only_tables_that_overlap_the_flushed_extents() {
    for knows_kinds in [true, false] {
        let mut maker = Maker::new();
        let last = [0, 1 << 40, 2 << 40].map(|kind| maker.table(kind, kind + 10, 100));
        let mut list = TableList::new(TableFormat::Current, vec![(Tier::Last, last.to_vec())]);
        for _ in 0..4 {
            let (table, mut extent) = (maker.table(5, (2 << 40) + 5, 50), Extent::default());
            extent.push(table.first());
            extent.push(table.last());
            list.push_flushed(table, knows_kinds.then(|| Arc::new(extent)));
        }
        let picked = picker(&list).pick(&[]).unwrap();
        assert_eq!(picked.inputs.contains(&last[1].id()), !knows_kinds);
        assert_eq!(picked.inputs.len(), 6 + usize::from(!knows_kinds));
    }
}

#[test]
fn level_0_and_new_upper_runs_are_compacted_during_a_sweep() {
    let mut maker = Maker::new();
    let mut list = maker.tree(&[500, 3_000, 9_000]);
    let sweep = picker(&list).pick(&[]).unwrap();
    assert_eq!(
        (sweep.reason, &sweep.inputs),
        (Reason::Sweep, &ids(list.tables()))
    );
    for _ in 0..200 {
        list.push_flushed(maker.table(3, 8_990, 10), None);
        while let Some(picked) = picker(&list).pick(&[&sweep]) {
            apply(&mut maker, &mut list, &picked);
        }
        assert!(list.runs.len() <= 3 + 3 + 4, "{} runs", list.runs.len());
    }
    check(&list, &sweep);
}

#[test]
fn a_sweep_in_format_3_is_bounded() {
    let list = Maker::new().tree(&[500, 3_000, 9_000]);
    let options = CompactionOptions {
        format: TableFormat::Legacy,
        ..OPTIONS
    };
    let sweep = Picker {
        list: &list,
        options,
    }
    .pick(&[])
    .unwrap();
    check(&list, &sweep);
    assert!(
        sweep.reason == Reason::Sweep && sweep.inputs.len() <= 35,
        "{sweep:?}"
    );
}

#[test]
fn urgency_grows_with_the_size_of_the_upper_runs() {
    let at = |bytes| picker(&Maker::new().tree(&[bytes, 9_000])).urgency();
    assert_eq!((at(2_900), at(4_500), at(9_000)), (0.0, 1.0, 1.0));
    assert!(at(3_300) > 0.1 && at(3_300) < at(4_000), "{}", at(3_300));
}

#[test]
#[should_panic(expected = "would move below older versions")]
fn a_compaction_that_skips_an_overlapping_run_panics() {
    let list = Maker::new().tree(&[100, 100, 100]);
    let skipping = Compaction {
        inputs: ids(list.runs[0].tables.iter().chain(&*list.runs[2].tables)),
        runs: RunId::LAST..=list.runs[0].id,
        tier: Tier::Last,
        reason: Reason::Sweep,
    };
    check_compaction(&skipping, &list, std::iter::empty());
}
