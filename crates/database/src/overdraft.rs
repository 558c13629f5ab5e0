//! The queue of operations that need more memory than the query pool has left.
//!
//! The first operation in the queue holds the permit to exceed the pool
//! ([`query_language::resources::Overdraft`]). The other operations block their threads, because a
//! query cannot be suspended in the middle of a stage. The holder never waits for memory, but its
//! `$merge` may wait for a lock that a waiter's transaction holds. To break that deadlock, a waiter
//! gives up if the permit does not change hands for [`WAIT_TIMEOUT`].

use std::sync::Arc;
use std::time::Duration;

use document::{DocumentError, ErrorKind};
use query_language::resources::{MemoryPool, Overdraft, Permit};

use crate::Runtime;
use crate::admission::leases::{LeaseQueue, Limits};

const LIMITS: Limits = Limits {
    leases_max: 1,
    client_leases_max: 1,
    lease_time: None,
};
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// How often a waiter checks for interruption and for room in the pool.
const POLL_PERIOD: Duration = Duration::from_millis(20);

/// The queue for the overdraft permit, shared by all operations of a node.
pub(crate) struct OverdraftQueue {
    pool: Arc<MemoryPool>,
    runtime: Runtime,
    patience: Duration,
    queue: LeaseQueue,
}

impl OverdraftQueue {
    pub(crate) fn new(pool: Arc<MemoryPool>, runtime: Runtime) -> Self {
        OverdraftQueue {
            pool,
            queue: LeaseQueue::new(LIMITS, runtime.clone()),
            runtime,
            patience: WAIT_TIMEOUT,
        }
    }
}

impl Overdraft for OverdraftQueue {
    fn pool(&self) -> &Arc<MemoryPool> {
        &self.pool
    }

    fn try_acquire(&self) -> Option<Permit> {
        let lease = self.queue.enqueue(None);
        lease.poll().then(|| Box::new(lease) as Permit)
    }

    fn acquire(&self) -> Result<Option<Permit>, DocumentError> {
        let lease = self.queue.enqueue(None);
        let (mut holder, mut since) = (None, self.runtime.now());
        while !lease.poll() {
            if !self.pool.is_overdrawn() {
                return Ok(None);
            }
            let current = self.queue.first_holder();
            if current != holder {
                (holder, since) = (current, self.runtime.now());
            }
            if self.runtime.since(since) >= self.patience {
                return Err(DocumentError::new(
                    ErrorKind::ExceededMemoryLimit,
                    "timed out waiting for query memory, which another operation is using; try again, or raise the memory \
                     budget",
                ));
            }
            lease.park(POLL_PERIOD)?;
        }
        Ok(Some(Box::new(lease)))
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use bson::rawdoc;
    use query_language::Context;
    use query_language::expression::Expression;
    use query_language::interruption::{self, Requester};
    use query_language::resources::{LockedWork, MemoryShare, OperationMemory};

    use super::*;
    use crate::TokioExecutor;

    struct Killed;

    impl Requester for Killed {
        fn has_given_up(&self) -> bool {
            true
        }
    }

    /// Returns a queue whose pool is over its limit until the returned share is dropped.
    fn overdrawn() -> (OverdraftQueue, MemoryShare) {
        let pool = MemoryPool::new(100);
        let mut share = MemoryShare::new(Some(Arc::clone(&pool)), usize::MAX);
        share.count(101);
        let executor = TokioExecutor::in_background(tokio::runtime::Handle::current());
        (OverdraftQueue::new(pool, Runtime::new(executor)), share)
    }

    fn outcome(queue: &OverdraftQueue) -> Result<bool, i32> {
        let acquired = queue.acquire().map_err(|error| error.kind.code());
        acquired.map(|permit| permit.is_some())
    }

    /// The outcome of a waiter, after `event` has happened during its wait.
    fn outcome_after(queue: &OverdraftQueue, event: impl FnOnce()) -> Result<bool, i32> {
        thread::scope(|scope| {
            let waiter = scope.spawn(|| outcome(queue));
            while !queue.queue.has_waiters() {
                thread::yield_now();
            }
            event();
            waiter.join().expect("no panic")
        })
    }

    #[tokio::test]
    async fn a_waiter_continues_with_the_permit_or_with_room_in_the_pool() {
        let (queue, share) = overdrawn();
        let permit = queue.acquire().expect("the queue is empty");
        assert_eq!(outcome_after(&queue, || drop(permit)), Ok(true));
        let _permit = queue.acquire().expect("the queue is empty");
        assert_eq!(outcome_after(&queue, || drop(share)), Ok(false));
    }

    #[tokio::test]
    async fn locked_work_takes_a_free_permit_and_does_not_wait_for_another() {
        let (queue, _share) = overdrawn();
        let queue = Arc::new(queue);
        let expression = rawdoc! { "$size": [{ "$map": { "input": [1, 2, 3], "in": "$text" } }] };
        let expression = Expression::parse((&*expression).into(), &Context::none()).expect("valid");
        let document = rawdoc! { "text": "x".repeat(2 << 20) };
        let run = || {
            let work = || expression.evaluate(&document).is_ok();
            let mut memory = OperationMemory::new(queue.clone());
            let (is_done, shortage) = memory.during(|| LockedWork::default().run(work));
            (is_done, shortage.is_some())
        };
        assert_eq!(run(), (true, false));
        let _permit = queue.acquire().expect("the queue is empty");
        assert_eq!(run(), (false, true));
    }

    #[tokio::test]
    async fn a_waiter_fails_when_interrupted_or_timed_out() {
        let (mut queue, _share) = overdrawn();
        let permit = queue.acquire().expect("the queue is empty");
        let killed = interruption::during(Arc::new(Killed), || outcome(&queue));
        assert_eq!(killed, Err(11601));
        queue.patience = Duration::ZERO;
        assert_eq!(outcome(&queue), Err(146));
        drop(permit);
        assert_eq!(outcome(&queue), Ok(true), "they have left the queue");
    }
}
