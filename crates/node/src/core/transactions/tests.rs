//! Tests of locks and write conflicts; the test acts as the core's workers. Documents are bare
//! hashes, except where the core must decode commands itself.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bson::rawdoc;
use consensus::{Envelope, MembershipChange, Message, Payload};
use state_machine::{
    Command, Namespace, Operation, Statement, TransactionReads, WriteCommand, WriteSet,
};

use super::super::tests::{OTHER, OWN, core, elect, lead, step, synced};
use super::*;
use crate::events::Event;

mod claims;
mod contention;
mod histories;

const ONE: TransactionId = TransactionId(1);
const TWO: TransactionId = TransactionId(2);

/// The answer to a request, once there is one.
struct ReplySlot<T>(Arc<Mutex<Option<T>>>);

impl<T: Send + 'static> ReplySlot<T> {
    fn new() -> (ReplySlot<T>, Box<dyn FnOnce(T) + Send>) {
        let told = Arc::new(Mutex::new(None));
        let teller = told.clone();
        let done = Box::new(move |it| *teller.lock().expect("one thread") = Some(it));
        (ReplySlot(told), done)
    }

    fn take(&self) -> Option<T> {
        self.0.lock().expect("one thread").take()
    }
}

fn documents(documents: &[u64]) -> WriteSet {
    WriteSet {
        documents: documents.to_vec(),
        ..WriteSet::default()
    }
}

fn leader() -> Core {
    let mut core = core(0, &[OWN]);
    lead(&mut core);
    core
}

/// Opens a transaction, and returns its read index.
fn begin(core: &mut Core, id: TransactionId) -> u64 {
    let (told, done) = ReplySlot::new();
    let out = step(core, Event::BeginTransaction { id, done }, 0);
    for (index, read) in out.reads {
        read(Ok(index.0));
    }
    let start = told.take().expect("a lone voter confirms at once");
    start.expect("it leads").read_index
}

fn ask_to_hold(
    core: &mut Core,
    id: TransactionId,
    read_index: Option<u64>,
    written: WriteSet,
) -> ReplySlot<HoldOutcome> {
    let (told, done) = ReplySlot::new();
    let event = Event::HoldDocuments {
        id,
        read_index,
        written,
        done,
    };
    turn(core, vec![event]);
    told
}

fn hold_all(
    core: &mut Core,
    id: TransactionId,
    read_index: Option<u64>,
    written: WriteSet,
) -> HoldOutcome {
    let told = ask_to_hold(core, id, read_index, written);
    told.take().expect("the answer waits for no round")
}

fn hold(core: &mut Core, id: TransactionId, read_index: u64, written: &[u64]) -> HoldOutcome {
    hold_all(core, id, Some(read_index), documents(written))
}

fn is_held(outcome: HoldOutcome) -> bool {
    matches!(outcome, HoldOutcome::Held { .. })
}

fn proposal(written: WriteSet) -> (ReplySlot<ProposeOutcome>, Event) {
    let (told, done) = ReplySlot::new();
    let event = Event::ProposeNamed {
        payload: Payload::from(&b"written"[..]),
        written,
        done,
    };
    (told, event)
}

/// Marks the committed entries as applied without an `Event::Written`, so each counts as having
/// changed its whole write set.
fn apply(core: &mut Core) {
    turn(core, vec![Event::Applied(core.replica.commit())]);
}

/// Proposes a write, and returns its immediate outcome: `None` if it is in the log.
fn write(core: &mut Core, written: &[u64]) -> Option<ProposeOutcome> {
    let (told, event) = proposal(documents(written));
    step(core, event, 0);
    apply(core);
    told.take()
}

fn commit(id: TransactionId) -> (ReplySlot<ProposeOutcome>, Event) {
    commit_if(id, None)
}

fn commit_if(
    id: TransactionId,
    condition: Option<ReadCondition>,
) -> (ReplySlot<ProposeOutcome>, Event) {
    let (told, done) = ReplySlot::new();
    let event = Event::ProposeCommit {
        id,
        payload: Payload::from(&b"committed"[..]),
        condition,
        done,
    };
    (told, event)
}

