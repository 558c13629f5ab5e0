//! Checks the cursor against the written entries, for both formats and for `lsm-tree`'s tables.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use lsm_tree::table::Writer;
use lsm_tree::{CompressionType, InternalValue, ValueType};
use proptest::prelude::*;

use super::*;
use crate::lsm::memtable;
use crate::lsm::order::{Direction, Versioned};

type Entry = (Vec<u8>, Versioned);

#[derive(Clone, Debug)]
struct WriteOptions {
    /// The style with which our own builder writes the table. If `None`, `lsm-tree` writes it, with
    /// the following options.
    own: Option<TableStyle>,
    block_bytes: u32,
    restart_interval: u8,
    is_partitioned: bool,
    is_compressed: bool,
    has_hash_index: bool,
    is_pinned: bool,
}

fn styles() -> Vec<TableStyle> {
    let codecs = [
        (Codec::None, false),
        (Codec::Lz4, true),
        (Codec::Zstd, true),
    ];
    let styles = |format| {
        codecs.map(|(codec, is_partitioned)| TableStyle {
            allows_deltas: false,
            format,
            codec,
            is_partitioned,
        })
    };
    [TableFormat::Legacy, TableFormat::Current]
        .map(styles)
        .concat()
}

fn store(disk: impl platform::Disk, dir: &std::path::Path) -> Arc<TableStore> {
    let store = TableStore::new(Arc::new(disk), dir, 8 << 10, None);
    store.files.create_directory(&store.tables_dir()).unwrap();
    store
}

fn build(store: &Arc<TableStore>, style: TableStyle, entries: &[Entry]) -> Table {
    let mut builder = TableBuilder::create(store, style).unwrap();
    for (key, entry) in entries {
        builder
            .add(key, entry.version, entry.value.as_deref())
            .unwrap();
    }
    let table = builder.finish().unwrap();
    // Reopen the table, so that its footer is read from the file.
    Table::listed(store, table.id(), table.checksum, table.summary.clone())
}

impl Table {
    pub(crate) fn all_entries(&self) -> io::Result<Vec<Entry>> {
        let (mut cursor, allowance) = (self.cursor()?, &mut Allowance::unlimited());
        let (mut entries, mut is_found) = (
            Vec::new(),
            cursor.seek(self, Target::start_of(&[]), allowance)?,
        );
        while is_found {
            entries.push(current(&mut cursor));
            is_found = cursor.step(self, Direction::Forward, allowance)?;
        }
        Ok(entries)
    }
}

fn any_layout() -> impl Strategy<Value = WriteOptions> {
    // The largest blocks have 32-bit restart offsets.
    let block_bytes = prop_oneof![Just(40), Just(700), Just(1 << 20)];
    let own = prop::option::of(prop::sample::select(styles()));
    (own, block_bytes, 1..18_u8, any::<[bool; 4]>()).prop_map(
        |(own, block_bytes, interval, flags)| WriteOptions {
            own,
            block_bytes,
            restart_interval: interval,
            is_partitioned: flags[0],
            is_compressed: flags[1],
            has_hash_index: flags[2],
            is_pinned: flags[3],
        },
    )
}

/// Keys that are prefixes of each other, and that differ before, within and after the eight bytes
/// that an index keeps as an abbreviated key.
fn any_key() -> impl Strategy<Value = Vec<u8>> {
    let part = prop_oneof![Just(&[0][..]), Just(&[1][..]), Just(&[0_u8; 9][..])];
    prop::collection::vec(part, 0..5).prop_map(|parts| [&b"kind"[..], &parts.concat()].concat())
}

