//! Limits how many cursor batches copy large documents at once.
//!
//! A batch takes a lease at its first large document and keeps it until the reply is sent, spooled
//! to a file or charged to the memory budget for messages. Unlike a change stream, a query cannot
//! be suspended in the middle of a batch, so it blocks its thread while it waits. The waiters
//! themselves expire old leases, without the runtime's timers, so a holder that is slow, or needs
//! something that a waiter holds, cannot cause a deadlock.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use document::DocumentError;
use parking_lot::Mutex;
use query::large_rows::{self, Gate};
use query_language::interruption;

use crate::{ClientId, Runtime, hand_off};

const LEASES_MAX: usize = 3;
const CLIENT_LEASES_MAX: usize = 2;
const LEASE_TIME: Duration = Duration::from_secs(1);
/// How often a waiter checks for interruption and expired leases.
const POLL_PERIOD: Duration = Duration::from_millis(100);

/// The lease queue, shared by all connections.
#[derive(Debug, Clone)]
pub struct LargeReads(Arc<Mutex<Queue>>, Runtime);

/// A place in the queue and, once granted, the right to copy large documents. Released when
/// dropped.
#[derive(Debug)]
pub struct Lease {
    reads: LargeReads,
    ticket: u64,
}

#[derive(Debug, Default)]
struct Queue {
    last_ticket: u64,
    /// The waiting batches by ticket (arrival number). A waiter blocks its thread, so there is at
    /// most one per thread.
    waiters: BTreeMap<u64, (ClientId, Thread)>,
    holders: BTreeMap<u64, (ClientId, Instant)>,
}

struct BatchGate {
    reads: LargeReads,
    client: ClientId,
    lease: Cell<Option<Lease>>,
}

impl LargeReads {
    pub(crate) fn new(runtime: Runtime) -> Self {
        LargeReads(Arc::default(), runtime)
    }

    /// Builds a batch, and returns its lease if it needed one.
    pub fn run<T>(&self, client: ClientId, build: impl FnOnce() -> T) -> (T, Option<Lease>) {
        let gate = Rc::new(BatchGate {
            reads: self.clone(),
            client,
            lease: Cell::new(None),
        });
        (large_rows::during(gate.clone(), build), gate.lease.take())
    }

    fn acquire(&self, client: ClientId) -> Result<Lease, DocumentError> {
        let ticket = self.0.lock().push(client);
        let lease = Lease {
            reads: self.clone(),
            ticket,
        };
        while !self.0.lock().poll(ticket, self.1.now()) {
            self.1.blocking(true, || thread::park_timeout(POLL_PERIOD));
            // Counting `usize::MAX` steps forces an immediate check for interruption.
            interruption::count(usize::MAX)?;
        }
        Ok(lease)
    }
}

impl Gate for BatchGate {
    fn enter(&self) -> Result<(), DocumentError> {
        hand_off::force();
        let lease = match self.lease.take() {
            Some(lease) => lease,
            None => self.reads.acquire(self.client)?,
        };
        self.lease.set(Some(lease));
        Ok(())
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut queue = self.reads.0.lock();
        queue.waiters.remove(&self.ticket);
        queue.holders.remove(&self.ticket);
        queue.grant(self.reads.1.now());
    }
}

impl Queue {
    fn push(&mut self, client: ClientId) -> u64 {
        self.last_ticket += 1;
        self.waiters
            .insert(self.last_ticket, (client, thread::current()));
        self.last_ticket
    }

    /// Whether `ticket` has been granted.
    fn poll(&mut self, ticket: u64, now: Instant) -> bool {
        self.grant(now);
        !self.waiters.contains_key(&ticket)
    }

    /// Gives free and expired leases to the oldest waiters whose clients are under their limit.
    fn grant(&mut self, now: Instant) {
        let holders = &mut self.holders;
        holders.retain(|_, (_, expiry)| now < *expiry);
        self.waiters.retain(|ticket, (client, thread)| {
            let own = holders.values().filter(|(holder, _)| holder == client);
            let waits = holders.len() >= LEASES_MAX || own.count() >= CLIENT_LEASES_MAX;
            if !waits {
                holders.insert(*ticket, (*client, now + LEASE_TIME));
                thread.unpark();
            }
            waits
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leases_are_limited_per_client_and_expire() {
        let (mut queue, now) = (Queue::default(), std::time::Instant::now());
        let address = [127, 0, 0, 1].into();
        let tickets = [1, 1, 1, 2, 3].map(|user| {
            queue.push(ClientId {
                address,
                user: Some([user; 16]),
            })
        });
        let mut granted = |at| tickets.map(|ticket| queue.poll(ticket, at));
        assert_eq!(granted(now), [true, true, false, true, false]);
        assert_eq!(granted(now + LEASE_TIME), [true; 5]);
    }
}
