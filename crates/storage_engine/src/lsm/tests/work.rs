//! Counts the entries that reads step over and the blocks that they load.

use super::*;

fn numbered(number: u64) -> Vec<u8> {
    [&b"queue"[..], &number.to_be_bytes()].concat()
}

/// An engine without automatic compaction.
fn open_with_cache(dir: &Path, cache_bytes: u64) -> Arc<LsmEngine> {
    let options = Options {
        cache_bytes,
        level_0_tables_max: 50,
        ..Options::default()
    };
    LsmEngine::open(dir, options).unwrap()
}

/// The increase of a counter during `work`.
fn counted(engine: &LsmEngine, counter: fn(EngineStats) -> u64, work: impl FnOnce()) -> u64 {
    let before = counter(engine.stats());
    work();
    counter(engine.stats()) - before
}

fn skipped(engine: &LsmEngine, work: impl FnOnce()) -> u64 {
    counted(engine, |stats| stats.entries_skipped, work)
}

fn blocks_read(engine: &LsmEngine, work: impl FnOnce()) -> u64 {
    counted(engine, |stats| stats.blocks_read, work)
}

fn head(engine: &LsmEngine, is_reversed: bool, as_of: Version) -> Vec<u8> {
    let mut range = engine.range(Bound::Unbounded, Bound::Unbounded, as_of);
    let first = if is_reversed {
        range.next_back()
    } else {
        range.next()
    };
    first.unwrap().unwrap().0.to_vec()
}

#[test]
fn claiming_the_head_of_a_queue_does_not_walk_its_tombstones() {
    const DELETED: u64 = 20_000;
    const CLAIMS: u64 = 1_500;
    for (is_reversed, is_flushed) in [(false, false), (false, true), (true, false), (true, true)] {
        let dir = tempfile::tempdir().unwrap();
        let engine = open_with_cache(dir.path(), 8 << 20);
        let job = |number: u64| numbered(if is_reversed { !number } else { number });
        let jobs = (0..DELETED + 10).map(|number| (job(number), Some(vec![1])));
        engine.write(1, &jobs.collect::<Vec<_>>());
        let deletions = (0..DELETED).map(|number| (job(number), None));
        engine.write(2, &deletions.collect::<Vec<_>>());
        if is_flushed {
            engine.flush_all().unwrap();
        }
        assert_eq!(head(&engine, is_reversed, 2), job(DELETED));
        for claim in 0..CLAIMS {
            let (version, first) = (2 + claim, DELETED + claim);
            for age in [0, claim.min(100)] {
                let work = skipped(&engine, || {
                    assert_eq!(head(&engine, is_reversed, version - age), job(first - age));
                });
                assert!(work <= 2 * (50 + age), "{work} at claim {claim}, age {age}");
            }
            let batch = [(job(first), None), (job(first + 10), Some(vec![1]))];
            engine.write(version + 1, &batch);
            if is_flushed && claim.is_multiple_of(400) {
                engine.flush_all().unwrap();
            }
        }
        assert_eq!(head(&engine, is_reversed, 1), job(0));
        put(&*engine, 3 + CLAIMS, &job(DELETED / 2), b"again");
        assert_eq!(head(&engine, is_reversed, 3 + CLAIMS), job(DELETED / 2));
    }
}

#[test]
fn a_put_behind_a_running_scan_is_not_recorded_as_dead() {
    for rotates in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let engine = open_with_cache(dir.path(), 1 << 20);
        let deletions = (0..200).map(|number| (numbered(2 * number), None));
        engine.write(1, &deletions.collect::<Vec<_>>());
        put(&*engine, 2, b"first", b"");
        engine.flush_all().unwrap();
        let mut scan = engine.range(Bound::Unbounded, Bound::Unbounded, 2);
        assert_eq!(scan.next().unwrap().unwrap().0, b"first");
        if rotates {
            put(&*engine, 3, b"first", b"");
            engine.rotate();
        }
        put(&*engine, 4, &numbered(201), b"");
        assert!(scan.next().is_none());
        assert_eq!(all(&*engine, 4).len(), 2);
    }
}

#[test]
fn scans_skip_invisible_versions_by_seeking() {
    const VERSIONS: Version = 3_000;
    let dir = tempfile::tempdir().unwrap();
    let engine = open_with_cache(dir.path(), 0);
    for version in 1..=VERSIONS {
        let value = version.to_be_bytes().repeat(12);
        let batch = [1, 2, 3].map(|number| (numbered(number), Some(value.clone())));
        engine.write(version, &batch);
    }
    for is_flushed in [false, true] {
        if is_flushed {
            engine.flush_all().unwrap();
        }
        for (as_of, pattern) in [1, VERSIONS / 2, VERSIONS]
            .map(|it| [(it, 0), (it, !0)])
            .concat()
        {
            let scan = || {
                let found = range_from_both_ends(
                    &*engine,
                    Bound::Unbounded,
                    Bound::Unbounded,
                    as_of,
                    pattern,
                );
                let value = as_of.to_be_bytes().repeat(12);
                assert_eq!(found, [1, 2, 3].map(|it| (numbered(it), value.clone())));
            };
            let forward = || {
                let scan = engine.forward_scan(Bound::Unbounded, Bound::Unbounded, as_of, 0);
                assert!(scan.unwrap().next_where(&mut |_, _| false).is_none());
            };
            assert!(skipped(&engine, forward) <= 60);
            assert!(skipped(&engine, scan) <= 60);
            // The table has 240 blocks.
            assert!(blocks_read(&engine, scan) <= 16);
        }
    }
}

