//! Small histories that are right, and the same with one fault each.

use bson::{Document, doc};

use super::*;
use crate::Random;
use crate::history::Outcome::{Done, Failed, Unknown};

const COLLECTION: &str = "c";

fn on(action: Action) -> Statement {
    Statement {
        collection: COLLECTION.to_owned(),
        action,
    }
}

fn write(filter: Document, mutation: Mutation, scope: Scope, sort: Option<Document>) -> Statement {
    on(Action::Modify(Modify {
        filter,
        sort,
        mutation,
        scope,
    }))
}

fn increment(number: i64) -> Mutation {
    Mutation::Update {
        update: doc! { "$inc": { "n": 1 }, "$set": { MARKER: number } }.into(),
        upsert: false,
    }
}

fn updated(count: u64) -> Reply {
    Reply::Updated {
        matched: count,
        modified: count,
        upserted: None,
    }
}

/// Adds an operation, which is a transaction if it has several statements, and its events.
fn add(
    history: &mut History,
    [after, until]: [u64; 2],
    steps: Vec<(Statement, Reply)>,
    events: Vec<(u64, EventKind)>,
) {
    let number = history.records.len() as i64;
    let (statements, replies): (Vec<_>, _) = steps.into_iter().unzip();
    let is_transaction = statements.len() > 1;
    let events = events.into_iter().map(|(position, kind)| Event {
        position: Position(position),
        transaction: is_transaction.then(|| number.to_string()),
        collection: COLLECTION.to_owned(),
        marker: matches!(kind, EventKind::Insert(_) | EventKind::Update(_)).then_some(number),
        kind,
    });
    history.events.extend(events);
    history.records.push(Record {
        operation: Operation {
            number,
            statements,
            is_transaction,
        },
        after: Position(after),
        until: Position(until),
        replies,
        outcome: Done(()),
    });
}

fn stored(id: i32, n: i32, marker: i64) -> Document {
    doc! { "_id": id, "n": n, MARKER: marker }
}

/// Operation 0 has inserted two documents at position 1.
fn seeded() -> History {
    let mut history = History::default();
    let insert = on(Action::Insert(vec![stored(1, 1, 0), stored(2, 2, 0)]));
    let events = [1, 2].map(|id| (1, EventKind::Insert(id.into()))).to_vec();
    add(&mut history, [0, 1], vec![(insert, Reply::Done)], events);
    history
}

fn ending(mut history: History, documents: Vec<Document>) -> History {
    history.documents.insert(COLLECTION.to_owned(), documents);
    history
}

#[track_caller]
fn assert_found(history: &History, fault: impl FnOnce(&mut History), expected: &str) {
    assert_eq!(check(history).err(), None);
    let mut faulty = history.clone();
    fault(&mut faulty);
    let finding = check(&faulty).expect_err("the fault is found");
    assert!(finding.contains(expected), "{finding}");
}

/// Two concurrent transactions count the documents with both names, and insert one.
fn bookings() -> History {
    let (mut history, mut documents) = (seeded(), vec![stored(1, 1, 0), stored(2, 2, 0)]);
    for number in [1, 2] {
        let count = Action::Read(doc! { "k": { "$all": ["ann", "bob"] } }, Read::Count);
        let id = 10 + number as i32;
        let booking = doc! { "_id": id, "k": ["ann", "bob"], MARKER: number as i64 };
        let steps = vec![
            (on(count), Reply::Count(number - 1)),
            (on(Action::Insert(vec![booking.clone()])), Reply::Done),
        ];
        let events = vec![(1 + number, EventKind::Insert(id.into()))];
        add(&mut history, [1, 3], steps, events);
        documents.push(booking);
    }
    ending(history, documents)
}

#[test]
fn write_skew_is_found() {
    let skew = |it: &mut History| it.records[2].replies[0] = Reply::Count(0);
    assert_found(&bookings(), skew, "serial execution differs (statement 1");
}

#[test]
fn a_commit_must_agree_with_its_outcome() {
    let history = bookings();
    assert_found(&history, |it| it.records[2].outcome = Failed, "has failed");
    assert_found(&history, |it| it.records[2].until.0 = 2, "is not running");
    assert_found(&history, |it| drop(it.events.pop()), "the log has None");
}

