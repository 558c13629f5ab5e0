//! A queue of blocked threads, which holds at most one waiter per thread. The waiters themselves
//! expire old leases, without the runtime's timers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use document::DocumentError;
use parking_lot::Mutex;
use query_language::interruption;

use crate::{ClientId, Runtime};

#[derive(Debug)]
pub(crate) struct Limits {
    pub leases_max: usize,
    pub client_leases_max: usize,
    /// How long a lease counts against the limits; `None` if until it is dropped.
    pub lease_time: Option<Duration>,
}

#[derive(Debug, Clone)]
pub(crate) struct LeaseQueue {
    state: Arc<Mutex<Queue>>,
    runtime: Runtime,
}

/// A place in a queue and, once granted, the right to use its resource. Released when dropped.
#[derive(Debug)]
pub struct Lease {
    queue: LeaseQueue,
    ticket: u64,
}

/// The waiters and holders by ticket (arrival number).
#[derive(Debug)]
struct Queue {
    limits: Limits,
    last_ticket: u64,
    waiters: BTreeMap<u64, (Option<ClientId>, Thread)>,
    holders: BTreeMap<u64, (Option<ClientId>, Instant)>,
}

impl LeaseQueue {
    pub(crate) fn new(limits: Limits, runtime: Runtime) -> Self {
        let state = Arc::new(Mutex::new(Queue::new(limits)));
        LeaseQueue { state, runtime }
    }

    /// Queues the current thread. All requests without a client count as one client.
    pub(crate) fn enqueue(&self, client: Option<ClientId>) -> Lease {
        Lease {
            queue: self.clone(),
            ticket: self.state.lock().push(client),
        }
    }

    /// The lowest ticket that holds a lease.
    pub(crate) fn first_holder(&self) -> Option<u64> {
        self.state.lock().holders.keys().next().copied()
    }

    #[cfg(test)]
    pub(crate) fn has_waiters(&self) -> bool {
        !self.state.lock().waiters.is_empty()
    }
}

impl Lease {
    /// Whether the lease has been granted.
    pub(crate) fn poll(&self) -> bool {
        let LeaseQueue { state, runtime } = &self.queue;
        state.lock().poll(self.ticket, runtime.now())
    }

    /// Blocks for at most `period`; a grant ends the wait. Fails if the operation is interrupted.
    pub(crate) fn park(&self, period: Duration) -> Result<(), DocumentError> {
        let runtime = &self.queue.runtime;
        runtime.blocking(true, || thread::park_timeout(period));
        // Counting `usize::MAX` steps forces an immediate check for interruption.
        interruption::count(usize::MAX)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut state = self.queue.state.lock();
        state.waiters.remove(&self.ticket);
        state.holders.remove(&self.ticket);
        state.grant(self.queue.runtime.now());
    }
}

impl Queue {
    fn new(limits: Limits) -> Self {
        Queue {
            limits,
            last_ticket: 0,
            waiters: BTreeMap::new(),
            holders: BTreeMap::new(),
        }
    }

    fn push(&mut self, client: Option<ClientId>) -> u64 {
        self.last_ticket += 1;
        self.waiters
            .insert(self.last_ticket, (client, thread::current()));
        self.last_ticket
    }

    fn poll(&mut self, ticket: u64, now: Instant) -> bool {
        self.grant(now);
        !self.waiters.contains_key(&ticket)
    }

    /// Gives free and expired leases to the oldest waiters whose clients are under their limit.
    fn grant(&mut self, now: Instant) {
        let holders = &mut self.holders;
        if let Some(lease_time) = self.limits.lease_time {
            holders.retain(|_, (_, granted_at)| now < *granted_at + lease_time);
        }
        while holders.len() < self.limits.leases_max {
            let next = self.waiters.iter().find(|(_, (client, _))| {
                let own = holders.values().filter(|(holder, _)| holder == client);
                own.count() < self.limits.client_leases_max
            });
            let Some((&ticket, (client, thread))) = next else {
                break;
            };
            holders.insert(ticket, (*client, now));
            thread.unpark();
            self.waiters.remove(&ticket);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leases_are_limited_per_client_and_expire() {
        let lease_time = Duration::from_secs(1);
        let mut queue = Queue::new(Limits {
            leases_max: 3,
            client_leases_max: 2,
            lease_time: Some(lease_time),
        });
        let now = std::time::Instant::now();
        let address = [127, 0, 0, 1].into();
        let tickets = [1, 1, 1, 2, 3].map(|user| {
            queue.push(Some(ClientId {
                address,
                user: Some([user; 16]),
            }))
        });
        let mut granted = |at| tickets.map(|ticket| queue.poll(ticket, at));
        assert_eq!(granted(now), [true, true, false, true, false]);
        assert_eq!(granted(now + lease_time), [true; 5]);
    }
}
