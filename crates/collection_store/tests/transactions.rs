//! Transactions, failed statements and savepoints.

use std::time::Duration;

use collection_store::{
    Collection, Database, Document, Error, Index, Isolation, Options, Result, doc,
};

use crate::{ids, open, wait_until};

#[test]
fn writes_are_private_until_commit_and_undone_by_drop() -> Result<()> {
    let (_directory, database) = open();
    let items = database.collection::<Document>("items");
    let transaction = database.begin(Isolation::Snapshot)?;
    let inside = items.within(&transaction);
    inside.insert_one(&doc! { "_id": 1 })?;
    assert_eq!((ids(&inside), ids(&items)), (vec![1], vec![]));
    assert_eq!(inside.count(doc! {})?, 1);
    assert!(
        inside
            .aggregate::<Document>([doc! { "$out": "x" }])
            .is_err()
    );
    assert!(inside.drop().is_err());
    transaction.commit()?;
    let late = inside.insert_one(&doc! { "_id": 9 });
    assert!(matches!(late, Err(Error::TransactionEnded)), "{late:?}");

    let transaction = database.begin(Isolation::Snapshot)?;
    let inside = transaction.collection::<Document>("items");
    inside.delete_many(doc! {})?;
    drop(transaction);
    assert_eq!(ids(&items), [1]);
    // The dropped transaction's lock is released, although `inside` still exists.
    assert_eq!(items.delete_many(doc! {})?, 1);
    Ok(())
}

#[test]
fn a_failed_statement_leaves_no_effect_and_the_transaction_continues() -> Result<()> {
    let (_directory, database) = open();
    let items = database.collection::<Document>("items");
    let value = |id| match id {
        1_400 => doc! { "_id": id, "n": "text" },
        _ => doc! { "_id": id, "n": 0 },
    };
    items.insert_many((0..1_500).map(value))?;
    database.transaction(|transaction| {
        let items = items.within(transaction);
        items.insert_one(&doc! { "_id": -1 })?;
        let duplicate = items.insert_many([-2, -3, 0].map(|id| doc! { "_id": id }));
        assert!(matches!(duplicate, Err(Error::DuplicateKey { .. })));
        let mismatch = items.update_many(doc! {}, doc! { "$inc": { "n": 1 } });
        assert!(matches!(mismatch, Err(Error::Rejected(_))));
        // The conversion to `bool` fails only after the document is deleted, so the delete must be
        // undone.
        let undecodable = items.with_type::<bool>().find_and_delete(doc! {}).run();
        assert!(matches!(undecodable, Err(Error::Bson(_))));
        items.insert_one(&doc! { "_id": -4 })?;
        Ok(())
    })?;
    assert_eq!(ids(&items)[..3], [-4, -1, 0]);
    assert_eq!(items.count(doc! { "n": 1 })?, 0);
    Ok(())
}

#[test]
fn savepoints_nest_and_change_streams_omit_rolled_back_writes() -> Result<()> {
    let (_directory, database) = open();
    let items = database.collection::<Document>("items");
    items.create_index(Index::new(doc! { "n": 1 }).unique())?;
    let mut changes = items.watch().run()?;
    let transaction = database.begin(Isolation::Snapshot)?;
    let inside = items.within(&transaction);
    let insert = |id: i32, n: i32| inside.insert_one(&doc! { "_id": id, "n": n });
    insert(5, 1)?;
    let outer = transaction.savepoint()?;
    insert(2, 2)?;
    let inner = transaction.savepoint()?;
    inside.delete_many(doc! {})?;
    transaction.collection("new").insert_one(&doc! {})?;
    transaction.rollback_to(&inner)?;
    assert_eq!(ids(&inside), [2, 5]);
    transaction.rollback_to(&outer)?;
    let stale = transaction.rollback_to(&inner);
    assert!(matches!(stale, Err(Error::InvalidSavepoint)));
    insert(3, 2)?;
    transaction.commit()?;

    assert_eq!(database.collection_names()?, ["items"]);
    for id in [5, 3] {
        let event = changes.next().expect("an event")?;
        assert_eq!(event.document_id(), Some(&id.into()));
    }
    assert!(changes.next_timeout(Duration::ZERO)?.is_none());
    Ok(())
}

#[test]
fn a_rollback_to_a_savepoint_keeps_locks() -> Result<()> {
    let (_directory, database) = open();
    let items = database.collection::<Document>("items");
    items.insert_one(&doc! { "_id": 1 })?;
    let holder = database.begin(Isolation::Snapshot)?;
    let savepoint = holder.savepoint()?;
    items.within(&holder).delete_one(doc! { "_id": 1 })?;
    holder.rollback_to(&savepoint)?;
    let other = database.begin(Isolation::Snapshot)?;
    assert_eq!(ids(&items.within(&other)), [1]);
    let conflict = items.within(&other).delete_one(doc! { "_id": 1 });
    assert!(matches!(conflict, Err(Error::Conflict)), "{conflict:?}");
    assert!(matches!(other.commit(), Err(Error::Conflict)));
    holder.commit()?;
    assert_eq!(ids(&items), [1]);
    Ok(())
}

#[test]
fn only_strict_isolation_prevents_write_skew() -> Result<()> {
    let (_directory, database) = open();
    for (isolation, left) in [(Isolation::Snapshot, 0), (Isolation::Strict, 1)] {
        let doctors = database.collection::<Document>(&format!("{isolation:?}"));
        doctors.insert_many([doc! { "_id": 0 }, doc! { "_id": 1 }])?;
        let both = [database.begin(isolation)?, database.begin(isolation)?];
        for (id, transaction) in (0..).zip(&both) {
            let doctors = doctors.within(transaction);
            assert_eq!(ids(&doctors), [0, 1]);
            doctors.delete_one(doc! { "_id": id })?;
        }
        let conflicts = both.map(|it| matches!(it.commit(), Err(Error::Conflict)));
        assert_eq!(conflicts, [false, left == 1]);
        assert_eq!(doctors.count(doc! {})?, left);
    }
    Ok(())
}

