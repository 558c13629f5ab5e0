//! Limits the number of multi-document writes that keep the memory of their search while a chunk is
//! replicated. The others do not wait: they release that memory, and read their documents again.

use query::write::WritePlanner;
use state_machine::WriteCommand;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The query memory per kept search, which holds up to 1 MiB of documents, their blocks, and the
/// memtables that its scan was opened on.
const QUERY_BYTES_PER_SEARCH: usize = 8 << 20;

pub(crate) struct KeptSearches(Semaphore);

impl KeptSearches {
    pub(crate) fn new(query_bytes: usize) -> KeptSearches {
        KeptSearches(Semaphore::new(query_bytes / QUERY_BYTES_PER_SEARCH))
    }

    /// Returns a permit to hold until `command` is applied, or else releases its search.
    pub(crate) fn admit(
        &self,
        planner: &mut WritePlanner,
        command: &mut WriteCommand,
    ) -> Option<SemaphorePermit<'_>> {
        if !planner.holds_search() {
            return None;
        }
        let permit = self.0.try_acquire();
        permit.inspect_err(|_| planner.release_search(command)).ok()
    }
}
