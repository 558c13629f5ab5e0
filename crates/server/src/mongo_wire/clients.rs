//! Per-client limits on shared resources.
//!
//! A client is a source address together with the authenticated user, if there is one. All of its
//! connections share one set of limits, so opening more connections gains it nothing.

use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::Poll;

use database::ClientId;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::overload::ClientLoad;
use crate::command_entry::Threads;
use crate::limits::{
    CLIENT_SPOOL_UNITS_MAX, CLIENT_THREADS_MAX, MESSAGE_BYTES_MAX, SPOOL_UNIT_BYTES,
};

/// One client's limits, as semaphores whose permits are the capacity that it has left.
#[derive(Debug)]
pub(crate) struct Client {
    pub id: ClientId,
    /// The client's share of the execution pool; see [`super::budget`].
    pub execution_bytes: Arc<Semaphore>,
    spool_units: Arc<Semaphore>,
    pub query_threads: Semaphore,
    /// Thread permits for commands other than queries. They are separate from `query_threads`
    /// because a write that waits for a thread may hold a lock that other clients need.
    pub other_threads: Semaphore,
    pub load: ClientLoad,
}

impl Client {
    /// Waits until the client may spool `bytes`.
    pub(crate) async fn spool_permit(&self, bytes: usize) -> OwnedSemaphorePermit {
        let permit = self
            .spool_units
            .clone()
            .acquire_many_owned(spool_units(bytes));
        permit.await.expect("the semaphore is never closed")
    }

    /// Like [`Client::spool_permit`], but does not wait.
    pub(crate) fn try_spool_permit(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.spool_units
            .clone()
            .try_acquire_many_owned(spool_units(bytes))
            .ok()
    }

    /// Runs a command, holding a thread permit only while it is polled. A long read blocks its
    /// thread inside one poll, so a client could otherwise occupy every thread of the runtime.
    /// Commands that wait, such as idle change streams, hold no permit.
    pub(crate) async fn run<T>(
        &self,
        threads: Threads,
        mut command: Pin<&mut impl Future<Output = T>>,
    ) -> T {
        let threads = match threads {
            Threads::Query | Threads::QueryOfCollection => &self.query_threads,
            Threads::Other => &self.other_threads,
            Threads::Exempt => return command.await,
        };
        loop {
            let permit = match threads.try_acquire() {
                Ok(permit) => Ok(permit),
                Err(_) => threads.acquire().await,
            };
            let polled = poll_fn(|context| Poll::Ready(command.as_mut().poll(context))).await;
            drop(permit);
            match polled {
                Poll::Ready(output) => return output,
                Poll::Pending => next_wakeup().await,
            }
        }
    }
}

fn spool_units(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(SPOOL_UNIT_BYTES)).unwrap_or(u32::MAX)
}

/// Suspends the task until a waker that is already registered fires.
async fn next_wakeup() {
    let mut next = Poll::Pending;
    poll_fn(|_| std::mem::replace(&mut next, Poll::Ready(()))).await;
}

/// The clients that have a connection.
#[derive(Debug, Default)]
pub(crate) struct Clients(Mutex<HashMap<ClientId, Weak<Client>>>);

impl Clients {
    pub(crate) fn get(&self, id: ClientId) -> Arc<Client> {
        let mut clients = self.0.lock();
        if let Some(client) = clients.get(&id).and_then(Weak::upgrade) {
            return client;
        }
        if clients.len() == clients.capacity() {
            clients.retain(|_, client| client.strong_count() > 0);
        }
        let client = Arc::new(Client {
            id,
            execution_bytes: Arc::new(Semaphore::new(MESSAGE_BYTES_MAX)),
            spool_units: Arc::new(Semaphore::new(CLIENT_SPOOL_UNITS_MAX)),
            query_threads: Semaphore::new(CLIENT_THREADS_MAX),
            other_threads: Semaphore::new(CLIENT_THREADS_MAX),
            load: ClientLoad::default(),
        });
        clients.insert(id, Arc::downgrade(&client));
        client
    }
}
