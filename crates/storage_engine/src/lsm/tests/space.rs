//! Disk space: retained for readers, freed by deletions and saved by compression.

use platform::SimulatedDisk;

use super::*;

pub(super) fn stepped(disk: &SimulatedDisk, table_bytes: u64) -> Arc<LsmEngine> {
    let options = Options {
        table_bytes,
        memtable_bytes: table_bytes,
        ..small_options()
    };
    let engine = LsmEngine::open_stepped(disk.clone(), "/engine".as_ref(), options).unwrap();
    engine.upgrade_format();
    engine
}

pub(super) fn settle(engine: &LsmEngine) {
    engine.flush_all().unwrap();
    while engine.compaction_step(u64::MAX).unwrap() {}
}

fn noise(number: u64) -> Vec<u8> {
    let word = |word: u64| xxhash_rust::xxh3::xxh3_64(&(number << 8 | word).to_le_bytes());
    (0..12).flat_map(|it| word(it).to_le_bytes()).collect()
}

/// Incompressible bytes.
pub(super) fn long_noise(number: u64, bytes: usize) -> Vec<u8> {
    (number << 24..).flat_map(noise).take(bytes).collect()
}

fn batch(kind: &[u8], count: u64, value: impl Fn(u64) -> Vec<u8>) -> LoggedBatch {
    (0..count)
        .map(|it| ([kind, &it.to_be_bytes()].concat(), Some(value(it))))
        .collect()
}

#[test]
fn an_idle_snapshot_keeps_one_version_of_each_key() {
    let engine = stepped(&SimulatedDisk::new(0), 64 << 10);
    for version in 1..=200 {
        engine.write(
            version,
            &batch(b"kind1", 100, |it| noise(version * 100 + it)),
        );
        engine.set_readers(Readers::new(version, [1]));
        settle(&engine);
    }
    assert!(engine.stats().entries <= 3 * 101, "{:?}", engine.stats());
    assert_eq!(all(&*engine, 1)[7].1, noise(107));
}

#[test]
fn a_deleted_prefix_is_freed_without_rewriting_it_once_no_reader_is_older() {
    let disk = SimulatedDisk::new(0);
    let engine = stepped(&disk, 16 << 10);
    for version in 1..=2 {
        let kinds = [
            batch(b"kind1", 10, noise),
            batch(b"kind2", 10_000, noise),
            batch(b"kind3", 10, noise),
        ];
        engine.write(version, &kinds.concat());
        engine.set_oldest_reader(version);
        settle(&engine);
    }
    let before = engine.stats();
    engine.delete_prefix(3, b"kind2");
    assert!(engine.wants_rotation());
    settle(&engine);
    assert_eq!([2, 3].map(|as_of| all(&*engine, as_of).len()), [10_020, 20]);

    drop(engine);
    let engine = stepped(&disk, 16 << 10);
    settle(&engine);
    assert_eq!([2, 3].map(|as_of| all(&*engine, as_of).len()), [10_020, 20]);
    engine.set_oldest_reader(3);
    settle(&engine);
    assert!(
        before.disk_bytes > 1_000_000 && disk.used_bytes() < 10_000,
        "{}",
        disk.used_bytes()
    );
    assert!(engine.stats().compacted_bytes < 10_000);
    assert_eq!(all(&*engine, 3).len(), 20);
}

#[test]
fn a_sweep_needs_little_extra_space() {
    let disk = SimulatedDisk::new(0);
    let engine = stepped(&disk, 8 << 10);
    let mut most = 0;
    for version in 1..=4 {
        engine.write(
            version,
            &batch(b"kind1", 10_000, |it| noise(version << 20 | it)),
        );
        engine.flush_all().unwrap();
        engine.set_oldest_reader(version);
        while engine.compaction_step(4 << 10).unwrap() {
            if engine.stats().level_0_runs == 0 && version > 2 {
                most = most.max(disk.used_bytes() - engine.stats().disk_bytes);
            }
        }
    }
    assert!(most > 0 && most < engine.stats().disk_bytes / 5, "{most}");
}

#[test]
fn a_dictionary_shrinks_similar_documents_and_a_start_opens_no_compacted_table() {
    let document = |number: u64| {
        let fields =
            (0..25).map(|field| format!("\"a_field_named_{field}\": {}", (number * field) % 7));
        fields.collect::<String>().into_bytes()
    };
    let [legacy, current] = [TableFormat::Legacy, TableFormat::Current].map(|format| {
        let (disk, dir) = (SimulatedDisk::new(0), Path::new("/engine"));
        let mut loader = crate::BulkLoader::create_on(disk.clone(), dir, format).unwrap();
        for (key, value) in batch(b"kind1", 10_000, document) {
            loader.add(&key, &value.unwrap()).unwrap();
        }
        loader.finish(5).unwrap();
        let engine = LsmEngine::open_stepped(disk.clone(), dir, Options::default()).unwrap();
        assert_eq!(
            engine.stats().file_reads,
            3,
            "the filter, index and block of the marker"
        );
        assert!(
            all(&*engine, 5)
                .into_iter()
                .map(|it| it.1)
                .eq((0..10_000).map(document))
        );
        disk.used_bytes()
    });
    assert!(current < legacy / 2, "{current} of {legacy}");
}

