//! Unit tests of the write path.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use node::RoleName;
use query::write::{InsertRequest, WriteOptions, WritePlanner};
use state_machine::SessionStamp;

use super::steps::after_a_part;
use super::*;
use crate::testing::{runtime, status};
use crate::tests_cluster::{options, with_cluster};
use crate::topology::{Topology, View};

/// Whether `settle` returns without waiting.
async fn is_settled(topology: &Topology, asked_in: &View) -> bool {
    let settling = pin!(topology.settle(asked_in));
    settling.poll(&mut Context::from_waker(Waker::noop())) == Poll::Ready(())
}

/// A write that was rejected just before this member's election must not wait for the new primary
/// to be deposed.
#[tokio::test]
async fn a_refusal_from_before_an_election_is_not_waited_on() {
    let topology = Topology::new("127.0.0.1:1".to_owned(), runtime());
    topology.update(&status(RoleName::Candidate, 6, false));
    let asked_in = topology.view();
    topology.update(&status(RoleName::Leader, 6, true));
    assert!(is_settled(&topology, &asked_in).await);
    let asked_in = topology.view();
    assert!(!is_settled(&topology, &asked_in).await);
    topology.update(&status(RoleName::Leader, 8, true));
    assert!(is_settled(&topology, &asked_in).await);
}

#[tokio::test]
async fn only_what_was_proposed_is_finished_after_its_time() {
    let progress = WriteProgress::default();
    let running = async { 1 };
    let failure = finish_late(&runtime(), &progress, running)
        .await
        .expect_err("nothing was written");
    assert!(matches!(failure.kind(), ErrorKind::TimeLimit));
    progress.owes_answer.store(true, Ordering::Relaxed);
    let running = async { 1 };
    assert_eq!(
        finish_late(&runtime(), &progress, running).await.ok(),
        Some(1)
    );
}

#[test]
fn a_majority_that_answers_after_wtimeout_is_told() {
    let concern = |w, timeout_ms| WriteConcern { w, timeout_ms };
    let taken = Duration::from_millis(20);
    for (w, timeout_ms, expected) in [
        (Acknowledgement::Majority, Some(10), true),
        (Acknowledgement::Members(2), Some(10), true),
        (Acknowledgement::Members(1), Some(10), false),
        (Acknowledgement::Majority, Some(30), false),
        (Acknowledgement::Majority, None, false),
    ] {
        assert_eq!(is_overdue(&concern(w, timeout_ms), taken), expected);
    }
}

#[test]
fn timestamps_do_not_repeat() {
    let timestamps = Timestamps::default();
    let times = [5_000, 5_999, 4_000, 6_000].map(|now_ms| timestamps.next(now_ms));
    let pairs = times.map(|time| (time.time, time.increment));
    assert_eq!(pairs, [(5, 1), (5, 2), (5, 3), (6, 1)]);
}

/// The second chunk of an `updateMany` is rejected: a retry would repeat the first.
#[test]
fn an_overload_after_a_part_was_applied_does_not_invite_a_retry() {
    let failure = after_a_part(Resource::Queue.into(), false);
    assert_eq!(failure.retry, None);
    assert!(!failure.nothing_written);
    let remembered = after_a_part(Resource::Queue.into(), true);
    assert_eq!(remembered.retry, Some(crate::Retry::Operation));
    assert!(!remembered.nothing_written);
}

/// The planner's clock stands still here, so it is far behind the one that session expiry reads.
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
