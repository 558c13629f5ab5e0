use std::sync::{Arc, Mutex};

use consensus::{LogIndex, NodeId, Payload};

use super::*;
use crate::core::tests::{LATER, OTHER, OWN, core, from_other, lead, step};
use crate::events::{Event, ProposeDone};

const THIRD: NodeId = NodeId(3);
const SEGMENT_BYTES: u64 = 1 << 20;

fn disk_report(part: StoragePart, what: Option<&str>) -> Event {
    let what = what.map(str::to_owned);
    Event::DiskFull { part, what }
}

fn propose(core: &mut Core) -> Option<ProposeOutcome> {
    propose_command(core, vec![0; 10])
}

fn propose_command(core: &mut Core, command: Vec<u8>) -> Option<ProposeOutcome> {
    let outcome = Arc::new(Mutex::new(None));
    let told = outcome.clone();
    let done: ProposeDone = Box::new(move |it| *told.lock().expect("one thread") = Some(it));
    let payload = Payload::from(command);
    drop(step(core, Event::Propose { payload, done }, 0));
    outcome.lock().expect("one thread").take()
}

fn answers(core: &mut Core, from: NodeId, disk_full: bool) {
    let envelope = |message| Envelope {
        from,
        to: OWN,
        term: core.replica.term(),
        message,
    };
    let match_index = core.replica.last().index;
    let outcome = consensus::AppendOutcome::Accepted { match_index };
    let envelopes = vec![
        envelope(Message::AppendReply { outcome }),
        envelope(Message::HeartbeatReply {
            read_round: 0,
            disk_full,
            abstains: false,
            applied: LogIndex(0),
        }),
    ];
    drop(step(core, Event::Received(envelopes), 0));
}

/// Reports all entries as applied, and advances by one tick.
fn tick(core: &mut Core) -> Outputs {
    let applied = core.replica.applied();
    step(core, Event::Applied(applied), 1)
}

/// The leader of three voters.
fn leader_of_three() -> Core {
    let mut core = core(0, &[OWN, OTHER, THIRD]);
    core.watch_disk_space("/data".to_owned(), SEGMENT_BYTES);
    while core.replica.role() != RoleName::Leader {
        tick(&mut core);
        let term = core.replica.term();
        let granted = match core.replica.role() {
            RoleName::PreCandidate => Some((Message::PreVoteReply { granted: true }, term.next())),
            RoleName::Candidate => Some((Message::VoteReply { granted: true }, term)),
            _ => None,
        };
        if let Some((message, term)) = granted {
            let envelope = Envelope {
                from: OTHER,
                to: OWN,
                term,
                message,
            };
            step(&mut core, Event::Received(vec![envelope]), 0);
        }
    }
    core
}

#[test]
fn the_reserve_admits_drops_while_they_commit() {
    let mut core = leader_of_three();
    let is_rejected = |it| matches!(it, Some(ProposeOutcome::DiskFull { .. }));
    let namespace = state_machine::Namespace::new("test", "things");
    let removal = Command::DropCollection { namespace }.encode();
    for follower in [OTHER, THIRD] {
        answers(&mut core, follower, true);
    }
    step(&mut core, Event::Shortage(Shortage::Reserve), 0);
    assert!(is_rejected(propose(&mut core)));
    assert!(propose_command(&mut core, removal.clone()).is_none());
    for _ in 0..=STALLED_TICKS {
        core.tick_disk_space(1, &mut Outputs::default());
    }
    assert!(is_rejected(propose_command(&mut core, removal)));
}

#[test]
fn a_lone_leader_with_a_full_disk_rejects_writes_and_polls_for_free_space() {
    let mut core = core(0, &[OWN]);
    core.watch_disk_space("/data".to_owned(), SEGMENT_BYTES);
    lead(&mut core);
    let out = step(
        &mut core,
        disk_report(StoragePart::Segments, Some("no segment")),
        0,
    );
    assert!(out.status_changed && core.disk_full() == Some("no segment"));
    step(
        &mut core,
        disk_report(StoragePart::Engine, Some("no table")),
        0,
    );
    let Some(ProposeOutcome::DiskFull { what }) = propose(&mut core) else {
        panic!("it refuses");
    };
    assert!(
        what.contains("/data") && what.contains("no segment"),
        "{what}"
    );
    assert!(core.writable(), "reads go on");
    // The core keeps checking for free space, with backoff.
    let mut looks = Vec::new();
    for tick in 0..1_000 {
        let out = core.process(&mut Vec::new(), 1, LATER);
        if out.log.iter().any(|it| matches!(it, LogWork::LookForSpace)) {
            looks.push(tick);
        }
    }
    let pauses: Vec<_> = looks.windows(2).map(|two| two[1] - two[0]).collect();
    assert!(pauses.is_sorted() && pauses.len() >= 4, "{looks:?}");
    assert_eq!(pauses.last(), Some(&(SPACE_CHECK_TICKS_MAX as usize)));
    step(&mut core, disk_report(StoragePart::Segments, None), 0);
    assert!(
        matches!(propose(&mut core), Some(ProposeOutcome::DiskFull { .. })),
        "the engine has none yet"
    );
    step(&mut core, disk_report(StoragePart::Engine, None), 0);
    assert!(propose(&mut core).is_none(), "it is taken");
}

