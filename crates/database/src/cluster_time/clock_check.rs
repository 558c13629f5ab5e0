//! Schedules the leader's requests to confirm its wall clock.
//!
//! Writes wait for a check, which lasts until its timeout if an unreachable voter could decide it.
//! A check that has recently failed is therefore repeated in the background.

use std::future::poll_fn;
use std::task::Poll;
use std::time::{Duration, Instant};

use tokio::sync::{Mutex, oneshot};

use crate::runtime::{BoxFuture, Runtime};

/// How long a leader whose clock was not confirmed waits before it asks again.
const RETRY_PERIOD: Duration = Duration::from_secs(10);
/// After this long without a check, a failure no longer predicts the next result.
const FAILURE_LIFETIME: Duration = Duration::from_secs(30);

/// The lock is held while a write waits for the voters and sets the cluster time.
pub(crate) type ClockCheck = Mutex<CheckHistory>;

#[derive(Default)]
pub(crate) struct CheckHistory(Option<Failure>);

struct Failure {
    checked_at: Instant,
    /// The result of the check in the background.
    retry: Option<oneshot::Receiver<bool>>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Confirmed,
    Failed,
    /// There is no new result since the last failure.
    Postponed,
}

impl CheckHistory {
    /// Calls `ask_voters` if a check is due.
    pub(super) async fn check(
        &mut self,
        runtime: &Runtime,
        ask_voters: impl FnOnce() -> BoxFuture<bool>,
    ) -> Outcome {
        if let Some(failure) = &mut self.0
            && runtime.since(failure.checked_at) < FAILURE_LIFETIME
        {
            let retry = failure.retry.as_mut();
            match retry.and_then(|result| result.try_recv().ok()) {
                // The clock may have jumped since, so the current time needs its own check.
                Some(true) => {}
                Some(false) => return Outcome::Failed,
                None => {
                    if runtime.since(failure.checked_at) >= RETRY_PERIOD {
                        failure.retry_in_background(runtime, ask_voters());
                    }
                    return Outcome::Postponed;
                }
            }
        }
        self.0 = None;
        if ask_voters().await {
            return Outcome::Confirmed;
        }
        self.0 = Some(Failure {
            checked_at: runtime.now(),
            retry: None,
        });
        Outcome::Failed
    }
}

impl Failure {
    fn retry_in_background(&mut self, runtime: &Runtime, is_confirmed: BoxFuture<bool>) {
        let (sender, result) = oneshot::channel();
        self.checked_at = runtime.now();
        self.retry = Some(result);
        runtime.spawn(Box::pin(async move {
            let _ = sender.send(is_confirmed.await);
        }));
    }
}

/// Whether `needed` replies agree. Completes as soon as the outstanding ones cannot change that.
pub(super) fn at_least<T>(
    needed: usize,
    mut replies: Vec<BoxFuture<T>>,
    agrees: impl Fn(T) -> bool,
) -> impl Future<Output = bool> {
    let mut agreeing = 0;
    poll_fn(move |context| {
        replies.retain_mut(|reply| {
            let agreement = reply.as_mut().poll(context).map(&agrees);
            agreeing += usize::from(agreement == Poll::Ready(true));
            agreement.is_pending()
        });
        if agreeing >= needed || agreeing + replies.len() < needed {
            Poll::Ready(agreeing >= needed)
        } else {
            Poll::Pending
        }
    })
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;
    use crate::tokio_executor::TokioExecutor;

    /// `None` stands for a reply that never arrives.
    fn reply(agrees: Option<bool>) -> BoxFuture<bool> {
        match agrees {
            Some(agrees) => Box::pin(ready(agrees)),
            None => Box::pin(pending()),
        }
    }

    fn poll_once<T>(future: impl Future<Output = T>) -> Poll<T> {
        pin!(future).poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn a_silent_voter_is_awaited_only_if_it_can_decide() {
        let (yes, no) = (Some(true), Some(false));
        for (mut votes, expected) in [
            ([None, None, yes, yes], Poll::Ready(true)),
            ([None, no, no, no], Poll::Ready(false)),
            ([None, yes, no, no], Poll::Pending),
        ] {
            for _ in 0..votes.len() {
                votes.rotate_left(1);
                let count = at_least(2, votes.map(reply).into(), |agrees| agrees);
                assert_eq!(poll_once(count), expected, "{votes:?}");
            }
        }
    }

    #[test]
    fn writes_do_not_wait_for_the_repetition_of_a_failed_check() {
        use Outcome::{Confirmed, Failed, Postponed};
        let tasks = tokio::runtime::Builder::new_current_thread()
            .build()
            .expect("a runtime");
        let runtime = Runtime::new(TokioExecutor::in_background(tasks.handle().clone()));
        let mut history = CheckHistory::default();
        let steps = [
            (Duration::ZERO, Some(false), Failed),
            (Duration::ZERO, Some(true), Postponed),
            (RETRY_PERIOD, None, Postponed),
            (RETRY_PERIOD, Some(false), Postponed),
            (Duration::ZERO, None, Failed),
            (Duration::ZERO, None, Postponed),
            (RETRY_PERIOD, Some(true), Postponed),
            (Duration::ZERO, Some(true), Confirmed),
            (Duration::ZERO, Some(false), Failed),
            (FAILURE_LIFETIME, Some(true), Confirmed),
        ];
        for (step, (elapsed, agrees, expected)) in steps.into_iter().enumerate() {
            if let Some(failure) = &mut history.0 {
                failure.checked_at -= elapsed;
            }
            let outcome = poll_once(history.check(&runtime, || reply(agrees)));
            assert_eq!(outcome, Poll::Ready(expected), "step {step}");
            tasks.block_on(tokio::task::yield_now());
        }
    }
}
