use std::ops::Range;

use super::*;

fn key(number: u64) -> [u8; 8] {
    number.to_be_bytes()
}

/// Simulates a scan over keys that were each deleted at the version equal to their number.
fn walk(known: &DeadRanges, keys: Range<u64>) {
    let record = |trail: Trail| {
        if trail.is_worth_recording() {
            known.add(trail, Direction::Forward, 0, std::iter::empty());
        }
    };
    let (mut trail, mut number) = (Trail::default(), keys.start);
    while number < keys.end {
        if trail.pass(&key(number), number)
            && let Some(jump) = known.jump(&key(number), Direction::Forward, keys.end)
        {
            number = number_of(&jump);
            record(trail.jump(jump));
        }
        number += 1;
    }
    record(trail);
}

fn number_of(jump: &Jump) -> u64 {
    u64::from_be_bytes(jump.to[..].try_into().unwrap())
}

fn reach(known: &DeadRanges, from: u64, as_of: Version) -> u64 {
    let jump = known.jump(&key(from), Direction::Forward, as_of);
    jump.as_ref().map_or(from, number_of)
}

#[test]
fn a_growing_dead_range_stays_a_short_chain_that_old_snapshots_can_use() {
    const END: u64 = 50_000;
    let known = DeadRanges::default();
    (0..=END).step_by(10).for_each(|end| walk(&known, 0..end));
    assert!(known.list.read().ranges.len() <= 30);
    for age in [0, 100, 1_000, 10_000] {
        let as_of = END - age;
        let reached = reach(&known, 5, as_of);
        assert!(
            reached <= as_of && as_of - reached <= age + 50,
            "{age}: {reached}"
        );
    }
}

#[test]
fn adjacent_puts_split_a_range_only_once() {
    let known = DeadRanges::default();
    walk(&known, 0..10_000);
    for number in 5_000..5_050 {
        known.cut([&key(number)[..]].into_iter());
    }
    assert_eq!(known.list.read().ranges.len(), 2);
    assert!((3_900..5_000).contains(&reach(&known, 5, Version::MAX)));
    assert_eq!(reach(&known, 6_200, Version::MAX), 9_999);
}

#[test]
fn many_short_ranges_do_not_evict_a_long_one() {
    let known = DeadRanges::default();
    walk(&known, 0..10_000);
    for start in (20_000..200_000).step_by(100) {
        walk(&known, start..start + 40);
    }
    assert_eq!(known.list.read().ranges.len(), RANGES_MAX);
    assert_eq!(reach(&known, 5, Version::MAX), 9_999);
}
