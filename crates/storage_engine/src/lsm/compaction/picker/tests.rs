use proptest::prelude::*;

use super::*;

const OPTIONS: CompactionOptions = CompactionOptions {
    level_0_trigger: 4,
    table_bytes: 100,
};

fn key(number: u16) -> Slice {
    Slice::from(number.to_be_bytes())
}

fn table(id: TableId, from: u16, to: u16, bytes: u64) -> TableSummary {
    TableSummary {
        id,
        bytes,
        first: key(from),
        last: key(to),
        has_tombstones: false,
    }
}

fn overlap(left: &TableSummary, right: &TableSummary) -> bool {
    left.first <= right.last && left.last >= right.first
}

fn run(tables: Vec<TableSummary>, kinds: Vec<(Slice, Slice)>) -> Level0Run {
    Level0Run { tables, kinds }
}

/// Makes tables of what a strategy gave: gap before, width and bytes of each.
fn level(ids: &mut u64, parts: &[(u16, u16, u64)]) -> Vec<TableSummary> {
    let mut at = 0;
    let mut tables = Vec::new();
    for (gap, width, bytes) in parts {
        *ids += 1;
        let from = at + gap;
        at = from + width;
        tables.push(table(*ids, from, at, *bytes));
        at += 1;
    }
    tables
}

fn any_shape() -> impl Strategy<Value = TreeShape> {
    let part = (0_u16..300, 0_u16..300, 1_u64..150);
    let parts = prop::collection::vec(part, 0..40);
    let level_0 = prop::collection::vec(
        prop::collection::vec((0_u16..3000, 0_u16..3000, 1_u64..80), 1..2),
        0..9,
    );
    (level_0, prop::collection::vec(parts, LEVELS), any::<u8>()).prop_map(|(runs, levels, used)| {
        let mut ids = 0;
        let mut shape = TreeShape::default();
        for parts in &runs {
            shape.level_0.push(run(level(&mut ids, parts), Vec::new()));
        }
        for (number, parts) in levels.iter().enumerate().skip(1) {
            if used >> number & 1 == 1 {
                shape.levels[number] = level(&mut ids, parts);
            }
        }
        shape
    })
}

/// All tables with their levels.
fn placed(shape: &TreeShape) -> Vec<(usize, TableSummary)> {
    let level_0 = shape
        .level_0
        .iter()
        .flat_map(|run| run.tables.iter().map(|it| (0, it.clone())));
    let levels = shape.levels.iter().enumerate();
    let others =
        levels.flat_map(|(level, tables)| tables.iter().map(move |it| (level, it.clone())));
    level_0.chain(others).collect()
}

/// What goes down passes nothing older that holds its keys, and overlaps nothing where it comes to;
/// of level 0, all goes.
fn check(shape: &TreeShape, compaction: &Compaction) {
    check_beside(shape, compaction);
    let goes = |run: &Level0Run| {
        run.tables
            .iter()
            .all(|it| compaction.inputs.contains(&it.id))
    };
    let going = shape.level_0.iter().filter(|run| goes(run)).count();
    let is_load = compaction.is_trivial_move;
    assert!(going == 0 || is_load || going == shape.level_0.len());
}

/// The same, but for newer runs that level 0 may have.
fn check_beside(shape: &TreeShape, compaction: &Compaction) {
    assert!(
        !compaction.inputs.is_empty() && compaction.output_level > 0 && compaction.output_depth > 0
    );
    let (taken, left): (Vec<_>, Vec<_>) = placed(shape)
        .into_iter()
        .partition(|(_, it)| compaction.inputs.contains(&it.id));
    assert_eq!(taken.len(), compaction.inputs.len());
    for (from, taken_table) in &taken {
        assert!(*from <= compaction.output_level);
        for (level, stays) in &left {
            let is_passed = *level > *from && *level <= compaction.output_level;
            assert!(
                !is_passed || !overlap(taken_table, stays),
                "{taken_table:?} passes {stays:?}"
            );
        }
    }
    if compaction.is_trivial_move {
        let overlap_each_other = |left: &(usize, TableSummary), right: &(usize, TableSummary)| {
            left.1.id != right.1.id && overlap(&left.1, &right.1)
        };
        assert!(
            !taken
                .iter()
                .any(|left| taken.iter().any(|right| overlap_each_other(left, right)))
        );
    }
}

