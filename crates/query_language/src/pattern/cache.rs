//! A cache of compiled patterns, shared by all threads and bounded in bytes.
//!
//! Each value is a pure function of its key. Callers charge [`document::work`] before a lookup, so
//! the charges and errors of applying a log entry do not depend on what is cached.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A map that evicts its least recently used entries when it exceeds `bytes_max`.
pub(super) struct Cache<K, V> {
    bytes_max: usize,
    state: Mutex<State<K, V>>,
}

struct State<K, V> {
    entries: BTreeMap<Arc<K>, Entry<V>>,
    /// The keys by the time of their last use.
    by_use: BTreeMap<u64, Arc<K>>,
    clock: u64,
    bytes: usize,
}

struct Entry<V> {
    value: V,
    bytes: usize,
    used: u64,
}

impl<K: Ord, V: Clone> Cache<K, V> {
    pub const fn new(bytes_max: usize) -> Self {
        Cache {
            bytes_max,
            state: Mutex::new(State {
                entries: BTreeMap::new(),
                by_use: BTreeMap::new(),
                clock: 0,
                bytes: 0,
            }),
        }
    }

    pub fn get(&self, key: &K) -> Option<V> {
        let state = &mut *self.lock();
        let entry = state.entries.get_mut(key)?;
        let key = state.by_use.remove(&entry.used)?;
        state.clock += 1;
        entry.used = state.clock;
        state.by_use.insert(entry.used, key);
        Some(entry.value.clone())
    }

    /// `bytes` includes the key. An entry larger than the cache is not stored.
    pub fn insert(&self, key: K, value: V, bytes: usize) {
        let state = &mut *self.lock();
        // Two threads may have compiled the same pattern at once.
        if bytes > self.bytes_max || state.entries.contains_key(&key) {
            return;
        }
        while state.bytes + bytes > self.bytes_max
            && let Some((_, oldest)) = state.by_use.pop_first()
        {
            state.bytes -= state.entries.remove(&oldest).map_or(0, |it| it.bytes);
        }
        state.clock += 1;
        state.bytes += bytes;
        let (key, used) = (Arc::new(key), state.clock);
        state.by_use.insert(used, Arc::clone(&key));
        state.entries.insert(key, Entry { value, bytes, used });
    }

    fn lock(&self) -> MutexGuard<'_, State<K, V>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_entries_are_evicted() {
        let cache = Cache::new(10);
        for key in 1..=3 {
            cache.insert(key, key * 10, 3);
        }
        assert_eq!(cache.get(&1), Some(10));
        cache.insert(4, 40, 6);
        cache.insert(5, 50, 11);
        let found = [1, 2, 3, 4, 5].map(|key| cache.get(&key));
        assert_eq!(found, [Some(10), None, None, Some(40), None]);
        assert_eq!(cache.lock().bytes, 9);
    }
}