#[test]
fn appended_large_values_are_rewritten_only_to_compress_them() {
    for is_compressible in [false, true] {
        let options = Options {
            memtable_bytes: 128 << 10,
            table_bytes: 256 << 10,
            ..Options::default()
        };
        let engine =
            LsmEngine::open_stepped(platform::SimulatedDisk::new(1), "/e".as_ref(), options)
                .unwrap();
        engine.upgrade_format();
        let key = |kind: u8, version: Version| [&[kind; 5][..], &version.to_be_bytes()].concat();
        let value = |version| {
            if is_compressible {
                vec![7; 20_000]
            } else {
                long_noise(version, 20_000)
            }
        };
        for version in 1..=300 {
            put(&*engine, version, &key(1, version), &value(version));
            put(&*engine, version, &key(2, version), b"an index entry");
            engine.set_oldest_reader(version);
            if engine.wants_rotation() {
                engine.flush_all().unwrap();
                while engine.compaction_step(u64::MAX).unwrap() {}
            }
        }
        let stats = engine.stats();
        assert!(
            stats.compacted_bytes < stats.flushed_bytes / 20,
            "{stats:?}"
        );
        assert_eq!(stats.disk_bytes < stats.flushed_bytes / 4, is_compressible);
        assert!((1..=300).all(|it| engine.get(&key(1, it), 300).unwrap().unwrap() == value(it)));
    }
}

#[test]
fn data_that_cannot_be_flushed_can_be_deleted() {
    for by_prefix in [true, false] {
        let disk = SimulatedDisk::new(0);
        let engine = stepped(&disk, 64 << 10);
        disk.limit_capacity(Some(disk.used_bytes() + (40 << 10)));
        let mut large = batch(b"kind1", 100, |it| long_noise(it, 2_000));
        engine.write(1, &large);
        engine.write(1, &batch(b"kind2", 10, noise));
        assert!(engine.flush_all().unwrap_err().is_disk_full());
        if by_prefix {
            engine.delete_prefix(2, b"kind1");
            engine.reclaim(Reclaim::Urgent);
        } else {
            large.iter_mut().for_each(|it| it.1 = None);
            engine.write(2, &large);
            assert!(engine.flush_step().unwrap_err().is_disk_full());
        }
        assert!(engine.wants_rotation());
        assert!(engine.flush_all().is_err(), "a reader needs the data");
        assert_eq!(all(&*engine, 1).len(), 110);
        engine.set_oldest_reader(2);
        engine.flush_all().unwrap();
        disk.crash();
        engine.close();
        let engine = stepped(&disk, 64 << 10);
        assert_eq!(engine.durable_version(), Some(2));
        assert_eq!(all(&*engine, 2).len(), 10);
    }
}

#[test]
fn a_large_flush_on_a_nearly_full_disk_is_compacted_in_little_space() {
    let disk = SimulatedDisk::new(0);
    let engine = stepped(&disk, 16 << 10);
    engine.reclaim(Reclaim::Urgent);
    engine.write(1, &batch(b"kind1", 1_000, noise));
    engine.write(1, &batch(b"kind2", 1_000, noise));
    engine.write(1, &batch(b"kind3", 1_000, noise));
    engine.flush_all().unwrap();
    let before = disk.used_bytes();
    disk.limit_capacity(Some(before + (64 << 10)));
    engine.delete_prefix(2, b"kind2");
    engine.set_oldest_reader(2);
    settle(&engine);
    assert!(disk.used_bytes() < before - (64 << 10));
    assert_eq!(all(&*engine, 2).len(), 2_000);
}

#[test]
fn the_oldest_memtable_is_flushed_alone_if_a_joint_flush_does_not_fit() {
    let disk = SimulatedDisk::new(0);
    let engine = stepped(&disk, 1 << 20);
    let used = disk.used_bytes();
    disk.limit_capacity(Some(used + (40 << 10)));
    for (version, kind) in [(1, b"kind1"), (2, b"kind2")] {
        engine.write(version, &batch(kind, 1_000, noise));
        assert!(engine.flush_all().unwrap_err().is_disk_full());
    }
    disk.limit_capacity(Some(used + (170 << 10)));
    assert!(engine.flush_all().unwrap_err().is_disk_full());
    assert_eq!(engine.durable_version(), Some(1));
    assert_eq!(all(&*engine, 2).len(), 2_000);
}

#[test]
fn slow_deletes_on_a_full_disk_seal_few_memtables() {
    let disk = SimulatedDisk::new(0);
    let engine = stepped(&disk, 64 << 10);
    disk.limit_capacity(Some(disk.used_bytes() + (80 << 10)));
    let large = batch(b"kind1", 100, |it| long_noise(it, 2_000));
    engine.write(1, &large);
    assert!(engine.flush_all().unwrap_err().is_disk_full());
    let flushed = (2..).zip(large).find(|(version, (key, _))| {
        engine.write(*version, &[(key.clone(), None)]);
        engine.set_oldest_reader(*version);
        if engine.wants_rotation() {
            engine.rotate();
        }
        assert!(engine.stats().sealed_memtables < 20);
        engine.flush_step().is_ok()
    });
    let (version, _) = flushed.expect("the rest fits");
    assert!(version > 50);
    assert_eq!(all(&*engine, version).len() as u64, 101 - version);
}
