//! Lets large writes take turns when their results do not fit in memory together.
//!
//! An entry ends early once the pending writes have reached their memory limit. Many large writes would
//! all continue in small entries, which interleave in the memtables and double the cost. So a write
//! that has met the limit waits for a *turn*, in which it may fill a whole entry.
//!
//! Such an entry can be many times the size of a memtable, and the node limits only the number of
//! memtables. So a turn begins only once those that wait for their flush are small enough.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use state_machine::limits::ENTRY_BYTES_MAX;
use tokio::sync::{Semaphore, SemaphorePermit};
use writes::WritePlanner;

use crate::OperationContext;
use crate::proposals::{LOCK_RECHECK_PERIOD, OVERLOAD_PERIOD, ended_before};

/// If no turn begins for this long, their holders are slow or blocked, and others continue without.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);

/// The longest wait for flushes in one turn; shorter than `STALL_TIMEOUT`, so that others keep waiting.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(750);

/// An update that rewrites this much takes a turn even before it has met the limit.
const LARGE_BYTES: usize = ENTRY_BYTES_MAX / 4;

pub(crate) struct LargeEntries {
    turns: Semaphore,
    /// Rises when a turn is granted, and when it begins.
    begun: AtomicU64,
    /// The value of `begun` at which a wait has last timed out.
    stalled_at: AtomicU64,
}

impl LargeEntries {
    pub(crate) fn new(pending_bytes_max: usize) -> LargeEntries {
        // Half of an entry's limit is for the versions that it reads.
        let turns = pending_bytes_max / (ENTRY_BYTES_MAX / 2);
        LargeEntries {
            turns: Semaphore::new(turns.min(Semaphore::MAX_PERMITS)),
            begun: AtomicU64::new(0),
            stalled_at: AtomicU64::new(u64::MAX),
        }
    }

    /// Waits for a turn if the request needs one. Hold the permit until the entry is applied.
    pub(crate) async fn admit(
        &self,
        context: &OperationContext<'_>,
        planner: &mut WritePlanner,
    ) -> Option<SemaphorePermit<'_>> {
        let is_needed = context.write.needs_entry_turn.load(Ordering::Relaxed);
        if !is_needed && planner.rewritten_bytes() < LARGE_BYTES {
            return None;
        }
        let mut permit = self.turns.try_acquire().ok();
        // A holder of a turn may be waiting for the end of this request's pause.
        if permit.is_none() && !context.write.claim_turn.holds_pause() {
            planner.release_search();
            permit = Box::pin(self.wait(context)).await;
        }
        let fills_memtables = context.transaction.is_none();
        if permit.is_some() && fills_memtables && !context.write.claim_turn.holds_pause() {
            self.begun.fetch_add(1, Ordering::Relaxed);
            Box::pin(await_flushes(context)).await;
        }
        self.begun
            .fetch_add(permit.is_some().into(), Ordering::Relaxed);
        permit
    }

    async fn wait(&self, context: &OperationContext<'_>) -> Option<SemaphorePermit<'_>> {
        let (runtime, _queued) = (&context.database.runtime, context.database.queue.writer());
        let mut acquiring = pin!(self.turns.acquire());
        let (mut begun, mut since) = (self.begun.load(Ordering::Relaxed), runtime.now());
        while self.stalled_at.load(Ordering::Relaxed) != begun && ended_before(context).is_none() {
            if let Ok(permit) = runtime.timeout(LOCK_RECHECK_PERIOD, &mut acquiring).await {
                return permit.ok();
            }
            let latest = self.begun.load(Ordering::Relaxed);
            if latest != begun {
                (begun, since) = (latest, runtime.now());
            } else if runtime.since(since) >= STALL_TIMEOUT {
                self.stalled_at.store(begun, Ordering::Relaxed);
            }
        }
        None
    }
}

/// Waits while the sealed memtables hold more than a quarter of the budget, unless flushes have stalled.
async fn await_flushes(context: &OperationContext<'_>) {
    let (database, runtime) = (context.database, &context.database.runtime);
    let bytes_max = database.config.memory.bytes() / 4;
    let (_queued, start) = (database.queue.writer(), runtime.now());
    while database.node.reader().engine_stats().sealed_bytes > bytes_max
        && runtime.since(start) < FLUSH_TIMEOUT
        && ended_before(context).is_none()
    {
        runtime.sleep(OVERLOAD_PERIOD).await;
    }
}
