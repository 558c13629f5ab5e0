//! Caches the best index per query shape, so that later queries need not compare all indexes. Each
//! member has its own in-memory cache per collection, which is not replicated. An entry is only a
//! hint: the caller must check that the index is a candidate for the query.
//!
//! All versions of a collection's catalog entry share the cache until one of its indexes changes,
//! which resets it. It is bounded in entries and bytes, with LRU eviction.

use std::collections::BTreeMap;

use bson::RawDocumentBuf;
use parking_lot::Mutex;
use state_machine::catalog::CollectionEntry;

/// Maximum entries per collection.
pub const PLAN_CACHE_ENTRIES_MAX: usize = 200;
/// Maximum total size of one collection's entries.
pub const PLAN_CACHE_BYTES_MAX: usize = 64 * 1024;
/// Maximum size of one entry; a larger one is not cached.
const ENTRY_BYTES_MAX: usize = 4 * 1024;
/// The overhead of an entry, excluding its key and its document.
const ENTRY_BYTES: usize = 128;

const _: () = assert!(ENTRY_BYTES_MAX < PLAN_CACHE_BYTES_MAX);

/// The cached plan for one query shape.
#[derive(Debug, Clone, PartialEq)]
pub struct CachedPlan {
    /// The winning index.
    pub index_id: u32,
    /// The number of index keys that the query scanned when the plan was cached.
    pub keys: u64,
    /// Eight hex digits that identify the shape.
    pub shape_hash: String,
    /// Eight hex digits that identify the shape and its candidate indexes.
    pub key_hash: String,
    /// The query that created the entry: `query`, `sort`, `projection` and `collation`.
    pub created_from: RawDocumentBuf,
}

/// The cached plans of one collection.
#[derive(Default)]
pub struct PlanCache {
    entries: Mutex<Entries>,
}

#[derive(Default)]
struct Entries {
    by_key: BTreeMap<Vec<u8>, CacheSlot>,
    bytes: usize,
    /// The logical clock for LRU eviction.
    uses: u64,
}

struct CacheSlot {
    plan: CachedPlan,
    /// The length of the cache key's prefix that encodes the query shape.
    shape_bytes: usize,
    last_use: u64,
}

impl PlanCache {
    /// The cache for the collection's current set of indexes.
    pub(crate) fn of(collection: &CollectionEntry) -> &PlanCache {
        collection.attached.get()
    }

    /// The cached index id and its key count for this cache key.
    pub(crate) fn best(&self, key: &[u8]) -> Option<(u32, u64)> {
        let mut entries = self.entries.lock();
        entries.uses += 1;
        let now = entries.uses;
        let slot = entries.by_key.get_mut(key)?;
        slot.last_use = now;
        Some((slot.plan.index_id, slot.plan.keys))
    }

    /// Inserts or replaces a plan. The first `shape_bytes` of the key are the shape.
    pub(crate) fn remember(&self, key: Vec<u8>, shape_bytes: usize, plan: CachedPlan) {
        let bytes = size(&key, &plan);
        if bytes > ENTRY_BYTES_MAX {
            return;
        }
        let mut entries = self.entries.lock();
        entries.remove(&key);
        while entries.by_key.len() >= PLAN_CACHE_ENTRIES_MAX
            || entries.bytes + bytes > PLAN_CACHE_BYTES_MAX
        {
            let oldest = entries.by_key.iter().min_by_key(|(_, slot)| slot.last_use);
            let Some(oldest) = oldest.map(|(key, _)| key.clone()) else {
                break;
            };
            entries.remove(&oldest);
        }
        entries.uses += 1;
        entries.bytes += bytes;
        let slot = CacheSlot {
            plan,
            shape_bytes,
            last_use: entries.uses,
        };
        entries.by_key.insert(key, slot);
    }

    /// Removes one entry.
    pub(crate) fn forget(&self, key: &[u8]) {
        self.entries.lock().remove(key);
    }

