//! Lets large writes take turns when their results do not fit in memory together.
//!
//! An entry ends early once the pending writes have reached their memory limit. Many large writes would
//! all continue in small entries, which interleave in the memtables and double the cost. So a write
//! that has met the limit waits for a *turn*, in which it may fill a whole entry.
//!
//! Such an entry can be many times the size of a memtable, and the node limits only the number of
//! memtables. So a turn begins only once those that wait for their flush are small enough.

use std::sync::atomic::Ordering;
use std::time::Duration;

use state_machine::limits::ENTRY_BYTES_MAX;
use tokio::sync::OwnedSemaphorePermit;
use writes::WritePlanner;

use crate::OperationContext;
use crate::admission::permits::{OnStall, SoftLimiter};
use crate::proposals::{OVERLOAD_PERIOD, ended_before};

/// If no turn begins for this long, their holders are slow or blocked, and others continue without.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);

/// The longest wait for flushes in one turn; shorter than `STALL_TIMEOUT`, so that others keep waiting.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(750);

/// An update that rewrites this much takes a turn even before it has met the limit.
const LARGE_BYTES: usize = ENTRY_BYTES_MAX / 4;

pub(crate) struct LargeEntries {
    /// Makes progress when a turn is granted, and when it begins.
    turns: SoftLimiter,
}

impl LargeEntries {
    pub(crate) fn new(pending_bytes_max: usize) -> LargeEntries {
        // Half of an entry's limit is for the versions that it reads.
        let turns = pending_bytes_max / (ENTRY_BYTES_MAX / 2);
        LargeEntries {
            turns: SoftLimiter::new(turns, STALL_TIMEOUT, OnStall::ReleaseAll),
        }
    }

    /// Waits for a turn if the request needs one. Hold the permit until the entry is applied.
    pub(crate) async fn admit(
        &self,
        context: &OperationContext<'_>,
        planner: &mut WritePlanner,
    ) -> Option<OwnedSemaphorePermit> {
        let is_needed = context.write.needs_entry_turn.load(Ordering::Relaxed);
        if !is_needed && planner.rewritten_bytes() < LARGE_BYTES {
            return None;
        }
        let mut permit = self.turns.try_acquire(1);
        // A holder of a turn may be waiting for the end of this request's pause.
        if permit.is_none() && !context.write.claim_turn.holds_pause() {
            planner.release_search();
            let _queued = context.database.queue.writer();
            let has_ended = || ended_before(context).is_some();
            permit = Box::pin(self.turns.acquire(&context.database.runtime, 1, has_ended)).await;
        }
        let fills_memtables = context.transaction.is_none();
        if permit.is_some() && fills_memtables && !context.write.claim_turn.holds_pause() {
            self.turns.record_progress();
            Box::pin(await_flushes(context)).await;
        }
        if permit.is_some() {
            self.turns.record_progress();
        }
        permit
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
