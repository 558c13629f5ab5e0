//! Writers that evaluate on pending state, with every order of evaluation, rejection and apply.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bson::{Bson, Document, RawDocumentBuf, doc};
use proptest::collection::vec;
use proptest::prelude::*;
use state_machine::command::{MatchChange, WriteStep};
use state_machine::{
    ClaimOrder, Claims, Command, Edition, Image, Operation, Reply, StatementResult, WriteCommand,
};
use writes::{Evaluated, Evaluation, InFlight, LatchKey, Outcomes, PendingWrites, Watch, Writer};

use super::host::*;

mod divergence;
mod races;
mod transaction_locks;

/// A leader whose entries the test proposes and applies one by one.
struct Leader {
    host: Host,
    pending: PendingWrites,
}

/// An entry in the log.
struct Proposed {
    results: Command,
    in_flight: InFlight,
    outcomes: Outcomes,
}

/// The documents that a search has read, and its log index.
struct Searched {
    documents: Vec<Document>,
    index: u64,
}

impl Searched {
    fn all(host: &Host) -> Searched {
        Searched {
            documents: host.documents(),
            index: host.machine.applied().index,
        }
    }
}

impl Leader {
    fn with(documents: impl IntoIterator<Item = Document>) -> Leader {
        Leader::with_options(doc! {}, documents)
    }

    fn with_options(options: Document, documents: impl IntoIterator<Item = Document>) -> Leader {
        let mut host = Host::new();
        if !options.is_empty() {
            let (namespace, options) = (places(), raw(options));
            host.apply(&Command::CreateCollection { namespace, options });
        }
        host.apply(&create_index(
            doc! {"u": 1},
            "u",
            doc! {"unique": true, "sparse": true},
        ));
        host.write(write(documents.into_iter().map(insert).collect()));
        let pending = PendingWrites::default();
        Leader { host, pending }
    }

    fn evaluate(
        &self,
        writer: &mut Writer,
        write: &WriteCommand,
        watch: Option<&Watch>,
    ) -> Evaluation {
        let (command, reader) = (Command::Write(write.clone()), self.host.machine.reader());
        let mut options = writes::EvaluationOptions::watching(watch);
        // Some requests have met a duplicate key or an eviction before.
        options.window.predicts = reader.applied_index() % 3 != 0;
        test_writes::evaluate(writer, &command, &reader, options).expect("no fault")
    }

    /// Evaluates the one statement of `write`, whose search has read these versions.
    fn evaluate_searched(
        &self,
        writer: &mut Writer,
        write: &WriteCommand,
        searched: &Searched,
    ) -> Evaluation {
        let (change, mut targets) = test_writes::parse(write, 0, None).expect("it is valid");
        let documents = searched.documents.iter();
        targets.documents = documents
            .map(|it| raw(it.clone()).as_bytes().into())
            .collect();
        targets.read_at = Some(searched.index);
        let (reader, options) = (self.host.machine.reader(), Default::default());
        let add = |it: &mut writes::Evaluator<'_>| it.change(0, &change, &targets);
        (writer.evaluate(test_writes::header(write), &reader, options, add)).expect("no fault")
    }

    fn submit(
        &self,
        writer: &mut Writer,
        evaluated: Evaluated,
        watch: Option<&Watch>,
    ) -> Option<Proposed> {
        let (results, mut in_flight) = (evaluated.command().clone(), None);
        let reader = self.host.machine.reader();
        let outcomes = evaluated.submit(writer, &reader, watch, |it| in_flight = Some(it));
        Some(Proposed {
            results,
            outcomes: outcomes.expect("no fault")?,
            in_flight: in_flight?,
        })
    }

    fn propose(&self, operation: Operation) -> Proposed {
        let mut writer = self.pending.writer();
        let evaluated = ready(self.evaluate(&mut writer, &write(vec![operation]), None));
        self.submit(&mut writer, evaluated, None)
            .expect("it is current")
    }

