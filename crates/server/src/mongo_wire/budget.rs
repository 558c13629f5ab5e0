//! The memory budget for large messages and replies of all connections.
//!
//! The budget has two pools, so that no connection waits for memory that a slow peer holds:
//!
//! - The *transfer pool* may be held while waiting on a socket, and is never waited for. When it is
//!   exhausted, cursor batches shrink and messages are spooled to disk ([`database::spool`]).
//! - The *execution pool* is waited for, and holds completely received messages while their
//!   commands run. One client can take only a part of it. With a small budget, a message can be
//!   larger than that part: it then takes all of it, and is its client's only message in the pool.
//!
//! The exception is a member without disk space for spooling: it uses the execution pool for
//! transfers too. Messages of up to [`UNCOUNTED_BYTES_MAX`] are not counted.

use std::sync::Arc;

use database::cursors::{LargeEventPermit, Lease};
use query::Row;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::clients::Client;
use super::shared_rows::{SHARED_BYTES_MIN, SharedRows};
use crate::limits::{BATCH_BYTES_MAX, BATCH_STEP_BYTES, MESSAGE_BYTES_MAX, UNCOUNTED_BYTES_MAX};

/// The full size of the execution pool: one client's allowance plus 8 MiB for other clients. A
/// smaller pool is divided in the same proportion.
const EXECUTION_BYTES_FULL: usize = MESSAGE_BYTES_MAX + (8 << 20);

/// The two pools, shared by all connections. Each semaphore permit is one byte.
#[derive(Debug)]
pub(crate) struct Budget {
    transfer: Arc<Semaphore>,
    execution: Arc<Semaphore>,
    /// How much of the execution pool one client may hold.
    allowance_bytes: usize,
    bytes: usize,
}

/// Memory of the transfer pool; released when dropped.
#[derive(Debug, Default)]
pub(crate) struct Reservation {
    bytes: Option<OwnedSemaphorePermit>,
    pub copying: CopyPermits,
}

/// Permits to copy large change events or documents into a reply, which limit memory even when the
/// transfer pool has no room for that reply. They must be released before any wait.
#[derive(Debug, Default)]
pub(crate) struct CopyPermits {
    pub event: Option<LargeEventPermit>,
    pub read: Option<Lease>,
}

/// Memory of the execution pool; released when dropped.
#[derive(Debug)]
pub(crate) struct ExecutionReservation {
    _client: OwnedSemaphorePermit,
    _pool: OwnedSemaphorePermit,
}

/// The memory of one cursor batch, reserved as the batch grows.
#[derive(Debug)]
pub(crate) struct BatchCapacity<'a> {
    budget: &'a Budget,
    /// Whether the batch may end early when memory is short. False if no later batch would return
    /// the remaining rows.
    may_shrink: bool,
    pub reservation: Reservation,
    pub shared_rows: SharedRows,
}

impl Budget {
    pub(crate) fn new(bytes: usize) -> Self {
        let bytes = bytes.min(Semaphore::MAX_PERMITS);
        let execution = (bytes / 2).max(EXECUTION_BYTES_FULL.min(bytes - bytes / 5));
        let divided = execution.min(EXECUTION_BYTES_FULL);
        Budget {
            transfer: Arc::new(Semaphore::new(bytes - execution)),
            execution: Arc::new(Semaphore::new(execution)),
            allowance_bytes: divided * MESSAGE_BYTES_MAX / EXECUTION_BYTES_FULL,
            bytes,
        }
    }

    /// Bytes reserved in both pools.
    pub(crate) fn taken(&self) -> usize {
        self.bytes - self.transfer.available_permits() - self.execution.available_permits()
    }

    /// Extends `reservation` to cover a buffer of `bytes`, if the transfer pool has room.
    #[must_use]
    pub(crate) fn try_grow(&self, reservation: &mut Reservation, bytes: usize) -> bool {
        let held = reservation.held_bytes();
        if bytes <= held.max(UNCOUNTED_BYTES_MAX) {
            return true;
        }
        let more = self
            .transfer
            .clone()
            .try_acquire_many_owned(permits(bytes - held));
        more.map(|more| {
            reservation.merge(Reservation {
                bytes: Some(more),
                copying: CopyPermits::default(),
            })
        })
        .is_ok()
    }

    /// Waits for memory of the execution pool. The caller must hold none, or it could deadlock.
    pub(crate) async fn reserve(&self, client: &Client, bytes: usize) -> ExecutionReservation {
        assert!(
            bytes <= MESSAGE_BYTES_MAX,
            "a larger reservation is never granted"
        );
        let (of_client, of_pool) = self.charges(bytes);
        let own = client
            .execution_bytes
            .clone()
            .acquire_many_owned(of_client)
            .await;
        let pool = self.execution.clone().acquire_many_owned(of_pool).await;
        ExecutionReservation {
            _client: own.expect("the semaphore is never closed"),
            _pool: pool.expect("the semaphore is never closed"),
        }
    }

