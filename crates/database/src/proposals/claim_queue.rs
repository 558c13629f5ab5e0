//! Prevents the starvation of *claims*: writes that change the first match in a sort order, such as
//! a sorted `findAndModify`. A claim is *stale*, and is planned again, if a concurrent write may
//! have changed that first match. Evaluation detects this; this module only bounds the number of
//! retries.
//!
//! At most [`RUNNING_MAX`] claims on one collection have a *turn* to run at a time, in arrival
//! order. A claim that was stale [`STALE_ATTEMPTS_MAX`] times *pauses* the collection's other
//! writers until it succeeds. Claims that wait for a pause at the same time share one pause. During
//! the pause only these claims can make each other stale, so all of them finish. The waiting
//! writers then run before the next pause.
//!
//! A claim gives up its turn before it waits for a transaction, because the pause would block that
//! transaction's commit. The queues hold at most one waiter per connection.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use query::write::WritePlanner;
use state_machine::Namespace;
use tokio::sync::{
    OnceCell, OwnedRwLockReadGuard, OwnedRwLockWriteGuard, OwnedSemaphorePermit, RwLock, Semaphore,
};

/// The limit on concurrent claims per collection. A claim is checked against every concurrent
/// write, so the total cost grows with the square of this limit.
const RUNNING_MAX: usize = 64;
const STALE_ATTEMPTS_MAX: u32 = 2;
/// A claim gives up its turn after this many stale attempts, so that the other writers can run even
/// if the pause does not help the claim.
const ATTEMPTS_PER_TURN_MAX: u32 = 128;

/// A pause of a collection's writers. It ends when the last claim that shares it drops it.
type Pause = Arc<OnceCell<OwnedRwLockWriteGuard<()>>>;
/// The guards that keep a pause from beginning while a proposal is in flight.
pub(crate) type Admission = Vec<OwnedRwLockReadGuard<()>>;

/// The queues of the collections that have claims in progress.
#[derive(Debug, Default)]
pub(crate) struct ClaimQueues(parking_lot::RwLock<BTreeMap<Namespace, Weak<Queue>>>);

#[derive(Debug)]
struct Queue {
    running: Arc<Semaphore>,
    writers: Arc<RwLock<()>>,
    /// The next pause, which claims can join until it begins.
    next_pause: Mutex<Pause>,
}

/// A request's turn among the running claims, if it has one.
#[derive(Debug, Default)]
pub(crate) struct ClaimTurn(Mutex<Option<Turn>>);

#[derive(Debug)]
struct Turn {
    queue: Arc<Queue>,
    pause: Option<Pause>,
    _permit: Option<OwnedSemaphorePermit>,
}

impl ClaimQueues {
    /// Waits until none of the collections is paused. Hold the result around one proposal only.
    pub(crate) async fn admit(&self, namespaces: &[Namespace]) -> Admission {
        assert!(namespaces.is_sorted(), "a fixed order prevents deadlocks");
        let mut admission = Vec::new();
        for namespace in namespaces {
            if let Some(queue) = self.existing(namespace) {
                admission.push(queue.writers.clone().read_owned().await);
            }
        }
        admission
    }

    /// Like [`ClaimQueues::admit`] for one collection, but returns `None` instead of waiting.
    pub(crate) fn try_admit(&self, namespace: &Namespace) -> Option<Admission> {
        match self.existing(namespace) {
            Some(queue) => Some(vec![queue.writers.clone().try_read_owned().ok()?]),
            None => Some(Admission::new()),
        }
    }

    fn existing(&self, namespace: &Namespace) -> Option<Arc<Queue>> {
        self.0.read().get(namespace)?.upgrade()
    }

    fn queue(&self, namespace: &Namespace) -> Arc<Queue> {
        let mut queues = self.0.write();
        if let Some(queue) = queues.get(namespace).and_then(Weak::upgrade) {
            return queue;
        }
        queues.retain(|_, queue| queue.strong_count() > 0);
        let queue = Arc::new(Queue {
            running: Arc::new(Semaphore::new(RUNNING_MAX)),
            writers: Arc::default(),
            next_pause: Mutex::default(),
        });
        queues.insert(namespace.clone(), Arc::downgrade(&queue));
        queue
    }
}

impl Queue {
    async fn pause(&self) -> Pause {
        let pause = self.next_pause.lock().clone();
        let begin = || async {
            let guard = self.writers.clone().write_owned().await;
            // Later claims must not prolong this pause.
            *self.next_pause.lock() = Pause::default();
            guard
        };
        pause.get_or_init(begin).await;
        pause
    }
}