#[test]
fn a_leader_with_a_full_disk_transfers_leadership_and_redirects_writes() {
    let mut core = leader_of_three();
    answers(&mut core, OTHER, true);
    answers(&mut core, THIRD, false);
    assert!(propose(&mut core).is_none(), "two of three have disk space");
    answers(&mut core, THIRD, false);
    step(
        &mut core,
        disk_report(StoragePart::Segments, Some("no segment")),
        0,
    );
    assert!(matches!(
        propose(&mut core),
        Some(ProposeOutcome::NotLeader { leader: None })
    ));
    let out = tick(&mut core);
    let asked = out.send_now.iter();
    let asked = asked.filter(|it| it.message == Message::TimeoutNow);
    assert_eq!(asked.map(|it| it.to).collect::<Vec<_>>(), [THIRD]);
}

#[test]
fn when_all_disks_are_full_the_leader_rejects_writes_but_stays_leader() {
    let mut core = leader_of_three();
    answers(&mut core, OTHER, true);
    answers(&mut core, THIRD, true);
    let Some(ProposeOutcome::DiskFull { what }) = propose(&mut core) else {
        panic!("nothing could be committed");
    };
    assert!(what.contains("cstore status"), "{what}");
    step(
        &mut core,
        disk_report(StoragePart::Segments, Some("no segment")),
        0,
    );
    for _ in 0..100 {
        answers(&mut core, OTHER, true);
        answers(&mut core, THIRD, true);
        tick(&mut core);
        assert!(matches!(
            propose(&mut core),
            Some(ProposeOutcome::DiskFull { .. })
        ));
        assert!(core.writable());
    }
    step(&mut core, disk_report(StoragePart::Segments, None), 0);
    answers(&mut core, OTHER, false);
    assert!(propose(&mut core).is_none());
}

#[test]
fn a_follower_with_a_full_disk_accepts_no_op_entries_but_few_commands() {
    let mut core = core(0, &[OWN, OTHER]);
    core.watch_disk_space("/data".to_owned(), SEGMENT_BYTES);
    let append = |core: &Core, kinds: &[EntryKind]| {
        let last = core.replica.last();
        let term = core.replica.term();
        let entries = (last.index.0 + 1..).zip(kinds).map(|(index, kind)| Entry {
            index: LogIndex(index),
            term,
            kind: kind.clone(),
        });
        let message = Message::AppendRequest {
            previous: last,
            entries: entries.collect(),
            commit: LogIndex(0),
        };
        from_other(core, message)
    };
    let command = || EntryKind::Command(Payload::from(vec![0; 50 << 10]));
    step(
        &mut core,
        disk_report(StoragePart::Engine, Some("no table")),
        0,
    );
    let mut taken = 0;
    for _ in 0..20 {
        let before = core.replica.last().index;
        let event = append(&core, &[command()]);
        step(&mut core, event, 0);
        taken += core.replica.last().index.0 - before.0;
    }
    assert_eq!(taken, 5, "a quarter of a segment");
    let event = append(&core, &[command(), EntryKind::Noop]);
    step(&mut core, event, 0);
    assert_eq!(core.replica.last().index.0, taken + 2);
    // The follower reports the full disk in its heartbeat reply.
    let heartbeat = Message::Heartbeat {
        commit: LogIndex(0),
        read_round: 7,
        needed_after: LogIndex(0),
        witness_floor: LogIndex(0),
    };
    let event = from_other(&core, heartbeat);
    let out = step(&mut core, event, 0);
    assert!(out.send_now.iter().any(|it| it.message
        == Message::HeartbeatReply {
            read_round: 7,
            disk_full: true,
            abstains: false,
            applied: LogIndex(0),
        }));
    step(&mut core, disk_report(StoragePart::Engine, None), 0);
    let event = append(&core, &[command()]);
    step(&mut core, event, 0);
    assert_eq!(core.replica.last().index.0, taken + 3);
}

fn lone_leader() -> Core {
    let mut core = core(0, &[OWN]);
    core.watch_disk_space("/data".to_owned(), SEGMENT_BYTES);
    lead(&mut core);
    core
}

