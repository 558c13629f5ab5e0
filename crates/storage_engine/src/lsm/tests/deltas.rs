//! Old versions of large values, stored as deltas.

use platform::SimulatedDisk;

use super::space::{long_noise, settle, stepped};
use super::*;

#[test]
fn every_version_of_a_hot_value_stays_readable_in_little_space() {
    const BYTES: usize = 100 << 10;
    // A counter, a string of varying length before the body, and a growing array after it.
    let body = long_noise(1, BYTES);
    let value = |version: u64| {
        let (name, array) = (
            vec![b'n'; version as usize % 50],
            vec![7; version as usize * 9],
        );
        [&version.to_le_bytes()[..], &name, &body, &array, &[0]].concat()
    };
    let disk = SimulatedDisk::new(0);
    let engine = stepped(&disk, 1 << 20);
    engine.allow_deltas();
    for version in 1..=400 {
        put(&*engine, version, b"hot", &value(version));
        if engine.wants_rotation() {
            settle(&engine);
        }
    }
    settle(&engine);
    assert!(engine.stats().flushed_bytes < 50 * BYTES as u64);
    drop(engine);
    // A compaction after a restart does not expand the deltas.
    let engine = stepped(&disk, 1 << 20);
    engine.compact_all().unwrap();
    assert!(
        disk.used_bytes() < 3 * BYTES as u64,
        "{}",
        disk.used_bytes()
    );
    for version in 1..=400 {
        assert!(engine.get(b"hot", version).unwrap().unwrap() == value(version));
    }
    engine.set_oldest_reader(400);
    engine.compact_all().unwrap();
    assert!(!engine.stats().has_deltas);
}

#[test]
fn format_5_is_written_only_once_it_is_allowed() {
    let disk = SimulatedDisk::new(0);
    let engine = stepped(&disk, 1 << 20);
    let manifest_version = || manifest::encode(&engine.shared.lists.current(), 0)[8];
    (1..=2).for_each(|version| put(&*engine, version, b"hot", &long_noise(1, 5_000)));
    settle(&engine);
    engine.compact_all().unwrap();
    assert_eq!(manifest_version(), 4);
    engine.allow_deltas();
    engine.compact_all().unwrap();
    assert_eq!(manifest_version(), 5);
}

/// An offset, and the numbers of bytes that are removed and inserted there.
fn splice() -> impl Strategy<Value = (usize, usize, usize)> {
    let length = || prop_oneof![8 => 0..20_usize, 1 => 0..5_000_usize];
    (0..12_000_usize, length(), length())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, ..ProptestConfig::default() })]

    #[test]
    fn edited_values_equal_the_model_at_every_readable_version(
        is_repetitive in any::<bool>(),
        steps in prop::collection::vec((0..2_usize, prop::collection::vec(splice(), 0..4), 0..20_u8), 1..60)
    ) {
        let (engine, model) = (stepped(&SimulatedDisk::new(0), 64 << 10), MemoryEngine::new());
        engine.allow_deltas();
        let first = if is_repetitive { b"abc".repeat(3_000) } else { long_noise(0, 9_000) };
        let (mut values, mut readers) = ([first.clone(), first], Readers::default());
        for (version, (number, splices, action)) in (1..).zip(&steps) {
            let value = &mut values[*number];
            for &(at, removed, inserted) in splices {
                let range = at.min(value.len())..(at + removed).min(value.len());
                value.splice(range, long_noise(version, inserted));
            }
            let batch = [(vec![1, *number as u8], (*action > 0).then(|| value.clone()))];
            engine.write(version, &batch);
            model.write(version, &batch);
            match action {
                1..5 => settle(&engine),
                5..7 => engine.compact_all().unwrap(),
                7 => {
                    readers = Readers::new(version, (1..version).step_by(3));
                    engine.set_readers(readers.clone());
                }
                _ => {}
            }
        }
        settle(&engine);
        for as_of in (1..=steps.len() as u64).filter(|it| readers.contains(*it)) {
            for pattern in [0, u64::MAX] {
                let found = both_ends(&*engine, Bound::Unbounded, Bound::Unbounded, as_of, pattern);
                prop_assert!(found == all(&model, as_of), "as of {as_of}");
            }
        }
    }
}