/// Processes `events` without completing the sync, so that a later proposal waits for the next
/// batch.
fn turn(core: &mut Core, mut events: Vec<Event>) -> Outputs {
    let mut out = core.process(&mut events, 0, Duration::from_secs(1));
    for answer in std::mem::take(&mut out.answers) {
        answer();
    }
    out
}

#[test]
fn a_lock_conflict_reports_the_lock_holder() {
    let mut core = leader();
    let read_index = begin(&mut core, ONE);
    begin(&mut core, TWO);
    assert!(is_held(hold(&mut core, ONE, read_index, &[7, 8])));
    assert!(matches!(
        write(&mut core, &[6, 7]),
        Some(ProposeOutcome::HeldBy(ONE))
    ));
    assert_eq!(
        hold(&mut core, TWO, read_index, &[8]),
        HoldOutcome::HeldBy(ONE)
    );
    assert!(
        is_held(hold(&mut core, ONE, read_index, &[8, 9])),
        "its own"
    );
    assert!(write(&mut core, &[6]).is_none(), "nobody holds it");
    step(&mut core, Event::EndTransaction { id: ONE }, 0);
    assert!(write(&mut core, &[6, 7]).is_none());
    assert_eq!(hold(&mut core, ONE, read_index, &[1]), HoldOutcome::Ended);
}

#[test]
fn a_transaction_cannot_lock_a_document_written_after_its_snapshot() {
    let mut core = leader();
    let before = begin(&mut core, ONE);
    assert!(write(&mut core, &[7]).is_none());
    let written_at = core.replica.last().index.0;
    assert_eq!(hold(&mut core, ONE, before, &[6, 7]), HoldOutcome::Changed);
    assert!(
        write(&mut core, &[6]).is_none(),
        "what was refused is held by nobody"
    );
    // A transaction whose snapshot includes the write may overwrite it.
    assert_eq!(
        hold(&mut core, ONE, written_at - 1, &[7]),
        HoldOutcome::Changed
    );
    assert!(is_held(hold(&mut core, ONE, written_at, &[7])));
}

/// A write has no log index while the previous batch is in flight.
#[test]
fn a_write_held_for_the_next_batch_already_counts_as_pending() {
    let mut core = leader();
    let read_index = begin(&mut core, ONE);
    let (_first, first) = proposal(documents(&[1]));
    let (second_told, second) = proposal(documents(&[7]));
    let out = turn(&mut core, vec![first]);
    turn(&mut core, vec![second]);
    assert_eq!(core.waiting_proposals.len(), 1);
    let last = core.replica.last().index.0;
    let pending = [read_index, last, last + 1]
        .map(|read_index| ask_to_hold(&mut core, ONE, Some(read_index), documents(&[7])));
    // A transaction that has no snapshot yet gets a `log_end` that includes the waiting write.
    let held = ask_to_hold(&mut core, ONE, None, documents(&[7]));
    let position = synced(&out).expect("the first round is to be synced");
    step(&mut core, Event::Durable(position), 0);
    let log_end = last + 1;
    for told in pending {
        assert_eq!(told.take(), Some(HoldOutcome::Pending { log_end }));
    }
    assert_eq!(held.take(), Some(HoldOutcome::Held { log_end }));
    apply(&mut core);
    assert_eq!(core.replica.last().index.0, last + 1, "it has its place");
    assert!(second_told.take().is_none(), "it was let through before");
    assert!(is_held(hold(&mut core, ONE, last + 1, &[7])));
}

/// A leader with one write in its log, and a second write (document 7 in collection 100) that waits
/// for the next batch. The transaction has requested a lock on that collection, and a commit that
/// depends on a scan of it.
fn behind_a_waiting_write() -> (Core, ReplySlot<HoldOutcome>, ReplySlot<ProposeOutcome>) {
    let mut core = leader();
    let read_index = begin(&mut core, ONE);
    turn(&mut core, vec![proposal(documents(&[1])).1]);
    turn(&mut core, vec![proposal(document_at(7, 100)).1]);
    let held = ask_to_hold(&mut core, ONE, None, documents(&[100]));
    let (checked, commit) = commit_if(ONE, has_read(8, 100, read_index, read_index));
    turn(&mut core, vec![commit]);
    (core, held, checked)
}

