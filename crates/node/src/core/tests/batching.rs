//! Tests of when the next batch starts, and of proposals that are restricted to a term.

use super::*;
use crate::events::TransactionId;

const NOW: Duration = Duration::from_secs(1);

type Outcomes = Arc<Mutex<Vec<ProposeOutcome>>>;

/// The leader of two, just after a committed batch of `writers` proposals.
fn after_batch(writers: usize) -> Core {
    let mut core = core(0, &[OWN, OTHER]);
    for _ in 0..100 {
        step_with_other(&mut core, Vec::new(), 1, NOW);
    }
    let batch = proposals(core.replica.term(), writers, &Outcomes::default());
    step_with_other(&mut core, batch, 0, NOW);
    core
}

fn proposals(term: Term, count: usize, outcomes: &Outcomes) -> Vec<Event> {
    let proposal = |_| {
        let outcomes = outcomes.clone();
        Event::ProposeInTerm {
            term,
            payload: Payload::from(vec![0; 10]),
            written: None,
            done: Box::new(move |it| outcomes.lock().expect("one thread").push(it)),
        }
    };
    (0..count).map(proposal).collect()
}

fn assert_not_leader(out: Outputs, outcomes: &Outcomes) {
    out.answers.into_iter().for_each(|answer| answer());
    let outcomes = outcomes.lock().expect("one thread");
    assert!(
        matches!(outcomes[..], [ProposeOutcome::NotLeader { .. }]),
        "{outcomes:?}"
    );
}

#[test]
fn a_batch_starts_when_every_writer_waits_for_a_commit_or_the_start_of_a_transaction() {
    let mut core = after_batch(8);
    core.waited_for_processor(Duration::from_millis(1));
    let start = |id| Event::BeginTransaction {
        id: TransactionId(id),
        done: Box::new(drop),
    };
    let mut events = proposals(core.replica.term(), 4, &Outcomes::default());
    events.extend((1..=3).map(start));
    assert!(synced(&core.process(&mut events, 0, NOW)).is_none());
    assert!(synced(&core.process(&mut vec![start(4)], 0, NOW)).is_some());
    assert!(core.waiting_reads.is_empty());
}

#[test]
fn a_proposal_for_an_earlier_term_is_rejected() {
    let (mut core, outcomes) = (after_batch(1), Outcomes::default());
    let last = core.replica.last();
    let out = core.process(&mut proposals(Term(last.term.0 - 1), 1, &outcomes), 0, NOW);
    assert_not_leader(out, &outcomes);
    assert_eq!(core.replica.last(), last);
}

#[test]
fn a_held_proposal_does_not_outlive_its_term() {
    let (mut core, outcomes) = (after_batch(8), Outcomes::default());
    let term = core.replica.term();
    core.process(&mut proposals(term, 1, &outcomes), 0, NOW);
    assert_eq!(core.waiting_proposals.len(), 1);
    let successor = Envelope {
        from: OTHER,
        to: OWN,
        term: term.next(),
        message: Message::Heartbeat {
            commit: LogIndex(0),
            read_round: 0,
            needed_after: LogIndex(0),
            witness_floor: LogIndex(0),
        },
    };
    let out = core.process(&mut vec![Event::Received(vec![successor])], 0, NOW);
    assert_not_leader(out, &outcomes);
}
