//! Writes and transactions that want the same documents.

use super::*;
use crate::{EvaluationOptions, IdKey, Obstacle, SessionStamp, TransactionLocks, WriteSet};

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

impl Leader {
    fn of_three() -> Leader {
        Leader::with((1..=3).map(|id| doc! {"_id": id, "n": 0}))
    }

    fn transaction(&self, id: u64, hashes: &[u64]) -> TransactionLocks {
        let locks = self.pending.transaction_locks(id);
        assert_eq!(self.take(&locks, hashes), Ok(()));
        locks
    }

    fn take(&self, locks: &TransactionLocks, hashes: &[u64]) -> Result<(), Obstacle> {
        locks.take(hashes, &mut self.pending.writer(), false)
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
        changes: raw(doc! {crate::OWN_OPTIONS: {"autoIncrement": {"field": "k"}}}),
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
    assert!(leader.pending.is_idle());
}

#[test]
fn a_waiting_write_precedes_the_next_transaction_even_if_it_is_searched_again() {
    let mut leader = Leader::of_three();
    let (first, next) = (
        leader.transaction(1, &hashes(&[1])),
        leader.pending.transaction_locks(2),
    );
    let (mut writer, command) = (leader.pending.writer(), write(vec![increment(1)]));
    let key = held(leader.evaluate(&mut writer, &command, None));
    writer.await_holder(key, signal().0);
    assert_eq!(leader.take(&first, &hashes(&[1, 2])), Ok(()));
    assert_eq!(
        leader.take(&next, &hashes(&[1, 3])),
        Err(Obstacle::Held(key, 1))
    );
    first.release();
    assert_eq!(leader.take(&first, &hashes(&[3])), Err(Obstacle::Ended));
    let stale = update(doc! {"n": 7}, doc! {"$inc": {"n": 1}}, vec![1.into()]);
    assert_eq!(
        leader.run(&mut writer, &write(vec![stale])),
        [StatementResult::Stale]
    );
    assert_eq!(
        leader.take(&next, &hashes(&[1, 3])),
        Err(Obstacle::Reserved(key))
    );
    let (mut waiter, (wake, is_woken)) = (leader.pending.writer(), signal());
    waiter.await_transactions(key, wake);
    assert!(!is_woken());
    assert_eq!(leader.run(&mut writer, &command), [updated(1, 1)]);
    assert!(is_woken());
    assert_eq!(next.take(&hashes(&[1, 3]), &mut waiter, false), Ok(()));
    drop((next, waiter));
    assert!(leader.pending.is_idle());
}

#[test]
fn a_reservation_that_is_overridden_delays_no_later_transaction() {
    let leader = Leader::of_three();
    let (mut writer, document) = (leader.pending.writer(), hashes(&[1]));
    writer.reserve(&document);
    let first = leader.pending.transaction_locks(1);
    assert_eq!(
        first.take(&document, &mut leader.pending.writer(), true),
        Ok(())
    );
    drop(first);
    leader.transaction(2, &document);
}

#[test]
fn a_transaction_gets_two_documents_whose_latches_are_never_free() {
    let leader = Leader::of_three();
    let queue_for = |id: i32| {
        let mut writer = leader.pending.writer();
        let is_granted = match leader.evaluate(&mut writer, &write(vec![increment(id)]), None) {
            Evaluation::Busy(latch) => await_latch(&mut writer, latch),
            _ => Arc::new(AtomicBool::new(true)),
        };
        (writer, is_granted)
    };
    let mut others = [1, 2].map(|id| (id, queue_for(id)));
    let (locks, mut writer) = (leader.pending.transaction_locks(1), leader.pending.writer());
    let mut waits = 0;
    while let Err(obstacle) = locks.take(&hashes(&[1, 2]), &mut writer, false) {
        let Obstacle::Latched(latch) = obstacle else {
            panic!("{obstacle:?}");
        };
        waits += 1;
        assert!(waits <= 2, "it starves");
        let is_granted = await_latch(&mut writer, latch);
        for (id, other) in &mut others {
            if other.1.load(Ordering::Relaxed) {
                *other = queue_for(*id);
            }
        }
        assert!(is_granted.load(Ordering::Relaxed));
    }
    assert!(waits > 0);
}

#[test]
fn a_read_of_a_held_document_waits_only_on_request() {
    let leader = Leader::of_three();
    let (_locks, mut writer) = (
        leader.transaction(1, &hashes(&[1])),
        leader.pending.writer(),
    );
    let unmatched = write(vec![delete(doc! {"_id": 1, "n": 5}, Vec::new())]);
    ready(leader.evaluate(&mut writer, &unmatched, None));
    let options = EvaluationOptions {
        waits_to_read: true,
        ..EvaluationOptions::default()
    };
    let (command, reader) = (Command::Write(unmatched), leader.host.machine.reader());
    held(
        writer
            .evaluate(&command, &reader, &options)
            .expect("no fault"),
    );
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
