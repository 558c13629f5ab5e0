//! Per-client limits on reading the change history. A client is a user at an IP address; it queues
//! behind its own reads only. All queues are first in, first out, and hold at most one waiter per
//! connection.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use query_language::interruption;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::mongo_wire::batches;
use crate::mongo_wire::clients::ClientId;
use crate::mongo_wire::failure::Failure;
use crate::mongo_wire::limits::CLIENT_THREADS_MAX;

/// Threads that one client's lagging readers may occupy, and as many for its up-to-date ones.
const THREADS_MAX: usize = 32;
// Leaves threads for the same client's other commands.
const _: () = assert!(2 * THREADS_MAX < CLIENT_THREADS_MAX);
/// Chunks that one client's lagging readers scan in parallel.
const TURNS_MAX: usize = 2;
/// Batches with large events that are built in parallel, one per client.
const LARGE_BATCHES_MAX: usize = 3;
/// How often a waiting command checks whether it was killed or timed out.
const INTERRUPT_PERIOD: Duration = Duration::from_millis(100);

/// The quotas of all clients.
pub(crate) struct Quotas {
    clients: Mutex<HashMap<ClientId, Weak<Quota>>>,
    /// Shared by all clients: held while an oplog entry over the document limit is in memory.
    pub oversized_entry: Limiter,
    /// Shared by all clients; see [`super::large_events`].
    pub large_events: Limiter,
}

/// The quota of one client.
pub(crate) struct Quota {
    pub lagging_threads: Limiter,
    pub live_threads: Limiter,
    /// Held per chunk, so that a short read does not wait for the end of a long one.
    pub turns: Limiter,
    pub large_events: Limiter,
}

/// A semaphore whose waiters can be interrupted.
#[derive(Clone)]
pub(crate) struct Limiter(Arc<Semaphore>);

impl Default for Quotas {
    fn default() -> Self {
        Quotas {
            clients: Mutex::default(),
            oversized_entry: Limiter::new(1),
            large_events: Limiter::new(LARGE_BATCHES_MAX),
        }
    }
}

impl Quotas {
    pub(crate) fn of(&self, client: ClientId) -> Arc<Quota> {
        let mut clients = self.clients.lock();
        if let Some(quota) = clients.get(&client).and_then(Weak::upgrade) {
            return quota;
        }
        if clients.len() == clients.capacity() {
            clients.retain(|_, quota| quota.strong_count() > 0);
        }
        let quota = Arc::new(Quota {
            lagging_threads: Limiter::new(THREADS_MAX),
            live_threads: Limiter::new(THREADS_MAX),
            turns: Limiter::new(TURNS_MAX),
            large_events: Limiter::new(1),
        });
        clients.insert(client, Arc::downgrade(&quota));
        quota
    }
}

impl Limiter {
    fn new(permits: usize) -> Limiter {
        Limiter(Arc::new(Semaphore::new(permits)))
    }

    pub(crate) fn try_acquire(&self) -> Option<OwnedSemaphorePermit> {
        self.0.clone().try_acquire_owned().ok()
    }

    pub(super) async fn acquire(&self) -> Result<OwnedSemaphorePermit, Failure> {
        let permit = interruptibly(self.0.clone().acquire_owned()).await?;
        permit.map_err(|_| Failure::shutting_down())
    }

    /// Blocks the thread until a permit is free.
    pub(crate) fn acquire_blocking(&self) -> Result<OwnedSemaphorePermit, Failure> {
        match self.try_acquire() {
            Some(permit) => Ok(permit),
            None => batches::long(true, || Handle::current().block_on(self.acquire())),
        }
    }
}

/// Waits, without occupying a thread, until a batch may run; see [`super::Tail::limiter`].
pub(crate) async fn admit(
    limiter: Option<Limiter>,
) -> Result<Option<OwnedSemaphorePermit>, Failure> {
    match limiter {
        Some(limiter) => limiter.acquire().await.map(Some),
        None => Ok(None),
    }
}

/// Awaits `work` unless the running command is killed or times out first.
pub(super) async fn interruptibly<T>(work: impl Future<Output = T>) -> Result<T, Failure> {
    let mut work = pin!(work);
    loop {
        if let Ok(done) = tokio::time::timeout(INTERRUPT_PERIOD, &mut work).await {
            return Ok(done);
        }
        // The largest step count forces a check.
        interruption::count(usize::MAX)?;
    }
}
