//! Maintains the indexes that have entries per series (`catalog/time_series/series_index.rs`).
//!
//! A write of a measurement costs one lookup for each key. The checks that need a seek run once, at
//! the end of the command: whether a series is empty, and whether a key has too many series.

use std::collections::BTreeSet;
use std::ops::Bound;

use bson::RawDocument;
use storage_engine::StorageFault;

use super::overlay::Overlay;
use crate::catalog::time_series::{MERGED_SERIES_MAX, MeasurementKey, SeriesEntry};
use crate::catalog::{IndexEntry, IndexState, damaged};
use crate::keyspace::{self, DroppedSpace, PREFIX_BYTES};

/// Accounts for the measurement at `key`, which has these `keys` in `index`. Idempotent.
pub(super) fn add(
    overlay: &mut Overlay<'_>,
    (collection_id, index): (u32, &IndexEntry),
    keys: &[Vec<u8>],
    (key, document): (&[u8], &RawDocument),
) -> Result<(), StorageFault> {
    let layout = index.per_series.as_ref().expect("the caller has checked");
    let (measurement, types) = (parse(key)?, index.all_entry_types(document));
    for fields in keys {
        let entry = layout.entry_key(fields, measurement.series);
        overlay.budget.charge_index_entry(entry.len());
        let value = overlay.get(&entry)?;
        let old = value.as_ref().map(|it| parse_entry(index, &entry, it));
        let old = old.transpose()?;
        if old.is_some_and(|it| it.includes(measurement, &types)) {
            continue;
        }
        if old.is_none() && layout.has_time && layout.converted.is_none() {
            let prefix = entry[..entry.len() - measurement.series.len()].to_vec();
            overlay.grown_keys.insert((collection_id, index.id, prefix));
        }
        let value = SeriesEntry::value_with(old, measurement, &types);
        overlay.put(entry, value);
    }
    Ok(())
}

/// Accounts for the deletion of the measurement at `key`, which has these `keys` in `index`.
pub(super) fn remove(
    overlay: &mut Overlay<'_>,
    index: &IndexEntry,
    keys: &[Vec<u8>],
    key: &[u8],
) -> Result<(), StorageFault> {
    let layout = index.per_series.as_ref().expect("the caller has checked");
    let measurement = parse(key)?;
    let series = &key[..PREFIX_BYTES + measurement.series.len()];
    for fields in keys {
        let entry = layout.entry_key(fields, measurement.series);
        overlay.budget.charge_index_entry(entry.len());
        if let Some(shrunk) = overlay.shrunk_series.get_mut(series)
            && shrunk.entries.contains(&entry)
        {
            key.clone_into(&mut shrunk.last_deleted);
            continue;
        }
        // During a build, the entry may be missing or describe only another measurement.
        let Some(value) = overlay.get(&entry)? else {
            continue;
        };
        match parse_entry(index, &entry, &value)?.only {
            Some(only) if only == measurement => overlay.delete(entry),
            Some(_) => {}
            None => {
                let shrunk = overlay.shrunk_series.entry(series.to_vec()).or_default();
                key.clone_into(&mut shrunk.last_deleted);
                shrunk.entries.insert(entry);
            }
        }
    }
    Ok(())
}

/// Runs the checks that [`add`] and [`remove`] have deferred.
pub(super) fn finish(overlay: &mut Overlay<'_>) -> Result<(), StorageFault> {
    while let Some((series, shrunk)) = overlay.shrunk_series.pop_first() {
        // Deletes usually advance in time, so look ahead first, where there are no tombstones.
        let (last, end) = (&shrunk.last_deleted[..], keyspace::prefix_end(&series));
        let later = overlay.first_in(Bound::Included(last), end.as_ref().map(Vec::as_slice))?;
        let earlier = || overlay.first_in(Bound::Included(&series), Bound::Excluded(last));
        if later.is_none() && earlier()?.is_none() {
            shrunk.entries.into_iter().for_each(|it| overlay.delete(it));
        }
    }
    let mut converted = BTreeSet::new();
    while let Some((collection_id, index_id, prefix)) = overlay.grown_keys.pop_first() {
        if !converted.contains(&index_id) && overlay.has_more_keys(&prefix, MERGED_SERIES_MAX)? {
            converted.insert(index_id);
            start_conversion(overlay, collection_id, index_id);
        }
    }
    Ok(())
}

/// Leaves the entries per series of an index to `Reclaim`, if it has any.
pub(super) fn drop_all(overlay: &mut Overlay<'_>, index: &IndexEntry) {
    if let Some(id) = index.series_id() {
        overlay.mark_dropped(DroppedSpace::Index(id));
    }
}

fn start_conversion(overlay: &mut Overlay<'_>, collection_id: u32, index_id: u32) {
    let collection = overlay.catalog().collection_by_id(collection_id).cloned();
    // A build that has failed in this command has dropped its index.
    let index = collection.as_ref().and_then(|it| it.index_by_id(index_id));
    let Some((collection, index)) = collection.as_ref().zip(index) else {
        return;
    };
    let mut changed = IndexEntry::clone(index);
    if let Some(layout) = changed.per_series.as_mut().filter(|_| index.is_ready()) {
        layout.converted = Some(keyspace::documents_prefix(collection_id).to_vec());
    } else {
        // The index has no readers yet, so its build starts again.
        drop_all(overlay, index);
        (changed.per_series, changed.documents_indexed) = (None, 0);
        changed.state = IndexState::Building {
            scanned: None,
            complete: false,
        };
    }
    overlay.put_collection(collection.with_index(changed));
}

fn parse(key: &[u8]) -> Result<MeasurementKey<'_>, StorageFault> {
    MeasurementKey::parse(keyspace::id_part(key))
        .ok_or_else(|| damaged("indexing a series", "an invalid key"))
}

fn parse_entry<'e>(
    index: &IndexEntry,
    key: &'e [u8],
    value: &'e [u8],
) -> Result<SeriesEntry<'e>, StorageFault> {
    SeriesEntry::parse(index, key, value)
        .ok_or_else(|| damaged("indexing a series", "an invalid index entry"))
}