fn fail_flushes(core: &mut Core, sealed: usize) {
    step(core, disk_report(StoragePart::Engine, Some("no table")), 0);
    (0..sealed).for_each(|_| core.backlog.sealed(LogIndex(1)));
}

fn drop_database() -> Vec<u8> {
    let database = "test".to_owned();
    Command::DropDatabase { database }.encode()
}

#[test]
fn removals_pass_memtables_that_cannot_be_flushed_until_the_wal_fails() {
    let mut core = lone_leader();
    let delete = Command::ExpireDocuments {
        index_id: 1,
        now_ms: 0,
        entries: vec![vec![1]],
    };
    fail_flushes(&mut core, SEALED_MEMTABLES_MAX);
    assert!(propose(&mut core).is_some());
    assert!(propose_command(&mut core, delete.encode()).is_none());
    fail_flushes(&mut core, SEALED_FOR_DELETES_MAX);
    step(
        &mut core,
        disk_report(StoragePart::Segments, Some("no segment")),
        0,
    );
    assert!(propose_command(&mut core, delete.encode()).is_some());
    for command in [
        drop_database(),
        Command::no_commit_parts().encode(),
        Command::Reclaim { limit: 1 }.encode(),
    ] {
        assert!(propose_command(&mut core, command).is_none());
    }
    step(&mut core, disk_report(StoragePart::Log, Some("no sync")), 0);
    assert!(propose_command(&mut core, drop_database()).is_some());
}

#[test]
fn a_follower_that_cannot_flush_accepts_removals() {
    let mut core = core(0, &[OWN, OTHER]);
    core.watch_disk_space("/data".to_owned(), SEGMENT_BYTES);
    fail_flushes(&mut core, SEALED_MEMTABLES_MAX);
    for (command, last) in [(Command::time_mark(0).encode(), 0), (drop_database(), 1)] {
        let entry = Entry {
            index: LogIndex(1),
            term: core.replica.term(),
            kind: EntryKind::Command(command.into()),
        };
        let message = Message::AppendRequest {
            previous: core.replica.last(),
            entries: vec![entry],
            commit: LogIndex(0),
        };
        let event = from_other(&core, message);
        step(&mut core, event, 0);
        assert_eq!(core.replica.last().index, LogIndex(last));
    }
}

#[test]
fn entries_are_charged_until_a_measurement_includes_them() {
    let mut core = lone_leader();
    let measure = |core: &mut Core, free_mib: u64, applied| {
        let free_bytes = Some(free_mib << 20);
        step(
            core,
            Event::SpaceMeasured(SpaceMeasurement {
                free_bytes,
                sealed_bytes: 0,
                applied,
            }),
            0,
        );
    };
    let before = core.replica.last().index;
    measure(&mut core, 5, before);
    let outcome = propose_command(&mut core, vec![0; 3 << 20]);
    assert!(
        matches!(outcome, Some(ProposeOutcome::DiskFull { what }) if what.contains("needs 6 MiB"))
    );
    measure(&mut core, 30, before);
    assert!(propose_command(&mut core, vec![0; 3 << 20]).is_none());
    for _ in 0..2 {
        assert!(matches!(
            propose(&mut core),
            Some(ProposeOutcome::Overloaded)
        ));
        measure(&mut core, 30, before);
    }
    let last = core.replica.last().index;
    measure(&mut core, 21, last);
    assert!(propose(&mut core).is_none());
}

#[test]
fn the_only_reachable_follower_keeps_its_reserve() {
    let mut core = leader_of_three();
    for _ in 0..STALLED_TICKS {
        answers(&mut core, OTHER, true);
        tick(&mut core);
        assert!(propose(&mut core).is_some());
    }
    assert!(matches!(
        propose(&mut core),
        Some(ProposeOutcome::DiskFull { .. })
    ));
    assert!(propose_command(&mut core, drop_database()).is_none());
    answers(&mut core, THIRD, false);
    tick(&mut core);
    assert!(propose(&mut core).is_none());
}

#[test]
fn deletes_that_cannot_be_flushed_are_bounded_by_their_own_bytes() {
    let mut core = lone_leader();
    let delete = Command::ExpireDocuments {
        index_id: 1,
        now_ms: 0,
        entries: vec![vec![1]],
    };
    fail_flushes(&mut core, 50);
    let limit = core.backlog.unflushed_deletes_bytes_max();
    for growth in [0, limit - 1, limit] {
        core.space_measured(SpaceMeasurement {
            free_bytes: Some(0),
            sealed_bytes: (1 << 30) + growth,
            applied: LogIndex(0),
        });
        assert_eq!(
            propose_command(&mut core, delete.encode()).is_some(),
            growth == limit
        );
    }
    assert!(propose_command(&mut core, drop_database()).is_none());
}
