//! When a commit that fits one log entry is replicated in parts.

use std::collections::BTreeMap;
use std::pin::pin;
use std::task::{Context, Waker};

use bson::rawdoc;
use state_machine::{Command, Namespace};
use writes::{InsertRequest, UpdateStatement, WriteOptions, WritePlanner};

use crate::tests_cluster::{insert, with_cluster_at};
use crate::tests_concurrent_ddl::complete;
use crate::{OperationContext, Uninterrupted, transactions, write_path};

fn insert_megabytes(count: usize) -> WritePlanner {
    let documents = vec![rawdoc! { "text": "x".repeat(1 << 20) }; count];
    let options = WriteOptions::new(Namespace::new("test", "large"));
    WritePlanner::insert(options, InsertRequest { documents })
}

fn update_one() -> WritePlanner {
    let statement = UpdateStatement {
        filter: rawdoc! {},
        update: rawdoc! { "$set": { "seen": true } }.into(),
        array_filters: Vec::new(),
        multi: false,
        upsert: false,
        hint: None,
        sort: None,
        collation: None,
    };
    let options = WriteOptions::new(Namespace::new("test", "large"));
    WritePlanner::update(options, vec![statement])
}

#[test]
fn a_large_commit_is_split_only_beside_other_writes() {
    for (level, other_writes, is_split) in [(10, 0, false), (10, 4, true), (9, 4, false)] {
        with_cluster_at(level, |members| {
            members.write(0, insert_megabytes(1));
            let database = members.all[0].database.clone();
            let mut context = OperationContext::new(&database, &Uninterrupted);
            let begun = complete(members, transactions::begin(&context, &[1; 16], 1, None));
            context.transaction = Some(begun.expect("it begins"));
            complete(members, write_path::run(&context, update_one())).expect("it writes");
            complete(members, write_path::run(&context, insert_megabytes(3))).expect("it writes");
            for k in 0..other_writes {
                members.write(0, insert(k));
            }

            let registered_bytes = database.pending_writes.total_bytes();
            members.log = Some(BTreeMap::new());
            let transaction = context.transaction.as_ref().expect("it has begun");
            let mut commit = pin!(transactions::commit_in_place(&database, transaction));
            let mut polling = Context::from_waker(Waker::noop());
            assert!(commit.as_mut().poll(&mut polling).is_pending());
            if is_split {
                // Other transactions wait for its parts, instead of failing with a conflict.
                assert!(!database.transactions.keeps_locks(transaction.id));
            }
            complete(members, commit).expect("it commits");
            // Concurrent sorted writes can check the updated document, instead of retrying.
            assert!(database.pending_writes.total_bytes() > registered_bytes + (1 << 20));
            let log = members.log.take().expect("it is recorded");
            let mut commands = log.values().map(|entry| Command::decode(entry));
            let has_parts = commands.any(|command| matches!(command, Ok(Command::CommitParts(_))));
            assert_eq!(has_parts, is_split);
            members.tick_until(|members| {
                let mut checksums = members.all.iter().map(|it| it.node.reader().checksum());
                let expected = database.node.reader().checksum();
                checksums.all(|checksum| checksum == expected).then_some(())
            });
        });
    }
}