    /// Applies an entry and returns its results, which are empty if the write has to be evaluated
    /// again.
    fn apply(&mut self, mut proposed: Proposed) -> Vec<StatementResult> {
        let reply = self.host.apply(&proposed.results);
        proposed.in_flight.settle(Some(&reply));
        match proposed.outcomes.resolve(reply) {
            Some(Reply::Write(reply)) => reply.results.into_iter().map(|(_, it)| it).collect(),
            None => Vec::new(),
            Some(other) => panic!("a write was answered with {other:?}"),
        }
    }
}

fn ready(evaluation: Evaluation) -> Evaluated {
    match evaluation {
        Evaluation::Ready(evaluated) => evaluated,
        Evaluation::Busy(_) | Evaluation::Held(_) => panic!("the document is free"),
    }
}

fn await_latch(writer: &mut Writer, latch: LatchKey) -> Arc<AtomicBool> {
    let is_woken = Arc::new(AtomicBool::new(false));
    let flag = is_woken.clone();
    writer.await_latch(latch, Box::new(move || flag.store(true, Ordering::Relaxed)));
    is_woken
}

fn increment(id: i32) -> Operation {
    update(doc! {"_id": id}, doc! {"$inc": {"n": 1}}, Vec::new())
}

#[test]
fn writes_of_one_document_are_pipelined() {
    let mut leader = Leader::with([doc! {"_id": 1, "n": 0}]);
    let log: Vec<Proposed> = (0..32).map(|_| leader.propose(increment(1))).collect();
    for proposed in log {
        assert_eq!(leader.apply(proposed), [updated(1, 1)]);
    }
    assert_eq!(leader.host.documents(), [doc! {"_id": 1, "n": 32}]);
    assert!(leader.pending.is_idle());
}

const LARGE_BYTES: usize = 500_000;

fn with_large_document() -> Leader {
    Leader::with([doc! {"_id": 1, "n": 0, "text": "x".repeat(LARGE_BYTES)}])
}

#[test]
fn evaluating_an_update_copies_the_document_once() {
    let mut leader = with_large_document();
    let mut log = Vec::new();
    // The first write reads the applied version, and the second reads the pending one.
    for _ in 0..2 {
        let allocated = allocation_counter::measure(|| log.push(leader.propose(increment(1))));
        let allowed = LARGE_BYTES as u64 * 11 / 10;
        assert!(allocated.bytes_total < allowed, "{allocated:?}");
    }
    for proposed in log {
        assert_eq!(leader.apply(proposed), [updated(1, 1)]);
    }
    assert_eq!(leader.host.documents()[0].get_i32("n").ok(), Some(2));
}

#[test]
fn a_pending_version_that_has_shrunk_holds_no_large_buffer() {
    let leader = with_large_document();
    let unset = update(doc! {"_id": 1}, doc! {"$unset": {"text": 1}}, Vec::new());
    let mut log = Vec::new();
    let allocated = allocation_counter::measure(|| log.push(leader.propose(unset)));
    let allowed = LARGE_BYTES as i64 / 10;
    assert!(allocated.bytes_current < allowed, "{allocated:?}");
}

#[test]
fn parallel_evaluations_share_one_memory_limit() {
    let text = "x".repeat(100_000);
    let leader = Leader::with((0..80).map(|id| doc! {"_id": id, "text": &text}));
    let options = writes::EvaluationOptions {
        bytes_max: Some(3_000_000),
        ..Default::default()
    };
    let mut writers = [(); 4].map(|()| leader.pending.writer());
    let evaluate = |(writer, first): (&mut Writer, i32)| {
        let command = Command::Write(write((first..first + 20).map(increment).collect()));
        let evaluation =
            test_writes::evaluate(writer, &command, &leader.host.machine.reader(), options);
        match ready(evaluation.expect("no fault")).command() {
            Command::Results(results) => results.statements.len(),
            other => panic!("{other:?}"),
        }
    };
    let counts = writers.iter_mut().zip((0..).step_by(20)).map(evaluate);
    assert_eq!(Vec::from_iter(counts), [20, 12, 3, 3]);
    drop(writers);
    assert!(leader.pending.is_idle());
}