#[test]
fn a_lock_covers_a_waiting_write_that_a_membership_entry_overtakes() {
    let (mut core, held, checked) = behind_a_waiting_write();
    let first = core.replica.last().index.0;
    let change = Event::ChangeMembership {
        change: MembershipChange::AddLearner {
            id: OTHER,
            context: Payload::from(&b""[..]),
            priority: consensus::DEFAULT_PRIORITY,
            witness: false,
        },
        done: Box::new(drop),
    };
    let out = turn(&mut core, vec![change]);
    assert_eq!(core.replica.last().index.0, first + 1);
    assert_eq!(core.waiting_proposals.len(), 1);
    let position = synced(&out).expect("both entries are to be synced");
    step(&mut core, Event::Durable(position), 0);
    assert_eq!(core.replica.last().index.0, first + 2);
    assert_eq!(held.take(), Some(HoldOutcome::Held { log_end: first + 2 }));
    assert!(matches!(
        checked.take(),
        Some(ProposeOutcome::CheckAgain { log_end, .. }) if log_end == first + 2
    ));
}

#[test]
fn requests_that_wait_for_a_round_are_answered_at_shutdown() {
    let (mut core, held, checked) = behind_a_waiting_write();
    core.abandon().into_iter().for_each(|answer| answer());
    assert_eq!(held.take(), Some(HoldOutcome::Ended));
    assert!(matches!(checked.take(), Some(ProposeOutcome::Stopping)));
}

/// A real command, for proposals whose write set the core must compute itself.
fn insertion(id: i32) -> Command {
    Command::Write(WriteCommand {
        namespace: Namespace::new("atlas", "places"),
        session: None,
        ordered: true,
        now_ms: 0,
        terms: Default::default(),
        statements: vec![Statement {
            statement_id: 0,
            operation: Operation::Insert {
                document: rawdoc! { "_id": id },
            },
        }],
    })
}

#[test]
fn writes_before_the_first_transaction_are_in_its_snapshot_or_pending() {
    let mut core = leader();
    let propose = |id: i32| Event::Propose {
        payload: Payload::from(insertion(id).encode()),
        done: Box::new(drop),
    };
    let in_the_log = turn(&mut core, vec![propose(1)]);
    turn(&mut core, vec![propose(2)]);
    let last = core.replica.last().index.0;
    assert!(core.replica.commit().0 < last);
    assert_eq!(core.waiting_proposals.len(), 1);

    let (told, done) = ReplySlot::new();
    let out = turn(&mut core, vec![Event::BeginTransaction { id: ONE, done }]);
    for (index, read) in out.reads {
        read(Ok(index.0));
    }
    let start = told.take().expect("a lone voter confirms at once");
    let read_index = start.expect("it leads").read_index;
    assert_eq!(read_index, last, "it reads all that nobody has noted");
    let first = WriteSet::of(&insertion(1)).documents;
    let second = WriteSet::of(&insertion(2)).documents;
    assert!(is_held(hold(&mut core, ONE, read_index, &first)));
    let pending = ask_to_hold(&mut core, ONE, Some(read_index), documents(&second));
    assert_eq!(
        hold(&mut core, ONE, read_index - 1, &[99]),
        HoldOutcome::Changed,
        "of what came before nobody knows"
    );
    let position = synced(&in_the_log).expect("it is to be synced");
    step(&mut core, Event::Durable(position), 0);
    let log_end = last + 1;
    assert_eq!(pending.take(), Some(HoldOutcome::Pending { log_end }));
    apply(&mut core);
    assert!(is_held(hold(&mut core, ONE, last + 1, &second)));
}

