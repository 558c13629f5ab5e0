//! Random histories of writers and transactions on a few documents: the core orders them, a state
//! machine applies them, and a map models the expected result. Syncs and apply lag at random.
//!
//! Every change depends on the document's current value, so a lost update is detected. The changes
//! of strict transactions also depend on other documents.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use bson::{Document, RawBson, RawBsonRef, RawDocumentBuf, doc};
use consensus::{EntryKind, PersistPosition};
use proptest::prelude::*;
use state_machine::{
    Command, IdKey, Image, Namespace, Operation, ReadableState, Reply, SessionStamp, Slice,
    StateMachine, Statement, Transaction, Upsert, WriteCommand, keyspace,
};
use storage_engine::MemoryEngine;

use super::super::super::tests::synced;
use super::*;
use crate::events::ApplyWork;

const DOCUMENTS: i32 = 4;
const TRANSACTIONS: usize = 3;

/// A change of one document.
#[derive(Debug, Clone, Copy)]
enum Change {
    /// Increments the counter, which starts at 0.
    Count(i32),
    /// Inserts the document if it is absent.
    Insert(i32),
    /// Inserts the document if it is absent, with an upsert whose filter is not on `_id`.
    Upsert(i32),
    Delete(i32),
    /// Sets `to` to one more than `from`. Valid only if the read is validated.
    CountOn {
        from: i32,
        to: i32,
    },
    /// Sets the document to one more than the sum of all; also valid only with validation.
    Total(i32),
}

#[derive(Debug, Clone)]
enum Step {
    Write {
        change: Change,
        is_named: bool,
    },
    Begin {
        which: usize,
        is_strict: bool,
    },
    Statement(usize, Change),
    Commit(usize),
    GiveUp(usize),
    /// The pending sync completes.
    Sync,
    /// One entry is applied.
    Apply,
    /// Time passes, so that a held batch starts.
    Wait,
}

fn change() -> impl Strategy<Value = Change> {
    let id = || 0..DOCUMENTS;
    prop_oneof![
        5 => id().prop_map(Change::Count),
        1 => id().prop_map(Change::Insert),
        1 => id().prop_map(Change::Upsert),
        2 => id().prop_map(Change::Delete),
    ]
}