    /// Removes the entries of one shape.
    pub(crate) fn forget_shape(&self, shape: &[u8]) {
        let mut entries = self.entries.lock();
        let of_shape = entries
            .by_key
            .iter()
            .filter(|(key, slot)| key.get(..slot.shape_bytes) == Some(shape));
        let keys: Vec<Vec<u8>> = of_shape.map(|(key, _)| key.clone()).collect();
        for key in keys {
            entries.remove(&key);
        }
    }

    pub(crate) fn clear(&self) {
        *self.entries.lock() = Entries::default();
    }

    /// All entries with their sizes in bytes, in key order.
    pub(crate) fn list(&self) -> Vec<(CachedPlan, usize)> {
        let entries = self.entries.lock();
        let slots = entries.by_key.iter();
        slots
            .map(|(key, slot)| (slot.plan.clone(), size(key, &slot.plan)))
            .collect()
    }
}

impl Entries {
    fn remove(&mut self, key: &[u8]) {
        if let Some(slot) = self.by_key.remove(key) {
            self.bytes -= size(key, &slot.plan);
        }
    }
}

fn size(key: &[u8], plan: &CachedPlan) -> usize {
    ENTRY_BYTES + key.len() + plan.created_from.as_bytes().len()
}

impl std::fmt::Debug for PlanCache {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let entries = self.entries.lock().by_key.len();
        formatter
            .debug_struct("PlanCache")
            .field("entries", &entries)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use bson::rawdoc;

    use super::*;

    fn plan(index_id: u32, text: &str) -> CachedPlan {
        CachedPlan {
            index_id,
            keys: 3,
            shape_hash: "0000000A".to_owned(),
            key_hash: "0000000B".to_owned(),
            created_from: rawdoc! { "query": { "a": text } },
        }
    }

    fn key(number: usize) -> Vec<u8> {
        format!("shape {number:05}").into_bytes()
    }

    #[test]
    fn the_least_recently_used_entry_is_evicted_first() {
        let cache = PlanCache::default();
        for number in 0..PLAN_CACHE_ENTRIES_MAX {
            cache.remember(key(number), 5, plan(number as u32, ""));
        }
        assert_eq!(cache.best(&key(0)), Some((0, 3)));
        cache.remember(key(1000), 5, plan(7, ""));
        assert_eq!(cache.list().len(), PLAN_CACHE_ENTRIES_MAX);
        assert_eq!(cache.best(&key(0)), Some((0, 3)), "it was just used");
        assert_eq!(cache.best(&key(1)), None);
        assert_eq!(cache.best(&key(1000)), Some((7, 3)));
    }

    #[test]
    fn the_cache_size_is_bounded_and_removal_frees_bytes() {
        let cache = PlanCache::default();
        let long = "x".repeat(ENTRY_BYTES_MAX / 2);
        for number in 0..PLAN_CACHE_ENTRIES_MAX {
            cache.remember(key(number), 5, plan(1, &long));
            let bytes: usize = cache.list().iter().map(|(_, bytes)| bytes).sum();
            assert!(bytes <= PLAN_CACHE_BYTES_MAX, "{bytes}");
            assert_eq!(cache.entries.lock().bytes, bytes);
        }
        assert!(cache.list().len() > 10);
        cache.remember(key(5000), 5, plan(1, &"x".repeat(ENTRY_BYTES_MAX)));
        assert_eq!(cache.best(&key(5000)), None, "too long to be kept");
        for number in 0..PLAN_CACHE_ENTRIES_MAX {
            cache.forget(&key(number));
        }
        assert_eq!(cache.entries.lock().bytes, 0);
    }

    #[test]
    fn clearing_a_shape_removes_its_entries_for_every_index_set() {
        let cache = PlanCache::default();
        for suffix in [&b""[..], b"\0\0\0\x01", b"\0\0\0\x02"] {
            cache.remember([&b"shape"[..], suffix].concat(), 5, plan(1, ""));
            cache.remember([&b"shaped"[..], suffix].concat(), 6, plan(1, ""));
        }
        cache.forget_shape(b"shape");
        assert_eq!(cache.list().len(), 3);
        assert_eq!(cache.best(b"shape"), None);
        assert_eq!(cache.best(b"shaped"), Some((1, 3)));
        cache.clear();
        assert_eq!((cache.list().len(), cache.entries.lock().bytes), (0, 0));
    }
}