/// The payload of this commit names no document, like the last entry of a commit in parts.
#[test]
fn the_first_transaction_conflicts_with_a_commit_that_waits_for_the_next_batch() {
    let mut core = leader();
    let read_index = begin(&mut core, ONE);
    assert!(is_held(hold(&mut core, ONE, read_index, &[7])));
    turn(&mut core, vec![proposal(documents(&[1])).1]);
    turn(&mut core, vec![commit(ONE).1]);
    assert!(!core.has_open_transactions() && core.waiting_proposals.len() == 1);

    let done = Box::new(drop);
    turn(&mut core, vec![Event::BeginTransaction { id: TWO, done }]);
    assert_eq!(core.waiting_proposals.len(), 1);
    let read_index = core.replica.last().index.0;
    assert_eq!(hold(&mut core, TWO, read_index, &[7]), HoldOutcome::Changed);
    assert!(is_held(hold(&mut core, TWO, read_index, &[8])));
}

#[test]
fn a_commit_precedes_in_the_log_the_writes_that_its_locks_blocked() {
    let mut core = leader();
    let read_index = begin(&mut core, ONE);
    begin(&mut core, TWO);
    assert!(is_held(hold(&mut core, ONE, read_index, &[7])));
    let (early, too_early) = proposal(documents(&[7]));
    let (committed, commit_one) = commit(ONE);
    let (late, later) = proposal(documents(&[7]));
    let before = core.replica.last().index;
    let out = turn(&mut core, vec![too_early, commit_one, later]);
    assert!(matches!(early.take(), Some(ProposeOutcome::HeldBy(ONE))));
    assert!(committed.take().is_none() && late.take().is_none());
    let entries = out.log.iter().filter_map(|work| match work {
        crate::events::LogWork::Persist { persist, .. } => persist.as_ref(),
        _ => None,
    });
    let payloads = entries.flat_map(|it| &it.entries).map(|it| match &it.kind {
        consensus::EntryKind::Command(payload) => payload.to_vec(),
        other => panic!("{other:?}"),
    });
    assert_eq!(
        payloads.collect::<Vec<_>>(),
        [b"committed".to_vec(), b"written".to_vec()]
    );
    step(
        &mut core,
        Event::Durable(synced(&out).expect("it is to be synced")),
        0,
    );
    apply(&mut core);
    // For the other transaction, the commit counts like any other write.
    let committed_at = before.0 + 1;
    for (read_index, is_free) in [
        (before.0, false),
        (committed_at, false),
        (committed_at + 1, true),
    ] {
        let outcome = hold(&mut core, TWO, read_index, &[7]);
        assert_eq!(is_held(outcome), is_free, "{read_index}: {outcome:?}");
    }
    let (again, commit_again) = commit(ONE);
    turn(&mut core, vec![commit_again]);
    assert!(matches!(
        again.take(),
        Some(ProposeOutcome::TransactionOvertaken)
    ));
}

#[test]
fn renaming_or_altering_a_collection_aborts_transactions_that_wrote_to_it() {
    let collection = |documents: &[u64]| WriteSet {
        documents: documents.to_vec(),
        collections: vec![100],
        ..WriteSet::default()
    };
    let mut core = leader();
    let read_index = begin(&mut core, ONE);
    begin(&mut core, TWO);
    let outcome = hold_all(&mut core, ONE, Some(read_index), collection(&[7]));
    assert!(is_held(outcome));
    let (renamed, rename) = proposal(collection(&[]));
    step(&mut core, rename, 0);
    apply(&mut core);
    assert!(renamed.take().is_none(), "nobody holds a collection");
    let outcome = hold_all(&mut core, TWO, Some(read_index), collection(&[8]));
    assert_eq!(outcome, HoldOutcome::Changed, "it knows the old rules");
    let (told, commit) = commit(ONE);
    step(&mut core, commit, 0);
    assert!(matches!(
        told.take(),
        Some(ProposeOutcome::TransactionOvertaken)
    ));
    assert!(
        write(&mut core, &[7]).is_none(),
        "it holds nothing any more"
    );
}

