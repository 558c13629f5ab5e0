//! Caches the results of table lookups that were prefetched for the writer.
//!
//! Each entry is tagged with the generation number of the set of SSTables that it came from, so a
//! hit always equals a lookup in the current tables. The cache is direct-mapped and holds only
//! small values; a collision evicts the older entry. Each entry is returned at most once.

use parking_lot::Mutex;

use crate::lsm::order::Versioned;

/// The number of slots: enough for several write batches.
const SLOTS: usize = 1024;
/// The largest value that is cached. An entry pins its table block, which is a few KiB larger than
/// the value.
const VALUE_BYTES_MAX: usize = 8 << 10;

/// The result of looking up a key in one table set.
pub(crate) struct PrefetchedEntry {
    /// The generation of the table set that was searched: [`crate::lsm::tables::Tables::number`].
    pub tables: u64,
    pub key: Box<[u8]>,
    /// The newest entry; `None` if the tables do not have the key.
    pub entry: Option<Versioned>,
}

/// Prefetched entries, indexed by key hash.
pub(crate) struct PrefetchCache {
    places: Box<[Mutex<Option<PrefetchedEntry>>]>,
}

impl Default for PrefetchCache {
    fn default() -> Self {
        Self {
            places: (0..SLOTS).map(|_| Mutex::default()).collect(),
        }
    }
}

impl PrefetchCache {
    fn place(&self, hash: u64) -> &Mutex<Option<PrefetchedEntry>> {
        &self.places[hash as usize % SLOTS]
    }

    pub fn keep(&self, hash: u64, found: PrefetchedEntry) {
        let value = found.entry.as_ref().and_then(|entry| entry.value.as_ref());
        if value.map_or(0, |value| value.len()) <= VALUE_BYTES_MAX {
            *self.place(hash).lock() = Some(found);
        }
    }

    /// Removes the key's prefetched result, and returns it if it came from table set `tables`.
    pub fn take(&self, hash: u64, key: &[u8], tables: u64) -> Option<Option<Versioned>> {
        let mut place = self.place(hash).lock();
        let found = place.take_if(|found| *found.key == *key)?;
        (found.tables == tables).then_some(found.entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(tables: u64, key: &[u8], version: u64) -> PrefetchedEntry {
        PrefetchedEntry {
            tables,
            key: key.into(),
            entry: Some(Versioned {
                version,
                value: Some(key.into()),
            }),
        }
    }

    #[test]
    fn an_entry_is_returned_once_and_only_for_its_key_and_table_generation() {
        let cache = PrefetchCache::default();
        cache.keep(7, found(1, b"a", 5));
        assert!(cache.take(7, b"b", 1).is_none());
        assert!(cache.take(8, b"a", 1).is_none());
        let entry = cache.take(7, b"a", 1).expect("it was kept");
        assert_eq!(entry.expect("it has an entry").version, 5);
        assert!(cache.take(7, b"a", 1).is_none());

        cache.keep(7, found(1, b"a", 5));
        assert!(cache.take(7, b"a", 2).is_none(), "the tables have changed");
    }

    #[test]
    fn large_values_are_not_cached() {
        let cache = PrefetchCache::default();
        let mut long = found(1, b"a", 5);
        let value = vec![0; VALUE_BYTES_MAX + 1];
        long.entry = Some(Versioned {
            version: 5,
            value: Some(value.into()),
        });
        cache.keep(7, long);
        assert!(cache.take(7, b"a", 1).is_none());
    }

    #[test]
    fn a_collision_evicts_the_older_entry() {
        let cache = PrefetchCache::default();
        cache.keep(7, found(1, b"a", 5));
        cache.keep(7 + SLOTS as u64, found(1, b"b", 6));
        assert!(cache.take(7, b"a", 1).is_none());
        assert!(cache.take(7, b"b", 1).is_some());
    }
}
