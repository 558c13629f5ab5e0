//! Workloads whose live data stays constant, scaled down: space and work must follow the live data.

use platform::SimulatedDisk;

use super::space::{long_noise, settle, stepped};
use super::*;

const TABLE_BYTES: u64 = 64 << 10;
/// The versions that stay readable under load.
const WINDOW: Version = 20;
const FILES: u64 = 50;
const FILE_BYTES: usize = 20 << 10;

/// Applies the write of one version.
type Workload = fn(&LsmEngine, Version);

fn key(kind: u64, number: u64) -> Vec<u8> {
    [
        &[1][..],
        &(kind as u32).to_be_bytes(),
        &number.to_be_bytes(),
    ]
    .concat()
}

fn pick(version: Version, count: u64) -> u64 {
    memtable::hash(&version.to_le_bytes()) % count
}

fn hot_documents(engine: &LsmEngine, version: Version) {
    let number = pick(version, FILES);
    let value = [
        version.to_le_bytes().to_vec(),
        long_noise(number, FILE_BYTES),
    ];
    put(engine, version, &key(1, number), &value.concat());
}

fn replaced_files(engine: &LsmEngine, version: Version) {
    let new = (
        key(1, version + FILES),
        Some(long_noise(version, FILE_BYTES)),
    );
    engine.write(version, &[(key(1, version), None), new]);
}

fn queue(engine: &LsmEngine, version: Version) {
    let jobs = |first: u64| first * 50..(first + 1) * 50;
    let done = jobs(version).map(|it| (key(1, it), None));
    let added = jobs(version + FILES).map(|it| (key(1, it), Some(long_noise(it, 300))));
    engine.write(version, &Vec::from_iter(done.chain(added)));
}

fn mixed_sizes(engine: &LsmEngine, version: Version) {
    let bytes = [20, 500, 2 * FILE_BYTES][pick(!version, 3) as usize];
    put(
        engine,
        version,
        &key(1, pick(version, FILES)),
        &long_noise(version, bytes),
    );
}

fn tenants(engine: &LsmEngine, version: Version) {
    let tenant = 10 + version / 10;
    if version.is_multiple_of(10) {
        engine.delete_prefix(version, &key(tenant - 5, 0)[..5]);
    }
    put(
        engine,
        version,
        &key(tenant, version),
        &long_noise(version, FILE_BYTES),
    );
}

/// An engine whose entries are mostly small ones that never change.
fn with_small_documents(disk: &SimulatedDisk) -> Arc<LsmEngine> {
    let engine = stepped(disk, TABLE_BYTES);
    engine.allow_deltas();
    engine.write(
        1,
        &Vec::from_iter((0..10_000).map(|it| (key(0, it), Some(vec![1])))),
    );
    engine
}