/// The newest runs of level 0 become one; of the older ones, none is passed.
fn check_within_level_0(shape: &TreeShape, compaction: &Compaction) {
    let goes = |run: &&Level0Run| {
        run.tables
            .iter()
            .all(|it| compaction.inputs.contains(&it.id))
    };
    let going = shape.level_0.iter().take_while(goes);
    let tables: usize = going.clone().map(|run| run.tables.len()).sum();
    assert!(tables == compaction.inputs.len() && going.count() >= OPTIONS.level_0_trigger);
    assert!(!compaction.is_trivial_move);
}

/// The shape afterwards: what overlaps becomes one table for each hundred bytes, side by side.
fn apply(shape: &TreeShape, compaction: &Compaction, ids: &mut u64) -> TreeShape {
    let mut next = shape.clone();
    let taken: Vec<TableSummary> = placed(shape)
        .into_iter()
        .map(|(_, it)| it)
        .filter(|it| compaction.inputs.contains(&it.id))
        .collect();
    next.level_0.retain(|run| {
        !run.tables
            .iter()
            .any(|it| compaction.inputs.contains(&it.id))
    });
    for tables in &mut next.levels {
        tables.retain(|it| !compaction.inputs.contains(&it.id));
    }
    let mut made: Vec<TableSummary> = Vec::new();
    let mut sorted = taken;
    sorted.sort_by(|left, right| left.first.cmp(&right.first));
    for it in sorted {
        match made.last_mut() {
            Some(before) if !compaction.is_trivial_move && overlap(before, &it) => {
                before.last = before.last.clone().max(it.last);
                before.bytes += it.bytes;
            }
            _ => {
                *ids += 1;
                made.push(TableSummary { id: *ids, ..it });
            }
        }
    }
    if compaction.output_level == 0 {
        next.level_0.insert(0, run(made, Vec::new()));
        return next;
    }
    next.levels[compaction.output_level].extend(made);
    next.levels[compaction.output_level].sort_by(|left, right| left.first.cmp(&right.first));
    let tables = &next.levels[compaction.output_level];
    assert!(tables.windows(2).all(|pair| pair[0].last < pair[1].first));
    next
}

proptest! {
    #[test]
    fn every_choice_keeps_the_order_of_versions_and_they_come_to_an_end(shape in any_shape()) {
        let mut ids = 1_000_000;
        for is_major in [false, true] {
            let mut shape = shape.clone();
            let mut steps = 0;
            let choose = |shape: &TreeShape| match is_major {
                false => pick_compaction(shape, OPTIONS),
                true => pick_major_step(shape, OPTIONS),
            };
            while let Some(compaction) = choose(&shape) {
                check(&shape, &compaction);
                shape = apply(&shape, &compaction, &mut ids);
                steps += 1;
                prop_assert!(steps < 2_000, "no end");
            }
            if is_major {
                prop_assert!(placed(&shape).iter().all(|(level, _)| *level == LAST_LEVEL));
            } else {
                let budget = LevelBudget::of(&shape, OPTIONS);
                prop_assert!(shape.level_0.len() < OPTIONS.level_0_trigger);
                prop_assert!(shape.upper_bytes() <= budget.upper_bytes);
                prop_assert!(shape.first_used(LOWEST_UPPER).is_none_or(|first| first > FREE_LEVELS_SCARCE));
            }
        }
    }

    /// While a compaction is under way, others of level 0 go between, and flushes too.
    #[test]
    fn what_is_compacted_beside_another_keeps_out_of_its_way(shape in any_shape(), flushed in prop::collection::vec(0_u16..9000, 0..60)) {
        let mut ids = 1_000_000;
        let mut shape = shape;
        let mut flushed = flushed.chunks(3);
        while let Some(compaction) = pick_compaction(&shape, OPTIONS) {
            if !compaction.is_trivial_move {
                for keys in flushed.by_ref() {
                    ids += 1;
                    let (first, last) = (keys.iter().min().unwrap(), keys.iter().max().unwrap());
                    shape.level_0.insert(0, run(vec![table(ids, *first, *last, 60)], Vec::new()));
                    if let Some(between) = pick_beside(&shape, OPTIONS, &compaction.inputs) {
                        match between.output_level {
                            0 => check_within_level_0(&shape, &between),
                            _ => check(&shape, &between),
                        }
                        prop_assert!(between.inputs.is_disjoint(&compaction.inputs));
                        shape = apply(&shape, &between, &mut ids);
                        break;
                    }
                }
            }
            // Still right, though others went between.
            check_beside(&shape, &compaction);
            shape = apply(&shape, &compaction, &mut ids);
        }
    }

    #[test]
    fn rewriting_passes_every_table_of_the_last_level_once(shape in any_shape()) {
        let mut from = Vec::new();
        let mut seen = Vec::new();
        while let Some(compaction) = pick_rewrite(&shape, &from, OPTIONS) {
            check(&shape, &compaction);
            let last = shape.levels[LAST_LEVEL].iter().filter(|it| compaction.inputs.contains(&it.id)).map(|it| it.last.clone()).max();
            from = [&last.unwrap()[..], &[0]].concat();
            seen.extend(compaction.inputs);
        }
        let all: Vec<TableId> = shape.levels[LAST_LEVEL].iter().map(|it| it.id).collect();
        seen.sort_unstable();
        prop_assert_eq!(seen, all);
    }
}