#[test]
fn an_unknown_outcome_is_resolved_from_the_events() {
    let mut history = bookings();
    (history.records[2].outcome, history.records[2].until) = (Unknown, Position(1));
    let coverage = check(&history).unwrap();
    assert_eq!(coverage.of("unknown outcomes with an effect"), 1);
    assert_found(&history, |it| drop(it.events.pop()), "in the end");
    history.events.pop();
    history.documents.get_mut(COLLECTION).unwrap().pop();
    assert_eq!(check(&history).unwrap().of("commits"), 1);
}

#[test]
fn a_stale_read_is_found_even_in_an_aborted_transaction() {
    let mut history = bookings();
    let count = |reply| (on(Action::Read(doc! {}, Read::Count)), Reply::Count(reply));
    add(&mut history, [2, 3], vec![count(3), count(3)], Vec::new());
    history.records[3].outcome = Failed;
    assert_found(&history, |it| it.records[3].after.0 = 3, "no state");
    let torn = |it: &mut History| it.records[3].replies[1] = Reply::Count(4);
    assert_found(&history, torn, "no state");
}

#[test]
fn only_a_sorted_write_must_take_the_first_match() {
    let mut history = seeded();
    let steps = vec![(write(doc! {}, increment(1), Scope::One, None), updated(1))];
    add(
        &mut history,
        [1, 2],
        steps,
        vec![(2, EventKind::Update(2.into()))],
    );
    let history = ending(history, vec![stored(1, 1, 0), stored(2, 3, 1)]);
    let sorted = write(doc! {}, increment(1), Scope::One, Some(doc! { "n": 1 }));
    let sort = |it: &mut History| it.records[1].operation.statements[0] = sorted;
    assert_found(&history, sort, "serial execution differs");
    let repeat = |it: &mut History| it.events.push(it.events[2].clone());
    assert_found(&history, repeat, "takes effect twice");
}

#[test]
fn a_multi_document_update_changes_each_match_once() {
    let mut history = seeded();
    let steps = vec![(write(doc! {}, increment(1), Scope::Many, None), updated(2))];
    let events = [1, 2].map(|id| (1 + id as u64, EventKind::Update(id.into())));
    add(&mut history, [1, 3], steps, events.to_vec());
    let history = ending(history, vec![stored(1, 2, 1), stored(2, 3, 1)]);
    let repeat = |it: &mut History| it.events[3].kind = EventKind::Update(1.into());
    assert_found(&history, repeat, "2 changes of 1 documents");
    let miss = |it: &mut History| {
        it.events.pop();
        it.records[1].replies[0] = updated(1);
    };
    assert_found(&history, miss, "it misses");
}

#[test]
fn the_changes_of_an_ordered_bulk_keep_its_order() {
    let mut history = seeded();
    for id in [1, 2] {
        let update = write(doc! { "_id": id }, increment(id.into()), Scope::One, None);
        let events = vec![(2, EventKind::Update(id.into()))];
        add(&mut history, [1, 2], vec![(update, updated(1))], events);
    }
    history.bulks.push(vec![1, 2]);
    let history = ending(history, vec![stored(1, 2, 1), stored(2, 3, 2)]);
    assert_found(&history, |it| it.events.swap(2, 3), "runs out of order");
}

#[test]
fn a_statement_of_a_bulk_sees_the_earlier_ones_and_no_later_one() {
    let update = |filter, number| write(filter, increment(number), Scope::One, None);
    let change = || vec![(2, EventKind::Update(2.into()))];
    let mut history = seeded();
    let steps = |filter, number, count| vec![(update(filter, number), updated(count))];
    add(&mut history, [1, 2], steps(doc! { "n": 3 }, 1, 0), vec![]);
    add(&mut history, [1, 2], steps(doc! { "n": 2 }, 2, 1), change());
    add(&mut history, [1, 2], steps(doc! { "n": 2 }, 3, 0), vec![]);
    history.bulks.push(vec![1, 2, 3]);
    let history = ending(history, vec![stored(1, 1, 0), stored(2, 3, 2)]);
    for (number, n) in [(1, 2), (3, 3)] {
        let miss = |it: &mut History| {
            it.records[number].operation.statements[0] = update(doc! { "n": n }, number as i64);
        };
        assert_found(&history, miss, "no state of its window");
    }
}

