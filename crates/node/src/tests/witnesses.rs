//! In-process clusters of two data members and a witness.

use std::path::Path;
use std::sync::Arc;

use consensus::{MembershipChange, NodeId};
use platform::{OsClock, SimulatedDisk};
use state_machine::FEATURE_LEVEL_WITNESS;
use tempfile::TempDir;

use super::*;
use crate::events::Event;
use crate::{Invitation, MembershipOutcome, Platform, StartMode, WitnessStatus};

const SEGMENT_BYTES: u64 = 32 << 10;
const TEXT_BYTES: usize = 8 << 10;
const WITNESS: NodeId = NodeId(3);

/// The settings of members 1 and 2, which have data, and of the witness. Member 1 leads. The data
/// members keep next to no log for each other.
pub(super) fn layout() -> (TempDir, [NodeConfig; 3]) {
    let root = tempfile::tempdir().expect("temporary directory");
    let mut configs = ["1", "2", "3"].map(|name| config(&root.path().join(name), &[]));
    let peers = [0, 1].map(|at| configs[at].peer_listen.clone());
    for config in &mut configs {
        config.join = peers.to_vec();
        config.log_segment_bytes = SEGMENT_BYTES;
        config.memtable_bytes = SEGMENT_BYTES;
        config.log_retained_entries = Some(1);
        config.health_checks = false;
    }
    configs[0].priority = 2;
    configs[2].witness = true;
    crate::bootstrap(&OsDisk, &OsEntropy, &configs[0]).expect("an empty directory");
    (root, configs)
}

pub(super) fn await_that(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !condition() {
        assert!(Instant::now() < deadline, "never: {what}");
        std::thread::yield_now();
    }
}

pub(super) fn start_voter(config: &NodeConfig) -> Node {
    await_vote(start(config.clone()).expect("starts"))
}

fn await_vote(node: Node) -> Node {
    let votes = |it: &crate::NodeStatus| it.settled && it.membership.is_voter(it.id);
    assert!(node.wait_until(PATIENCE, votes), "{}", describe(&node));
    node
}

/// Stops a member without a leadership transfer.
fn kill(node: &Node) {
    let end = Event::End(ExitReason::Stopped);
    node.parts().inboxes.core.push(end);
    assert_eq!(node.wait(), ExitReason::Stopped);
}

pub(super) fn fill(leader: &Node, ids: std::ops::Range<i32>) -> u64 {
    let indexes = ids.map(|id| write_text(std::slice::from_ref(leader), id, TEXT_BYTES));
    indexes.max().expect("at least one")
}

fn log_start(node: &Node) -> u64 {
    node.parts().log.start(crate::GROUP.0).index
}

fn report(node: &Node) -> WitnessStatus {
    node.witnesses().remove(&WITNESS).unwrap_or_default()
}

fn ask<T: Send + 'static>(request: impl FnOnce(Box<dyn FnOnce(T) + Send>)) -> T {
    let (sender, receiver) = crossbeam_channel::bounded(1);
    request(Box::new(move |it| drop(sender.send(it))));
    receiver.recv_timeout(PATIENCE).expect("answered")
}

fn refusal(config: NodeConfig) -> String {
    let started = start(config).map(|node| node.stop());
    started.expect_err("it must not start").to_string()
}

