//! The edition under which a transaction runs, and the memory that its commit needs.

use std::ops::Bound;

use bson::doc;
use state_machine::internals::{Base, ChangeRecord, SessionCache, run_on};
use state_machine::{
    Command, Edition, EntryScan, Reply, SessionStamp, Slice, Snapshot, StorageFault, Transaction,
};

use super::host::{Host, delete, insert, places, raw, update, updated, write};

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
fn the_pre_image_of_each_write_is_counted() {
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
                test_writes::execute(&transaction, Command::Write(write(vec![operation])));
            transaction.keep(executed.expect("the engine is sound"));
        }
        let added = b"\x10n\0".len() + size_of::<i32>();
        let expected = usize::from(enabled) * (2 * raw(stored).as_bytes().len() + added);
        assert_eq!(transaction.pre_image_bytes(), expected);
    }
}

/// A state that allocates every value it returns, as an engine does when it reads from disk.
struct Uncached(Snapshot);

impl Base for Uncached {
    fn get(&self, key: &[u8]) -> Result<Option<Slice>, StorageFault> {
        Ok(self.0.get_key(key)?.map(|value| Slice::from(&value[..])))
    }

    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> EntryScan {
        self.0.range(from, to)
    }
}

#[test]
fn a_commit_does_not_hold_the_deleted_documents_in_memory() {
    let mut host = Host::new();
    for id in 0..128 {
        host.one(insert(doc! { "_id": id, "text": "x".repeat(64 << 10) }));
    }
    let mut transaction = Transaction::new(host.snapshot());
    let deletes = (0..128)
        .map(|id| delete(doc! { "_id": id }, vec![]))
        .collect();
    let executed = test_writes::execute(&transaction, Command::Write(write(deletes)));
    transaction.keep(executed.expect("the engine is sound"));
    let session = SessionStamp {
        lsid: vec![7; 16],
        txn_number: 1,
    };
    let commit = transaction
        .commit(session, 1, 0)
        .expect("the engine is sound");
    let commit = Command::CommitTransaction(commit.expect("it has written"));
    let base = Uncached(host.snapshot());
    let allocated = allocation_counter::measure(|| {
        let effect = run_on(
            &base,
            base.0.catalog(),
            &mut SessionCache::default(),
            (base.0.as_of() + 1, 1),
            Edition::CURRENT,
            commit.clone(),
            ChangeRecord::default(),
        );
        assert_eq!(effect.expect("the engine is sound").reply, Reply::Committed);
    });
    assert!(
        allocated.bytes_max < 2 << 20,
        "deleting 8 MiB: {allocated:?}"
    );
    assert_eq!(host.apply(&commit), Reply::Committed);
    assert_eq!(host.machine.change_counts().deleted, 128);
    assert_eq!(host.documents(), []);
    host.check();
}
