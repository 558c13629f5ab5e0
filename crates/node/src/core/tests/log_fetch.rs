//! Entries that come from a member other than the leader.

use consensus::LogBatch;

use super::*;

fn noop(index: u64, term: u64) -> Entry {
    Entry {
        index: LogIndex(index),
        term: Term(term),
        kind: EntryKind::Noop,
    }
}

fn deliver(core: &mut Core, term: u64, message: Message) {
    let envelope = Envelope {
        from: OTHER,
        to: OWN,
        term: Term(term),
        message,
    };
    step(core, Event::Received(vec![envelope]), 1);
}

/// The leader of term 4 may have committed the entries of term 2 (Raft's Figure 8), and this member
/// may have shown them before its restart.
#[test]
fn a_restarted_member_is_not_caught_up_because_a_fetch_replaced_its_entries() {
    let previous = noop(1, 1).position();
    let recovered = Recovered {
        hard_state: HardState {
            term: Term(4),
            vote: None,
            commit: previous.index,
        },
        membership: core(1, &[OWN, OTHER]).replica.membership().clone(),
        log_start: previous,
        applied: previous.index,
        terms: Vec::new(),
        entries: vec![noop(2, 2), noop(3, 2)],
    };
    let (replica, first) = Replica::new(Config::new(OWN, 7), recovered);
    let mut core = Core::new(replica, [0; 16], FEATURE_LEVEL, RETENTION, previous.index);
    drop(core.begin(first));

    let last = noop(2, 3).position();
    for _ in 0..100 {
        deliver(&mut core, 4, Message::LogOffer { last });
    }
    let batch = LogBatch {
        previous,
        entries: vec![noop(2, 3)],
        commit: previous.index,
        last,
    };
    deliver(&mut core, 4, Message::LogReply(batch));
    assert_eq!(core.replica.last(), last);
    assert!(!core.caught_up());

    let append = Message::AppendRequest {
        previous,
        entries: vec![noop(2, 6)],
        commit: LogIndex(2),
    };
    deliver(&mut core, 6, append);
    step(&mut core, Event::Applied(LogIndex(2)), 0);
    assert!(core.caught_up(), "entry 3 can no longer be committed");
}

#[test]
fn a_fetched_batch_waits_for_room_instead_of_being_dropped() {
    let mut core = core(1, &[OWN, OTHER]);
    let (previous, last) = (noop(1, 1).position(), noop(2, 1).position());
    deliver(&mut core, 1, Message::WitnessOffer { last });
    core.bound_queues(QueueLimits {
        unapplied_bytes: 0,
        ..QueueLimits::default()
    });
    let batch = LogBatch {
        previous,
        entries: vec![noop(2, 1)],
        commit: previous.index,
        last,
    };
    deliver(&mut core, 1, Message::LogReply(batch));
    assert_eq!(core.replica.last(), previous);
    core.bound_queues(QueueLimits::default());
    step(&mut core, Event::Applied(previous.index), 0);
    assert_eq!(core.replica.last(), last);
}