/// The commit condition of a transaction that has looked up a document and scanned a collection.
fn has_read(document: u64, place: u64, read_index: u64, checked: u64) -> Option<ReadCondition> {
    Some(ReadCondition {
        reads: TransactionReads {
            documents: vec![document],
            places: vec![place],
        },
        read_index,
        checked,
    })
}

/// The write set of a write to one document of a collection.
fn document_at(document: u64, place: u64) -> WriteSet {
    WriteSet {
        places: vec![place],
        ..documents(&[document])
    }
}

#[test]
fn the_read_set_of_a_strict_transaction_is_validated_at_commit() {
    let mut core = leader();
    let read_index = begin(&mut core, ONE);
    let (_told, write) = proposal(document_at(5, 100));
    step(&mut core, write, 0);
    apply(&mut core);
    let written_at = core.replica.last().index.0;
    let mut end = |condition| {
        let (told, event) = commit_if(ONE, condition);
        step(&mut core, event, 0);
        told.take()
    };
    // The collection was written to, and the core cannot tell whether that affects the scan.
    assert!(matches!(
        end(has_read(7, 100, read_index, read_index)),
        Some(ProposeOutcome::CheckAgain { log_end, .. }) if log_end == written_at
    ));
    assert!(end(has_read(7, 100, read_index, written_at)).is_none());
    begin(&mut core, TWO);
    begin(&mut core, ONE);
    let (_told, write) = proposal(document_at(5, 100));
    step(&mut core, write, 0);
    apply(&mut core);
    let (told, event) = commit_if(ONE, has_read(5, 200, written_at + 1, written_at + 1));
    step(&mut core, event, 0);
    assert!(matches!(
        told.take(),
        Some(ProposeOutcome::TransactionOvertaken)
    ));
}

/// A deadlock: each transaction has locked one collection, and written to the collection that the
/// other has locked.
#[test]
fn a_deadlock_between_two_commits_aborts_one_of_them() {
    const PLACES: [u64; 2] = [100, 200];
    let mut core = leader();
    let read_index = begin(&mut core, ONE);
    begin(&mut core, TWO);
    for (id, written, read) in [(ONE, 0, 1), (TWO, 1, 0)] {
        let own = document_at(written as u64, PLACES[written]);
        assert!(is_held(hold_all(&mut core, id, Some(read_index), own)));
        assert!(is_held(hold_all(
            &mut core,
            id,
            None,
            documents(&[PLACES[read]])
        )));
    }
    let condition = |place| has_read(9, place, read_index, read_index);
    let (first, end_one) = commit_if(ONE, condition(PLACES[1]));
    let (second, end_two) = commit_if(TWO, condition(PLACES[0]));
    step(&mut core, end_one, 0);
    assert!(matches!(
        first.take(),
        Some(ProposeOutcome::TransactionOvertaken)
    ));
    step(&mut core, end_two, 0);
    assert!(second.take().is_none(), "it is in the log");
    assert!(!core.has_open_transactions());
}

#[test]
fn a_commit_rejected_before_the_log_keeps_its_locks_and_can_be_retried() {
    let mut core = leader();
    let read_index = begin(&mut core, ONE);
    assert!(is_held(hold(&mut core, ONE, read_index, &[7])));
    core.set_stopping();
    let (told, refused) = commit(ONE);
    turn(&mut core, vec![refused]);
    assert!(matches!(told.take(), Some(ProposeOutcome::Stopping)));
    core.stopping = false;
    assert!(matches!(
        write(&mut core, &[7]),
        Some(ProposeOutcome::HeldBy(ONE))
    ));
    let (told, again) = commit(ONE);
    step(&mut core, again, 0);
    assert!(told.take().is_none(), "it is in the log");
    assert!(!core.has_open_transactions());
}

