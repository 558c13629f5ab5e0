//! Checks that the `lsm-tree` crate, which earlier releases use, can read format 3.

use lsm_tree::{AbstractTree, Guard};

use super::*;

#[test]
fn lsm_tree_reads_a_directory_that_was_never_upgraded() {
    let directory = tempfile::tempdir().unwrap();
    // Tables this small make the tree large enough to have upper runs.
    let options = Options {
        table_bytes: 1 << 10,
        ..small_options()
    };
    let engine = LsmEngine::open_stepped(OsDisk, directory.path(), options).unwrap();
    let mut expected =
        std::collections::BTreeMap::from([(MARKER_KEY.to_vec(), 30_u64.to_be_bytes().to_vec())]);
    for version in 1..=30_u64 {
        let change = |number: u64| {
            let hash = xxhash_rust::xxh3::xxh3_64(&(version << 32 | number).to_le_bytes());
            let key = [&b"kind1"[..], &(hash % 2_000).to_be_bytes()].concat();
            (
                key,
                Some(hash.to_le_bytes().to_vec()).filter(|_| !hash.is_multiple_of(7)),
            )
        };
        let changes = (0..if version < 3 { 2_000 } else { 30 }).map(change);
        let batch = Vec::from_iter(std::collections::BTreeMap::from_iter(changes));
        engine.write(version, &batch);
        engine.set_oldest_reader(version);
        engine.flush_all().unwrap();
        while engine.compaction_step(u64::MAX).unwrap() {}
        for (key, value) in batch {
            match value {
                Some(value) => expected.insert(key, value),
                None => expected.remove(&key),
            };
        }
    }
    assert!(
        !engine
            .shared
            .lists
            .current()
            .tier(list::Tier::Upper)
            .is_empty()
    );
    drop(engine);

    let numbers = lsm_tree::SequenceNumberCounter::default;
    let tree = lsm_tree::Config::new(directory.path(), numbers(), numbers())
        .open()
        .unwrap();
    let found = tree.iter(31, None).map(|entry| entry.into_inner().unwrap());
    assert!(
        found
            .map(|(key, value)| (key.to_vec(), value.to_vec()))
            .eq(expected.clone())
    );
    for (key, value) in expected {
        assert_eq!(tree.get(key, 31).unwrap().unwrap(), value);
    }
}

#[test]
fn a_format_upgrade_survives_a_restart_and_compaction_converts_old_tables() {
    let directory = tempfile::tempdir().unwrap();
    let open = || LsmEngine::open(directory.path(), Options::default()).unwrap();
    let formats = |engine: &LsmEngine| -> Vec<_> {
        engine
            .shared
            .lists
            .current()
            .tables()
            .map(|it| it.summary.format)
            .collect()
    };
    let engine = open();
    put(&*engine, 1, b"old", b"1");
    engine.flush_all().unwrap();
    engine.upgrade_format();
    put(&*engine, 2, b"new", b"2");
    engine.flush_all().unwrap();
    drop(engine);
    let engine = open();
    assert_eq!(
        formats(&engine),
        [TableFormat::Current, TableFormat::Legacy]
    );
    engine.compact_all().unwrap();
    assert_eq!(
        (formats(&engine), all(&*engine, 2).len()),
        (vec![TableFormat::Current], 2)
    );
}