const DOCUMENTS: u64 = 16_000;
/// Four documents of 1 KiB fill a block of 4 KiB.
const DOCUMENTS_PER_BLOCK: u64 = 4;

/// Opens an engine with 16 MiB of documents in one run.
fn loaded(dir: &Path, cache_bytes: u64) -> Arc<LsmEngine> {
    let engine = open_with_cache(dir, cache_bytes);
    let documents = (0..DOCUMENTS).map(|number| (numbered(number), Some(vec![7; 1_024])));
    engine.write(1, &documents.collect::<Vec<_>>());
    engine.flush_all().unwrap();
    engine
}

#[test]
fn scans_larger_than_the_cache_do_not_evict_hot_blocks() {
    let dir = tempfile::tempdir().unwrap();
    let engine = loaded(dir.path(), 4 << 20);
    // The hot blocks fill a third of the cache.
    let read_hot = || {
        for number in (0..DOCUMENTS).step_by(48) {
            assert!(engine.get(&numbered(number), 1).unwrap().is_some());
        }
    };
    assert!(blocks_read(&engine, read_hot) > 300);
    assert_eq!(blocks_read(&engine, read_hot), 0);
    for _ in 0..3 {
        // The second of two lockstep scans makes every block look reused.
        let scan = || engine.range(Bound::Unbounded, Bound::Unbounded, 1);
        assert_eq!(scan().zip(scan()).count() as u64, DOCUMENTS);
        for first in (0..DOCUMENTS).step_by(100) {
            let (from, to) = (numbered(first), numbered(first + 100));
            let part =
                || engine.partial_range(Bound::Included(&from), Bound::Excluded(&to), 1, 16 << 20);
            assert!(part().zip(part()).count() > 0);
        }
        let mut lookup = engine.lookup(1).unwrap();
        assert!((0..DOCUMENTS).all(|number| lookup(&numbered(number)).unwrap().is_some()));
        assert_eq!(blocks_read(&engine, read_hot), 0);
    }
}

#[test]
fn a_scan_fills_free_space_in_the_cache() {
    let dir = tempfile::tempdir().unwrap();
    let engine = loaded(dir.path(), 40 << 20);
    let scan = || assert_eq!(all(&*engine, 1).len() as u64, DOCUMENTS);
    assert!(blocks_read(&engine, scan) >= DOCUMENTS / DOCUMENTS_PER_BLOCK);
    assert!(blocks_read(&engine, scan) <= 2);
}

#[test]
fn scans_and_lookups_in_order_load_each_block_once_and_read_ahead() {
    let dir = tempfile::tempdir().unwrap();
    let engine = loaded(dir.path(), 0);
    let look_up = |numbers: &mut dyn Iterator<Item = u64>| {
        let mut lookup = engine.lookup(1).unwrap();
        numbers
            .filter_map(|it| lookup(&numbered(it)).unwrap())
            .count()
    };
    let scan = || engine.range(Bound::Unbounded, Bound::Unbounded, 1);
    let readers: [&dyn Fn() -> usize; 4] = [
        &|| scan().count(),
        &|| scan().rev().count(),
        &|| look_up(&mut (0..DOCUMENTS)),
        &|| look_up(&mut (0..DOCUMENTS).rev()),
    ];
    for reader in readers {
        let read = || assert_eq!(reader() as u64, DOCUMENTS);
        let blocks = DOCUMENTS / DOCUMENTS_PER_BLOCK;
        assert!(blocks_read(&engine, read) <= blocks + 2);
        assert!(counted(&engine, |stats| stats.file_reads, read) <= blocks / 12);
    }
    let first_row = || assert!(scan().next().is_some());
    assert_eq!(blocks_read(&engine, first_row), 1);
}

#[test]
fn a_restart_rebuilds_the_extents_that_flushes_recorded() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open_with_cache(dir.path(), 0);
    for version in 1..=4 {
        let mut keys: Vec<_> = (0..50).map(|it| numbered(version * 100 + it)).collect();
        keys.extend([&b"q"[..], b"qu", b"r\xff\xff\xff\xff1", &[0xff; 6]].map(Vec::from));
        if version == 4 {
            keys.extend((0..100).map(|kind| vec![b's', 0, 0, 0, kind, 1]));
        }
        let batch = keys.into_iter().map(|key| (key, Some(vec![1; 200])));
        engine.write(version, &batch.collect::<Vec<_>>());
        engine.flush_all().unwrap();
    }
    let extents = |engine: &LsmEngine| -> Vec<_> {
        let list = engine.shared.lists.current();
        let kinds = list
            .runs
            .iter()
            .map(|run| run.extent.as_ref().unwrap().kinds().to_vec());
        kinds.collect()
    };
    let noted = extents(&engine);
    drop(engine);
    let engine = open_with_cache(dir.path(), 0);
    assert_eq!(extents(&engine), noted);
    let (from, to) = (numbered(205), numbered(206));
    let scan = || {
        let range = engine.range(Bound::Included(&from), Bound::Excluded(&to), 4);
        assert_eq!(range.count(), 1);
    };
    // The extents rule out all tables but one, so only one data block is read.
    assert_eq!(blocks_read(&engine, scan), 1);
}
