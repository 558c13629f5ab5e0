//! Verifies that indexes are consistent with the documents.

use std::collections::BTreeMap;

use bson::RawDocument;
use storage_engine::StorageFault;

use super::{Snapshot, inconsistencies};
use crate::catalog::{CollectionEntry, IndexEntry, damaged};
use crate::keyspace;

/// The result of [`Snapshot::verify_indexes`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IndexVerification {
    /// Documents read.
    pub documents: u64,
    /// The total size of the documents read.
    pub bytes: u64,
    /// Documents that are stored under the wrong key or are not valid BSON.
    pub misfiled: u64,
    /// The number of required index entries that were found.
    pub entries: u64,
    /// Entries that each secondary index has, by index name.
    pub keys: BTreeMap<String, u64>,
    /// Missing entries, by index name.
    pub missing: BTreeMap<String, u64>,
    /// Entries that match no document, by index name.
    pub superfluous: BTreeMap<String, u64>,
    /// Indexes that lack the multikey flag or an array path that they need.
    pub not_multikey: Vec<String>,
    /// Whether the stored count, size or head of a capped collection contradicts its documents.
    pub is_cap_miscounted: bool,
    /// Messages for the first few inconsistencies of each kind and index.
    pub places: Vec<String>,
}

impl IndexVerification {
    /// Whether the secondary index of this name agrees with the documents.
    pub fn is_index_sound(&self, name: &str) -> bool {
        !self.missing.contains_key(name)
            && !self.superfluous.contains_key(name)
            && self.not_multikey.iter().all(|index| index != name)
    }

    /// Whether every index agrees with the documents.
    pub fn is_sound(&self) -> bool {
        self.misfiled == 0
            && !self.is_cap_miscounted
            && self.missing.is_empty()
            && self.superfluous.is_empty()
            && self.not_multikey.is_empty()
    }
}

impl IndexVerification {
    /// The error messages: the totals of each kind, then the individual inconsistencies.
    pub fn errors(&self) -> Vec<String> {
        let mut errors = Vec::new();
        if self.misfiled > 0 {
            errors.push(format!(
                "{} documents are not valid BSON or do not match their keys",
                self.misfiled
            ));
        }
        for (index, entries) in &self.missing {
            errors.push(format!("index '{index}' is missing {entries} entries"));
        }
        for (index, entries) in &self.superfluous {
            errors.push(format!("index '{index}' has {entries} extra entries"));
        }
        for index in &self.not_multikey {
            errors.push(format!(
                "index '{index}' contains array values but is not marked multikey"
            ));
        }
        if self.is_cap_miscounted {
            errors.push("the capped collection's stored size does not match its documents".into());
        }
        errors.extend(self.places.iter().cloned());
        errors
    }
}

impl Snapshot {
    /// Looks up every key of every document; extra entries are then detected by comparing counts.
    pub(super) fn verify_index(
        &self,
        collection: &CollectionEntry,
        index: &IndexEntry,
        found: &mut IndexVerification,
    ) -> Result<(), StorageFault> {
        let mut present = 0;
        for entry in self.scan(collection.id) {
            let (key, document) = entry?;
            let document = RawDocument::from_bytes(&document)
                .map_err(|error| damaged("verifying an index", error))?;
            let id = keyspace::id_part(&key);
            let stemming = index.stored_stemming(document, id, |entry| self.get_key(entry))?;
            let (fields, multikey) = index
                .keys_with(document, stemming)
                .map_err(|error| damaged("verifying an index", error))?;
            if multikey
                && index.misses_arrays_of(document)
                && !found.not_multikey.contains(&index.name)
            {
                found.not_multikey.push(index.name.clone());
            }
            let expected =
                keyspace::index_entry_value(index.unique, id, &index.entry_types(document));
            for fields in fields {
                let entry_key = keyspace::index_entry_key(index.id, index.unique, &fields, id);
                if self.get_key(&entry_key)?.as_deref() == Some(&expected[..]) {
                    present += 1;
                } else {
                    *found.missing.entry(index.name.clone()).or_default() += 1;
                    inconsistencies::missing(index, document, &mut found.places);
                }
            }
        }
        let mut entries = 0;
        for entry in self.prefix(&keyspace::index_prefix(index.id)) {
            entry?;
            entries += 1;
        }
        found.entries += present;
        found.keys.insert(index.name.clone(), entries);
        if entries > present {
            found
                .superfluous
                .insert(index.name.clone(), entries - present);
            self.find_superfluous(collection, index, &mut found.places)?;
        }
        Ok(())
    }
}
