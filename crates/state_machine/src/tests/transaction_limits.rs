//! What a transaction takes from its cluster, and what it accounts for before it commits.

use bson::doc;

use super::host::{Host, delete, insert, places, raw, update, updated, write};
use crate::{Command, Edition, Reply, Transaction};

#[test]
fn statements_run_under_the_given_edition() {
    let mut host = Host::new();
    host.one(insert(doc! { "_id": 1, "a": 1 }));
    let replace = Command::Write(write(vec![update(
        doc! { "_id": 1 },
        doc! { "a": 1 },
        vec![],
    )]));
    for (feature_level, modified) in [(4, 0), (6, 1)] {
        let edition = Command::edition_for(feature_level);
        let executed = Transaction::new(host.snapshot()).execute(replace.clone(), edition);
        let Reply::Write(reply) = executed.expect("the engine is sound").reply else {
            panic!("the write was rejected");
        };
        assert_eq!(reply.results, [(0, updated(1, modified))]);
    }
}

#[test]
fn each_recorded_pre_image_is_counted_once() {
    for enabled in [false, true] {
        let mut host = Host::new();
        host.apply(&Command::CreateCollection {
            namespace: places(),
            options: raw(doc! { "changeStreamPreAndPostImages": { "enabled": enabled } }),
        });
        let stored = doc! { "_id": 1, "text": "x".repeat(1_000) };
        host.one(insert(stored.clone()));
        let mut transaction = Transaction::new(host.snapshot());
        for operation in [
            update(doc! { "_id": 1 }, doc! { "$set": { "n": 1 } }, vec![]),
            delete(doc! { "_id": 1 }, vec![]),
            insert(doc! { "_id": 2 }),
        ] {
            let executed =
                transaction.execute(Command::Write(write(vec![operation])), Edition::default());
            transaction.keep(executed.expect("the engine is sound"));
        }
        let expected = usize::from(enabled) * raw(stored).as_bytes().len();
        assert_eq!(transaction.pre_image_bytes(), expected);
    }
}
