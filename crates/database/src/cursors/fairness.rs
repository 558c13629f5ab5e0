//! Per-client limits on reading the change history. A client is a user at an IP address, and waits
//! only for its own reads. All queues are first in, first out, and hold at most one waiter per
//! connection.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;

use crate::admission::permits::Limiter;
use crate::limits::CLIENT_THREADS_MAX;
use crate::{ClientId, Error, Runtime};

/// The number of threads that one client's lagging readers may occupy. Its up-to-date readers have
/// a separate limit of the same size.
const THREADS_MAX: usize = 32;
// Both limits together must leave threads for the same client's other commands.
const _: () = assert!(2 * THREADS_MAX < CLIENT_THREADS_MAX);
/// The number of chunks that one client's lagging readers may scan in parallel.
const TURNS_MAX: usize = 2;
/// The number of batches with large events that may be built in parallel. Each client may build one
/// at a time.
const LARGE_BATCHES_MAX: usize = 3;

/// The quotas of all clients.
pub struct Quotas {
    runtime: Runtime,
    clients: Mutex<HashMap<ClientId, Weak<Quota>>>,
    /// A single permit for all clients, held while an oplog entry over the document size limit is
    /// in memory.
    pub oversized_entry: Limiter,
    /// Limits the batches with large events across all clients; see [`super::LargeEventGate`].
    pub large_events: Limiter,
}

/// The quota of one client.
pub struct Quota {
    /// Limits the threads of the client's readers that are behind.
    pub lagging_threads: Limiter,
    /// Limits the threads of the client's readers that are up to date.
    pub live_threads: Limiter,
    /// Limits the client's concurrent chunk scans. A permit is held for one chunk only, so that a
    /// short read does not wait for the end of a long one.
    pub turns: Limiter,
    /// Limits the client to one batch with large events at a time.
    pub large_events: Limiter,
}

impl Quotas {
    pub(crate) fn new(runtime: &Runtime) -> Self {
        Quotas {
            runtime: runtime.clone(),
            clients: Mutex::default(),
            oversized_entry: Limiter::new(1, runtime),
            large_events: Limiter::new(LARGE_BATCHES_MAX, runtime),
        }
    }

    /// The quota that all readers of one client share.
    pub fn of(&self, client: ClientId) -> Arc<Quota> {
        let mut clients = self.clients.lock();
        if let Some(quota) = clients.get(&client).and_then(Weak::upgrade) {
            return quota;
        }
        if clients.len() == clients.capacity() {
            clients.retain(|_, quota| quota.strong_count() > 0);
        }
        let runtime = &self.runtime;
        let quota = Arc::new(Quota {
            lagging_threads: Limiter::new(THREADS_MAX, runtime),
            live_threads: Limiter::new(THREADS_MAX, runtime),
            turns: Limiter::new(TURNS_MAX, runtime),
            large_events: Limiter::new(1, runtime),
        });
        clients.insert(client, Arc::downgrade(&quota));
        quota
    }
}

/// Waits, without occupying a thread, until a batch may run; see [`super::Tail::limiter`].
pub async fn admit(limiter: Option<Limiter>) -> Result<Option<OwnedSemaphorePermit>, Error> {
    match limiter {
        Some(limiter) => limiter.acquire().await.map(Some),
        None => Ok(None),
    }
}
