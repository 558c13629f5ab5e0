//! Unit tests of the write path.

use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use bson::rawdoc;
use node::MemoryBudget;
use state_machine::SessionStamp;
use writes::{
    FindAndModifyOperation, FindAndModifyRequest, InsertRequest, WriteOptions, WritePlanner,
};

use crate::tests_cluster::{options, with_cluster, with_cluster_of};
use crate::{OperationContext, Uninterrupted};

/// The planner's clock is frozen in this fixture, so it falls far behind the node's clock, which
/// session expiry reads.
#[test]
fn a_session_stamped_by_a_slow_clock_lasts_for_the_whole_timeout() {
    with_cluster(|members| {
        members.pass_minutes(35);
        let lsid = vec![7; 16];
        let retryable = WriteOptions {
            session: Some(SessionStamp {
                lsid: lsid.clone(),
                txn_number: 1,
            }),
            ..options()
        };
        let documents = vec![rawdoc! { "_id": 1 }];
        let insert = WritePlanner::insert(retryable, InsertRequest { documents });
        assert_eq!(members.write(0, insert), 1);
        let reader = members.all[0].node.reader();
        let recorded = || {
            reader
                .snapshot()
                .latest_transaction(&lsid)
                .expect("no fault")
        };
        members.pass_minutes(29);
        assert_eq!(recorded(), Some((1, false)));
        members.pass_minutes(4);
        assert_eq!(recorded(), None);
    });
}

#[test]
fn a_large_image_waits_until_earlier_commands_release_theirs_or_stall() {
    with_cluster_of(node::FEATURE_LEVEL, MemoryBudget::new(0), |members| {
        // Two of them fit the limit of 32 MiB.
        for id in 0..4 {
            let documents = vec![rawdoc! { "_id": id, "text": "x".repeat(11 << 20) }];
            members.write(
                0,
                WritePlanner::insert(options(), InsertRequest { documents }),
            );
        }
        let remove = |filter| {
            let request = FindAndModifyRequest {
                filter,
                sort: None,
                projection: None,
                operation: FindAndModifyOperation::Remove,
                hint: None,
                collation: None,
            };
            WritePlanner::find_and_modify(options(), request)
        };
        let database = members.all[0].database.clone();
        let [first, second, third, fourth] =
            [(); 4].map(|()| OperationContext::new(&database, &Uninterrupted));
        let has_image = |poll: Poll<Result<writes::WriteOutcome, _>>| matches!(poll, Poll::Ready(Ok(outcome)) if outcome.value.is_some());
        for (id, context) in [(0, &first), (1, &second)] {
            let removal = pin!(super::run(context, remove(rawdoc! { "_id": id })));
            assert!(has_image(members.drive(removal)));
        }
        let mut waiting = pin!(super::run(&third, remove(rawdoc! { "_id": 2 })));
        assert!(members.drive(waiting.as_mut()).is_pending());
        assert_eq!(members.write(0, remove(rawdoc! { "k": 1 })), 1);
        drop(first);
        assert!(has_image(members.drive(waiting)));

        let mut stalled = pin!(super::run(&fourth, remove(rawdoc! { "_id": 3 })));
        assert!(members.drive(stalled.as_mut()).is_pending());
        members.skip(Duration::from_secs(5));
        assert!(has_image(members.drive(stalled)));
    });
}
