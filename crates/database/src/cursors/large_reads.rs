//! Limits how many cursor batches copy large documents at once.
//!
//! A batch takes a lease at its first large document and keeps it until the reply is sent, spooled
//! to a file or charged to the memory budget for messages. Leases expire, so a holder that is slow,
//! or needs something that a waiter holds, cannot cause a deadlock.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use document::DocumentError;
use query::large_rows::{self, Gate};

use crate::admission::leases::{Lease, LeaseQueue, Limits};
use crate::{ClientId, Runtime, hand_off};

const LIMITS: Limits = Limits {
    leases_max: 3,
    client_leases_max: 2,
    lease_time: Some(Duration::from_secs(1)),
};
/// How often a waiter checks for interruption and expired leases.
const POLL_PERIOD: Duration = Duration::from_millis(100);

/// The lease queue, shared by all connections.
#[derive(Debug, Clone)]
pub struct LargeReads(LeaseQueue);

struct BatchGate {
    reads: LargeReads,
    client: ClientId,
    lease: Cell<Option<Lease>>,
}

impl LargeReads {
    pub(crate) fn new(runtime: Runtime) -> Self {
        LargeReads(LeaseQueue::new(LIMITS, runtime))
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
        let lease = self.0.enqueue(Some(client));
        while !lease.poll() {
            lease.park(POLL_PERIOD)?;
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
