use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;

type Model = BTreeMap<(Vec<u8>, Reverse<Version>), Option<Vec<u8>>>;

/// Keys that often repeat, with more distinct prefixes (kinds) than the memtable has search
/// fingers.
fn any_key() -> impl Strategy<Value = Vec<u8>> {
    let rest = prop::collection::vec(0..3_u8, 0..4);
    (0..20_u8, rest).prop_map(|(kind, rest)| [&[1, 0, 0, 0, kind][..], &rest].concat())
}

fn keys(memtable: &Memtable, first: Option<Position>, direction: Direction) -> Vec<&[u8]> {
    let positions = std::iter::successors(first, |at| memtable.step(*at, direction));
    positions.map(|at| memtable.key(at)).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn reads_equal_an_ordered_map(
        writes in prop::collection::vec((any_key(), any::<Option<u8>>(), 0..2_u64), 0..500),
        probes in prop::collection::vec((any_key(), 0..260_u64), 20),
        // The smaller size overflows the hash index.
        bytes in prop_oneof![Just(1_u64 << 10), Just(1 << 20)],
    ) {
        let (memtable, mut model, mut version) = (Memtable::new(1, bytes), Model::new(), 1);
        for (key, value, increment) in writes {
            version += increment;
            let value = value.map(|byte| vec![byte]);
            memtable.insert(version, [(&key[..], value.as_deref())]);
            model.insert((key, Reverse(version)), value);
        }
        let entries = memtable.iter().flat_map(|(key, entries)| {
            entries.map(|it| ((key.to_vec(), Reverse(it.version)), it.value.as_deref().map(Vec::from)))
        });
        prop_assert_eq!(entries.collect::<Vec<_>>(), Vec::from_iter(model.clone()));
        let all: BTreeSet<&[u8]> = model.keys().map(|(key, _)| &key[..]).collect();
        for (key, as_of) in &probes {
            let mut versions = model.iter().filter(|((other, _), _)| other == key);
            let expected = versions.find(|((_, version), _)| version.0 <= *as_of);
            let found = memtable.get(key, hash(key), *as_of);
            prop_assert_eq!(
                found.map(|it| (it.version, it.value.as_deref())),
                expected.map(|((_, version), value)| (version.0, value.as_deref()))
            );
            let (mut below, above): (Vec<&[u8]>, _) = all.iter().partition(|it| **it < &key[..]);
            below.reverse();
            prop_assert_eq!(keys(&memtable, memtable.seek(key), Direction::Forward), above);
            let before = memtable.seek_before(Some(key));
            prop_assert_eq!(keys(&memtable, before, Direction::Backward), below);
        }
    }
}

#[test]
fn every_version_of_a_key_is_a_few_jumps_from_the_newest() {
    const VERSIONS: Version = 5_000;
    let memtable = Memtable::new(1, 1 << 20);
    for version in 1..=VERSIONS {
        memtable.insert(version, [(&b"hot"[..], None)]);
    }
    let at = memtable.seek(b"hot").unwrap();
    for as_of in 0..=VERSIONS {
        let (found, has_newer) = memtable.visible(at, as_of);
        assert_eq!(found.map_or(0, |entry| entry.version), as_of);
        assert_eq!(has_newer, as_of < VERSIONS);
    }
    for number in 1..VERSIONS as u32 {
        let newest = memtable.overwrite_at(number);
        let jumps = std::iter::successors(newest, |it| memtable.overwrite_at(it.jump));
        assert!(jumps.count() <= 1 + VERSIONS.ilog2() as usize);
    }
}

#[test]
fn the_filter_rules_out_most_absent_keys() {
    const ENTRIES: u64 = 20_000;
    let memtable = Memtable::new(1, ENTRIES * 100);
    for number in 0..ENTRIES {
        memtable.insert(1, [(&number.to_be_bytes()[..], None)]);
    }
    let passes = |number: &u64| {
        let (bucket, bits) = memtable.bucket(hash(&number.to_be_bytes()));
        bucket.load(Relaxed) & bits == bits
    };
    let wrong = (ENTRIES..2 * ENTRIES).filter(passes).count();
    assert!(wrong < ENTRIES as usize / 20, "{wrong}");
}
