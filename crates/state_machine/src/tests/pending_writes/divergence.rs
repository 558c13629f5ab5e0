//! A leader and a follower whose stored data differs.

use super::*;
use crate::{ComparedSlice, keyspace};

fn member() -> Leader {
    Leader::with([1, 2, 3].map(|id| doc! {"_id": id, "n": 0, "text": "a"}))
}

/// Replaces the value of the `position`th key of a key space, without a trace in the checksum.
fn alter(host: &Host, space: u8, position: usize, value: Option<Vec<u8>>) {
    use std::ops::Bound::{Included, Unbounded};
    let index = host.machine.applied().index;
    let entry = (host.engine.range(Included(&[space]), Unbounded, index)).nth(position);
    let (key, _) = entry.expect("it exists").expect("no fault");
    host.engine.write(index, &[(key.to_vec(), value)]);
}

fn apply_at(level: u32, host: &mut Host, command: &Command) -> Reply {
    let index = host.machine.applied().index + 1;
    let bytes = command.encode_for(level).expect("the level has it");
    host.machine.apply(index, 1, &bytes).expect("no fault")
}

fn propose_all(leader: &Leader, command: &WriteCommand) -> Proposed {
    let mut writer = leader.pending.writer();
    let evaluated = ready(leader.evaluate(&mut writer, command, None));
    let proposed = leader.submit(&mut writer, evaluated, None);
    proposed.expect("it is current")
}

/// Increments of all three documents: as a bulk, and as one statement on the versions of a search.
fn increments(host: &Host) -> [WriteCommand; 2] {
    let ids = vec![1.into(), 2.into(), 3.into()];
    let mut all = update(doc! {}, doc! {"$inc": {"n": 1}}, ids);
    if let Operation::Update { multi, .. } = &mut all {
        *multi = true;
    }
    let mut searched = write(vec![all]);
    let documents = host.documents().into_iter();
    searched.terms.searched = documents.map(|it| raw(it).as_bytes().into()).collect();
    searched.terms.searched_at = Some(host.machine.applied().index);
    [write((1..=3).map(increment).collect()), searched]
}

fn counts(host: &Host) -> Vec<i32> {
    let documents = host.documents().into_iter();
    documents.flat_map(|it| it.get_i32("n")).collect()
}

#[test]
fn a_difference_in_one_document_costs_no_write_to_another() {
    // Level 9 must apply as its release does, which ends the entry.
    let cases = [
        (10, 0, [3, 0, 3]),
        (10, 1, [3, 0, 3]),
        (9, 0, [0, 0, 0]),
        (9, 1, [3, 0, 0]),
    ];
    for (level, form, expected) in cases {
        let (mut leader, mut follower) = (member(), member().host);
        let wrong = raw(doc! {"_id": 2, "n": 0, "text": "b"}).into_bytes();
        alter(&leader.host, keyspace::DOCUMENTS, 1, Some(wrong));
        // The later entries are computed from pending versions.
        let command = &increments(&leader.host)[form];
        for proposed in [(); 3].map(|()| propose_all(&leader, command)) {
            assert!(!apply_at(level, &mut leader.host, &proposed.results).shows_divergence());
            apply_at(level, &mut follower, &proposed.results);
        }
        assert_eq!(counts(&leader.host), [3, 3, 3]);
        assert_eq!(counts(&follower), expected, "level {level}, form {form}");
        assert_ne!(follower.machine.checksum(), leader.host.machine.checksum());
    }
}

#[test]
fn a_document_that_has_changed_since_it_was_read_is_no_difference() {
    for (form, expected) in [(0, [0, 1, 0]), (1, [1, 1, 0])] {
        let mut leader = member();
        let proposed = propose_all(&leader, &increments(&leader.host)[form]);
        leader.host.one(increment(2));
        assert!(!apply_at(10, &mut leader.host, &proposed.results).shows_divergence());
        assert_eq!(counts(&leader.host), expected);
    }
}

#[test]
fn the_retry_of_a_skipped_write_is_executed() {
    let (leader, mut follower) = (member(), member().host);
    let wrong = raw(doc! {"_id": 2, "n": 5}).into_bytes();
    alter(&leader.host, keyspace::DOCUMENTS, 1, Some(wrong));
    let command = under_session(write((1..=3).map(increment).collect()), 1);
    apply_at(10, &mut follower, &propose_all(&leader, &command).results);
    follower.write(command);
    assert_eq!(counts(&follower), [1, 1, 1]);
}

fn compare_all(host: &mut Host) -> Vec<ComparedSlice> {
    let (mut slices, mut next) = (Vec::new(), Some(Vec::new()));
    while let Some(from) = next {
        let Reply::DataCompared(slice) = host.apply(&Command::CompareData { from }) else {
            panic!("a comparison cannot fail");
        };
        next = slice.next.clone();
        slices.push(slice);
    }
    slices
}

#[test]
fn a_comparison_finds_a_difference_in_any_document_or_index_entry() {
    let document = |id| doc! {"_id": id, "u": id, "text": "x".repeat(150_000)};
    let checksum_after = |change: &dyn Fn(&mut Host)| {
        let mut host = Leader::with((0..4).map(document)).host;
        change(&mut host);
        assert!(compare_all(&mut host).len() > 1);
        host.machine.checksum()
    };
    let sound = checksum_after(&|_| {});
    assert_eq!(checksum_after(&|host| host.rotate()), sound);
    // Four documents, and their entries in two indexes.
    for position in 0..12 {
        for value in [None, Some(vec![1])] {
            let change = |it: &mut Host| alter(it, keyspace::DOCUMENTS, position, value.clone());
            assert_ne!(checksum_after(&change), sound, "key {position}");
        }
    }
}

/// Members of different releases compare the result.
#[test]
fn the_comparison_is_frozen() {
    let slices = compare_all(&mut member().host);
    assert_eq!(
        (slices[0].hash, slices[0].bytes),
        (4_870_719_590_324_306_560, 13_385)
    );
}
