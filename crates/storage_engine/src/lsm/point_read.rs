//! Reads of one key: from the memtables, and then from the tables.

use super::order::Versioned;
use super::tables::Tables;
use super::{LsmEngine, is_callers_key, maintenance, memtable};
use crate::{StorageFault, Version};

impl LsmEngine {
    /// The entry of `key` as of a version. Given the key's hash, `known` may return a prefetched
    /// result in place of the table lookup.
    #[inline]
    pub(super) fn read(
        &self,
        key: &[u8],
        as_of: Version,
        known: impl FnOnce(u64, &Tables) -> Option<Option<Versioned>>,
    ) -> Result<Option<Versioned>, StorageFault> {
        if !is_callers_key(key) {
            return Ok(None);
        }
        let view = self.shared.views.current();
        let hash = memtable::hash(key);
        Ok(match view.find_in_memory(key, hash, as_of) {
            Some(found) => Some(found),
            None => match known(hash, &view.tables) {
                Some(known) => known,
                None => view
                    .tables
                    .get_hashed(key, hash, as_of)
                    .map_err(|error| maintenance::report(&self.shared, "get", error))?,
            },
        })
    }
}