/// New keys in order lie behind all others of their kind, or in the gap before the next kind.
#[test]
fn what_overlaps_nothing_is_moved() {
    let mut shape = TreeShape::default();
    shape.levels[LAST_LEVEL] = (0..100)
        .map(|number| table(number, 10 * number as u16, 10 * number as u16 + 9, 100))
        .collect();
    shape.levels[LAST_LEVEL][99].first = key(5000);
    shape.levels[LAST_LEVEL][99].last = key(6000);
    shape.levels[5] = (0..20_u64)
        .map(|number| {
            table(
                200 + number,
                1000 + 10 * number as u16,
                1009 + 10 * number as u16,
                100,
            )
        })
        .collect();
    let compaction = pick_compaction(&shape, OPTIONS).unwrap();
    assert!(
        compaction.is_trivial_move && compaction.output_level == LAST_LEVEL,
        "{compaction:?}"
    );
    assert_eq!(compaction.inputs, (200..220).collect());
    shape.levels[5][0].has_tombstones = true;
    let compaction = pick_compaction(&shape, OPTIONS).unwrap();
    assert_eq!(
        compaction.inputs,
        (201..220).collect(),
        "deletions end where they are written"
    );
}

#[test]
fn what_goes_down_is_what_overlaps_least() {
    let mut shape = TreeShape::default();
    shape.levels[LAST_LEVEL] = (0..100)
        .map(|number| table(number, 10 * number as u16, 10 * number as u16 + 9, 100))
        .collect();
    // Wide ones, and a narrow one; more than a third of the last level together.
    shape.levels[5] = vec![
        table(200, 0, 400, 1800),
        table(201, 401, 420, 100),
        table(202, 430, 990, 1800),
    ];
    let compaction = pick_compaction(&shape, OPTIONS).unwrap();
    assert_eq!(compaction.inputs, [40, 41, 42, 201].into());
    assert!(!compaction.is_trivial_move && compaction.output_level == LAST_LEVEL);
}

#[test]
fn flushed_tables_take_along_only_what_their_own_kinds_overlap() {
    let mut shape = TreeShape::default();
    shape.levels[LAST_LEVEL] = vec![
        table(1, 0, 10, 100),
        table(2, 500, 510, 100),
        table(3, 900, 910, 100),
    ];
    let known = vec![(key(5), key(5)), (key(905), key(920))];
    for number in 0..4 {
        shape
            .level_0
            .push(run(vec![table(10 + number, 5, 920, 50)], known.clone()));
    }
    let compaction = pick_compaction(&shape, OPTIONS).unwrap();
    assert_eq!(compaction.inputs, [1, 3, 10, 11, 12, 13].into());
    for run in &mut shape.level_0 {
        run.kinds.clear();
    }
    let compaction = pick_compaction(&shape, OPTIONS).unwrap();
    assert!(
        compaction.inputs.contains(&2),
        "nothing is known of what was flushed before the start"
    );
}

