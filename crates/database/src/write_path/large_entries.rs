//! Lets large writes take turns when their results do not fit in memory together.
//!
//! An entry ends early once the pending writes have reached their memory limit. Many large writes would
//! all continue in small entries, which interleave in the memtables and double the cost. So a write
//! that has met the limit waits for a *turn*, in which it has a large part of the memory.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use node::MemoryBudget;
use query::write::WritePlanner;
use state_machine::WriteCommand;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::OperationContext;
use crate::proposals::{LOCK_RECHECK_PERIOD, ended_before, pending_bytes_max, turn_bytes};

/// If no turn begins for this long, their holders are slow or blocked, and others continue without.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct LargeEntries {
    turns: Semaphore,
    /// The number of turns that have begun.
    begun: AtomicU64,
    /// The value of `begun` at which a wait has last timed out.
    stalled_at: AtomicU64,
}

impl LargeEntries {
    pub(crate) fn new(memory: MemoryBudget) -> LargeEntries {
        let turns = pending_bytes_max(memory) / turn_bytes(memory);
        LargeEntries {
            turns: Semaphore::new(turns.min(Semaphore::MAX_PERMITS)),
            begun: AtomicU64::new(0),
            stalled_at: AtomicU64::new(u64::MAX),
        }
    }

    /// Waits for a turn if the request needs one. Hold the permit until `command` is applied.
    pub(super) async fn admit(
        &self,
        context: &OperationContext<'_>,
        planner: &mut WritePlanner,
        command: &mut WriteCommand,
    ) -> Option<SemaphorePermit<'_>> {
        let turn = &context.write.entry_turn;
        if !turn.is_needed.load(Ordering::Relaxed) {
            return None;
        }
        let mut permit = self.turns.try_acquire().ok();
        // A holder of a turn may be waiting for the end of this request's pause.
        if permit.is_none() && !context.write.claim_turn.holds_pause() {
            planner.release_search(command);
            permit = Box::pin(self.wait(context)).await;
        }
        self.begun
            .fetch_add(permit.is_some().into(), Ordering::Relaxed);
        turn.is_held.store(permit.is_some(), Ordering::Relaxed);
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
