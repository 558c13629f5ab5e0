//! Prevents the starvation of *claims*: writes that change the first match in a sort order, such as
//! a sorted `findAndModify`. A claim is *stale*, and is planned again, if a concurrent write may
//! have changed that first match. Evaluation detects this; this module only bounds the number of
//! retries.
//!
//! At most [`RUNNING_MAX`] claims on one collection have a *turn* to run at a time, in arrival
//! order. A claim that was stale [`STALE_ATTEMPTS_MAX`] times *pauses* the collection's other
//! writers until it succeeds, by holding a key of the lock table. Claims that wait for a pause at the
//! same time share one pause. Writers that were admitted before it add at most one entry each, and
//! after that only these claims can make each other stale, so all of them finish. The waiting
//! writers then run before the next pause.
//!
//! A claim gives up its turn before it waits for a transaction, because the pause would block that
//! transaction's commit. The queues hold at most one waiter per connection.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use state_machine::Namespace;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};
use writes::{Bulk, PendingWrites, TransactionLocks, Writer};

use crate::Database;
use crate::runtime::wake_signal;

/// The limit on concurrent claims per collection. A claim is checked against every concurrent
/// write, so the total cost grows with the square of this limit.
const RUNNING_MAX: usize = 64;
const STALE_ATTEMPTS_MAX: u32 = 2;
/// A claim gives up its turn after this many stale attempts, so that the other writers can run even
/// if the pause does not help the claim.
const ATTEMPTS_PER_TURN_MAX: u32 = 128;

/// A pause of a collection's writers. It ends when the last claim that shares it drops it.
type Pause = Arc<OnceCell<TransactionLocks>>;

/// The queues of the collections that have claims in progress.
#[derive(Default)]
pub(crate) struct ClaimQueues(Mutex<BTreeMap<Namespace, Weak<Queue>>>);

struct Queue {
    running: Arc<Semaphore>,
    /// The number of pauses so far, which tells their holders apart.
    pauses: AtomicU64,
    /// The next pause, which claims can join until it begins.
    next_pause: Mutex<Pause>,
}

/// A request's turn among the running claims, if it has one.
#[derive(Default)]
pub(crate) struct ClaimTurn(Mutex<Option<Turn>>);

struct Turn {
    /// Dropped before the queue, whose successor numbers its pauses from the start.
    pause: Option<Pause>,
    queue: Arc<Queue>,
    _permit: Option<OwnedSemaphorePermit>,
}

/// Waits while the collection is paused. A result keeps the next pause from beginning, so hold it around
/// one proposal only.
pub(crate) async fn await_pause(pending: &PendingWrites, namespace: &Namespace) -> Option<Writer> {
    let key = pending.pause_of(namespace)?;
    let (mut writer, (wake, ended)) = (pending.writer(), wake_signal());
    writer.await_holder(key, wake);
    let _ = ended.await;
    Some(writer)
}

impl ClaimQueues {
    fn queue(&self, namespace: &Namespace) -> Arc<Queue> {
        let mut queues = self.0.lock();
        if let Some(queue) = queues.get(namespace).and_then(Weak::upgrade) {
            return queue;
        }
        queues.retain(|_, queue| queue.strong_count() > 0);
        let queue = Arc::new(Queue {
            running: Arc::new(Semaphore::new(RUNNING_MAX)),
            pauses: AtomicU64::new(0),
            next_pause: Mutex::default(),
        });
        queues.insert(namespace.clone(), Arc::downgrade(&queue));
        queue
    }
}

impl Queue {
    async fn pause(&self, pending: &PendingWrites, namespace: &Namespace) -> Pause {
        let pause = self.next_pause.lock().clone();
        let begin = || async {
            let locks = pending.transaction_locks(self.pauses.fetch_add(1, Ordering::Relaxed));
            let mut writer = pending.writer();
            while let Err(obstacle) = locks.pause(namespace) {
                let (wake, woken) = wake_signal();
                writer.await_transactions(obstacle, wake);
                let _ = woken.await;
            }
            // Later claims must not prolong this pause.
            *self.next_pause.lock() = Pause::default();
            locks
        };
        pause.get_or_init(begin).await;
        pause
    }
}

