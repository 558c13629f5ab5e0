//! Enforces the memory limit of the indexes, and accounts for the temporary indexes of searches.
//!
//! When the limit is exceeded but the live documents would fit, an index is rebuilt without its
//! garbage. Otherwise the newest index fails, so that all members keep the same indexes, regardless
//! of the order in which they build them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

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
    index_bytes: u64,
    analysis_bytes: u64,
}

impl Reservation<'_> {
    /// Sets the size of the index, and the memory for analyzing its next document. Returns false if
    /// one of them has grown, and the searches together now exceed its limit.
    pub fn resize(&mut self, index_bytes: usize, analysis_bytes: usize) -> bool {
        let all = self.indexes;
        let indexes = set_share(&all.temporary_bytes, &mut self.index_bytes, index_bytes);
        let analyses = set_share(
            &all.analysis_bytes,
            &mut self.analysis_bytes,
            analysis_bytes,
        );
        indexes.is_none_or(|it| it <= TEMPORARY_BYTES_MIN || it <= all.free_memory_bytes())
            && analyses.is_none_or(|it| it <= all.analysis_bytes_max)
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.resize(0, 0);
    }
}

/// Sets one share of `total`. Returns the new total if the share has grown.
fn set_share(total: &AtomicU64, share: &mut u64, bytes: usize) -> Option<u64> {
    let before = std::mem::replace(share, bytes as u64);
    if *share <= before {
        total.fetch_sub(before - *share, Relaxed);
        return None;
    }
    let more = *share - before;
    Some(total.fetch_add(more, Relaxed) + more)
}

impl SearchIndexes {
    pub(crate) fn reservation(&self) -> Reservation<'_> {
        Reservation {
            indexes: self,
            index_bytes: 0,
            analysis_bytes: 0,
        }
    }

    /// False if no index with the document would fit, or its analysis alone would exhaust the member.
    /// The free memory does not count, so that a document fails the same indexes on every member.
    pub(crate) fn admits_document(&self, index_bytes: usize, analysis_bytes: usize) -> bool {
        index_bytes as u64 <= self.memory_bytes_max
            && analysis_bytes as u64 <= self.analysis_bytes_max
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
        let heaviest = index.contents().read().heaviest.clone();
        let failure = Failure::Memory {
            document: heaviest.filter(|it| it.weight as u64 >= self.memory_bytes_max / SPARE_SHARE),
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
