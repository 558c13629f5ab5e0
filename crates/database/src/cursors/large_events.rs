//! Limits how many streams copy a large event at once; one write can wake thousands of them.
//!
//! A permit is held until the reply is sent, spooled to a file or charged to the memory budget for
//! messages, and is never held while waiting for a client or a write. A stream waits for a permit
//! without holding a thread or any other permit.

use std::cell::OnceCell;
use std::sync::Arc;

use tokio::sync::OwnedSemaphorePermit;

use super::fairness::Quota;
use crate::admission::permits::Limiter;
use crate::{Error, OperationContext};

/// An event up to this size needs no permit.
const SMALL_EVENT_BYTES_MAX: usize = 512 << 10;

/// Allows one batch to contain large events.
#[derive(Debug)]
pub struct LargeEventPermit {
    _client: OwnedSemaphorePermit,
    _server: OwnedSemaphorePermit,
}

/// One stream's access to the permits.
pub struct LargeEventGate {
    client: Arc<Quota>,
    database: Limiter,
    permit: OnceCell<LargeEventPermit>,
}

impl LargeEventGate {
    /// Creates the gate for a stream of the operation's client.
    pub fn new(context: &OperationContext<'_>) -> Self {
        let quotas = &context.database.changes.quotas;
        let quota = quotas.of(context.caller.client_id());
        LargeEventGate {
            client: quota,
            database: quotas.large_events.clone(),
            permit: OnceCell::new(),
        }
    }

    /// Whether the stream may copy `bytes` now. Takes a free permit if it needs one.
    pub fn admits(&self, bytes: usize) -> bool {
        bytes <= SMALL_EVENT_BYTES_MAX
            || self.permit.get().is_some()
            || self
                .try_acquire()
                .is_some_and(|permit| self.permit.set(permit).is_ok())
    }

    /// Waits for a permit, after [`Self::admits`] has returned false.
    pub async fn acquire(&mut self) -> Result<(), Error> {
        let permit = LargeEventPermit {
            _client: self.client.large_events.acquire().await?,
            _server: self.database.acquire().await?,
        };
        self.permit = permit.into();
        Ok(())
    }

    /// Takes the permit out of the gate, if it holds one. Must be called before the stream becomes
    /// idle.
    pub fn take(&mut self) -> Option<LargeEventPermit> {
        self.permit.take()
    }

    fn try_acquire(&self) -> Option<LargeEventPermit> {
        Some(LargeEventPermit {
            _client: self.client.large_events.try_acquire()?,
            _server: self.database.try_acquire()?,
        })
    }
}
