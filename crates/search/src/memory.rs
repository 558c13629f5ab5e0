//! Enforces the memory limit of the indexes, and accounts for the temporary indexes of searches.
//!
//! When the limit is exceeded but the live documents would fit, an index is rebuilt without its
//! garbage. Otherwise the newest index fails, so that all members keep the same indexes, regardless
//! of the order in which they build them.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use crate::backlog::{Backlog, Coverage};
use crate::index::{Failure, Index, LOCK_POLL, Work};
use crate::indexes::SearchIndexes;

/// If the live data leaves less than `1 / SPARE_SHARE` of the memory free, an index fails instead
/// of being rebuilt, because it would be rebuilt continually.
const SPARE_SHARE: u64 = 20;
/// The total memory that temporary indexes may always use, even if the permanent indexes have
/// reached the limit.
const TEMPORARY_BYTES_MIN: u64 = 64 << 20;

/// The memory reserved for one temporary index, released on drop.
pub(crate) struct Reservation<'a> {
    indexes: &'a SearchIndexes,
    bytes: u64,
}

impl Reservation<'_> {
    /// Sets the reservation to `bytes`. Returns false if it has grown, and the temporary indexes now
    /// exceed their limit.
    pub fn resize(&mut self, bytes: u64) -> bool {
        let before = std::mem::replace(&mut self.bytes, bytes);
        let Some(more) = bytes.checked_sub(before) else {
            self.indexes
                .temporary_bytes
                .fetch_sub(before - bytes, Relaxed);
            return true;
        };
        let total = self.indexes.temporary_bytes.fetch_add(more, Relaxed) + more;
        total <= TEMPORARY_BYTES_MIN || total <= self.indexes.free_memory_bytes()
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.indexes.temporary_bytes.fetch_sub(self.bytes, Relaxed);
    }
}

impl SearchIndexes {
    pub(crate) fn reservation(&self) -> Reservation<'_> {
        Reservation {
            indexes: self,
            bytes: 0,
        }
    }

    /// The memory for indexing one document. It does not depend on the free memory, so that a
    /// document fails the same indexes on every member.
    pub(crate) fn document_bytes_max(&self) -> u64 {
        self.memory_bytes_max.max(TEMPORARY_BYTES_MIN)
    }

    pub(crate) fn free_memory_bytes(&self) -> u64 {
        let registry = self.registry.lock();
        let used = registry.indexes().map(|it| it.memory_bytes()).sum();
        self.memory_bytes_max.saturating_sub(used)
    }

    /// Discards indexes or backlogs until the memory limit is met. Returns false if the index to
    /// discard is locked by another thread. The caller must hold no lock.
    pub(crate) fn enforce_memory_limit(&self) -> bool {
        while let Some((index, must_fail)) = self.index_to_empty() {
            let Some(mut work) = index.work.try_lock_for(LOCK_POLL) else {
                return false;
            };
            // Another thread may have made room meanwhile.
            if self.free_memory_bytes() > 0 {
                break;
            }
            if must_fail {
                self.fail_for_memory(&index, &mut work, index.live_bytes());
            } else if index.backlog.lock().memory_bytes() as u64 > index.garbage_bytes() {
                // Dropping the backlog is safe: it triggers a scan, which finds the same changes.
                *index.backlog.lock() = Backlog::default();
            } else {
                index.discard(&mut work, None);
                self.host.warn(format!(
                    "{} is being built again, because there is no room to compact it; raise \
                     --search-memory",
                    self.describe(&index)
                ));
            }
        }
        true
    }

    /// Chooses the index to discard, and whether it must fail instead of being rebuilt. `None` if
    /// memory is within the limit.
    fn index_to_empty(&self) -> Option<(Arc<Index>, bool)> {
        if self.free_memory_bytes() > 0 {
            return None;
        }
        let registry = self.registry.lock();
        let live: u64 = registry.indexes().map(|it| it.live_bytes()).sum();
        let must_fail = live >= self.memory_bytes_max - self.memory_bytes_max / SPARE_SHARE;
        let holders = registry.indexes().filter(|it| it.memory_bytes() > 0);
        let index = if must_fail {
            holders.max_by_key(|it| it.age_order())
        } else {
            holders.max_by_key(|it| it.memory_bytes().saturating_sub(it.live_bytes()))
        };
        Some((index?.clone(), must_fail))
    }

    /// Fails an index that needs at least `index_bytes`.
    pub(crate) fn fail_for_memory(&self, index: &Index, work: &mut Work, index_bytes: u64) {
        let state = self.host.snapshot();
        let collection = state.catalog().collection_by_id(index.collection_id);
        let counts = collection.and_then(|it| state.counts(&it.namespace));
        let failure = Failure::Memory {
            limit_bytes: self.memory_bytes_max,
            index_bytes,
            collection_bytes: counts.unwrap_or_default().bytes,
        };
        let cause = failure.error(&index.entry.name.escape_debug().to_string());
        index.discard(work, Some(failure));
        let message = format!("{} failed: {cause}", self.describe(index));
        self.host.warn(message);
    }

    /// Whether the older indexes now leave room for `bytes`, the size at which `index` failed, plus
    /// a margin.
    pub(crate) fn has_room_for(&self, index: &Index, bytes: u64) -> bool {
        let registry = self.registry.lock();
        let mut needed = bytes + 2 * (self.memory_bytes_max / SPARE_SHARE);
        for older in (registry.indexes()).filter(|it| it.age_order() < index.age_order()) {
            let is_built = older.backlog.lock().coverage() == Coverage::Exact;
            // An older index is still building, so its final size is unknown.
            if !is_built && older.failure.lock().is_none() {
                return false;
            }
            needed += older.live_bytes();
        }
        needed < self.memory_bytes_max
    }
}
