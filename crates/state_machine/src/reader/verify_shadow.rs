//! Verifies that an index with `prepareUnique` is consistent with its *shadow*, the copy of its
//! entries in unique layout that detects new duplicates (see `catalog/shadow.rs`).

use storage_engine::StorageFault;

use super::{IndexVerification, Snapshot};
use crate::catalog::{Holders, IndexEntry};
use crate::keyspace;

impl Snapshot {
    /// Counts errors in the shadow as missing or extra entries of `index`.
    pub(super) fn verify_shadow(
        &self,
        index: &IndexEntry,
        found: &mut IndexVerification,
    ) -> Result<(), StorageFault> {
        let Some(shadow) = index.enforcing_shadow() else {
            return Ok(());
        };
        let (mut present, mut missing, mut shared) = (0u64, 0u64, 0u64);
        let mut expect = |key: Vec<u8>, value: Option<Vec<u8>>| -> Result<(), StorageFault> {
            if self.get_key(&key)?.as_deref() == value.as_deref() {
                present += 1;
            } else {
                missing += 1;
            }
            Ok(())
        };
        let (mut fields, mut holders) = (Vec::new(), Holders::default());
        let entries = self.prefix(&keyspace::index_prefix(index.id));
        // Entries are grouped by key. The appended `None` flushes the last group.
        for entry in entries.map(Some).chain([None]) {
            let entry = entry.transpose()?;
            let parts = entry.as_ref();
            let parts = parts.and_then(|(key, it)| keyspace::index_entry_parts(false, key, it));
            if parts.is_none_or(|parts| parts.fields != fields) {
                if let Some(value) = holders.entry_value() {
                    expect(shadow.key(&fields), Some(value))?;
                }
                if holders.are_several() {
                    expect(shadow.holders_key(&fields), Some(holders.encode()))?;
                    shared += 1;
                }
                fields = parts.map_or(Vec::new(), |parts| parts.fields.to_vec());
                holders = Holders::default();
            }
            if let Some(parts) = parts {
                holders.add(parts.id);
            }
        }
        if shared > 0 {
            expect(shadow.shared_count_key(), Some(shared.to_be_bytes().into()))?;
        }
        let mut stored = self.prefix(&keyspace::index_prefix(shadow.id));
        let extra = stored.try_fold(0, |count, entry| entry.map(|_| count + 1))? - present;
        for (counts, count) in [
            (&mut found.missing, missing),
            (&mut found.superfluous, extra),
        ] {
            if count > 0 {
                *counts.entry(index.name.clone()).or_default() += count;
            }
        }
        Ok(())
    }
}
