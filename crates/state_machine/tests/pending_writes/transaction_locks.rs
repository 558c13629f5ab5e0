//! Writes and transactions that want the same documents.

use state_machine::{IdKey, SessionStamp, WriteSet};
use writes::{Obstacle, Reservation, TransactionLocks};

use super::*;

fn hashes(ids: &[i32]) -> Vec<u64> {
    let hash = |id: &i32| WriteSet::document(&places(), IdKey::of((*id).into()).as_bytes());
    ids.iter().map(hash).collect()
}

fn signal() -> (Box<dyn FnOnce() + Send>, impl Fn() -> bool) {
    let is_woken = Arc::new(AtomicBool::new(false));
    let flag = is_woken.clone();
    let wake = Box::new(move || flag.store(true, Ordering::Relaxed));
    (wake, move || is_woken.load(Ordering::Relaxed))
}

fn held(evaluation: Evaluation) -> LatchKey {
    match evaluation {
        Evaluation::Held(key) => key,
        _ => panic!("a transaction holds it"),
    }
}

fn take(locks: &TransactionLocks, hashes: &[u64]) -> Result<(), Obstacle> {
    locks.take(hashes, Reservation::None)
}

impl Leader {
    fn of_three() -> Leader {
        Leader::with((1..=3).map(|id| doc! {"_id": id, "n": 0}))
    }

    fn transaction(&self, id: u64, hashes: &[u64]) -> TransactionLocks {
        let locks = self.pending.transaction_locks(id);
        assert_eq!(take(&locks, hashes), Ok(()));
        locks
    }

    fn run(&mut self, writer: &mut Writer, write: &WriteCommand) -> Vec<StatementResult> {
        let evaluated = ready(self.evaluate(writer, write, None));
        let proposed = self.submit(writer, evaluated, None).expect("it is current");
        writer.release();
        self.apply(proposed)
    }
}

#[test]
fn an_entry_ends_before_the_first_change_of_a_held_document() {
    let mut leader = Leader::of_three();
    let (_locks, mut writer) = (
        leader.transaction(1, &hashes(&[2])),
        leader.pending.writer(),
    );
    let unchanged = update(doc! {"_id": 2}, doc! {"$set": {"n": 0}}, Vec::new());
    let unmatched = delete(doc! {"_id": 2, "n": 5}, Vec::new());
    let bulk = vec![
        increment(1),
        unchanged,
        unmatched,
        increment(2),
        increment(3),
    ];
    assert_eq!(leader.run(&mut writer, &write(bulk)).len(), 3);
    for change in [increment(2), delete(doc! {"_id": 2}, Vec::new())] {
        held(leader.evaluate(&mut writer, &write(vec![change]), None));
    }
}

#[test]
fn a_statement_that_stops_at_a_held_document_assigns_it_no_number() {
    let mut leader = Leader::of_three();
    leader.host.apply(&Command::ModifyCollection {
        index: None,
        namespace: places(),
        changes: raw(doc! {state_machine::OWN_OPTIONS: {"autoIncrement": {"field": "k"}}}),
    });
    let (locks, mut writer) = (
        leader.transaction(1, &hashes(&[2])),
        leader.pending.writer(),
    );
    let mut all = update(
        doc! {"_id": {"$in": [1, 2]}},
        doc! {"$inc": {"n": 1}},
        Vec::new(),
    );
    if let Operation::Update { multi, .. } = &mut all {
        *multi = true;
    }
    let results = leader.run(&mut writer, &write(vec![all]));
    assert!(
        matches!(&results[..], [StatementResult::Suspended { remaining, .. }] if remaining.len() == 1)
    );
    drop(locks);
    leader.run(&mut writer, &write(vec![increment(2)]));
    let numbers = leader
        .host
        .documents()
        .into_iter()
        .map(|it| it.get("k").cloned());
    let numbers = Vec::from_iter(numbers.flatten().map(|it| it.to_string()));
    assert_eq!(numbers, ["1", "2"]);
}

#[test]
fn an_insert_waits_for_the_transaction_that_has_inserted_its_id() {
    let mut leader = Leader::of_three();
    let mut writer = leader.pending.writer();
    let both = write(vec![insert(doc! {"_id": 4}), insert(doc! {"_id": 5})]);
    let evaluated = ready(leader.evaluate(&mut writer, &both, None));
    let _locks = leader.transaction(1, &hashes(&[5]));
    assert!(leader.submit(&mut writer, evaluated, None).is_none());
    assert_eq!(leader.run(&mut writer, &both), [StatementResult::Inserted]);
    held(leader.evaluate(&mut writer, &write(vec![insert(doc! {"_id": 5})]), None));
}

#[test]
fn every_write_waits_for_the_holder_of_its_collection() {
    let mut leader = Leader::of_three();
    let locks = leader.transaction(1, &[WriteSet::place(&places())]);
    let (mut writer, command) = (leader.pending.writer(), write(vec![increment(1)]));
    let evaluated = ready(leader.evaluate(&mut writer, &command, None));
    assert!(leader.submit(&mut writer, evaluated, None).is_none());
    let (key, (wake, is_woken)) = (held(leader.evaluate(&mut writer, &command, None)), signal());
    writer.await_holder(key, wake);
    assert!(!is_woken());
    drop(locks);
    assert!(is_woken());
    assert_eq!(leader.run(&mut writer, &command), [updated(1, 1)]);
    drop(writer);
    assert!(leader.pending.is_idle());
}