    /// Like [`Budget::reserve`], but does not wait.
    pub(crate) fn try_reserve(
        &self,
        client: &Client,
        bytes: usize,
    ) -> Option<ExecutionReservation> {
        let (of_client, of_pool) = self.charges(bytes);
        let take = |from: &Arc<Semaphore>, count| from.clone().try_acquire_many_owned(count).ok();
        Some(ExecutionReservation {
            _client: take(&client.execution_bytes, of_client)?,
            _pool: take(&self.execution, of_pool)?,
        })
    }

    /// The permits that a message takes from its client's semaphore and from the pool. The client's
    /// share is scaled so that all its [`MESSAGE_BYTES_MAX`] permits equal `allowance_bytes`.
    fn charges(&self, bytes: usize) -> (u32, u32) {
        let bytes = bytes.min(self.allowance_bytes);
        let of_client = (bytes * MESSAGE_BYTES_MAX).div_ceil(self.allowance_bytes);
        (permits(of_client), permits(bytes))
    }

    /// Starts an empty batch.
    pub(crate) fn batch(&self, may_shrink: bool) -> BatchCapacity<'_> {
        BatchCapacity {
            budget: self,
            may_shrink,
            reservation: Reservation::default(),
            shared_rows: SharedRows::default(),
        }
    }
}

impl Reservation {
    pub(crate) fn held_bytes(&self) -> usize {
        self.bytes
            .as_ref()
            .map_or(0, OwnedSemaphorePermit::num_permits)
    }

    pub(crate) fn merge(&mut self, other: Reservation) {
        self.copying.event = self.copying.event.take().or(other.copying.event);
        self.copying.read = self.copying.read.take().or(other.copying.read);
        match (&mut self.bytes, other.bytes) {
            (Some(own), Some(other)) => own.merge(other),
            (Some(_), None) => {}
            (None, other) => self.bytes = other,
        }
    }
}

impl database::cursors::BatchCapacity for BatchCapacity<'_> {
    fn reserved_bytes(&self) -> usize {
        self.reservation.held_bytes()
    }

    fn hold(&mut self, permit: Option<LargeEventPermit>) {
        self.reservation.copying.event = permit;
    }

    fn shares(&self, bytes: usize) -> bool {
        bytes >= SHARED_BYTES_MIN
    }

    fn share(&mut self, placeholder_end: usize, row: Row) {
        self.shared_rows.push(placeholder_end, row);
    }

    fn admits(&mut self, bytes: usize) -> bool {
        let rounded = bytes.next_multiple_of(BATCH_STEP_BYTES);
        bytes <= BATCH_BYTES_MAX
            && (bytes <= BATCH_STEP_BYTES
                || self.budget.try_grow(&mut self.reservation, rounded)
                || !self.may_shrink)
    }
}

fn permits(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mongo_wire::clients::Clients;
    use database::ClientId;
    use database::cursors::BatchCapacity as _;
    use node::MemoryBudget;

    #[test]
    fn batches_shrink_when_memory_is_short() {
        let budget = Budget::new(EXECUTION_BYTES_FULL + BATCH_BYTES_MAX);
        let (mut first, mut second) = (budget.batch(true), budget.batch(true));
        assert!(first.admits(BATCH_BYTES_MAX) && !first.admits(BATCH_BYTES_MAX + 1));
        assert_eq!(budget.taken(), BATCH_BYTES_MAX);
        assert!(second.admits(BATCH_STEP_BYTES) && !second.admits(BATCH_STEP_BYTES + 1));
        drop(first);
        assert_eq!(budget.taken(), 0);
        assert!(second.admits(BATCH_BYTES_MAX));
    }

    fn client(clients: &Clients, user: u8) -> Arc<Client> {
        clients.get(ClientId {
            address: [127, 0, 0, 1].into(),
            user: Some([user; 16]),
        })
    }

    #[test]
    fn one_client_cannot_exhaust_the_execution_pool() {
        for (budget_mib, own_mib, others_mib) in [(512, MESSAGE_BYTES_MAX >> 20, 8), (128, 12, 2)] {
            let budget = Budget::new(MemoryBudget::new(budget_mib << 20).message_bytes());
            let clients = Clients::default();
            let (greedy, other) = (client(&clients, 1), client(&clients, 2));
            let held: Vec<_> =
                std::iter::from_fn(|| budget.try_reserve(&greedy, 1 << 20)).collect();
            assert_eq!(held.len(), own_mib);
            assert!(budget.try_reserve(&client(&clients, 1), 1 << 20).is_none());
            assert!(budget.try_reserve(&other, others_mib << 20).is_some());
        }
    }

    #[test]
    fn the_smallest_budget_runs_the_largest_messages_one_at_a_time() {
        let budget = Budget::new(MemoryBudget::new(0).message_bytes());
        let clients = Clients::default();
        let (first, second) = (client(&clients, 1), client(&clients, 2));
        let running = budget
            .try_reserve(&first, MESSAGE_BYTES_MAX)
            .expect("the pool is idle");
        assert!(budget.try_reserve(&first, 1).is_none());
        assert!(budget.try_reserve(&second, MESSAGE_BYTES_MAX).is_none());
        assert!(budget.batch(true).admits(3 << 20), "transfers have memory");
        drop(running);
        assert!(budget.try_reserve(&second, MESSAGE_BYTES_MAX).is_some());
    }
}