/// When the oldest recorded writes are dropped, transactions with older snapshots get a conflict.
#[test]
fn a_snapshot_older_than_the_recorded_writes_causes_a_write_conflict() {
    let mut core = leader();
    let read_index = begin(&mut core, ONE);
    let many = |from: u64| (from..from + WRITES_NOTED_MAX as u64).collect::<Vec<_>>();
    assert!(write(&mut core, &many(1_000)).is_none());
    let first = core.replica.last().index.0;
    assert!(is_held(hold(&mut core, ONE, read_index, &[7])));
    assert_eq!(
        hold(&mut core, ONE, read_index, &[1_000]),
        HoldOutcome::Changed,
        "the older generation still knows"
    );
    assert!(write(&mut core, &many(u64::MAX / 2)).is_none());
    assert_eq!(hold(&mut core, ONE, read_index, &[8]), HoldOutcome::Changed);
    assert!(is_held(hold(&mut core, ONE, first, &[8, 1_000])));
    assert_eq!(
        hold(&mut core, ONE, first, &[u64::MAX / 2]),
        HoldOutcome::Changed
    );
    // A new transaction's snapshot is within the recorded range.
    assert!(begin(&mut core, TWO) >= first);
    for id in [ONE, TWO] {
        step(&mut core, Event::EndTransaction { id }, 0);
    }
    let transactions = &core.transactions;
    assert!(transactions.written.young.is_empty() && transactions.written.old.is_empty());
    assert!(write(&mut core, &[8]).is_none());
    assert!(core.transactions.written.young.is_empty(), "nobody asks");
}

#[test]
fn no_transaction_outlives_the_leadership_it_began_under() {
    let mut core = core(0, &[OWN, OTHER]);
    let (told, done) = ReplySlot::new();
    turn(&mut core, vec![Event::BeginTransaction { id: ONE, done }]);
    assert_eq!(told.take(), Some(Err(ReadError::NoLeader)));
    assert!(!core.has_open_transactions());

    elect(&mut core);
    let last = core.replica.last().index;
    let accepted = Message::AppendReply {
        outcome: consensus::AppendOutcome::Accepted { match_index: last },
    };
    let accepted = super::super::tests::from_other(&core, accepted);
    step(&mut core, accepted, 0);
    assert!(core.writable());
    for id in [ONE, TWO] {
        let done = Box::new(drop);
        turn(&mut core, vec![Event::BeginTransaction { id, done }]);
    }
    assert!(is_held(hold(&mut core, ONE, last.0, &[7])));

    // A leader of a newer term appears. A commit in the same batch of events fails too.
    let (committed, commit_one) = commit(ONE);
    let newer = Envelope {
        from: OTHER,
        to: OWN,
        term: core.replica.term().next(),
        message: Message::Heartbeat {
            commit: last,
            read_round: 1,
            needed_after: LogIndex(0),
            witness_floor: LogIndex(0),
        },
    };
    turn(&mut core, vec![commit_one, Event::Received(vec![newer])]);
    assert_ne!(core.replica.role(), RoleName::Leader);
    assert!(matches!(
        committed.take(),
        Some(ProposeOutcome::NotLeader { .. })
    ));
    assert!(!core.has_open_transactions());
    assert!(core.transactions.held.is_empty());
    assert_eq!(hold(&mut core, TWO, last.0, &[8]), HoldOutcome::Ended);
    let (committed, commit_two) = commit(TWO);
    turn(&mut core, vec![commit_two]);
    assert!(matches!(
        committed.take(),
        Some(ProposeOutcome::TransactionOvertaken)
    ));
}

#[test]
fn a_strict_commit_sees_the_catalog_change_that_ends_a_collection_lock() {
    let mut core = leader();
    begin(&mut core, ONE);
    let read_index = begin(&mut core, TWO);
    let rename = state_machine::Command::RenameCollection {
        from: state_machine::Namespace::new("shop", "copy"),
        to: state_machine::Namespace::new("shop", "orders"),
        drop_target: true,
    };
    let release = Event::ProposeCommit {
        id: ONE,
        payload: Payload::from(rename.encode()),
        condition: None,
        done: Box::new(drop),
    };
    let (told, commit) = commit_if(TWO, has_read(WriteSet::CATALOG, 9, read_index, read_index));
    turn(&mut core, vec![release, commit]);
    assert!(
        told.take().is_some(),
        "it must not follow the rename unchecked"
    );
}