#[test]
fn a_far_behind_member_recovers_every_write_from_a_restarted_witness() {
    let (_root, mut configs) = layout();
    // The restarted witness must index most of its log in the background.
    configs[2].log_bytes_read_at_start = SEGMENT_BYTES;
    let [first, second, witness] = configs.each_ref().map(start_voter);
    let shared = fill(&first, 0..5);
    await_applied(&second, shared);
    kill(&second);
    let behind = second.indices().last;
    fill(&first, 5..40);
    kill(&witness);
    let witness = start_voter(&configs[2]);
    let last = fill(&first, 40..60);
    await_that("the leader truncates", || log_start(&first) > behind);
    await_that("a report", || report(&first).held_entries >= 55);
    assert_eq!(report(&first).held_for, [NodeId(2)]);
    assert!(report(&first).held_bytes > 0);
    assert!(report(&first).time_left().is_some());
    assert!(log_start(&witness) <= behind);

    kill(&first);
    std::fs::remove_dir_all(&configs[0].data_dir).expect("removable");
    let second = start_voter(&configs[1]);
    fill(&second, 60..61);
    assert_eq!(count(&second), 61);
    assert_eq!((count(&witness), witness.transfers().sent_bytes), (0, 0));

    // The emptied machine replaces its former self, and the witness releases the log.
    configs[0].priority = 1;
    let first = start_voter(&configs[0]);
    assert_eq!(first.status().id, NodeId(4));
    let newest = fill(&second, 61..70);
    assert_eq!(hash_at(&first, newest), hash_at(&second, newest));
    await_that("the witness truncates", || log_start(&witness) > last);
    [first, second, witness].iter().for_each(kill);
}

#[test]
fn a_new_emptied_or_corrupt_witness_joins_by_a_reset_and_gets_no_data() {
    let (_root, configs) = layout();
    let [first, second] = [&configs[0], &configs[1]].map(start_voter);
    divergence::create_collection(std::slice::from_ref(&first));
    fill(&first, 0..20);
    await_that("the leader truncates", || log_start(&first) > 10);
    let witness = start_voter(&configs[2]);
    assert!(log_start(&witness) > 10 && witness.is_witness());

    // It counts for commits, but neither as a copy nor for a checksum.
    let index = fill(&first, 20..21);
    await_applied(&witness, index);
    assert!(ask(|done| witness.read_index(done)).is_err());
    let applied_by = |known| ask(|done| first.applied_by(index, known, done));
    await_that("member 2 applies", || !applied_by(0).is_empty());
    assert_eq!(applied_by(1), [NodeId(2)].into());
    await_that("verified", || ask(|done| first.verify(index, done)));

    kill(&witness);
    std::fs::remove_dir_all(&configs[2].data_dir).expect("removable");
    let as_data_member = NodeConfig {
        witness: false,
        ..configs[2].clone()
    };
    assert!(refusal(as_data_member).contains("member 3, which is a witness"));
    let witness = start_voter(&configs[2]);
    assert_eq!(witness.status().id, NodeId(4));

    // A data member would drop these corrupt segments, because it has applied their entries.
    kill(&second);
    let index = fill(&first, 21..50);
    assert!(!ask(|done| first.verify(index, done)));
    kill(&witness);
    corrupt_an_old_segment(&configs[2].data_dir);
    let second = start_voter(&configs[1]);
    let witness = start_voter(&configs[2]);
    assert_eq!(witness.status().id, NodeId(5));
    assert!(witness.status().is_witness(NodeId(5)));
    assert_eq!(
        (count(&witness), witness.transfers().received_bytes),
        (0, 0)
    );
    [first, second, witness].iter().for_each(kill);
}

fn corrupt_an_old_segment(data_dir: &Path) {
    let files = std::fs::read_dir(data_dir.join("wal")).expect("a directory");
    let files = files.map(|file| file.expect("listed").path());
    let mut segments: Vec<_> = files
        .filter(|it| it.extension() == Some("wal".as_ref()))
        .collect();
    segments.sort();
    let mut bytes = std::fs::read(&segments[2]).expect("readable");
    bytes[200] ^= 1;
    std::fs::write(&segments[2], bytes).expect("writable");
}

