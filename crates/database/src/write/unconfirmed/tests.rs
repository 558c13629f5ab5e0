//! Writes that search for their documents, on a manually stepped three-member cluster.

use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bson::{RawBson, rawdoc};
use writes::{UpdateStatement, WritePlanner};

use crate::tests_cluster::{depose, insert, options, with_cluster, write};
use crate::{ErrorKind, OperationContext, Uninterrupted, write_path};

/// Adds 10 to the field `k` of the documents in which it has this value.
fn update(k: i32) -> WritePlanner {
    let statement = UpdateStatement {
        filter: rawdoc! { "k": k },
        update: RawBson::Document(rawdoc! { "$inc": { "k": 10 } }),
        array_filters: Vec::new(),
        multi: true,
        upsert: false,
        hint: None,
        sort: None,
        collation: None,
    };
    WritePlanner::update(options(), vec![statement])
}

#[test]
fn only_a_write_that_proposes_nothing_needs_a_read_index_round() {
    with_cluster(|members| {
        members.heartbeats = 0;
        assert_eq!((members.write(0, update(1)), members.heartbeats), (1, 0));
        assert_eq!(members.write(0, update(1)), 0);
        assert!(members.heartbeats > 0);
    });
}

#[test]
fn a_deposed_leader_does_not_answer_from_its_stale_snapshot() {
    // With `k` = 1 the stale snapshot has one of the two matching documents; with `k` = 2 it lacks
    // the only match.
    for k in [1, 2] {
        with_cluster(|members| {
            let successor = depose(members);
            assert_eq!(members.write(successor, insert(k)), 1);
            let mut stale = pin!(write(members.all[0].database.clone(), update(k)));
            assert!(members.drive(stale.as_mut()).is_pending());
            members.isolated = None;
            members.tick_until(|it| {
                let applied = |number: usize| it.all[number].node.indices().applied;
                (applied(0) == applied(successor)).then_some(())
            });
            let Poll::Ready(Err(error)) = members.drive(stale) else {
                panic!("the write did not fail");
            };
            assert!(matches!(error.kind(), ErrorKind::NotLeader), "{error}");
            assert_eq!(members.write(successor, update(k + 10)), 0);
        });
    }
}

/// A request's earlier plans may all have failed without an entry.
#[test]
fn a_later_plan_of_a_request_confirms_its_snapshot() {
    with_cluster(|members| {
        let successor = depose(members);
        assert_eq!(members.write(successor, insert(2)), 1);
        let database = members.all[0].database.clone();
        let context = OperationContext::new(&database, &Uninterrupted);
        let stale = pin!(write_path::run_after(&context, update(2), true));
        assert!(members.drive(stale).is_pending());
    });
}

#[test]
fn a_reelected_leader_does_not_use_a_snapshot_of_its_earlier_term() {
    for k in [1, 2] {
        with_cluster(|members| {
            let successor = depose(members);
            assert_eq!(members.write(successor, insert(k)), 1);
            let database = members.all[0].database.clone();
            let mut stale = Box::pin(write(database.clone(), update(k)));
            {
                // Keeps the command from being proposed until the lock request is dropped.
                let mut context = Context::from_waker(Waker::noop());
                let locking = pin!(database.fsync_lock.lock(&database, Duration::from_secs(60)));
                assert!(locking.poll(&mut context).is_pending());
                assert!(stale.as_mut().poll(&mut context).is_pending());
            }
            members.isolated = None;
            let first = database.node.status().id;
            members.tick_until(|it| (!it.all[0].node.status().writable).then_some(()));
            members.all[successor]
                .node
                .transfer_leadership_to(Some(first));
            members.tick_until(|it| it.all[0].node.status().writable.then_some(()));
            let Poll::Ready(Err(error)) = members.drive(stale.as_mut()) else {
                panic!("the write did not fail");
            };
            assert!(matches!(error.kind(), ErrorKind::NotLeader), "{error}");
            assert_eq!(members.write(0, update(k + 10)), 0);
        });
    }
}