impl std::fmt::Debug for ClaimTurn {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("ClaimTurn")
    }
}

impl ClaimTurn {
    /// Waits for a turn if the planner's next statement is a claim. Call before taking the
    /// planner's snapshot. The request keeps its current turn only to retry a stale claim.
    pub(crate) async fn wait(&self, database: &Database, bulk: &mut Bulk) {
        if let Some(stale_attempts) = bulk.stale_claim_attempts() {
            let namespace = bulk.namespace().clone();
            let (queues, pending) = (&database.claims, &database.pending_writes);
            let running = self.acquire(queues, pending, &namespace, stale_attempts);
            bulk.set_competing_claims(running.await);
        }
    }

    /// Releases the turn unless the planner's next statement is a claim. Call after each step of
    /// the planner, so that later statements do not run in a claim's turn.
    pub(crate) fn release_unless_claiming(&self, bulk: &Bulk) {
        if bulk.stale_claim_attempts().is_none() {
            self.release();
        }
    }

    pub(crate) fn release(&self) {
        *self.0.lock() = None;
    }

    /// Whether this request has paused the other writers, and so must propose without
    /// [`await_pause`].
    pub(crate) fn holds_pause(&self) -> bool {
        let turn = self.0.lock();
        turn.as_ref().is_some_and(|turn| turn.pause.is_some())
    }

    /// Waits for a turn, and for a pause if the claim was stale too often. Returns the number of
    /// running claims.
    async fn acquire(
        &self,
        queues: &ClaimQueues,
        pending: &PendingWrites,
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
                turn.pause = Some(turn.queue.pause(pending, namespace).await);
            } else {
                // Wait for the end of another claim's pause, because a plan made during the pause
                // would be stale by then.
                drop(await_pause(pending, namespace).await);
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

    #[test]
    fn starved_claims_share_a_pause_and_writers_run_between_pauses() {
        let (queues, jobs) = (ClaimQueues::default(), Namespace::new("test", "jobs"));
        let pending = PendingWrites::default();
        let [first, second, third, late] = [(); 4].map(|()| ClaimTurn::default());
        let starve = |turn| ClaimTurn::acquire(turn, &queues, &pending, &jobs, STALE_ATTEMPTS_MAX);
        assert!(is_ready(pin!(starve(&first))) && first.holds_pause());
        assert!(is_ready(pin!(await_pause(
            &pending,
            &Namespace::new("test", "other")
        ))));

        let mut writer = pin!(await_pause(&pending, &jobs));
        let (mut second_waits, mut third_waits) = (pin!(starve(&second)), pin!(starve(&third)));
        assert!(!is_ready(writer.as_mut()));
        assert!(!is_ready(second_waits.as_mut()) && !is_ready(third_waits.as_mut()));
        first.release();
        assert!(!is_ready(second_waits.as_mut()), "the writer comes first");
        assert!(is_ready(writer));
        assert!(is_ready(second_waits) && is_ready(third_waits));
        assert!(second.holds_pause() && third.holds_pause());

        let mut late_waits = pin!(starve(&late));
        second.release();
        assert!(!is_ready(late_waits.as_mut()));
        third.release();
        assert!(is_ready(late_waits));
        late.release();
        assert!(pending.is_idle());
    }

    #[test]
    fn claims_beyond_the_limit_wait() {
        let (queues, jobs) = (ClaimQueues::default(), Namespace::new("test", "jobs"));
        let pending = PendingWrites::default();
        let running = [(); RUNNING_MAX].map(|()| ClaimTurn::default());
        for turn in &running {
            assert!(is_ready(pin!(turn.acquire(&queues, &pending, &jobs, 0))));
        }
        let next = ClaimTurn::default();
        let mut waits = pin!(next.acquire(&queues, &pending, &jobs, 0));
        assert!(!is_ready(waits.as_mut()));
        running[0].release();
        assert!(is_ready(waits));
    }
}
