//! The running checksum: equal for equal logs, across restarts and snapshot transfers.

use std::collections::BTreeSet;

use bson::{RawDocumentBuf, doc};
use state_machine::internals::{decode_applied, encode_applied};
use state_machine::{Checksum, Command, Edition, Export, Namespace};
use storage_engine::{LsmEngine, Options, SortedEntries};

use super::host::{Host, insert, places, write};
use super::transfer::import_into;

fn create(name: &str) -> Command {
    Command::CreateCollection {
        namespace: Namespace::new("atlas", name),
        options: RawDocumentBuf::new(),
    }
}

/// A host whose checksum has started.
fn started() -> Host {
    let mut host = Host::new().clustered();
    host.apply_in(Edition::Fourth, &create("first"));
    host
}

fn insert_text(host: &mut Host, id: i32, text: &str) {
    let command = write(vec![insert(doc! { "_id": id, "text": text })]);
    host.apply_in(Edition::Third, &Command::Write(command));
}

fn checksum(host: &Host) -> Checksum {
    host.machine.reader().checksum().expect("it has started")
}

#[test]
fn the_checksum_starts_with_the_first_entry_of_format_7() {
    let mut host = Host::new();
    insert_text(&mut host, 1, "old");
    let applied = host.machine.applied();
    assert_eq!(applied.checksum, None);
    let record = encode_applied(&applied);
    assert_eq!(record[0], 1, "released versions read the record");
    assert_eq!(decode_applied(&record), Ok(applied));

    host.apply_in(Edition::Fourth, &create("first"));
    let first = checksum(&host);
    insert_text(&mut host, 2, "old formats count from now on");
    assert_ne!(checksum(&host), first);
}

#[test]
fn the_checksum_survives_rotation_replay_and_snapshot_transfer() {
    let (mut steady, mut restarted) = (started(), started());
    for id in 0..6 {
        insert_text(&mut steady, id, "text");
        insert_text(&mut restarted, id, "text");
        if id == 2 {
            restarted.rotate();
        }
    }
    let mut restarted = Host::on(restarted.durable_copy());
    for id in 3..6 {
        insert_text(&mut restarted, id, "text");
    }
    assert_eq!(checksum(&restarted), checksum(&steady));

    // The engine stores the checksum as of the last rotation; the snapshot must carry the current
    // one instead.
    let export = Export::new(restarted.snapshot()).expect("of the applied index");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let staging = directory.path().join("engine");
    let mut import = import_into(&staging, export.applied().index);
    for chunk in export {
        import.chunk(&chunk.expect("sound")).expect("sound");
    }
    import.finish().expect("a whole stream");
    let mut joined = Host::on(LsmEngine::open(&staging, Options::default()).expect("sound"));
    insert_text(&mut joined, 6, "text");
    insert_text(&mut steady, 6, "text");
    assert_eq!(checksum(&joined), checksum(&steady));
}

#[test]
fn a_divergent_write_changes_the_checksum_permanently() {
    let (mut left, mut right) = (started(), started());
    insert_text(&mut left, 1, "text");
    insert_text(&mut right, 1, "test");
    let drop = Command::DropCollection {
        namespace: places(),
    };
    for command in [drop, Command::Reclaim { limit: 100 }] {
        assert_ne!(checksum(&left), checksum(&right));
        left.apply(&command);
        right.apply(&command);
    }
    assert_eq!(left.contents(), right.contents());
    assert_ne!(checksum(&left), checksum(&right));
}

#[test]
fn a_write_that_fails_on_only_one_member_makes_its_checksum_differ() {
    let (mut sound, mut altered) = (started(), started());
    let collection = altered.snapshot().collection(&places()).map(|it| it.id);
    let key = state_machine::keyspace::document_key(collection.expect("created"), 1.into());
    let stray = bson::rawdoc! { "_id": 1 }.into_bytes();
    let index = altered.machine.applied().index;
    altered.engine.write(index, &[(key, Some(stray))]);
    altered.rotate();
    let mut altered = Host::on(altered.durable_copy());
    assert_eq!(checksum(&altered), checksum(&sound));

    let before = altered.documents();
    insert_text(&mut sound, 1, "text");
    insert_text(&mut altered, 1, "text");
    assert_eq!(altered.documents(), before, "a duplicate key");
    assert_ne!(checksum(&altered), checksum(&sound));
}

#[test]
fn the_checksum_covers_key_boundaries_deletions_and_the_log_index() {
    let put = |key: &str, value: &str| (key.into(), Some(value.into()));
    let delete = |key: &str| (key.into(), None);
    let batches = [
        vec![],
        vec![put("ab", "c")],
        vec![put("a", "bc")],
        vec![put("a", "")],
        vec![put("a", "b")],
        vec![delete("a")],
        vec![delete("a"), delete("b")],
    ];
    let none = &SortedEntries::default();
    let sums = batches
        .iter()
        .flat_map(|batch| [1, 2].map(|index| Checksum::default().after(index, batch, none).0));
    assert_eq!(sums.collect::<BTreeSet<_>>().len(), 2 * batches.len());
}

/// The algorithm must not change, because members of different releases compare their checksums.
#[test]
fn the_algorithm_is_frozen() {
    let batch = [(vec![3, 1], Some(vec![7; 1_000])), (vec![4, 1], None)];
    let sum = Checksum(5).after(9, &batch, &SortedEntries::default());
    assert_eq!(sum.to_string(), "76364c144e7a23e3");
}

#[test]
fn the_entries_of_a_build_step_count_like_other_writes() {
    let all = [1, 2, 3, 4].map(|key| (vec![key], Some(vec![key; 2])));
    let built = [(&[2][..], &[2, 2][..]), (&[3], &[3, 3])];
    let others = [all[0].clone(), all[3].clone()];
    assert_eq!(
        Checksum(5).after(9, &others, &built.into_iter().collect()),
        Checksum(5).after(9, &all, &SortedEntries::default())
    );
}