#[test]
fn a_snapshot_goes_to_the_last_level_as_it_is() {
    let mut shape = TreeShape::default();
    shape
        .level_0
        .push(run(vec![table(5, 3, 7, 10)], Vec::new()));
    shape.level_0.push(run(
        (0..4)
            .map(|number| table(number, 10 * number as u16, 10 * number as u16 + 9, 100))
            .collect(),
        Vec::new(),
    ));
    let compaction = pick_compaction(&shape, OPTIONS).unwrap();
    assert!(compaction.is_trivial_move);
    assert_eq!(
        (compaction.inputs, compaction.output_level),
        ((0..4).collect(), LAST_LEVEL)
    );
}

/// A tree with so much in each level, all of it over all keys.
fn tree(bytes: [u64; LEVELS]) -> TreeShape {
    let mut shape = TreeShape::default();
    for (level, bytes) in bytes.into_iter().enumerate().skip(1) {
        let count = bytes.div_ceil(OPTIONS.table_bytes).max(1);
        let width = 9_000 / count;
        let summary = |number: u64| {
            let from = (number * width) as u16;
            let to = from + width as u16 - 1;
            table(1_000 * level as u64 + number, from, to, bytes / count)
        };
        if bytes > 0 {
            shape.levels[level] = (0..count).map(summary).collect();
        }
    }
    shape
}

fn flush(shape: &mut TreeShape, id: TableId, bytes: u64) {
    let flushed = run(vec![table(id, 3, 8_990, bytes)], Vec::new());
    shape.level_0.insert(0, flushed);
}

#[test]
fn level_0_goes_to_the_lowest_free_level_by_itself() {
    let mut shape = tree([0, 0, 0, 0, 300, 800, 9_000]);
    for id in 0..4 {
        flush(&mut shape, id, 50);
    }
    let compaction = pick_compaction(&shape, OPTIONS).unwrap();
    assert_eq!(
        (compaction.inputs, compaction.output_level),
        ((0..4).collect(), 3)
    );
    assert!(!compaction.is_trivial_move);
}

/// All reads look into them.
#[test]
fn level_0_stays_at_few_runs_beside_a_compaction_that_leaves_no_level_free() {
    let mut shape = tree([0, 500, 900, 900, 900, 900, 90_000]);
    let taken: BTreeSet<TableId> = shape.levels[1..5]
        .iter()
        .flatten()
        .map(|it| it.id)
        .collect();
    let (mut ids, mut most, mut written) = (2_000_000, 0, 0);
    const FLUSHES: u64 = 200;
    for flushed in 0..FLUSHES {
        flush(&mut shape, 1_000_000 + flushed, 60);
        while let Some(compaction) = pick_beside(&shape, OPTIONS, &taken) {
            check_within_level_0(&shape, &compaction);
            let going = placed(&shape)
                .into_iter()
                .filter(|(_, it)| compaction.inputs.contains(&it.id));
            written += going.map(|(_, it)| it.bytes).sum::<u64>();
            shape = apply(&shape, &compaction, &mut ids);
        }
        most = most.max(shape.level_0.len());
    }
    assert!(most <= OPTIONS.level_0_trigger * 3, "{most} runs");
    assert!(written <= 5 * 60 * FLUSHES, "{written} bytes");
}

#[test]
fn runs_of_similar_size_are_merged_when_few_levels_are_free() {
    let mut shape = tree([0, 0, 100, 150, 600, 1_900, 9_000]);
    let levels = |shape: &TreeShape, compaction: &Compaction| -> Vec<usize> {
        let mut levels: Vec<usize> = placed(shape)
            .into_iter()
            .filter(|(_, it)| compaction.inputs.contains(&it.id))
            .map(|(level, _)| level)
            .collect();
        levels.dedup();
        levels
    };
    let compaction = pick_compaction(&shape, OPTIONS).unwrap();
    assert_eq!(
        (levels(&shape, &compaction), compaction.output_level),
        (vec![2, 3], 3)
    );
    shape.levels[4].iter_mut().for_each(|it| it.bytes = 80);
    let compaction = pick_compaction(&shape, OPTIONS).unwrap();
    assert_eq!(
        (levels(&shape, &compaction), compaction.output_level),
        (vec![2, 3, 4], 4)
    );
    // What is flushed meanwhile goes to a level above them.
    for id in 0..4 {
        flush(&mut shape, id, 50);
    }
    let between = pick_beside(&shape, OPTIONS, &compaction.inputs).unwrap();
    assert_eq!(
        (between.inputs.clone(), between.output_level),
        ((0..4).collect(), 1)
    );
    assert_eq!(pick_beside(&shape, OPTIONS, &between.inputs), None);
}

