//! Text indexes on documents whose words are too long to stem.

use bson::{Document, doc};
use state_machine::{Edition, StatementResult};

use super::host::{Host, create_index, delete, deleted, insert, update, updated};
use super::long_keys::run;

fn document(id: i32, first: &str) -> Document {
    doc! { "_id": id, "t": format!("{first}{}ing cups", "ab".repeat(50_000)) }
}

fn indexed() -> Host {
    let mut host = Host::new().clustered();
    host.apply_in(
        Edition::Second,
        &create_index(doc! { "t": "text" }, "t", doc! {}),
    );
    host
}

#[test]
fn only_the_third_edition_rejects_a_word_of_100_kb() {
    let mut host = indexed();
    let rejected = run(&mut host, Edition::Third, insert(document(1, "a")));
    assert!(matches!(rejected, StatementResult::Failed(_)));
    assert_eq!(
        host.one(insert(document(1, "a"))),
        StatementResult::Inserted
    );
    // Stemming this word would take quadratic time, copying about a terabyte.
    let costly = doc! { "_id": 2, "t": "ay".repeat(500_000) };
    assert_eq!(host.one(insert(costly)), StatementResult::Inserted);
    assert_eq!(host.one(delete(doc! { "_id": 2 }, vec![])), deleted(1));
    host.check();
}

#[test]
fn a_write_removes_long_word_entries_that_another_edition_wrote() {
    let editions = [Edition::Second, Edition::CURRENT];
    for (writer, remover) in editions.into_iter().zip(editions.into_iter().rev()) {
        let mut host = indexed();
        for id in [1, 2] {
            let inserted = run(&mut host, writer, insert(document(id, "a")));
            assert_eq!(inserted, StatementResult::Inserted);
        }
        let changed = update(doc! { "_id": 1 }, document(1, "b"), vec![]);
        assert_eq!(run(&mut host, remover, changed), updated(1, 1));
        host.check();
        for id in [1, 2] {
            let removed = run(&mut host, remover, delete(doc! { "_id": id }, vec![]));
            assert_eq!(removed, deleted(1));
        }
        host.check();
    }
}
