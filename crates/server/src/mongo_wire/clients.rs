//! Per-client limits on shared resources.
//!
//! A client is a source address together with the authenticated user, if there is one. All of its
//! connections share one set of limits, so opening more connections gains it nothing.

use std::collections::HashMap;
use std::future::poll_fn;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::Poll;

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::limits::{CLIENT_SPOOL_FILES_MAX, CLIENT_THREADS_MAX, MESSAGE_BYTES_MAX};

/// Identifies a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct ClientId {
    pub address: IpAddr,
    pub user: Option<[u8; 16]>,
}

/// The unused allowances of one client.
#[derive(Debug)]
pub(crate) struct Client {
    pub id: ClientId,
    /// Bytes of the execution pool, see [`super::budget`].
    pub execution_bytes: Arc<Semaphore>,
    pub spool_files: Arc<Semaphore>,
    pub threads: Semaphore,
}

impl Client {
    /// Runs a command, holding a thread permit only while it is polled. A long read blocks its
    /// thread inside one poll, so a client could otherwise occupy every thread of the runtime.
    /// Commands that wait, such as idle change streams, hold no permit.
    pub(crate) async fn run<T>(&self, mut command: Pin<&mut impl Future<Output = T>>) -> T {
        loop {
            let permit = self.threads.acquire().await;
            let polled = poll_fn(|context| Poll::Ready(command.as_mut().poll(context))).await;
            drop(permit);
            match polled {
                Poll::Ready(output) => return output,
                Poll::Pending => next_wakeup().await,
            }
        }
    }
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
            spool_files: Arc::new(Semaphore::new(CLIENT_SPOOL_FILES_MAX)),
            threads: Semaphore::new(CLIENT_THREADS_MAX),
        });
        clients.insert(id, Arc::downgrade(&client));
        client
    }
}
