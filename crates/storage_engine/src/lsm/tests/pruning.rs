//! Deletes on a nearly full disk in format 3.

use platform::SimulatedDisk;

use super::space::{long_noise, settle};
use super::*;
use crate::lsm::compaction::prune::{UNMERGED_RUNS_MAX, is_behind, is_flush_paced};

const TABLE_BYTES: u64 = 64 << 10;
const KEYS: u64 = 1_200;
const KEYS_PER_FLUSH: usize = 120;

fn open_legacy(disk: &SimulatedDisk) -> Arc<LsmEngine> {
    let options = Options {
        table_bytes: TABLE_BYTES,
        memtable_bytes: TABLE_BYTES,
        ..small_options()
    };
    LsmEngine::open_stepped(disk.clone(), "/engine".as_ref(), options).unwrap()
}

/// Flushes large keys at version 1, in runs that all overlap. Returns them in the order written.
fn load(engine: &LsmEngine) -> Vec<Vec<u8>> {
    let key = |number| [b"index".to_vec(), long_noise(number, 500)].concat();
    let keys = Vec::from_iter((0..KEYS).map(key));
    for flushed in keys.chunks(KEYS_PER_FLUSH) {
        flushed.iter().for_each(|key| put(engine, 1, key, b"v"));
        engine.flush_all().unwrap();
    }
    keys
}

fn delete(engine: &LsmEngine, version: Version, keys: &[Vec<u8>]) {
    for key in keys {
        engine.write(version, &[(key.clone(), None)]);
    }
}

#[test]
fn keys_that_exceed_the_free_space_can_be_deleted() {
    // A drop deletes in key order, and a mass delete in any order.
    for (is_sorted, is_merged) in [(true, false), (false, false), (true, true), (false, true)] {
        let disk = SimulatedDisk::new(0);
        let engine = open_legacy(&disk);
        let mut keys = load(&engine);
        if is_sorted {
            keys.sort();
        }
        if is_merged {
            engine.compact_all().unwrap();
        }
        let before = engine.stats().disk_bytes;
        disk.limit_capacity(Some(disk.used_bytes() + before / 2));
        engine.reclaim(Reclaim::Urgent);
        let mut kept = keys.split_off(keys.len() - KEYS_PER_FLUSH);
        for (version, deleted) in (2..).zip(keys.chunks(KEYS_PER_FLUSH)) {
            delete(&engine, version, deleted);
            engine.set_oldest_reader(version);
            engine.flush_all().unwrap();
            // The merges that follow a pass may not fit.
            while engine.compaction_step(u64::MAX).unwrap_or_else(|fault| {
                assert!(fault.is_disk_full(), "{fault}");
                false
            }) {}
        }
        assert!(engine.stats().disk_bytes < before / 4);
        disk.crash();
        engine.close();
        let engine = open_legacy(&disk);
        let found = all(&*engine, engine.durable_version().unwrap());
        kept.sort();
        assert!(found.into_iter().map(|(key, _)| key).eq(kept));
    }
}

#[test]
fn pruning_keeps_what_a_reader_sees_and_delays_only_tombstones() {
    let engine = open_legacy(&SimulatedDisk::new(0));
    let keys = load(&engine);
    engine.reclaim(Reclaim::Urgent);
    delete(&engine, 2, &keys[..400]);
    delete(&engine, 3, &keys[400..800]);
    engine.rotate();
    assert!(is_flush_paced(&engine.shared));
    engine.set_oldest_reader(2);
    settle(&engine);
    assert_eq!([2, 3].map(|as_of| all(&*engine, as_of).len()), [800, 400]);
    assert!(is_behind(&engine.shared));

    put(&*engine, 4, &keys[0], b"again");
    engine.rotate();
    assert!(!is_flush_paced(&engine.shared));
    engine.set_oldest_reader(4);
    settle(&engine);
    assert_eq!(all(&*engine, 4).len(), 401);
    assert!(!is_behind(&engine.shared));
}

#[test]
fn consecutive_passes_do_not_starve_merges() {
    let engine = open_legacy(&SimulatedDisk::new(0));
    let keys = load(&engine);
    engine.reclaim(Reclaim::Urgent);
    delete(&engine, 2, &keys[..400]);
    engine.set_oldest_reader(2);
    settle(&engine);
    for (version, replaced) in (3..).zip(keys[400..].chunks(20)) {
        for key in replaced {
            put(&*engine, version, key, b"new");
        }
        engine.set_oldest_reader(version);
        engine.flush_all().unwrap();
    }
    let runs = || engine.shared.lists.current().runs.len();
    assert!(runs() > UNMERGED_RUNS_MAX);
    // A pass would take a step for each run, and remove none.
    for _ in 0..UNMERGED_RUNS_MAX / 2 {
        engine.compaction_step(u64::MAX).unwrap();
    }
    assert!(runs() <= UNMERGED_RUNS_MAX);
    assert_eq!(all(&*engine, engine.durable_version().unwrap()).len(), 800);
}
