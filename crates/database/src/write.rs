//! Drives a write outside transactions through the log: its waits and its retries. The crate
//! [`writes`] describes the whole path.

mod large_entries;
pub(crate) mod legacy;
mod request;
pub(crate) mod retry;
mod unconfirmed;

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use node::MemoryBudget;
use state_machine::limits::DOCUMENT_BYTES_MAX;

use crate::Runtime;
pub(crate) use large_entries::LargeEntries;
pub(crate) use request::{Progress, Request, with_environment};

/// The minimum of the memory limit for pending writes: enough for two documents of the maximum
/// size.
const PENDING_BYTES_MIN: usize = 2 * DOCUMENT_BYTES_MAX;

/// The memory limit for the results that are being evaluated or are pending.
pub(crate) fn pending_bytes_max(memory: MemoryBudget) -> usize {
    PENDING_BYTES_MIN.max(memory.query_bytes() / 2)
}

/// Seeds for `$rand` in writes.
#[derive(Default)]
pub(crate) struct RandomSeeds(OnceLock<AtomicU64>);

impl RandomSeeds {
    /// Returns a seed that differs from those of other requests and other processes.
    pub(crate) fn next(&self, runtime: &Runtime) -> u64 {
        let next = self.0.get_or_init(|| {
            let [_, _, _, _, process_and_counter @ ..] = runtime.object_id().bytes();
            AtomicU64::new(u64::from_be_bytes(process_and_counter))
        });
        next.fetch_add(1, Ordering::Relaxed)
    }
}