#[test]
fn a_full_witness_stops_writes_until_the_absent_member_is_removed() {
    const CAPACITY_BYTES: u64 = 4 << 20;
    let (_root, configs) = layout();
    let [first, second] = [&configs[0], &configs[1]].map(start_voter);
    // The storage engine still uses the real directory.
    let disk = SimulatedDisk::new(1);
    let platform = Platform {
        disk: disk.clone(),
        clock: OsClock::new(),
        entropy: Arc::new(OsEntropy),
    };
    let witness = await_vote(Node::start(configs[2].clone(), platform).expect("joins"));
    // A new witness would refuse so small a disk.
    disk.limit_capacity(Some(CAPACITY_BYTES));
    kill(&second);
    let mut ids = 0..1_000;
    let what = loop {
        let id = ids.next().expect("the disk holds fewer");
        let outcome = loop {
            match propose(&first, insert_text(id, 4 * TEXT_BYTES)) {
                ProposeOutcome::Applied { .. } => break None,
                ProposeOutcome::DiskFull { what } => break Some(what),
                _ => std::thread::yield_now(),
            }
        };
        if let Some(what) = outcome {
            break what;
        }
    };
    for part in ["witness (member 3)", "cstore member remove 2", "grow"] {
        assert!(what.contains(part), "{what}");
    }
    assert!(disk.used_bytes() > CAPACITY_BYTES / 2 && report(&witness).is_full);
    assert!(witness.status().disk_full.is_some());
    assert!(ask(|done| first.read_index(done)).is_ok());

    let removal = MembershipChange::Remove(NodeId(2));
    let removed = ask(|done| first.change_membership(removal, done));
    assert!(matches!(removed, MembershipOutcome::Applied { .. }));
    fill(&first, 1_000..1_005);
    await_that("space is freed", || disk.used_bytes() < CAPACITY_BYTES / 8);
    [first, witness].iter().for_each(kill);
}

#[test]
fn a_directory_keeps_its_role_and_a_witness_needs_a_cluster_at_level_11() {
    let (_root, mut configs) = layout();
    let alone = NodeConfig {
        join: Vec::new(),
        ..configs[2].clone()
    };
    assert!(refusal(alone).contains("cannot initialize a cluster"));
    configs[0].feature_level = FEATURE_LEVEL_WITNESS - 1;
    let first = start_voter(&configs[0]);
    let text = refusal(configs[2].clone());
    assert!(
        text.contains("a witness requires feature level 11"),
        "{text}"
    );
    kill(&first);

    configs[0].feature_level = FEATURE_LEVEL_WITNESS;
    let first = start_voter(&configs[0]);
    assert!(first.wait_until(PATIENCE, |it| it.feature_level == FEATURE_LEVEL_WITNESS));
    let witness = start_voter(&configs[2]);
    fill(&first, 0..1);
    [first, witness].iter().for_each(kill);
    for (at, says) in [
        (0, "start it without --witness"),
        (2, "start it with --witness"),
    ] {
        let flipped = NodeConfig {
            witness: !configs[at].witness,
            ..configs[at].clone()
        };
        assert!(refusal(flipped).contains(says));
    }
    let identity = Identity::read(&OsDisk, &configs[2].data_dir).expect("intact");
    let identity = identity.expect("a member");
    assert!(
        identity
            .check_floor(Path::new(""), FEATURE_LEVEL_WITNESS - 1)
            .is_err()
    );
    let nodes = [&configs[0], &configs[2]].map(start_voter);
    fill(&nodes[0], 1..2);
    assert_eq!(count(&nodes[0]), 2);
    nodes.iter().for_each(kill);
}

#[test]
fn an_invitation_makes_a_witness_without_the_flag() {
    let directory = tempfile::tempdir().expect("temporary directory");
    let config = NodeConfig {
        start_mode: StartMode::ReplicaSet,
        ..config(directory.path(), &[])
    };
    let is_witness = || crate::is_witness_directory(&OsDisk, directory.path()).expect("readable");
    kill(&start(config.clone()).expect("a new directory"));
    assert!(!is_witness());
    let invitation = Invitation {
        cluster_id: [7; 16],
        node_id: WITNESS,
        directory: [8; 16],
        witness: true,
    };
    invitation
        .accept(&OsDisk, directory.path())
        .expect("writable");
    for _ in 0..2 {
        assert!(is_witness());
        let node = start(config.clone()).expect("joins");
        assert!(node.is_witness() && node.announced_record().witness);
        kill(&node);
    }
}