fn load_files(engine: &LsmEngine, version: Version, kind: u64, count: u64) {
    for number in 0..count {
        put(
            engine,
            version,
            &key(kind, number),
            &long_noise(number, FILE_BYTES),
        );
    }
    settle(engine);
    engine.compact_all().unwrap();
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn after_50_times_the_live_data_the_tables_are_nearly_as_small_as_new_ones() {
    let workloads: [Workload; 5] = [hot_documents, replaced_files, queue, mixed_sizes, tenants];
    for (number, workload) in workloads.into_iter().enumerate() {
        let engine = with_small_documents(&SimulatedDisk::new(0));
        let (last, mut peak) = (50 * FILES, 0);
        for version in 2..=last {
            workload(&engine, version);
            // An abandoned cursor must not stop the collection of later garbage.
            engine.set_readers(Readers::new(version.saturating_sub(WINDOW), [1]));
            if engine.wants_rotation() {
                settle(&engine);
                peak = peak.max(engine.stats().disk_bytes);
            }
        }
        engine.set_oldest_reader(last);
        engine.reclaim(Reclaim::Idle);
        settle(&engine);
        let idle = engine.stats();
        engine.compact_all().unwrap();
        let fresh = engine.stats().disk_bytes;
        let seen = format!("workload {number}: {fresh} fresh, {peak} at most, {idle:?}");
        assert!(
            peak <= 2 * fresh + WINDOW * FILE_BYTES as u64 + 4 * TABLE_BYTES,
            "{seen}"
        );
        assert!(idle.disk_bytes * 10 <= fresh * 13, "{seen}");
        assert!(idle.compacted_bytes <= 8 * idle.flushed_bytes, "{seen}");
    }
}

#[test]
fn deleted_large_values_are_weighed_by_their_size_also_after_a_restart() {
    let disk = SimulatedDisk::new(0);
    let engine = with_small_documents(&disk);
    load_files(&engine, 2, 1, FILES);
    engine.write(3, &Vec::from_iter((0..FILES).map(|it| (key(1, it), None))));
    engine.reclaim(Reclaim::Idle);
    while engine.compaction_step(u64::MAX).unwrap() {}
    assert!(engine.wants_rotation(), "the deletes are flushed early");
    settle(&engine);
    drop(engine);

    let engine = stepped(&disk, TABLE_BYTES);
    let space_for = |readers| {
        engine.set_readers(readers);
        engine.reclaim(Reclaim::Busy);
        settle(&engine);
        engine.stats().space
    };
    let deleted = FILES * FILE_BYTES as u64;
    assert!(
        space_for(Readers::new(2, []))
            .window_bytes
            .abs_diff(deleted)
            < deleted / 20
    );
    assert!(
        space_for(Readers::new(3, [2]))
            .snapshot_bytes
            .abs_diff(deleted)
            < deleted / 20
    );
    assert_eq!(engine.stats().compacted_bytes, 0, "nothing could be freed");
    assert_eq!(space_for(Readers::new(3, [])).obsolete_bytes(), 0);
    assert!(disk.used_bytes() < deleted / 10);
}

#[test]
fn on_a_nearly_full_disk_scattered_deletes_are_freed_with_the_room_of_two_tables() {
    let disk = SimulatedDisk::new(0);
    let engine = with_small_documents(&disk);
    load_files(&engine, 2, 1, 4 * FILES);
    let full = disk.used_bytes();
    let largest = engine
        .shared
        .lists
        .current()
        .tables()
        .map(|it| it.summary.file_bytes)
        .max();
    disk.limit_capacity(Some(full + 2 * largest.unwrap()));
    engine.write(
        3,
        &Vec::from_iter((0..FILES).map(|it| (key(1, it * 4), None))),
    );
    engine.set_oldest_reader(3);
    engine.reclaim(Reclaim::Urgent);
    settle(&engine);
    assert!(disk.used_bytes() < full * 4 / 5);
    let request = engine.request_full_compaction();
    settle(&engine);
    assert_eq!(engine.stats().full_compactions, request);
}

#[test]
fn a_requested_compaction_ends_while_writes_continue() {
    let engine = with_small_documents(&SimulatedDisk::new(0));
    load_files(&engine, 2, 1, FILES);
    let request = engine.request_full_compaction();
    for version in 3..100 {
        put(&*engine, version, &key(2, 0), b"");
        engine.flush_all().unwrap();
        engine.set_oldest_reader(version.saturating_sub(WINDOW));
        engine.compaction_step(u64::MAX).unwrap();
    }
    assert_eq!(engine.stats().full_compactions, request);
}

#[test]
fn a_repeated_scan_displaces_cold_blocks_and_deleted_tables_leave_the_cache() {
    let engine = stepped(&SimulatedDisk::new(0), TABLE_BYTES);
    load_files(&engine, 1, 1, 2 * FILES);
    load_files(&engine, 2, 2, 16);
    for number in 0..2 * FILES {
        engine.get(&key(1, number), 2).unwrap();
    }
    let misses = |_| {
        let before = engine.stats().blocks_read;
        assert_eq!(
            engine
                .range(Bound::Included(&key(2, 0)), Bound::Unbounded, 2)
                .count(),
            16
        );
        engine.stats().blocks_read - before
    };
    let misses = Vec::from_iter((0..12).map(misses));
    assert!(misses[0] >= 16 && misses[11] == 0, "{misses:?}");

    engine.delete_prefix(3, &key(1, 0)[..5]);
    engine.set_oldest_reader(3);
    settle(&engine);
    engine.reclaim(Reclaim::Busy);
    settle(&engine);
    assert!(engine.stats().cache_bytes < 18 * FILE_BYTES as u64);
}

#[test]
fn many_deleted_prefixes_share_their_reads_of_a_table() {
    const LAST: u64 = 2_000;
    let disk = SimulatedDisk::new(0);
    let engine = stepped(&disk, TABLE_BYTES);
    for kind in [0, LAST - 1, LAST] {
        put(
            &*engine,
            1,
            &key(kind, 0),
            &long_noise(kind, FILE_BYTES / 2),
        );
    }
    settle(&engine);
    (1..LAST).for_each(|kind| engine.delete_prefix(1 + kind, &key(kind, 0)[..5]));
    engine.set_oldest_reader(LAST);
    // A read for each prefix would exceed this.
    disk.fail_read_after(200);
    settle(&engine);
    engine.reclaim(Reclaim::Busy);
    settle(&engine);
    let is_stored = |kind| engine.get(&key(kind, 0), LAST).unwrap().is_some();
    assert_eq!([0, LAST - 1, LAST].map(is_stored), [true, false, true]);
}

#[test]
fn the_size_of_a_prefix_is_its_part_of_the_files() {
    let engine = with_small_documents(&SimulatedDisk::new(0));
    load_files(&engine, 2, 1, 10);
    (1..=2).for_each(|kind| put(&*engine, 3, &key(kind, 99), &long_noise(0, FILE_BYTES)));
    engine.flush_all().unwrap();
    let files = |kind| engine.disk_bytes(&key(kind, 0)[..5]).unwrap() / FILE_BYTES as u64;
    assert_eq!([1, 2, 3].map(files), [11, 1, 0]);
}