#[test]
fn the_closure_form_retries_conflicts() -> Result<()> {
    let (_directory, database) = open();
    let counters = database.collection::<Document>("counters");
    counters.insert_one(&doc! { "_id": 1, "n": 0 })?;
    // The retry must work even though the closure's error type hides `Error::Conflict`.
    let increment = || {
        database.transaction_with(Isolation::Strict, |transaction| {
            let counters = counters.within(transaction);
            let n = counters.find_by_id(1)?.ok_or("missing")?.get_i32("n")?;
            counters.replace_one(doc! { "_id": 1 }, &doc! { "n": n + 1 })?;
            Ok::<_, Box<dyn std::error::Error>>(())
        })
    };
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| (0..15).for_each(|_| increment().expect("committed")));
        }
    });
    assert_eq!(counters.find_by_id(1)?, Some(doc! { "_id": 1, "n": 60 }));

    let failed = database.transaction(|transaction| {
        let counters = counters.within(transaction);
        counters.insert_one(&doc! { "_id": 2 })?;
        counters.insert_one(&doc! { "_id": 1 })
    });
    assert!(matches!(failed, Err(Error::DuplicateKey { .. })));
    assert_eq!(ids(&counters), [1]);
    Ok(())
}

#[test]
fn a_transaction_expires_and_releases_its_locks() -> Result<()> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let options = Options::new().transaction_lifetime(Duration::from_secs(2));
    let database = Database::open_with(directory.path(), options)?;
    let items = database.collection::<Document>("items");
    items.insert_one(&doc! { "_id": 1 })?;
    let transaction = database.begin(Isolation::Snapshot)?;
    items.within(&transaction).delete_one(doc! { "_id": 1 })?;
    wait_until(|| items.delete_one(doc! { "_id": 1 }).is_ok());
    assert!(matches!(transaction.commit(), Err(Error::TransactionEnded)));
    Ok(())
}

#[test]
fn transactions_commit_after_a_reopen() -> Result<()> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    for round in 0..3 {
        let database = Database::open(directory.path())?;
        for _ in 0..3 {
            database.transaction(|it| it.collection("items").insert_one(&doc! {}))?;
        }
        let items = database.collection::<Document>("items");
        assert_eq!(items.count(doc! {})?, 3 * (round + 1));
    }
    Ok(())
}

#[test]
fn a_savepoint_survives_the_restart_of_the_first_statement() -> Result<()> {
    let (_directory, database) = open();
    let items = database.collection::<Document>("items");
    items.insert_one(&doc! { "_id": 1, "n": 0 })?;
    let increment = |items: &Collection<_>| items.update_one(doc! {}, doc! { "$inc": { "n": 1 } });
    let transaction = database.begin(Isolation::Strict)?;
    let inside = items.within(&transaction);
    let savepoint = transaction.savepoint()?;
    increment(&items)?;
    increment(&inside)?;
    assert_eq!(inside.count(doc! { "n": 2 })?, 1);
    transaction.rollback_to(&savepoint)?;
    assert_eq!(inside.count(doc! { "n": 1 })?, 1);
    transaction.commit()
}

#[test]
fn a_strict_commit_checks_the_reads_of_an_open_cursor() -> Result<()> {
    let (_directory, database) = open();
    let items = database.collection::<Document>("items");
    items.insert_many([2, 4, 6].map(|id| doc! { "_id": id }))?;
    let transaction = database.begin(Isolation::Strict)?;
    let mut cursor = items.within(&transaction).find(doc! {}).run()?;
    assert_eq!(cursor.by_ref().take(2).count(), 2);
    transaction.collection("log").insert_one(&doc! {})?;
    items.delete_one(doc! { "_id": 4 })?;
    assert!(matches!(transaction.commit(), Err(Error::Conflict)));
    assert!(matches!(cursor.next(), Some(Err(Error::TransactionEnded))));
    Ok(())
}

#[test]
fn a_statement_that_exceeds_the_size_limit_is_undone() -> Result<()> {
    let (_directory, database) = open();
    let items = database.collection::<Document>("items");
    database.transaction(|transaction| {
        let items = items.within(transaction);
        let large = |id| doc! { "_id": id, "text": "x".repeat(12 << 20) };
        let too_large = items.insert_many([11, 12, 13, 14, 15, 16, 17, 18, 19, 20].map(large));
        assert!(matches!(too_large, Err(Error::Rejected(_))));
        items.insert_one(&large(4))
    })?;
    assert_eq!(ids(&items), [4]);
    Ok(())
}

#[test]
fn a_count_without_a_filter_reads_the_snapshot_and_is_checked_at_commit() -> Result<()> {
    let (_directory, database) = open();
    for (isolation, conflicts) in [(Isolation::Snapshot, false), (Isolation::Strict, true)] {
        let seats = database.collection::<Document>(&format!("{isolation:?}"));
        seats.insert_one(&doc! { "_id": 0 })?;
        let transaction = database.begin(isolation)?;
        let inside = seats.within(&transaction);
        assert_eq!(inside.count(doc! {})?, 1);
        seats.insert_one(&doc! { "_id": 1 })?;
        assert_eq!(inside.count(doc! {})?, 1);
        inside.insert_one(&doc! { "_id": 2 })?;
        let outcome = transaction.commit();
        assert_eq!(matches!(outcome, Err(Error::Conflict)), conflicts);
    }
    Ok(())
}
