//! A storage fault during, or just before, the installation of a snapshot.

use consensus::{Entry, EntryKind, LogIndex, LogPosition, Message, SnapshotContent};
use crossbeam_channel::TryRecvError;

use super::*;
use crate::events::StagedSnapshot;

type Lone = SteppedNode<OsDisk, ManualClock>;

fn leader(directory: &Path, clock: &ManualClock) -> Lone {
    let mut node = start(directory, clock);
    run(&mut node, clock, |node| node.status().writable);
    node
}

/// A snapshot of a later term whose engine cannot be opened.
fn broken_snapshot(node: &Lone, directory: &Path) -> StagedSnapshot {
    let not_a_directory = directory.join("2");
    std::fs::write(&not_a_directory, b"").expect("writable");
    let replica = node.replica();
    let (index, term) = (LogIndex(100), replica.term().next());
    StagedSnapshot {
        meta: SnapshotMeta {
            leader: NodeId(replica.id().0 + 1),
            leader_term: term,
            position: LogPosition { index, term },
            membership: replica.membership().clone(),
            content: SnapshotContent::Entries { keys_estimated: 0 },
        },
        directory: not_a_directory,
        guard: Box::new(()),
    }
}

#[test]
fn entries_that_follow_a_failed_install_do_not_reach_the_wal() {
    let (directory, clock) = (
        tempfile::tempdir().expect("writable"),
        ManualClock::default(),
    );
    let mut node = leader(directory.path(), &clock);
    let staged = broken_snapshot(&node, directory.path());
    let previous = staged.meta.position;
    let entry = Entry {
        index: previous.index.next(),
        term: previous.term,
        kind: EntryKind::Noop,
    };
    let append = Envelope {
        from: staged.meta.leader,
        to: node.replica().id(),
        term: previous.term,
        message: Message::AppendRequest {
            previous,
            entries: vec![entry],
            commit: previous.index,
        },
    };
    node.core.inbox.push(Event::SnapshotStaged(staged));
    node.core.inbox.push(Event::Received(vec![append]));
    node.step_core();
    assert_eq!(node.replica().last().index, previous.index.next());
    assert!(!node.step_log(), "the log worker has nothing to write");
    run(&mut node, &clock, |node| node.exited().is_some());
    assert_ne!(node.exited(), Some(ExitReason::Stopped));
}

#[test]
fn a_fault_of_the_apply_worker_releases_the_core_from_a_queued_install() {
    let (directory, clock) = (
        tempfile::tempdir().expect("writable"),
        ManualClock::default(),
    );
    let node = leader(directory.path(), &clock);
    let staged = broken_snapshot(&node, directory.path());
    let (done, _) = crossbeam_channel::bounded(1);
    let mut failing = vec![ApplyWork::Install { staged, done }];

    let staged = broken_snapshot(&node, directory.path());
    let (done, installed) = crossbeam_channel::bounded(1);
    let mut apply = node.apply.lock();
    apply.inbox.push(ApplyWork::Install { staged, done });
    assert!(!apply.worker.work(&mut failing));
    assert_eq!(installed.try_recv(), Err(TryRecvError::Disconnected));
}