#[test]
fn an_outdated_version_from_the_search_is_never_applied() {
    for outdated in 1..=3 {
        let mut leader = Leader::with([1, 2, 3].map(|id| doc! {"_id": id, "n": 0}));
        let searched = Searched::all(&leader.host);
        leader.apply(leader.propose(increment(outdated)));
        let mut all = update(
            doc! {},
            doc! {"$inc": {"n": 10}},
            vec![1.into(), 2.into(), 3.into()],
        );
        if let Operation::Update { multi, .. } = &mut all {
            *multi = true;
        }
        let mut writer = leader.pending.writer();
        let evaluated = ready(leader.evaluate_searched(&mut writer, &write(vec![all]), &searched));
        let proposed = leader.submit(&mut writer, evaluated, None);
        let results = leader.apply(proposed.expect("it is current"));
        // The first candidate is always reread, and if it is outdated, the others are reread too.
        // Otherwise apply stops at the outdated one.
        let done = if outdated == 1 { 3 } else { outdated - 1 };
        let counts = updated(done as u64, done as u64);
        let expected = match done {
            3 => counts,
            _ => StatementResult::Suspended {
                done: Box::new(counts),
                remaining: (outdated..=3).map(Into::into).collect(),
            },
        };
        assert_eq!(results, [expected]);
        let n = |id| i32::from(id == outdated) + 10 * i32::from(id <= done);
        let documents = [1, 2, 3].map(|id| doc! {"_id": id, "n": n(id)});
        assert_eq!(leader.host.documents(), documents);
    }
}

#[test]
fn a_small_batch_is_not_split_by_a_lost_write_to_its_second_document() {
    let documents = |n: i32| [1, 2].map(|id| doc! {"_id": id, "n": n});
    let mut leader = Leader::with(documents(0));
    let mut lost = Some(leader.propose(increment(2)));
    for (results, n) in [(Vec::new(), 0), (vec![updated(1, 1); 2], 1)] {
        let mut writer = leader.pending.writer();
        let batch = write(vec![increment(1), increment(2)]);
        let evaluated = ready(leader.evaluate(&mut writer, &batch, None));
        let proposed = leader.submit(&mut writer, evaluated, None);
        drop((writer, lost.take()));
        assert_eq!(leader.apply(proposed.expect("it is current")), results);
        assert_eq!(leader.host.documents(), documents(n));
    }
}

#[test]
fn writes_that_depend_on_a_lost_write_are_not_applied() {
    let mut leader = Leader::with([doc! {"_id": 1, "n": 0}]);
    let lost = leader.propose(update(
        doc! {"_id": 1},
        doc! {"$set": {"n": "text"}},
        Vec::new(),
    ));
    let dependents = [
        increment(1),
        delete(doc! {"_id": 1, "n": 0}, Vec::new()),
        update(doc! {"_id": 1}, doc! {"$set": {"n": "text"}}, Vec::new()),
        update(doc! {"_id": 1}, doc! {"$set": {"m": 1}}, Vec::new()),
    ];
    let dependents = dependents.map(|operation| leader.propose(operation));
    let mut late = leader.pending.writer();
    let evaluated = ready(leader.evaluate(&mut late, &write(vec![increment(1)]), None));
    drop(lost);
    assert!(leader.submit(&mut late, evaluated, None).is_none());
    let Evaluation::Busy(latch) = leader.evaluate(&mut late, &write(vec![increment(1)]), None)
    else {
        panic!("the version is unknown");
    };
    let is_woken = await_latch(&mut late, latch);
    for dependent in dependents {
        assert!(!is_woken.load(Ordering::Relaxed));
        assert_eq!(leader.apply(dependent), []);
    }
    assert!(is_woken.load(Ordering::Relaxed));
    let next = leader.propose(increment(1));
    let last = leader.propose(increment(1));
    assert_eq!(
        [next, last].map(|it| leader.apply(it)),
        [[updated(1, 1)], [updated(1, 1)]]
    );
    assert_eq!(leader.host.documents(), [doc! {"_id": 1, "n": 2}]);
}

