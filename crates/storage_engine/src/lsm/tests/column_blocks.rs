//! Column blocks must read the same as the in-memory model, both through range scans and through
//! `Engine::column_scan`.

use bson::{DateTime, rawdoc};
use platform::SimulatedDisk;

use super::*;
use crate::Piece;
use crate::lsm::order::successor;

fn key(series: u8, time: i64) -> Vec<u8> {
    [
        &b"kind1"[..],
        &[series],
        &(time ^ i64::MIN).to_be_bytes(),
        &[0; 8],
    ]
    .concat()
}

fn measurement(series: u8, time: i64, value: u64) -> (Vec<u8>, Option<Vec<u8>>) {
    let document = rawdoc! { "t": DateTime::from_millis(time), "v": (value % 1_000) as f64 / 10.0 };
    (key(series, time), Some(document.into_bytes()))
}

fn stepped(table_bytes: u64) -> Arc<LsmEngine> {
    let options = Options {
        table_bytes,
        memtable_bytes: 1 << 20,
        // With a small cache, a series of lookups soon falls back to decoding single rows.
        cache_bytes: 64 << 10,
        ..small_options()
    };
    let engine =
        LsmEngine::open_stepped(SimulatedDisk::new(0), "/engine".as_ref(), options).unwrap();
    engine.upgrade_format();
    engine
}

/// Reads a range through `Engine::column_scan`. Returns its entries, and how many came from column
/// blocks.
fn by_pieces(engine: &LsmEngine, mut from: Vec<u8>, to: &[u8], as_of: Version) -> (Pairs, usize) {
    let (mut pieces, mut found, mut in_columns) =
        (engine.column_scan(as_of).unwrap(), Vec::new(), 0);
    pieces.include_memtable();
    while *from < *to {
        let next = match pieces.piece_at(&from, to).unwrap() {
            Piece::RowsUntil(end) => {
                found.extend(collect(engine.range(
                    Bound::Included(&from),
                    Bound::Excluded(&end),
                    as_of,
                )));
                end
            }
            Piece::Columns(block) => {
                let before = found.len();
                let add = |key: &[u8], _, value: &[u8]| {
                    found.extend((*key >= *from).then(|| (key.to_vec(), value.to_vec())))
                };
                block.for_each_entry(add).unwrap();
                in_columns += found.len() - before;
                successor(&block.last_key()).to_vec()
            }
        };
        assert!(from < next && *next <= *to);
        from = next;
    }
    (found, in_columns)
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn appends_late_arrivals_overwrites_and_deletes_read_as_in_memory() {
    let mut in_columns = 0;
    for seed in 0..24_u64 {
        let mut counter = seed << 32;
        let mut below = |limit: u64| {
            counter += 1;
            xxhash_rust::xxh3::xxh3_64(&counter.to_le_bytes()) % limit
        };
        let (engine, model, mut now) = (stepped(1 << 10), MemoryEngine::new(), 0);
        for version in 1..60 {
            let mut batch = std::collections::BTreeMap::new();
            let count = below(120) as i64;
            for (series, time) in
                (0..3).flat_map(|series| (now..now + count).map(move |it| (series, 2 * it)))
            {
                batch.extend([measurement(series, time, below(1_000))]);
            }
            now += count + 1;
            for _ in 0..below(seed % 12 + 1) / 2 {
                let (key, value) =
                    measurement(below(3) as u8, below(2 * now as u64) as i64, version);
                batch.insert(key, value.filter(|_| below(2) == 0));
            }
            let batch = Vec::from_iter(batch);
            model.write(version, &batch);
            engine.write(version, &batch);
            engine.set_oldest_reader(version.saturating_sub(9));
            // The later seeds mostly read the blocks of the memtable.
            if seed < 12 && below(3) > 0 || below(15) == 0 {
                engine.flush_all().unwrap();
            }
            // Unfinished compactions leave truncated tables.
            for _ in 0..below(6) {
                engine.compaction_step(60_000).unwrap();
            }

            let as_of = version - below(9.min(version));
            let (from, to) = (
                key(below(2) as u8, below(2 * now as u64) as i64),
                key(2, below(3 * now as u64) as i64),
            );
            let range = (Bound::Included(&from[..]), Bound::Excluded(&to[..]));
            let expected = collect(model.range(range.0, range.1, as_of));
            assert!(
                both_ends(&*engine, range.0, range.1, as_of, below(u64::MAX)) == expected,
                "seed {seed}"
            );
            let (found, rows) = by_pieces(&engine, from.clone(), &to, as_of);
            assert!(found == expected, "seed {seed}, version {version}");
            in_columns += rows;
            let mut lookup = engine.lookup(as_of).unwrap();
            for _ in 0..30 {
                let key = key(below(4) as u8, below(2 * now as u64) as i64);
                assert_eq!(lookup(&key).unwrap(), model.get(&key, as_of).unwrap());
                assert_eq!(
                    engine.get(&key, as_of).unwrap(),
                    model.get(&key, as_of).unwrap()
                );
            }
        }
    }
    assert!(in_columns > 100_000, "{in_columns}");
}

#[test]
fn a_regular_series_takes_under_two_bytes_for_each_measurement() {
    let engine = stepped(1 << 20);
    let rows = (0..4).flat_map(|series| {
        (0..5_000).map(move |time| measurement(series, time * 1_000, time as u64 * 7_919))
    });
    engine.write(1, &Vec::from_iter(rows));
    engine.flush_all().unwrap();
    assert!(
        engine.stats().disk_bytes < 2 * 20_000,
        "{:?}",
        engine.stats()
    );
    assert_eq!(by_pieces(&engine, key(0, 0), b"kind2", 1).1, 20_000);
}

#[test]
fn unflushed_measurements_are_encoded_once_and_again_after_a_late_arrival() {
    let engine = stepped(1 << 20);
    let write = |version, series: std::ops::Range<u8>, times: &[i64]| {
        let rows = series.flat_map(|it| {
            times
                .iter()
                .map(move |time| measurement(it, *time, version))
        });
        engine.write(version, &Vec::from_iter(rows));
    };
    // The rows, those among them in blocks, and whether the scan encoded any.
    let scan = |as_of| {
        let before = engine.memtable_bytes();
        let (found, in_columns) = by_pieces(&engine, key(0, 0), b"kind2", as_of);
        (found.len(), in_columns, engine.memtable_bytes() > before)
    };
    write(1, 0..3, &Vec::from_iter((0..200).map(|it| 2 * it)));
    assert_eq!(scan(1), (600, 600, true));
    assert_eq!(scan(1), (600, 600, false));
    write(2, 0..3, &[400]);
    assert_eq!(scan(2), (603, 600, false));
    write(3, 1..2, &[7]);
    assert_eq!(scan(3), (604, 602, true));
    assert_eq!(scan(2), (603, 400, false), "one block is too new");
    engine.write(4, &[(key(0, 10), None)]);
    assert_eq!(scan(4), (603, 597, true));
}

#[test]
fn a_full_memtable_gets_no_blocks() {
    let engine = stepped(1 << 20);
    let rows = (0..12_000).map(|time| measurement(0, time, 1));
    engine.write(1, &Vec::from_iter(rows));
    assert!(engine.wants_rotation());
    assert_eq!(by_pieces(&engine, key(0, 0), b"kind2", 1).1, 0);
}
