//! The cursor against the entries that `lsm-tree` wrote, in every layout that it can write.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use lsm_tree::table::Writer;
use lsm_tree::{CompressionType, InternalValue, ValueType};
use proptest::prelude::*;

use super::*;
use crate::lsm::memtable;

type Entry = (Vec<u8>, Versioned);

#[derive(Clone, Debug)]
struct Layout {
    block_bytes: u32,
    restart_interval: u8,
    is_partitioned: bool,
    is_compressed: bool,
    has_hash_index: bool,
    is_pinned: bool,
}

fn any_layout() -> impl Strategy<Value = Layout> {
    // The largest blocks have 32-bit restart offsets.
    let block_bytes = prop_oneof![Just(40), Just(700), Just(1 << 20)];
    (block_bytes, 1..18_u8, any::<[bool; 4]>()).prop_map(|(block_bytes, interval, flags)| Layout {
        block_bytes,
        restart_interval: interval,
        is_partitioned: flags[0],
        is_compressed: flags[1],
        has_hash_index: flags[2],
        is_pinned: flags[3],
    })
}

/// Keys that are prefixes of each other, and that differ before, in and after their abbreviations.
fn any_key() -> impl Strategy<Value = Vec<u8>> {
    let part = prop_oneof![Just(&[0][..]), Just(&[1][..]), Just(&[0_u8; 9][..])];
    prop::collection::vec(part, 0..5).prop_map(|parts| [&b"kind"[..], &parts.concat()].concat())
}

fn write(directory: &std::path::Path, layout: &Layout, entries: &[Entry]) -> TableReader {
    let path = directory.join("1");
    let mut writer = Writer::new(path.clone(), 1, 0)
        .unwrap()
        .use_data_block_size(layout.block_bytes)
        .use_data_block_restart_interval(layout.restart_interval)
        .use_data_block_hash_ratio(f32::from(layout.has_hash_index));
    if layout.is_compressed {
        writer = writer.use_data_block_compression(CompressionType::Lz4);
    }
    if layout.is_partitioned {
        let partitioned = writer.use_partitioned_index().use_partitioned_filter();
        writer = partitioned.use_meta_partition_size(64);
    }
    for (key, Versioned { version, value }) in entries {
        let value_type = value
            .as_ref()
            .map_or(ValueType::Tombstone, |_| ValueType::Value);
        let value = value.clone().unwrap_or_default();
        let entry = InternalValue::from_components(key, value, *version, value_type);
        writer.write(entry).unwrap();
    }
    let (_, checksum) = writer.finish().unwrap().unwrap();
    let blocks = BlockCache::new(8 << 10);
    let cache = blocks.cache.clone();
    let table = Table::recover(path, checksum, 0, 0, cache, None, false, false).unwrap();
    while !layout.is_pinned && blocks.pin(1 << 20) {}
    TableReader::new(table, Arc::new(blocks))
}

fn current(cursor: &mut TableCursor) -> Entry {
    let mut key = Vec::new();
    cursor.entry.copy_key(&mut key);
    (key, cursor.entry.versioned())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 80, ..ProptestConfig::default() })]

    #[test]
    fn seeks_and_steps_equal_those_in_a_sorted_list(
        written in prop::collection::vec((any_key(), 1..300_u64, prop::option::of(0..900_usize)), 1..400),
        layout in any_layout(),
        moves in prop::collection::vec((any_key(), 0..310_u64, any::<bool>(), -60..60_i32, -9..9_i32), 30),
    ) {
        let sorted: BTreeMap<_, _> = written
            .into_iter()
            .map(|(key, version, length)| ((key, Reverse(version)), length))
            .collect();
        let entry = |((key, Reverse(version)), length): (_, Option<usize>)| {
            let value = length.map(|length| vec![version as u8; length].into());
            (key, Versioned { version, value })
        };
        let entries: Vec<Entry> = sorted.into_iter().map(entry).collect();
        let directory = tempfile::tempdir().unwrap();
        let table = write(directory.path(), &layout, &entries);
        for (key, _) in &entries {
            prop_assert!(table.may_contain(key, memtable::hash(key)).unwrap());
        }
        let (mut cursor, allowance) = (table.cursor().unwrap(), &mut Allowance::unlimited());
        for (key, as_of, is_before, there, back) in moves {
            let (is_found, mut at) = if is_before {
                let after = entries.partition_point(|(other, _)| *other < key);
                (cursor.seek_before(&table, Some(&key), allowance), after.checked_sub(1))
            } else {
                let target = (&key, Reverse(as_of));
                let at = entries.iter().position(|(key, it)| (key, Reverse(it.version)) >= target);
                (cursor.seek(&table, Target::visible(&key, as_of), allowance), at)
            };
            prop_assert_eq!(is_found.unwrap(), at.is_some());
            let steps = |count: i32| {
                let direction = if count < 0 { Direction::Backward } else { Direction::Forward };
                std::iter::repeat_n(direction, count.unsigned_abs() as usize)
            };
            for direction in steps(there).chain(steps(back)) {
                let Some(position) = at else { break };
                prop_assert_eq!(&current(&mut cursor), &entries[position]);
                at = direction.step(position, entries.len());
                prop_assert_eq!(cursor.step(&table, direction, allowance).unwrap(), at.is_some());
            }
        }
        let blocks = Arc::clone(&table.blocks);
        drop(table);
        prop_assert!(!layout.is_pinned || blocks.pinned_bytes() == 0);
    }
}