#[test]
fn a_latch_delays_only_writers_of_its_document_and_passes_in_order() {
    let leader = Leader::with([doc! {"_id": 1}, doc! {"_id": 2}]);
    let mut slow = leader.pending.writer();
    ready(leader.evaluate(&mut slow, &write(vec![increment(1)]), None));
    let mut bulk = leader.pending.writer();
    let both = write(vec![increment(2), increment(1)]);
    let evaluated = ready(leader.evaluate(&mut bulk, &both, None));
    assert!(matches!(evaluated.command(), Command::Results(it) if it.statements.len() == 1));
    let [first, gives_up, last] = [(); 3].map(|()| {
        let mut writer = leader.pending.writer();
        let Evaluation::Busy(latch) =
            leader.evaluate(&mut writer, &write(vec![increment(1)]), None)
        else {
            panic!("the latch is held");
        };
        let is_granted = await_latch(&mut writer, latch);
        (writer, is_granted)
    });
    drop((gives_up, slow));
    assert!(first.1.load(Ordering::Relaxed) && !last.1.load(Ordering::Relaxed));
    drop(first);
    assert!(last.1.load(Ordering::Relaxed));
    drop((last, bulk));
    assert!(leader.pending.is_idle());
}

/// Each latch passes directly from one single-document writer to the next, so neither latch is ever
/// free.
#[test]
fn a_statement_that_needs_two_hot_latches_gets_both() {
    let leader = Leader::with([doc! {"_id": 1}, doc! {"_id": 2}]);
    let queue_for = |id: i32| {
        let mut writer = leader.pending.writer();
        let is_granted = match leader.evaluate(&mut writer, &write(vec![increment(id)]), None) {
            Evaluation::Busy(latch) => await_latch(&mut writer, latch),
            _ => Arc::new(AtomicBool::new(true)),
        };
        (writer, is_granted)
    };
    let mut others = [1, 2].map(|id| (id, queue_for(id)));
    let both = write(vec![delete(
        doc! {"_id": {"$in": [1, 2]}, "on": true},
        Vec::new(),
    )]);
    let (mut writer, mut waits) = (leader.pending.writer(), 0);
    while let Evaluation::Busy(latch) = leader.evaluate(&mut writer, &both, None) {
        waits += 1;
        assert!(waits <= 3, "it starves");
        let is_granted = await_latch(&mut writer, latch);
        for (id, other) in &mut others {
            if other.1.load(Ordering::Relaxed) {
                *other = queue_for(*id);
            }
        }
        assert!(is_granted.load(Ordering::Relaxed));
    }
}

#[test]
fn an_update_advances_a_new_sequence_past_the_documents_existing_value() {
    let mut host = Host::new();
    host.one(insert(doc! {"_id": 1, "k": 50}));
    host.apply(&Command::ModifyCollection {
        namespace: places(),
        changes: raw(doc! {state_machine::OWN_OPTIONS: {"autoIncrement": {"field": "k"}}}),
        index: None,
    });
    host.one(increment(1));
    host.one(insert(doc! {"_id": 2}));
    assert_eq!(host.documents()[1], doc! {"_id": 2, "k": 51_i64});
}

#[test]
fn a_validator_that_is_added_in_flight_applies() {
    let mut leader = Leader::with([doc! {"_id": 1}]);
    let unchecked = leader.propose(insert(doc! {"_id": 2}));
    leader.host.apply(&Command::ModifyCollection {
        namespace: places(),
        changes: raw(doc! {"validator": {"n": 1}}),
        index: None,
    });
    assert_eq!(leader.apply(unchecked), []);
    let checked = leader.propose(insert(doc! {"_id": 2}));
    assert!(matches!(
        leader.apply(checked)[..],
        [StatementResult::Failed(_)]
    ));
}

