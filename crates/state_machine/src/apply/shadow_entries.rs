//! Keeps the *shadow* of an index, a copy of its entries in the opposite (unique or non-unique)
//! layout, in sync with the index; see `catalog/shadow.rs`. Each changed entry costs a constant
//! number of point lookups.

use std::ops::Bound;

use super::overlay::{AddedEntry, Overlay};
use super::{OrFault, Stop};
use crate::catalog::{CollectionEntry, Holders, IndexEntry, Namespace, Shadow, damaged};
use crate::keyspace::{self, IndexEntryParts};

/// Whether `prepareUnique` forbids giving a document the new key `fields`. A commit is checked
/// afterwards instead, by [`new_duplicate`].
pub(super) fn is_taken(
    overlay: &Overlay<'_>,
    index: &IndexEntry,
    fields: &[u8],
) -> Result<bool, Stop> {
    match index.enforcing_shadow() {
        Some(shadow) if overlay.added_by_commit.is_none() => {
            let key = shadow.key(&keyspace::shortened(fields));
            Ok(overlay.get(&key).or_fault()?.is_some())
        }
        _ => Ok(false),
    }
}

/// The collection, if any, in which the commit has created a duplicate that `prepareUnique`
/// forbids. Only the final state counts: documents may have swapped keys, and a duplicate that
/// predates `prepareUnique` may have been removed and inserted again.
pub(super) fn new_duplicate(overlay: &mut Overlay<'_>) -> Result<Option<Namespace>, Stop> {
    for added in overlay.added_by_commit.take().unwrap_or_default() {
        let holder = overlay.get(&added.shadow_key).or_fault()?;
        if !holder.is_some_and(|holder| holder.is_empty()) {
            continue;
        }
        let key = Bound::Included(added.key.as_slice());
        let before = overlay.range_before(key, key).next();
        if before.transpose().or_fault()?.is_none() {
            let collection = overlay.catalog().collection_by_id(added.collection_id);
            return Ok(collection.map(|collection| collection.namespace.clone()));
        }
    }
    Ok(None)
}

/// Mirrors `edits`, the changes to one document's index entries, in the shadows. `id` is the
/// document's storage key without its prefix.
pub(super) fn mirror_edits(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    id: &[u8],
    edits: &[(Vec<u8>, Option<Vec<u8>>)],
) -> Result<(), Stop> {
    for index in &collection.indexes {
        let Some(shadow) = &index.shadow else {
            continue;
        };
        let prefix = keyspace::index_prefix(index.id);
        let suffix_bytes = if index.unique { 0 } else { id.len() };
        for (key, value) in edits {
            if !key.starts_with(&prefix) || !shadow.covers(key) {
                continue;
            }
            let fields = &key[prefix.len()..key.len() - suffix_bytes];
            let entry = IndexEntryParts {
                fields,
                id,
                types: &[],
            };
            write(overlay, index, shadow, entry, value.is_some())?;
            if let Some(added) = &mut overlay.added_by_commit
                && value.is_some()
                && index.enforcing_shadow().is_some()
            {
                added.push(AddedEntry {
                    collection_id: collection.id,
                    key: key.clone(),
                    shadow_key: shadow.key(fields),
                });
            }
        }
    }
    Ok(())
}

/// Adds an entry of `index` to its shadow, or removes it. Not idempotent.
pub(super) fn write(
    overlay: &mut Overlay<'_>,
    index: &IndexEntry,
    shadow: &Shadow,
    IndexEntryParts { fields, id, .. }: IndexEntryParts<'_>,
    is_added: bool,
) -> Result<(), Stop> {
    let key = shadow.key(fields);
    if index.unique {
        let value = is_added.then(|| keyspace::index_entry_value(false, id, &[]));
        set(overlay, [&key[..], id].concat(), value);
        return Ok(());
    }
    let mut holders = Holders::default();
    match overlay.get(&key).or_fault()? {
        None => {}
        Some(only) if !only.is_empty() => holders.add(&only),
        Some(_) => {
            let stored = overlay.get(&shadow.holders_key(fields)).or_fault()?;
            let stored = stored.and_then(|stored| Holders::decode(&stored));
            holders = stored.ok_or_else(corrupt)?;
        }
    }
    let was_shared = holders.are_several();
    if is_added {
        holders.add(id);
    } else {
        holders.remove(id);
    }
    let is_shared = holders.are_several();
    set(overlay, key, holders.entry_value());
    if was_shared || is_shared {
        let value = is_shared.then(|| holders.encode());
        set(overlay, shadow.holders_key(fields), value);
    }
    if was_shared != is_shared {
        let change = if is_shared { 1 } else { -1 };
        let count = shared_keys(overlay, shadow)?.saturating_add_signed(change);
        let value = (count > 0).then(|| count.to_be_bytes().to_vec());
        set(overlay, shadow.shared_count_key(), value);
    }
    Ok(())
}

/// The number of keys that more than one document has.
pub(super) fn shared_keys(overlay: &Overlay<'_>, shadow: &Shadow) -> Result<u64, Stop> {
    let Some(stored) = overlay.get(&shadow.shared_count_key()).or_fault()? else {
        return Ok(0);
    };
    let bytes = stored[..].try_into().map_err(|_| corrupt())?;
    Ok(u64::from_be_bytes(bytes))
}

fn set(overlay: &mut Overlay<'_>, key: Vec<u8>, value: Option<Vec<u8>>) {
    let bytes = key.len() + value.as_ref().map_or(0, Vec::len);
    overlay.budget.charge_index_entry(bytes);
    match value {
        Some(value) => overlay.put(key, value),
        None => overlay.delete(key),
    }
}

pub(super) fn corrupt() -> Stop {
    Stop::Fault(damaged(
        "changing the uniqueness of an index",
        "an invalid index entry",
    ))
}