#[test]
fn a_waiting_write_precedes_the_next_transaction() {
    let leader = Leader::of_three();
    let first = leader.transaction(1, &hashes(&[1]));
    let (next, wanted) = (leader.pending.transaction_locks(2), hashes(&[1, 3]));
    let [mut writer, mut waiter] = [(); 2].map(|()| leader.pending.writer());
    let key = held(leader.evaluate(&mut writer, &write(vec![increment(1)]), None));
    writer.await_holder(key, signal().0);
    assert_eq!(take(&first, &hashes(&[1, 2])), Ok(()));
    let mut check_wait = |obstacle, overridden, end: &mut dyn FnMut()| {
        assert_eq!(next.take(&wanted, overridden), Err(obstacle));
        let (wake, is_woken) = signal();
        waiter.await_transactions(obstacle, wake);
        assert!(!is_woken());
        end();
        assert!(is_woken());
    };
    let [firm, tentative] = [Reservation::Firm, Reservation::Tentative];
    check_wait(Obstacle::Held(key, 1), firm, &mut || first.release());
    check_wait(Obstacle::Reserved(key, firm), tentative, &mut || {
        writer.weaken_reservations()
    });
    check_wait(
        Obstacle::Reserved(key, tentative),
        Reservation::None,
        &mut || writer.cancel_reservations(),
    );
    assert_eq!(take(&first, &hashes(&[3])), Err(Obstacle::Ended));
    assert_eq!(take(&next, &wanted), Ok(()));
    drop((next, waiter));
    assert!(leader.pending.is_idle());
}

#[test]
fn a_reservation_that_is_overridden_delays_no_later_transaction() {
    let leader = Leader::of_three();
    let (mut writer, document) = (leader.pending.writer(), hashes(&[1]));
    writer.reserve(&document, Reservation::Tentative);
    let first = leader.pending.transaction_locks(1);
    assert_eq!(first.take(&document, Reservation::Tentative), Ok(()));
    drop(first);
    leader.transaction(2, &document);
}

#[test]
fn a_transaction_invalidates_only_an_evaluation_that_changes_its_document() {
    let leader = Leader::of_three();
    let bulk = write(vec![
        delete(doc! {"_id": 1, "n": 5}, Vec::new()),
        increment(2),
    ]);
    for (id, is_submitted) in [(2, false), (1, true)] {
        let mut writer = leader.pending.writer();
        let evaluated = ready(leader.evaluate(&mut writer, &bulk, None));
        let _locks = leader.transaction(1, &hashes(&[id]));
        assert_eq!(
            leader.submit(&mut writer, evaluated, None).is_some(),
            is_submitted
        );
    }
}

#[test]
fn a_large_transaction_releases_only_its_own_documents() {
    let (leader, many) = (Leader::of_three(), Vec::from_iter((0..3_000).chain(0..9)));
    for has_company in [false, true] {
        let large = leader.transaction(1, &many);
        let other = has_company.then(|| leader.transaction(2, &[3_000]));
        let next = leader.pending.transaction_locks(3);
        assert!(take(&next, &[2_999]).is_err());
        drop(large);
        assert_eq!(take(&next, &many), Ok(()));
        assert_eq!(take(&next, &[3_000]).is_err(), has_company);
        drop((next, other));
        assert!(leader.pending.is_idle());
    }
}

#[test]
fn the_retry_of_an_applied_write_does_not_wait() {
    let mut leader = Leader::of_three();
    let mut command = write(vec![increment(1)]);
    command.session = Some(SessionStamp {
        lsid: vec![1; 16],
        txn_number: 1,
    });
    let first = leader.run(&mut leader.pending.writer(), &command);
    let _locks = leader.transaction(1, &hashes(&[1]));
    assert_eq!(leader.run(&mut leader.pending.writer(), &command), first);
    assert_eq!(leader.host.documents()[0], doc! {"_id": 1, "n": 1});
}

#[test]
fn a_guard_stops_writes_until_its_last_transaction_ends_but_stops_no_transaction() {
    let mut leader = Leader::of_three();
    let [first, second] = [1, 2].map(|id| leader.pending.transaction_locks(id));
    for locks in [&first, &second, &second] {
        locks.guard(&hashes(&[1]));
    }
    drop(leader.transaction(3, &hashes(&[1])));
    let (mut writer, change) = (leader.pending.writer(), write(vec![increment(1)]));
    let (key, (wake, is_woken)) = (held(leader.evaluate(&mut writer, &change, None)), signal());
    writer.await_holder(key, wake);
    drop(first);
    assert!(!is_woken());
    drop(second);
    assert!(is_woken());
    assert_eq!(leader.run(&mut writer, &change), [updated(1, 1)]);
    drop(writer);
    assert!(leader.pending.is_idle());
}