#[test]
fn a_small_change_of_a_large_document_is_a_small_entry() {
    let text: String = (0..100_000).map(|n| n.to_string()).collect();
    let leader = Leader::with([doc! {"_id": 1, "n": i32::MAX, "text": &text, "m": 0}]);
    let change = doc! {"$inc": {"n": 1, "m": 1}, "$set": {"copy": &text[..50_000].to_uppercase()}};
    let proposed = leader.propose(update(doc! {"_id": 1}, change, Vec::new()));
    // The new value is in the log once, for both the document and its change event.
    let bytes = proposed.results.encode().len();
    assert!((50_000..50_400).contains(&bytes), "{bytes}");
    let Command::Results(results) = &proposed.results else {
        panic!("a write has results");
    };
    assert_eq!(
        Command::decode(&proposed.results.encode()).as_ref(),
        Ok(&proposed.results)
    );
    let is_diff = |step: &WriteStep| {
        matches!(
            step,
            WriteStep::Match {
                change: MatchChange::Update { diff: Some(_), .. },
                ..
            }
        )
    };
    assert!(results.steps().all(is_diff));
}

const IDS: i32 = 6;

/// A statement before it is planned.
#[derive(Debug, Clone)]
enum Request {
    Direct(Operation),
    /// A sorted write, which takes the first document with `n` below 2 in this sort order.
    Claim(Document),
}

fn request((kind, id, n): (i32, i32, i32)) -> Request {
    let by_id = doc! {"_id": id};
    Request::Direct(match kind {
        0 => insert(doc! {"_id": id, "n": 0, "u": n, "rank": n * IDS + id}),
        1 => upsert(
            by_id,
            doc! {"$inc": {"n": 1}, "$set": {"rank": n * IDS + id}},
            None,
        ),
        2 => update(
            doc! {"_id": id, "n": n},
            doc! {"$set": {"n": 0, "u": n}},
            Vec::new(),
        ),
        3 => delete(by_id, Vec::new()),
        4 => update(
            by_id,
            doc! {"$set": {"n": 0, "rank": n * IDS + id}},
            Vec::new(),
        ),
        5 => update(by_id, doc! {"$set": {"u.field": n}}, Vec::new()),
        6 => return Request::Claim(doc! {"rank": 1}),
        7 => return Request::Claim(doc! {"$natural": 1}),
        _ => return Request::Claim(doc! {"$natural": -1}),
    })
}

/// A claim whose candidates are its first `limit` matches, and whether those are all of its
/// matches.
fn matches(host: &Host, sort: &Document, limit: usize) -> (Operation, bool) {
    let mut found = host.documents();
    found.retain(|it| it.get_i32("n").is_ok_and(|n| n < 2));
    match sort.get("$natural") {
        None => found.sort_by_key(|it| it.get_i32("rank").ok()),
        Some(Bson::Int32(-1)) => found.reverse(),
        Some(_) => {}
    }
    let candidates = found
        .iter()
        .take(limit)
        .map(|it| id(it.get("_id").cloned()));
    let filter = doc! {"n": {"$lt": 2}};
    let mut operation = update(filter, doc! {"$inc": {"n": 1}}, candidates.collect());
    if let Operation::Update { image, .. } = &mut operation {
        *image = Image::After;
    }
    (operation, found.len() <= limit)
}

/// A client's write between two phases (planning, evaluation, submission), where other clients can
/// interleave.
struct Client {
    requests: Vec<Request>,
    command: WriteCommand,
    watch: Watch,
    evaluated: Option<(Writer, Evaluated)>,
}

impl Client {
    /// Plans the requests as one command. A claim gets a command of its own, as it would from the
    /// planner.
    fn plan(leader: &Leader, mut requests: Vec<Request>) -> Client {
        let watch = leader
            .pending
            .watch(&places(), leader.host.snapshot().catalog());
        let claims = requests
            .iter()
            .position(|it| matches!(it, Request::Claim(_)));
        requests.truncate(claims.map_or(usize::MAX, |at| at.max(1)));
        let mut command = write(Vec::new());
        let operations = requests.iter().map(|request| match request {
            Request::Direct(operation) => operation.clone(),
            Request::Claim(sort) => {
                let (operation, is_complete) = matches(&leader.host, sort, 3);
                let sort: RawDocumentBuf = raw(sort.clone());
                command.terms.claims = Some(Claims {
                    planned_at: 0,
                    journal: None,
                    orders: vec![Some(ClaimOrder {
                        sort,
                        is_complete,
                        needs_match: false,
                    })],
                    may_pick_unnamed: true,
                });
                operation
            }
        });
        command.statements = write(operations.collect()).statements;
        command.ordered = false;
        Client {
            requests,
            command,
            watch,
            evaluated: None,
        }
    }
}

