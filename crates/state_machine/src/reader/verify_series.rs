//! Verifies the indexes of a time series that have entries per series.

use bson::RawDocument;
use storage_engine::{Slice, StorageFault};

use super::full_scan::Batch;
use super::{IndexVerification, Snapshot, inconsistencies};
use crate::catalog::IndexEntry;
use crate::catalog::time_series::{MeasurementKey, SeriesEntry};
use crate::keyspace;

/// Compares one index with the measurements, which it must be given in key order.
pub(super) struct SeriesCheck<'a> {
    snapshot: &'a Snapshot,
    index: &'a IndexEntry,
    series: Vec<u8>,
    /// The stored entries of `series` that agree with its measurements so far.
    entries: Vec<(Vec<u8>, Slice)>,
    /// The number of required keys that the index has, whatever their values.
    present: u64,
}

impl<'a> SeriesCheck<'a> {
    pub(super) fn new(snapshot: &'a Snapshot, index: &'a IndexEntry) -> Self {
        SeriesCheck {
            snapshot,
            index,
            series: Vec::new(),
            entries: Vec::new(),
            present: 0,
        }
    }

    pub(super) fn add(
        &mut self,
        measurements: &Batch,
        found: &mut IndexVerification,
    ) -> Result<(), StorageFault> {
        let index = self.index;
        let layout = index.per_series.as_ref().expect("the caller has checked");
        for (key, document) in measurements {
            let key = MeasurementKey::parse(keyspace::id_part(key));
            // The caller reports these as misfiled.
            let (Some(key), Ok(document)) = (key, RawDocument::from_bytes(document)) else {
                continue;
            };
            let mut required = self.entries.len();
            if key.series != self.series {
                key.series.clone_into(&mut self.series);
                let (keys, multikey) = index.keys(document).unwrap_or_default();
                if multikey
                    && index.misses_arrays_of(document)
                    && !found.not_multikey.contains(&index.name)
                {
                    found.not_multikey.push(index.name.clone());
                }
                required = keys.len().max(1);
                self.entries.clear();
                for fields in keys {
                    let entry = layout.entry_key(&fields, key.series);
                    let value = self.snapshot.get_key(&entry)?;
                    self.entries.extend(value.map(|it| (entry, it)));
                }
                self.present += self.entries.len() as u64;
            }
            let types = index.all_entry_types(document);
            self.entries.retain(|(entry, value)| {
                SeriesEntry::parse(index, entry, value).is_some_and(|it| it.includes(key, &types))
            });
            let missing = (required - self.entries.len()) as u64;
            if missing > 0 {
                *found.missing.entry(index.name.clone()).or_default() += missing;
                inconsistencies::missing(index, document, &mut found.places);
            }
        }
        Ok(())
    }

    /// Counts the entries that no series requires.
    pub(super) fn finish(self, found: &mut IndexVerification) -> Result<(), StorageFault> {
        let prefix = keyspace::index_prefix(self.index.entries_id());
        let mut entries = self.snapshot.prefix(&prefix);
        let stored = entries.try_fold(0, |count, entry| entry.map(|_| count + 1))?;
        found.entries += self.present;
        found.keys.insert(self.index.name.clone(), stored);
        if stored > self.present {
            let name = self.index.name.clone();
            found.superfluous.insert(name, stored - self.present);
        }
        Ok(())
    }
}
