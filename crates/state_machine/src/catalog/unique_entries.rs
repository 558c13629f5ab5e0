//! The storage keys on which apply detects duplicates, so that the leader can predict them.

use std::collections::BTreeSet;

use bson::RawDocument;
use document::Edition;
use document::path::LongKeyBudget;

use super::IndexEntry;
use crate::keyspace;

impl IndexEntry {
    /// Whether a new duplicate fails: the index is unique, or is being converted to a unique one.
    pub fn rejects_duplicates(&self) -> bool {
        self.unique || self.enforcing_shadow().is_some()
    }

    /// The storage keys by which the index reserves the document's keys; `None` if they are invalid
    /// or larger than `bytes_max`.
    pub fn unique_entries(
        &self,
        document: &RawDocument,
        bytes_max: usize,
    ) -> Option<BTreeSet<Vec<u8>>> {
        let (edition, stemming) = (Edition::LAST_FROZEN, self.stemming(document));
        let long_keys = LongKeyBudget::new(bytes_max);
        let keys = self.keys_within(document, edition, stemming, bytes_max, Some(&long_keys));
        let (keys, _) = keys.ok()?;
        let entry = |fields: &Vec<u8>| match self.enforcing_shadow() {
            Some(shadow) if !self.unique => shadow.key(&keyspace::shortened(fields)),
            _ => keyspace::index_entry_key(self.id, true, fields, &[]),
        };
        let is_complete = keys.iter().map(Vec::len).sum::<usize>() <= bytes_max;
        is_complete.then(|| keys.iter().map(entry).collect())
    }
}