/// The first proposal is rejected, as if a transaction had locked its document. If the claim then
/// became stale, it would keep other proposals to the collection paused, and so block the commit
/// that releases the lock.
#[test]
fn a_claim_rejected_by_a_lock_keeps_its_only_candidate() {
    let mut leader = Leader::with((0..IDS).map(|id| doc! {"_id": id, "n": 0, "rank": id}));
    let mut client = Client::plan(&leader, vec![Request::Claim(doc! {"rank": 1})]);
    let propose = |leader: &Leader, client: &Client| {
        let (mut writer, watch) = (leader.pending.writer(), Some(&client.watch));
        let evaluated = ready(leader.evaluate(&mut writer, &client.command, watch));
        leader
            .submit(&mut writer, evaluated, watch)
            .expect("it is current")
    };
    propose(&leader, &client).in_flight.settle(None);
    assert_eq!(client.command.split(), Some(state_machine::Split::Narrowed));
    let results = leader.apply(propose(&leader, &client));
    assert!(
        matches!(results[..], [StatementResult::Updated { modified: 1, .. }]),
        "{results:?}"
    );
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 10_000, ..ProptestConfig::default() })]

    /// The model runs each statement in log order, through the frozen code of format 6.
    #[test]
    fn replies_and_state_are_those_of_serial_execution(
        actions in vec((0..10, 0..4usize, vec((0..9, 0..IDS, 0..4), 1..4)), 0..150),
        is_capped in any::<bool>(),
    ) {
        let documents = || (0..IDS).map(|id| doc! {"_id": id, "n": 0, "rank": id});
        let options = if is_capped { doc! {"capped": true, "size": 4096, "max": 4} } else { doc! {} };
        let start = || Leader::with_options(options.clone(), documents());
        let (mut leader, mut model) = (start(), start().host);
        let mut clients: [Option<Client>; 4] = Default::default();
        let mut log: VecDeque<(Vec<Request>, Proposed)> = VecDeque::new();
        for (action, at, requests) in actions {
            match (action, clients[at].take()) {
                (0, client) => {
                    clients[at] = client;
                    if let Some((_, mut rejected)) = log.remove(at + 1) {
 rejected.in_flight.settle(None); }
                }
                (1 | 2, client) => {
                    clients[at] = client;
                    let Some((requests, proposed)) = log.pop_front() else { continue };
                    for (request, result) in requests.into_iter().zip(leader.apply(proposed)) {
                        let operation = match request {
                            Request::Claim(_) if result == StatementResult::Stale => continue,
                            Request::Claim(sort) => matches(&model, &sort, 1).0,
                            Request::Direct(operation) => operation,
                        };
                        let serial = model.apply_in(Edition::Third, &Command::Write(write(vec![operation])));
                        let Reply::Write(serial) = serial else { panic!("{serial:?}") };
                        prop_assert_eq!(&result, &serial.results[0].1);
                    }
                    prop_assert_eq!(leader.host.documents(), model.documents());
                }
                (_, None) => clients[at] = Some(Client::plan(&leader, requests.into_iter().map(request).collect())),
                (_, Some(mut client)) => {
                    let watch = Some(&client.watch);
                    if let Some((mut writer, evaluated)) = client.evaluated.take() {
                        if let Some(proposed) = leader.submit(&mut writer, evaluated, watch) {
                            log.push_back((client.requests, proposed));
                            continue;
                        }
                    } else {
                        let mut writer = leader.pending.writer();
                        if let Evaluation::Ready(it) = leader.evaluate(&mut writer, &client.command, watch) {
                            client.evaluated = Some((writer, it));
                        }
                    }
                    clients[at] = Some(client);
                }
            }
        }
        leader.host.check();
        drop((clients, log));
        prop_assert!(leader.pending.is_idle());
    }
}
