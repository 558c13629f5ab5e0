//! Unit tests of proposals.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use node::RoleName;

use super::*;
use crate::testing::{runtime, status};
use crate::topology::{Topology, View};

/// Whether `settle` returns without waiting.
async fn is_settled(topology: &Topology, asked_in: &View) -> bool {
    let settling = pin!(topology.settle(asked_in));
    settling.poll(&mut Context::from_waker(Waker::noop())) == Poll::Ready(())
}

/// A write that was rejected just before this member's election must not wait for the new primary
/// to be deposed.
#[tokio::test]
async fn a_write_rejected_before_an_election_does_not_wait_for_a_step_down() {
    let topology = Topology::new("127.0.0.1:1".to_owned(), false, runtime());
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
async fn only_a_proposed_write_is_awaited_past_its_deadline() {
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
fn an_acknowledgement_after_wtimeout_is_overdue_unless_w_is_1() {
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
