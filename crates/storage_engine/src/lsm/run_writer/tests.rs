use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::TableFormat;
use crate::lsm::table::Codec;

type Entry = (Vec<u8>, Version, Vec<u8>);

fn entry(key: &[u8], version: u64, bytes: usize) -> Entry {
    (key.to_vec(), version, vec![7; bytes])
}

/// Writes tables of 4 KiB.
fn write(fences: Fences, entries: &[Entry]) -> Vec<Table> {
    let store = TableStore::new(
        Arc::new(platform::SimulatedDisk::new(0)),
        "/engine".as_ref(),
        0,
        None,
    );
    store.files.create_directory(&store.tables_dir()).unwrap();
    let style = TableStyle {
        allows_deltas: false,
        format: TableFormat::Current,
        codec: Codec::Lz4,
        is_partitioned: true,
    };
    let mut writer = RunWriter::new(&store, 4 << 10, fences, Box::new(move |_| style));
    for (key, version, value) in entries {
        writer.write(key, *version, Some(value)).unwrap();
    }
    let tables = writer.finish().unwrap();
    let read = tables.iter().flat_map(|table| table.all_entries().unwrap());
    assert!(
        read.map(|(key, it)| (key, it.version, it.value.unwrap().to_vec()))
            .eq(entries.iter().cloned())
    );
    assert!(tables.is_sorted_by(|left, right| left.last() < right.first()));
    tables
}

fn key_ranges(tables: &[Table]) -> Vec<(Vec<u8>, Vec<u8>)> {
    let reach = |table: &Table| (table.first().to_vec(), table.last().to_vec());
    tables.iter().map(reach).collect()
}

#[test]
fn small_kinds_share_a_table_and_a_large_kind_gets_its_own() {
    let entries = [
        entry(b"kind1-a", 1, 10),
        entry(b"kind2-a", 1, 10),
        entry(b"kind3-a", 1, 200),
        entry(b"kind3-b", 1, 200),
        entry(b"kind4-a", 1, 10),
        entry(b"kind5-a", 1, 10),
    ];
    let expected = [
        (b"kind1-a".to_vec(), b"kind2-a".to_vec()),
        (b"kind3-a".to_vec(), b"kind3-b".to_vec()),
        (b"kind4-a".to_vec(), b"kind5-a".to_vec()),
    ];
    assert_eq!(key_ranges(&write(Fences::default(), &entries)), expected);
}

#[test]
fn small_kinds_do_not_share_a_table_across_a_table_of_an_older_run() {
    let entries = [entry(b"kind1-a", 1, 10), entry(b"kind3-a", 1, 10)];
    let between = Slice::from(b"kind2-a");
    let fences = Fences {
        older: vec![between],
        ..Fences::default()
    };
    assert_eq!(write(fences, &entries).len(), 2);
    assert_eq!(write(Fences::default(), &entries).len(), 1);
}

proptest! {
    #[test]
    fn no_new_table_spans_a_remaining_table_and_every_entry_is_written(
        keys in prop::collection::btree_map((0_u8..6, 0_u8..60), (1_u64..4, 0_usize..400), 1..150),
        staying in prop::collection::btree_set((0_u8..6, 0_u8..60), 0..8),
    ) {
        let name = |(kind, number): (u8, u8)| format!("kind{kind}-{number:03}").into_bytes();
        let staying: BTreeSet<Vec<u8>> = staying.into_iter().map(|it| [&name(it)[..], b"-stays"].concat()).collect();
        let mut entries = Vec::new();
        for (key, (versions, bytes)) in keys {
            entries.extend((1..=versions).rev().map(|version| entry(&name(key), version, bytes)));
        }
        let fences = Fences {
            same_run: staying.iter().map(|key| Slice::from(&key[..])).collect(),
            ..Fences::default()
        };
        for (first, last) in key_ranges(&write(fences, &entries)) {
            prop_assert!(!staying.iter().any(|key| first < *key && *key < last), "{first:?} to {last:?}");
        }
    }
}