/// Changes that only a strict transaction may make.
fn dependent() -> impl Strategy<Value = Change> {
    let id = || 0..DOCUMENTS;
    prop_oneof![
        3 => (id(), id()).prop_map(|(from, to)| Change::CountOn { from, to }),
        1 => id().prop_map(Change::Total),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    let which = || 0..TRANSACTIONS;
    prop_oneof![
        6 => (change(), any::<bool>())
            .prop_map(|(change, is_named)| Step::Write { change, is_named }),
        4 => (which(), any::<bool>())
            .prop_map(|(which, is_strict)| Step::Begin { which, is_strict }),
        8 => (which(), change()).prop_map(|(which, change)| Step::Statement(which, change)),
        4 => (which(), dependent()).prop_map(|(which, change)| Step::Statement(which, change)),
        4 => which().prop_map(Step::Commit),
        1 => which().prop_map(Step::GiveUp),
        5 => Just(Step::Sync),
        6 => Just(Step::Apply),
        2 => Just(Step::Wait),
    ]
}

type Model = BTreeMap<i32, i32>;

impl Change {
    fn apply(self, model: &mut Model) {
        match self {
            Change::Count(id) => *model.entry(id).or_default() += 1,
            Change::Insert(id) => drop(model.entry(id).or_insert(100)),
            Change::Upsert(id) => drop(model.entry(id).or_insert(200)),
            Change::Delete(id) => drop(model.remove(&id)),
            Change::CountOn { from, to } => {
                let next = after(model.get(&from).copied());
                model.insert(to, next);
            }
            Change::Total(id) => {
                let next = after(model.values().copied());
                model.insert(id, next);
            }
        }
    }

    fn is_dependent(self) -> bool {
        matches!(self, Change::CountOn { .. } | Change::Total(_))
    }

    /// The command that makes this change to `state`.
    fn command(self, state: &dyn ReadableState) -> Command {
        let update = |filter: Document, update: Document| Operation::Update {
            filter: raw(&filter),
            update: RawBson::Document(raw(&update)),
            array_filters: Vec::new(),
            candidates: Vec::new(),
            multi: false,
            upsert: Some(Upsert { generated_id: None }),
            image: Image::None,
        };
        let operation = match self {
            Change::Count(id) => update(doc! { "_id": id }, doc! { "$inc": { "n": 1 } }),
            Change::Insert(id) => Operation::Insert {
                document: raw(&doc! { "_id": id, "n": 100 }),
            },
            Change::Upsert(id) => update(doc! { "other": id }, doc! { "_id": id, "n": 200 }),
            Change::CountOn { from, to } => {
                let found = get(state, from);
                let next = after(found.map(|value| document(&value).1));
                update(doc! { "_id": to }, doc! { "$set": { "n": next } })
            }
            Change::Total(id) => {
                let next = after(shown(state).into_values());
                update(doc! { "_id": id }, doc! { "$set": { "n": next } })
            }
            Change::Delete(id) => Operation::Delete {
                filter: raw(&doc! { "_id": id }),
                candidates: Vec::new(),
                multi: false,
                image: Image::None,
            },
        };
        Command::Write(WriteCommand {
            namespace: places(),
            session: None,
            ordered: true,
            now_ms: 0,
            terms: Default::default(),
            statements: vec![Statement {
                statement_id: 0,
                operation,
            }],
        })
    }
}

/// One more than the sum of `values`, modulo 1,000.
fn after(values: impl IntoIterator<Item = i32>) -> i32 {
    (values.into_iter().sum::<i32>() + 1) % 1_000
}

fn places() -> Namespace {
    Namespace::new("atlas", "places")
}

fn raw(document: &Document) -> RawDocumentBuf {
    RawDocumentBuf::try_from(document).expect("it can be encoded")
}

fn collection(state: &dyn ReadableState) -> u32 {
    let found = state.catalog().collection(&places());
    found.expect("it is there").id
}

fn get(state: &dyn ReadableState, id: i32) -> Option<Slice> {
    let collection = state.catalog().collection(&places()).expect("it is there");
    let found = collection.find_by_id(&IdKey::of(RawBsonRef::Int32(id)), |key| state.get_key(key));
    found
        .expect("memory has no faults")
        .map(|found| found.bytes)
}

fn document(stored: &[u8]) -> (i32, i32) {
    let stored = RawDocumentBuf::from_bytes(stored.to_vec()).expect("BSON");
    let document = Document::try_from(stored).expect("BSON");
    let number = |name| document.get_i32(name).expect("a number");
    (number("_id"), number("n"))
}

fn shown(state: &dyn ReadableState) -> Model {
    let first = keyspace::documents_prefix(collection(state));
    let end = keyspace::prefix_end(&first);
    let found = state.range(Bound::Included(&first), end.as_ref().map(Vec::as_slice));
    let documents = found.map(|entry| document(&entry.expect("memory has no faults").1));
    documents.collect()
}

/// A transaction as the server runs it.
struct Open {
    id: TransactionId,
    term: u64,
    transaction: Transaction,
    /// The state that the transaction must see.
    expected: Model,
    /// The transaction's changes, in order.
    changes: Vec<Change>,
    /// Whether the client has seen a result, after which the transaction can no longer restart on a
    /// newer snapshot.
    is_settled: bool,
    /// Whether the transaction records its reads, and commits only if they are still valid.
    is_strict: bool,
}

impl Open {
    /// Asserts that the transaction sees the expected state. The check is itself a recorded read,
    /// so call it on a strict transaction only just before the commit.
    fn check(&self) {
        assert_eq!(shown(self.transaction.view()), self.expected);
    }
}

/// A proposal's changes and its outcome.
type Ended = (Vec<Change>, ProposeOutcome);

struct Member {
    core: Core,
    machine: StateMachine,
    now: Duration,
    unsynced: Option<PersistPosition>,
    unapplied: VecDeque<ApplyWork>,
    reads: Vec<(LogIndex, crate::events::ReadDone)>,
    /// Finished proposals that the test has not checked yet.
    ended: Arc<Mutex<Vec<Ended>>>,
    /// The expected state as of each index.
    models: BTreeMap<u64, Model>,
    open: [Option<Open>; TRANSACTIONS],
    issued: u64,
}

impl Member {
    fn new() -> Member {
        let mut core = core(0, &[OWN]);
        lead(&mut core);
        let engine = Arc::new(MemoryEngine::new());
        let mut machine = StateMachine::open(engine).expect("it is empty");
        let term = core.replica.term().0;
        (1..=core.replica.commit().0).for_each(|index| machine.apply_noop(index, term));
        let mut member = Member {
            core,
            machine,
            now: Duration::from_secs(1),
            unsynced: None,
            unapplied: VecDeque::new(),
            reads: Vec::new(),
            ended: Arc::default(),
            models: BTreeMap::new(),
            open: Default::default(),
            issued: 0,
        };
        member.write(Change::Insert(0), false);
        member.apply_all();
        member
    }

    fn turn(&mut self, mut events: Vec<Event>) {
        self.now += Duration::from_micros(10);
        let out = self.core.process(&mut events, 0, self.now);
        self.unsynced = self.unsynced.max(synced(&out));
        self.unapplied.extend(out.apply);
        self.reads.extend(out.reads);
        out.answers.into_iter().for_each(|answer| answer());
        self.answer_reads();
    }

    fn sync(&mut self) {
        if let Some(position) = self.unsynced.take() {
            self.turn(vec![Event::Durable(position)]);
        }
    }

    fn wait(&mut self) {
        self.now += Duration::from_millis(50);
        self.turn(Vec::new());
    }

    /// Syncs and advances time until no reply is waiting for the next batch.
    fn place_waiting_proposals(&mut self) {
        while !self.core.log_end_waiters.is_empty() {
            self.sync();
            self.wait();
        }
    }

    fn applied(&self) -> u64 {
        self.machine.applied().index
    }

    fn answer_reads(&mut self) {
        let applied = LogIndex(self.applied());
        let ready = self.reads.extract_if(.., |(index, _)| *index <= applied);
        ready.for_each(|(index, read)| read(Ok(index.0)));
    }

    /// Applies an entry; false if there is none.
    fn apply(&mut self) -> bool {
        let Some(ApplyWork::Entry { entry, waiter }) = self.unapplied.pop_front() else {
            return false;
        };
        let (index, term) = (entry.index.0, entry.term.0);
        let EntryKind::Command(command) = &entry.kind else {
            panic!("only commands were proposed");
        };
        self.machine.track_writes();
        let reply = self.machine.apply(index, term, command);
        waiter.command_applied(index, reply.expect("memory has no faults"));
        let mut model = self
            .models
            .values()
            .next_back()
            .cloned()
            .unwrap_or_default();
        let (changes, outcome) = self.take_ended().expect("one waits for each entry");
        match outcome {
            // The leader has seen every conflict, so apply must reject nothing.
            ProposeOutcome::Applied { reply, .. } => {
                assert!(
                    matches!(reply, Reply::Write(_) | Reply::Committed),
                    "{reply:?}"
                );
            }
            other => panic!("an entry was applied, and its writer heard {other:?}"),
        }
        changes.into_iter().for_each(|it| it.apply(&mut model));
        assert_eq!(shown(&self.machine.reader().snapshot()), model);
        self.models.insert(index, model);
        let written = self.machine.take_written().expect("it was tracked");
        let report = Event::Written(vec![(entry.index, written)]);
        self.turn(vec![report, Event::Applied(entry.index)]);
        true
    }

    fn take_ended(&self) -> Option<Ended> {
        self.ended.lock().expect("one thread").pop()
    }

    /// Applies entries up to `index`, and no further.
    fn apply_to(&mut self, index: u64) {
        for _ in 0..1_000 {
            if self.applied() >= index {
                return;
            }
            if !self.apply() {
                self.sync();
                self.wait();
            }
        }
        panic!("no entry ever comes at {index}");
    }

    fn apply_all(&mut self) {
        while !(self.unapplied.is_empty() && self.core.waiting_proposals.is_empty())
            || self.unsynced.is_some()
        {
            self.apply_to(self.core.replica.last().index.0);
            self.wait();
        }
    }

    fn done(&self, changes: Vec<Change>) -> crate::events::ProposeDone {
        let ended = self.ended.clone();
        Box::new(move |outcome| ended.lock().expect("one thread").push((changes, outcome)))
    }

    fn write(&mut self, change: Change, is_named: bool) {
        let command = change.command(&self.machine.reader().snapshot());
        let payload = Payload::from(command.encode());
        let done = self.done(vec![change]);
        self.turn(vec![match is_named {
            true => Event::ProposeNamed {
                payload,
                written: WriteSet::of(&command),
                done,
            },
            false => Event::Propose { payload, done },
        }]);
        match self.take_ended() {
            None => {}
            Some((_, ProposeOutcome::HeldBy(holder))) => {
                let mut open = self.open.iter().flatten();
                assert!(open.any(|it| it.id == holder), "{holder:?} has ended");
            }
            Some((_, other)) => panic!("a write was answered at once: {other:?}"),
        }
    }

    /// A transaction on the newest state, and the state that it must see.
    fn read(&self, is_strict: bool) -> (Transaction, Model) {
        let snapshot = self.machine.reader().snapshot();
        let transaction = match is_strict {
            true => Transaction::strict(snapshot),
            false => Transaction::new(snapshot),
        };
        (transaction, self.models[&self.applied()].clone())
    }

    fn begin(&mut self, which: usize, is_strict: bool) {
        if self.open[which].is_some() {
            return;
        }
        self.issued += 1;
        let id = TransactionId(self.issued);
        let (told, done) = ReplySlot::new();
        self.turn(vec![Event::BeginTransaction { id, done }]);
        let start = loop {
            match told.take() {
                Some(start) => break start.expect("it leads"),
                None => self.apply_to(self.applied() + 1),
            }
        };
        self.apply_to(start.read_index);
        let (transaction, expected) = self.read(is_strict);
        self.open[which] = Some(Open {
            id,
            term: start.term,
            transaction,
            expected,
            changes: Vec::new(),
            is_settled: false,
            is_strict,
        });
    }

    fn hold(&mut self, id: TransactionId, read: Option<u64>, written: &WriteSet) -> HoldOutcome {
        let (told, done) = ReplySlot::new();
        self.turn(vec![Event::HoldDocuments {
            id,
            read_index: read,
            written: written.clone(),
            done,
        }]);
        self.place_waiting_proposals();
        match told.take().expect("every proposal has its index") {
            HoldOutcome::Pending { log_end } => {
                assert!(log_end > self.applied(), "an applied write is not pending");
                self.apply_to(log_end);
                self.hold(id, read, written)
            }
            outcome => outcome,
        }
    }

    fn statement(&mut self, which: usize, change: Change) {
        let is_allowed = |open: &mut Open| open.is_strict || !change.is_dependent();
        let Some(mut open) = self.open[which].take_if(is_allowed) else {
            return;
        };
        loop {
            let command = change.command(open.transaction.view());
            let executed = test_writes::execute(&open.transaction, command);
            let executed = executed.expect("memory has no faults");
            let written = executed.written.clone();
            let read_index = open.transaction.view().read_index();
            let outcome = match written.documents.is_empty() {
                true => None,
                false => Some(self.hold(open.id, Some(read_index), &written)),
            };
            match outcome {
                None => {}
                Some(HoldOutcome::Held { .. }) => {
                    open.transaction.keep(executed);
                    open.changes.push(change);
                    change.apply(&mut open.expected);
                }
                Some(HoldOutcome::HeldBy(_) | HoldOutcome::Changed) if open.is_settled => {
                    return self.turn(vec![Event::EndTransaction { id: open.id }]);
                }
                Some(HoldOutcome::HeldBy(_) | HoldOutcome::Changed) => {
                    let HoldOutcome::Held { log_end } = self.hold(open.id, None, &written) else {
                        // The lock holder has to end first.
                        break;
                    };
                    self.apply_to(log_end);
                    (open.transaction, open.expected) = self.read(open.is_strict);
                    // With the locks and a new snapshot, the statement must not conflict again.
                    open.is_settled = true;
                    let command = change.command(open.transaction.view());
                    let executed = test_writes::execute(&open.transaction, command);
                    let written = executed.expect("memory has no faults").written;
                    let read_index = open.transaction.view().read_index();
                    let again = self.hold(open.id, Some(read_index), &written);
                    assert!(matches!(again, HoldOutcome::Held { .. }), "{again:?}");
                    continue;
                }
                Some(other) => panic!("an open transaction got {other:?}"),
            }
            open.is_settled = true;
            break;
        }
        if !open.is_strict {
            open.check();
        }
        self.open[which] = Some(open);
    }

    fn commit(&mut self, which: usize) {
        let Some(open) = self.open[which].take() else {
            return;
        };
        let reads = open.transaction.reads();
        open.check();
        let session = SessionStamp {
            lsid: open.id.0.to_le_bytes().to_vec(),
            txn_number: 1,
        };
        let commit = open.transaction.commit(session, open.term, 0);
        let Some(commit) = commit.expect("memory has no faults") else {
            return self.turn(vec![Event::EndTransaction { id: open.id }]);
        };
        let payload = Payload::from(Command::CommitTransaction(commit).encode());
        let read_index = open.transaction.view().read_index();
        let mut checked = read_index;
        loop {
            let condition = reads.clone().map(|reads| ReadCondition {
                reads,
                read_index,
                checked,
            });
            let done = self.done(open.changes.clone());
            self.turn(vec![Event::ProposeCommit {
                id: open.id,
                payload: payload.clone(),
                condition,
                done,
            }]);
            self.place_waiting_proposals();
            match self.take_ended() {
                None => return,
                Some((_, ProposeOutcome::CheckAgain { log_end, .. })) => {
                    assert!(log_end > checked, "it was looked at up to there");
                    self.apply_to(log_end);
                    let mut since = self.models.range(read_index..=log_end);
                    if since.any(|(_, model)| *model != self.models[&read_index]) {
                        return self.turn(vec![Event::EndTransaction { id: open.id }]);
                    }
                    checked = log_end;
                }
                Some((_, ProposeOutcome::TransactionOvertaken)) if open.is_strict => return,
                Some((_, other)) => panic!("a transaction could not end: {other:?}"),
            }
        }
    }

    fn give_up(&mut self, which: usize) {
        if let Some(open) = self.open[which].take() {
            self.turn(vec![Event::EndTransaction { id: open.id }]);
        }
    }

    fn step(&mut self, step: &Step) {
        match *step {
            Step::Write { change, is_named } => self.write(change, is_named),
            Step::Begin { which, is_strict } => self.begin(which, is_strict),
            Step::Statement(which, change) => self.statement(which, change),
            Step::Commit(which) => self.commit(which),
            Step::GiveUp(which) => self.give_up(which),
            Step::Sync => self.sync(),
            Step::Apply => drop(self.apply()),
            Step::Wait => self.wait(),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn no_update_is_lost(steps in prop::collection::vec(step(), 1..80)) {
        let mut member = Member::new();
        steps.iter().for_each(|step| member.step(step));
        (0..TRANSACTIONS).for_each(|which| member.commit(which));
        member.apply_all();
        prop_assert!(!member.core.has_open_transactions());
        prop_assert!(member.core.transactions.held.is_empty());
    }
}