#[test]
fn deletions_are_matched_with_the_replies_that_count_them() {
    let mut history = seeded();
    // The first could have made either deletion, the second only the first one.
    for (filter, id) in [(doc! {}, 1), (doc! { "n": 1 }, 2)] {
        let delete = write(filter, Mutation::Delete, Scope::One, None);
        let events = vec![(1 + id as u64, EventKind::Delete(id.into()))];
        add(
            &mut history,
            [1, 3],
            vec![(delete, Reply::Count(1))],
            events,
        );
    }
    assert_found(&history, |it| drop(it.events.pop()), "fewer deletions");
    let deny = |it: &mut History| it.records[2].replies[0] = Reply::Count(0);
    assert_found(&history, deny, "no reply counts");
}

#[test]
fn a_unique_index_is_enforced_and_explains_duplicate_keys() {
    let mut history = seeded();
    let spec = doc! { "name": "n", "key": { "n": 1 }, "unique": true };
    let steps = vec![(on(Action::Ddl(Ddl::CreateIndex(spec))), Reply::Done)];
    add(
        &mut history,
        [1, 2],
        steps,
        vec![(2, EventKind::CreateIndex("n".to_owned()))],
    );
    let insert = |n| on(Action::Insert(vec![stored(3, n, 2)]));
    add(
        &mut history,
        [2, 3],
        vec![(insert(2), Reply::DuplicateKey)],
        Vec::new(),
    );
    let history = ending(history, vec![stored(1, 1, 0), stored(2, 2, 0)]);
    let distinct = |it: &mut History| it.records[2].operation.statements[0] = insert(3);
    assert_found(&history, distinct, "nothing causes DuplicateKey");
    let accept = |it: &mut History| {
        it.records.pop();
        add(
            it,
            [2, 3],
            vec![(insert(2), Reply::Done)],
            vec![(3, EventKind::Insert(3.into()))],
        );
    };
    assert_found(&history, accept, "violates the unique index");
    assert_found(&history, |it| drop(it.events.pop()), "has no effect");
}

#[test]
fn an_index_that_is_built_during_a_transaction_constrains_only_its_result() {
    let history = |n| {
        let mut history = seeded();
        let spec = doc! { "name": "n", "key": { "n": 1 }, "unique": true };
        let steps = vec![(on(Action::Ddl(Ddl::CreateIndex(spec))), Reply::Done)];
        add(
            &mut history,
            [1, 2],
            steps,
            vec![(2, EventKind::CreateIndex("n".to_owned()))],
        );
        let steps = vec![
            (on(Action::Insert(vec![stored(3, n, 2)])), Reply::Done),
            (
                write(doc! { "_id": 3 }, increment(2), Scope::One, None),
                updated(1),
            ),
        ];
        let events = vec![
            (3, EventKind::Insert(3.into())),
            (3, EventKind::Update(3.into())),
        ];
        add(&mut history, [1, 3], steps, events);
        ending(
            history,
            vec![stored(1, 1, 0), stored(2, 2, 0), stored(3, n + 1, 2)],
        )
    };
    assert_found(&history(2), |it| it.records[2].after.0 = 2, "violates");
    assert_found(&history(2), |it| *it = history(1), "violates");
}

#[test]
fn the_final_state_is_compared() {
    let documents = |it: &mut History| it.documents.get_mut(COLLECTION).unwrap().swap_remove(0);
    assert_found(&bookings(), |it| drop(documents(it)), "in the end c lacks");
    let alter = |it: &mut History| it.documents.get_mut(COLLECTION).unwrap()[0] = stored(1, 7, 0);
    assert_found(&bookings(), alter, "instead of");
}

#[test]
fn a_seed_gives_the_same_operations() {
    let operations = |seed| {
        let mut generator = Generator::new(Random::new(seed));
        (0..200).map(|_| generator.operation()).collect::<Vec<_>>()
    };
    assert_eq!(operations(3), operations(3));
    assert_ne!(operations(3), operations(4));
}