fn write(directory: &std::path::Path, layout: &WriteOptions, entries: &[Entry]) -> Table {
    let store = store(platform::OsDisk, directory);
    while !layout.is_pinned && store.cache.pin(1 << 20) {}
    if let Some(style) = layout.own {
        return build(&store, style, entries);
    }
    let mut writer = Writer::new(store.path(1), 1, 0)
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
        let entry = InternalValue::from_components(key, &value[..], *version, value_type);
        writer.write(entry).unwrap();
    }
    let (_, checksum) = writer.finish().unwrap().unwrap();
    Table::open_legacy(&store, 1, checksum.into_u128()).unwrap()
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
        (is_truncated, cut) in any::<(bool, prop::sample::Index)>(),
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
        let whole = write(directory.path(), &layout, &entries);
        let table = &whole;
        for (key, _) in &entries {
            prop_assert!(table.may_contain(key, memtable::hash(key)).unwrap());
        }
        let cut = entries[cut.index(entries.len())].0.clone();
        let kept = entries.partition_point(|(key, _)| is_truncated && *key < cut);
        let (table, entries) = if kept > 0 { (table.truncated(&cut, kept as u64), &entries[kept..]) } else { (table.clone(), &entries[..]) };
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
        let store = Arc::clone(&table.file.store);
        drop((table, whole));
        prop_assert!(!layout.is_pinned || store.cache.pinned_bytes() == 0);
    }

    /// A valid checksum proves only that the block is unchanged, not that it was well-formed when
    /// written.
    #[test]
    fn a_malformed_block_with_a_valid_checksum_is_rejected_or_read_without_a_panic(
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 200),
        is_index: bool,
    ) {
        let mut builder = block_builder::BlockBuilder::new(if is_index { 1 } else { 4 });
        for (key, entry) in numbered(11) {
            if is_index {
                builder.add_handle(&key, entry.version, Handle { offset: 300, bytes: 200 }, BlockKind::Data);
            } else {
                builder.add(&key, entry.version, entry.value.as_deref().map(|it| &it[..2]));
            }
        }
        let intact = builder.finish();
        for changes in changes.chunks(2) {
            let mut bytes = intact.clone();
            changes.iter().for_each(|(at, byte)| *at.get_mut(&mut bytes) = *byte);
            let (bytes, target) = (Slice::from(bytes), Target::start_of(b"key-000005"));
            if is_index && block::is_valid_index(&bytes) {
                let index = IndexBlock::searchable(bytes, true);
                prop_assert!(index.find(target).is_none_or(|it| it < index.len()));
                (0..index.len()).for_each(|it| _ = index.handle(it));
            } else if !is_index && block::is_valid_data(&bytes) {
                let mut cursor = block::DataCursor::default();
                cursor.load(bytes);
                cursor.seek(target);
                for direction in [Direction::Forward, Direction::Backward] {
                    cursor.rewind(direction);
                    while cursor.step(direction) {
                        cursor.copy_key(&mut cursor.versioned().value.unwrap_or_default().to_vec());
                    }
                }
            }
        }
    }
}

fn numbered(count: u64) -> Vec<Entry> {
    let entry = |number: u64| {
        let value = (!number.is_multiple_of(9)).then(|| {
            format!("value {} ", number % 97)
                .repeat(12)
                .into_bytes()
                .into()
        });
        (
            format!("key-{number:06}").into_bytes(),
            Versioned {
                version: number + 1,
                value,
            },
        )
    };
    (0..count).map(entry).collect()
}

#[test]
fn a_table_with_partitions_and_a_dictionary_is_read_back() {
    let entries = numbered(20_000);
    for style in styles() {
        let directory = tempfile::tempdir().unwrap();
        let table = build(&store(platform::OsDisk, directory.path()), style, &entries);
        let layout = table.layout().unwrap();
        assert_eq!(
            [layout.index, layout.filter.unwrap()].map(|it| it.is_partitioned),
            [style.is_partitioned; 2]
        );
        assert_eq!(
            layout.dictionary.is_some(),
            (style.format, style.codec) == (TableFormat::Current, Codec::Zstd)
        );
        assert!(table.all_entries().unwrap() == entries);
        let may_contain = |key: &[u8]| table.may_contain(key, memtable::hash(key)).unwrap();
        assert!(entries.iter().all(|(key, _)| may_contain(key)));
        assert!(
            entries
                .iter()
                .filter(|(key, _)| may_contain(&[key, &b"+"[..]].concat()))
                .count()
                < 400
        );
        if style.format == TableFormat::Legacy {
            let (checksum, cache) = (
                lsm_tree::Checksum::from_raw(table.checksum),
                lsm_tree::Cache::with_capacity_bytes(1 << 20),
            );
            let old = lsm_tree::Table::recover(
                table.path(),
                checksum,
                0,
                0,
                Arc::new(cache),
                None,
                false,
                false,
            )
            .unwrap();
            assert_eq!(
                old.scan().unwrap().map(Result::unwrap).count(),
                entries.len()
            );
            for (key, entry) in entries.iter().step_by(7) {
                let found = old
                    .get(key, Version::MAX, memtable::hash(key))
                    .unwrap()
                    .unwrap();
                assert_eq!(
                    (found.key.seqno, &found.value[..]),
                    (entry.version, entry.value.as_deref().unwrap_or_default())
                );
            }
        }
    }
}