#[test]
fn a_free_level_is_taken_by_the_run_above_it() {
    let shape = tree([0, 0, 100, 0, 300, 0, 9_000]);
    let compaction = pick_compaction(&shape, OPTIONS).unwrap();
    let of_level_4 = shape.levels[4].iter().map(|it| it.id).collect();
    assert_eq!(
        (
            compaction.inputs,
            compaction.output_level,
            compaction.is_trivial_move
        ),
        (of_level_4, 5, true)
    );
}

#[test]
fn the_fuller_the_upper_levels_the_more_urgent_it_is() {
    let at = |bytes| urgency(&tree([0, 0, 0, 0, 0, bytes, 9_000]), OPTIONS);
    assert_eq!((at(2_900), at(4_500), at(9_000)), (0.0, 1.0, 1.0));
    assert!(at(3_300) > 0.1 && at(3_300) < at(4_000), "{}", at(3_300));
    // A small tree that was large has time.
    assert_eq!(urgency(&tree([0, 0, 0, 0, 0, 900, 100]), OPTIONS), 0.0);
}

/// Overwritten at random, in a steady state: what each flushed byte costs.
#[test]
fn a_byte_is_written_about_a_dozen_times() {
    let mut shape = tree([0, 0, 0, 0, 0, 0, 30_000]);
    let (mut ids, mut flushed, mut written, mut most) = (1_000_000, 0, 0, 0);
    // Until as much was flushed as there is, and then as much again.
    while flushed < 60_000 {
        ids += 1;
        flush(&mut shape, ids, 30);
        flushed += 30;
        while let Some(compaction) = pick_compaction(&shape, OPTIONS) {
            check(&shape, &compaction);
            let (next, bytes) = spread(&shape, &compaction, &mut ids);
            shape = next;
            if flushed > 30_000 {
                written += bytes;
            }
        }
        most = most.max(shape.upper_bytes());
    }
    let amplification = written as f64 / 30_000.0;
    println!("{amplification:.1} times, at most {most} bytes above the last level");
    assert!(amplification < 14.0, "{amplification}");
    assert!(most < 30_000 * 2 / 5, "{most}");
}

/// The shape after a compaction of levels of which each table holds keys at random between its
/// first and last, and what was written. What comes to the last level takes the place of what was
/// there.
fn spread(shape: &TreeShape, compaction: &Compaction, ids: &mut u64) -> (TreeShape, u64) {
    if compaction.is_trivial_move {
        return (apply(shape, compaction, ids), 0);
    }
    let taken: Vec<(usize, TableSummary)> = placed(shape)
        .into_iter()
        .filter(|(_, it)| compaction.inputs.contains(&it.id))
        .collect();
    let counts = |level: usize| compaction.output_level < LAST_LEVEL || level == LAST_LEVEL;
    let bytes: u64 = taken
        .iter()
        .filter(|(level, _)| counts(*level))
        .map(|(_, it)| it.bytes)
        .sum();
    let number = |key: &Slice| u64::from(u16::from_be_bytes([key[0], key[1]]));
    let first = taken.iter().map(|(_, it)| number(&it.first)).min().unwrap();
    let last = taken.iter().map(|(_, it)| number(&it.last)).max().unwrap();
    let mut next = shape.clone();
    next.level_0
        .retain(|run| !compaction.inputs.contains(&run.tables[0].id));
    for tables in &mut next.levels {
        tables.retain(|it| !compaction.inputs.contains(&it.id));
    }
    let count = bytes.div_ceil(OPTIONS.table_bytes).max(1);
    for part in 0..count {
        *ids += 1;
        let from = first + (last + 1 - first) * part / count;
        let to = first + (last + 1 - first) * (part + 1) / count - 1;
        let made = table(*ids, from as u16, to as u16, bytes / count);
        next.levels[compaction.output_level].push(made);
    }
    next.levels[compaction.output_level].sort_by(|left, right| left.first.cmp(&right.first));
    (next, bytes)
}
