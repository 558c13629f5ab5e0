//! A leader and a follower whose stored data differs.

use state_machine::{ComparedSlice, ComparisonScope, keyspace, plan_comparison};
use storage_engine::{LsmEngine, Options};

use super::*;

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

/// Increments all three documents: in form 0 as a bulk, and in form 1 as one statement on the
/// versions of a search.
fn propose_increments(leader: &Leader, form: usize) -> Proposed {
    if form == 0 {
        return propose_all(leader, &write((1..=3).map(increment).collect()));
    }
    let ids = vec![1.into(), 2.into(), 3.into()];
    let mut all = update(doc! {}, doc! {"$inc": {"n": 1}}, ids);
    if let Operation::Update { multi, .. } = &mut all {
        *multi = true;
    }
    let (mut writer, searched) = (leader.pending.writer(), Searched::all(&leader.host));
    let evaluated = ready(leader.evaluate_searched(&mut writer, &write(vec![all]), &searched));
    let proposed = leader.submit(&mut writer, evaluated, None);
    proposed.expect("it is current")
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
        for proposed in [(); 3].map(|()| propose_increments(&leader, form)) {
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
        let proposed = propose_increments(&leader, form);
        leader.host.one(increment(2));
        assert!(!apply_at(10, &mut leader.host, &proposed.results).shows_divergence());
        assert_eq!(counts(&leader.host), expected);
    }
}

#[test]
fn followers_agree_whether_or_not_they_have_restarted() {
    let (leader, mut steady, mut restarted) = (member(), member().host, member().host);
    let wrong = raw(doc! {"_id": 2, "n": 5}).into_bytes();
    alter(&leader.host, keyspace::DOCUMENTS, 1, Some(wrong));
    for proposed in [(); 2].map(|()| propose_increments(&leader, 0)) {
        for host in [&mut steady, &mut restarted] {
            let applied = host.machine.applied().index;
            host.machine.apply_noop(applied + 1, 1);
        }
        restarted.rotate();
        restarted = Host::on(restarted.engine.clone());
        for host in [&mut steady, &mut restarted] {
            apply_at(10, host, &proposed.results);
        }
    }
    assert_eq!(counts(&restarted), [2, 0, 2]);
    assert_eq!(restarted.machine.checksum(), steady.machine.checksum());
    assert_eq!(
        restarted.machine.diverged_term().expect("no fault"),
        Some(1)
    );
}

#[test]
fn a_change_that_arrives_in_a_bulk_load_is_no_difference() {
    use std::ops::Bound::Unbounded;
    use storage_engine::{BulkLoader, TableFormat};
    let mut leader = member();
    let proposed = propose_increments(&leader, 0);
    leader.host.one(increment(2));
    leader.host.rotate();
    let (directory, index) = (
        tempfile::tempdir().expect("writable"),
        leader.host.machine.applied().index,
    );
    let mut loader = BulkLoader::create(directory.path(), TableFormat::Current).expect("empty");
    for (key, value) in leader
        .host
        .engine
        .range(Unbounded, Unbounded, index)
        .flatten()
    {
        loader.add(&key, &value).expect("no fault");
    }
    loader.finish(index).expect("no fault");
    let mut copy = Host::on(LsmEngine::open(directory.path(), Options::default()).expect("opens"));
    assert!(!apply_at(10, &mut copy, &proposed.results).shows_divergence());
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
    compare_beside(host, |_, _| {})
}

/// Runs a pass, and calls `write` with the number of each slice after it.
fn compare_beside(host: &mut Host, write: impl Fn(&mut Host, i32)) -> Vec<ComparedSlice> {
    let scope = ComparisonScope::current(&host.machine.reader());
    let (mut slices, mut next) = (Vec::new(), Some(Vec::new()));
    while let Some(from) = next {
        let command = plan_comparison(&host.machine.reader(), scope, from).expect("no fault");
        let Reply::DataCompared(slice) = host.apply(&command) else {
            panic!("a comparison cannot fail");
        };
        next = slice.next.clone();
        slices.push(slice);
        assert!(slices.len() < 20, "the pass does not end");
        write(host, slices.len() as i32);
    }
    slices
}

#[test]
fn a_comparison_gets_past_many_indexes_without_entries() {
    let mut host = member().host;
    for number in 0..200 {
        let namespace = state_machine::Namespace::new("clustered", format!("c{number}"));
        let options = raw(doc! {});
        let create = Command::CreateCollection { namespace, options };
        host.apply_in(Edition::Second, &create);
    }
    let sound = compare_all(&mut host);
    alter(&host, keyspace::INDEX_ENTRIES, 0, None);
    assert_ne!(compare_all(&mut host), sound);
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

#[test]
fn a_pass_ends_beside_faster_inserts_and_compares_all_older_documents() {
    let insert_at = |host: &mut Host, id: i32| {
        host.one(insert(doc! {"_id": id, "text": "x".repeat(140_000)}));
    };
    // The collection grows in the middle or at its end.
    for first_new_id in [2_000, 9_000] {
        let hashes = |altered: Option<usize>| {
            let directory = tempfile::tempdir().expect("writable");
            let engine = LsmEngine::open(directory.path(), Options::default());
            let mut host = Host::on(engine.expect("opens"));
            let options = bson::rawdoc! {"clusteredIndex": {"v": 2, "key": {"_id": 1}, "name": "_id_", "unique": true}};
            host.apply(&Command::CreateCollection {
                namespace: places(),
                options,
            });
            (0..5).for_each(|id| insert_at(&mut host, id * 1_000));
            if let Some(position) = altered {
                alter(&host, keyspace::DOCUMENTS, position, Some(vec![1; 140_000]));
            }
            let slices = compare_beside(&mut host, |host, slice| {
                (0..3).for_each(|id| insert_at(host, first_new_id + 3 * slice + id));
            });
            Vec::from_iter(slices.iter().map(|slice| slice.hash))
        };
        let sound = hashes(None);
        assert_eq!(hashes(None), sound);
        for position in 2..5 {
            assert_ne!(hashes(Some(position)), sound, "{first_new_id} {position}");
        }
    }
}

#[test]
fn a_pass_ends_although_collections_are_created_faster() {
    let create = |host: &mut Host, round: i32| {
        for number in 0..70 {
            host.apply(&Command::CreateCollection {
                namespace: state_machine::Namespace::new(
                    "test",
                    format!("c{round}_{number}").as_str(),
                ),
                options: bson::rawdoc! {},
            });
        }
    };
    let mut host = Host::new();
    create(&mut host, 0);
    let slices = compare_beside(&mut host, create);
    assert!((2..=5).contains(&slices.len()), "{slices:?}");
}

#[test]
fn tombstones_end_a_slice_and_hide_no_document() {
    let directory = tempfile::tempdir().expect("writable");
    let mut host = Host::on(LsmEngine::open(directory.path(), Options::default()).expect("opens"));
    host.one(insert(doc! {"_id": 1}));
    let id = host.snapshot().collection(&places()).expect("created").id;
    let live_bytes = compare_all(&mut host)[0].bytes;
    let value = |record: u64| record.is_multiple_of(1_000).then(Vec::new);
    let batch: Vec<_> = (100..=10_000)
        .map(|record| (keyspace::record_key(id, record), value(record)))
        .collect();
    host.engine.write(host.machine.applied().index, &batch);
    let slices = compare_all(&mut host);
    assert_eq!(slices.len(), 3);
    // Ten keys more, and the overhead of the range in two more slices.
    let bytes: u64 = slices.iter().map(|it| it.bytes).sum();
    assert_eq!(bytes - live_bytes, 10 * 141 + 2 * 4_106);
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