impl ClaimTurn {
    /// Waits for a turn if the planner's next statement is a claim. Call before taking the
    /// planner's snapshot. The request keeps its current turn only to retry a stale claim.
    pub(crate) async fn wait(&self, queues: &ClaimQueues, planner: &mut WritePlanner) {
        if let Some(stale_attempts) = planner.stale_claim_attempts() {
            let namespace = planner.namespace().clone();
            planner.set_competing_claims(self.acquire(queues, &namespace, stale_attempts).await);
        }
    }

    /// Releases the turn unless the planner's next statement is a claim. Call after each step of
    /// the planner, so that later statements do not run in a claim's turn.
    pub(crate) fn release_unless_claiming(&self, planner: &WritePlanner) {
        if planner.stale_claim_attempts().is_none() {
            self.release();
        }
    }

    pub(crate) fn release(&self) {
        *self.0.lock() = None;
    }

    /// Whether this request has paused the other writers, and so must propose without
    /// `ClaimQueues::admit`.
    pub(crate) fn holds_pause(&self) -> bool {
        let turn = self.0.lock();
        turn.as_ref().is_some_and(|turn| turn.pause.is_some())
    }

    /// Waits for a turn, and for a pause if the claim was stale too often. Returns the number of
    /// running claims.
    async fn acquire(
        &self,
        queues: &ClaimQueues,
        namespace: &Namespace,
        stale_attempts: u32,
    ) -> usize {
        let keeps_turn = !stale_attempts.is_multiple_of(ATTEMPTS_PER_TURN_MAX);
        let kept = self.0.lock().take().filter(|_| keeps_turn);
        let mut turn = match kept {
            Some(turn) => turn,
            None => {
                let queue = queues.queue(namespace);
                Turn {
                    _permit: queue.running.clone().acquire_owned().await.ok(),
                    queue,
                    pause: None,
                }
            }
        };
        if turn.pause.is_none() {
            if stale_attempts >= STALE_ATTEMPTS_MAX {
                turn.pause = Some(turn.queue.pause().await);
            } else {
                // Wait for the end of another claim's pause, because a plan made during the pause
                // would be stale by then.
                drop(turn.queue.writers.read().await);
            }
        }
        let running = RUNNING_MAX - turn.queue.running.available_permits();
        *self.0.lock() = Some(turn);
        running
    }
}

#[cfg(test)]
mod tests {
    use std::pin::{Pin, pin};
    use std::task::{Context, Waker};

    use super::*;

    fn is_ready(future: Pin<&mut impl Future>) -> bool {
        let mut context = Context::from_waker(Waker::noop());
        future.poll(&mut context).is_ready()
    }

    #[tokio::test]
    async fn starved_claims_share_a_pause_and_writers_run_between_pauses() {
        let (queues, jobs) = (ClaimQueues::default(), [Namespace::new("test", "jobs")]);
        let [first, second, late] = [(); 3].map(|()| ClaimTurn::default());
        first.acquire(&queues, &jobs[0], 0).await;
        let in_flight = queues.admit(&jobs).await;
        let mut first_waits = pin!(first.acquire(&queues, &jobs[0], STALE_ATTEMPTS_MAX));
        let mut second_waits = pin!(second.acquire(&queues, &jobs[0], STALE_ATTEMPTS_MAX));
        assert!(!is_ready(first_waits.as_mut()) && !is_ready(second_waits.as_mut()));
        drop(in_flight);
        assert!(is_ready(first_waits) && is_ready(second_waits));
        assert!(first.holds_pause() && second.holds_pause());

        let other = [Namespace::new("test", "other")];
        assert!(is_ready(pin!(queues.admit(&other))));
        let mut writer = pin!(queues.admit(&jobs));
        let mut late_waits = pin!(late.acquire(&queues, &jobs[0], STALE_ATTEMPTS_MAX));
        first.release();
        assert!(!is_ready(writer.as_mut()) && !is_ready(late_waits.as_mut()));
        second.release();
        assert!(!is_ready(late_waits.as_mut()));
        assert!(is_ready(writer) && is_ready(late_waits));
    }

    #[test]
    fn claims_beyond_the_limit_wait() {
        let (queues, jobs) = (ClaimQueues::default(), Namespace::new("test", "jobs"));
        let running = [(); RUNNING_MAX].map(|()| ClaimTurn::default());
        for turn in &running {
            assert!(is_ready(pin!(turn.acquire(&queues, &jobs, 0))));
        }
        let next = ClaimTurn::default();
        let mut waits = pin!(next.acquire(&queues, &jobs, 0));
        assert!(!is_ready(waits.as_mut()));
        running[0].release();
        assert!(is_ready(waits));
    }
}
