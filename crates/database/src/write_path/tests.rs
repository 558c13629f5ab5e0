//! Unit tests of the write path.

use bson::rawdoc;
use query::write::{InsertRequest, WriteOptions, WritePlanner};
use state_machine::SessionStamp;

use super::steps::after_partial_write;
use crate::Resource;
use crate::tests_cluster::{options, with_cluster};

/// If the second chunk of an `updateMany` is rejected, a retry would apply the first chunk twice.
#[test]
fn an_overload_after_a_partial_write_is_retryable_only_for_retryable_writes() {
    let failure = after_partial_write(Resource::Queue.into(), false);
    assert_eq!(failure.retry, None);
    assert!(!failure.nothing_written);
    let remembered = after_partial_write(Resource::Queue.into(), true);
    assert_eq!(remembered.retry, Some(crate::Retry::Operation));
    assert!(!remembered.nothing_written);
}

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
